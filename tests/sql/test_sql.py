"""SQL and lazy frames: names, formats, what they read, and random queries compared with the exported records."""

from __future__ import annotations

import gc
import json
import math
import operator
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any

import duckdb
import headwater
import polars as pl
import pyarrow as pa
import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from headwater import Topic
from headwater._clients.read_options import ReadOptions
from headwater._duckdb import cli, session
from headwater._duckdb.executor import Executor
from headwater._duckdb.session import Session
from headwater._sources.source import TopicSource
from headwater.errors import CorruptRecordError, MisuseError, QueryError
from support.apache_kafka import Kafka

pytestmark = pytest.mark.strict_warnings

BEGIN = datetime(2024, 1, 1, tzinfo=UTC)
BEGIN_MS = int(BEGIN.timestamp() * 1000)
EVENT = {"before": None, "after": {"id": 1}, "source": {"ts_ms": 5}, "op": "c"}
OFFSET, PARTITION, TIME = map(pl.col, ("__offset", "__partition", "__timestamp"))


def send(target: Any, topic: str, values: list[Any]) -> None:
    with headwater.Producer(target) as producer:
        for value in values:
            producer.produce(topic, json.dumps(value) if isinstance(value, dict) else value, key="k", partition=0)


def rows(query: str, target: Any, **options: Any) -> list[tuple[Any, ...]]:
    return headwater.sql(query, target, **options).fetchall()


