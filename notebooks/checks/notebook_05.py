"""Checks the exercises of 05-spark-streaming.ipynb."""

import pandas as pd
from course import check


def exercise_1(counted_at_12_30, counted_at_22_30):
    check(
        "both are True or False", isinstance(counted_at_22_30, bool) and isinstance(counted_at_12_30, bool), "no quotes"
    )
    check(
        "12:30 is right", counted_at_12_30 is False, "is the window from 12:00 to 13:00 before or after the watermark?"
    )
    check(
        "22:30 is right",
        counted_at_22_30 is True,
        "is the window from 22:00 to 23:00 closed? It ends after the watermark",
    )


def exercise_2(delays, all_flights, between, spark):
    check("it is a stream", getattr(delays, "isStreaming", False), "begin with departures.withWatermark(...)")
    check(
        "it has the four columns",
        delays.columns == ["day", "carrier", "delay", "flights"],
        "name and order: see `hourly`",
    )
    query = delays.writeStream.format("memory").queryName("delays").outputMode("append").start()
    try:
        query.processAllAvailable()
        watermark = query.lastProgress["eventTime"].get("watermark", "none")
    finally:
        query.stop()
    latest = between(all_flights, "2013-01-01", "2013-01-04")["time"].max()
    check(
        "the watermark is six hours behind the latest event",
        watermark == (latest - pd.Timedelta("6h")).strftime("%Y-%m-%dT%H:%M:%S.000Z"),
        'withWatermark("time", "6 hours")',
    )
    got = spark.table("delays").toPandas()
    check("the windows are days", sorted(got["day"].dt.day.unique()) == [1, 2], 'F.window("time", "1 day")')
    first = between(all_flights, "2013-01-01", "2013-01-02").groupby("carrier")["dep_delay"]
    check(
        "the numbers are right",
        got[got["day"].dt.day == 1].set_index("carrier")["flights"].to_dict() == first.size().to_dict()
        and all(abs(row.delay - first.mean()[row.carrier]) < 1e-6 for row in got[got["day"].dt.day == 1].itertuples()),
        'F.avg("dep_delay") and F.count("*"), grouped by the window and the carrier',
    )


def exercise_3(joined, all_flights, all_weather, between, spark):
    check("the condition is a text in SQL", joined is not None, '"origin = airport AND ..."')
    query = joined.writeStream.format("memory").queryName("joined").outputMode("append").start()
    try:
        query.processAllAvailable()
    finally:
        query.stop()
    got = spark.table("joined")
    bad = got.where("origin != airport OR date_trunc('HOUR', flight_time) != weather_time").count()
    check(
        "each departure has the weather of its airport and hour",
        bad == 0,
        "origin = airport, and flight_time >= weather_time AND ...",
    )
    left = between(all_flights, "2013-01-01", "2013-01-04")
    right = between(all_weather, "2013-01-01", "2013-01-04")
    merged = left.assign(hour=left["time"].dt.floor("h")).merge(
        right, left_on=["hour", "origin"], right_on=["time", "origin"]
    )
    check(
        "no departure is missing",  # besides the two stragglers, which are in the topic too
        got.where("carrier != 'XX'").count() == len(merged),
        "a report applies from its own time, inclusive, until the next hour begins",
    )


def exercise_4(late, all_flights, between, spark):
    check("it is a stream", getattr(late, "isStreaming", False), "departures.where(...).select(...)")
    check(
        "it has the columns key and value", sorted(late.columns) == ["key", "value"], '.alias("key"), .alias("value")'
    )
    late.writeStream.format("memory").queryName("late").trigger(availableNow=True).start().awaitTermination()
    count = spark.table("late").count()
    played = between(all_flights, "2013-01-01", "2013-01-18")
    check("as many as there are", count == int((played["dep_delay"] > 60).sum()), 'where("dep_delay > 60")')
