"""A SQL sink handles whole columns, and still treats each record in the middle of a batch by itself."""

import sqlite3
from contextlib import closing

import pytest
from headwater.connect import BadRecordError, PipelineError, SqlSink
from support.pipelines import SqliteFile


def keyed(*numbers):
    return [(str(number), {"id": number, "n": number}) for number in numbers]


def upsert(pipeline, sql, kind=SqlSink, **settings):
    return kind(url=sql.url, topic=pipeline.name, table="t", mode="upsert", dead_letters=pipeline.dead, **settings)


@pytest.mark.parametrize("other", ["x", "03", {"id": 4}, {"other": 3}, b"\xff"])
def test_tombstones_are_only_bad_after_a_key_that_does_not_name_its_row(pipeline, sql, other):
    pipeline.send(*keyed(0, 1, 2), ("1", None), *keyed(5, 6), (other, {"id": 3}), *keyed(7), ("2", None), *keyed(8))
    pipeline.run(upsert(pipeline, sql, key=["id"]))
    # The key `03` is the number 3.
    dead = [] if other == "03" else [2]
    assert [number for (number,) in sql("select id from t order by id")] == sorted([0, 3, 5, 6, 7, 8, *dead])
    assert not dead or [record.key for record in pipeline.records(pipeline.dead)] == [b"2"]


def test_dead_letters_keep_their_order(pipeline, sql):
    bad = [(None, {"n": 1}), ("a", "not JSON"), (None, {"id": None}), ("b", "[]")]
    pipeline.send(*(record for pair in zip(keyed(1, 2, 3, 4), bad, strict=True) for record in pair), ("9", {"n": 0}))
    assert pipeline.run(upsert(pipeline, sql, key=["id"])).dead_letters == 4
    assert sql("select id from t order by id") == [(1,), (2,), (3,), (4,), (9,)]
    assert [record.key for record in pipeline.records(pipeline.dead)] == [None, b"a", None, b"b"]


def test_many_deletions_of_numbers_in_a_key_of_text(pipeline, sql):
    sql("create table t (id text, part int, primary key (id, part))")
    keys = [{"id": number, "part": number % 3} for number in range(700)]
    pipeline.send(*((key, key) for key in keys))
    pipeline.run(upsert(pipeline, sql))
    pipeline.send(*((key, None) for key in keys[1:]))
    pipeline.run(upsert(pipeline, sql))
    assert sql("select * from t") == [("0", 0)]


def test_a_subclass_parses_each_record(pipeline, sql):
    class Doubling(SqlSink):
        def parse(self, record):
            row = super().parse(record)
            if row.fields["id"] == 3:
                raise BadRecordError("three")
            row.fields = row.fields | {"n": 2 * row.fields["n"]}
            return row

    pipeline.send(*keyed(1, 2, 3, 4))
    assert pipeline.run(upsert(pipeline, sql, Doubling, key=["id"])).dead_letters == 1
    assert sql("select n from t order by id") == [(2,), (4,), (8,)]


def test_a_wide_table_gets_smaller_batches(pipeline, sql, monkeypatch):
    monkeypatch.setattr("headwater.connect._sql.sink.BATCH_RECORDS_MAX", 2)
    monkeypatch.setattr("headwater.connect._sql.sink._CELLS_MAX", 40)
    sizes = []
    write = SqlSink.write
    monkeypatch.setattr(SqlSink, "write", lambda self, rows, at: (sizes.append(len(rows)), write(self, rows, at)))
    pipeline.send(*((None, {"id": number, f"c{number}": 1}) for number in range(9)))
    pipeline.run(SqlSink(url=sql.url, topic=pipeline.name, table="t"))
    assert [size for size in sizes if size] == [4, 4, 1]
    assert sql("select id from t order by id") == [(number,) for number in range(9)]


def changes(*values):
    """Returns changes of the row 1, where None deletes it."""
    return [({"id": 1}, None if value is None else {"id": 1, **value}) for value in values]


def dead_offsets(pipeline):
    return [int(dict(record.headers)["headwater.offset"]) for record in pipeline.records(pipeline.dead)]


@pytest.mark.parametrize(
    ("column", "bad"),
    [(None, "x"), ("int", 10**30), ("int not null", None), ("int check (n > 0)", -1)],
)
def test_a_bad_change_is_reported_although_its_key_changes_again(pipeline, sql, column, bad):
    if column:
        sql(f"create table t (id int primary key, n {column})")
    pipeline.send(*changes({"n": 1}, {"n": bad}, None, {"n": bad}, {"n": 3}))
    pipeline.run(upsert(pipeline, sql))
    assert sql("select * from t") == [(1, 3)]
    assert dead_offsets(pipeline) == [1, 3]


def test_a_bad_change_stops_the_sink_although_its_key_changes_again(pipeline, sql):
    pipeline.send(*changes({"n": 1}, {"n": "x"}, {"n": 3}))
    with pytest.raises(PipelineError, match=r"offset 1.*expected numeric"):
        pipeline.run(SqlSink(url=sql.url, topic=pipeline.name, table="t", mode="upsert"))
    assert sql("select * from t") == [(1, 1)]


