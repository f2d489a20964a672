"""Changes of a real PostgreSQL, compared with Debezium and with the tables themselves."""

import json
import signal
from contextlib import closing
from dataclasses import replace

import headwater
import psycopg2
import pytest
from headwater.connect import PipelineError, PostgresSource, SqlSink
from headwater.connect._postgres import replication as _replication
from headwater.connect._postgres import source as _postgres
from headwater.connect._postgres.source import _slot
from headwater.connect._runner.topics import put
from support import debezium
from support.pipelines import Pipeline, interrupted
from support.server import QUICK_GROUPS
from support.services import Postgres
from support.waiting import until

# What `interval.handling.mode=string` changes in the recording, which has Debezium's defaults.
INTERVALS = {
    '"int64", "optional": true, "name": "io.debezium.time.MicroDuration"': (
        '"string", "optional": true, "name": "io.debezium.time.Interval"'
    ),
    '"span": 37091106789000': '"span": "P1Y2M3DT4H5M6.789S"',
    '"span": -86401500000': '"span": "P0Y0M-1DT0H0M-1.5S"',
}


def replaced(records, changes):
    text = json.dumps(records)
    for old, new in changes.items():
        text = text.replace(old, new)
    return json.loads(text)


@pytest.fixture
def source(pg, monkeypatch):
    for module in (_postgres, _replication):
        monkeypatch.setattr(module, "BATCH_RECORDS_MAX", 10)
    pg("create table t (id int primary key, note text)")
    return PostgresSource(url=pg.url, tables=["t"], schemas=False)


def changes(pipeline):
    events = filter(None, pipeline.values(f"{pipeline.name}.public.t"))
    return [(event["op"], (event["after"] or event["before"])["id"]) for event in events]


def copy(pipeline, pg):
    return pipeline.run(
        SqlSink(url=pg.url, topic=f"{pipeline.name}.public.t", table="copy", mode="upsert", envelope="debezium"),
        "-copy",
    )


@pytest.mark.parametrize("schemas", [True, False])
def test_events_equal_those_of_debezium(pg, schemas):
    pg(debezium.TABLE)
    with headwater.Broker(config=QUICK_GROUPS) as broker:
        pipeline = Pipeline(broker, pg.name)
        source = PostgresSource(url=pg.url, tables=["things"], topic_prefix="shop", schemas=schemas)
        # Only a topic that is not compacted has Debezium's placeholders for large values.
        source.topic_config = {"cleanup.policy": "delete"}
        pipeline.run(source)
        for change in debezium.CHANGES:
            pg(change)
        assert "NaN in `public.things.price`" in "".join(pipeline.run(source).warnings)
        ours = [debezium.parsed(record) for record in pipeline.records(debezium.TOPIC)]
    # Debezium has no setting that keeps the offset of a time.
    expected = replaced(debezium.recorded(schemas=schemas), INTERVALS | {"23:14:15.5Z": "01:14:15.5+02:00"})
    assert debezium.stable(ours) == debezium.stable(expected)


@pytest.mark.slow
@pytest.mark.parametrize("schemas", [True, False])
def test_the_recording_is_current(pg, tmp_path, schemas):
    now = debezium.record(tmp_path, pg, schemas=schemas)
    assert debezium.stable(now) == debezium.stable(debezium.recorded(schemas=schemas))


@pytest.mark.slow
def test_intervals_equal_the_text_of_debezium(pg, tmp_path):
    settings = debezium.source(pg, schemas=True) | {"interval.handling.mode": "string"}
    with headwater.Broker() as broker:
        now = [debezium.parsed(record) for record in debezium.capture(tmp_path, pg, broker, settings)]
    assert debezium.stable(now) == debezium.stable(replaced(debezium.recorded(schemas=True), INTERVALS))


