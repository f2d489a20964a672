"""A plan changes what a statement reads, but not its answer. Only the rule for types may, in the documented way."""

from __future__ import annotations

import json
import random
import uuid
from collections import Counter
from typing import Any

import duckdb
import headwater
import pytest
from headwater._clients.read_options import ReadOptions
from headwater._display.notebook import shown_notes
from headwater._duckdb import executor, planner, reader, session, syntax
from headwater._duckdb.planner import Need, plan
from headwater._duckdb.query import Purpose
from headwater._duckdb.session import Session
from headwater.errors import QueryError

pytestmark = pytest.mark.strict_warnings

BEGIN_MS = 1_704_067_200_000
RECORDS = 240
NEWEST = "ORDER BY __timestamp DESC, __partition, __offset"


def rows(query: str, target: Any, **options: Any) -> list[tuple[Any, ...]]:
    return headwater.sql(query, target, **options).fetchall()


@pytest.fixture(scope="module")
def parser() -> syntax.Parser:
    views = {"v": "CREATE VIEW v AS SELECT * FROM t WHERE __offset > 3;"}
    return syntax.Parser(duckdb.connect(), views, {"m"}, finds_scalars=True)


def summary(need: Need) -> str:
    """Returns the columns, the columns with conditions, and the kind of limit."""
    columns = "*" if need.uses_all else " ".join(sorted(need.columns))
    filters = " or ".join(" ".join(each.name for each in part if each.name) or "all" for part in need.filters)
    limit = "" if need.limit is None else "".join(need.limit.largest or "first")
    limit += "" if need.purpose is Purpose.READ else need.purpose.name.lower()
    return f"{columns}; {filters}; {limit}".strip("; ")


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ("SELECT count(*) AS n FROM t ORDER BY n", "all"),
        ("SELECT a.lower() FROM (FROM t) WHERE __offset < 5", "__offset a; __offset"),
        ("WITH w AS (SELECT a, __key AS k FROM t) SELECT a FROM w WHERE k = 'x'", "__key a; __key"),
        ("SELECT a FROM v WHERE __partition = 1", "__offset __partition a; __offset __partition"),
        ("SELECT 1 FROM t JOIN t u ON true WHERE t.__offset < 5", "__offset t; __offset or all"),
        ("SELECT 1 FROM u WHERE EXISTS (FROM t WHERE a)", "a; a"),
        ("SELECT to_json(t) FROM t", "*; all"),
        ("FROM (FROM t LIMIT 5) WHERE __offset > 2", "*; all; first"),
        ("FROM t WHERE a > 1 LIMIT 5", "*; a; first"),
        ("SELECT count(*) FROM (FROM t WHERE a > 1 LIMIT 5)", "a; a"),
        ("SELECT sum(a) FROM t LIMIT 5", "a; all"),
        ("SELECT current_date, count(*) FROM t LIMIT 1", "current_date; all"),
        ("SELECT decode(__key), a FROM t LIMIT 5", "__key a; all; first"),
        ("SELECT a + 1 FROM t ORDER BY __timestamp DESC LIMIT ?", "__timestamp a; all; __timestamp"),
        ("SELECT *, a AS __timestamp FROM t ORDER BY __timestamp DESC LIMIT 5", "*; all; a"),
        ("FROM t ORDER BY __timestamp LIMIT 5", "*; all"),
        ("SELECT a, __timestamp FROM t ORDER BY 2 DESC LIMIT 5", "__timestamp a; all; __timestamp"),
        ("SELECT *, __timestamp FROM t ORDER BY 2 DESC LIMIT 5", "*; all"),
        ("SELECT __timestamp AS a FROM t ORDER BY a DESC LIMIT 5", "__timestamp; all; __timestamp"),
        ("SELECT a + 1, nullif(lower(b), '') FROM t LIMIT 5", "a b; all; first"),
        ("SELECT * REPLACE (a + 1 AS a) FROM t LIMIT 5", "*; all; first"),
        ("SELECT 1 + geomean(a) FROM t LIMIT 5", "a; all"),
        ("SELECT json_group_array(a) FROM t LIMIT 5", "a; all"),
        ("SELECT unknown(a) FROM t LIMIT 5", "a; all"),
        ("FROM u UNION ALL FROM t LIMIT 5", "*; all; first"),
        ("FROM (FROM u UNION ALL BY NAME FROM t) LIMIT 5", "*; all; first"),
        ("FROM (FROM u UNION ALL FROM t) WHERE a LIMIT 5", "*; all"),
        ("FROM u UNION ALL FROM t WHERE a LIMIT 5", "*; a"),
        ("FROM u UNION ALL FROM t ORDER BY a LIMIT 5", "*; all"),
        ("FROM (FROM u UNION ALL FROM t) ORDER BY __timestamp DESC LIMIT 5", "*; all"),
        ("FROM u UNION FROM t LIMIT 5", "*; all"),
        ("FROM u EXCEPT ALL FROM t LIMIT 5", "*; all"),
        ("DESCRIBE t", "*; all; describe"),
        ("SHOW t", "*; all; describe"),
        ("CREATE VIEW w AS FROM t", "*; all; define"),
        ("CREATE TABLE view AS FROM t", "*; all"),
        ("COPY (SELECT a FROM t WHERE __offset < 5) TO 'file'", "__offset a; __offset"),
        ("INSERT INTO x (a) SELECT a FROM t LIMIT 5", "a; all; first"),
        ("FROM t WHERE __offset < random()", "*; all"),
        ("WITH w AS (FROM t WHERE __offset < 5) FROM w, w v", "*; __offset"),
        ("WITH w AS (FROM t ORDER BY __timestamp DESC LIMIT 5) FROM w, w v", "*; all; __timestamp"),
        ("FROM (FROM t WHERE __offset < 9 LIMIT 5), (FROM t LIMIT 5)", "*; __offset or all"),
        # These can read the topic a second time, in a way that the syntax does not show.
        ("SELECT m() FROM t LIMIT 5", None),
        ("FROM t, query('FROM t') WHERE t.__offset < 5", None),
        ("CREATE TABLE x AS TABLE t UNION FROM t WHERE __offset < 5", None),
        ("WITH a AS (FROM u), u AS (FROM t) FROM a, t WHERE t.__offset < 5", None),
        ("FROM t WHERE __offset < 5 USING SAMPLE 10", None),
    ],
)
def test_what_a_statement_needs(parser: syntax.Parser, statement: str, expected: str | None) -> None:
    query = parser.parse(statement)
    assert (query and summary(plan(query)["t"])) == expected


