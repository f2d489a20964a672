"""Share the work of a topic between several consumers.

Two workers join the same consumer group. Each of them gets half of the partitions,
and the group remembers how far they have read. A worker that starts later continues
where the group stopped.

Prints:

    100 orders processed, by worker: {...}
    lag of the group: 0
    the next worker starts with order 100
"""

from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import headwater

ORDERS = 100
processed = {}


def work(name: str) -> None:
    with headwater.Consumer(broker, "orders", group="billing") as consumer:
        while len(processed) < ORDERS:
            for record in consumer.poll(max_records=5, timeout=0.1):
                processed[record.value] = name
    # Closing a consumer commits how far it has read.


# The delay gives both workers time to join before the partitions are assigned.
with headwater.Broker(config={"group.initial.rebalance.delay.ms": 500}) as broker:
    admin = headwater.Admin(broker)
    admin.create_topic("orders", partitions=4)
    with headwater.Producer(broker) as producer:
        for number in range(ORDERS):
            producer.produce("orders", str(number), key=f"customer {number % 20}")

    with ThreadPoolExecutor() as workers:
        list(workers.map(work, ["first", "second"]))
    shares = dict(Counter(processed.values()))
    print(len(processed), "orders processed, by worker:", shares)
    print("lag of the group:", admin.lag("billing").total)

    with headwater.Producer(broker) as producer:
        producer.produce("orders", str(ORDERS))
    with headwater.Consumer(broker, "orders", group="billing") as consumer:
        print("the next worker starts with order", next(consumer).value.decode())
