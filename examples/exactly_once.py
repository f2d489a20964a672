"""Process each message exactly once with a transaction.

The invoices and the position in the orders are committed together. If the
program fails in between, neither is committed, and the next run starts again
with the same orders.

Prints:

    the first run failed: power cut
    invoices: ['order 1: 30 EUR', 'order 2: 50 EUR', 'order 3: 70 EUR']
"""

import headwater


def write_invoices(broker: headwater.Broker, *, fail: bool) -> None:
    consumer = headwater.Consumer(
        broker, "orders", group="billing", enable_auto_commit=False
    )
    # A new producer with the same id replaces the one that failed.
    producer = headwater.Producer(broker, transactional_id="billing-1")
    with producer, consumer:
        producer.init_transactions()
        orders = consumer.poll(timeout=10)
        with producer.transaction():
            for order in orders:
                producer.produce(
                    "invoices", f"{order.key.decode()}: {order.value.decode()} EUR"
                )
            producer.send_offsets_to_transaction(consumer.positions(), consumer)
            if fail:
                raise RuntimeError("power cut")


with headwater.Broker() as broker:
    with headwater.Producer(broker) as producer:
        for number, price in [(1, 30), (2, 50), (3, 70)]:
            producer.produce("orders", str(price), key=f"order {number}")

    try:
        write_invoices(broker, fail=True)
    except RuntimeError as error:
        print("the first run failed:", error)
    write_invoices(broker, fail=False)

    # A consumer skips the records of transactions that were aborted.
    with headwater.Consumer(broker, "invoices") as consumer:
        print(
            "invoices:", [record.value.decode() for record in consumer.poll(timeout=10)]
        )