def test_the_volatile_functions_are_known() -> None:
    found = duckdb.connect().sql("SELECT function_name FROM duckdb_functions() WHERE stability = 'VOLATILE'")
    assert {name for (name,) in found.fetchall()} <= syntax.VOLATILE


@pytest.fixture(scope="module")
def events(broker: headwater.Broker) -> str:
    """Has times out of order and with ties, and records without a key. All records have the same types."""
    draw = random.Random(1)
    headwater.Admin(broker).create_topic("events", partitions=3, topic_config={"retention.ms": -1})
    with headwater.Producer(broker) as producer:
        for n in range(RECORDS):
            value = json.dumps({"n": n % 9, "x": n + 0.5, "s": {"a": n % 4}, "list": [1] * (1 + n % 2), "key": n % 3})
            key = draw.choice([None, *(f"k{at}" for at in range(12))])
            time = BEGIN_MS + n // 2 + draw.randint(-20, 20)
            producer.produce("events", value, key=key, partition=draw.randrange(3), timestamp=time)
    return "events"


def random_condition(draw: random.Random, table: str = "", depth: int = 2) -> str:
    if depth and draw.random() < 0.5:
        one = random_condition(draw, table, depth - 1)
        other = random_condition(draw, table, depth - 1)
        return draw.choice([f"{one} AND {other}"] * 4 + [f"({one} OR {other})", f"NOT ({one})"])

    def constant(column: str) -> str:
        if column == "__timestamp":
            time = f"2024-01-01 00:00:00.{draw.randrange(130):03}{draw.choice(['', '5'])}"
            return draw.choice([f"'{time}'", f"TIMESTAMP '{time}'", f"'{time}+01'::timestamptz + INTERVAL 1 HOUR"])
        if "__key" in column:
            return f"'k{draw.randrange(13)}'"
        number = draw.randint(-1, {"__offset": 90, "__partition": 3}.get(column, 8))
        return draw.choice([f"{number}"] * 4 + [f"{number}.5", f"'{number}.5'", f"{number}e0", f"{number} + 1", "NULL"])

    name = draw.choice(["__partition", "__offset", "__timestamp", "__key", "lower(__key)", "n", "key"])
    column = name.replace("__key", f"{table}__key") if "__key" in name else table + name
    one = constant(name)
    other = constant(name)
    sign = draw.choice(["=", "=", "<", "<=", ">", ">=", "<>"])
    return draw.choice(
        [
            *[f"{column} {sign} {one}"] * 3,
            f"{one} {sign} {column}",
            f"{column} {draw.choice(['', '', 'NOT'])} BETWEEN {one} AND {other}",
            f"{column} {draw.choice(['', '', 'NOT'])} IN ({one}, {other})",
            f"{column} IS {draw.choice(['', 'NOT'])} NULL",
            f"{column}::text LIKE '%1%'",
        ]
    )


