"""Writes 0, 1, 2, … to a topic until stdin is closed, and prints their count: write_until_closed.py TOPIC SETTINGS"""

import json
import select
import sys

from confluent_kafka import Producer

producer = Producer({"enable.idempotence": True, **json.loads(sys.argv[2])})
errors = []
count = 0
while not select.select([sys.stdin], [], [], 0.05)[0]:
    for _ in range(25):
        producer.produce(sys.argv[1], str(count), key=str(count), on_delivery=lambda error, _: errors.append(error))
        count += 1
    producer.poll(0)
    if count == 25:
        producer.flush()
        print("writing", flush=True)
producer.flush()
assert errors == [None] * count, set(map(str, errors))
print(count)
