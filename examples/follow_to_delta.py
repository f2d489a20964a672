"""Keep a Delta table up to date with a topic, and read it together with the log.

Needs `pip install deltalake polars pyarrow`. Prints:

    1000 rows in the table
    1001 with the log
"""

import tempfile

import headwater
import polars as pl
from headwater import lake

with headwater.Broker() as broker, tempfile.TemporaryDirectory() as table:
    headwater.Admin(broker).create_topic("flights", partitions=2)
    exporter = lake.Exporter("flights", broker, table, format="delta")
    # The exporter follows in the background. `catch_up` makes it commit now.
    with exporter, headwater.Producer(broker) as producer:
        producer.send_arrow("flights", pl.DataFrame({"distance": range(1000)}))
        producer.flush()
        exporter.catch_up()

    with headwater.Producer(broker) as producer:
        producer.produce("flights", {"distance": 187})

    print(pl.read_delta(table).height, "rows in the table")
    print(headwater.scan("flights", broker, lake=table).count(), "with the log")
