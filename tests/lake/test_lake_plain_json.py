"""Plain JSON in tables that grow: stored values stay, and a value that does not fit makes a bad row."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from datetime import date, datetime
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any

import duckdb
import headwater
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from support.lakes import Lake

pytestmark = pytest.mark.strict_warnings

TIME = "2024-05-01T23:30:00-05:00"
# A stored value, and a later one that does not fit its column.
MISFITS = {
    "text": (7, "n/a"),
    "digits": (7, "8"),
    "boolean": (True, "true"),
    "object": ("a", {"b": 1}),
    "scalar": ({"b": 1}, 5),
    "single": ([1], 1),
    "element": ([1], [2, "x"]),
    "blank": (TIME, " "),
    "local": (TIME, "2024-05-01T10:00"),
    "seconds": (TIME, 1714550400),
    "days": ("2024-05-01", 19844),
    "huge": (0.5, 10**40 + 1),
}


def test_a_table_with_the_reasons_of_bad_rows_also_has_their_records(directory: Lake) -> None:
    directory.send([{"code": 7}, {"code": "n/a"}])
    directory.export(
        value_schema="n long, code long", bad_rows="column", columns=["n", "__value", "code", "__value_error"]
    )
    assert b"n/a" in directory.column("__value_raw")[1]


@pytest.mark.long
def test_a_value_that_does_not_fit_leaves_its_column_alone(local: Lake) -> None:
    old, new = ({name: pair[at] for name, pair in MISFITS.items()} for at in (0, 1))
    local.send([old | {"nested": old, "price": 7}])
    local.export()
    before = local.scan()
    kept = list(map(Path.read_bytes, Path(local.to).rglob("part-*.parquet")))
    local.send([new | {"nested": new | {"added": 1}, "price": 8}, {"price": 9}])
    with pytest.warns(RuntimeWarning, match="do not fit the columns .* are null"):
        with_tail = local.scan(bad_rows="column")
    with pytest.warns(RuntimeWarning, match="(?s)do not fit the table's columns: 1; .*`boolean`.*retype"):
        assert local.export(bad_rows="column").bad_rows == 1
    with pytest.warns(RuntimeWarning, match="do not fit the columns .* are null"):
        assert local.scan() == with_tail
    assert with_tail.select(list(old))[:1] == before.select(list(old))
    first, second, third = local.read().to_pylist()
    assert [second[name] for name in new] == [None] * len(new)
    assert (second["nested"], second["price"]) == (dict.fromkeys(new) | {"added": 1}, 8)
    assert json.loads(second["__value_raw"]).items() >= new.items()
    assert 'field `text`: expected long, got "n/a"' in second["__value_error"]
    assert (first["__value_raw"], third["__value_raw"]) == (None, None)
    if local.format != "parquet":
        files = list(map(Path.read_bytes, Path(local.to).rglob("part-*.parquet")))
        assert (len(files), {*kept} < {*files}) == (2, True)


@pytest.mark.filterwarnings("ignore:.*do not fit")
@pytest.mark.parametrize("commit_records", [1, 10])
def test_a_stray_value_does_not_keep_a_column_from_widening(directory: Lake, commit_records: int) -> None:
    directory.send([{"x": 7}])
    directory.export()
    directory.send({"x": x} for x in ("n/a", 7.5, [], 8))
    assert directory.export(commit_records=commit_records, bad_rows="column").bad_rows == 2
    assert directory.column("x") == [7, None, 7.5, None, 8]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*do not fit", "ignore:no type holds", "ignore:the table stores JSON")
@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ([2**63, 0.5], [2.0**63, 0.5]),
        ([2**53 + 1, 0.5], [2**53 + 1, Decimal("0.5")]),
        # A double prints these digits, but is another number.
        ([1152921504606847000, 0.5, 3], [1152921504606847000, None, 3]),
        (["a", 7, True], ["a", "7", "true"]),
        (["NaN", 7], ["NaN", "7"]),
        ([None, [], [None], [1.5]], [None, [], [None], [1.5]]),
        ([{}, "x", {"a": 1}], ["{}", "x", '{"a":1}']),
        (["2024-05-01", "2024-05-02 10:00"], [datetime(2024, 5, 1), datetime(2024, 5, 2, 10)]),
    ],
    ids=range(8),
)
def test_a_column_widens_without_a_loss(directory: Lake, values: list[Any], expected: list[Any]) -> None:
    for value in values:
        directory.send([{"x": value}])
        before = directory.scan() if directory.sent > 1 else None
        directory.export(bad_rows="column")
        assert before in (None, directory.scan())
    assert directory.column("x") == expected


def test_bad_rows_and_dead_letters_apply_to_values_that_do_not_fit(directory: Lake) -> None:
    directory.send([{"day": "2024-05-01"}])
    directory.export()
    directory.send([{"day": 7}, {"day": "2024-05-02"}])
    with pytest.raises(headwater.errors.CorruptRecordError, match="expected date, got 7"):
        directory.export(bad_rows="fail")
    done = directory.export(dead_letters=f"{directory.topic}-dead")
    assert (done.dead_letters, done.bad_rows) == (1, 0)
    assert directory.scan()["day"].to_pylist() == [date(2024, 5, 1), date(2024, 5, 2)]


@pytest.mark.filterwarnings("ignore:no type holds")
def test_only_the_columns_of_a_table_keep_their_types(directory: Lake) -> None:
    for other in (1, "x"):
        directory.send([{"other": other, "p": {"a": 1, "other": other}}])
        assert directory.export(columns=["n", "p.a"]).bad_rows == 0
    assert "__value_raw" not in directory.scan().column_names
    directory.send([{"other": "y"}])
    with pytest.warns(RuntimeWarning, match="earlier rows were exported without `other`"):
        directory.export(columns=["n", "p.a", "other"])
    assert directory.column("other") == [None, None, "y"]


@pytest.mark.parametrize("retype", [False, True])
def test_a_wider_schema_warns_of_the_nulls_in_earlier_rows(directory: Lake, retype: bool) -> None:
    directory.send([{"other": 1}])
    directory.export(value_schema="n long")
    directory.send([{"other": 2}])
    with pytest.warns(RuntimeWarning, match="earlier rows were exported without `other`") as caught:
        directory.export(value_schema="n long, other long", retype=retype)
    assert (len(caught), directory.column("other")) == (1, [None, 2])


def test_a_field_without_a_name_keeps_its_values(local: Lake) -> None:
    local.send([{"": 1, "p": {"": 2}}])
    local.export()
    assert local.scan().select(["", "p"]).to_pylist() == [{"": 1, "p": {"": 2}}]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:Iceberg scan planning")
@pytest.mark.parametrize("runs", [[[0, 1]], [[0], [1]], [[1], [0]]], ids=["together", "dotted first", "nested first"])
def test_iceberg_takes_a_dotted_name_beside_the_same_path(new_lake: Callable[..., Lake], runs: list[list[int]]) -> None:
    table = new_lake("iceberg")
    values = [{"log.level": "dotted"}, {"log": {"level": "nested"}}]
    with pytest.warns(RuntimeWarning, match="`log.level` is `log.level_2`"):  # noqa: PT031
        for run in runs:
            table.send(values[at] for at in run)
            table.export()
    table.send([values[0] | values[1]])
    table.export()
    assert table.scan().select(["log.level", "log"]).to_pylist()[2] == values[0] | values[1]
    stored = table.read().flatten().to_pylist()[2]
    assert {stored["log.level"], stored["log.level_2"]} == {"dotted", "nested"}


@pytest.mark.long
def test_a_struct_stays_a_struct(local: Lake) -> None:
    local.send([{"cart": {"a": 1}}])
    local.export()
    local.send({"cart": {f"k{n}": n}, "new": {f"k{n}": n}} for n in range(20))
    local.export()
    rows = local.scan()
    assert (rows["cart"][0]["a"].as_py(), rows["cart"][20]["k19"].as_py()) == (1, 19)
    assert pa.types.is_map(rows["new"].type)


def test_fields_beyond_the_limit_do_not_fit(directory: Lake) -> None:
    directory.send([{"a": 1}])
    directory.export()
    directory.send([{"a": 2} | {f"k{n}": n for n in range(5000)}, {"a": 3}])
    with pytest.warns(RuntimeWarning, match="do not fit the table's columns: 1;"):
        directory.export(bad_rows="column")
    assert directory.column("a") == [1, 2, 3]


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:no type holds", "ignore:the earlier rows")
def test_keys_that_are_data_at_the_top_level(directory: Lake) -> None:
    def keys(first: int, end: int) -> dict[str, int]:
        return {f"user{n}": n for n in range(first, end)}

    directory.send([{"code": 404}])
    directory.export(bad_rows="column")
    directory.send([keys(0, 1100)])
    with pytest.warns(RuntimeWarning, match="if their keys are data"):
        directory.export()
    directory.send([keys(1100, 4200), {"code": "timeout"}])
    for retype in (False, True):
        with pytest.warns(RuntimeWarning) as caught:
            directory.export(retype=retype, value_schema="code string, ..." if retype else None)
        assert any("fields beyond the limit of 4,096" in str(each.message) for each in caught)

    directory.send([keys(5000, 5001)])
    directory.export(value_schema="n long, code string", columns=["__fields", "__value"])
    rows = pq.read_table(directory.to, columns=["n", "code", "user7", "__value", "__value_raw"]).sort_by("n")
    assert rows["code"].to_pylist() == ["404", None, None, "timeout", None]
    assert rows["user7"][1].as_py() == 7
    assert json.loads(rows["__value_raw"][2].as_py())["user4199"] == 4199
    assert json.loads(rows["__value"][4].as_py()) == {"n": 4, "user5000": 5000}


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:Iceberg scan planning")
def test_an_empty_object_says_nothing_about_a_type(local: Lake) -> None:
    local.send([{"x": {}, "p": {"x": {}}, "list": [{}], "map": {}}, {}])
    local.export()
    local.send({"x": {"v": n}, "p": {"x": {"v": n}}, "list": [{"v": n}], "map": {f"k{n}": n}} for n in range(11))
    with_tail = local.scan()
    assert local.export().bad_rows == 0
    rows = local.read()
    query = "SELECT max(x.v), max(p.x.v), max(list[1].v), max(map['k10']), count(x) FROM rows"
    assert duckdb.sql(query).fetchall() == [(10, 10, 10, 10, 12)]
    assert (rows["x"][0].as_py(), local.scan()) == ({"v": None}, with_tail)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:no type holds", "ignore:Iceberg scan planning")
def test_mixed_values_compare_as_text(local: Lake) -> None:
    values = [{"b": 1}, 5, "x", [True], '"x"', "null"]
    texts = ['{"b":1}', "5", "x", "[true]", '"x"', "null"]
    local.send({"v": value, "p": {"a": value}, "list": [value]} for value in values[:2])
    with pytest.warns(RuntimeWarning, match="the table stores JSON as text") as caught:
        local.export()
    local.send({"v": value, "p": {"a": value}, "list": [value]} for value in values[2:])
    local.export(merge=True)
    for found in (local.read().to_pydict(), local.polars().sort("n").collect().to_dict()):
        assert list(found["v"]) == [p["a"] for p in found["p"]] == [items[0] for items in found["list"]] == texts
    assert list(map(json.loads, local.scan()["v"].to_pylist())) == values
    query = f"""SELECT count(p->>'$.a.b'), count(v.b), count(list[1].b) FROM "{local.topic}" """
    assert headwater.sql(query, local.target, lake=local.to).fetchall() == [(1, 1, 1)]
    hint = next(str(each.message) for each in caught if "DuckDB" in str(each.message))
    assert "a JSON path that starts at `p` cannot enter" in hint
    path = re.findall("`([^`]*)` in DuckDB", hint)[0].replace("FIELD", "p.a").replace("$.a", "$.b")
    query = f"SELECT count({path}), count(*) FILTER (v = 'x') FROM "
    assert duckdb.from_arrow(local.read()).query("rows", f"{query} rows").fetchall() == [(1, 1)]
    if local.format == "parquet":
        assert duckdb.sql(f"{query} '{local.to}/*/*.parquet'").fetchall() == [(1, 1)]
        assert (pd.read_parquet(local.to)["v"] == "x").sum() == 1


@pytest.mark.filterwarnings("ignore:no type holds", "ignore:the table stores JSON")
def test_a_string_that_looks_like_another_value_is_reported(directory: Lake) -> None:
    directory.send([{"v": "80"}, {"v": ["80"]}])
    with pytest.warns(RuntimeWarning, match="`v` becomes text, in which a string such as"):
        directory.export()
    assert directory.column("v") == ["80", '["80"]']
    directory.send([{"v": "x"}])
    directory.export(merge=True)
    with pytest.warns(RuntimeWarning, match="this scan returns it as that"):
        directory.scan()


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::RuntimeWarning")
@pytest.mark.parametrize(
    "runs",
    [[[[1], "x"], ["80"]], [[{}], ["true", [1]]], [["80"], [[1]]], [[[1]], ["[1]"]], [[{"a": [[1], "80"]}], [None]]],
    ids=["a later commit", "after empty objects", "stored text", "a repaired row", "nested"],
)
def test_such_a_string_is_reported_however_it_reaches_the_table(directory: Lake, runs: list[list[Any]]) -> None:
    for values in runs:
        directory.send([{"v": value} for value in values])
        directory.export(bad_rows="column")
    directory.export(retype=True, merge=True, value_schema="v variant, ...")
    with pytest.warns(RuntimeWarning, match="this scan returns it as that"):
        directory.scan()


@pytest.mark.filterwarnings("ignore:no type holds", "ignore:the table stores JSON")
def test_a_current_state_keeps_the_text_of_mixed_values(directory: Lake) -> None:
    for records in ({"a": "x", "b": [1], "c": '"x"'}, {"b": "y"}):
        with headwater.Producer(directory.target) as producer:
            for key, value in records.items():
                producer.produce(directory.topic, json.dumps({"n": key, "v": value}), key=key)
        directory.export(current_state=True)
    assert directory.column("v") == ["x", "y", '"x"']


@pytest.mark.filterwarnings("ignore:the table stores JSON")
def test_chosen_types_do_not_respell_stored_values(directory: Lake) -> None:
    directory.send([{"number": 7, "text": "a", "json": "a", "object": {"a": 1}}])
    types = {"n": "long", "number": "long", "text": "string", "json": "variant", "object": "struct<a: long>"}
    directory.export(value_schema=types)
    directory.send(1)
    changes = [("number", "string"), ("text", "variant"), ("json", "string"), ("object", "map<string, long>")]
    for name, kind in changes:
        with pytest.raises(headwater.errors.MisuseError, match=f"(?s)`{name}` cannot change.*retype"):
            directory.export(value_schema=types | {name: kind})


def random_value(draw: Random, depth: int) -> Any:
    if depth and draw.random() < 0.4:
        fields = {draw.choice("abc"): random_value(draw, depth - 1) for _ in range(draw.randrange(3))}
        return fields if draw.random() < 0.7 else list(fields.values())
    return draw.choice([None, None, 1, -7, 0.5, 2**63, True, "x", "null"])


def holds(cell: Any, kind: pa.DataType, value: Any, is_bad: bool) -> bool:
    """Returns whether a cell has this value. In a bad row, any part of it may be null."""
    if cell is None or value is None:
        return cell is None and (is_bad or value is None)
    if pa.types.is_struct(kind):
        has_fields = isinstance(value, dict) and value.keys() <= cell.keys()
        return has_fields and all(holds(cell[one.name], one.type, value.get(one.name), is_bad) for one in kind)
    if pa.types.is_map(kind):
        return cell == [] and value == {}
    if pa.types.is_list(kind):
        pairs = zip(cell, value, strict=True)
        return isinstance(value, list) and all(holds(one, kind.value_type, other, is_bad) for one, other in pairs)
    if kind == pa.json_() or (kind == pa.string() and not isinstance(value, str)):
        return json.loads(cell) == value
    return cell == value and isinstance(cell, bool) == isinstance(value, bool)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*do not fit", "ignore:no type holds", "ignore:the table stores JSON")
@pytest.mark.parametrize("seed", range(5))
def test_random_values_in_runs_of_random_sizes(directory: Lake, seed: int) -> None:
    draw = Random(seed)
    values = []
    bad_rows = 0
    for _ in range(8):
        values += (new := [{name: random_value(draw, 3) for name in "uvwxyz"} for _ in range(draw.randint(1, 3))])
        directory.send(new)
        bad_rows += directory.export(bad_rows="column").bad_rows
        table = directory.scan()
        for row, value in zip(table.to_pylist(), values, strict=True):
            raw = row.get("__value_raw")
            assert raw is None or json.loads(raw) == {"n": row["n"]} | value
            assert all(holds(row[name], table[name].type, value[name], bool(raw)) for name in value), (row, value)
    assert bad_rows == sum(raw is not None for raw in directory.column("__value_raw"))


def test_times_with_nanoseconds_are_times(local: Lake) -> None:
    # Go writes nanoseconds, and the year 1 for a time that is not set.
    texts = ["2024-05-01T09:00:00.123456789Z", "2024-05-01T15:00:00.999999999+02:00", "0001-01-01T00:00:00Z"]
    expected = list(map(datetime.fromisoformat, texts))
    local.send({"created": text} for text in texts)
    with pytest.warns(RuntimeWarning, match="`created` lose digits") as caught:
        local.export()
    assert (local.column("created"), len(caught)) == (expected, 1)
    local.send([{"created": texts[0]}])
    with pytest.warns(RuntimeWarning, match="`created` lose digits"):
        assert local.scan()["created"].to_pylist() == [*expected, expected[0]]
