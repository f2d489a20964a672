"""Which records a table has: time ranges, explicit offsets and transactions, through every way of reading one."""

from __future__ import annotations

import datetime as dt
import json
import random
import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import duckdb
import headwater
import pyarrow as pa
import pyarrow.dataset as ds
import pytest
from support.apache_kafka import Kafka

pytestmark = pytest.mark.strict_warnings

Target = headwater.Broker | str
MARCH_1 = dt.datetime(2026, 3, 1, tzinfo=dt.UTC)
DAY = dt.timedelta(days=1)


def produce(broker: headwater.Broker, topic: str, count: int, partition: int = 0) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, [f"{n}" for n in range(count)], partition=partition)


def positions(table: pa.Table) -> list[tuple[int, int]]:
    return sorted(zip(table["partition"].to_pylist(), table["offset"].to_pylist(), strict=True))


def command(broker: headwater.Broker, *arguments: object) -> subprocess.CompletedProcess[str]:
    words = [sys.executable, "-W", "ignore", "-m", "headwater", *arguments, "-b", broker.bootstrap_servers]
    return subprocess.run(list(map(str, words)), check=False, capture_output=True, text=True)


Read = Callable[..., tuple[list[tuple[int, int]], dict[int, int]]]


@pytest.fixture(params=["scan", "export"])
def read(request: pytest.FixtureRequest, target: Target, topic: str, tmp_path: Path) -> Read:
    """Returns a function that reads the topic, and returns the positions of its rows and the end offsets."""

    def scan(**options: Any) -> tuple[list[tuple[int, int]], dict[int, int]]:
        scan = headwater.scan(topic, target, **options)
        table = pa.table(scan)
        assert scan.count() == table.num_rows
        return positions(table), scan.end_offsets

    def export(**options: Any) -> tuple[list[tuple[int, int]], dict[int, int]]:
        report = headwater.export(
            topic, target, tmp_path / "out", value_format="bytes", overwrite=True, progress=False, **options
        )
        return positions(ds.dataset(tmp_path / "out", partitioning="hive").to_table()), report.end_offsets

    return scan if request.param == "scan" else export


@pytest.mark.long
def test_time_ranges_match_duckdb(broker: headwater.Broker, topic: str, read: Read) -> None:
    choose = random.Random(1)
    with headwater.Producer(broker, batch_size=400, compression_type="lz4") as producer:
        for n in range(900):
            # Mostly in order, with late and early records.
            hours = n // 10 + choose.choice([0, 0, 0, -50, 50])
            producer.produce(topic, "v", partition=n % 3, timestamp=MARCH_1 + dt.timedelta(hours=hours))
    records = duckdb.from_arrow(broker.topics[topic].to_arrow())
    for first, last in [(0, 1), (-3, 0), (2, 3), (1, 1), (None, 1), (3, None), (9, 10), (-30_000, 0)]:
        start, end = (None if days is None else MARCH_1 + days * DAY for days in (first, last))
        tests = [f"timestamp {sign} '{time}'" for sign, time in ((">=", start), ("<", end)) if time]
        expected = sorted(records.filter(" and ".join(tests)).select("partition", "offset").fetchall())
        assert read(start=start, end=end)[0] == expected, (start, end)


@pytest.mark.long
def test_forms_of_times(broker: headwater.Broker, topic: str, read: Read) -> None:
    with headwater.Producer(broker) as producer:
        for time in (MARCH_1 + DAY, MARCH_1, MARCH_1 + DAY):
            producer.produce(topic, "v", partition=0, timestamp=time)
    in_tokyo = MARCH_1.astimezone(dt.timezone(dt.timedelta(hours=9)))
    for start in (MARCH_1, MARCH_1.date(), in_tokyo, "2026-03-01", "@1772323200000"):
        assert read(start=start, end="2026-03-02")[0] == [(0, 1)]
    just_after = MARCH_1 + dt.timedelta(microseconds=1)
    assert read(start=just_after)[0] == [(0, 0), (0, 2)]
    assert read(start=({0: 1}, just_after))[0] == [(0, 2)]
    # Continuing after an end time misses nothing.
    assert read(end=just_after) == ([(0, 1)], {0: 0, 1: 0, 2: 0})


@pytest.mark.long
def test_a_next_run_continues(broker: headwater.Broker, topic: str, read: Read) -> None:
    produce(broker, topic, 2)
    rows, ends = read()
    assert (rows, ends) == ([(0, 0), (0, 1)], {0: 2, 1: 0, 2: 0})
    assert read(start=ends) == ([], ends)
    produce(broker, topic, 1, partition=2)
    of_consumer = {headwater.TopicPartition(topic, partition): offset for partition, offset in ends.items()}
    for start in (ends, json.loads(json.dumps(ends)), json.dumps(ends), "0:2,1:0,2:0", of_consumer):
        assert read(start=start) == ([(2, 0)], {0: 2, 1: 0, 2: 1})


