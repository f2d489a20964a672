"""The SQL source and the SQL sink, with SQLite and PostgreSQL."""

import json
import random
from contextlib import closing

import headwater
import psycopg2
import pytest
from headwater.connect import Context, PipelineError, Row, SqlSink, SqlSource
from headwater.connect._sql import source as _sql_source
from support import debezium
from support.pipelines import interrupted
from support.waiting import until


def test_rows_with_equal_values_are_read_once(pipeline, sql, monkeypatch):
    """confluentinc/kafka-connect-jdbc#1093."""
    monkeypatch.setattr(_sql_source, "BATCH_ROWS_MAX", 5)
    monkeypatch.setattr(_sql_source, "TIES_MAX", 3)
    sql("create table t (id int primary key, at int); insert into t values (99, null), (50, 10)")
    sql(f"insert into t values {', '.join(f'({number}, 9)' for number in range(12))}")
    source = SqlSource(url=sql.url, table="t", increasing="at", topic=pipeline.name)
    assert "is null" in pipeline.run(interrupted(source, 1)).warnings[0]
    sql("alter table t add note text; update t set at = 10, note = 'é' where id = 3")
    pipeline.run(source)
    assert [row["id"] for row in pipeline.values()] == [*range(12), 50, 3]
    last = pipeline.records()[-1]
    assert (last.key, last.value.decode()) == (b'{"id":3}', '{"id":3,"at":10,"note":"é"}')
    source.increasing = "id"
    with pytest.raises(PipelineError, match="has changed"):
        pipeline.run(source)
    source.increasing = "typo"
    assert "has no column `typo`" in pipeline.check(source)


def test_a_source_that_starts_again_reports_the_old_records(pipeline, sql):
    sql("create table t (id int primary key, at int); insert into t values (1, 1), (2, 1)")
    source = SqlSource(url=sql.url, table="t", increasing="at", topic=pipeline.name)
    assert pipeline.run(source).warnings == pipeline.run(source).warnings == []
    sql("delete from t where id = 1")
    pipeline.reset(source)
    assert "keep rows that the database has deleted" in pipeline.run(source).warnings[0]


def test_a_transaction_that_commits_late_is_not_missed(pipeline, pg, monkeypatch):
    """confluentinc/kafka-connect-jdbc#27 and #172."""
    monkeypatch.setattr("headwater._runtime.waits.SILENT_SECONDS_MAX", 0)
    pg("create table t (id int primary key, at timestamptz default now())")
    with closing(psycopg2.connect(pg.url)) as late:
        late.cursor().execute("select")
        pg("insert into t values (2)")
        with pipeline.start(SqlSource(url=pg.url, table="t", increasing="at", topic=pipeline.name)) as runner:
            until(lambda: "an open transaction of the PostgreSQL process" in str(runner.progress))
            late.cursor().execute("insert into t values (1)")
            late.commit()
            runner.catch_up()
    assert [row["id"] for row in pipeline.values()] == [1, 2]


def test_upserts_keep_their_order_and_add_columns(pipeline, sql):
    sink = SqlSink(url=sql.url, topic=pipeline.name, table="order", mode="upsert", key=["id"])
    assert pipeline.check(sink) is None
    pipeline.send(("9", None), *((None, {"id": number, "n": 1, "later": None}) for number in (1, 2, 3)))
    pipeline.run(sink)
    sql("""alter table "order" add mine text default 'kept'""")
    pipeline.send(
        ("1", None), ("1", {"n": 1.5}), ({"id": 2}, {"n": 7}), ("2", None), ("3", {"later": "x", '"; %s?': 1})
    )
    assert pipeline.run(sink).records == 5
    assert sql('select * from "order" order by id') == [(1, 1.5, "kept", None, None), (3, None, "kept", "x", 1)]
    assert pipeline.check(sink) is None


def test_bad_records_stop_the_sink_or_become_dead_letters(pipeline, sql):
    sql("create table t (n int check (n > 0))")
    values = [{"n": 1}, {"n": -1}, {"n": 2}, b"\xff", "[]", {"n": 10**30}, {"": 1}, {"\ud800": 1}, {"n": 3}]
    pipeline.send(*((None, value) for value in values[:3]))
    sink = SqlSink(url=sql.url, topic=pipeline.name, table="t")
    with pytest.raises(PipelineError, match="partition 0, offset 1"):
        pipeline.run(sink)
    pipeline.send(*((None, value) for value in values[3:]))
    sink.dead_letters = pipeline.dead
    assert pipeline.run(sink).dead_letters == 6
    assert sql("select * from t") == [(1,), (2,), (3,)]
    offsets = [int(dict(record.headers)["headwater.offset"]) for record in pipeline.records(pipeline.dead)]
    assert sorted(offsets) == [1, 3, 4, 5, 6, 7]


