"""Export a Kafka topic to Parquet and query it with DuckDB.

Prints:

    exported 1000 records
    [('DL', 499.0), ('UA', 500.0)]
"""

import duckdb
import headwater
import polars as pl

with headwater.Broker() as broker:
    # One record per row, with its columns as a JSON object.
    flights = pl.DataFrame({"carrier": ["DL", "UA"] * 500, "distance": range(1000)})
    with headwater.Producer(broker) as producer:
        producer.send_arrow("flights", flights)

    report = headwater.export(
        "flights",
        broker,
        "flights.parquet",
        value_schema="carrier string, distance long",
        overwrite=True,
    )
    print("exported", report.records, "records")

query = """
    SELECT carrier, avg(distance)
    FROM 'flights.parquet/*/*.parquet'
    GROUP BY carrier
    ORDER BY carrier
"""
print(duckdb.sql(query).fetchall())
