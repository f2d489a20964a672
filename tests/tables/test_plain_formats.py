"""Values that are not typed JSON objects: numbers as text, CSV, arrays, bare numbers, and JSON encoded twice."""

from __future__ import annotations

import csv
import datetime as dt
import io
import json
import re
import subprocess
import sys
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path
from typing import Any

import headwater
import pyarrow as pa
import pyarrow.dataset as ds
import pytest
from headwater import streams
from headwater.errors import CorruptRecordError, MisuseError

pytestmark = pytest.mark.strict_warnings

Rows = list[dict[str, Any]]
Read = Callable[..., Rows]
WEATHER = "city string, degrees double"
OSLO = {"city": "Oslo", "degrees": 1.5}


def fill(broker: headwater.Broker, topic: str, values: list[Any]) -> None:
    with headwater.Producer(broker) as producer:
        for value in values:
            producer.produce(topic, value, key="k", partition=0)


def fields(table: Any) -> Rows:
    table = pa.table(table)
    return table.select([name for name in table.column_names if not name.startswith("__")]).to_pylist()


@pytest.fixture(params=["scan", "sql", "export", "poll", "job"])
def read(request: pytest.FixtureRequest, broker: headwater.Broker, topic: str, tmp_path: Path) -> Read:
    """Sends values, and returns their fields as one of the readers of tables sees them."""

    def read(values: list[Any], **options: Any) -> Rows:
        fill(broker, topic, values)
        match request.param:
            case "scan":
                return fields(headwater.scan(topic, broker, **options))
            case "sql":
                return fields(
                    headwater.sql(f'FROM "{topic}" ORDER BY __offset', broker, include_metadata=True, **options)
                )
            case "export":
                headwater.export(topic, broker, tmp_path / "table", **options)
                return fields(ds.dataset(tmp_path / "table").to_table())
            case "poll":
                with headwater.Consumer(broker, topic) as consumer:
                    return fields(consumer.poll_arrow(timeout=30, **options))
        schema = options.pop("value_schema", None) or headwater.infer_schema(topic, broker, **options)
        job = streams.Job(f"{topic}-job", broker)
        job.stream(topic, schema, **options).to(f"{topic}-out")
        job.catch_up()
        return fields(headwater.scan(f"{topic}-out", broker, value_schema=schema))

    return read


def test_chosen_types_convert_text(read: Read) -> None:
    rows = [
        {"n": "9", "x": "-1.5e1", "b": "True", "s": "9"},
        {"n": " +007", "x": ".5", "b": "false", "s": ""},
        {"n": "", "x": "", "b": "", "s": "x"},
        {"n": 3, "x": 4, "b": True, "s": "y"},
    ]
    assert read(list(map(json.dumps, rows)), value_schema="n long, x double, b boolean, s string") == [
        {"n": 9, "x": -15, "b": True, "s": "9"},
        {"n": 7, "x": 0.5, "b": False, "s": ""},
        {"n": None, "x": None, "b": None, "s": "x"},
        {"n": 3, "x": 4, "b": True, "s": "y"},
    ]


@pytest.mark.parametrize(
    ("kind", "text"),
    [
        *(("long", text) for text in ["1.5", "1,000", "0x10", "-", ".", "1 2", "9223372036854775808", "null"]),
        *(("double", text) for text in ["1,5", "1e", "1e400", "1.5.2", "+-1", "e5"]),
        *(("boolean", text) for text in ["yes", "1"]),
        ("array<long>", "[1"),
        ("date", "2013"),
    ],
)
def test_other_text_is_bad(broker: headwater.Broker, topic: str, kind: str, text: str) -> None:
    fill(broker, topic, [json.dumps({"a": text})])
    with pytest.raises(CorruptRecordError, match=f"field `a`: expected .*, got {re.escape(json.dumps(text))}"):
        headwater.scan(topic, broker, value_schema=f"a {kind}").to_arrow()


