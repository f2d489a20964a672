"""Downloads, "Copy as Python", links and the live tail give the records on the screen."""

from __future__ import annotations

import json
import re
import struct
from urllib.parse import urlencode

import headwater
import pandas as pd
import pytest
from playwright.sync_api import expect
from support.browser import launch, open_console
from support.rest import Rest
from support.server import QUICK_GROUPS

# 2026-07-01 12:00:00 UTC, which is 14:00 in the browser.
NOON = 1_782_907_200_000
# The numbers of two columns in the list of records.
KEY = 4
VALUE = 5


@pytest.fixture(scope="module")
def chromium():
    with launch() as browser:
        yield browser


@pytest.fixture(scope="module")
def broker():
    with headwater.Broker(config=QUICK_GROUPS) as broker:
        yield broker


@pytest.fixture
def admin(broker):
    with headwater.Admin(broker) as admin:
        yield admin


@pytest.fixture
def topic(admin, request):
    admin.create_topic(request.node.originalname, partitions=3)
    yield request.node.originalname
    admin.delete_topics(request.node.originalname)


@pytest.fixture
def console(chromium, broker):
    with open_console(chromium, broker.console()) as console:
        yield console


@pytest.fixture
def write(broker, topic):
    """Writes a record with the key `kN` for each number, to the partitions in turn."""

    def write(numbers, value=str, **fields):
        with headwater.Producer(broker) as producer:
            for n in numbers:
                own = {name: field(n) for name, field in fields.items()}
                producer.produce(topic, value(n), **{"key": f"k{n}", "partition": n % 3} | own)

    return write


def taken(console):
    """Returns the DataFrame of the copied program, after checking that a download has the same."""
    downloaded = pd.read_parquet(console.download({}))
    variables = {}
    exec(console.copy_as_python(), variables)
    console.click("Close")
    columns = [name for name in downloaded if name != "__headers"]
    assert list(variables["records"]) == list(downloaded)
    assert as_text(variables["records"][columns]) == as_text(downloaded[columns])
    return variables["records"]


def as_text(frame):
    return [["null" if pd.isna(cell) else repr(cell) for cell in row] for row in frame.astype(object).to_numpy()]


def expect_keys(console, numbers):
    expect(console.column(KEY)).to_have_text([f"k{n}" for n in numbers])


def open_tail(console, topic):
    console.go(f"topics/{topic}")
    console.click("Live tail")
    expect(console.page.locator(".tail .badge")).to_have_text("Live")


def test_the_search_the_filter_and_the_range_apply(console, topic, write):
    def order(n):
        return json.dumps({"n": n, "id": None if n == 12 else 2**62 + n, "city": "Oslo" if n % 2 else "Rome"})

    # Record 9 is late, so its timestamp is within the range, and record 15 is early.
    write(range(300), order, timestamp=lambda n: NOON + {9: 100, 15: 2}.get(n, n) * 1000)
    console.go(f"topics/{topic}")
    console.fill({"Start at": "A time", "Local time": "2026-07-01T14:00:10", "End at": "A time"})
    console.fill({"Before local time": "2026-07-01T14:03", "Contains": " ROME ", "Filter on fields": "n < 15"})
    console.click("Search")
    expect_keys(console, [10, 12, 14])
    frame = taken(console).set_index("__key")
    assert sorted(frame.index) == ["k10", "k12", "k14"]
    assert frame.loc["k14", "id"] == 2**62 + 14

    console.fill({"Contains": "", "Filter on fields": "n < 16"})
    console.click("Search")
    expect(console.rows).to_have_count(6)
    assert sorted(taken(console)["n"]) == list(range(9, 15))


def test_an_offset_before_deleted_records_gives_the_rest(console, admin, topic, write):
    write(range(9))
    admin.delete_records({(topic, 0): 2})
    console.go(f"topics/{topic}?start=1")
    expect(console.rows).to_have_count(5)
    assert sorted(taken(console)["value"]) == list("45678")
    assert sorted(pd.read_parquet(console.download({"Values": "One column, not decoded"}))["offset"]) == [1, 1, 2, 2, 2]