@pytest.fixture(scope="module")
def ordered(broker: headwater.Broker) -> str:
    """Three partitions with 1,000 records each, one per second."""
    headwater.Admin(broker).create_topic("ordered", partitions=3, topic_config={"retention.ms": -1})
    with headwater.Producer(broker, batch_size=1000) as producer:
        for n in range(3000):
            value = json.dumps({"n": n, "a": n % 7, "b": "x"})
            producer.produce("ordered", value, partition=n % 3, timestamp=BEGIN_MS + n // 3 * 1000)
    return "ordered"


@pytest.fixture
def read(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Counts the decoded values of each column, and the `offsets` that scans were asked to fetch."""
    counts = Counter[str]()
    batches = TopicSource.batches

    def counting(part: TopicSource, *limit: Any) -> Iterator[Any]:
        counts["offsets"] += sum(end - first for first, end in part.plan.ranges.values())
        for batch in batches(part, *limit):
            counts.update(dict.fromkeys(part.columns, len(batch)))
            yield batch

    def stream(part: TopicSource, *_: Any) -> Any:
        return pa.RecordBatchReader.from_batches(
            pa.schema(part), map(pa.record_batch, counting(part))
        ).__arrow_c_stream__()

    monkeypatch.setattr(TopicSource, "batches", counting)
    monkeypatch.setattr(TopicSource, "__arrow_c_stream__", stream)
    return counts


@pytest.mark.long
@pytest.mark.parametrize(
    ("condition", "predicate", "offsets", "decoded"),
    [
        ("__partition = 1", PARTITION == 1, 1000, 1000),
        ("__partition IN (0, 2, 9)", PARTITION.is_in([0, 2, 9]), 2000, 2000),
        ("__offset BETWEEN 10 AND 19", OFFSET.is_between(10, 19), 30, 30),
        ("__offset IN (10, 19)", OFFSET.is_in([10, 19]), 30, 30),
        ("5 = __offset AND __partition > 1", (pl.lit(5) == OFFSET) & (PARTITION > 1), 1, 1),
        ("__offset > 5000", OFFSET > 5000, 0, 0),
        ("__timestamp > '2024-01-01 00:16:29.0005'", BEGIN + timedelta(seconds=989.0005) < TIME, 30, 30),
        ("__timestamp > now() - INTERVAL 1 MINUTE", TIME.dt.date() > BEGIN.date(), 0, 0),
        # An older record can follow at any offset.
        ("__timestamp < '2024-01-01 00:00:10'", BEGIN + timedelta(seconds=10) > TIME, 3000, 30),
    ],
    ids=range(9),
)
def test_only_what_a_condition_needs_is_read(
    broker: Any, ordered: str, read: Counter[str], *, condition: str, predicate: pl.Expr, offsets: int, decoded: int
) -> None:
    options = {"value_format": "json", "value_schema": "n long, a long, b string"}
    found = rows(f"SELECT n FROM ordered WHERE {condition} AND a < 6", broker, **options)
    assert [read[name] for name in ("offsets", "n", "a", "b", "__key")] == [offsets, decoded, decoded, 0, 0]
    read.clear()
    frame = Topic(ordered, broker).lazy(**options, include_metadata=True).filter(predicate, pl.col("a") < 6)
    assert frame.select("n").collect().rows() == found
    assert [read[name] for name in ("offsets", "n", "a", "b", "__key")] == [offsets, decoded, decoded, 0, 0]


def test_a_limit_ends_the_read(target: Any, ordered: str, read: Counter[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session, "SMALL_BATCH_ROWS", 20)
    assert len(rows("SET threads = 2; FROM ordered LIMIT 10", target)) == 10
    assert read.pop("n") <= 100
    assert Topic(ordered, target).lazy().head(10).collect().height == read["n"] == 10


def test_counting_decodes_no_field(broker: Any, ordered: str, read: Counter[str]) -> None:
    assert rows("SELECT count(*) FROM ordered", broker) == [(3000,)]
    assert rows("SELECT max(__offset) FROM ordered", broker) == [(999,)]
    assert read.keys() == {"offsets", "__offset"}


@pytest.mark.long
@pytest.mark.usefixtures("recwarn")
@pytest.mark.parametrize(
    ("odd", "select"),
    [
        ({"n": 1.5}, "n"),
        ({"n": 1.5}, "n = 1.5"),
        ({"n": "none"}, "n = 'none'"),
        ({"n": "7"}, "n"),
        ({"x": 2**63 - 1}, "x, n"),
        ({"never": 3}, "never + 1"),
        ({"never": 3}, "never"),
        ({"s": {"new": 1}}, "s"),
        ({"rare": 1}, "rare"),
        ({"rare": 1}, "*"),
        ({"user": "Ann"}, "user"),
        ({"rare": 1}, "(SELECT sum(rare) FROM (FROM TOPIC UNION ALL BY NAME SELECT 2 rare))"),
        ({"rare": 1}, "(SELECT count(*) FROM range(3) r(rare) WHERE rare IN (SELECT rare FROM TOPIC))"),
        ({"rare": 1}, "* EXCLUDE (n)"),
        ({"rare": 1}, "n AS rare, rare + 1"),
        ({"rare": 1}, "(SELECT sum((SELECT sum(n + rare) FROM TOPIC)) FROM range(3) r(rare))"),
    ],
)
@pytest.mark.parametrize("rest", ["WHERE __offset > 20", "WHERE __offset > 20 LIMIT 15"])
def test_a_selection_has_the_fields_of_its_records(broker: Any, topic: str, odd: Any, select: str, rest: str) -> None:
    usual = [{"n": 1, "x": 0.5, "never": None, "s": {"a": 1}}] * 30
    send(broker, topic, [*usual, odd, *usual])
    query = f"SELECT {select} FROM TOPIC {rest}".replace("TOPIC", f'"{topic}"')
    found = rows(query, broker)
    columns = ["__fields", "__key", "__offset"]
    assert found == rows(query, broker, tables={topic: Topic(topic, broker).to_arrow(columns=columns)})


@pytest.mark.long
@pytest.mark.parametrize(
    "query",
    [
        "SELECT id FROM TOPIC WHERE price % 1 <> 0",
        "SELECT count(*) FROM TOPIC WHERE price = 19.5",
        "SELECT id FROM TOPIC WHERE price % 1 <> 0 OR id = 3",
        "SELECT id FROM TOPIC WHERE price::double = 19.5 LIMIT 1",
        "SELECT id FROM TOPIC WHERE price % 1 <> 0 LIMIT 1",
        "SELECT id FROM TOPIC WHERE price % 1 = 0 LIMIT 150",
        "CREATE MACRO odd() AS (SELECT max(price % 1) FROM TOPIC); SELECT odd(), id FROM TOPIC WHERE __offset = 0",
        "(SELECT id FROM TOPIC LIMIT 1) UNION ALL SELECT id FROM TOPIC WHERE price % 1 <> 0",
        "SELECT typeof(price), price::text FROM TOPIC LIMIT 1",
        "SELECT price * 9223372036854775807 FROM TOPIC",
        "DESCRIBE SELECT price FROM TOPIC",
        "CREATE TABLE odd AS SELECT id FROM TOPIC WHERE price % 1 <> 0; FROM odd",
    ],
)
def test_a_query_that_computes_has_the_types_of_all_records(broker: Any, topic: str, query: str) -> None:
    send(broker, topic, [{"id": n, "price": 19.5 if n == 100 else 20} for n in range(200)])
    query = query.replace("TOPIC", f'"{topic}"')
    expected = rows(query, broker, tables={topic: Topic(topic, broker).to_arrow(include_metadata=True)})
    assert rows(query, broker) == expected != []


@pytest.mark.long
@pytest.mark.parametrize(
    ("query", "params"),
    [
        ("SELECT count(*) AS n, max(__offset) FROM ordered GROUP BY __partition ORDER BY n, 2", None),
        ("SELECT count(*) FROM ordered o WHERE o.__offset < 5", None),
        ("SELECT count(*) AS n FROM ordered GROUP BY n", None),
        ("SELECT count(*) FROM (FROM ordered WHERE n < 7) JOIN ordered USING (a)", None),
        ("SELECT n FROM ordered ORDER BY a, n LIMIT 3", None),
        ("SELECT a, sum(n) FROM ordered WHERE a > ? AND __offset < ? GROUP BY a ORDER BY a", [1, 50]),
        ("SELECT sum(n) FROM ordered WHERE __partition = $p AND a = $a", {"p": 1, "a": 2}),
        ("SELECT n FROM ordered WHERE __offset < 0 AND __offset > 0", None),
        ("SELECT n FROM ordered WHERE a = 3 LIMIT 5", None),
        ("SELECT n FROM ordered WHERE __partition = 2 LIMIT 5 OFFSET 500", None),
    ],
)
def test_a_query_runs_once(broker: Any, ordered: str, monkeypatch: Any, query: str, params: Any) -> None:
    table = Topic(ordered, broker).to_arrow(columns=["__fields", "__partition", "__offset"])
    expected = rows(query, broker, params=params, tables={ordered: table})
    attempts = []
    execute = Executor._execute
    monkeypatch.setattr(Executor, "_execute", lambda *each: attempts.append(1) or execute(*each))
    assert sorted(rows(query, broker, params=params)) == sorted(expected)
    assert len(attempts) == 1


def test_a_query_without_fields_infers_none(broker: Any, topic: str) -> None:
    # Inference would warn of the mixed values.
    send(broker, topic, [{"n": 1}, {"n": {"a": 1}}])
    assert rows(f'SELECT count(*) AS n, count(__key), max(__offset) FROM "{topic}" ORDER BY n', broker) == [(2, 2, 1)]


@pytest.mark.usefixtures("recwarn")
def test_json_stays_json_among_the_selected_records(broker: Any, topic: str) -> None:
    send(broker, topic, [{"s": {"port": 80}}, {"s": "http"}])
    assert rows(f"SELECT count(*) FROM \"{topic}\" WHERE (s->>'$') = 'http' AND __offset >= 1", broker) == [(1,)]


def test_a_sample_decides_the_types(broker: Any, topic: str) -> None:
    send(broker, topic, [{"n": 1}] * 6 + [{"n": 0.5}] * 3)
    with pytest.raises(headwater.errors.CorruptRecordError, match="is bad"):
        rows(f'SELECT sum(n) FROM "{topic}"', broker, sample=1)
    assert rows(f'SELECT sum(n) FROM "{topic}"', broker, sample=9) == [(7.5,)]


def test_a_rare_field_is_not_taken_for_a_constant_of_sql(broker: Any, topic: str, capsys: Any) -> None:
    send(broker, topic, [*[{"n": 1}] * 30, {"n": 2, "user": "Ann"}, *[{"n": 1}] * 30])
    assert rows(f"""SELECT n FROM "{topic}" WHERE n::text = 'user' AND "__offset" < 5""", broker) == []
    assert "all records" not in capsys.readouterr().err
    assert rows(f"""SELECT n FROM "{topic}" WHERE user = 'Ann'""", broker) == [(2,)]
    assert rows(f'SELECT user FROM "{topic}" WHERE __offset = 0', broker) == [(None,)]


def test_a_field_that_the_selected_records_lack_is_null(broker: Any, topic: str, capsys: Any) -> None:
    send(broker, topic, [{"n": 1, "s": {"a": 1}, "late": None}, {"rare": 1, "s": {"b": 1}, "late": 1}])
    for column in ("rare", "s.b", "late + 1"):
        assert rows(f'SELECT n, {column} FROM "{topic}" WHERE __offset = 0', broker) == [(1, None)]
        assert "reading all records" not in capsys.readouterr().err


def test_a_hint_says_how_to_write_a_field_with_a_dot(broker: Any, topic: str) -> None:
    send(broker, topic, [{"host.name": "a"}])
    with pytest.raises(headwater.errors.QueryError, match="has a dot in double quotes"):
        rows(f'SELECT host.name FROM "{topic}"', broker)
    assert rows(f'SELECT "host.name" FROM "{topic}"', broker) == [("a",)]


def test_a_field_is_not_taken_for_an_alias_or_a_clock(broker: Any, topic: str) -> None:
    send(
        broker, topic, [{"n": n, "current_date": "2020-01-01"} | ({"total": 5} if n == 50 else {}) for n in range(100)]
    )
    assert rows(f'SELECT n AS total FROM "{topic}" WHERE total = 5 LIMIT 1', broker) == [(50,)]
    assert rows(f"""SELECT count(*) FROM "{topic}" WHERE "current_date" < '2021-01-01'""", broker) == [(100,)]
    query = f"""SET TimeZone = 'UTC'; SELECT count(*) FROM "{topic}" WHERE __timestamp > current_date + 2"""
    assert rows(query, broker) == [(100,)]


@pytest.mark.long
@pytest.mark.unix("signals")
def test_ctrl_c_ends_a_query_beside_polars(broker: Any) -> None:
    program = f"""
import os, signal, threading, headwater, polars
headwater.sql("SELECT 1", "{broker.bootstrap_servers}")
threading.Timer(0.5, signal.pthread_kill, [threading.get_ident(), signal.SIGINT]).start()
try:
    headwater.sql("SELECT max(hash(range)) FROM range(1e15::bigint)", "{broker.bootstrap_servers}")
except KeyboardInterrupt:
    print("interrupted")
"""
    assert subprocess.check_output([sys.executable, "-c", program], text=True, timeout=60) == "interrupted\n"


def test_a_rare_field_is_not_taken_for_one_in_another_case(broker: Any, topic: str) -> None:
    send(broker, topic, [*[{"userId": 1}] * 30, {"userID": 2}, *[{"userId": 1}] * 30])
    with pytest.raises(headwater.errors.QueryError, match="userID_2"):
        rows(f'SELECT userID FROM "{topic}" WHERE __offset > 2', broker)


def test_rare_bad_values_are_reported(broker: Any, topic: str) -> None:
    send(broker, topic, [*[{"n": 1}] * 30, {"n": 0.5}, "oops", *[{"n": 1}] * 30])
    with pytest.raises(CorruptRecordError, match="offset 31"):
        rows(f'SELECT sum(n) FROM "{topic}"', broker, bad_rows="fail")
    with pytest.warns(RuntimeWarning, match="cannot be decoded: 1"):
        assert rows(f'SELECT sum(n) FROM "{topic}"', broker) == [(60.5,)]
    with pytest.warns(RuntimeWarning, match="cannot be decoded: 1"):
        frame = Topic(topic, broker).lazy()
    assert frame.select(pl.sum("n"), pl.count("__value_error")).collect().rows() == [(60.5, 1)]


def test_a_lazy_frame_has_the_fields_of_all_records(broker: Any, topic: str) -> None:
    usual = [{"n": 1, "x": 1}] * 30
    send(broker, topic, [*usual, {"x": "skipped", "empty": None}, {"rare": 1}, *usual])
    with pytest.warns(RuntimeWarning, match="read as text"):
        assert Topic(topic, broker).lazy().select(pl.sum("rare")).collect().item() == 1
    assert Topic(topic, broker).lazy(sample=1, columns=["n"]).collect().height == 62


def test_a_field_can_have_a_name_that_pyarrow_uses(broker: Any, topic: str) -> None:
    send(broker, topic, [{"__filename": "a", "n": 1}, {"__filename": "b", "n": 2}])
    assert rows(f"""SELECT n FROM "{topic}" WHERE __filename = 'b' AND "__offset" < 5""", broker) == [(2,)]
    assert rows(f'SELECT __filename FROM "{topic}" WHERE n = 1', broker) == [("a",)]


def test_a_narrow_terminal_shows_keys_and_values(broker: Any, topic: str, capsys: Any, monkeypatch: Any) -> None:
    send(broker, topic, ["text"])
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    cli.main(cluster=broker, config={}, lake=[], topic_option=[], query=f'FROM "{topic}"')
    assert {"key", "value", "partition", "offset"} <= set(capsys.readouterr().out.split())


def test_one_query_sees_one_range(target: Any, topic: str, monkeypatch: pytest.MonkeyPatch) -> None:
    send(target, topic, [{"n": 1}, {"n": 2}])
    frame = Topic(topic, target).lazy(include_metadata=True)
    batches = TopicSource.batches
    monkeypatch.setattr(TopicSource, "batches", lambda *part: send(target, topic, [{"n": 9}]) or batches(*part))
    query = f'SELECT sum(a.n), sum(b.__offset), max(c.n) FROM "{topic}" a, "{topic}" b, current_state(\'{topic}\') c'
    assert rows(query, target) == [(6, 2, 2)]
    for _ in range(2):
        assert frame.join(frame.filter(OFFSET > 0), on="__key").select("n").sort("n").collect().rows() == [(1,), (2,)]


def test_an_open_transaction_is_left_out(target: Any, topic: str) -> None:
    send(target, topic, [{"n": 1}])
    with headwater.Producer(target, transactional_id=topic) as producer, producer.transaction():
        producer.send(topic, '{"n": 2}', partition=0).result(60)
        with pytest.warns(RuntimeWarning, match="still open"):
            assert rows(f'SELECT n FROM "{topic}"', target) == [(1,)]
        assert rows(f'SELECT n FROM "{topic}"', target, isolation_level="read_uncommitted") == [(1,), (2,)]


def test_a_frame_notices_deleted_records(target: Any, topic: str) -> None:
    send(target, topic, [{"n": 1}, {"n": 2}])
    frame = Topic(topic, target).lazy(start=0, include_metadata=True)
    headwater.Admin(target).delete_records({(topic, 0): 1})
    assert frame.filter(OFFSET > 0).collect().height == 1
    # Polars 1 wraps the errors of a source.
    expected = pl.exceptions.ComputeError if pl.__version__.startswith("1.") else headwater.errors.OffsetError
    with pytest.raises(expected, match="offset 0"):
        frame.filter(TIME > BEGIN).collect()


def test_nan_is_the_greatest_number(broker: Any, topic: str) -> None:
    numbers = [1.0, math.nan, None, 7.5]
    with headwater.Producer(broker) as producer:
        table = pa.table({"n": range(4), "x": numbers, "s": [{"x": x} for x in numbers]})
        producer.send_arrow(topic, table, value_format="avro")
    for query, expected in {
        "SELECT n FROM T WHERE x > 5 AND __offset >= 0": [1, 3],
        "SELECT n FROM (FROM T) WHERE s.x <= 'nan'": [0, 1, 3],
        "SELECT n FROM T JOIN (VALUES (7.5::double), ('nan'::double)) v(x) USING (x)": [1, 3],
        "CREATE TABLE c (n int); INSERT INTO c SELECT n FROM T WHERE x > 5; FROM c": [1, 3],
    }.items():
        assert sorted(n for (n,) in rows(query.replace("FROM T", f'FROM "{topic}"'), broker)) == expected, query


@pytest.mark.long
@pytest.mark.linux("topics whose names differ only in case")
def test_names(broker: Any, tmp_path: Path) -> None:
    for name in ("orders", "shop.orders", "Big-Orders", "rows.json", "twin", "TWIN"):
        send(broker, name, [{"name": name, "id": 1}])
        assert rows(f'SELECT name FROM "{name}"', broker) == [(name,)]
    send(broker, "unclear", [{"n": 1}, "text"])
    (tmp_path / "file.csv").write_text("id,c\n1,file\n")
    for query, expected in {
        'SELECT name FROM "big-orders" -- ;': "Big-Orders",
        "SELECT name AS unclear FROM ORDERS unclear": "orders",
        "WITH unclear AS (SELECT 'é;') FROM unclear;": "é;",
        "WITH orders AS (SELECT name || '!' FROM orders) FROM orders": "orders!",
        "SELECT (WITH orders AS (SELECT 'cte ') FROM orders) || name FROM orders": "cte orders",
        f"SELECT c || d FROM orders JOIN '{tmp_path}/file.csv' USING (id) JOIN frame USING (id)": "fileframe",
        "CREATE VIEW v AS FROM orders; SELECT name FROM v": "orders",
        "CREATE TABLE orders AS SELECT upper(name) FROM orders; FROM orders": "ORDERS",
        "PIVOT (SELECT name, id FROM orders) ON id USING first(name)": "orders",
        "SELECT column_type FROM (DESCRIBE orders) WHERE column_name = 'id'": "BIGINT",
        "SELECT twin.name || other.name FROM twin, other": "twinTWIN",
    }.items():
        tables = {"frame": pl.DataFrame({"id": [1], "d": ["frame"]}), "other": Topic("TWIN", broker)}
        assert rows(query, broker, tables=tables) == [(expected,)], query
    assert rows("SELECT name FROM orders WHERE id = ?", broker, params=[1]) == [("orders",)]
    assert rows("SELECT name FROM current_state(?)", broker, params=["orders"]) == [("orders",)]
    assert {("shop.orders",), ("unclear",)} < set(rows("SHOW TABLES", broker))
    for query, hint in {
        "FROM shop.orders": 'double quotes: "shop.orders"',
        "FROM Big-Orders": 'double quotes: "Big-Orders"',
        "SELECT offset FROM orders": '`__offset`, or for a field or a raw topic: "offset"',
        "SELECT key FROM orders": "as in `__key`",
        "FROM ordrs": "did you mean the topic `orders`",
        "FROM current_state('ordrs')": "name ordrs does not exist!\nhint",
        "orders": "to read the topic",
        "query.sql": "to run a file",
        "DELETE FROM orders": "read-only",
        "INSERT INTO orders (id) VALUES (1)": "read-only",
        "SELECT encode(__key) LIKE 'a%' FROM orders": "are bytes",
        "SELECT decode(__key) FROM orders": "already text",
        "CREATE TABLE c AS FROM orders; INSERT INTO c FROM orders WHERE __offset > 0": "EXCLUDE",
        "SELECT value FROM orders": 'value_format="bytes"',
        "SELECT date_trunc('day', name) FROM orders": "unless all its values are ISO 8601 times",
        "SELECT to_json(name) = 'http' FROM orders": "one of the type JSON as in",
        "FROM orders EMIT CHANGES": "exist now",
        "BEGIN": "not supported",
        "FROM self": "SHOW TABLES",
        'FROM twin a, "TWIN" b': "cannot tell the topics",
    }.items():
        with pytest.raises((QueryError, MisuseError), match=hint):
            rows(query, broker)


def test_show_all_tables_lists_the_topics_and_the_users_tables() -> None:
    with headwater.Broker() as broker:
        send(broker, "orders", [{"n": 7}])
        topic = ("temp", "main", "orders", None, None, True)
        for query in ("SHOW ALL TABLES", "SHOW ALL", "SHOW", "DESCRIBE", "desc all tables", "FROM (DESCRIBE)"):
            assert rows(query, broker) == [topic], query
        assert rows("FROM (SELECT n AS show FROM orders ORDER BY n DESC)", broker) == [(7,)]
        with pytest.raises(headwater.errors.QueryError, match=r"upper\(desc\)"):
            rows("SELECT upper(desc) FROM orders", broker)
        table = ("memory", "main", "t", ["a"], ["INTEGER"], False)
        assert rows("CREATE TABLE t (a int); FROM t; show all tables -- again", broker) == [table, topic]
        assert rows("SELECT name, 'SHOW ALL TABLES' FROM (SHOW ALL TABLES)", broker) == [("orders", "SHOW ALL TABLES")]


@pytest.mark.long
@pytest.mark.parametrize(
    "script",
    [
        "CREATE TABLE t AS SELECT n AS unused FROM used unused; FROM t",
        "CREATE TABLE t (unused int); INSERT INTO t (unused) SELECT n FROM used; FROM t",
        "CREATE TABLE t AS SELECT 0 unused; UPDATE t SET unused = n FROM used; FROM t",
        "CREATE TABLE t (unused int); MERGE INTO t USING used ON false WHEN NOT MATCHED THEN INSERT VALUES (n); FROM t",
        "COPY (SELECT n AS unused FROM used) TO 'FILE'; FROM 'FILE'",
        "COPY used (n) TO 'FILE'; FROM 'FILE' unused",
        "CREATE MACRO m(unused) AS TABLE FROM query_table(unused); SELECT n FROM m('used')",
        "CREATE MACRO m() AS (SELECT n FROM current_state('used') unused); SELECT m()",
        "PREPARE p AS SELECT n FROM used unused WHERE n = $1; EXECUTE p(7)",
        "SET VARIABLE unused = (SELECT n FROM main.used); SELECT getvariable('unused')",
        "FROM query('SELECT n AS unused FROM ' || 'used')",
        "PIVOT (SELECT n, 1 AS unused FROM used) ON unused USING sum(n)",
        "SET threads = 7; SHOW used; PRAGMA table_info('used'); SELECT current_setting('threads')",
        "EXPLAIN ANALYZE FROM used unused; SELECT 7",
        "SELECT max::int AS unused FROM (SUMMARIZE used) WHERE column_name = 'n'",
        "SELECT 7 AS unused FROM pragma_table_info('used') WHERE name = 'n'",
        "SELECT n FROM used, (SHOW TABLES) WHERE name = 'unused'",
        "SELECT n FROM used, information_schema.tables WHERE table_name = 'unused'",
    ],
)
def test_only_the_topics_of_a_statement_are_read(broker: Any, tmp_path: Path, capsys: Any, script: str) -> None:
    for name in {"used", "unused"} - {*broker.topics}:
        send(broker, name, [{"n": 7}])
    assert rows(script.replace("FILE", f"{tmp_path}/rows.csv"), broker) == [(7,)]
    notes = capsys.readouterr().err
    assert "used" in notes
    assert "unused" not in notes


@pytest.mark.parametrize(("define", "use"), [("CREATE VIEW v AS", "FROM v"), ("PREPARE p AS", "EXECUTE p")])
def test_a_later_statement_sees_newer_records(broker: Any, topic: str, define: str, use: str) -> None:
    session = Session(broker, {}, [], ReadOptions())
    send(broker, topic, [{"n": 1}])
    session.run(f'{define} SELECT sum(n) FROM "{topic}"')
    for expected in (1, 1.5):
        assert session.run(use).fetchall() == [(expected,)]
        send(broker, topic, [{"n": 0.5}])


@pytest.mark.parametrize("call", [headwater.scan, headwater.infer_schema, headwater.sql])
def test_swapped_arguments_get_a_hint(target: Any, call: Any) -> None:
    with pytest.raises(MisuseError, match=r"hint: the \w+ comes first, then the cluster"):
        call(target, "flights")


@pytest.mark.long
@pytest.mark.parametrize(
    ("values", "shown", "column"),
    [
        ([{"id": 1, "op": "c", "after": 3}, None], "as JSON", "op"),
        ([{"schema": None, "payload": {"id": 1}}], "as Kafka Connect's JSON", "id"),
        (['\ufeff{"id": 1}'], "as JSON", "id"),
        ([EVENT, None], "as Debezium's change events in JSON", "__op"),
        ([*[None] * 20, EVENT, *[None] * 20], "as Debezium's change events", "__op"),
        ([{"schema": None, "payload": EVENT}], "change events in Kafka Connect's JSON", "id"),
        (pa.table({"id": [1]}), "as Avro", "id"),
        (pa.Table.from_pylist([EVENT | {"before": {"id": 1}}]), "change events in Avro", "__op"),
        (["text", "17", b"\xff", ""], "as plain text or bytes", "value"),
        ([], "", "__key"),
    ],
)
def test_formats_are_recognized(broker: Any, topic: str, capsys: Any, *, values: Any, shown: str, column: str) -> None:
    if isinstance(values, list):
        send(broker, topic, values)
    else:
        with headwater.Producer(broker) as producer:
            producer.send_arrow(topic, values, value_format="avro")
    result = headwater.sql(f'FROM "{topic}"', broker)
    assert shown in capsys.readouterr().err
    assert column in result.columns
    assert len(result) == len(values)
    assert Topic(topic, broker).lazy().collect().columns == result.columns


@pytest.mark.parametrize(
    ("schema", "value", "shown"),
    [
        (Schema('syntax = "proto3"; message M { int32 n = 1; }', "PROTOBUF"), b"\0\x08\5", "as Protobuf"),
        (Schema('{"type": "object", "properties": {"n": {"type": "integer"}}}', "JSON"), b'{"n": 5}', "JSON Schema"),
    ],
    ids=["protobuf", "json-schema"],
)
def test_schemas_are_recognized(broker: Any, topic: str, capsys: Any, *, schema: Any, value: bytes, shown: str) -> None:
    with SchemaRegistryClient({"url": broker.schema_registry_url}) as registry:
        number = registry.register_schema(f"{topic}-value", schema)
    send(broker, topic, [number.to_bytes(5, "big") + value])
    assert rows(f'SELECT n FROM "{topic}"', broker) == [(5,)]
    assert shown in capsys.readouterr().err


@pytest.mark.parametrize(
    ("values", "option"),
    [
        ([{"id": 1}, "text"], "value_format"),
        ([EVENT, {"id": 1}], "envelope"),
        ([{"op": "edit", "before": {}, "after": {}}], "envelope"),
        ([b"\0\0\0\7\7abc"], "schema_registry"),
    ],
)
def test_an_ambiguous_topic_asks_for_an_option(broker: Any, topic: str, values: Any, option: str) -> None:
    send(broker, topic, values)
    with pytest.raises(MisuseError, match=f"hint: .*`{option}"):
        rows(f'FROM "{topic}"', broker)
    assert rows(f'SELECT count(value) FROM "{topic}"', broker, value_format="bytes") == [(len(values),)]


def test_scans_and_exports_recognize_the_envelope(broker: Any, topic: str, tmp_path: Path) -> None:
    headwater.export(topic, broker, tmp_path, envelope="auto")
    for _ in range(2):
        send(broker, topic, [EVENT])
        headwater.export(topic, broker, tmp_path, envelope="auto")
    assert pl.read_parquet(tmp_path)["__op"].to_list() == ["c", "c"]
    assert "__op" in headwater.scan(topic, broker, envelope="auto").columns
    assert "__op" in headwater.infer_schema(topic, broker, envelope="auto").names


def random_condition(rng: random.Random, depth: int = 2) -> tuple[str, pl.Expr]:
    if depth and rng.random() < 0.6:
        (one, left) = random_condition(rng, depth - 1)
        (other, right) = random_condition(rng, depth - 1)
        both = f"({one} AND {other})", left & right
        return rng.choice([both, both, (f"({one} OR {other})", left | right), (f"(NOT {one})", ~left)])
    name, top = rng.choice([("__partition", 3), ("__offset", 70), ("__timestamp", 200), ("n", 9), ("x", 3)])
    values: list[Any] = sorted(rng.randint(-1, top) for _ in range(2))
    if name == "__timestamp":
        values = [BEGIN + timedelta(milliseconds=value + rng.choice([0, 0.5])) for value in values]
    column = pl.col(name)
    (low, high) = (f"'{value}'" for value in values)
    signs = {"<": "lt", "<=": "le", ">": "gt", ">=": "ge", "=": "eq", "<>": "ne"}
    sign, compare = rng.choice([(sign, getattr(operator, call)) for sign, call in signs.items()])
    forms = [
        (f'"{name}" {sign} {low}', compare(column, values[0])),
        (f'{high} {sign} "{name}"', compare(pl.lit(values[1]), column)),
        (f'"{name}" BETWEEN {low} AND {high}', column.is_between(*values)),
    ]
    if name in ("__partition", "__offset", "n"):
        forms += [
            (f'"{name}" IN ({low}, {high})', column.is_in(values)),
            (f'"{name}" % 5 {sign} 1.5', compare(column % 5, 1.5)),
            (f'"{name}" {sign} s.a', compare(column, pl.col("s").struct["a"])),
        ]
    return rng.choice(forms)


def compare_random_queries(target: Any, topic: str, folder: Path, count: int) -> None:
    """The topic has times out of order, aborted transactions and tombstones. A table has its first half."""
    rng = random.Random(count)
    with headwater.Producer(target, transactional_id=topic) as producer:
        producer.init_transactions()
        for step in range(6):
            producer.begin_transaction()
            for n in range(30):
                fields = {"n": rng.choice([None, *range(9)]), "x": rng.choice([0.5, 2, float("nan")]), "s": {"a": n}}
                time = BEGIN_MS + 30 * step + rng.randint(-40, 60)
                value = json.dumps(fields) if n % 11 else None
                producer.produce(topic, value, key=str(n), partition=n % 3, timestamp=time)
            producer.flush()
            producer.abort_transaction() if step % 3 == 0 else producer.commit_transaction()
            # The markers are written after the commit has returned.
            while any(each.end < 11 * (step + 1) for each in Topic(topic, target).partitions):
                pass
            if step in (2, 5):
                headwater.export(topic, target, folder / str(step), value_format="json")
    reference = duckdb.connect().execute(f"CREATE TABLE \"{topic}\" AS FROM '{folder}/5/*/*.parquet'")
    scans = [headwater.scan(topic, target, include_metadata=True, lake=lake) for lake in (None, folder / "2")]
    frames = [Topic(topic, target).lazy(include_metadata=True, lake=lake) for lake in (None, folder / "2")]
    eager = [scan.to_polars() for scan in scans]
    for _ in range(count):
        (one, first) = random_condition(rng)
        (other, second) = random_condition(rng)
        names = rng.sample(["__key", "n", "s", "__partition", "__offset", "__timestamp"], 2)
        limit = rng.randrange(60)
        columns = '"' + '", "'.join(names) + '"'
        source = f'FROM "{topic}" WHERE'
        query = rng.choice(
            [
                f"SELECT {columns} {source} {one}",
                f"SELECT {columns}, count(*), sum(s.a) {source} {one} GROUP BY ALL",
                f"SELECT {columns} {source} {one} ORDER BY ALL DESC LIMIT {limit}",
                f"SELECT count(*) FROM ({source} {one} LIMIT {limit})",
                f"SELECT a.__offset, b.n FROM ({source} {one}) a LEFT JOIN ({source} {other}) b USING (__key)",
                f"SELECT {columns} {source} __offset IN (SELECT s.a {source} {one})",
            ]
        )
        has_lake = rng.random() < 0.3
        query = f"FROM ({query}) ORDER BY ALL"
        assert rows(query, target, lake=folder / "2" if has_lake else None) == reference.sql(query).fetchall(), query
        steps = [("filter", first), *rng.sample([("filter", second), ("head", limit), ("slice", 3, limit)], 1)]
        lazy = frames[has_lake]
        expected = eager[has_lake]
        for name, *arguments in [*rng.sample(steps, 2), ("select", names)]:
            lazy, expected = (getattr(frame, name)(*arguments) for frame in (lazy, expected))
        assert lazy.collect(engine=rng.choice(["streaming", "in-memory"])).rows() == expected.rows(), lazy.explain()


@pytest.mark.long
@pytest.mark.parametrize("count", [6, pytest.param(120, marks=pytest.mark.slow)])
def test_random_queries(broker: headwater.Broker, topic: str, tmp_path: Path, count: int) -> None:
    compare_random_queries(broker.bootstrap_servers, topic, tmp_path, count)


@pytest.mark.slow
@pytest.mark.external
def test_apache_kafka(tmp_path: Path, request: pytest.FixtureRequest) -> None:
    kafka = Kafka(tmp_path / "kafka", 1)
    request.addfinalizer(lambda: kafka.run("stop"))
    target = kafka.start()
    with headwater.Admin(target) as admin:
        admin.create_topic("Shop.events", partitions=3, topic_config={"retention.ms": -1})
        while not admin.list_topics():
            pass
        assert rows('FROM "Shop.events"', target) == []
        compare_random_queries(target, "Shop.events", tmp_path, 20)
        assert rows("SELECT count(*) FROM current_state('Shop.events')", target) == [(27,)]
        assert admin.list_topics() == ["Shop.events"]


def test_the_directory_of_a_stopped_broker(tmp_path: Path) -> None:
    with headwater.Broker(tmp_path) as broker:
        send(broker, "a-1", [{"n": 1}, {"n": 2}])
    assert rows('SELECT sum(a.n + b.__offset) FROM "a-1" a, "a-1" b', tmp_path) == [(8,)]


def test_a_missing_library_names_the_extra(broker: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "duckdb", None)
    with pytest.raises(headwater.errors.MissingLibraryError, match="the extra `sql`"):
        rows("SELECT 1", broker)


def test_fields_keep_their_names(broker: Any, topic: str) -> None:
    fields = {"value": 21.5, "key": "k", "topic": "sports", "partition": 9, "offset": 42, "timestamp": 1}
    send(broker, topic, [fields])
    for table in (f'"{topic}"', f"current_state('{topic}')"):
        query = f'SELECT avg(value), max(__offset) FROM {table} WHERE partition = 9 AND "offset" > 9 AND timestamp < 2'
        assert rows(query, broker) == [(21.5, 0)]
    assert Topic(topic, broker).lazy().filter(**fields).select(*fields).collect().to_dicts() == [fields]


def test_no_spelling_answers_for_another(broker: Any, topic: str, capsys: Any) -> None:
    send(broker, topic, [{"userId": 1, "userID": 2, "s": {"a": 3, "A": 4}}, {}])
    query = f'SELECT userId_1, s.a_1 FROM "{topic}" WHERE userID_2 = 2 AND s.A_2 = 4'
    assert rows(query, broker) == [(1, 3)]
    assert "`userId` is `userId_1`, `userID` is `userID_2`" in capsys.readouterr().err
    for name, candidate in {"userID": "userID_2", "userId": "userId_1", "s.A": "a_1"}.items():
        with pytest.raises(headwater.errors.QueryError, match=candidate):
            rows(f'SELECT {name} FROM "{topic}"', broker)
    assert Topic(topic, broker).lazy().select("userId", "userID").collect().row(0) == (1, 2)


def test_a_failed_read_frees_its_database(broker: Any, topic: str, tmp_path: Path, monkeypatch: Any) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce(topic, '{"n": 1}')
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with pytest.raises(headwater.errors.CorruptRecordError, match="has no key"):
        rows(f"FROM current_state('{topic}')", broker)
    gc.collect()
    assert not list(tmp_path.glob("headwater-sql-*"))


def test_the_command(broker: Any, topic: str, tmp_path: Path, capfd: Any) -> None:
    def run(*arguments: str) -> str:
        _, given = headwater._headwater.run_cli(["sql", "-b", broker.bootstrap_servers, *arguments])
        assert cli.main(**{name: value for name, value in json.loads(given).items() if value is not None}) == 0
        return capfd.readouterr().out

    send(broker, topic, [{"n": 1}, {"n": 2}])
    query = f'SELECT n FROM "{topic}"'
    file = tmp_path / "it's.parquet"
    assert "│     2 │" in run(query)
    assert run(query, "--format", "csv", "--start", "-1") == "n\n2\n"
    assert run(query, "--format=json", "--topic-option", f"{topic}:value-schema=n string") == '{"n":"1"}\n{"n":"2"}\n'
    assert run(f'SELECT count(value) n FROM "{topic}"', "--value-format=bytes", "--format=json") == '{"n":2}\n'
    assert run(f"{query} WHERE __timestamp <= now()", "--grace=5m", "--format=csv") == "n\n1\n2\n"
    assert run(query, "--to", str(file)) == ""
    with pytest.raises(QueryError):
        run("SELECT error('no')", "--to", str(file))
    assert pl.read_parquet(file).rows() == [(1,), (2,)]
    assert list(tmp_path.iterdir()) == [file]


@pytest.mark.slow
def test_the_prompt_survives_errors_and_ctrl_c(broker: Any, topic: str) -> None:
    send(broker, topic, [{"n": 1}])
    keyboard, terminal = os.openpty()
    command = [sys.executable, "-m", "headwater", "sql", "-b", broker.bootstrap_servers, "--format=json"]
    with subprocess.Popen(
        command, stdin=terminal, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as shell:

        def enter(text: str, expected: str) -> None:
            os.write(keyboard, text.encode())
            assert any(expected in line for line in shell.stdout)

        try:
            enter(f'CREATE VIEW v AS SELECT sum(n)::int n\nFROM "{topic}"; FROM v;\n', '{"n":1}')
            enter("help\n", "DESCRIBE")
            enter("FROM missing;\n", "hint: ")
            # Ctrl-C arrives while the query is planned, while it reads, and while it computes.
            for seconds in (0, 0.001, 0.003, 0.01, 0.03, 0.1, 0.3):
                # A new field repeats the note.
                send(broker, topic, [{"n": 0, str(seconds): 0}])
                enter(f'SELECT max(hash(n + range)) FROM "{topic}", range(1_000_000_000_000);\n', "value schema")
                time.sleep(seconds)
                shell.send_signal(signal.SIGINT)
                enter("", "interrupted")
            send(broker, topic, [{"n": 2}])
            enter("FROM v;\n\x04", '{"n":3}')
            assert shell.wait() == 0
        finally:
            shell.kill()
            os.close(keyboard)
            os.close(terminal)


def send_prices(broker: headwater.Broker, topic: str, *texts: str) -> None:
    kind = pa.decimal256(65, 30)
    prices = list(map(Decimal, texts))
    nested = pa.array([[{"price": price}, None] for price in prices], pa.list_(pa.struct({"price": kind})))
    table = pa.table({"id": range(len(prices)), "price": pa.array(prices, kind), "items": nested})
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, table, value_format="avro")


def test_wide_decimals_are_exact_numbers(broker: headwater.Broker, topic: str) -> None:
    send_prices(broker, topic, "9.5", "10", "0.4", "0")
    assert rows(f'SELECT max(price), sum(items[1].price) FROM "{topic}"', broker) == [(10, Decimal("19.9"))]
    assert rows(f'SELECT id FROM "{topic}" WHERE price = 0', broker) == [(3,)]


def test_a_decimal_that_duckdb_cannot_hold_is_rounded(broker: headwater.Broker, topic: str) -> None:
    price = str(2**128 + 1) + "e-18"
    send_prices(broker, topic, price)
    assert rows(f'SELECT id FROM "{topic}"', broker) == [(0,)]
    for column in ("price", "items[1].price"):
        with pytest.warns(RuntimeWarning, match="is rounded to `double`"):
            assert rows(f'SELECT {column} FROM "{topic}"', broker) == [(float(price),)]
    [(text,)] = rows(f'SELECT price FROM "{topic}"', broker, value_schema="price string, ...")
    assert Decimal(text) == Decimal(price)