@pytest.mark.parametrize(("kind", "text"), [("double", "9007199254740993"), ("decimal(5, 1)", "01.25")])
def test_text_is_not_rounded_silently(
    broker: headwater.Broker, topic: str, tmp_path: Path, kind: str, text: str
) -> None:
    fill(broker, topic, [json.dumps({"a": text})])
    with pytest.warns(RuntimeWarning, match="lose digits"):
        headwater.scan(topic, broker, value_schema=f"a {kind}").to_arrow()
    headwater.export(topic, broker, tmp_path)
    with pytest.raises(headwater.HeadwaterError, match=text):
        headwater.export(topic, broker, tmp_path, value_schema=f"a {kind}", retype=True)


@pytest.mark.parametrize(("first", "text"), [(1, "9"), (1, " "), (True, "true"), ([1], "[2]"), ({"b": 1}, '{"b": 2}')])
def test_inferred_types_convert_no_text(broker: headwater.Broker, topic: str, first: Any, text: str) -> None:
    fill(broker, topic, [json.dumps({"a": first})])
    schema = headwater.infer_schema(topic, broker)
    fill(broker, topic, [json.dumps({"a": text})])
    for columns in (None, ["a"]):
        table = headwater.scan(topic, broker, value_schema=schema, columns=columns, bad_rows="column").to_arrow()
        assert table["a"].to_pylist() == [first, None]
        assert table["__value_error"].is_valid().to_pylist() == [False, True]


