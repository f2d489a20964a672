"""Calls of `sql` reuse DuckDB's databases, but nothing of one call reaches another."""

import gc
import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import duckdb
import headwater
import pyarrow as pa
import pytest
from headwater._duckdb import databases
from headwater.errors import QueryError

STATE = """
    SELECT current_setting('TimeZone'), current_setting('threads'), current_setting('default_order'),
        current_setting('enable_logging'), getvariable('left'), current_database(),
        (SELECT list(database_name ORDER BY database_name) FROM duckdb_databases()),
        (SELECT count(*) FROM duckdb_tables() WHERE table_name = 'left'),
        (SELECT count(*) FROM duckdb_views() WHERE view_name = 'left'),
        (SELECT count(*) FROM duckdb_schemas() WHERE schema_name = 'left'),
        (SELECT count(*) FROM duckdb_secrets() WHERE name = 'left')
"""
CHANGES = [
    "SET TimeZone = 'Asia/Tokyo'",
    "SET GLOBAL TimeZone = 'Asia/Tokyo'",
    "SET threads = 13",
    "SET default_order = 'DESC'",
    'SET VARIABLE "left" = 1',
    'CREATE TABLE "left" AS SELECT 1',
    'CREATE TEMP TABLE "left" (a INT)',
    'CREATE TABLE headwater_result."left" (a INT)',
    'CREATE VIEW "left" AS SELECT 1',
    'CREATE SCHEMA "left"',
    "CREATE MACRO getvariable(name) AS 1",
    "CREATE SECRET \"left\" (TYPE http, BEARER_TOKEN 'x')",
    "ATTACH ':memory:' AS other",
    "USE headwater_result",
    "CALL enable_logging()",
]


@pytest.fixture
def opened(monkeypatch):
    """Starts without idle databases, and gets an item for each one that is opened."""
    calls = []
    connect = duckdb.connect
    monkeypatch.setattr(duckdb, "connect", lambda **options: calls.append(1) or connect(**options))
    gc.collect()
    databases._idle.clear()
    return calls


@pytest.fixture(scope="module")
def new_state(broker):
    return headwater.sql(f"SET VARIABLE other = 1; {STATE}", broker).fetchall()


def test_a_loop_of_queries_opens_two_databases(broker, opened):
    for number in range(6):
        result = headwater.sql("FROM numbers", broker, tables={"numbers": pa.table({"n": [number]})})
        assert result.fetchall() == [(number,)]
    assert len(opened) == 2
    del result
    with pytest.raises(QueryError, match="numbers"):
        headwater.sql("FROM numbers", broker)


@pytest.mark.parametrize("change", CHANGES)
def test_a_statement_does_not_reach_the_next_call(broker, new_state, change):
    headwater.sql(change, broker)
    result = headwater.sql("SELECT 1", broker)
    # Most settings are locked.
    with suppress(duckdb.InvalidInputException):
        if (changed := result.query("own", change)) is not None:
            changed.fetchall()
    result = changed = None
    assert headwater.sql(STATE, broker).fetchall() == new_state


def test_the_option_threads_does_not_reach_the_next_call(broker, new_state, opened):
    assert headwater.sql("SELECT current_setting('threads')", broker, threads=13).fetchall() == [(13,)]
    assert headwater.sql(STATE, broker).fetchall() == new_state
    assert len(opened) == 1


def test_open_results_outlive_later_calls(broker):
    whole = headwater.sql("SELECT 7", broker)
    derived = headwater.sql("FROM range(5)", broker).filter("range > 3")
    stream = headwater.sql("FROM range(1_000_000)", broker).to_arrow_reader(1000)
    first = stream.read_next_batch()
    for number in range(3):
        assert headwater.sql(f"SELECT {number}", broker).fetchall() == [(number,)]
    assert whole.fetchall() == [(7,)]
    assert derived.fetchall() == [(4,)]
    assert len(first) + sum(map(len, stream)) == 1_000_000


def test_an_idle_database_holds_no_result(broker, opened):
    headwater.sql("FROM range(1_000_000)", broker)
    [database] = databases._idle[os.getpid()]
    assert database.sql("SELECT sum(memory_usage_bytes) < 1e6 FROM duckdb_memory()").fetchall() == [(True,)]


def test_threads_get_their_own_tables(broker):
    def read(number):
        return headwater.sql("FROM numbers", broker, tables={"numbers": pa.table({"n": [number]})}).fetchall()

    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(read, range(16))) == [[(number,)] for number in range(16)]


@pytest.mark.unix("fork")
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_child_process_opens_its_own_database(broker, opened):
    address = broker.bootstrap_servers
    headwater.sql("SELECT 1", address)
    child = os.fork()
    if not child:
        try:
            rows = headwater.sql("SELECT count(*) FROM range(1_000_000)", address).fetchall()
            os._exit(0 if rows == [(1_000_000,)] and len(opened) == 2 else 1)
        finally:
            os._exit(2)
    assert os.waitpid(child, 0)[1] == 0


def test_a_parsed_statement_is_not_reused_once_a_view_changes_its_meaning(broker, topic):
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, pa.table({"a": [1], "b": [2]}))
    query = f'SELECT "{topic}".a, other.a FROM "{topic}", other'
    assert headwater.sql(query, broker, tables={"other": pa.table({"a": [3]})}).fetchall() == [(1, 3)]
    # The plan of the first call has no column `b`.
    view = f'CREATE VIEW other AS SELECT b AS a FROM "{topic}" WHERE __offset = 0'
    assert headwater.sql(f"{view}; {query}", broker).fetchall() == [(1, 2)]


def test_a_topic_is_gone_after_its_query(broker, topic):
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, pa.table({"a": [1]}))
    result = headwater.sql(f'FROM "{topic}"', broker)
    assert result.query(
        "own", "SELECT count(*) FROM duckdb_views() WHERE NOT internal AND view_name <> 'own'"
    ).fetchall() == [(0,)]
    script = f'FROM "{topic}"; CREATE TABLE "{topic}" AS SELECT a + 1 AS a FROM "{topic}"; FROM "{topic}"'
    assert headwater.sql(script, broker).fetchall() == [(2,)]
