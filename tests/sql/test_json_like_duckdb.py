"""Plain JSON gives the same table as DuckDB's `read_json`, except for the differences in docs/reference/types.md."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from contextlib import nullcontext
from datetime import datetime, timedelta
from pathlib import Path
from random import Random
from typing import Any

import duckdb
import headwater
import pytest

pytestmark = pytest.mark.strict_warnings

RECORDS = 300
IS_DUCKDB_1 = duckdb.__version__.startswith("1.")


def generator(draw: Random, depth: int) -> Callable[[], Any]:
    """Returns a function that draws the values of a field of a random type."""

    def time() -> datetime:
        return datetime.fromisoformat("1900-01-01") + timedelta(microseconds=draw.randrange(6 * 10**15))

    separator = draw.choice("T ")
    precision = draw.choice(["seconds", "milliseconds", "microseconds"])
    choices: list[Callable[[], Any]] = [
        lambda: draw.random() < 0.5,
        lambda: draw.randrange(-(2**63), 2**63) >> draw.randrange(64),
        lambda: draw.uniform(-1, 1) * 10 ** draw.randrange(-20, 20),
        lambda: 19.5 if draw.random() < 0.005 else 20,
        lambda: "x" + "".join(draw.choices('ab "\\\né🙂', k=draw.randrange(20))),
        lambda: str(time().date()),
        lambda: "unknown" if draw.random() < 0.005 else str(time().date()),
        lambda: time().isoformat(separator, precision),
        lambda: time().isoformat(separator, precision) + "Z",
        lambda: time().isoformat(separator, precision) + draw.choice(["+02:00", "-09:30"]),
    ]
    if depth and draw.random() < 0.5:
        one = generator(draw, depth - 1)
        other = generator(draw, depth - 1)
        number = draw.choice(choices[:3])
        choices = [
            lambda: [one() for _ in range(draw.randrange(4))],
            lambda: {"one": one()} | ({"other": other()} if draw.random() < 0.7 else {}),
            lambda: {f"sku{draw.randrange(1000)}": number() for _ in range(draw.randrange(4))},
        ]
    chosen = draw.choice(choices)
    return lambda: None if draw.random() < 0.1 else chosen()


def both(broker: Any, topic: str, file: Path, lines: list[str], query: str) -> tuple[Any, Any]:
    """Returns our result and that of DuckDB."""
    file.write_text("\n".join(lines), encoding="utf-8")
    with headwater.Producer(broker) as producer:
        for line in lines:
            producer.produce(topic, line, partition=0)
    connection = duckdb.connect().execute("SET TimeZone = 'UTC'")
    theirs = connection.sql(query.replace("TOPIC", f"read_json('{file}', sample_size=-1)"))
    return headwater.sql(query.replace("TOPIC", f'"{topic}"'), broker), theirs


@pytest.mark.long
@pytest.mark.parametrize("seed", range(20))
def test_generated_lines(broker: Any, topic: str, tmp_path: Path, seed: int) -> None:
    draw = Random(seed)
    fields = {name: generator(draw, 2) for name in "abcdef"}
    values = [{name: fields[name]() for name in draw.sample(list(fields), 5)} for _ in range(RECORDS)]
    lines = [json.dumps(value, ensure_ascii=draw.random() < 0.5) for value in values]
    ours, theirs = both(broker, topic, tmp_path / "lines.json", lines, f"SELECT {', '.join(fields)} FROM TOPIC")
    # DuckDB can leave times as text if another field has another form.
    pattern = re.sub(r"DATE|TIMESTAMP(\\ [A-Z]+)*", r"(\g<0>|VARCHAR)", re.escape(str(ours.types)))
    if IS_DUCKDB_1:
        # Its `read_json` can convert times to UTC and drop their zone.
        pattern = pattern.replace("ZONE|", "ZONE|TIMESTAMP|")
    assert re.fullmatch(pattern, str(theirs.types).replace("HUGEINT", "BIGINT"))
    texts = ", ".join(map("to_json({}::{})".format, fields, ours.types))
    assert ours.select(texts).fetchall() == theirs.select(texts).fetchall()


def tree(draw: Random, depth: int) -> Any:
    """Returns a value in which objects, arrays and single values meet at any level."""
    if depth and draw.random() < 0.9:
        fields = {name: tree(draw, depth - 1) for name in draw.sample("abc", draw.randint(1, 3))}
        return fields if draw.random() < 0.97 else list(fields.values())
    return draw.choice([None, 5, "x", '"quoted"', "{", True])


def paths(value: Any, prefix: str = "$") -> set[str]:
    """Returns the paths of the single values inside, without nulls."""
    if isinstance(value, dict):
        return {path for name, item in value.items() for path in paths(item, f"{prefix}.{name}")}
    if isinstance(value, list):
        return {path for at, item in enumerate(value) for path in paths(item, f"{prefix}[{at}]")}
    return set() if value is None else {prefix}


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:no type holds")
@pytest.mark.parametrize("seed", range(20))
def test_generated_paths(broker: Any, topic: str, tmp_path: Path, seed: int) -> None:
    draw = Random(seed)
    values = [{"a": tree(draw, 3), "b": tree(draw, 2)} for _ in range(draw.randint(2, 12))]
    # One map has JSON as its values.
    carts = [{f"sku{n}": draw.choice([{"a": n}, [n], "x"]) for n in range(at * 30, at * 30 + 30)} for at in range(11)]
    lines = [json.dumps({"p": value}) for value in values] + [json.dumps({"cart": cart}) for cart in carts]
    columns = [f"p->>'{path}'" for path in sorted({path for value in values for path in paths(value)})]
    columns += [f"cart->>'$.sku{n}{step}'" for n in range(0, 330, 50) for step in (".a", "[0]")]
    ours, theirs = both(broker, topic, tmp_path / "lines.json", lines, f"SELECT {', '.join(columns)} FROM TOPIC")
    assert ours.fetchall() == theirs.fetchall()


@pytest.mark.filterwarnings("ignore:no type holds", "ignore:.*return the JSON in")
def test_conditions_on_json(broker: Any, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        for value in [{"b": 1}, 5, "x"]:
            producer.produce(topic, json.dumps({"v": value, "p": {"a": value}}), key=json.dumps(value), partition=0)
    for table in (f'"{topic}"', f"current_state('{topic}')"):
        query = f"SELECT typeof(v), v FROM {table} WHERE v <> '5' AND p.a = '{{\"b\":1}}' AND __offset < 2"
        assert headwater.sql(query, broker).fetchall() == [("JSON", '{"b":1}')]


@pytest.mark.filterwarnings("ignore:no type holds", "ignore:Polars has no usable type")
@pytest.mark.polars_2
def test_all_readers_have_json(broker: Any, topic: str) -> None:
    values = [{"b": 1}, 5, "x"]
    texts = ['{"b":1}', "5", '"x"']
    with headwater.Producer(broker) as producer:
        for value in values:
            producer.produce(topic, json.dumps({"v": value, "p": {"a": value}}), key=json.dumps(value), partition=0)
    for table in (f'"{topic}"', f"current_state('{topic}')"):
        query = f"SELECT typeof(v), p.a.b::int FROM {table} WHERE v = '{texts[0]}' AND p.a IS NOT NULL"
        assert headwater.sql(query, broker).fetchall() == [("JSON", 1)]
    assert headwater.scan(topic, broker, value_format="json", key_format="json", current_state=True).count() == 3
    job = headwater.streams.Job(f"{topic}-job", broker)
    job.stream(topic, headwater.infer_schema(topic, broker)).select("v", "p").to(f"{topic}-copy")
    job.catch_up()
    for each in (headwater.Topic(name, broker) for name in (topic, f"{topic}-copy")):
        for frame in (each.lazy().collect(), each.to_polars(value_format="json")):
            assert sorted(frame["v"]) == sorted(p["a"] for p in frame["p"]) == ["5", "x", texts[0]]
        assert sorted(each.to_pandas(value_format="json")["v"], key=str) == sorted(values, key=str)
        assert each.lazy().collect()["v"].str.json_path_match("$.b").count() == 1


@pytest.mark.filterwarnings("ignore:no type holds")
@pytest.mark.polars_2
def test_a_job_stores_json(broker: Any, topic: str) -> None:
    for values in (["5", {"b": 1}], [5, "5"]):
        with headwater.Producer(broker) as producer:
            producer.produce_many(topic, [json.dumps({"v": each, "p": [{"a": each}]}) for each in values], partition=0)
        job = headwater.streams.Job(f"{topic}-job", broker)
        rows = job.stream(topic, headwater.infer_schema(topic, broker))
        rows.key_by("v").agg(n=headwater.streams.count(), p=headwater.streams.first("p")).to(f"{topic}-counts")
        job.catch_up()
    counts = headwater.Topic(f"{topic}-counts", broker).to_arrow(
        value_format="bytes", key_format="string", current_state=True
    )
    expected = [{"v": each, "n": n, "p": [{"a": each}]} for each, n in (("5", 2), ({"b": 1}, 1), (5, 1))]
    assert sorted(map(json.loads, counts["__value"].to_pylist()), key=str) == sorted(expected, key=str)


@pytest.mark.long
@pytest.mark.usefixtures("recwarn")
@pytest.mark.parametrize(
    ("texts", "our_type", "their_type"),
    [
        (['"2024-05-01T09:00:00.123456789"'], "TIMESTAMP_NS", "VARCHAR"),
        (["-1", "1"], "BIGINT", "HUGEINT"),
        (["12345678901234567.89"], "DECIMAL(38,2)", "DOUBLE"),
        (['"01-02-2024"'], "VARCHAR", "DATE"),
        (['"09:00:00"'], "VARCHAR", "TIME"),
        (['"123e4567-e89b-12d3-a456-426614174000"'], "VARCHAR", "UUID"),
        (["1", '"x"'], "VARCHAR", "JSON"),
        (["null"], "VARCHAR", "JSON" if IS_DUCKDB_1 else '"NULL"'),
        (["{}"], "MAP(VARCHAR, VARCHAR)", "MAP(VARCHAR, JSON)"),
        (['{"b": 1}', *["{}"] * 20], "STRUCT(b BIGINT)", "MAP(VARCHAR, BIGINT)"),
    ],
    ids=range(10),
)
def test_differences(broker: Any, topic: str, tmp_path: Path, *, texts: Any, our_type: str, their_type: str) -> None:
    lines = [f'{{"a": {text}}}' for text in texts]
    results = both(broker, topic, tmp_path / "lines.json", lines, "SELECT a FROM TOPIC")
    assert [str(result.types[0]) for result in results] == [our_type, their_type]


@pytest.mark.parametrize("fraction", ["", ".123456000", ".123456789"])
def test_times_compare_as_times(broker: Any, topic: str, tmp_path: Path, fraction: str) -> None:
    lines = [json.dumps({"id": hour, "created": f"2024-05-01T{hour}:00:00{fraction}Z"}) for hour in (10, 13)]
    query = "SELECT a.id FROM TOPIC a JOIN TOPIC b USING (created) WHERE created > '2024-05-01 12:00:00'"
    with pytest.warns(RuntimeWarning, match="`created` loses its nano") if "789" in fraction else nullcontext():
        assert both(broker, topic, tmp_path / "lines.json", lines, query)[0].fetchall() == [(13,)]


@pytest.mark.polars_2
def test_all_readers_have_times_and_maps(broker: Any, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        for n in range(20):
            value = {"day": "2024-05-01", "fine": "2024-05-01T09:00:00.000000007Z", "cart": {f"sku{n}": n}}
            producer.produce(topic, json.dumps(value), key=str(n))
    query = f"SELECT month(day), hour(fine) FROM current_state('{topic}') WHERE cart['sku7'] = 7"
    with pytest.warns(RuntimeWarning, match="`fine` loses its nanoseconds"):
        assert headwater.sql(query, broker).fetchall() == [(5, 9)]
    job = headwater.streams.Job(f"{topic}-job", broker)
    job.stream(topic, headwater.infer_schema(topic, broker)).select("day", "fine", "cart").to(f"{topic}-copy")
    job.catch_up()
    original, copy = (headwater.Topic(name, broker).lazy().collect() for name in (topic, f"{topic}-copy"))
    for frame in (original, copy):
        assert (frame["day"].dt.month()[0], frame["fine"].dt.nanosecond()[0]) == (5, 7)
    assert sorted(map(str, copy["cart"].to_list())) == sorted(map(str, original["cart"].to_list()))
