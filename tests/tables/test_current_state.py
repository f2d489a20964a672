"""The last row of each key, from a topic and from its table."""

from __future__ import annotations

import gc
import itertools
import json
import random
import weakref
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import headwater
import polars as pl
import pyarrow as pa
import pytest
from headwater import Topic
from headwater._sources import changes
from headwater._sources.names import DECODED
from headwater._sources.pushdown import Where
from headwater._sources.source import TopicSource
from headwater.errors import CorruptRecordError, DataLossWarning, MisuseError
from headwater.lake._records.feed import Feed
from support.waiting import until

pytestmark = pytest.mark.strict_warnings


def send(target: Any, topic: str, *records: tuple[int, Any, Any]) -> None:
    """Sends partition, key and value. Timestamps run backwards, because in a partition only offsets may decide."""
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
        {"value_format": "json", "columns": ["__key", "__fields", "__partition", "__offset"]},
    ],
)
def test_random_changes(broker: Any, topic: str, tmp_path: Path, monkeypatch: Any, options: Any) -> None:
    monkeypatch.setattr("headwater._scans.state._PENDING_BYTES_MIN", 1)
    monkeypatch.setattr(changes, "PENDING_BYTES_MIN", 0)
    rng = random.Random(1)
    table = {}
    for half in (0, 100):
        records = []
        for n in range(half, half + 100):
            key = rng.randrange(50)
            op = rng.choice(["u", "u", "d", None])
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
    state = Topic(topic, broker).lazy(current_state=True, include_metadata=True)
    assert state.filter(pl.col("__offset") < 2).collect().height == 1
    assert current(broker, topic, end=2) == [1, 2]
    raw = Topic(topic, broker).to_arrow(value_format="bytes", current_state=True, columns=["value", "__key"])
    assert raw.to_pylist()[-1] == {"value": b"{}", "__key": b'"c"'}


@pytest.mark.parametrize(
    "options", [{}, {"value_schema": "n long"}, {"columns": [*DECODED[2:], "__key", "n"]}], ids=str
)
def test_a_table_tells_deletions_from_empty_values(broker: Any, topic: str, tmp_path: Path, options: Any) -> None:
    send(broker, topic, (0, "a", {"n": 1}), (0, "b", {"n": 2}), (0, "a", None), (0, "c", {"n": None}))
    headwater.export(topic, broker, tmp_path, **options)
    assert current(broker, topic, lake=tmp_path) == [2, None]
    assert "__action" not in headwater.scan(topic, broker, lake=tmp_path).columns
    marks = headwater.scan(topic, broker, lake=tmp_path, columns=["__action", "__tombstone"]).to_polars().rows()
    assert marks == [("upsert", False), ("upsert", False), ("tombstone", True), ("upsert", False)]
    with pytest.raises(MisuseError, match="created without `current_state`"):
        headwater.export(topic, broker, tmp_path, current_state=True)


def test_a_condition_does_not_hide_that_a_key_has_moved(broker: Any, topic: str) -> None:
    assert Topic(topic, broker).count(current_state=True) == 0
    send(broker, topic, (2, "a", None), (0, "a", {"n": 1}))
    with pytest.warns(RuntimeWarning, match="in several partitions"):
        assert current(broker, topic, "__partition = 0") == []
    send(broker, topic, (0, "a", None))
    assert current(broker, topic) == []


def test_a_record_without_a_key_is_bad(broker: Any, topic: str) -> None:
    send(broker, topic, (0, "a", {"n": 1}), (1, None, {"n": 2}), (1, None, {"n": 3}))
    with pytest.raises(CorruptRecordError, match="-1: the record at offset 0 is bad: it has no key"):
        Topic(topic, broker).to_polars(current_state=True)
    rows = Topic(topic, broker).to_polars(current_state=True, bad_rows="column", columns=["n"]).rows()
    assert rows == [(1, None, None), (None, "it has no key", b'{"n": 2}'), (None, "it has no key", b'{"n": 3}')]
    assert Topic(topic, broker).count(current_state=True, bad_rows="column", value_format="bytes") == 3