def random_rows(draw: random.Random, depth: int) -> str:
    """Returns a query with the columns of the topic, whose result does not depend on chance."""
    if not depth:
        return "events"
    inner = random_rows(draw, depth - 1)
    where = f"WHERE {random_condition(draw)}" * (draw.random() < 0.6)
    limit = f"LIMIT {draw.randrange(30)}" + f" OFFSET {draw.randrange(9)}" * (draw.random() < 0.3)
    rest = "n, x, s, list, key, __key, __timestamp"
    return draw.choice(
        [
            *[f"(FROM {inner} {where})"] * 2,
            f"(FROM {inner} a {where})",
            f"(WITH events AS (FROM {inner} {where}) SELECT b.* FROM events b)",
            f"(SELECT {rest}, __offset, __partition FROM {inner} {where})",
            f"(SELECT {rest}, __offset AS __partition, __partition AS __offset FROM {inner} {where})",
            f"(SELECT * REPLACE (80 - __offset AS __offset) FROM {inner} {where})",
            f"(SELECT * EXCLUDE (__offset), x::int AS __offset FROM {inner} {where})",
            f"(SELECT * EXCLUDE (n), count(*) OVER () % 9 AS n FROM {inner} {where})",
            f"(FROM {inner} {where} QUALIFY x = max(x) OVER (PARTITION BY n, key))",
            f"(SELECT DISTINCT ON (n) * FROM {inner} {where} ORDER BY n, x)",
            *[f"(FROM {inner} {where} {NEWEST}, x {limit})"] * 2,
            f"(FROM {inner} {where} ORDER BY x DESC {limit})",
            f"(FROM {inner} {where} {limit})" if depth == 1 else inner,
        ]
    )


