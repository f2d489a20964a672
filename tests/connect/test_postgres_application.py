"""Nothing that a source creates in PostgreSQL makes the application's statements fail or wait."""

import psycopg2
import pytest
from headwater.connect import PipelineError, PostgresSource
from support.waiting import until


@pytest.mark.parametrize("columns", ["id int", "id int primary key deferrable"])
def test_a_table_whose_next_partition_would_lack_an_identity_is_refused(pipeline, pg, columns):
    pg(f"create table t ({columns}) partition by list (id); create table one partition of t for values in (1)")
    pg("alter table t replica identity full; alter table one replica identity full")
    source = PostgresSource(url=pg.url, tables=["t"])
    assert "a new partition of `public.t` would have no replica identity" in pipeline.check(source)
    pg("create publication mine for table t with (publish_via_partition_root)")
    source.publication = "mine"
    assert pipeline.check(source) is None
    pg("create table two partition of t for values in (2); insert into t values (2)")
    with pytest.raises(psycopg2.Error, match="does not have a replica identity"):
        pg("delete from t")


@pytest.mark.parametrize(
    ("change", "repair"),
    [("drop constraint t_pkey", "add primary key (id)"), ("replica identity nothing", "replica identity default")],
)
def test_a_table_that_loses_its_identity_is_no_longer_published(pipeline, pg, change, repair):
    pg("create table t (id int primary key); insert into t values (1)")
    source = PostgresSource(url=pg.url, tables=["t"], on_schema_change="warn")
    pipeline.run(source)
    pg(f"alter table t {change}")
    with pytest.raises(psycopg2.Error, match="does not have a replica identity"):
        pg("update t set id = 2")
    with pytest.raises(PipelineError, match=r"`public\.t` has no replica identity.*removed from the publication"):
        pipeline.run(source)
    assert pg("update t set id = 2 returning id") == [(2,)]
    # That update has no event, so a repair alone must not let the pipeline continue.
    pg(f"alter table t {repair}")
    with pytest.raises(PipelineError, match="is not in the publication"):
        pipeline.run(source)
    pipeline.reset(source)
    pipeline.run(source)


def test_the_publication_of_the_user_never_changes(pipeline, pg):
    pg("create table t (id int primary key); create publication mine for table t")
    source = PostgresSource(url=pg.url, tables=["t"], publication="mine")
    pipeline.run(source)
    pg("alter table t drop constraint t_pkey")
    with pytest.raises(PipelineError, match="the key was changed"):
        pipeline.run(source)
    assert pg("select tablename from pg_publication_tables") == [("t",)]


def test_a_source_never_becomes_a_synchronous_standby(pipeline, pg):
    def set_standbys(names):
        pg(f"alter system set synchronous_standby_names = '{names}'")
        pg("select pg_reload_conf()")
        until(lambda: pg("show synchronous_standby_names") == [(names,)])

    pg("create table t (id int primary key)")
    set_standbys("ANY 1 (*)")
    try:
        assert "commits could wait for this pipeline" in pipeline.check(PostgresSource(url=pg.url, tables=["t"]))
    finally:
        set_standbys("")


@pytest.mark.parametrize("has_slot", [True, pytest.param(False, marks=pytest.mark.slow)])
def test_a_run_withdraws_all_tables_without_an_identity(pipeline, pg, has_slot):
    pg(";".join(f"create table {name} (id int primary key)" for name in "abc"))
    source = PostgresSource(url=pg.url, tables=["a", "b", "c"])
    pipeline.run(source)
    pg("alter table a drop constraint a_pkey; alter table b drop constraint b_pkey")
    if not has_slot:
        slots = "from pg_replication_slots where database = current_database()"
        until(lambda: not pg(f"select {slots} and active"))
        pg(f"select pg_drop_replication_slot(slot_name) {slots}")
    with pytest.raises(PipelineError, match=r"`public\.a` has no replica identity.*`public\.b` was removed too"):
        pipeline.run(source)
    pg("delete from a; delete from b")
    assert pg("select tablename from pg_publication_tables") == [("c",)]


@pytest.mark.slow
@pytest.mark.parametrize("cure", ["key", "reset"])
def test_updates_work_again_while_the_pipeline_is_stopped(pipeline, pg, cure):
    pg("create table t (id int primary key); insert into t values (1)")
    source = PostgresSource(url=pg.url, tables=["t"])
    pipeline.run(source)
    pg("alter table t drop constraint t_pkey")
    if cure == "key":
        pg("alter table t add primary key (id)")
    else:
        pipeline.reset(source)
    assert pg("update t set id = 2 returning id") == [(2,)]
