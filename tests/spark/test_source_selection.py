"""A narrow batch read has the types of the records that it selects, and fetches little more. Without a JVM."""

from __future__ import annotations

import json
import threading
import uuid
from collections.abc import Callable
from typing import Any

import headwater
import pytest
from headwater._integration import common_schemas
from pyspark_headwater import inference
from pyspark_headwater.errors import SourceError
from support.spark.without_jvm import Frame, Query

HOUR_MS = 3_600_000
HOURLY_RECORDS = 100
JSON = {"valueFormat": "json", "kafka.headwater.local.reads": "false"}


def by_partition(topic: str, *numbers: int) -> str:
    return json.dumps({topic: dict(enumerate(numbers))})


def send(bootstrap: str, topic: str, *records: tuple[int, int, Any]) -> None:
    """Each record is a partition, a timestamp and a value."""
    with headwater.Producer(bootstrap) as producer:
        for partition, timestamp, value in records:
            producer.produce(topic, json.dumps(value), partition=partition, timestamp=timestamp)


def fields(frame: Frame | Query) -> str:
    return ", ".join(each.simpleString() for each in frame.schema if not each.name.startswith("__"))


@pytest.fixture(scope="module")
def histories(distant: Any) -> dict[int, str]:
    """Two topics by their hours. Each hour has 100 KB in partition 0, and partition 1 only has the first hour."""
    topics = {hours: uuid.uuid4().hex for hours in (10, 100)}
    value = json.dumps({"text": "x" * 1000})
    # Each flush sends one batch. Reads fetch whole batches, so both topics must have the same ones.
    settings = {"compression.type": "none", "linger.ms": 60_000, "batch.size": 1_000_000}
    with headwater.Admin(distant[0]) as admin, headwater.Producer(distant[0], config=settings) as producer:
        for hours, topic in topics.items():
            admin.create_topic(topic, partitions=2, topic_config={"retention.ms": -1})
            for partition, hour in [(1, 0), *((0, hour) for hour in range(hours))]:
                for _ in range(HOURLY_RECORDS):
                    producer.produce(topic, value, partition=partition, timestamp=hour * HOUR_MS)
                producer.flush()
    return topics


NARROW: dict[str, tuple[Callable[[str, int], dict[str, str]], int]] = {
    "the last ten": (lambda topic, hours: {"startingOffsets": by_partition(topic, 100 * hours - 10, 100)}, 10),
    "the first ten": (lambda topic, _: {"endingOffsets": by_partition(topic, 5, 5)}, 10),
    "the last hour": (
        lambda _, hours: {
            "startingTimestamp": str((hours - 1) * HOUR_MS),
            "startingOffsetsByTimestampStrategy": "latest",
        },
        100,
    ),
    "one hour": (
        lambda topic, _: {
            "assign": json.dumps({topic: [0]}),
            "startingTimestamp": str(2 * HOUR_MS),
            "endingTimestamp": str(3 * HOUR_MS),
            "grace": "5m",
        },
        100,
    ),
    "one partition": (lambda topic, _: {"assign": json.dumps({topic: [1]})}, 100),
}


@pytest.mark.parametrize("case", NARROW)
def test_the_bytes_do_not_grow_with_the_topic(distant: Any, histories: dict[int, str], case: str) -> None:
    (_, relay) = distant
    (options_of, count) = NARROW[case]
    received = []
    for hours, topic in histories.items():
        options = options_of(topic, hours)
        options |= {} if "assign" in options else {"subscribe": topic}
        relay.reset()
        assert len(Frame(relay.address, None, **options, **JSON).rows("text")) == count
        received.append(relay.received_bytes)
    small, large = received
    assert 1000 * count < large < min(1.1 * small, 1_500_000)


@pytest.mark.filterwarnings("ignore:no type holds all values")
def test_the_types_are_those_of_a_scan_of_the_same_records(bootstrap: str, topic: str) -> None:
    send(bootstrap, topic, (0, 10, {"zip": 1}), (0, 30, {"zip": "K1A"}), (0, 20, {"zip": 3, "a": 1}))
    send(bootstrap, topic, (1, 10, {"zip": 4.5}), (1, 20, {"zip": 5, "b": True}), (2, 20, {"zip": 6}))
    cases: list[tuple[dict[str, str], dict[str, Any], str]] = [
        ({}, {}, "zip:string, a:bigint, b:boolean"),
        ({"assign": json.dumps({topic: [1, 2]})}, {"partitions": [1, 2]}, "zip:double, b:boolean"),
        ({"startingOffsets": by_partition(topic, 2, 2, -2)}, {"start": {0: 2, 1: 2}}, "zip:bigint, a:bigint"),
        ({"endingOffsets": by_partition(topic, 1, 0, -1)}, {"end": {0: 1, 1: 0}}, "zip:bigint"),
        (
            {"startingTimestamp": "20", "endingTimestamp": "21"},
            {"start": "@20", "end": "@21"},
            "zip:bigint, a:bigint, b:boolean",
        ),
    ]
    for options, scan_options, expected in cases:
        frame = Frame(bootstrap, None, **{} if "assign" in options else {"subscribe": topic}, **options, **JSON)
        scan = headwater.scan(topic, bootstrap, **scan_options)
        assert fields(frame) == expected
        assert [name for name in frame.schema.names if name[0] != "_"] == scan.value_schema.names
        assert len(frame.rows("zip")) == scan.count()
    starts = by_partition(topic, 15, 0, 0)
    ends = by_partition(topic, 25, 15, 0)
    frame = Frame(bootstrap, subscribe=topic, startingOffsetsByTimestamp=starts, endingOffsetsByTimestamp=ends, **JSON)
    assert (fields(frame), frame.rows("zip")) == ("zip:double, a:bigint", [(3.0,), (4.5,)])


