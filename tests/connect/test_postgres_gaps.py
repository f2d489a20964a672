"""What the replication stream of PostgreSQL leaves out or gets wrong must not make a copy silently different."""

import re
import shutil
import signal
from contextlib import ExitStack, closing
from dataclasses import replace

import headwater
import pyarrow as pa
import pytest
from headwater.connect import Context, PipelineError, PostgresSource, SqlSink
from headwater.connect._postgres import replication as _replication
from headwater.connect._postgres import source as _postgres
from support import debezium
from support.pipelines import Pipeline, interrupted
from support.services import Postgres
from support.waiting import until

PARTITIONED = """create table t (id int primary key, n int not null) partition by range (id);
    create table low partition of t for values from (0) to (10); insert into t values (1, 1);
    create table high (like t)"""
ATTACH = "alter table t attach partition high for values from (10) to (20)"


@pytest.fixture(autouse=True)
def short_polls(monkeypatch):
    monkeypatch.setattr(_replication, "_POLL_SECONDS", 0.02)


@pytest.fixture
def source(pg):
    return PostgresSource(url=pg.url, tables=["t"])


@pytest.fixture
def sink(pg):
    return SqlSink(url=pg.url, topic=f"{pg.name}.public.t", table="copy", mode="upsert")


def test_rows_that_share_a_deferrable_key_are_not_lost(pipeline, pg, source, sink):
    pg("create table t (id int primary key initially deferred, n int); alter table t replica identity full")
    pg("insert into t select n, n from generate_series(1, 9) n")
    pipeline.run(source)
    pg("update t set id = id + 1 where id > 5")
    pg("update t set id = 3 - id where id < 3")
    pg("insert into t values (4, 0); delete from t where n in (0, 5)")
    pipeline.run(source)
    pipeline.run(sink, "-copy")
    assert pg("select * from copy order by id") == pg("select * from t order by id")


@pytest.mark.parametrize(
    ("statements", "problem"),
    [
        (["alter table t rename n to m"], "`n` was renamed to `m`"),
        (["alter table t alter n type int using n * 2"], "`n` was altered"),
        (["alter table t alter n type int using 2", "alter table t alter n set default 0", "vacuum full t"], "altered"),
        (["alter table t drop constraint t_pkey, add primary key (id, n)"], "key was changed"),
        (["alter table t detach partition low"], "detached"),
        (["insert into high values (10, 0)", ATTACH], "with rows was attached"),
        ([f"insert into high values (10, 0); {ATTACH}"], "with rows was attached"),
    ],
)
def test_schema_changes_without_events_stop_the_pipeline(pipeline, pg, source, statements, problem):
    pg(PARTITIONED)
    pipeline.run(source)
    for statement in statements:
        pg(statement)
    with pytest.raises(PipelineError, match=problem):
        pipeline.run(source)


def test_a_running_pipeline_stops_before_a_renamed_column_and_can_continue(pipeline, pg, source, sink):
    pg("create table t (id int primary key, n int); insert into t values (1, 1)")
    with ExitStack() as stack:
        runner = pipeline.start(source)
        stack.callback(runner.stop)
        runner.catch_up()
        pg("alter table t rename n to m; insert into t values (2, 2)")
        with pytest.raises(PipelineError, match="renamed"):
            runner.catch_up()
    assert len(pipeline.records(sink.topic)) == 1
    status = pipeline.run(replace(source, on_schema_change="warn"))
    assert status.records == 1
    assert "renamed" in status.warnings[0]
    assert pipeline.run(source).warnings == []


def test_routine_schema_changes_at_most_warn(pipeline, pg, source):
    pg(PARTITIONED)
    pipeline.run(source)
    pg(f"{ATTACH}; create table rest partition of t default; insert into t values (10, 0), (20, 0)")
    pg("alter table t add note text, alter n drop not null; insert into t values (11, 0)")
    status = pipeline.run(source)
    assert (status.records, status.warnings) == (3, [])
    pg("alter table t drop note, add m int default 1")
    assert re.search("`note` was dropped.*`m` was added", str(pipeline.run(source).warnings))
    pg("truncate low")
    assert "truncated" in pipeline.run(source).warnings[0]


