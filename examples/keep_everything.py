"""Export many topics to a lake, and let their retention wait for the export.

Prints:

    exported 3 records of 2 topics, 0.0 MB, lag 0
    shop.orders waits for: lake
    lag of the group: 1
"""

import tempfile

import headwater

with headwater.Broker() as broker, tempfile.TemporaryDirectory() as lake:
    admin = headwater.Admin(broker)
    with headwater.Producer(broker) as producer:
        producer.produce_many("shop.orders", [{"id": 1}, {"id": 2}])
        producer.produce("shop.payments", {"order": 1})

    print(headwater.export("shop.*", broker, lake, hold_retention=True, group="lake"))
    settings = admin.describe_topic_config("shop.orders")
    print("shop.orders waits for:", settings["retention.groups"].value)

    # This record cannot expire before the next export has it.
    with headwater.Producer(broker) as producer:
        producer.produce("shop.orders", {"id": 3})
    print("lag of the group:", admin.lag("lake").total)
