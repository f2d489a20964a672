"""The last row of each key, from a topic and from its table."""

from __future__ import annotations

import gc
import json
import random
import weakref
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import headwater
import polars as pl
import pyarrow as pa
import pytest
from headwater import Topic
from headwater._sources import changes
from headwater._sources.names import DECODED
from headwater._sources.source import TopicSource
from headwater.errors import MisuseError

pytestmark = pytest.mark.strict_warnings


def send(target: Any, topic: str, *records: tuple[int, Any, Any]) -> None:
    """Sends partition, key and value. Times run backwards, because only offsets may decide."""
    with headwater.Producer(target) as producer:
        for n, (partition, key, value) in enumerate(records):
            text = None if value is None else json.dumps(value)
            producer.produce(topic, text, key=key and json.dumps(key), partition=partition, timestamp=10**9 - n)


def event(op: str, n: Any = None, time: int = 0) -> dict[str, Any]:
    row = None if n is None else {"n": n}
    return {"op": op, "source": {"ts_ms": time}, "before": row, "after": None if op == "d" else row}


def current(target: Any, topic: str, where: str = "true", **options: Any) -> list[Any]:
    query = f"SELECT n FROM current_state('{topic}') WHERE {where} ORDER BY n"
    return [n for (n,) in headwater.sql(query, target, **options).fetchall()]


