"""Back up a running broker, and restore a topic as it was before a bad record.

Prints:

    3 records, 0 problems
    0 b'10 EUR'
    1 b'25 EUR'
"""

from tempfile import TemporaryDirectory

import headwater

with (
    TemporaryDirectory() as location,
    headwater.Broker() as broker,
    headwater.Producer(broker) as producer,
):
    producer.produce("payments", "10 EUR")
    producer.produce("payments", "25 EUR")
    producer.flush()
    good = headwater.copies.backup(broker, location)

    producer.produce("payments", "a mistake")
    producer.flush()
    latest = headwater.copies.backup(broker, location)  # adds only the new record
    problems = headwater.copies.check_backup(location, full=True).problems
    print(f"{latest.topics[0].records} records, {len(problems)} problems")

    # `at` also takes a time.
    headwater.copies.restore(
        location, broker, topics="payments", at=good.manifest, prefix="good-"
    )
    with headwater.Consumer(broker, "good-payments") as consumer:
        for record in (next(consumer), next(consumer)):
            print(record.offset, record.value)
