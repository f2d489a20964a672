"""Checks the exercises of 04-spark-batch.ipynb."""

import headwater
from course import check


def exercise_1(by_hour, january):
    check("it is a DataFrame", hasattr(by_hour, "toPandas"), "start with departures.groupBy(...) or spark.sql(...)")
    check("it has the two columns", by_hour.columns == ["hour", "delay"], "name them with .alias(...) or AS")
    right = january.groupby(january["time"].dt.hour)["dep_delay"].mean()
    got = by_hour.toPandas()
    check("it is sorted", list(got["hour"]) == sorted(got["hour"]), 'orderBy("hour")')
    check("there is a row for each hour", list(got["hour"]) == list(right.index), 'group by F.hour("time")')
    check(
        "the means are right",
        all(abs(a - b) < 1e-6 for a, b in zip(got["delay"], right, strict=True)),
        'F.avg("dep_delay")',
    )


def exercise_2(day, january):
    right = int(((january["time"] >= "2013-01-15") & (january["time"] < "2013-01-16")).sum())
    check("it is a DataFrame", hasattr(day, "toPandas"), "end with .load(); show() gives nothing back")
    count = day.count()
    check(
        "it is a part of the topic",
        count < len(january),
        "give startingTimestamp and endingTimestamp, both as milliseconds",
    )
    check("it is the right part", count == right, "the two numbers are computed in the exercise's first lines")


def exercise_3(broker, january):
    with headwater.Consumer(broker, "airports") as consumer:
        records = {record.key: record.value for record in consumer.until_idle(0)}
    check("something was written", records, "departures.groupBy(...).count(), then .write as above")
    check(
        "there is an event for each airport", set(records) == {b"EWR", b"JFK", b"LGA"}, "the key is the column origin"
    )
    check(
        "the numbers are right",
        {key.decode(): value.decode() for key, value in records.items()}
        == january.groupby("origin").size().astype(str).to_dict(),
        'the value is text: F.col("count").cast("string")',
    )