def test_deleted_offsets_are_reported(broker: headwater.Broker, topic: str, read: Read) -> None:
    produce(broker, topic, 8)
    headwater.Admin(broker).delete_records({(topic, 0): 6})
    gap = f"{topic}-0: offsets 3 to 5 were deleted, the partition starts at 6"
    for bounds in ({"start": {0: 3}}, {"start": 3}, {"end": {0: 3}}):
        with pytest.raises(headwater.errors.OffsetError, match=gap):
            read(**bounds)
    with pytest.warns(RuntimeWarning, match=gap):
        assert read(start={0: 3}, on_data_loss="warn")[0] == [(0, 6), (0, 7)]
    assert read()[0] == read(start=6)[0] == [(0, 6), (0, 7)]
    assert read(start={0: 3}, end={0: 3})[0] == []


def test_offsets_after_the_end_are_reported(broker: headwater.Broker, topic: str, read: Read) -> None:
    produce(broker, topic, 2)
    gap = f"{topic}-0: there is no offset 3, the partition ends at 2 .the topic may have been recreated"
    for bounds in ({"start": {0: 3}}, {"start": 3}, {"end": {0: 3}}):
        with pytest.raises(headwater.errors.OffsetError, match=gap):
            read(**bounds)
    with pytest.warns(RuntimeWarning, match=gap):
        assert read(start={0: 3}, on_data_loss="warn")[0] == [(0, 0), (0, 1)]
    with pytest.warns(RuntimeWarning, match="no partition reaches the end offset 3"):
        assert read(end=3) == ([(0, 0), (0, 1)], {0: 2, 1: 0, 2: 0})
    with pytest.raises(headwater.errors.MisuseError, match=r"does not have the requested partitions \[5\]"):
        read(start={5: 0})


@pytest.mark.parametrize(
    ("bounds", "message"),
    [
        ({"start": 2, "end": 1}, "the start is after the end"),
        ({"start": MARCH_1 + DAY, "end": MARCH_1}, "the start is after the end"),
        ({"start": {0: -1}}, "cannot be negative"),
        ({"start": -1, "end": -2}, "after the end"),
        ({"start": True}, "`start` expects an offset"),
        ({"end": "soon"}, "`end` cannot be 'soon': expected an offset"),
        ({"start": (1, 2)}, "only offsets and a time can be combined"),
        ({"start": {("other", 0): 0}}, "start expects partitions of"),
    ],
)
def test_invalid_bounds(broker: headwater.Broker, topic: str, bounds: dict[str, Any], message: str) -> None:
    with pytest.raises(headwater.errors.MisuseError, match=message):
        broker.topics[topic].count(**bounds)


def test_a_scan_keeps_its_records(broker: headwater.Broker, target: Target, topic: str) -> None:
    scan = headwater.scan(topic, target)
    produce(broker, topic, 2)
    assert scan.end_offsets[0] == 2
    produce(broker, topic, 2)
    assert pa.table(scan).num_rows == pa.table(scan).num_rows == 2


def test_a_recreated_topic(broker: headwater.Broker, target: Target, topic: str, read: Read) -> None:
    produce(broker, topic, 2)
    scan = headwater.scan(topic, target)
    assert scan.count() == 2
    admin = headwater.Admin(broker)
    admin.delete_topics(topic)
    admin.create_topic(topic, partitions=3)
    produce(broker, topic, 2)
    with pytest.raises(headwater.errors.OffsetError, match="was recreated after the scan began"):
        scan.count()
    with pytest.warns(RuntimeWarning, match="the topic may have been recreated"):
        assert read(start={0: 1, 1: 1}, on_data_loss="warn")[0] == [(0, 0), (0, 1)]


def test_a_partition_that_the_start_leaves_out(broker: headwater.Broker, topic: str, read: Read) -> None:
    produce(broker, topic, 3, partition=2)
    headwater.Admin(broker).delete_records({(topic, 2): 2})
    with pytest.raises(headwater.errors.DataLossError, match=f"{topic}-2: offsets 0 to 1 were deleted"):
        read(start={0: 0, 1: 0})