def test_a_topic_with_json_and_text_gives_all_rows(console, topic, write):
    write(range(10), lambda n: json.dumps({"n": n}) if n < 6 else f"line {n}")
    console.go(f"topics/{topic}")
    expect(console.rows).to_have_count(10)
    frame = taken(console)
    assert sorted(frame["n"].dropna()) == list(range(6))
    assert sorted(frame["__value_raw"].dropna()) == [b"line %d" % n for n in range(6, 10)]


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ({"value_format": "long", "filter": "__value > 0"}, {"value": [1]}),
        ({"filter": "__key.id = 8"}, {"city": ["Rome"], "__key": ['{"id":8}']}),
        ({"search": "k1"}, {"key": ["k1"], "value": ["text 1"]}),
    ],
    ids=["long", "avro", "text"],
)
def test_csv_has_the_formats_of_the_screen(console, broker, topic, write, *, query, expected):
    if "city" in expected:
        rest = Rest(broker.console().url)
        for part, name, kind in [("key", "id", "int"), ("value", "city", "string")]:
            schema = {"type": "record", "name": part, "fields": [{"name": name, "type": kind}]}
            rest.call("POST", f"/subjects/{topic}-{part}/versions", {"schema": json.dumps(schema)})
        records = [{"key": {"id": n}, "value": {"city": city}} for n, city in [(7, "Oslo"), (8, "Rome")]]
        rest.call("POST", f"topics/{topic}/records", {"records": records, "key_format": "auto", "value_format": "auto"})
    else:
        write(range(2), lambda n: f"text {n}" if "search" in query else struct.pack(">q", n))
    console.go(f"topics/{topic}?{urlencode(query)}")
    expect(console.rows).to_have_count(1)
    assert pd.read_csv(console.download({"Format": "CSV"}))[list(expected)].to_dict("list") == expected
    assert len(taken(console)) == 1


@pytest.mark.parametrize("wrapped", ["nothing", "the key", "both"])
def test_change_events_are_whole_as_on_the_screen(console, topic, write, wrapped):
    def as_json(payload, is_wrapped):
        return json.dumps({"schema": None, "payload": payload} if is_wrapped else payload)

    def event(n):
        change = {"op": "u", "before": {"n": n}, "after": {"n": n + 1}, "source": {"connector": "postgresql"}}
        return as_json(change, wrapped == "both")

    write(range(2), event, key=lambda n: as_json({"id": n}, wrapped != "nothing"))
    console.go(f"topics/{topic}?filter=before.n+%3D+1")
    expect(console.column(VALUE)).to_have_text([re.compile(r'^{"op": "u", "before"')])
    (row,) = taken(console).to_dict("records")
    assert (row["op"], row["before"], row["after"]) == ("u", {"n": 1}, {"n": 2})
    assert row["__key"] == ('{"id": 1}' if wrapped == "nothing" else {"id": 1})


def test_an_empty_range_says_why(console, topic, write):
    write(range(9), timestamp=lambda n: NOON + n)
    for bounds in ("start=2&end=1", "start=-1&end=-2", f"start=@{NOON + 5}&end=@{NOON}"):
        console.go(f"topics/{topic}?{bounds}")
        console.shows("The start is after the end")
        console.shows("Choose an earlier start")
        console.go(f"topics/{topic}?start=1&end=1")
        console.shows("No records in this range")


def test_an_invalid_value_is_named_as_in_the_form(console, topic):
    console.go(f"topics/{topic}")
    console.click("Produce record")
    for name, message in ("Base64", "A value is not base64"), ("Long", "The value: expected the format long"):
        console.fill({"Value": "{", "Format of Value": name})
        console.click("Send")
        console.shows(message)


