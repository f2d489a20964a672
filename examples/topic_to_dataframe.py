"""Read a Kafka topic into a pandas or Polars DataFrame.

The JSON values become typed columns, without a Python object per record.

Prints:

      carrier  delay
    0      UA     11
    1      DL     -3
    2      UA      4
    [('DL', -3.0), ('UA', 7.5)]
"""

import headwater
import polars as pl

with headwater.Broker() as broker:
    with headwater.Producer(broker) as producer:
        for carrier, delay in [("UA", 11), ("DL", -3), ("UA", 4)]:
            producer.produce(
                "flights", {"carrier": carrier, "delay": delay}, key=carrier
            )

    # Instead of the broker, the address of a cluster works too.
    flights = headwater.Topic("flights", broker)
    schema = "carrier string, delay long"
    print(flights.to_pandas(value_schema=schema, columns=["carrier", "delay"]))

    frame = flights.to_polars(value_schema=schema)
    print(frame.group_by("carrier").agg(pl.col("delay").mean()).sort("carrier").rows())