def transactions(broker: headwater.Broker, topic: str) -> headwater.Producer:
    """Writes `a` (committed, offset 0), `b` (aborted, offset 2) and `c` (committed, offset 4)."""
    producer = headwater.Producer(broker, transactional_id=topic)
    producer.init_transactions()
    for value in "abc":
        producer.begin_transaction()
        producer.produce(topic, value, partition=0)
        producer.flush()
        (producer.abort_transaction if value == "b" else producer.commit_transaction)()
    return producer


@pytest.mark.long
def test_tables_hold_committed_records(broker: headwater.Broker, target: Target, topic: str, read: Read) -> None:
    with transactions(broker, topic) as producer:
        assert read() == ([(0, 0), (0, 4)], {0: 6, 1: 0, 2: 0})
        assert read(isolation_level="read_uncommitted")[0] == [(0, 0), (0, 2), (0, 4)]
        assert headwater.Topic(topic, target).count() == 2

        producer.begin_transaction()
        producer.produce(topic, "open", partition=0)
        producer.flush()
        produce(broker, topic, 1)
        with pytest.warns(RuntimeWarning, match=f"a transaction is still open: {topic}-0 at offset 6 of 8"):
            rows, ends = read()
        assert (rows, ends[0]) == ([(0, 0), (0, 4)], 6)
        assert read(start={0: 8}) == ([], {0: 8, 1: 0, 2: 0})
        for records in (headwater.Topic(topic, target).head(), headwater.Topic(topic, target).tail(2)):
            assert [record.value for record in records] == [b"a", b"c"]
        producer.commit_transaction()
    assert read(start=ends)[0] == [(0, 6), (0, 7)]


@pytest.mark.long
def test_the_command_has_the_same_rules(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    def export(*arguments: str) -> subprocess.CompletedProcess[str]:
        return command(broker, "export", topic, "--to", tmp_path / "out", "--overwrite", *arguments)

    def rows(*arguments: str) -> int:
        return int(json.loads(export("--json", *arguments).stdout)["records"])

    transactions(broker, topic).close()
    with headwater.Producer(broker) as producer:
        for time in (MARCH_1 + DAY, MARCH_1, MARCH_1):
            producer.produce(topic, "v", partition=1, timestamp=time)
    assert (rows(), rows("--isolation-level", "read_uncommitted")) == (5, 6)
    assert rows("--start", "2026-03-01", "--end", "2026-03-02") == 2
    assert rows("--start", "1:2", "--end", "2026-03-02") == 1
    ends = json.loads(export("--json").stdout)["end_offsets"]
    assert ends == headwater.scan(topic, broker).end_offsets.text
    assert re.fullmatch(r"0:6/5-\w{8}-\w+,1:3/\d-\w{8}-\w+,2:0@.+", ends)
    assert rows("--start", ends) == 0

    headwater.Admin(broker).delete_records({(topic, 1): 2})
    failed = export("--start", "1:1", "--quiet")
    assert (failed.returncode, failed.stderr.splitlines()) == (
        1,
        [
            f"error: {topic}-1: offset 1 was deleted, the partition starts at 2",
            "hint: `--on-data-loss deleted` accepts this loss",
        ],
    )
    assert export("--start", "1:1", "--on-data-loss", "warn", "--quiet").stderr.startswith(f"warning: {topic}-1: ")


@pytest.mark.parametrize("server", ["headwater", pytest.param("kafka", marks=[pytest.mark.slow, pytest.mark.external])])
def test_a_deleted_record_with_a_wrong_time_hides_no_others(
    server: str, request: pytest.FixtureRequest, fresh: Callable[[str], str], tmp_path: Path
) -> None:
    if server == "kafka":
        kafka = Kafka(tmp_path / "kafka", 1)
        request.addfinalizer(lambda: kafka.run("stop"))
        address = kafka.start()
    else:
        address = request.getfixturevalue("bootstrap")
    topic = fresh("wrong-time")
    with headwater.Admin(address) as admin, headwater.Producer(address, compression_type="none") as producer:
        admin.create_topic(topic, partitions=1, topic_config={"retention.ms": -1, "segment.bytes": 1 << 20})
        # Each segment takes two records. Kafka only searches the first one, which has had a later time than all others.
        for time_ms in (9000, 1000, 2000, 3000, 4000, 5000):
            producer.send(topic, b"x" * 400_000, timestamp=time_ms).result(60)
        admin.delete_records({(topic, 0): 1})

    def scan(**bounds: str) -> headwater.Scan:
        return headwater.scan(topic, address, value_format="bytes", **bounds)

    assert positions(pa.table(scan(start="@3000"))) == [(0, 3), (0, 4), (0, 5)]
    assert scan(end="@5000").end_offsets == {0: 5}
    assert scan(end="@6000").end_offsets == {0: 6}
