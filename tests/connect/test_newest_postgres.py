"""A source never makes the application's statements fail, also under the rules of the newest PostgreSQL."""

from pathlib import Path

import psycopg2
import pytest
from headwater.connect import PipelineError, PostgresSource
from support.services import Postgres

pytestmark = pytest.mark.slow

PROGRAMS = Path(__file__).parents[2] / ".cache/newest-postgres/bin"
TWICE = "twice int generated always as (id * 2)"


@pytest.fixture(scope="module")
def postgres():
    with Postgres(programs=PROGRAMS) as server:
        yield server


@pytest.mark.parametrize(
    "table",
    [
        f"create table t (id int primary key, {TWICE} stored); alter table t replica identity full",
        f"create table t (id int primary key, {TWICE} virtual); alter table t replica identity full",
        f"create table t (id int, {TWICE} stored primary key)",
        f"create table t (id int primary key, {TWICE} stored) partition by list (id);"
        "create table part partition of t default; alter table part replica identity full",
    ],
    ids=["stored", "virtual", "key", "partition"],
)
def test_a_generated_column_in_the_replica_identity_is_refused(pipeline, pg, table):
    pg(f"{table}; insert into t values (1)")
    with pytest.raises(PipelineError, match="has the generated column `twice`"):
        pipeline.run(PostgresSource(url=pg.url, tables=["t"]))
    assert pg("update t set id = 2 returning twice") == [(4,)]
    pg("create publication would_harm for table t with (publish_via_partition_root)")
    with pytest.raises(psycopg2.Error, match="unpublished generated columns"):
        pg("update t set id = 3")


def test_a_table_is_no_longer_published_after_its_identity_gets_a_generated_column(pipeline, pg):
    pg("create table t (id int primary key); alter table t replica identity full; insert into t values (1)")
    source = PostgresSource(url=pg.url, tables=["t"])
    pipeline.run(source)
    pg(f"alter table t add {TWICE} virtual")
    with pytest.raises(PipelineError, match=r"generated column `twice`.*removed from the publication"):
        pipeline.run(source)
    assert pg("update t set id = 2 returning twice") == [(4,)]


def test_a_generated_column_outside_of_the_key_is_accepted(pipeline, pg):
    pg(f"create table t (id int primary key, {TWICE} stored); insert into t values (1)")
    source = PostgresSource(url=pg.url, tables=["t"], schemas=False)
    pipeline.run(source)
    pg("delete from t")
    pipeline.run(source)
    assert [event["op"] for event in pipeline.values(f"{pipeline.name}.public.t") if event] == ["r", "d"]