def test_the_next_export_converts_what_retype_converts(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    texts = {"n": "09", "x": "0.5", "d": "1.25", "b": "TRUE", "l": "[1]", "o": '{"a": 2}'}
    values = [json.dumps(texts), json.dumps(dict.fromkeys(texts, ""))]
    schema = "n long, x float, d decimal(5, 2), b boolean, l array<long>, o struct<a long>"
    fill(broker, topic, values)
    headwater.export(topic, broker, tmp_path)
    headwater.export(topic, broker, tmp_path, value_schema=schema, retype=True)
    fill(broker, topic, values)
    headwater.export(topic, broker, tmp_path)
    converted = {"n": 9, "x": 0.5, "d": Decimal("1.25"), "b": True, "l": [1], "o": {"a": 2}}
    assert fields(ds.dataset(tmp_path).to_table().sort_by("__offset")) == [converted, dict.fromkeys(texts)] * 2


def test_csv(read: Read) -> None:
    lines = ["\ufeffCity;degrees\r\n", "Oslo;1.5", '"a;""b""\nc";\n', "city;degrees\nRome; 20\n", '"";nan', ";NaN"]
    assert read(lines, value_format="csv", value_schema=WEATHER, csv_delimiter=";") == [
        OSLO,
        {"city": 'a;"b"\nc', "degrees": None},
        {"city": "Rome", "degrees": 20},
        {"city": "", "degrees": None},
        {"city": None, "degrees": None},
    ]


@pytest.mark.parametrize("delimiter", [",", "\t", "§"])
def test_csv_reads_what_python_writes(broker: headwater.Broker, topic: str, delimiter: str) -> None:
    texts = ["a", '"', '""', f"{delimiter}é", "\r\n", " \\", 'x"y', "\0"]
    rows = [(one, other, dt.date(2026, 1, 2), True) for one in texts for other in texts]
    lines = [io.StringIO() for _ in rows]
    for line, row in zip(lines, rows, strict=True):
        csv.writer(line, delimiter=delimiter).writerow(row)
    fill(broker, topic, [line.getvalue() for line in lines])
    schema = "a string, b string, day date, flag boolean"
    scan = headwater.scan(topic, broker, value_format="csv", value_schema=schema, csv_delimiter=delimiter)
    assert [tuple(row.values()) for row in fields(scan)] == rows


def test_csv_as_people_write_it(read: Read) -> None:
    lines = [
        "Trip, Pickup time, Fare ($), Zone, Paid",
        "1, 2020-07-01 00:25:32, 1.5, NA, true",
        '2, NA, NA, "Oslo, S", NULL',
        "",
        "Trip,when,Fare,where,ok\r\n",
        '3,2020-07-01 00:25:32 ,"NA", x,n/a',
        "a,b,c,d,e\n4,,None,,",
    ]
    schema = "trip long, at timestamp_ntz, amount double, place string, is_paid boolean"
    time = dt.datetime(2020, 7, 1, 0, 25, 32)
    assert [tuple(row.values()) for row in read(lines, value_format="csv", value_schema=schema)] == [
        (1, time, 1.5, "NA", True),
        (2, None, None, "Oslo, S", None),
        (None,) * 5,
        (3, time, None, " x", None),
        (4, None, None, None, None),
    ]


@pytest.mark.parametrize(
    ("schema", "first", "is_header"),
    [
        ("city string, low double, high double", "Stadt,von,bis", True),
        ("city string, low double, high double", "Oslo,error,error", False),
        (WEATHER, "Oslo,warm", False),
        (WEATHER, "City,Grad", True),
        (WEATHER, '"Town", "Degrees (C)"', True),
        ("row long, temp double", ",temperature", True),
        ("order_id string, city string", "Order ID,City", True),
        (WEATHER, "Oslo,NA", False),
        (WEATHER, "Oslo,Infinity", False),
        (WEATHER, "degrees,town", False),
        ("city string, ok boolean", "Oslo,True", False),
        ("city string, wait duration[s]", "Oslo,PT1H", False),
        ("city string, country string", "Oslo,Norway", False),
    ],
)
def test_the_first_line_may_be_a_header(broker: Any, topic: str, schema: str, first: str, is_header: bool) -> None:
    fill(broker, topic, [first])
    scan = headwater.scan(topic, broker, value_format="csv", value_schema=schema, bad_rows="column")
    assert scan.count() == (not is_header)


def test_a_first_line_that_may_be_bad_or_a_header_names_the_choice(broker: Any, topic: str) -> None:
    fill(broker, topic, ["Oslo,warm", "Rome,20"])
    with pytest.raises(CorruptRecordError, match=r"(?s)offset 0.*if this line is a header.*`value_schema`.*`bad_rows="):
        headwater.scan(topic, broker, value_format="csv", value_schema=WEATHER).to_arrow()


@pytest.mark.parametrize("options", [{}, {"value_schema": WEATHER}])
def test_a_blank_value_among_json_is_a_row_of_nulls(read: Read, options: dict[str, Any]) -> None:
    assert read(["", OSLO, " \r\n"], **options) == [dict.fromkeys(OSLO), OSLO, dict.fromkeys(OSLO)]


def test_blank_values_decide_no_format(broker: headwater.Broker, topic: str) -> None:
    fill(broker, topic, [""])
    assert headwater.scan(topic, broker).to_arrow()["value"].to_pylist() == [""]
    with headwater.Consumer(broker, topic) as consumer:
        assert len(consumer.poll_arrow(timeout=30)) == 1
        fill(broker, topic, [OSLO])
        assert fields(consumer.poll_arrow(timeout=30)) == [OSLO]


def test_a_blank_value_is_no_change_of_a_table(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    fill(broker, topic, [OSLO, ""])
    with pytest.raises(CorruptRecordError, match="offset 1"):
        headwater.scan(topic, broker, value_schema=WEATHER, current_state=True).to_arrow()
    headwater.export(topic, broker, tmp_path)
    assert ds.dataset(tmp_path).to_table()["__action"].to_pylist() == ["upsert", None]


def test_a_header_is_no_row_whatever_is_selected(broker: headwater.Broker, topic: str) -> None:
    fill(broker, topic, ["city,degrees", "Oslo,1.5"])
    options: dict[str, Any] = {"value_format": "csv", "value_schema": WEATHER, "include_metadata": True}
    for more in ({}, {"key_format": "string"}, {"current_state": True}):
        assert headwater.scan(topic, broker, **options, **more).count() == 1
        assert headwater.sql(
            f'SELECT count(*), min(__offset) FROM "{topic}"', broker, **options, **more
        ).fetchall() == [(1, 1)]
    assert len(headwater.scan(topic, broker, columns=["__offset"], **options).to_arrow()) == 1
    assert fields(headwater.scan(topic, broker, columns=["degrees"], **options)) == [{"degrees": 1.5}]


def test_bad_lines_of_csv(broker: headwater.Broker, topic: str) -> None:
    reasons = {
        "degrees,city": "this header has the columns in another order than the schema",
        "Oslo": "expected 2 fields with the delimiter ',', got 1",
        "Oslo,1,5": "expected 2 fields with the delimiter ',', got 3",
        "Oslo,1\nRome,2": "expected one line of CSV, got several",
        '"Oslo,1': "a quote is not closed",
        '"Os"lo,1': "text follows a closing quote",
        b"\xff,1": "not UTF-8",
        "Oslo,warm": 'field `degrees`: expected double, got "warm"',
    }
    fill(broker, topic, list(reasons))
    table = headwater.scan(topic, broker, value_format="csv", value_schema=WEATHER, bad_rows="column").to_arrow()
    assert table["__value_error"].to_pylist() == list(reasons.values())


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"value_format": "csv"}, "names and types of all columns"),
        ({"value_format": "csv", "value_schema": "a long, ..."}, "names and types of all columns"),
        ({"value_format": "csv", "value_schema": WEATHER, "csv_delimiter": "||"}, "one character"),
        ({"csv_delimiter": ";"}, 'needs `value_format="csv"`'),
        ({"key_format": "csv"}, "only values"),
    ],
)
def test_invalid_options_of_csv(broker: headwater.Broker, options: dict[str, Any], message: str) -> None:
    with pytest.raises(MisuseError, match=message):
        headwater.scan("any", broker, **options)