def test_a_sample_only_gives_the_fields_if_no_record_is_selected(
    bootstrap: str, topic: str, admin: headwater.Admin
) -> None:
    admin.create_topic(other := f"{topic}-2", partitions=1, topic_config={"retention.ms": -1})
    send(bootstrap, topic, (0, 10, {"old": 1}))
    send(bootstrap, other, (0, 20, {"new": 1}))
    options = {"subscribe": f"{topic},{other}", "startingOffsetsByTimestampStrategy": "latest", **JSON}
    assert fields(Frame(bootstrap, None, startingTimestamp="20", **options)) == "new:bigint"
    assert fields(Frame(bootstrap, None, startingTimestamp="30", **options)) == "old:bigint"


def test_a_stream_is_loaded_whatever_has_become_of_its_start(
    bootstrap: str, topic: str, admin: headwater.Admin
) -> None:
    send(bootstrap, topic, (0, 10, {"gone": 1}), (0, 10, {"a": 1}), (1, 10, {"b": 1}))
    admin.delete_records({(topic, 0): 1})
    for options in (
        {"startingOffsets": "latest"},
        {"startingOffsets": by_partition(topic, -1, -1, -1)},
        {"startingOffsets": by_partition(topic, 0)},
        {"startingOffsets": by_partition(topic, 0, 0, 99, 7)},
        {"startingOffsetsByTimestamp": by_partition(topic, 5)},
        {"startingTimestamp": "5"},
    ):
        assert fields(Query(bootstrap, None, subscribe=topic, **options, **JSON)) == "a:bigint, b:bigint"


def test_a_range_of_time_is_exact_unless_it_has_a_grace(bootstrap: str, topic: str) -> None:
    # A wrong clock gives the second record its time. The last one is late by 2 s.
    times = [1000, 9000, 1100, *[2500] * 3000, 1200, *[3300] * 3000, 1300]
    send(bootstrap, topic, *((0, time, {"n": time} if time != 1300 else {"n": 0.5}) for time in times))
    for end in ({"endingTimestamp": "2000"}, {"endingOffsetsByTimestamp": by_partition(topic, 2000, 0, 0)}):
        for grace, expected, kind in [
            (None, [1000, 1100, 1200, 0.5], "double"),
            ("1h", [1000, 1100, 1200, 0.5], "double"),
            ("1300ms", [1000, 1100, 1200], "bigint"),
            ("0s", [1000, 1100], "bigint"),
        ]:
            options = {"subscribe": topic, "minPartitions": "3", **end, **({"grace": grace} if grace else {})}
            frame = Frame(bootstrap, None, **options, **JSON)
            assert ([n for (n,) in frame.rows("n")], fields(frame)) == (expected, f"n:{kind}")
            assert headwater.scan(topic, bootstrap, end="@2000", grace=grace).count() == len(expected)


def test_a_long_inference_says_how_to_shorten_it(
    bootstrap: str, topic: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def slow_inference(*arguments: Any) -> Any:
        for thread in threading.enumerate():
            if isinstance(thread, threading.Timer) and thread.function is inference.warn:
                thread.join()
        return common_schemas(*arguments)

    monkeypatch.setattr(inference, "SILENT_SECONDS", 0)
    monkeypatch.setattr(inference, "MANY_OFFSETS", 2)
    monkeypatch.setattr("headwater._integration.common_schemas", slow_inference)
    for is_expected in (False, True):
        send(bootstrap, topic, (0, 10, {"n": 1}))
        Frame(bootstrap, None, subscribe=topic, **JSON)
        assert ("from up to 2 records\nhint: set valueSchema" in capsys.readouterr().err) == is_expected


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"grace": "5m"}, "option grace needs endingTimestamp"),
        ({"grace": "5", "endingTimestamp": "1"}, "option grace expects a time with a unit"),
        ({"grace": "-5s", "endingTimestamp": "1"}, "option grace expects a time with a unit"),
    ],
)
def test_an_invalid_grace(options: dict[str, str], message: str) -> None:
    with pytest.raises(SourceError, match=message):
        Frame("127.0.0.1:1", None, subscribe="t", **options)
