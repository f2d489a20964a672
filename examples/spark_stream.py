"""Process a Kafka topic as a stream with Spark.

Counts flights and their mean delay per hour and carrier while they arrive.
Needs a JDK 25, and `pip install . ./spark-connector "pyspark[sql]>=4"`.

Prints:

    10:00 DL 1 -3.0
    10:00 UA 2 7.5
    11:00 UA 1 30.0
"""

import os
import sys

import headwater

# Spark starts its Python workers with this interpreter.
os.environ.setdefault("PYSPARK_PYTHON", sys.executable)

from pyspark.sql import SparkSession
from pyspark.sql import functions as F

FLIGHTS = [
    ("2013-01-01T10:05:00Z", "UA", 11),
    ("2013-01-01T10:20:00Z", "DL", -3),
    ("2013-01-01T10:40:00Z", "UA", 4),
    ("2013-01-01T11:10:00Z", "UA", 30),
]

# Two partitions are enough for a few records. The default is 200.
settings = {"spark.sql.session.timeZone": "UTC", "spark.sql.shuffle.partitions": 2}
spark = SparkSession.builder.config(map=settings).getOrCreate()

with headwater.Broker() as broker:
    with headwater.Producer(broker) as producer:
        for time, carrier, delay in FLIGHTS:
            flight = {"time": time, "carrier": carrier, "delay": delay}
            producer.produce("flights", flight)

    flights = (
        spark.readStream.format("headwater")
        .schema("time timestamp, carrier string, delay long")
        .option("kafka.bootstrap.servers", broker.bootstrap_servers)
        .option("subscribe", "flights")
        .option("startingOffsets", "earliest")
        .option("valueFormat", "json")
        .load()
    )
    hours = flights.groupBy(F.window("time", "1 hour"), "carrier")
    delays = hours.agg(F.count("*").alias("flights"), F.avg("delay"))
    query = (
        delays.writeStream.format("memory")
        .queryName("delays")
        .outputMode("complete")
        # Stop when all records are processed. Without it, the query continues.
        .trigger(availableNow=True)
        .start()
    )
    query.awaitTermination()

for window, carrier, count, mean in (
    spark.table("delays").orderBy("window", "carrier").collect()
):
    print(f"{window.start:%H:%M}", carrier, count, mean)