@pytest.mark.parametrize(
    ("values", "options"),
    [
        ([[{"id": 1}, {"id": 2}], [], [{"id": 3}]], {}),
        (["a", "[b", "{c}"], {}),
        ([21.5, 3], {"value_format": "json"}),
        ([21.5, 3], {"value_schema": "value double"}),
        ([[1], [2]], {"value_schema": "value array<int>, ..."}),
    ],
)
def test_any_json_value_is_a_column(
    read: Read, request: pytest.FixtureRequest, values: list[Any], options: dict[str, Any]
) -> None:
    if "job" in request.node.name and "..." in options.get("value_schema", ""):
        pytest.skip("a job needs a fixed schema")
    assert read(list(map(json.dumps, values)), **options) == [{"value": value} for value in values]


def test_a_later_export_and_the_current_state_keep_the_column(
    broker: headwater.Broker, topic: str, tmp_path: Path
) -> None:
    for number in (1, 2):
        fill(broker, topic, [str(number)])
        headwater.export(topic, broker, tmp_path, value_format="json")
    assert sorted(ds.dataset(tmp_path).to_table()["value"].to_pylist()) == [1, 2]
    assert fields(headwater.scan(topic, broker, lake=tmp_path)) in (
        [{"value": 1}, {"value": 2}],
        [{"value": 2}, {"value": 1}],
    )
    assert fields(headwater.scan(topic, broker, value_format="json", current_state=True)) == [{"value": 2}]


@pytest.mark.parametrize("values", [["21.5", "3"], ["[INFO] up", "[INFO]"], ["Oslo,1.5"]])
def test_text_is_not_guessed(broker: headwater.Broker, topic: str, values: list[str]) -> None:
    fill(broker, topic, values)
    assert headwater.scan(topic, broker).to_arrow()["value"].cast(pa.string()).to_pylist() == values


@pytest.mark.parametrize("value_format", ["auto", "json"])
def test_a_stray_array_among_objects_is_bad(broker: headwater.Broker, topic: str, value_format: Any) -> None:
    fill(broker, topic, ["[7]", *['{"value": [1]}'] * 20])
    with pytest.warns(RuntimeWarning, match="__value_error"):
        table = headwater.scan(topic, broker, value_format=value_format).to_arrow()
    assert (table["value"][0].as_py(), table["__value_raw"][0].as_py()) == (None, b"[7]")


def test_an_object_among_arrays_keeps_its_fields(broker: headwater.Broker, topic: str) -> None:
    fill(broker, topic, ['{"event": "hello"}', "[1]", "[2]"])
    assert fields(headwater.scan(topic, broker))[:2] == [
        {"event": "hello", "value": None},
        {"event": None, "value": [1]},
    ]