def random_query(draw: random.Random) -> str:
    one, other = (random_rows(draw, draw.randrange(3)) for _ in range(2))
    where = f"WHERE {random_condition(draw)}" * (draw.random() < 0.8)
    limit = f"LIMIT {draw.randrange(20)}"
    columns = ", ".join(draw.sample(["__key", "n", "s.a", "x", "__partition", "__offset", "__timestamp"], 2))
    join = draw.choice(["", "LEFT", "RIGHT", "FULL"])
    both = f"{random_condition(draw, 'a.', 1)} AND {random_condition(draw, 'b.', 1)}"
    return draw.choice(
        [
            *[f"SELECT {columns} FROM {one} {where}"] * 2,
            f"SELECT count(*) FROM {one} {where}",
            f"SELECT {columns}, count(*), sum(x) FROM {one} {where} GROUP BY ALL",
            *[f"SELECT {columns} FROM {one} {where} {NEWEST}, x {limit}"] * 2,
            f"SELECT x, unnest(list[2:]) FROM {one} {where} {NEWEST}, x {limit}",
            f"SELECT {columns} FROM events {where} {limit}",
            f"SELECT x + 1, lower(__key) FROM events {where} {limit}",
            f"SELECT __timestamp, x FROM {one} {where} ORDER BY 1 DESC, 2 {limit}",
            f"SELECT {columns} FROM {one} {where} ORDER BY __offset DESC, x {limit}",
            f"SELECT count(*) FROM (SELECT x FROM events {where} UNION ALL SELECT n FROM {other} {limit})",
            f"SELECT sum(x) FROM {one} {where} {limit}",
            f"SELECT a.x, b.x FROM {one} a {join} JOIN {other} b ON a.x = b.x + 1 WHERE {both}",
            f"SELECT a.x, b.x FROM {one} a ASOF JOIN {other} b ON a.x > b.x WHERE {both}",
            f"SELECT x FROM {one} a ANTI JOIN {other} b ON a.x = b.x + 1 {where}",
            f"SELECT x FROM {one} WHERE n IN (SELECT s.a FROM {other} {where})",
            f"SELECT x FROM {one} {where} EXCEPT ALL SELECT x FROM {other}",
            f"CREATE OR REPLACE VIEW v AS FROM {one}; SELECT {columns} FROM v {where}",
            f"CREATE OR REPLACE TABLE c AS SELECT {columns} FROM {one} {where}; FROM c",
        ]
    )