def test_truncate_empties_a_copy_once(pipeline, pg, source, sink, monkeypatch):
    monkeypatch.setattr(_replication, "BATCH_RECORDS_MAX", 1)
    pg("create table t (id int primary key)")
    for change in ("insert into t values (1)", "insert into t values (2); truncate t; insert into t values (3)"):
        pg(change)
        pipeline.run(interrupted(source, 2))
        pipeline.run(sink, "-copy")
    assert pg("select * from copy") == [(3,)]
    pipeline.run(replace(sink, table="history", mode="append"), "-history")
    assert pg("select * from history") == [(1, "r"), (2, "c"), (None, "t"), (3, "c")]
    with headwater.Admin(pipeline.target) as admin:
        admin.create_partitions(sink.topic, 2)
    pipeline.run(replace(sink, table="other"), "-other")
    assert pg("select * from other") == [(3,)]


@pytest.mark.parametrize("schemas", [True, False])
def test_truncate_reaches_a_compacted_topic(pipeline, pg, source, sink, schemas):
    source.schemas = schemas
    pg("create table t (id int primary key)")
    pipeline.run(source)
    pg("truncate t; insert into t values (1)")
    assert pipeline.run(source).warnings == []
    events = headwater.scan(sink.topic, pipeline.target, key_format="json", value_format="json", envelope="debezium")
    assert pa.table(events)["id"].to_pylist() == [None, 1]


def test_a_run_that_has_caught_up_has_stored_its_position(pg, source):
    pg("create table t (id int primary key); create table other (n int)")
    with closing(source.read(Context(pg.name, {}, print))) as batches:
        position = {}
        end = 0
        for _ in range(4):
            for batch in batches:
                position |= batch.position or {}
                if batch.caught_up:
                    break
            assert position["at"][0] >= end
            pg("insert into other values (1)")
            ((end,),) = pg("select pg_current_wal_flush_lsn() - '0/0'")


@pytest.mark.parametrize(
    ("statements", "warning"),
    [
        (["alter table t alter note type varchar(9)", "vacuum full t", "reindex table concurrently t"], "^$"),
        (["alter table t alter note set default ''", "truncate t; insert into t values (2)"], "^$"),
        (["alter table t alter id type bigint"], "`id` was widened"),
    ],
)
def test_maintenance_does_not_stop_the_pipeline(pipeline, pg, source, statements, warning):
    for statement in ("create table t (id int primary key, note varchar(5))", "insert into t values (1)"):
        pg(statement)
        pipeline.run(source)
    for statement in statements:
        pg(statement)
    assert re.search(warning, "".join(pipeline.run(source).warnings))


def test_a_snapshot_continues_after_a_key_of_a_composite_type(pipeline, pg, source, monkeypatch):
    monkeypatch.setattr(_postgres, "SNAPSHOT_COMMIT_SECONDS", 0)
    monkeypatch.setattr(_postgres, "BATCH_RECORDS_MAX", 2)
    pg("create type pair as (a int, b text); create table t (id pair primary key)")
    pg("insert into t select (n, 'x')::pair from generate_series(8, 10) n")
    assert pipeline.run(interrupted(source, 1)).records == 3


SWAP_NAMES = "table t rename n to m; alter table t rename state to n; alter table t rename m to state"


@pytest.mark.parametrize(
    ("change", "undo", "warning"),
    [
        (SWAP_NAMES, SWAP_NAMES, "columns in another order"),
        ("table t rename n to m", "table t rename m to n", "a column `m` that is gone"),
        ("type state rename value 'new' to 'open'", "type state rename value 'open' to 'new'", "`new` was altered"),
        (
            "table t drop constraint t_pkey, add primary key (n)",
            "table t drop constraint t_pkey, add primary key (id)",
            "the key `n`, which is gone",
        ),
    ],
)
def test_a_schema_change_that_was_undone_is_reported(pipeline, pg, source, *, change, undo, warning):
    pg("create type state as enum ('new'); create table t (id int primary key, n int not null, state state)")
    pipeline.run(source)
    pg(f"alter {change}; insert into t values (1, 1, enum_first(null::state)); alter {undo}")
    (found,) = pipeline.run(source).warnings
    assert warning in found