def test_values_are_exact_or_reported(pipeline, pg, source):
    exact = {
        "interval '1 month'": "P0Y1M0DT0H0M0S",
        "interval '-1 year 30 days -0.000001 s'": "P-1Y0M30DT0H0M-0.000001S",
        "array[interval '0', '2562047788 hours']": ["P0Y0M0DT0H0M0S", "P0Y0M0DT2562047788H0M0S"],
        "time '24:00'": 86_400_000_000,
        "timetz '24:00+00'": "24:00:00Z",
        "timetz '01:00-05:30:15'": "01:00:00-05:30:15",
        "timestamp(3) '1969-12-31 23:59:59.999'": -1,
        "float8 '0.30000000000000004'": 0.30000000000000004,
        "money '-1234.5'": "/h3G",
        "varbit '001'": "001",
        "int4range(1, 3)": "[1,3)",
        "row(1)::public.date": "(1)",
    }
    reported = {
        "numeric 'NaN'": None,
        "'{NaN,1}'::numeric(1)[]": [None, "AQ=="],
        "'[0:1]={1,2}'::int[]": [1, 2],
        "timestamp '294276-01-01'": None,
    }
    columns = ", ".join(f"{value} as c{number}" for number, value in enumerate(reported | exact))
    pg(f"drop table t; create type public.date as (a int); create table t as select {columns}")
    pg("alter table t replica identity full")
    for change in ("select", "insert into t select * from t"):
        pg(change)
        warnings = pipeline.run(source).warnings
        assert [warning.split("`")[1] for warning in warnings] == [f"public.t.c{number}" for number in range(4)]
    rows = [list(event["after"].values()) for event in pipeline.values(f"{pg.name}.public.t")]
    assert rows == 2 * [list((reported | exact).values())]


def test_numbers_are_numbers_in_sql_and_exports(pipeline, pg, broker, tmp_path):
    pg("create table sales (id int primary key, plain numeric, wide numeric(78, 0), price money)")
    pg("insert into sales values (1, 9.5, 9, 9.5), (2, 100, 100, 100), (3, 1.0 / 3, -1, -0.01)")
    pipeline.run(PostgresSource(url=pg.url, tables=["sales"]))
    topic = f"{pipeline.name}.public.sales"
    headwater.export(topic, broker, tmp_path / "sales", progress=False)
    query = "select sum(plain), max(plain), max(wide), sum(price::decimal(19, 2)) from "
    for lake in (None, tmp_path / "sales"):
        assert headwater.sql(f'{query} "{topic}"', broker, lake=lake).fetchall() == pg(f"{query} sales")


def test_topics_keep_all_rows(pipeline, pg, source, broker):
    pg("create table log (n int); alter table log replica identity full; insert into log values (1)")
    pg("alter table t alter note set storage external; insert into t values (1, repeat('x', 9000))")
    source.tables = ["t", "log"]
    for change in ("select", "update t set id = id"):
        pg(change)
        assert pipeline.run(source).warnings == []
    # Compaction keeps only this event.
    assert pipeline.values(f"{pg.name}.public.t")[1]["after"]["note"] == "x" * 9000
    with headwater.Admin(broker) as admin:
        keyed, keyless = (admin.describe_topic_config(f"{pg.name}.public.{table}") for table in source.tables)
        assert (keyed["cleanup.policy"].value, keyed["min.compaction.lag.ms"].value) == ("compact", "604800000")
        assert (keyless["cleanup.policy"].value, keyless["retention.ms"].value) == ("delete", "-1")
        admin.alter_topic_config(f"{pg.name}.public.log", {"cleanup.policy": "compact"})
    pg("insert into log values (2)")
    with pytest.raises(PipelineError, match="its table has no key"):
        pipeline.run(source)


def test_restarts_in_the_snapshot_and_among_changes_with_one_lsn(pipeline, pg, source):
    """debezium/debezium#7531, apache/flink-cdc#1893."""
    pg("insert into t select generate_series(1, 25)")
    pipeline.run(interrupted(source, 2))
    with closing(psycopg2.connect(pg.url)) as early:
        early.cursor().execute("insert into t values (61)")
        pg("copy t (id) from program 'seq 26 60'")
        pipeline.run(interrupted(source, 1, 3))
        early.commit()
    pipeline.run(source)
    assert changes(pipeline) == [("r" if number <= 25 else "c", number) for number in range(1, 62)]


def test_an_interrupted_long_snapshot_continues_and_misses_no_change(pipeline, pg, source, monkeypatch):
    monkeypatch.setattr(_postgres, "SNAPSHOT_COMMIT_SECONDS", 0)
    pg("insert into t select generate_series(25, 1, -1)")
    pg("create table earlier (id int primary key); insert into earlier values (1)")
    source.retries = 0
    source.tables = ["earlier", "t"]
    with pytest.raises(PipelineError, match="interrupted"):
        pipeline.run(interrupted(source, 1))
    pg("delete from t where id = 1; update t set id = 0 where id = 25")
    assert "snapshot continues" in pipeline.run(source).warnings[0]
    assert changes(pipeline) == [*(("r", number) for number in range(1, 25)), ("d", 1), ("d", 25), ("c", 0)]
    assert len(pipeline.records(f"{pg.name}.public.earlier")) == 1
    copy(pipeline, pg)
    assert pg("select id from copy order by 1") == pg("select id from t order by 1")


