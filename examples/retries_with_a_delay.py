"""Work through a queue, and retry failed tasks after a delay.

A released record returns at once. For a delay, the worker writes the task to a second
topic instead. The worker of that topic holds each task until it is due. All of its
tasks have the same delay, so they become due in order. For several delays, use one
topic for each.

Prints:

    ann: attempt 1 failed
    bob: sent
    ann: attempt 2 failed
    ann: sent
"""

import itertools
import json
import time

import headwater

DELAY_SECONDS = 0.5
ATTEMPTS_MAX = 5


def send_mail(task):
    if task["to"] == "ann" and task["attempt"] < 3:
        raise ConnectionError("the mail server is busy")
    print(f"{task['to']}: sent")


def work(broker, producer, topic, delay, count):
    with headwater.ShareConsumer(broker, topic, group="mailers") as queue:
        # A real worker has no count: `for record in queue`.
        for record in itertools.islice(queue, count):
            # The lock is renewed meanwhile, however long this takes.
            time.sleep(max(0, record.timestamp / 1000 + delay - time.time()))
            task = json.loads(record.value)
            try:
                send_mail(task)
            except ConnectionError:
                print(f"{task['to']}: attempt {task['attempt']} failed")
                task["attempt"] += 1
                next_topic = "retries" if task["attempt"] <= ATTEMPTS_MAX else "failed"
                # Store the copy first: a crash may repeat a task, but cannot lose it.
                producer.send(next_topic, json.dumps(task)).result()
            queue.accept(record)


with headwater.Broker() as broker, headwater.Producer(broker) as producer:
    for name in ("ann", "bob"):
        producer.send("mails", json.dumps({"to": name, "attempt": 1})).result()

    # In a service, these run at the same time, in separate processes or threads.
    work(broker, producer, "mails", delay=0, count=2)
    work(broker, producer, "retries", delay=DELAY_SECONDS, count=2)