def test_a_renamed_enum_value_stops_the_pipeline(pipeline, pg, source):
    pg("create type state as enum ('new'); create table t (id int primary key, states state[])")
    pipeline.run(source)
    pg("alter type state rename value 'new' to 'open'")
    with pytest.raises(PipelineError, match="`new` was renamed to `open`"):
        pipeline.run(source)


@pytest.mark.slow
def test_truncate_equals_that_of_debezium(pg, broker, tmp_path, monkeypatch):
    ours = PostgresSource(url=pg.url, tables=["things"], topic_prefix="shop")
    monkeypatch.setattr(debezium, "CHANGES", ["truncate things"])
    monkeypatch.setattr(debezium, "RECORD_COUNT", 2)
    debezium.capture(
        tmp_path,
        pg,
        broker,
        debezium.source(pg, schemas=True) | {"skipped.operations": "none", "interval.handling.mode": "string"},
    )
    pipeline = Pipeline(broker, pg.name)
    for _ in range(2):
        pipeline.run(ours)
        pg("truncate things")
    _, expected, found = debezium.stable(pipeline.values(debezium.TOPIC))
    assert found == expected
    assert [record.key for record in pipeline.records(debezium.TOPIC)[1:]] == [None, None]


@pytest.mark.slow
def test_a_restored_database_that_has_passed_the_position_is_an_error(pipeline):
    fill = "create table other as select generate_series(1, 5000)"
    with Postgres() as server:
        pg = server.create_database("restored")
        data = server.folder / "data"
        backup = server.folder / "backup"
        runs = []
        for table in ("lost", "missed", "same"):
            pg(f"create table {table} (id int primary key)")
            runs.append((PostgresSource(url=pg.url, tables=[table]), table))
            pipeline.run(*runs[-1])
        server.stop()
        shutil.copytree(data, backup)
        for path in (backup, *backup.rglob("*")):
            shutil.chown(path, data.stat().st_uid)
        server.start()
        pg(f"insert into lost values (1); {fill}")
        for run in runs:
            pipeline.run(*run)
        server.stop()
        shutil.rmtree(data)
        backup.rename(data)
        server.start()
        pg("insert into missed values (1)")
        pg(f"{fill}; insert into other select generate_series(1, 20000); insert into same values (1)")
        assert pipeline.run(*runs.pop()).records == 1
        for run in 2 * runs:
            with pytest.raises(PipelineError, match="other transactions"):
                pipeline.run(*run)


@pytest.mark.slow
def test_a_shutdown_does_not_confirm_what_was_not_stored(monkeypatch):
    with Postgres() as server:
        pg = server.create_database("stopped")
        pg("create table t (id int primary key); alter database stopped set log_min_messages = debug2")
        with closing(PostgresSource(url=pg.url, tables=["t"]).read(Context("stopped", {}, print))) as batches:
            stored = next(each.position["at"][0] for each in batches if each.lag is not None and each.position)
            follow = _replication.Stream._follow_keepalive

            def shut_down(*arguments):
                monkeypatch.setattr(_replication.Stream, "_follow_keepalive", follow)
                pg("create table other ()")
                server.process.send_signal(signal.SIGINT)
                until(lambda: "shutting down" in (server.folder / "log").read_text())
                follow(*arguments)

            monkeypatch.setattr(_replication.Stream, "_follow_keepalive", shut_down)
            monkeypatch.setattr(_replication, "_POLL_SECONDS", 1000)
            # The runner dies before it commits this batch.
            next(batches)
        server.process.wait()
        confirmed = re.findall(r"write \S+ flush 0/(\w+)", (server.folder / "log").read_text())
    assert max(int(lsn, 16) for lsn in confirmed) == stored