@pytest.mark.parametrize("policy", ["compact", "delete"])
def test_large_values_survive_updates_and_new_keys(pipeline, pg, source, policy):
    source.schemas = True
    source.topic_config = {"cleanup.policy": policy}
    pg('alter table t add "100% ""n""" int, add floats float8[]')
    pg("alter table t alter note set storage external, alter floats set storage external")
    pg("insert into t select generate_series(1, 2), repeat('x', 9000), 0, array_fill(0.5, '{900}')")
    for change in ("select", 'update t set "100% ""n""" = 1 where id = 1; update t set id = 3 where id = 2'):
        pg(change)
        assert pipeline.run(source).warnings == copy(pipeline, pg).warnings == []
    assert pg("select * from copy order by id") == pg("select * from t order by id")


def test_snapshot_and_stream_agree_on_unusual_types_and_partitions(pipeline, pg):
    pg(f"alter database {pg.name} set datestyle = 'German'; create domain small as int; create type pair as (a int)")
    pg("create table t (id small primary key, c char(3), i inet, d date, m int[], p pair) partition by hash (id)")
    pg("create table part partition of t for values with (modulus 1, remainder 0)")
    for number in (1, 2):
        pg(f"insert into t values ({number}, 'a', '10.0.0.1', '0044-03-15 BC', array[[1], [2]], row(null))")
        pipeline.run(PostgresSource(url=pg.url, tables=["t"], schemas=False))
    row = {"c": "a  ", "i": "10.0.0.1", "d": pg("select d - '1970-01-01' from t")[0][0], "m": [[1], [2]], "p": "()"}
    assert [event["after"] for event in pipeline.values(f"{pg.name}.public.t")] == [row | {"id": 1}, row | {"id": 2}]


def test_the_slot_of_a_quiet_database_advances(pipeline, pg, source, postgres):
    with pipeline.start(source) as runner:
        runner.catch_up()
        postgres.create_database(f"{pg.name}_busy")("create table other as select generate_series(1, 1000)")
        ((end,),) = pg("select pg_current_wal_flush_lsn()")
        until(
            lambda: pg(
                f"select 1 from pg_replication_slots where database = '{pg.name}' and confirmed_flush_lsn >= '{end}'"
            )
        )


def test_a_lost_or_recreated_slot_is_an_error(pipeline, pg, source):
    """debezium/debezium#3970."""
    pipeline.run(source)
    with headwater.Broker(config=QUICK_GROUPS) as other:
        with pytest.raises(PipelineError, match=f'replaces="headwater_{pipeline.name}"'):
            Pipeline(other, pipeline.name).reset(source)
        pipeline.run(source)
        Pipeline(other, pipeline.name).reset(replace(source, replaces=f"headwater_{pipeline.name}"))
    pg("insert into t values (1)")
    with pytest.raises(PipelineError, match="is gone"):
        pipeline.run(source)
    pg(f"select pg_create_logical_replication_slot('headwater_{pipeline.name}', 'pgoutput')")
    with pytest.raises(PipelineError, match="ahead of the stored position"):
        pipeline.run(source)
    with headwater.Broker(config=QUICK_GROUPS) as other, pytest.raises(PipelineError, match="has no position"):
        Pipeline(other, pipeline.name).run(source)
    with pytest.raises(PipelineError, match="may belong to another cluster"):
        pipeline.reset(source)
    pipeline.reset(replace(source, replaces=f"headwater_{pipeline.name}"))
    pipeline.run(source)
    assert changes(pipeline) == [("r", 1)]


def test_a_truncation_can_be_skipped_and_a_recreated_table_is_reported(pipeline, pg, source):
    pipeline.run(source)
    source.truncates = False
    pg("truncate t")
    assert pipeline.run(source).records == 0
    pg("drop table t; create table t (id int primary key)")
    with pytest.raises(PipelineError, match="not in the publication"):
        pipeline.run(source)


def test_a_publication_of_the_user_is_never_dropped(pipeline, pg, source):
    pg(f"create publication {_slot(pipeline.name)} for all tables")
    with pytest.raises(PipelineError, match="no pipeline has created it"):
        pipeline.run(source)
    pipeline.reset(source)
    assert pg("select puballtables from pg_publication") == [(True,)]


