"""Topics as Arrow: over TCP, from an embedded broker, and from a stopped broker's directory."""

from __future__ import annotations

import datetime as dt
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import headwater
import polars as pl
import pyarrow as pa
import pytest

pytestmark = pytest.mark.strict_warnings

Target = headwater.Broker | str
COLUMNS = {
    "key": pa.binary(),
    "value": pa.binary(),
    "topic": pa.string(),
    "partition": pa.int32(),
    "offset": pa.int64(),
    "timestamp": pa.timestamp("ms", "UTC"),
    "timestamp_type": pa.int32(),
    "headers": pa.list_(
        pa.field(
            "element",
            pa.struct([pa.field("key", pa.string(), nullable=False), pa.field("value", pa.binary())]),
            nullable=False,
        )
    ),
}


@pytest.fixture(scope="module", params=["none", "lz4", "zstd", "gzip", "snappy"])
def filled(request: pytest.FixtureRequest, broker: headwater.Broker, shared_topic: Callable[[], str]) -> str:
    topic = shared_topic()
    with headwater.Producer(broker, compression_type=request.param, linger_ms=1) as producer:
        for n in range(3_000):
            producer.produce(
                topic,
                None if n % 10 == 9 else f"value {n}",
                key=None if n % 7 == 6 else f"{n}",
                headers=[("n", f"{n}"), ("n", None)] if n % 5 == 0 else None,
                partition=n % 3,
                timestamp=1_000_000 + n,
            )
    return topic


@pytest.mark.long
def test_all_columns(target: Target, filled: str) -> None:
    table = pa.table(headwater.scan(filled, target, value_format="bytes"))
    assert dict(zip(table.schema.names, table.schema.types, strict=True)) == COLUMNS
    assert table.num_rows == 3_000
    rows = sorted(table.to_pylist(), key=lambda row: row["timestamp"])
    row = rows[5]
    assert row["key"] == b"5"
    assert row["value"] == b"value 5"
    assert (row["topic"], row["partition"], row["offset"], row["timestamp_type"]) == (filled, 2, 1, 0)
    assert row["timestamp"] == dt.datetime.fromtimestamp(1_000.005, dt.UTC)
    assert row["headers"] == [{"key": "n", "value": b"5"}, {"key": "n", "value": None}]
    assert rows[6]["key"] is None
    assert rows[9]["value"] is None


def test_ranges_partitions_and_columns(target: Target, filled: str) -> None:
    def offsets(**options: object) -> list[tuple[int, int]]:
        table = pa.table(
            headwater.scan(filled, target, value_format="bytes", columns=["partition", "offset"], **options)
        )  # type: ignore[arg-type]
        assert table.schema.names == ["partition", "offset"]
        return list(zip(*(column.to_pylist() for column in table.columns), strict=True))

    assert offsets(start=10, end=12) == [(p, o) for p in range(3) for o in (10, 11)]
    assert offsets(partitions=[2, 0], start=998) == [(2, 998), (2, 999), (0, 998), (0, 999)]
    assert offsets(start={0: 999, 1: 1_000, 2: 1_000}) == [(0, 999)]
    moment = dt.datetime.fromtimestamp(1_002.995, dt.UTC)
    assert offsets(start=moment) == [(0, 999), (1, 998), (1, 999), (2, 998), (2, 999)]
    assert len(offsets(end=moment)) == 2_995


def test_partitions_are_returned_in_the_requested_order(broker: headwater.Broker, target: Target) -> None:
    """The next partition is prefetched over the network, so include empty partitions and short ranges."""
    counts = [300, 0, 1, 5_000, 0, 17, 2_000, 0]
    topic = "many-partitions-" + ("memory" if isinstance(target, headwater.Broker) else "tcp")
    headwater.Admin(broker).create_topic(topic, partitions=len(counts))
    with headwater.Producer(broker, batch_size=2_000) as producer:
        for partition, count in enumerate(counts):
            producer.produce_many(topic, [f"{partition}:{n}" for n in range(count)], partition=partition)
    for order in (list(range(8)), list(reversed(range(8))), [6, 3, 5]):
        expected = [f"{p}:{n}".encode() for p in order for n in range(counts[p])]
        scanned = pa.table(
            headwater.scan(topic, target, value_format="bytes", partitions=order, columns=["value"], batch_size=999)
        )
        assert scanned["value"].to_pylist() == expected
        bounds = {"start": {p: min(counts[p], 3) for p in order}, "end": {p: min(counts[p], 1_234) for p in order}}
        ranged = pa.table(
            headwater.scan(topic, target, value_format="bytes", partitions=order, columns=["value"], **bounds)
        )
        assert ranged["value"].to_pylist() == [
            f"{p}:{n}".encode() for p in order for n in range(3, min(counts[p], 1_234))
        ]