def test_a_download_that_fails_late_says_so(console, topic, write):
    write(range(3), lambda n: json.dumps({"n": n}), headers=lambda n: {"h": b"\xff" if n == 2 else b"text"})
    saved = []
    console.page.on("download", saved.append)
    console.go(f"topics/{topic}")
    expect(console.rows).to_have_count(3)
    console.click("Download")
    console.fill({"Format": "CSV"})
    expect(console.top.get_by_label("Bytes")).to_have_value("base64")
    console.fill({"Bytes": "Text"})
    console.click("Download")
    expect(console.top.get_by_role("alert")).to_have_text(
        re.compile("No file was saved.*not UTF-8.*Base64 under Bytes")
    )

    console.page.route("**/records.csv*", lambda route: route.fulfill(body="n\n1\n2"))
    console.click("Download")
    expect(console.top.get_by_role("alert")).to_contain_text("the connection broke")
    assert saved == []


def test_a_page_has_a_url_and_survives_another_tab(console, topic, write):
    write(range(170), timestamp=lambda n: NOON + n)
    console.go(f"topics/{topic}?start=earliest&search=k")
    for first in (0, 50):
        expect_keys(console, range(first, first + 50))
        console.click("Next")
    expect_keys(console, range(100, 150))
    console.page.reload()
    console.click("Settings", "link")
    console.click("Records", "link")
    console.shows("Page 3")
    expect_keys(console, range(100, 150))
    expect(console.top.get_by_label("Contains")).to_have_value("k")
    link = console.page.url
    console.click("Previous")
    expect_keys(console, range(50, 100))

    console.page.goto("about:blank")
    console.page.goto(link)
    expect_keys(console, range(100, 150))
    console.click("First")
    expect_keys(console, range(50))


def test_the_link_of_a_record_notices_a_new_topic(console, admin, topic, write):
    write([0], lambda _: "old")
    console.go(f"topics/{topic}")
    console.click("Offset 0 of partition 0", "link")
    expect(console.control("Value", "group")).to_have_text("old")
    admin.delete_topics(topic)
    admin.create_topic(topic)
    write([0], lambda _: "new")
    console.page.reload()
    console.shows("Its topic was deleted and created again")


def test_a_paused_tail_keeps_its_backlog(console, topic, write):
    write([100])
    open_tail(console, topic)
    write([0, 3])
    expect_keys(console, [3, 0])
    console.click("Pause")
    write([6, 9, 33])
    console.click("Search")
    console.fill({"Value format": "Plain", "Contains": "k3"})
    console.click("Search")
    expect_keys(console, [3])
    console.click("Partitions", "link")
    console.click("Records", "link")
    expect(console.page.locator(".tail .badge")).to_have_text("Paused")
    console.click("Resume")
    expect_keys(console, [33, 3])
    console.fill({"Contains": ""})
    console.click("Search")
    expect_keys(console, [33, 9, 6, 3, 0])


def test_the_last_records_of_a_backlog_are_the_newest(console, topic, write):
    write([1000])
    open_tail(console, topic)
    console.click("Pause")
    write(range(600), timestamp=lambda n: NOON + n // 60)
    console.click("Resume")
    expect_keys(console, range(599, 499, -1))
    console.shows("600 records received")
    assert sorted(map(int, taken(console)["value"])) == list(range(600))
    console.click("Show all", "link")
    console.shows("Page 1 · 50 records")
    assert len(taken(console)) == 600


def test_a_tail_that_has_lost_records_says_so_and_can_continue(console, admin, topic, write):
    open_tail(console, topic)
    console.click("Pause")
    write([0, 3])
    admin.delete_records({(topic, 0): 1})
    console.click("Resume")
    expect(console.page.get_by_role("alert")).to_contain_text("deleted")
    console.click("Skip to new records")
    expect(console.page.locator(".tail .badge")).to_have_text("Live")
    write([6])
    expect_keys(console, [6])