def test_check_changes_nothing_and_protects_tables_without_a_key(pipeline, pg, source):
    assert pipeline.check(source) is None
    assert pg("select 1 from pg_publication") == []
    pg("alter table t drop constraint t_pkey")
    assert "REPLICA IDENTITY FULL" in pipeline.check(source)


@pytest.mark.external
def test_the_database_can_shut_down_and_come_back(pipeline):
    with Postgres() as server:
        pg = server.create_database("restarted")
        pg("create table t (id int primary key); insert into t values (1)")
        with pipeline.start(PostgresSource(url=pg.url, tables=["t"], schemas=False)) as runner:
            runner.catch_up()
            pg("insert into t values (2)")
            pg("create table other ()")
            server.process.send_signal(signal.SIGINT)
            server.process.wait()
            server.start()
            pg("insert into t values (3)")
            runner.catch_up()
    assert changes(pipeline) == [("r", 1), ("c", 2), ("c", 3)]


def test_a_partition_without_a_replica_identity_is_not_published(pipeline, pg):
    pg("create table t (id int primary key) partition by list (id); create table part partition of t default")
    pg("alter table part replica identity nothing")
    source = PostgresSource(url=pg.url, tables=["t"])
    assert "`public.part` has no replica identity" in pipeline.check(source)
    pg("alter table part replica identity full")
    assert pipeline.check(source) is None


def test_the_snapshot_leaves_out_what_the_publication_leaves_out(pipeline, pg, source):
    pg("create publication mine for table t (id) where (id % 2 = 0) with (publish = 'insert, update')")
    source.publication = "mine"
    for first in (1, 3):
        pg(f"insert into t values ({first}, 'private'), ({first + 1}, 'private')")
        warnings = pipeline.run(source).warnings
    assert [event["after"] for event in pipeline.values(f"{pg.name}.public.t")] == [{"id": 2}, {"id": 4}]
    assert "leaves out" in warnings[0]


@pytest.mark.parametrize("publication", [None, "mine"])
def test_changes_under_a_temporary_name_reach_the_topic(pipeline, pg, source, publication):
    pg("create publication mine for all tables")
    source.publication = publication
    pipeline.run(source)
    pg("alter table t rename to u; insert into u values (1); alter table u rename to t; insert into t values (2)")
    pipeline.run(source)
    assert changes(pipeline) == [("c", 1), ("c", 2)]


def test_a_table_that_was_swapped_for_another_is_an_error(pipeline, pg, source):
    pg("create publication mine for all tables")
    source.publication = "mine"
    pipeline.run(source)
    pg("create table u (like t including all); insert into u values (1); drop table t; alter table u rename to t")
    with pytest.raises(PipelineError, match="was replaced"):
        pipeline.run(source)


def test_a_database_that_went_back_in_time_is_an_error(pipeline, pg, source):
    pipeline.run(source)
    with headwater.Producer(pipeline.target) as producer:
        put(producer, f"_connect-{pipeline.name}.position", {"at": [2**50, 0]})
    with pytest.raises(PipelineError, match="restored"):
        pipeline.run(source)


def test_a_first_start_behind_an_open_transaction_says_so_and_can_stop(pipeline, pg, source, monkeypatch):
    monkeypatch.setattr("headwater._runtime.waits.SILENT_SECONDS_MAX", 0)
    with closing(psycopg2.connect(pg.url)) as forgotten:
        forgotten.cursor().execute("insert into t values (1)")
        with pipeline.start(source) as runner:
            until(lambda: "an open transaction of the PostgreSQL process" in str(runner.progress))


def test_similar_names_do_not_share_a_slot(pipeline, pg, source):
    first, second = (Pipeline(pipeline.target, f"{pipeline.name}{sign}".ljust(50, "a")) for sign in "-_")
    first.run(source)
    second.reset(source)
    pg("insert into t values (1)")
    first.run(source)
    assert changes(first) == [("c", 1)]


def test_topics_that_were_copied_without_the_position_stop_it_before_it_has_a_slot(pipeline, pg, source):
    with headwater.Broker() as old, headwater.Producer(old) as producer:
        producer.send(topic := f"{pipeline.name}.public.t", "{}").result()
        headwater.copies.clone(topic, pipeline.target, source=old)
    for _ in range(2):
        with pytest.raises(PipelineError, match="has copied records"):
            pipeline.run(source)
    assert not pg("select 1 from pg_replication_slots where database = current_database()")
