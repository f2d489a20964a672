"""Add a worker to a group without stopping the others.

With `group_protocol="consumer"`, the broker assigns the partitions. When a second
worker joins, the first gives up two of its four partitions, and keeps reading the
other two. In a classic group, it would give up all four and wait for new ones.
Each worker gives up the rest when it closes.

Prints:

    first gets 4 partitions
    first gives up 2 partitions
    second gets 2 partitions
    the group has the type consumer and 2 members
    second gives up 2 partitions
    first gives up 2 partitions
"""

import headwater


def worker(name: str) -> headwater.Consumer:
    def report(event: str, partitions: list[headwater.TopicPartition]) -> None:
        if partitions:
            print(name, event, len(partitions), "partitions")

    consumer = headwater.Consumer(broker, group="shipping", group_protocol="consumer")
    consumer.subscribe(
        "orders",
        on_assign=lambda partitions: report("gets", partitions),
        on_revoke=lambda partitions: report("gives up", partitions),
    )
    return consumer


with headwater.Broker() as broker, headwater.Admin(broker) as admin:
    admin.create_topic("orders", partitions=4)
    with worker("first") as first:
        while not first.assignment():
            first.poll(timeout=0.1)
        first.poll(timeout=0)
        with worker("second") as second:
            # The first worker learns of the second with its next heartbeat.
            while not second.assignment():
                first.poll(timeout=0.1)
                second.poll(timeout=0.1)
            second.poll(timeout=0)
            group = admin.describe_group("shipping")
            kind = group.group_type
            count = len(group.members)
            print(f"the group has the type {kind} and {count} members")
