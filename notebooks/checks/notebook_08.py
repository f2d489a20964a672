"""Checks the exercises of 08-your-own-kafka.ipynb."""

from datetime import UTC, datetime

import headwater
import polars as pl
from course import check
from headwater._process.platforms import IS_WINDOWS


def exercise_1(sizes, topic, admin, january):
    records = sizes(admin)
    check("it is a dictionary", isinstance(records, dict), "end the function with return records")
    check("this notebook's topic is in it", topic in records, "loop over admin.list_topics()")
    check("it says a number", isinstance(records[topic], int), "replace the three dots; sum() adds up")
    check("deleted records do not count", records[topic] < len(january), 'subtract list_offsets(..., at="earliest")')
    check(
        "it is the number of records",
        records[topic] == len(january) - 100,
        "sum of the latest offsets - sum of the earliest",
    )


def exercise_2(report, target, january):
    start = datetime(2013, 1, 31, tzinfo=UTC)
    end = datetime(2013, 2, 1, tzinfo=UTC)
    right = int(((january["time"] >= start) & (january["time"] < end)).sum())
    check(
        "it is a report",
        isinstance(report, headwater.lake.Progress),
        "headwater.export(TOPIC, kafka, target, ..., progress=False)",
    )
    check("it is a day", report.records < 2000, "start= and end=, both datetimes with a time zone")
    check("it is that day", report.records == right, "from 31 January 0:00 to 1 February 0:00")
    check(
        "the values have types",
        "dep_delay" in pl.scan_parquet(target).collect_schema(),
        "value_schema=SCHEMA",
    )


def exercise_3(per_carrier, frame, spark):
    check("it is a stream", getattr(per_carrier, "isStreaming", False), "read with `readStream` instead of `read`")
    check("it has the two columns", per_carrier.columns == ["carrier", "count"], "group by the airline, and count")
    if IS_WINDOWS:
        print("The numbers are not checked, because Spark cannot run a stream on Windows. To run it, use WSL.")
        return
    query = (
        per_carrier.writeStream.format("memory")
        .queryName("per_carrier")
        .outputMode("complete")
        .trigger(availableNow=True)
        .start()
    )
    query.awaitTermination()
    got = {row.carrier: row["count"] for row in spark.table("per_carrier").collect()}
    right = dict(frame.group_by("carrier").len().rows())
    check("the numbers are those of Polars", got == right, "count all departures, without a filter")