@pytest.mark.parametrize(("value_format", "text"), [("float", "21.5"), ("int", "-1e3"), ("short", "42")])
def test_a_binary_format_warns_of_text(broker: headwater.Broker, topic: str, value_format: Any, text: str) -> None:
    fill(broker, topic, [text])
    with pytest.warns(RuntimeWarning, match='written as text.*value_format="json"'):
        headwater.scan(topic, broker, value_format=value_format).to_arrow()


@pytest.mark.parametrize("options", [{}, {"value_format": "json"}, {"value_schema": WEATHER}])
def test_json_that_is_encoded_twice(read: Read, options: dict[str, Any]) -> None:
    other = {"city": 'Tromsø "N"', "degrees": -2}
    values = [json.dumps(json.dumps(OSLO)), json.dumps(json.dumps(other)), json.dumps(OSLO)]
    assert read(values, **options) == [OSLO, other, OSLO]


def test_the_envelope_none_keeps_the_string(broker: headwater.Broker, topic: str) -> None:
    fill(broker, topic, [json.dumps("[1]")])
    assert fields(headwater.scan(topic, broker)) == [{"value": [1]}]
    assert fields(headwater.scan(topic, broker, envelope="none")) == [{"value": "[1]"}]


@pytest.mark.parametrize(
    ("values", "options"),
    [
        (["[1]", "[2]"], {}),
        (["21.5"], {"value_format": "json"}),
        (['"a"'], {}),
        (["city,degrees", "Oslo,1.5"], {"value_format": "csv", "value_schema": WEATHER}),
    ],
)
def test_rows_that_are_sent_on_stay_the_same(
    broker: headwater.Broker, topic: str, values: list[str], options: Any
) -> None:
    fill(broker, topic, values)
    table = headwater.scan(topic, broker, **options).to_arrow()
    with headwater.Producer(broker) as producer:
        producer.send_arrow(f"{topic}-copy", table)
    assert fields(headwater.scan(f"{topic}-copy", broker)) == fields(table)


@pytest.mark.parametrize(
    ("value", "options", "remedy"),
    [
        ('{"a": "x"}', {"value_schema": "a long"}, "another type in `value_schema`"),
        ("[1]", {"value_schema": "a long"}, "one field named `value`"),
        ("Oslo,1.5", {"value_schema": WEATHER}, 'value_format="csv"'),
        ("Oslo;1.5", {"value_format": "csv", "value_schema": WEATHER}, "`csv_delimiter`"),
        (b"\0\0\0\0\x63abcde", {}, "`schema_registry`"),
    ],
)
def test_no_hint_keeps_bad_rows_if_all_are_bad(
    broker: headwater.Broker, topic: str, value: Any, options: dict[str, Any], remedy: str
) -> None:
    fill(broker, topic, [None, value, value])
    with pytest.raises(headwater.HeadwaterError, match=remedy) as raised:
        headwater.scan(topic, broker, **options).to_arrow()
    assert "bad_rows" not in str(raised.value)


@pytest.mark.parametrize("values", [['{"a": "x"}', '{"a": 1}'], ['{"a": 1}', '{"a": "x"}']])
def test_the_hint_keeps_bad_rows_if_others_are_valid(broker: headwater.Broker, topic: str, values: list[str]) -> None:
    fill(broker, topic, values)
    with pytest.raises(CorruptRecordError, match='bad_rows="column"'):
        headwater.scan(topic, broker, value_schema="a long").to_arrow()


def test_the_hint_for_a_current_state_without_any_key(broker: headwater.Broker, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce(topic, '{"a": 1}')
    with pytest.raises(CorruptRecordError, match="hint: only records with keys"):
        headwater.scan(topic, broker, current_state=True).to_arrow()


def test_csv_on_the_command_line(broker: headwater.Broker, topic: str) -> None:
    fill(broker, topic, ["city\tdegrees", "Oslo\t1.5"])
    command = [sys.executable, "-m", "headwater", "sql", f'SELECT sum(degrees) * 4 FROM "{topic}"']
    options = ["--value-format", "csv", "--value-schema", WEATHER, "--csv-delimiter", r"\t"]
    printed = subprocess.check_output([*command, "-b", str(broker.bootstrap_servers), *options], text=True)
    assert "6.0" in printed