@pytest.mark.long
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("count", [25, pytest.param(1500, marks=pytest.mark.slow)])
def test_random_queries_with_and_without_a_plan(broker: Any, events: str, monkeypatch: Any, count: int) -> None:
    draw = random.Random(count)
    show = executor.Executor._show
    shown = list[int]()
    monkeypatch.setattr(executor.Executor, "_show", lambda *each: shown.append(each[2].count()) or show(*each))
    # A search with conditions must sometimes find too few rows.
    monkeypatch.setattr(planner, "SEARCHED_MIN", 5)
    monkeypatch.setattr(planner, "SEARCHED_FACTOR", 4)
    connection = Session(broker, {}, [], ReadOptions())

    def answer(script: str, make_plan: Any) -> Counter[str]:
        monkeypatch.setattr(session, "plan", make_plan)
        *_, result = map(connection.run, script.split("; "))
        return Counter(map(repr, result.fetchall()))

    narrowed = 0
    for _ in range(count):
        query = random_query(draw)
        expected = answer(query, lambda _: {})
        assert shown[-1] == RECORDS
        assert answer(query, plan) == expected, query
        narrowed += shown[-1] < RECORDS
    assert narrowed > count / 5


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:no type holds")
def test_a_small_topic_has_the_same_types_in_every_query(broker: Any, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        for n in range(200):
            value = {"price": 0.5, "zip": "K1A", "rare": 1} if n == 150 else {"zip": n % 20, "price": 1}
            producer.produce(topic, json.dumps(value), key="b" if n == 150 else "a", partition=n // 150)
    whole = headwater.sql(f'FROM "{topic}"', broker, include_metadata=True)
    for rest in [
        "WHERE __offset < 100 AND __offset > 0",
        "WHERE __partition = 0",
        "WHERE __key = 'a'",
        "WHERE __key::text LIKE 'a%'",
        "WHERE __offset > 1000",
        "WHERE __partition = 0 LIMIT 1",
        "ORDER BY __offset DESC LIMIT 1",
    ]:
        part = headwater.sql(f'FROM "{topic}" {rest}', broker, include_metadata=True)
        assert (part.columns, part.types) == (whole.columns, whole.types), rest
    query = f"SELECT max(zip), count(*) FILTER (zip > '5') FROM \"{topic}\" WHERE __partition = 0 AND"
    assert rows(f"{query} __offset < 100", broker) == rows(f"{query} NOT (__offset >= 100)", broker) == [("9", 20)]


@pytest.mark.filterwarnings("ignore:no type holds")
@pytest.mark.parametrize("rest", ["WHERE __offset BETWEEN 1000 AND 1009", "WHERE __offset >= 1000 LIMIT 1"])
def test_a_large_topic_has_the_types_of_the_selection_and_a_sample(broker: Any, topic: str, rest: str) -> None:
    usual = [json.dumps({"zip": 1, "text": "x" * 10_000})] * 1000
    with headwater.Producer(broker) as producer:
        values = ['{"zip": "K1A"}', *usual[1:], '{"selected": 1}', *usual, '{"unseen": 1}', *usual]
        producer.produce_many(topic, values, partition=0)
    result = headwater.sql(f'FROM "{topic}" {rest}', broker)
    types = dict(zip(result.columns, map(str, result.types), strict=True))
    assert (types["zip"], types["selected"], types.get("unseen")) == ("VARCHAR", "BIGINT", None)


@pytest.mark.parametrize(
    ("condition", "options"),
    [
        ("__key IN ('7', '8')", {}),
        ("__key = ?", {"params": ["7"]}),
        ("decode(__key) = ?", {"params": ["7"], "key_format": "bytes"}),
        ("__key = ?", {"params": [b"7"], "key_format": "bytes"}),
        ("__key = '7'", {"key_format": "string"}),
        ("__key % 7 = 0", {"key_format": "json"}),
        ("__key::text LIKE '7%'", {}),
        ("__key::text LIKE '7%'", {"value_schema": "n long"}),
    ],
)
def test_a_record_with_another_key_is_not_parsed(broker: Any, topic: str, condition: str, options: Any) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce(topic, "{broken", key="1")
        producer.produce(topic, '{"n": 5}', key="7")
    query = f'SELECT sum(n) FROM "{topic}" WHERE {condition}'
    assert rows(query, broker, value_format="json", bad_rows="fail", **options) == [(5,)]


@pytest.mark.parametrize(
    ("envelope", "key_format", "path"), [("connect", "json", "__key.id"), ("none", "auto", "__key.payload.id")]
)
def test_keys_have_their_envelope_without_values(
    broker: Any, topic: str, envelope: str, key_format: str, path: str
) -> None:
    schema = {"type": "struct", "fields": [{"field": "id", "type": "int32"}]}
    with headwater.Producer(broker) as producer:
        for n, value in enumerate(['{"n": 5}', "{broken"]):
            producer.produce(topic, value, key=json.dumps({"schema": schema, "payload": {"id": n}}))
    options: Any = {"value_format": "json", "key_format": key_format, "envelope": envelope}
    with_values = rows(f'SELECT __key FROM "{topic}" WHERE n = 5', broker, bad_rows="column", **options)
    assert with_values[0] in rows(f'SELECT __key FROM "{topic}"', broker, **options)
    assert rows(f'SELECT n FROM "{topic}" WHERE {path} = 0', broker, bad_rows="fail", **options) == [(5,)]


def test_a_field_that_the_selected_records_lack_is_not_that_of_an_outer_query(
    broker: Any, topic: str, monkeypatch: Any
) -> None:
    with headwater.Producer(broker) as producer:
        # The sample lacks the field `id`.
        others = [json.dumps({"text": "x" * 10_000})] * 1000
        values = [*others, '{"n": 1}', '{"id": 7}', *others]
        producer.produce_many(topic, values, ["a" if value == '{"n": 1}' else "b" for value in values], partition=0)
    selected = f"\"{topic}\" WHERE __key = 'a'"
    for rest in [
        f"WHERE id IN (SELECT id FROM {selected})",
        f"WHERE EXISTS (FROM (FROM {selected}) WHERE id = users.id)",
        f"WHERE id IN (SELECT id FROM range(1), {selected})",
        f"WHERE id IN (SELECT id FROM (FROM range(1), {selected}))",
        f"JOIN (SELECT id, count(*) FROM {selected} GROUP BY ALL) e ON users.id = e.id",
    ]:
        assert rows(f"SELECT count(*) FROM (VALUES (7)) users(id) {rest}", broker) == [(0,)]
    # Other names do not widen the read.
    query = f"SELECT *, list_transform([n], lambda x: x) AS y, current_date FROM {selected}"
    monkeypatch.delattr(reader.Reader, "_infer_all")
    assert len(rows(f"FROM ({query}) w WHERE y = [1] AND w IS NOT NULL", broker)) == 1


def test_selected_keys_keep_the_type_with_which_they_were_selected(broker: Any, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        for n, key in enumerate(["2024-01-01", "abc"]):
            producer.produce(topic, json.dumps({"n": n}), key=json.dumps(key))
    query = f"SELECT n FROM \"{topic}\" WHERE __key < '2024-01-01 12:00'"
    assert rows(query, broker, key_format="json") == [(0,)]


def test_the_bounds_have_the_clock_of_the_statement(broker: Any, topic: str, monkeypatch: Any) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce(topic, '{"n": 1}', timestamp=BEGIN_MS)
    where = executor.Bounds.where
    bounds = []
    monkeypatch.setattr(
        executor.Bounds, "where", lambda *each, **more: bounds.append(where(*each, **more)) or bounds[-1]
    )
    [(now,)] = rows(f'SELECT epoch_us(now()) // 1000 FROM "{topic}" WHERE __timestamp <= now()', broker)
    assert [each.times for each in bounds] == [(None, now + 1)]


@pytest.fixture(scope="module")
def two_sizes(distant: Any) -> list[str]:
    """Two topics with a record of 10 kB every minute, of which the second is ten times as long.

    Whole batches are fetched, so both topics begin and end with the same batches, whatever the timing.
    """
    topics = [uuid.uuid4().hex, uuid.uuid4().hex]
    with headwater.Producer(
        distant[0], compression_type="none", batch_size=100_000, headwater_batch_size_max=100_000, linger_ms=30_000
    ) as producer:
        for topic, count in zip(topics, (2000, 20_000), strict=True):
            headwater.Admin(distant[0]).create_topic(topic, partitions=2, topic_config={"retention.ms": -1})
            for n in range(count):
                usual = {"n": n % 10, "s": "http", "sent": BEGIN_MS, "text": "x" * 10_000}
                odd = {"rare": 1, "s": {"port": 80}, "user": "Ann"}
                value = json.dumps(usual | odd if n == count // 2 else usual)
                producer.produce(topic, value, partition=n % 2, timestamp=BEGIN_MS + n * 60_000)
                if n % 500 == 499:
                    producer.flush()
    return topics


@pytest.mark.long
@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("SELECT column_type FROM (DESCRIBE T) WHERE column_name = 'n'", ["BIGINT"]),
        ("SELECT n FROM (FROM T) LIMIT 3", [0, 2, 4]),
        ("SELECT n + 1 FROM T LIMIT 3", [1, 3, 5]),
        ("SELECT n FROM T UNION ALL SELECT n FROM T LIMIT 2", [0, 2]),
        ("SELECT n FROM T WHERE n = 4 LIMIT 1", [4]),
        ("SELECT n FROM T ORDER BY __offset DESC, __partition LIMIT 3", [8, 9, 6]),
        ("SELECT n FROM T ORDER BY __timestamp DESC LIMIT 3", [9, 8, 7]),
        ("SELECT sum(n) FROM T WHERE __timestamp >= '2024-01-01 05:00' AND __timestamp < '2024-01-01 06:00'", [270]),
    ],
    ids=["describe", "first", "computed", "union", "search", "last", "newest", "hour"],
)
def test_a_small_question_fetches_no_more_from_a_larger_topic(
    distant: Any, two_sizes: list[str], monkeypatch: Any, query: str, expected: list[Any]
) -> None:
    monkeypatch.setattr(planner, "SEARCHED_MIN", 10)
    relay = distant[1]
    fetched = []
    for topic in two_sizes:
        relay.reset()
        found = rows(query.replace(" T", f' "{topic}"'), relay.address, grace="5m")
        assert [value for (value,) in found] == expected
        fetched.append(relay.received_bytes)
    assert fetched[1] <= 1.5 * fetched[0]
    assert fetched[1] < 10_000_000


@pytest.mark.long
@pytest.mark.parametrize(
    ("query", "message"),
    [
        ("SELECT hour(sent) FROM T LIMIT 2", "sent timestamp"),
        ("SELECT lowr(text) FROM T LIMIT 2", "lowr does not exist"),
        ("SELECT n, count(*) FROM T", "must appear in the GROUP BY"),
        ("SELECT __partition, count(*) FROM T", "must appear in the GROUP BY"),
        ("SELECT max(n) FROM T JOIN missing USING (n)", "missing does not exist"),
        ("SELECT lowr(text) FROM current_state('NAME')", "lowr does not exist"),
    ],
    ids=range(6),
)
def test_a_mistake_does_not_read_the_topic(
    distant: Any, two_sizes: list[str], monkeypatch: Any, query: str, message: str
) -> None:
    monkeypatch.setattr(planner, "SEARCHED_MIN", 10)
    relay = distant[1]
    topic = two_sizes[1]
    relay.reset()
    with pytest.raises(QueryError, match=message):
        rows(query.replace("FROM T", f'FROM "{topic}"').replace("NAME", topic), relay.address)
    # The topic has 200 MB.
    assert relay.received_bytes < 40_000_000


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:no type holds")
@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("SELECT rare FROM T LIMIT 2", [None, None]),
        ("SELECT rare FROM T WHERE rare IS NOT NULL LIMIT 2", [1]),
        ("SELECT rare FROM T ORDER BY __timestamp DESC LIMIT 1", [None]),
        ("SELECT max(rare) FROM T WHERE __offset < 5", [None]),
        ("SELECT column_type FROM (DESCRIBE SELECT rare FROM T)", ["BIGINT"]),
        ("CREATE VIEW v AS SELECT rare FROM T; SELECT max(rare) FROM v", [1]),
        ("SELECT user FROM T LIMIT 1", [None]),
        ("SELECT count(*) FROM T WHERE (s->>'$') = 'http' AND __offset BETWEEN 1 AND 2", [4]),
        ("SELECT s.port::int FROM T LIMIT 1", [None]),
    ],
    ids=range(9),
)
def test_a_query_does_not_fail_for_lack_of_other_records(
    distant: Any, two_sizes: list[str], capsys: Any, monkeypatch: Any, *, query: str, expected: list[Any]
) -> None:
    monkeypatch.setattr(planner, "SEARCHED_MIN", 10)
    found = rows(query.replace("FROM T", f'FROM "{two_sizes[0]}"'), distant[0])
    assert [value for (value,) in found] == expected
    assert capsys.readouterr().err.count("reading all records of") == 1