def test_a_bad_change_is_reported_although_a_truncation_follows(pipeline, sql):
    def event(op, after):
        return {"id": 1}, {"op": op, "before": None, "after": after, "source": {}, "ts_ms": 1}

    rows = [event("c", {"id": 1, "n": 1}), event("u", {"id": 1, "n": "x"})]
    pipeline.send(*rows, event("t", None), event("c", {"id": 2, "n": 2}))
    pipeline.run(upsert(pipeline, sql))
    assert sql("select * from t") == [(2, 2)]
    assert dead_offsets(pipeline) == [1]


def test_a_bad_key_is_reported_although_it_is_deleted(pipeline, tmp_path):
    sql = SqliteFile(tmp_path / "db")
    sql("create table t (id integer primary key)")
    pipeline.send(({"id": "x"}, {"id": "x"}), ({"id": "x"}, None))
    pipeline.run(upsert(pipeline, sql))
    assert dead_offsets(pipeline) == [0]


@pytest.mark.parametrize("check", ["", "check (n > 0)"])
def test_a_row_that_is_deleted_and_inserted_again_is_new(pipeline, sql, check):
    sql(f"create table t (id int primary key, n int {check}, own text default 'new')")
    sql("insert into t values (1, 1, 'old')")
    pipeline.send(*changes(None, {"n": 2}, {"n": 3}))
    pipeline.run(upsert(pipeline, sql))
    assert sql("select * from t") == [(1, 3, "new")]


def create_trigger(sql, event, body):
    if isinstance(sql, SqliteFile):
        with closing(sqlite3.connect(sql.path)) as connection:
            connection.execute(f"create trigger on_{event} after {event} on t begin {body}; end")
    else:
        sql(f"create function on_{event}() returns trigger language plpgsql as $$begin {body}; return null; end$$")
        sql(f"create trigger on_{event} after {event} on t for each row execute function on_{event}()")


def test_triggers_see_every_change(pipeline, sql):
    sql("create table t (id int primary key, n int); create table seen (place int, n int)")
    for event, value in [("insert", "new.n"), ("update", "new.n"), ("delete", "-old.n")]:
        create_trigger(sql, event, f"insert into seen select count(*), {value} from seen")
    pipeline.send(*changes({"n": 1}, {"n": 2}), ({"id": 2}, {"id": 2, "n": 5}), *changes(None, {"n": 3}))
    pipeline.run(upsert(pipeline, sql))
    assert sql("select n from seen order by place") == [(1,), (2,), (5,), (-2,), (3,)]


@pytest.mark.parametrize("cause", ["UNIQUE constraint failed", "no repeats"])
def test_a_row_that_ends_the_transaction_is_a_bad_record(pipeline, tmp_path, cause):
    sql = SqliteFile(tmp_path / "db")
    sql(f"create table t (n check (n > 0) {'unique on conflict rollback' if 'UNIQUE' in cause else ''})")
    create_trigger(sql, "insert", "select raise(rollback, 'no repeats') from t group by n having count(*) > 1")
    pipeline.send(*((None, {"n": number}) for number in (1, 2, 1, -1, 3, 4, 2, 5)))
    settings = {"url": sql.url, "topic": pipeline.name, "table": "t"}
    with pytest.raises(PipelineError, match=f"offset 2.*{cause}"):
        pipeline.run(SqlSink(**settings))
    assert sql("select n from t order by rowid") == [(1,), (2,)]
    pipeline.run(SqlSink(**settings, dead_letters=pipeline.dead))
    assert sql("select n from t order by rowid") == [(1,), (2,), (3,), (4,), (5,)]
    assert dead_offsets(pipeline) == [2, 3, 6]


@pytest.mark.parametrize("mode", ["append", "upsert"])
def test_bad_rows_do_not_add_commits(pipeline, sql, monkeypatch, mode):
    sizes = []
    write = SqlSink.write
    monkeypatch.setattr(SqlSink, "write", lambda self, rows, at: (write(self, rows, at), sizes.append(len(rows))))
    sql("create table t (id int primary key, n int check (n % 10 <> 3))")
    pipeline.send(*keyed(*range(100)))
    pipeline.run(SqlSink(url=sql.url, topic=pipeline.name, table="t", mode=mode, dead_letters=pipeline.dead))
    assert [size for size in sizes if size] == [90]
    assert sql("select count(*) from t") == [(90,)]
    assert dead_offsets(pipeline) == list(range(3, 100, 10))


def test_a_conflict_does_not_repeat_the_dead_letters_before_it(pipeline, sql):
    sql("create table t (id int primary key, n int unique check (n > 0))")
    pipeline.send(*keyed(1, -2), ("3", {"id": 3, "n": 1}), *keyed(4))
    for _ in range(2):
        with pytest.raises(PipelineError, match="conflicts with another row"):
            pipeline.run(upsert(pipeline, sql))
    assert sql("select id from t") == [(1,)]
    assert [record.key for record in pipeline.records(pipeline.dead)] == [b"-2"]


def test_too_many_fields_are_named_as_the_cause(pipeline, sql):
    pipeline.send((None, {f"c{number}": 1 for number in range(2001)}))
    with pytest.raises(PipelineError, match="the fields need 2,001") as raised:
        pipeline.run(SqlSink(url=sql.url, topic=pipeline.name, table="t"))
    assert "nest them in an object" in raised.value.hint
