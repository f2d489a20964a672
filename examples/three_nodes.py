"""Run a three-node cluster that survives the failure of a node.

All nodes run on this machine, which is useful for tests. For several machines,
see docs/guides/cluster.md.

Prints:

    replicas of each partition: 3
    killed node ...
    200 of 200 records are readable
"""

import headwater

with headwater.Cluster(nodes=3) as cluster:
    admin = headwater.Admin(cluster.bootstrap_servers)
    admin.create_topic("payments", partitions=1)
    [partition] = admin.describe_topic("payments").partitions
    print("replicas of each partition:", len(partition.replicas))

    with headwater.Producer(cluster.bootstrap_servers) as producer:
        producer.produce_many("payments", (str(number) for number in range(100)))
        producer.flush()

        # Kill the node that the producer writes to. Another one takes over.
        cluster.kill(partition.leader)
        print("killed node", partition.leader)
        producer.produce_many("payments", (str(number) for number in range(100, 200)))

    with headwater.Consumer(cluster.bootstrap_servers, "payments") as consumer:
        values = {next(consumer).value for _ in range(200)}
    print(len(values), "of 200 records are readable")