def test_a_statement_runs_after_its_check_with_a_sample(broker: headwater.Broker, topic: str) -> None:
    count = 3 * reader.CHECKED_OFFSETS_MIN
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, ({"n": n, "is_odd": n % 2 == 1, "text": "x" * 600} for n in range(count)))
    query = f'SELECT is_odd, count(n) FROM "{topic}" GROUP BY ALL ORDER BY ALL'
    assert rows(query, broker) == [(False, count // 2), (True, count // 2)]


def test_a_misspelled_field_is_reported_before_and_after_the_read(
    distant: Any, two_sizes: list[str], capsys: Any, recwarn: Any
) -> None:
    with pytest.raises(QueryError, match='Candidate bindings: "text"'):
        rows(f'SELECT txt FROM "{two_sizes[0]}" LIMIT 2', distant[0])
    assert 'a sample gives: Binder Error: Referenced column "txt"' in capsys.readouterr().err


@pytest.mark.filterwarnings("ignore:no type holds")
def test_a_look_says_how_to_get_all_fields(distant: Any, two_sizes: list[str], capsys: Any) -> None:
    broker = distant[0]
    table = f'"{two_sizes[0]}"'
    for query in (f"FROM {table} LIMIT 3", f"FROM (FROM {table}) LIMIT 3"):
        shown_notes.clear()
        assert "rare" not in headwater.sql(query, broker).columns
        assert f"`SUMMARIZE {table}`" in capsys.readouterr().err
    assert "rare" in [name for name, *_ in rows(f"SUMMARIZE {table}", broker)]
    assert rows(f"SELECT n FROM {table} WHERE rare = 1 LIMIT 1", broker, value_schema="rare long, ...") == [(0,)]
    # The first records have only one of these rows.
    assert rows(f"SELECT n FROM {table} WHERE __offset % 1000 = 999 LIMIT 2", broker) == [(8,), (9,)]


@pytest.mark.filterwarnings("ignore:no type holds")
def test_a_computation_finds_a_field_that_the_sample_lacks(
    distant: Any, two_sizes: list[str], capsys: Any, monkeypatch: Any
) -> None:
    monkeypatch.setattr(reader, "CHECKED_OFFSETS_MIN", 0)
    broker = distant[0]
    table = f'"{two_sizes[0]}"'
    rows(f"CREATE VIEW v AS FROM {table}", broker)
    assert "sample" not in capsys.readouterr().err
    assert rows(f"CREATE VIEW v AS FROM {table}; SELECT sum(rare) FROM v WHERE n = ?", broker, params=[0]) == [(1,)]
    assert 'a sample gives: Binder Error: Referenced column "rare"' in capsys.readouterr().err


def test_a_sample_adds_the_fields_that_selected_records_lack(broker: Any, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce(topic, '{"first": 1}', partition=0)
        producer.produce_many(topic, [json.dumps({"text": "x" * 10_000})] * 3000, partition=0)
        producer.produce(topic, '{"middle": 2}', partition=0)
        producer.produce_many(topic, [json.dumps({"text": "x" * 10_000})] * 1000, partition=0)
    assert rows(f'SELECT first, middle FROM "{topic}" WHERE __offset = 3001', broker) == [(None, 2)]


def test_a_search_keeps_the_fields_that_it_has_added(broker: Any, topic: str, monkeypatch: Any) -> None:
    monkeypatch.setattr(planner, "SEARCHED_MIN", 2)
    with headwater.Producer(broker) as producer:
        producer.produce(topic, '{"rare": 1}', partition=1)
        for n in range(5):
            producer.produce(topic, json.dumps({"n": n}), partition=0, timestamp=BEGIN_MS + n)
    assert rows(f'SELECT n, rare FROM "{topic}" WHERE __partition = 0 AND n = 0 {NEWEST} LIMIT 1', broker) == [
        (0, None)
    ]


def test_a_constant_that_gives_no_bound_is_still_compared(broker: Any, events: str) -> None:
    query = "SELECT count(n) FROM events WHERE __offset = '5'::text AND __timestamp < now()"
    assert rows(query, broker) == [(3,)]


def test_a_chain_of_ctes_that_are_each_used_twice_is_planned_once(parser: syntax.Parser) -> None:
    steps = [f"s{at + 1} AS (FROM s{at} WHERE v >= (SELECT min(v) FROM s{at}))" for at in range(50)]
    query = parser.parse(f"WITH s0 AS (FROM t), {', '.join(steps)} SELECT w FROM s50")
    assert plan(query)["t"].columns == {"v", "w"}


def test_a_chain_of_ctes_that_is_too_deep_for_the_planner_still_runs(broker: Any, events: str) -> None:
    steps = ", ".join(f"s{at + 1} AS (FROM s{at})" for at in range(400))
    query = f"WITH s0 AS (FROM events), {steps} SELECT count(n) FROM s400"
    assert rows(query, broker) == rows("SELECT count(n) FROM events", broker)
