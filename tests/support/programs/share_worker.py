"""A member of a share group: `share_worker.py CLIENT BOOTSTRAP TOPIC GROUP`.

It prints `PARTITION OFFSET DELIVERY_COUNT` for each delivery, until it is killed. It rejects the value `reject`, always
releases `fail`, releases `retry` once, and accepts all others. It exits if an acknowledgement fails.
"""

import os
import sys
import time
import warnings


def decide(value: bytes, delivery_count: int) -> str:
    if value == b"fail" or (value == b"retry" and delivery_count == 1):
        return "release"
    return "reject" if value == b"reject" else "accept"


def ours(bootstrap: str, topic: str, group: str) -> None:
    import headwater

    with headwater.ShareConsumer(bootstrap, topic, group=group) as queue:
        for record in queue:
            print(record.partition, record.offset, record.delivery_count, flush=True)
            assert getattr(queue, decide(record.value, record.delivery_count))(record)


def confluent(bootstrap: str, topic: str, group: str) -> None:
    from confluent_kafka import AcknowledgeType, ShareConsumer

    queue = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit"})
    queue.subscribe([topic])
    while True:
        for message in queue.poll(1):
            assert not message.error(), message.error()
            print(message.partition(), message.offset(), message.delivery_count(), flush=True)
            queue.acknowledge(message, AcknowledgeType[decide(message.value(), message.delivery_count()).upper()])
        assert not any(queue.commit_sync().values())


def timed(bootstrap: str, topic: str, group: str) -> None:
    """Accepts everything and survives failures. It prints an event and its time instead of the delivery count."""
    import headwater

    def report(records: list[headwater.Record], event: str, at: float) -> None:
        os.write(1, "".join(f"{one.partition} {one.offset} {event} {at}\n" for one in records).encode())

    warnings.simplefilter("ignore", RuntimeWarning)
    with headwater.ShareConsumer(bootstrap, topic, group=group) as queue:
        while True:
            records = queue.poll(max_records=3)
            report(records, "delivered", time.monotonic())
            time.sleep(0.1)
            report(records, "done", time.monotonic())
            report([one for one in records if queue.accept(one)], "confirmed", time.monotonic())


if __name__ == "__main__":
    {"ours": ours, "confluent": confluent, "timed": timed}[sys.argv[1]](*sys.argv[2:])
