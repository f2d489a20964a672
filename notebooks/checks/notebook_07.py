"""Checks the exercises of 07-log-to-lake.ipynb."""

from datetime import UTC, datetime

import headwater
import polars as pl
from course import check


def exercise_1(departures, quarter):
    start, end = (datetime(2013, 2, d, tzinfo=UTC) for d in (14, 15))
    right = int(((quarter["time"] >= start) & (quarter["time"] < end)).sum())
    check(
        "it is a number",
        isinstance(departures, int),
        "scan a range of times, and count its rows",
    )
    check("it is one day", departures < 2000, "give both start= and end=: datetime(2013, 2, 14, tzinfo=UTC)")
    check("it is that day", departures == right, "from 14 February 0:00 to 15 February 0:00, in UTC")


def exercise_2(worst, quarter):
    group = quarter.groupby("dest")["dep_delay"]
    right = group.mean()[group.size() >= 100].sort_values(ascending=False).head(5)
    check("it is a Polars DataFrame", isinstance(worst, pl.DataFrame), "from DuckDB, .pl() makes one")
    check("it has the two columns", worst.columns == ["dest", "delay"], "name them `dest` and `delay`, in this order")
    check("it has five rows", worst.height == 5, ".head(5), or LIMIT 5")
    check(
        "they are the right five, in order",
        worst["dest"].to_list() == list(right.index),
        "pl.len() or count(*) >= 100; then sort",
    )
    check(
        "the means are right",
        all(abs(a - b) < 1e-6 for a, b in zip(worst["delay"], right, strict=True)),
        "the mean of dep_delay",
    )


def exercise_3(last, quarter):
    right = quarter.groupby("carrier")["dest"].last().to_dict()
    check("it is a list", isinstance(last, list), 'headwater.sql("SELECT ...", broker).fetchall()')
    check("it has one row per airline", len(last) == len(right), "which function gives the last row of each key?")
    check(
        "the pairs are right",
        all(pair in last for pair in right.items()),
        "select __key and dest, in that order",
    )


def exercise_4(bad, broken):
    check("it is a list", isinstance(bad, list), "pl.DataFrame(...).filter(...).select(...).rows() is a list of pairs")
    check("it is not everything", len(bad) < 10, "keep only the rows that have an error")
    check(
        "it is the event that was sent",
        bad == [(broken.partition, broken.offset)],
        "select __partition and __offset, in that order",
    )


def exercise_5(new_lake, report, april, quarter):
    check(
        "it is a report",
        isinstance(report, headwater.lake.Progress),
        'headwater.export("flights", broker, new_lake, ..., progress=False)',
    )
    check("it is not the whole topic", report.records < len(quarter), "start where the first export ended")
    check("all of April is there", report.records == len(april), "start where the first export ended, and set no end")
    check("the files are there", len(pl.read_parquet(new_lake)) == len(april), "export to new_lake")


def exercise_6(revenue):
    check("it is a number", isinstance(revenue, float), "add up the prices")
    check("it has all four sales", abs(revenue - 910) < 0.001, "read the table and the topic in one scan")