def test_the_events_of_debezium_rebuild_the_table(pipeline, sql, pg):
    for statement in (debezium.TABLE, *debezium.CHANGES):
        pg(statement)
    events = [(event["key"], event["value"]) for event in debezium.recorded(schemas=True)]
    # The second part starts with the update that leaves out large values.
    for part in (events[:10], events[10:13], events[13:]):
        pipeline.send(*part)
        pipeline.run(SqlSink(url=sql.url, topic=pipeline.name, table="copy", mode="upsert"))
    pipeline.run(SqlSink(url=sql.url, topic=pipeline.name, table="at_once", mode="upsert"), "-at-once")
    assert sql("select * from copy order by id") == sql("select * from at_once order by id")
    columns = "id, big, wide, flag, name, cast(price as text), cast(amount as text), cast(day as text), story, added"
    if sql is pg:
        columns += ", raw, clock, clock_ms, moment, moment_ms, instant, token, document, tree, numbers, words"
        columns += ", extract(epoch from clock_zone at time zone 'UTC')"
    assert sql(f"select {columns} from copy order by id") == pg(f"select {columns} from things order by id")
    pipeline.run(SqlSink(url=sql.url, topic=pipeline.name, table="history"), "-history")
    assert sql("select count(*) from history where __op = 'd'") == [(3,)]


def test_numbers_keep_their_digits(pipeline, pg):
    pg("create table t as select 1 as id, 12345678901234567890.123456789 as n")
    pipeline.run(SqlSource(url=pg.url, table="t", increasing="n", key=["id"], topic=pipeline.name))
    pipeline.run(SqlSink(url=pg.url, topic=pipeline.name, table="copy"), "-copy")
    assert pg("select * from copy") == pg("select * from t")


def test_a_paused_runner_cannot_repeat_a_batch(pipeline, sql):
    pipeline.send((None, {"n": 1}))
    with closing(SqlSink(url=sql.url, topic=pipeline.name, table="t")) as paused:
        pipeline.open(paused)
        pipeline.run(SqlSink(url=sql.url, topic=pipeline.name, table="t"))
        with pytest.raises(headwater.errors.TransactionError):
            paused.write([Row(pipeline.records()[0], {"n": 1}, {})], {"offsets": {"0": 1}})
    assert sql("select * from t") == [(1,)]


def test_deleted_records_and_recreated_topics_are_errors(pipeline, pg, broker):
    sink = SqlSink(url=pg.url, topic=pipeline.name, table="t")
    admin = headwater.Admin(broker)
    pipeline.send((None, {"n": 1}))
    pipeline.run(sink)
    pipeline.send((None, {"n": 2}))
    admin.delete_records({(pipeline.name, 0): 2})
    with pytest.raises(PipelineError, match="offset 1 was deleted"):
        pipeline.run(sink)
    admin.delete_topics(pipeline.name)
    pipeline.send((None, {"n": 3}))
    with pytest.raises(PipelineError, match=r"(?s)was recreated.*connect reset"):
        pipeline.run(sink)
    pipeline.reset(sink)
    pipeline.run(sink)
    assert pg("select * from t") == [(1,), (3,)]


def test_nested_numbers_stay_numbers(pipeline, sql):
    pipeline.send((None, '{"tree": {"a": [0.10000000000000001, "1.5"]}}'))
    pipeline.run(SqlSink(url=sql.url, topic=pipeline.name, table="t"))
    assert sql("select replace(cast(tree as text), ' ', '') from t") == [('{"a":[0.10000000000000001,"1.5"]}',)]


def test_upserts_into_an_identity_column(pipeline, pg):
    pg("create table t (id int generated always as identity primary key, n int)")
    sink = SqlSink(url=pg.url, topic=pipeline.name, table="t", mode="upsert")
    assert pipeline.check(sink) is None
    for row in ({"id": 7}, {"id": 7, "n": 1}):
        pipeline.send((None, row))
        pipeline.run(sink)
    assert pg("select * from t") == [(7, 1)]


