"""Damage the file of a partition's leader, and read all records anyway.

The leader notices the wrong checksum, hands the partition over, and copies the
damaged batch from another node. See docs/guides/repair.md.

Prints:

    flipped a bit on node ...
    100 of 100 records are intact
"""

import headwater

with headwater.Cluster(nodes=3) as cluster:
    admin = headwater.Admin(cluster.bootstrap_servers)
    admin.create_topic("payments", partitions=1)
    sent = {f"payment {number}".encode() for number in range(100)}
    with headwater.Producer(cluster.bootstrap_servers) as producer:
        producer.produce_many("payments", sent)

    [partition] = admin.describe_topic("payments").partitions
    [segment] = cluster.nodes[partition.leader].data.glob("payments-0/*.log")
    content = segment.read_bytes()
    with segment.open("r+b") as file:
        file.seek(100)
        file.write(bytes([content[100] ^ 1]))
    print("flipped a bit on node", partition.leader)

    with headwater.Consumer(cluster.bootstrap_servers, "payments") as consumer:
        received = {next(consumer).value for _ in range(100)}
    print(len(received & sent), "of 100 records are intact")