def test_batches_are_bounded(broker: headwater.Broker, filled: str) -> None:
    reader = pa.RecordBatchReader.from_stream(headwater.scan(filled, broker, value_format="bytes", batch_size=100))
    sizes = [batch.num_rows for batch in reader]
    assert sum(sizes) == 3_000
    assert max(sizes) <= 100


def test_other_libraries_read_the_stream(broker: headwater.Broker, filled: str) -> None:
    import duckdb

    assert pl.DataFrame(headwater.scan(filled, broker, value_format="bytes", columns=["offset"])).height == 3_000
    stream = pa.RecordBatchReader.from_stream(headwater.scan(filled, broker, value_format="bytes"))
    assert duckdb.from_arrow(stream).aggregate("count(*)").fetchall() == [(3_000,)]


def test_requested_view_types(broker: headwater.Broker, filled: str) -> None:
    requested_schema = pa.schema([("key", pa.binary_view()), ("value", pa.binary_view())])
    scan = headwater.scan(filled, broker, value_format="bytes", columns=["key", "value"])
    table = pa.RecordBatchReader.from_stream(scan, schema=requested_schema).read_all()
    assert table.schema.types == [pa.binary_view(), pa.binary_view()]
    plain = pa.table(headwater.scan(filled, broker, value_format="bytes", columns=["key", "value"]))
    assert table.column("value").to_pylist() == plain.column("value").to_pylist()


@pytest.mark.long
def test_poll_arrow_in_a_group(target: Target, filled: str) -> None:
    group = f"arrow-{filled}-{type(target).__name__}"
    rows = 0
    with headwater.Consumer(target, filled, group=group, auto_offset_reset="earliest") as consumer:
        while rows < 3_000:
            batch = consumer.poll_arrow(timeout=60, value_format="bytes")
            assert len(batch) > 0
            rows += pa.table(batch).num_rows
    with headwater.Consumer(target, filled, group=group, auto_offset_reset="earliest") as consumer:
        batch = consumer.poll_arrow(timeout=0.5, value_format="bytes")
        assert len(batch) == 0, "the commit was lost"
        assert pa.record_batch(batch).num_rows == 0


def test_a_stopped_brokers_directory(tmp_path: Path) -> None:
    with headwater.Broker(tmp_path / "data", listen=None) as broker:
        headwater.Admin(broker).create_topic("kept", partitions=2)
        with headwater.Producer(broker) as producer:
            producer.produce_many("kept", [f"{n}" for n in range(500)])
        with pytest.raises(headwater.errors.StorageError, match="lock"):
            pa.table(headwater.scan("kept", tmp_path / "data", value_format="bytes"))
    before = {path: path.read_bytes() for path in (tmp_path / "data").rglob("*") if path.is_file()}
    assert pa.table(headwater.scan("kept", tmp_path / "data", value_format="bytes")).num_rows == 500
    with pytest.raises(headwater.errors.StorageError, match="absent"):
        pa.table(headwater.scan("absent", tmp_path / "data", value_format="bytes"))
    after = {path: path.read_bytes() for path in (tmp_path / "data").rglob("*") if path.is_file()}
    assert {p: b for p, b in after.items() if p.name != ".lock"} == {
        p: b for p, b in before.items() if p.name != ".lock"
    }, "reading wrote something"