def test_hostile_records_neither_run_sql_nor_stop_the_sink(pipeline, sql, broker):
    attack = """x" text); drop table t; --\\' %(a)s $1 :a"""
    typed = {
        "schema": {"type": "struct", "fields": [{"field": "typed", "type": "int8", "name": attack}]},
        "payload": {"typed": 1},
    }
    pipeline.send((None, {attack: attack}), (None, typed), (None, {"op": "\ud800", "source": 1, "after": 1}))
    pipeline.send((None, '{"a":' * 10_000), (None, '{"n": 1e99999999999999999999}'))
    with headwater.Producer(broker) as producer:
        producer.produce(pipeline.name, '{"a": {}}', headers=[("headwater.binary", '["a"]')])
        producer.produce(pipeline.name, "bad", headers=[("large", random.Random(0).randbytes(100_000))])
    sink = SqlSink(url=sql.url, topic=pipeline.name, table="t", dead_letters=pipeline.dead, record_bytes_max=1000)
    assert pipeline.run(sink).dead_letters == 5
    assert [row[0] for row in sql("select * from t")] == [attack, None]


def test_a_locked_table_is_reported_and_retried(pipeline, pg, monkeypatch):
    monkeypatch.setattr("headwater.connect._sql.database.Database.lock_seconds_max", 0.05)
    pg("create table t (n int)")
    pipeline.send((None, {"added": 1}))
    with closing(psycopg2.connect(pg.url)) as reader:
        reader.cursor().execute("select * from t")
        with pipeline.start(SqlSink(url=pg.url, topic=pipeline.name, table="t")) as runner:
            until(lambda: "lock timeout" in str(runner.progress))
            reader.commit()
            runner.catch_up()
    assert pg("select * from t") == [(None, 1)]


def test_the_sink_asks_for_the_format_of_avro(pipeline, tmp_path):
    pipeline.send((None, b"\0\0\0\0\x01\x80\x01"))
    sink = SqlSink(url=f"sqlite:///{tmp_path}/db", topic=pipeline.name, table="t", value_format="json")
    with pytest.raises(PipelineError, match=r"offset 0: .*\nhint: set `value_format") as raised:
        pipeline.run(sink)
    assert "dead_letters" not in str(raised.value)
    sink.dead_letters = pipeline.dead
    assert pipeline.run(sink).dead_letters == 1


@pytest.mark.parametrize("ties_max", [3, 100])
def test_a_full_batch_among_rows_that_are_read_again(sql, monkeypatch, ties_max):
    monkeypatch.setattr(_sql_source, "BATCH_BYTES_MAX", 1)
    monkeypatch.setattr("headwater.connect._sql.database._PART_ROWS_MAX", 1)
    monkeypatch.setattr(_sql_source, "TIES_MAX", ties_max)
    sql("create table t (id int primary key, at int default 0)")
    source = SqlSource(url=sql.url, table="t", increasing="at", topic="t")
    position = {}
    sent = []
    for rows in ("(2), (4), (6)", "(1), (3), (7)"):
        sql(f"insert into t (id) values {rows}")
        for _ in range(4):
            with closing(source.read(Context("t", position, pytest.fail))) as batches:
                batch = next(each for each in batches if each.messages or each.caught_up)
            position = batch.position or position
            sent += [json.loads(message.key)["id"] for message in batch.messages]
    assert sent == [2, 4, 6, 1, 3, 7]


def test_truncate_empties_the_table(pipeline, sql):
    sink = SqlSink(url=sql.url, topic=pipeline.name, table="t", mode="upsert", key=["id"], envelope="debezium")
    pipeline.send((None, {"op": "c", "after": {"id": 1}}))
    pipeline.run(sink)
    pipeline.send((None, {"op": "t"}), (None, {"op": "c", "after": {"id": 2}}))
    pipeline.run(sink)
    assert sql("select id from t") == [(2,)]


def test_a_bare_nan_is_null(pipeline, sql):
    pipeline.send((None, {"id": 1, "n": 0.5}), (None, {"id": 2, "n": float("nan")}))
    pipeline.run(SqlSink(url=sql.url, topic=pipeline.name, table="t"))
    assert sql("select n from t order by id") == [(0.5,), (None,)]
