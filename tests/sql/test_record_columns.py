"""A statement has the columns of the record that it names, and no condition changes their types."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any

import headwater
import pytest

pytestmark = pytest.mark.strict_warnings

NAMED = "__topic, __partition, __offset, __timestamp, __timestamp_type, __key, __headers, __tombstone"


@pytest.fixture(scope="module")
def plain(broker: headwater.Broker) -> str:
    with headwater.Producer(broker) as producer:
        for n in (1, 1, 2):
            producer.produce("plain", {"n": n}, partition=0)
    return "plain"


@pytest.mark.parametrize(
    ("query", "columns", "expected"),
    [
        ("SELECT DISTINCT * FROM plain ORDER BY n -- __offset", "n", [(1,), (2,)]),
        ("SELECT *, __offset FROM plain ORDER BY __offset DESC", "n __offset", [(2, 2), (1, 1), (1, 0)]),
        ("SELECT p.__offset, * FROM plain p LIMIT ?", "__offset n", [(0, 1)]),
        ("FROM plain WHERE __OFFSET > 1", "n __offset", [(2, 2)]),
        ("SELECT * EXCLUDE (__offset) FROM plain WHERE __offset > 1", "n", [(2,)]),
        ("SELECT *, n AS __key FROM plain LIMIT 1", "n __key", [(1, 1)]),
        ("FROM plain WHERE __offset > 1 UNION ALL FROM plain WHERE n = 2", "n __offset", [(2, 2)] * 2),
        ("SELECT max(__offset) AS m FROM (FROM plain UNION ALL FROM plain)", "m", [(2,)]),
        ("SELECT count(__key) AS m FROM plain WHERE __key IS NULL AND n = 1", "m", [(0,)]),
        ("CREATE VIEW v AS FROM plain; SELECT max(__offset) AS m FROM v", "m", [(2,)]),
        ("CREATE VIEW v AS SELECT n, __offset AS o FROM plain; FROM v WHERE n = 2", "n o", [(2, 2)]),
        ("CREATE VIEW v AS SELECT __offset FROM plain; FROM plain LIMIT 1", "n", [(1,)]),
        (
            "CREATE VIEW v AS FROM plain WHERE __offset = 2; CREATE MACRO m() AS TABLE FROM v; FROM m()",
            "n __offset",
            [(2, 2)],
        ),
        ("PREPARE p AS SELECT max(__offset) AS m FROM plain; EXECUTE p", "m", [(2,)]),
        ("FROM query('SELECT max(__offset) AS m FROM plain')", "m", [(2,)]),
    ],
    ids=range(15),
)
def test_a_statement_has_what_it_names(broker: Any, plain: str, query: str, columns: str, expected: Any) -> None:
    result = headwater.sql(query, broker, params=[1] if "?" in query else None)
    assert (result.columns, result.fetchall()) == (columns.split(), expected)


@pytest.mark.parametrize("fields", ["", "n, "])
def test_each_column_can_be_named(broker: Any, plain: str, fields: str) -> None:
    [row] = headwater.sql(f"SELECT {fields}{NAMED} FROM plain WHERE __offset = 2", broker).fetchall()
    assert (row[-8:-5], row[-3:]) == (("plain", 0, 2), (None, [], False))


@pytest.mark.parametrize("has_lake", [False, True])
@pytest.mark.parametrize("table", ['"{}"', "current_state('{}')"])
def test_every_source_has_them(broker: Any, topic: str, tmp_path: Path, table: str, *, has_lake: bool) -> None:
    for n in range(2):
        with headwater.Producer(broker) as producer:
            producer.produce(topic, {"n": n}, key=str(n), partition=0)
        if n == 0:
            headwater.export(topic, broker, tmp_path, progress=False)
    lake = tmp_path if has_lake else None
    source = table.format(topic)
    assert headwater.sql(f"FROM {source}", broker, lake=lake).columns == ["n", "__key"]
    query = f"SELECT *, __topic, __partition, __offset, __headers FROM {source} ORDER BY n"
    assert headwater.sql(query, broker, lake=lake).fetchall() == [(n, str(n), topic, 0, n, []) for n in range(2)]
    query = f"SELECT n FROM {source} WHERE __offset < 1 AND __timestamp <= now()"
    assert headwater.sql(query, broker, lake=lake).fetchall() == [(0,)]


def test_a_live_query_has_them(broker: Any, plain: str) -> None:
    assert "42" in str(headwater.watch_sql("SELECT 40 + max(__offset) + max(n * 0) FROM plain", broker))


@pytest.mark.parametrize("padding", [0, 10_000], ids=["small", "large"])
@pytest.mark.parametrize("columns", ["__key", "__key, n"])
@pytest.mark.parametrize("options", [{}, {"value_schema": "n long"}], ids=["inferred", "chosen"])
def test_a_condition_does_not_turn_bytes_into_text(
    broker: Any, topic: str, padding: int, columns: str, options: Any
) -> None:
    keys = [b"\xff", *[b"a"] * 1999]
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, [{"n": 1, "text": "x" * padding}] * len(keys), keys, partition=0)
    for rest in [
        "WHERE __key = 'a'",
        "WHERE __key > '' AND octet_length(__key) = 1 AND __offset = 5",
        "WHERE __offset > 0",
        "WHERE __offset > 0 LIMIT 1",
        "ORDER BY __offset DESC LIMIT 1",
    ]:
        assert headwater.sql(f'SELECT {columns} FROM "{topic}" {rest}', broker, **options).fetchall()[0][0] == b"a"
    assert headwater.sql(f"SELECT n FROM \"{topic}\" WHERE __key = '\\xFF'", broker, **options).fetchall() == [(1,)]


@pytest.mark.parametrize("key", ["Tromsø", "a\\x41"])
def test_a_text_key_is_found_and_written_as_it_is(broker: Any, topic: str, tmp_path: Path, key: str) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, [{"n": 1}, {"n": 2}], [key, "aA"])
    command = [sys.executable, "-m", "headwater", "sql", "-b", broker.bootstrap_servers, "--to", tmp_path / "rows.csv"]
    subprocess.run([*command, f"FROM \"{topic}\" WHERE __key = '{key}'"], check=True)
    assert (tmp_path / "rows.csv").read_text("utf-8") == f"n,__key\n1,{key}\n"
