"""Retry failed tasks after a delay, and send the dead letters back after a repair.

The broker makes a released task wait, four times as long after each failure. Other
tasks pass it meanwhile. After its last attempt it goes to the topic `dlq.mailers`.

Prints:

    ann: attempt 1 failed
    ann: attempt 2 failed
    ann: attempt 3 failed
    dead letter: ann
    sent back: 1
    ann: sent
"""

import itertools

import headwater

full_mailboxes = {"ann"}


def send_mail(name):
    if name in full_mailboxes:
        raise ConnectionError("the mailbox is full")
    print(f"{name}: sent")


def work(broker, count):
    with headwater.ShareConsumer(broker, "mails", group="mailers") as queue:
        # A real worker has no count: `for record in queue`.
        for record in itertools.islice(queue, count):
            name = record.value.decode()
            try:
                send_mail(name)
            except ConnectionError:
                print(f"{name}: attempt {record.delivery_count} failed")
                queue.release(record)
            else:
                queue.accept(record)


with headwater.Broker() as broker, headwater.Admin(broker) as admin:
    # Optional. By default, five attempts take about a minute and a half.
    admin.alter_group_config(
        "mailers", {"headwater.retry.backoff.ms": 100, "share.delivery.count.limit": 3}
    )
    with headwater.Producer(broker) as producer:
        producer.produce("mails", "ann")

    work(broker, count=3)
    with headwater.Consumer(broker, "dlq.mailers") as letters:
        print("dead letter:", next(letters).value.decode())

    full_mailboxes.clear()
    print("sent back:", admin.redrive("mailers").records)
    work(broker, count=1)
