"""Write two versions of an Avro schema, and read them as one table.

Prints:

    {'id': [1, 2], 'city': [None, 'Oslo']}
"""

import headwater
import pyarrow as pa

with headwater.Broker() as broker:
    with headwater.Producer(broker) as producer:
        for orders in ({"id": [1]}, {"id": [2], "city": ["Oslo"]}):
            producer.send_arrow("orders", pa.table(orders), value_format="avro")

    scan = headwater.scan("orders", broker)
    print(pa.table(scan).sort_by("id").to_pydict())