@pytest.mark.parametrize(
    "options",
    [
        {"envelope": "debezium", "key_format": "json"},
        {"value_format": "json", "columns": ["__key", "__fields", "__partition", "__offset", "__tombstone"]},
    ],
)
def test_random_changes(broker: Any, topic: str, tmp_path: Path, monkeypatch: Any, options: Any) -> None:
    monkeypatch.setattr(changes, "PENDING_BYTES_MIN", 0)
    rng, table = random.Random(1), {}
    for half in (0, 100):
        records = []
        for n in range(half, half + 100):
            key, op = rng.randrange(50), rng.choice(["u", "u", "d", None])
            table[key] = n if op == "u" else None
            value = (op and event(op, n)) if "envelope" in options else {"n": n} if op == "u" else None
            records.append((key % 3, {"id": key // 2, "part": key % 2}, value))
        send(broker, topic, *records)
        if not half:
            exported = headwater.export(topic, broker, tmp_path, **options).end_offsets
    expected = sorted(n for n in table.values() if n is not None)
    assert current(broker, topic, batch_size=20) == expected
    assert Topic(topic, broker).count(current_state=True, **options) == len(expected)
    headwater.Admin(broker).delete_records({(topic, at): offset for at, offset in exported.items()})
    assert current(broker, topic, lake=tmp_path) == expected
    frame = Topic(topic, broker).lazy(current_state=True, lake=tmp_path, columns=["n"])
    assert frame.sort("n").collect().to_dict(as_series=False) == {"n": expected}


def test_a_condition_does_not_bring_back_old_rows(broker: Any, topic: str) -> None:
    send(broker, topic, (0, "a", {"n": 1}), (0, "b", {"n": 2}), (0, "a", {"n": 3}), (0, "c", {}))
    assert current(broker, topic) == [2, 3, None]
    assert current(broker, topic, "__offset < 2") == current(broker, topic, "n < 3") == [2]
    assert Topic(topic, broker).lazy(current_state=True).filter(pl.col("__offset") < 2).collect().height == 1
    assert current(broker, topic, end=2) == [1, 2]
    raw = Topic(topic, broker).to_arrow(value_format="bytes", current_state=True, columns=["value", "__key"])
    assert raw.to_pylist()[-1] == {"value": b"{}", "__key": b'"c"'}


def test_a_table_without_tombstones_warns(broker: Any, topic: str, tmp_path: Path) -> None:
    send(broker, topic, (0, "a", {"n": 1}), (0, "b", {"n": 2}), (0, "a", None))
    headwater.export(topic, broker, tmp_path, value_format="json")
    with pytest.warns(RuntimeWarning, match="all their fields are null: 1"):
        assert current(broker, topic, lake=tmp_path) == [2]
    send(broker, topic, (0, "c", {"n": None}))
    headwater.export(topic, broker, tmp_path, columns=[*DECODED[2:], "__key", "__fields", "__tombstone"])
    with pytest.warns(RuntimeWarning, match="all their fields are null: 1"):
        assert Topic(topic, broker).count(current_state=True, lake=tmp_path) == 2
    with pytest.raises(MisuseError, match="created without `current_state`"):
        headwater.export(topic, broker, tmp_path, current_state=True)


def test_a_moved_or_missing_key_stops_the_read(broker: Any, topic: str) -> None:
    assert Topic(topic, broker).count(current_state=True) == 0
    send(broker, topic, (0, "a", {"n": 1}), (2, "a", None))
    with pytest.raises(MisuseError, match="is in the partitions 0 and 2"):
        current(broker, topic, "__partition = 0")
    send(broker, topic, (0, "a", None))
    assert current(broker, topic) == []
    send(broker, topic, (1, None, {"n": 1}))
    with pytest.raises(MisuseError, match="-1: the record at offset 0 has no valid key"):
        Topic(topic, broker).to_polars(current_state=True)


def test_a_failed_query_is_freed(broker: Any, topic: str) -> None:
    send(broker, topic, (0, None, {"n": 1}))
    with pytest.raises(MisuseError, match="no valid key") as caught:
        current(broker, topic)
    # Its traceback holds the database and the rows.
    error = weakref.ref(caught.value)
    del caught
    gc.collect()
    assert error() is None


def test_truncations(broker: Any, topic: str) -> None:
    send(broker, topic, (0, "a", event("c", 1, 5)), (1, "b", event("c", 2, 4)), (0, None, event("t", time=5)))
    send(broker, topic, (0, "c", event("c", 3, 5)), (1, "d", event("c", 4, 6)))
    assert current(broker, topic) == [3, 4]
    send(broker, topic, (2, "e", event("c", 5, 5)))
    with pytest.raises(MisuseError, match="truncated at offset 1"):
        current(broker, topic)
    send(broker, topic, (1, None, event("t", time=7)))
    assert current(broker, topic) == []


def test_incomplete_change_events_are_reported(broker: Any, topic: str) -> None:
    send(broker, topic, (0, "a", event("u", "__debezium_unavailable_value")))
    with pytest.warns(RuntimeWarning, match="left out a large value"):
        current(broker, topic)
    with pytest.warns(RuntimeWarning, match="left out a large value"):
        current(broker, topic, value_schema="n string")


def test_a_second_read_notices_compaction(broker: Any, topic: str, monkeypatch: pytest.MonkeyPatch) -> None:
    send(broker, topic, (0, "a", 1), (0, "b", 2))
    scan, batches = headwater.scan(topic, broker, current_state=True), TopicSource.batches
    assert scan.count() == scan.count() == 2
    monkeypatch.setattr(TopicSource, "batches", lambda part: (pa.record_batch(rows)[1:] for rows in batches(part)))
    with pytest.raises(headwater.errors.OffsetError, match="compaction has removed"):
        scan.count()


def test_memory_depends_on_the_keys(broker: Any, topic: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def measured(part: TopicSource) -> Iterator[pa.RecordBatch]:
        for rows in batches(part):
            used.append(pa.total_allocated_bytes())
            # A copy, because pyarrow only counts its own memory.
            yield pa.record_batch(rows).take(list(range(len(rows))))

    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, [bytes(1000)] * 5000, keys=[str(n % 20) for n in range(5000)])
    used, batches = list[int](), TopicSource.batches
    monkeypatch.setattr(TopicSource, "batches", measured)
    monkeypatch.setattr(changes, "PENDING_BYTES_MIN", 200_000)
    assert len(Topic(topic, broker).to_arrow(value_format="bytes", current_state=True, batch_size=100)) == 20
    assert max(used) - used[0] < 1_000_000