@pytest.mark.long
@pytest.mark.parametrize("moment", ["before the read", "during the read", "in an export"])
def test_compaction_beyond_the_end_of_a_scan_warns(
    topic: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, moment: str
) -> None:
    def write(*keys: str) -> None:
        for key in keys:
            # Each record begins a segment. The markers of transactions leave gaps that are no compaction.
            with producer.transaction():
                producer.produce(topic, json.dumps({"n": key}), key=key, timestamp=next(times))

    def compact() -> None:
        admin.alter_topic_config(topic, {"min.compaction.lag.ms": 0})
        until(lambda: headwater.scan(topic, broker, end=6, value_format="bytes").count() == 1)

    def overtaken(part: TopicSource) -> Iterator[Any]:
        monkeypatch.undo()
        yield from [pa.record_batch(rows) for rows in part.narrow(where=Where(offsets=(0, 4))).batches()]
        compact()
        yield from part.narrow(where=Where(offsets=(4, None))).batches()

    def read_late(feed: Feed, *arguments: Any) -> Any:
        monkeypatch.undo()
        write("b", "c", "d")
        compact()
        return feed.pin_next_records(*arguments)

    config = {"cleanup.policy": "compact", "segment.ms": 1, "min.cleanable.dirty.ratio": 0}
    with (
        headwater.Broker(config={"log.cleaner.backoff.ms": 20}) as broker,
        headwater.Admin(broker) as admin,
        headwater.Producer(broker, transactional_id=topic) as producer,
    ):
        times = itertools.count(1000, 1000)
        admin.create_topic(topic, partitions=1, topic_config=config | {"min.compaction.lag.ms": 2**60})
        write("a", "a", "b")
        early, late = (headwater.scan(topic, broker, current_state=True, value_schema="n string") for _ in range(2))
        until(lambda: headwater.scan(topic, broker).end_offsets == {0: 6})
        if moment == "in an export":
            monkeypatch.setattr(Feed, "pin_next_records", read_late)
            with pytest.warns(DataLossWarning, match="the next export adds them"):
                headwater.export(topic, broker, tmp_path, current_state=True)
            return
        assert early.end_offsets == late.end_offsets
        write("b", "c", "d")
        assert early.count() == 2
        if moment == "before the read":
            compact()
        else:
            monkeypatch.setattr(TopicSource, "batches", overtaken)
        with pytest.warns(DataLossWarning, match="may lack the rows that have changed since"):
            assert late.count() == 1
        assert current(broker, topic) == ["a", "b", "c", "d"]


@pytest.mark.parametrize("options", [{}, {"value_schema": "n long"}], ids=str)
def test_the_schema_id_of_a_key_is_ignored_if_the_registry_has_it(broker: Any, topic: str, options: Any) -> None:
    with headwater.Producer(broker) as producer:
        for n, id in enumerate([b"\1", b"\2"]):
            producer.produce(topic, json.dumps({"n": n}), key=b"\0\0\0\0" + id + b"\x0e", partition=0)
    assert current(broker, topic, **options) == [0, 1]
    url = f"{broker.schema_registry_url}/subjects/{topic}-key/versions"
    body = json.dumps({"schema": '"long"'})
    urlopen(Request(url, body.encode(), {"Content-Type": "application/json"})).close()
    assert current(broker, topic, **options) == [1]


def test_a_failed_query_is_freed(broker: Any, topic: str) -> None:
    send(broker, topic, (0, None, {"n": 1}))
    with pytest.raises(CorruptRecordError, match="has no key") as caught:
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
    # The database's time is equal, so the later timestamp of the record decides.
    send(broker, topic, (2, "e", event("c", 5, 5)))
    assert current(broker, topic) == [3, 4, 5]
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
    scan = headwater.scan(topic, broker, current_state=True)
    batches = TopicSource.batches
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
    used = list[int]()
    batches = TopicSource.batches
    monkeypatch.setattr(TopicSource, "batches", measured)
    monkeypatch.setattr("headwater._scans.state._PENDING_BYTES_MIN", 200_000)
    assert len(Topic(topic, broker).to_arrow(value_format="bytes", current_state=True, batch_size=100)) == 20
    assert max(used) - used[0] < 1_000_000


def test_each_change_is_compared_a_few_times_however_many_keys_there_are(
    broker: Any, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    count = 4000
    numbers = [n % (count * 3 // 4) for n in range(count)]
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, pa.table({"id": numbers, "n": range(count)}), key="id")
    compared = []
    last_rows = changes.last_rows
    monkeypatch.setattr("headwater._scans.state._PENDING_BYTES_MIN", 1)
    monkeypatch.setattr(changes, "last_rows", lambda rows: compared.append(len(rows)) or last_rows(rows))
    state = headwater.scan(topic, broker, current_state=True, batch_size=100).to_arrow()
    assert sorted(state["n"].to_pylist()) == list(range(count // 4, count))
    assert len(compared) > 3
    assert sum(compared) < 5 * count
