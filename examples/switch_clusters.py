"""Mirror a topic and promote the copy, where a group continues at its offset.

Prints:

    east: offset 0, tea
    west: offset 1, coffee
"""

import headwater


def read_one(name: str, broker: headwater.Broker) -> None:
    with headwater.Consumer(broker, "orders", group_id="billing") as consumer:
        [record] = consumer.poll(timeout=60, max_records=1)
        print(f"{name}: offset {record.offset}, {record.value.decode()}")


with headwater.Broker() as east, headwater.Broker() as west:
    with headwater.Producer(east) as producer:
        producer.produce("orders", "tea")
        producer.produce("orders", "coffee")

    with headwater.copies.Mirror(
        "orders", west, source=east, groups="billing"
    ) as mirror:
        read_one("east", east)
        mirror.catch_up()
        headwater.copies.promote("orders", west, source=east)

    read_one("west", west)
