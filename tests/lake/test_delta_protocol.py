"""The log entries that exports write follow Delta's protocol."""

from __future__ import annotations

import time
from pathlib import Path

import headwater
import polars as pl
import pytest
from deltalake import DeltaTable, QueryBuilder
from headwater import lake
from headwater.errors import StorageError
from headwater.lake._formats.delta import log as delta_log
from headwater.lake._formats.delta.protocol import needed_protocol
from headwater.lake._stores.local import LocalStore
from support.delta_protocol import check_log, entries
from support.lakes import AWKWARD_TEXTS, DAY_MS, today

TYPED = {
    "n": ("long", 0),
    "tiny": ("byte", 1),
    "small": ("short", 2),
    "count": ("int", 3),
    "single": ("float", 0.1),
    "ratio": ("double", 0.1),
    "price": ("decimal(10, 2)", "1.50"),
    "ok": ("boolean", True),
    "text": ("string", "x" * 100),
    "day": ("date", "2024-02-29"),
    "at": ("timestamp", "2024-02-29T12:00:00.000001Z"),
    "local": ("timestamp_ntz", "2024-02-29T12:00:00"),
    "bytes": ("binary", "AAE="),
    "list": ("array<long>", [1, None]),
    "map": ("map<string, long>", {"a": 1}),
    "struct": ("struct<a: date>", {"a": "2024-02-29"}),
}


@pytest.fixture
def delta(new_lake):
    return new_lake("delta")


def test_all_types_and_their_statistics(delta):
    schema = {name: type for name, (type, _) in TYPED.items()}
    row = {name: value for name, (_, value) in TYPED.items() if name != "n"}
    delta.send([row])
    delta.export(value_schema=schema)
    DeltaTable(delta.to).alter.set_table_properties({"delta.dataSkippingStatsColumns": ",".join(list(TYPED)[:13])})
    delta.send([row, {}, row | {"ratio": "NaN", "single": float("inf")}])
    delta.export(value_schema=schema, merge=True)
    check_log(delta.to)
    queries = QueryBuilder().register("t", DeltaTable(delta.to))
    for condition in ("ratio = 0.1", "ratio > 1", "single > 1", "\"at\" > '2024-02-29T12:00:00Z'", "price = 1.5"):
        assert len(pl.DataFrame(queries.execute(f"SELECT n FROM t WHERE {condition}"))) > 0, condition
    assert len(pl.scan_delta(delta.to).filter(pl.col("ratio") == 0.1).collect()) == 2


def test_partitions_wider_types_merges_and_retention(delta):
    options = {"partition_by": ["name", "ok", "__timestamp"]}
    for amount in (1, 0.5):
        values = [{"name": name, "ok": True, "amount": amount} for name in (*AWKWARD_TEXTS, None, "a")]
        delta.send(values, days=[today() - 9, today()])
        delta.export(**options)
    lake.merge(delta.to)
    check_log(delta.to)
    delta.export(**options, retention="3d")
    check_log(delta.to)
    changes = [(len(entry["add"]), len(entry["remove"])) for entry in entries(delta.to)]
    assert changes == [(14, 0), (14, 14), (14, 0), (14, 28), (0, 7)]


def test_a_current_state_that_gets_a_wider_type(delta):
    for key, n in (("a", 1), ("b", 0.5), ("a", 2)):
        with headwater.Producer(delta.target) as producer:
            producer.produce(delta.topic, {"n": n}, key=key)
        delta.export(current_state=True)
    check_log(delta.to)
    assert delta.column() == [0.5, 2]


def test_an_export_continues_after_the_rewrite_for_a_wider_type(delta, monkeypatch):
    delta.send([{"v": 1}])
    delta.export()
    delta.send([{"v": 0.5}])
    append = delta_log.DeltaLog.append

    def append_and_stop(*arguments):
        append(*arguments)
        raise RuntimeError("stopped")

    with monkeypatch.context() as patch:
        patch.setattr(delta_log.DeltaLog, "append", append_and_stop)
        with pytest.raises(Exception, match="stopped"):
            delta.export()
    assert delta.column("v") == [1]
    assert delta.scan()["v"].to_pylist() == [1, 0.5]
    assert delta.export().records == 1
    assert delta.column("v") == [1, 0.5]


@pytest.mark.parametrize(("reader", "features"), [(1, []), (2, ["columnMapping"])])
def test_readers_and_writers_get_the_same_features(reader, features):
    old = {"minReaderVersion": reader, "minWriterVersion": 6}
    assert needed_protocol(old, {"schemaString": '{"name":"timestamp_ntz","type":"long"}'}) == old
    new = needed_protocol(old, {"schemaString": '{"name":"at","type":"timestamp_ntz"}'})
    assert new["readerFeatures"] == [*features, "timestampNtz"]
    assert ("columnMapping" in new["writerFeatures"]) == bool(features)


def commit_days_ago(delta, monkeypatch, ages):
    """Returns the versions that the log has afterwards."""
    monkeypatch.setattr(delta_log, "CHECKPOINT_COMMITS", 2)
    for days in ages:
        monkeypatch.setattr(delta_log, "now_ms", lambda days=days: int(time.time() * 1000) - days * DAY_MS)
        delta.send(1)
        delta.export()
    delta.check_complete()
    return sorted({int(path.name[:20]) for path in Path(delta.to).glob("_delta_log/0*")})


def test_the_log_keeps_30_days(delta, monkeypatch):
    assert commit_days_ago(delta, monkeypatch, [40, 40, 40, 40, 20, 20, 0]) == [2, 3, 4, 5, 6]
    assert DeltaTable(delta.to, version=3).count() == 4


@pytest.mark.parametrize(
    ("name", "value", "first"),
    [
        ("logRetentionDuration", "interval 1 week", 2),
        ("logRetentionDuration", "interval 50 days", 0),
        ("enableExpiredLogCleanup", "false", 0),
    ],
)
def test_the_table_decides_how_long_its_log_is(delta, monkeypatch, name, value, first):
    age = 10 if first else 40
    commit_days_ago(delta, monkeypatch, [age])
    DeltaTable(delta.to).alter.set_table_properties({f"delta.{name}": value})
    assert commit_days_ago(delta, monkeypatch, [age, 0, 0])[0] == first


def test_an_export_needs_no_permission_to_delete(delta, monkeypatch, caplog):
    def deny(store, path):
        raise StorageError("access denied")

    monkeypatch.setattr(LocalStore, "delete", deny)
    assert commit_days_ago(delta, monkeypatch, [40, 40, 40, 0, 0])[0] == 0
    assert "cannot delete the expired log entries" in caplog.text
