"""The rows, bad records and errors of a SQL sink do not depend on where its batches end."""

import json
import random
import time

import headwater
import pytest
from headwater.connect import PipelineError, SqlSink

START_MS = int(time.time() * 1000)


@pytest.fixture(autouse=True, params=[1, 1000])
def batch_records(request, monkeypatch):
    monkeypatch.setattr(SqlSink, "_batch_records_max", request.param)


def run(pipeline, sql, mode="upsert"):
    """Returns the offsets of the bad records."""
    sink = SqlSink(url=sql.url, topic=pipeline.name, table="t", mode=mode, dead_letters=pipeline.dead)
    if not pipeline.run(sink).dead_letters:
        return []
    return [int(dict(record.headers)["headwater.offset"]) for record in pipeline.records(pipeline.dead)]


def send(pipeline, *rows):
    pipeline.send(*(({"id": row["id"]}, row) for row in rows))


def send_events(pipeline, *events):
    """Sends change events to two partitions. Each is its partition, the database's time, the operation and the row."""
    with headwater.Admin(pipeline.target) as admin:
        admin.create_topic(pipeline.name, partitions=2)
    with headwater.Producer(pipeline.target) as producer:
        for at, (partition, time_ms, op, row) in enumerate(events):
            event = {"op": op, "before": None, "after": row, "source": {"ts_ms": time_ms}, "ts_ms": 1}
            key = json.dumps({"id": row["id"]} if row else {})
            producer.produce(pipeline.name, event, key=key, partition=partition, timestamp=START_MS + at)


def test_a_conflict_is_reported_although_its_key_changes_again(pipeline, sql):
    sql("create table t (id int primary key, n int unique)")
    send(pipeline, {"id": 1, "n": 1}, {"id": 2, "n": 1}, {"id": 2, "n": 2})
    with pytest.raises(PipelineError, match=r"offset 1.*conflicts with another row"):
        run(pipeline, sql)
    assert sql("select * from t") == [(1, 1)]


def test_a_conflict_is_reported_although_the_other_row_is_deleted_later(pipeline, sql):
    sql("create table t (id int primary key, n int unique)")
    send(pipeline, {"id": 1, "n": 1}, {"id": 2, "n": 1})
    pipeline.send(({"id": 1}, None))
    with pytest.raises(PipelineError, match=r"offset 1.*conflicts with another row"):
        run(pipeline, sql)


@pytest.mark.parametrize("deferral", ["deferrable", "deferrable initially deferred"])
def test_a_deferrable_constraint_is_checked_for_each_change(pipeline, pg, deferral):
    pg(f"create table t (id int primary key, n int unique {deferral})")
    send(pipeline, {"id": 1, "n": 1}, {"id": 2, "n": 1}, {"id": 1, "n": 2})
    with pytest.raises(PipelineError, match=r"offset 1.*conflicts with another row") as raised:
        run(pipeline, pg)
    assert "replica = true" in raised.value.hint


def test_a_value_that_is_too_long_for_an_index_is_bad_although_it_is_replaced(pipeline, pg):
    pg("create table t (id text primary key, note text); create index on t (note)")
    long = random.Random(1).randbytes(2000).hex()
    send(pipeline, {"id": "a", "note": long}, {"id": "a", "note": "short"}, {"id": long, "note": "short"})
    pipeline.send(({"id": long}, None))
    assert run(pipeline, pg) == [0, 2]
    assert pg("select * from t") == [("a", "short")]


@pytest.mark.parametrize("outdated", [{"n": -1}, {"n": 1, "other": 1}])
def test_an_outdated_change_never_reaches_the_table(pipeline, sql, outdated):
    sql("create table t (id int primary key, n int check (n > 0))")
    send_events(pipeline, (1, 20, "u", {"id": 1, "n": 2}), (0, 10, "c", {"id": 1, **outdated}))
    assert run(pipeline, sql) == []
    assert sql("select * from t") == [(1, 2)]


def test_a_bad_change_is_reported_although_another_partition_replaces_it(pipeline, sql):
    sql("create table t (id int primary key, n int check (n > 0))")
    send_events(pipeline, (0, 10, "c", {"id": 1, "n": -1}), (1, 20, "u", {"id": 1, "n": 2}))
    assert run(pipeline, sql) == [0]
    assert sql("select * from t") == [(1, 2)]


def test_a_bad_change_is_reported_although_another_partition_truncates(pipeline, sql):
    sql("create table t (id int primary key, n int check (n > 0))")
    send_events(pipeline, (0, 10, "c", {"id": 1, "n": -1}), (1, 20, "t", None), (0, 30, "c", {"id": 2, "n": 2}))
    assert run(pipeline, sql) == [0]
    assert sql("select * from t") == [(2, 2)]


@pytest.mark.parametrize("mode", ["append", "upsert"])
def test_a_column_keeps_its_default_until_a_record_has_its_field(pipeline, sql, mode):
    sql("create table t (id int primary key, a text default 'own', b text default 'own')")
    send(pipeline, {"id": 1}, {"id": 2, "a": None}, {"id": 3, "b": "x"}, {"id": 4})
    assert run(pipeline, sql, mode) == []
    assert sql("select * from t order by id") == [(1, "own", "own"), (2, None, "own"), (3, None, "x"), (4, None, None)]


def test_earlier_rows_get_their_record_type(pipeline, sql):
    schema = {"type": "struct", "fields": [{"field": "id", "type": "int32"}]}
    names = ["Paid", "Paid", "Refunded"]
    pipeline.send(*((None, {"schema": schema | {"name": names[at]}, "payload": {"id": at}}) for at in range(3)))
    assert run(pipeline, sql, "append") == []
    assert sql("select id, __type from t order by id") == list(enumerate(names))


@pytest.mark.parametrize("check", ["", "check (n > 0)"])
def test_updates_keep_the_values_that_they_leave_out(pipeline, sql, check):
    sql(f"create table t (id int primary key, n int {check}, large text)")
    left_out = "__debezium_unavailable_value"
    changes = [("c", 1, "a"), ("u", 1, left_out), ("c", 2, "b"), ("d", 2, "b"), ("u", 2, left_out), ("c", 3, "50% '$$")]
    for n, (op, id, large) in enumerate(changes, 1):
        row = {"id": id, "n": n, "large": large}
        images = {"before": row, "after": None} if op == "d" else {"before": None, "after": row}
        pipeline.send(({"id": id}, {"op": op, **images, "source": {}, "ts_ms": 1}))
    assert run(pipeline, sql) == []
    assert sql("select * from t order by id") == [(1, 2, "a"), (2, 5, None), (3, 6, "50% '$$")]