def test_wrong_arguments(broker: headwater.Broker, topic: str) -> None:
    with pytest.raises(headwater.errors.MisuseError, match="batch_size"):
        headwater.scan(topic, broker, value_format="bytes", batch_size=0)
    with pytest.raises(headwater.errors.MisuseError, match="color"):
        headwater.scan(topic, broker, value_format="bytes", columns=["color"])
    with pytest.raises(headwater.errors.MisuseError, match="time zone"):
        headwater.scan(topic, broker, value_format="bytes", start=dt.datetime(2013, 1, 1))
    with pytest.raises(headwater.HeadwaterError, match="7"):
        pa.table(headwater.scan(topic, broker, value_format="bytes", partitions=[7]))
    with pytest.raises(headwater.HeadwaterError) as unknown:
        pa.table(headwater.scan("no-such-topic", broker, value_format="bytes"))
    assert unknown.value.code == "UNKNOWN_TOPIC_OR_PARTITION"


def test_pyarrow_is_optional() -> None:
    """The package works where no Arrow library is installed."""
    code = """
import sys
for name in ("pyarrow", "polars", "pandas", "duckdb", "numpy"):
    sys.modules[name] = None
import headwater
with headwater.Broker(listen=None) as broker:
    with headwater.Producer(broker) as producer:
        producer.produce("t", b"v")
    with headwater.Consumer(broker, "t") as consumer:
        batch = consumer.poll_arrow(timeout=60)
    assert len(batch) == 1
    assert headwater.scan("t", broker).__arrow_c_stream__() is not None
"""
    subprocess.run([sys.executable, "-W", "ignore", "-c", code], check=True, timeout=60)


def test_every_reader_detects_a_damaged_batch(tmp_path: Path) -> None:
    # Otherwise the broker would find the damage first.
    unchecked_log = {"headwater.verify.reads": False, "headwater.log.scrub.bytes.per.second": 0}
    with headwater.Broker(tmp_path / "data", config=unchecked_log) as broker:
        address = broker.bootstrap_servers
        assert address is not None
        with headwater.Producer(broker) as producer:
            for text in ("first", "second"):
                producer.produce("damaged", text * 10, partition=0)
                producer.flush()
        (segment,) = (tmp_path / "data").glob("damaged-0/*.log")
        content = segment.read_bytes()
        segment.write_bytes(content.replace(b"second" * 10, b"sEcond" + b"second" * 9))
        for target in (address, broker):
            # Arrow's C interface does not preserve the exception class.
            with pytest.raises(pa.ArrowInvalid, match=r"damaged-0: the batch at offset 1 is damaged.*: CRC mismatch"):
                pa.table(headwater.scan("damaged", target, value_format="bytes"))
        unchecked = pa.table(headwater.scan("damaged", address, value_format="bytes", config={"check.crcs": False}))
        assert unchecked["value"].to_pylist() == [b"first" * 10, b"sEcond" + b"second" * 9]
        with headwater.Consumer(address) as consumer:
            consumer.assign([("damaged", 0)])
            consumer.seek(("damaged", 0), 1)
            with pytest.raises(headwater.errors.CorruptRecordError, match=r"damaged-0.*offset 1"):
                consumer.poll_arrow(timeout=60, value_format="bytes")


def test_bounds_of_many_partitions(broker: headwater.Broker, topic: str) -> None:
    admin = headwater.Admin(broker)
    name = f"{topic}-many"
    admin.create_topic(name, partitions=40)
    with headwater.Producer(broker) as producer:
        for partition in range(40):
            for _ in range(partition % 3):
                producer.produce(name, str(partition).encode(), partition=partition)
    assert broker.bootstrap_servers is not None
    address = broker.bootstrap_servers
    rows = pa.RecordBatchReader.from_stream(
        headwater.scan(name, address, value_format="bytes", partitions=[39, 3, 4, 5, 0])
    ).read_all()
    assert [tuple(row.values()) for row in rows.select(["partition", "offset", "value"]).to_pylist()] == [
        (4, 0, b"4"),
        (5, 0, b"5"),
        (5, 1, b"5"),
    ]
    whole = pa.RecordBatchReader.from_stream(headwater.scan(name, address, value_format="bytes")).read_all()
    assert whole.num_rows == sum(partition % 3 for partition in range(40))


def test_a_relative_directory_stays_the_same_after_chdir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with headwater.Broker(tmp_path / "data", listen=None) as broker, headwater.Producer(broker) as producer:
        producer.produce("t", "kept")
    monkeypatch.chdir(tmp_path)
    scan = headwater.scan("t", Path("data"))
    topic = headwater.Topic("t", Path("data"))
    monkeypatch.chdir(tmp_path / "data")
    assert scan.count() == topic.count() == 1
