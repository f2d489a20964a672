"""A spreadsheet runs no text of the CSV that the REST API and `headwater sql` write."""

import csv
import io
import subprocess
import sys

import headwater
import pytest
from support.rest import Rest, console

FORMULAS = [
    *("=1+1", "=A1", " =1+1", "\t=1+1", "\r=1+1", "\uff1d1+1", '=HYPERLINK("x","y")', "=1,\n2"),
    *("@SUM(1)", "@SUM (1)", "@a+SUM(1)", "@cmd|'/c x'!A0"),
    *("+1+1", "-2+3", "-1 + 2", "+A1", "-(1)", "-SUM(A1:A9)", "+1 1+SUM(1)", "-2+3+cmd|' /C x'!A0", "--1"),
]
OTHERS = [
    *("-5", "+1.5e3", "-1e-7", "-1,234.50", "-5%", "-inf", "+02:00", "-3 days", "-", "---", "=", "@"),
    *("+47 555 0100", "+4755501000", "+1 (555) 010-0100", "@alice hello", "@alice", "@bob: hi (again) :("),
    *("a=1", "'=1", 'a",=1', "a\n=1", "é"),
]


@pytest.fixture(scope="module")
def rest(broker):
    with console("-b", broker.bootstrap_servers) as (url, token):
        yield Rest(url, headers={"Authorization": f"Bearer {token}"} if token else {})


@pytest.mark.parametrize("exact", [False, True])
@pytest.mark.parametrize("writer", ["rest", "stdout", "file"])
def test_formulas_stay_text(broker, topic, rest, tmp_path, *, writer, exact):
    texts = FORMULAS + OTHERS
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, [{"=name": text, "n": -1} for text in texts], texts, partition=0)
    if writer == "rest":
        query = {"value_format": "json", "columns": "__fields,__key", "exact_text": str(exact).lower()}
        written = rest.send("GET", f"topics/{topic}/records.csv", params=query).content
    else:
        query = f'SELECT "=name", n, __key FROM "{topic}" ORDER BY __offset'
        options = ["--format=csv"] if writer == "stdout" else ["--to", tmp_path / "rows.csv"]
        command = [sys.executable, "-m", "headwater", "sql", "-b", broker.bootstrap_servers, query, *options]
        written = subprocess.check_output(command + ["--exact-text"] * exact) or (tmp_path / "rows.csv").read_bytes()
    mark = "" if exact else "'"
    cells = [mark + text for text in FORMULAS] + OTHERS
    rows = list(csv.reader(io.StringIO(written.decode(), newline="")))
    assert rows == [[f"{mark}=name", "n", "__key"], *([cell, "-1", cell] for cell in cells)]


def test_a_large_result_is_escaped_in_whole_rows(broker):
    query = "SELECT '=' || repeat(chr(10) || '=1,', 99) AS text FROM range(10000)"
    command = [sys.executable, "-m", "headwater", "sql", "-b", broker.bootstrap_servers, "--format=csv", query]
    assert subprocess.check_output(command) == b"text\n" + (b"\"'=" + b"\n=1," * 99 + b'"\n') * 10000


def test_base64_stays_unchanged(broker, topic, rest):
    with headwater.Producer(broker) as producer:
        producer.produce(topic, b"\xfb")
    assert rest.send("GET", f"topics/{topic}/records.csv?encoding=base64&columns=value").text == "value\n+w==\n"
