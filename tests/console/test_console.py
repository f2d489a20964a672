"""The pages of the web console and their forms, in a browser against one broker."""

from __future__ import annotations

import json
import re
from posixpath import normpath
from urllib.parse import quote, unquote, urlsplit

import headwater
import pyarrow
import pytest
from playwright.sync_api import expect
from support.browser import launch, open_console
from support.server import QUICK_GROUPS

# 2026-07-01 12:00:00 UTC, which is 14:00 in the browser.
NOON = 1_782_907_200_000
MARKUP = "<img src=x onerror=alert(1)><script>alert(1)</script>"
# The numbers of two columns in the list of records.
KEY = 4
VALUE = 5
# Each route, and a text that shows that it has loaded.
PAGES = {
    "cluster": "Leads",
    "cluster/1?filter=retention": "log.retention",
    "cluster/1?filter=none": "Size of replicas",
    "topics": "orders",
    "topics/orders?search=order-7": "order-77",
    "topics/orders?search=order-7&columns=yes": "order-77",
    "topics/orders?start=latest": "Waiting for records",
    "topics/orders?start=latest&record=0:3": "Header source",
    "topics/orders/partitions": "End offset",
    "topics/orders/consumers": "billing",
    "topics/orders/settings?filter=retention": "retention.ms",
    "topics/missing": "does not exist",
    "groups": "billing",
    "groups/billing": "Committed",
    "groups/billing/members": "No members",
    "transactions": "No open transactions",
    "access/users": "No users",
    "access/acls": "ACLs are off",
    "access/quotas": "No quotas",
    "doctor": "Passed",
    "unknown/%": "Page not found",
}
DIALOGS = {
    "Create topic": "topics",
    "Produce record": "topics/orders",
    "Download": "topics/orders",
    "Copy as Python": "topics/orders",
    "Delete topic orders": "topics/orders",
    "Reset offsets": "groups/billing",
    "Set quota": "access/quotas",
}


@pytest.fixture(scope="module")
def chromium():
    with launch() as browser:
        yield browser


@pytest.fixture(scope="module")
def broker():
    with headwater.Broker(config=QUICK_GROUPS) as broker, headwater.Admin(broker) as admin:
        admin.create_topic("orders", partitions=2, topic_config={"retention.ms": -1})
        with headwater.Producer(broker) as producer:
            for number in range(120):
                producer.produce(
                    "orders",
                    json.dumps({"id": number, "city": "Oslo" if number % 40 else "Rome"}),
                    key=f"order-{number}",
                    headers={"source": "rome" if number == 5 else "shop"},
                    partition=number % 2,
                    timestamp=NOON + number * 1000,
                )
        admin.alter_group_offsets("billing", {("orders", 0): 10, ("orders", 1): 60})
        yield broker


@pytest.fixture
def admin(broker):
    with headwater.Admin(broker) as admin:
        yield admin


@pytest.fixture
def topic(admin, request):
    admin.create_topic(request.node.originalname, partitions=getattr(request, "param", 1))
    yield request.node.originalname
    admin.delete_topics(request.node.originalname)


@pytest.fixture
def console(chromium, broker):
    with open_console(chromium, broker.console()) as console:
        yield console


def produce(broker, topic, *values, **fields):
    with headwater.Producer(broker) as producer:
        for value in values:
            producer.produce(topic, value, **fields)


def stored(broker, topic):
    return [(record.key, record.value, list(record.headers)) for record in headwater.Topic(topic, broker).head()]


def expect_orders(console, numbers):
    expect(console.column(KEY)).to_have_text([f"order-{number}" for number in numbers])


@pytest.mark.timeout(900)
@pytest.mark.parametrize("look", ["light", *(pytest.param(x, marks=pytest.mark.slow) for x in ("dark", "narrow"))])
def test_every_page_is_accessible(console, look):
    console.look(look)
    for route, text in PAGES.items():
        console.go(route)
        console.shows(text)
        console.check_accessibility()


@pytest.mark.slow
@pytest.mark.parametrize("look", ["light", "dark", "narrow"])
def test_dialogs_are_accessible(console, look):
    console.look(look)
    for button, route in DIALOGS.items():
        console.go(route)
        console.click(button)
        console.check_accessibility()
        console.click("Close")
        expect(console.page.locator("dialog")).to_have_count(0)


def test_the_keyboard_reaches_a_record_and_returns(console):
    def activate(control):
        expect(control).to_be_visible()
        while not control.evaluate("control => control === document.activeElement"):
            console.page.keyboard.press("Tab")
        console.page.keyboard.press("Enter")

    console.go("topics")
    activate(console.control("orders", "link"))
    expect(console.control("orders", "heading")).to_be_focused()
    record = console.control("Offset 59 of partition 1", "link")
    activate(record)
    console.shows("id: 119")
    console.page.keyboard.press("Escape")
    expect(record).to_be_focused()
    expect(console.page).to_have_url(re.compile("#/topics/orders$"))


@pytest.mark.slow
def test_the_theme_and_the_view_survive_a_reload(console):
    console.go("topics")
    console.click("Switch theme")
    console.fill({"Filter topics": "no such topic"})
    console.page.reload()
    console.shows("Nothing matches the filter")
    expect(console.page.locator("html")).to_have_css("color-scheme", "dark")


def test_create_change_and_delete_a_topic(console, admin):
    console.go("topics")
    console.submit("Create topic", {"Name": "new", "Partitions": "2", "Settings": "retention.ms=1min"}, "Create")
    console.click("Partitions", "link")
    console.submit("Add partitions", {"New total": "3"}, "Add")
    console.click("Partition")
    console.click("Partition")
    expect(console.column(1)).to_have_text(["2", "1", "0"])

    console.click("Settings", "link")
    console.shows("600001 min")
    console.submit("Edit retention.ms", {"Value": "7 d"}, "Save")
    console.shows("6048000007 d")
    console.submit("Edit retention.ms", {"Value": "120000"}, "Save")
    console.shows("1200002 min")
    console.submit("Reset retention.ms", {}, "Reset")
    expect(console.control("Reset retention.ms")).to_have_count(0)

    console.click("Delete topic new")
    console.fill({"Type the name to confirm": "orders"})
    console.click("Delete")
    console.shows("Type new to confirm")
    assert "new" in admin.list_topics()
    console.fill({"Type the name to confirm": "new"})
    console.click("Delete")
    expect(console.column(1)).to_have_text(["orders"])


def test_page_jump_and_search(console):
    console.go("topics/orders")
    expect_orders(console, range(119, 69, -1))
    console.click("Next")
    expect_orders(console, range(69, 19, -1))
    console.click("Next")
    expect_orders(console, range(19, -1, -1))
    expect(console.control("Next")).to_be_disabled()
    console.click("Previous")
    expect_orders(console, range(69, 19, -1))

    for fields, numbers in [
        ({"Contains": "ROME"}, [80, 40, 5, 0]),
        ({"Search in": "Headers"}, [5]),
        ({"Contains": "", "Start at": "A time", "Local time": "2026-07-01T14:01:57"}, [117, 118, 119]),
        ({"Start at": "An offset", "Offset": "57", "Partitions": "0"}, [114, 116, 118]),
    ]:
        console.fill(fields)
        console.click("Search")
        expect_orders(console, numbers)
    console.page.go_back()
    expect_orders(console, [117, 118, 119])
    expect(console.page.get_by_label("Local time")).to_have_value("2026-07-01T14:01:57")


def test_avro_is_decoded(console, broker, topic):
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, pyarrow.table({"id": [7]}), value_format="avro")
    console.go(f"topics/{topic}")
    expect(console.column(VALUE)).to_have_text(['{"id":7}'])
    console.control("Offset 0 of partition 0", "link").click()
    console.shows("id: 7")


def test_the_form_encodes_with_the_schema_of_the_topic(console, broker, topic):
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, pyarrow.table({"id": [7]}), value_format="avro")
    console.go(f"topics/{topic}")
    console.click("Produce record")
    console.fill({"Value": '{"di": 8}'})
    console.click("Send")
    console.shows("unknown field di")
    console.fill({"Value": '{"id": 8}', "Format of Key": "Long", "Key": "5"})
    console.click("Send")
    expect(console.column(KEY).first).to_have_text("binary 00 00 00 00 00 00 00 05")
    console.fill({"Key format": "Long"})
    expect(console.column(KEY).first).to_have_text("5")
    console.click("Offset 1 of partition 0", "link")
    console.submit("Send again", {"Value": '{"id": 9}'}, "Send")
    table = pyarrow.table(headwater.scan(topic, broker, value_format="avro", key_format="long"))
    assert table.select(["__key", "id"]).to_pydict() == {"__key": [None, 5, 5], "id": [7, 8, 9]}


@pytest.mark.parametrize("topic", [6], indirect=True)
def test_in_another_topic_the_key_decides_the_partition(console, broker, topic):
    with headwater.Producer(broker) as producer:
        partition = producer.send(topic, "first", key="order-1").result().partition
    assert partition != 1
    console.go("topics/orders?record=1:0")
    console.submit("Send again", {"Topic": topic}, "Send")
    assert [record.partition for record in headwater.Topic(topic, broker).head()] == [partition] * 2


def test_escapes_are_searched_and_shown_as_text(console, broker, topic):
    produce(broker, topic, *(json.dumps({"city": "München 😀", "n": n}) for n in range(2)))
    console.go(f"topics/{topic}?search=münchen")
    console.fill({"Filter on fields": "n > 0"})
    console.click("Search")
    expect(console.column(VALUE)).to_have_text(['{"city": "München 😀", "n": 1}'])
    console.click("Offset 1 of partition 0", "link")
    console.shows('city: "München 😀"')


def test_on_a_phone_the_lag_is_visible_and_leads_to_its_record(console, admin):
    admin.alter_group_offsets("partly", {("orders", 0): 10})
    console.look("narrow")
    console.go("groups?filter=partly")
    expect(console.page.get_by_text("at least 50", exact=True)).to_be_in_viewport(ratio=1)
    console.click("partly", "link")
    expect(console.page.locator(".legend").first).to_have_text("At least50")
    console.click("Next record of orders-0", "link")
    expect(console.control("Key", "group")).to_have_text("order-20")


def test_pages_count_the_same_topics_and_mark_compacted_ones(console, admin):
    admin.create_topic("_connect-x.offsets", topic_config={"cleanup.policy": "compact"})
    console.page.reload()
    for route in ("cluster", "topics"):
        console.go(route)
        expect(console.figure("Topics")).to_have_text("1")
        expect(console.figure("Partitions")).to_have_text("2")
    console.go("topics?internal=yes&filter=connect")
    expect(console.column(1)).to_have_text(["_connect-x.offsetsCompacted"])


def test_durations_names_and_the_colour_of_errors(console):
    def apply(module, function, values):
        return console.page.evaluate(f"async (all) => all.map((await import('./console/{module}')).{function})", values)

    durations = {0.25: "250 ms", 59.99: "1 min", 83: "1 min 23 s", 5400: "1 h 30 min", 604800: "7 d", None: "unknown"}
    assert apply("format.js", "duration", list(durations)) == list(durations.values())
    sentences = ["orders-0 has no leader", "orders is full", "orders: gone", "There is none", "The group waits"]
    assert apply("components/status.js", "sentence", [one.lower() for one in sentences]) == [[s] for s in sentences]
    console.look("dark")
    console.go("topics/orders?filter=nonsense")
    colour = console.page.get_by_role("alert").evaluate("alert => getComputedStyle(alert).backgroundColor")
    red, green, blue = map(float, re.findall(r"[\d.]+", colour))
    assert red > 2 * max(green, blue)


def test_produce_a_record(console, broker, topic):
    console.go(f"topics/{topic}")
    console.click("Produce record")
    console.click("Add header")
    console.fill({"Format of Key": "Base64", "Key": "!", "Value": "12", "Header name": "a", "Header value": "ü"})
    console.click("Send")
    expect(console.top.get_by_role("alert")).to_contain_text("base64")
    console.fill({"Key": "/wA="})
    console.click("Send")
    expect(console.column(KEY)).to_have_text(["binary ff 00"])
    assert stored(broker, topic) == [(b"\xff\x00", b"12", [("a", "ü".encode())])]


@pytest.mark.parametrize(
    ("key", "value"),
    [
        pytest.param(bytes(range(256)), "\ufeff\r\n\0\\'''\"); raise SystemExit #\u202e😀\r".encode(), id="hostile"),
        pytest.param(b"", None, id="tombstone", marks=pytest.mark.slow),
        pytest.param(None, b"\xff" * 500_000, id="huge", marks=pytest.mark.slow),
    ],
)
def test_send_again_and_the_python_code_keep_every_byte(console, broker, topic, key, value):
    headers = [("'\n\\😀", b"\xff"), ("__proto__", None), ("twice", b""), ("twice", b"\r\n")]
    produce(broker, topic, value, key=key, headers=headers)
    console.go(f"topics/{topic}?record=0:0")
    console.submit("Send again", {}, "Send")
    exec(console.copy_as_python(), {})
    assert stored(broker, topic) == [(key, value, headers)] * 3


def test_send_again_changes_only_what_was_edited(console, broker, topic):
    produce(broker, topic, "a\r\nb\nc\rd", key="k", headers={"h": "1\r\n2"})
    console.go(f"topics/{topic}?record=0:0")
    console.click("Send again")
    for label, keys in {"Value": "!\ne", "Header value": "3"}.items():
        field = console.top.get_by_label(label, exact=True)
        field.press("Control+End")
        field.press_sequentially(keys)
    for name in ("Null", "Text"):
        console.fill({"Format of Value": name, "Format of Key": name})
    console.click("Send")
    expect(console.page.locator("dialog form")).to_have_text([])
    assert stored(broker, topic)[1] == (b"k", b"a\r\nb\nc\rd!\r\ne", [("h", b"1\r\n23")])


def test_a_cleared_key_and_a_blank_header_are_not_sent(console, broker, topic):
    console.go(f"topics/{topic}")
    console.click("Produce record")
    console.click("Add header")
    console.fill({"Key": "k", "Value": "v", "Header value": "x"})
    console.click("Send")
    console.shows("has a value, but no name")
    console.fill({"Key": "", "Header value": ""})
    console.click("Send")
    expect(console.column(VALUE)).to_have_text(["v"])
    assert stored(broker, topic) == [(None, b"v", [])]


def test_errors_speak_of_the_console(console):
    alert = console.top.get_by_role("alert")
    for query, text in {
        "start=1,000": "Expected an offset",
        "partitions=7": "The tab Partitions",
        "filter=id>1,5": "comma",
        "filter=city=“Oslo”": "quot",
    }.items():
        console.go(f"topics/orders?{query}")
        expect(alert).to_contain_text(text)
        expect(alert).not_to_contain_text(re.compile("/api|openapi|column"))
    console.go("topics/orders?record=0:0")
    console.click("Send again")
    console.fill({"Topic": "odrers"})
    console.click("Send")
    expect(alert).to_contain_text("create the topic on the page Topics")


def test_schemas_explain_an_incompatibility_and_the_loss_of_their_topic(console, admin):
    def schema(kind):
        return json.dumps({"type": "record", "name": "Order", "fields": [{"name": "price", "type": kind}]})

    console.go("schemas")
    console.submit("Register schema", {"Subject": "prices-value", "Schema": schema("long")}, "Register")
    console.click("New version")
    console.fill({"Schema": schema("int")})
    console.click("Register")
    expect(console.top.get_by_role("alert").locator("strong")).to_have_text(re.compile(r"^price [^{]*version 1$"))
    # The browser has logged the rejected call.
    console.errors.clear()
    console.click("Cancel")
    console.go("topics/_schemas")
    console.click("Delete topic _schemas")
    console.shows("Every schema is lost")


def test_deleted_records_are_missed_and_not_lag(console, broker, admin, topic):
    produce(broker, topic, *map(str, range(50)))
    admin.alter_group_offsets("late", {(topic, 0): 5})
    admin.delete_records({(topic, 0): 30})
    console.go("groups?filter=late")
    expect(console.column(6)).to_have_text(["25 missed20"])
    console.click("late", "link")
    expect(console.figure("Lag in records")).to_have_text("20")
    console.shows("has missed 25 records")


def test_json_is_shown_as_written(console, broker, topic):
    value = r' {"id": 9007199254740993, "__proto__": {"a": [1.10, "]\""]}, "1": 1e999} '
    produce(broker, topic, value, '{"id":1,"id":2}')
    console.go(f"topics/{topic}?start=earliest&columns=yes")
    expect(console.rows.first).to_contain_text(r'9007199254740993{"a": [1.10, "]\""]}1e999')
    expect(console.rows.last).to_contain_text('{"id":1,"id":2}')
    console.click("Offset 0 of partition 0", "link")
    leaves = console.top.locator(".branch > div")
    expect(leaves).to_have_text(["id: 9007199254740993", "0: 1.10", r'1: "]\""', "1: 1e999"])
    console.click("Bytes")
    console.shows("00000000 20 7b 22 69")


def test_hostile_records_stay_text(console, broker, topic):
    shown_by_value = {
        MARKUP: MARKUP,
        json.dumps({MARKUP: MARKUP}): f'{MARKUP}: "{MARKUP}"',
        "a\u202eb\x1b": "U+202E",
        "[" * 100_000 + "]" * 100_000: "[1 item]",
        json.dumps(dict.fromkeys(range(50_000))): "49,900 left",
        json.dumps(['"' * 400_000]): "[1 item]",
    }
    produce(broker, topic, *shown_by_value, key=MARKUP, headers={MARKUP: MARKUP})
    for offset, shown in enumerate(shown_by_value.values()):
        console.go(f"topics/{topic}?columns=yes&record=0:{offset}")
        expect(console.control("Value", "group")).to_contain_text(shown)
        expect(console.page.locator("tbody tr")).to_have_count(len(shown_by_value))
        expect(console.page.locator("main img, main script")).to_have_count(0)
        assert console.page.locator("*").count() < 2000


@pytest.mark.parametrize("topic", [1, pytest.param(70, marks=pytest.mark.slow)], indirect=True)
def test_the_tail_continues_after_a_pause_and_stays_small(console, broker, topic):
    produce(broker, topic, "old")
    console.go(f"topics/{topic}")
    console.click("Live tail")
    expect(console.page.locator(".tail .badge")).to_have_text("Live")
    console.click("Pause")
    produce(broker, topic, "first", "second", partition=0)
    console.click("Resume")
    expect(console.column(VALUE)).to_have_text(["second", "first"])
    produce(broker, topic, *map(str, range(20_000)), partition=0)
    console.click("Pause")
    console.click("Resume")
    expect(console.column(VALUE).first).to_have_text("19999")
    expect(console.top).to_contain_text(re.compile(r"20,002 records received since [\d:]+, the last 100 shown"))


def test_a_reset_commits_the_previewed_offsets(console, broker, admin, topic):
    group = f"a/b?c#d%2F ü{MARKUP}"
    produce(broker, topic, *"abcde")
    admin.alter_group_offsets(group, {(topic, 0): 1})
    console.go("groups")
    console.click(group, "link")
    expect(console.figure("Lag in records")).to_have_text("4")
    console.click("Reset offsets")
    console.fill({"Move to": "The end"})
    console.click("Preview")
    console.shows("Skips 4")
    assert admin.list_group_offsets(group)[topic, 0].offset == 1
    produce(broker, topic, "later")
    console.click("Apply")
    expect(console.figure("Lag in records")).to_have_text("1")
    assert admin.list_group_offsets(group)[topic, 0].offset == 5
    console.submit(f"Delete group {group}", {}, "Delete")
    console.shows("billing")
    expect(console.control(group, "link")).to_have_count(0)


def test_names_survive_a_proxy_that_decodes_paths(console, admin, topic):
    def forward(route):
        """Changes the path as nginx does when it removes a prefix."""
        url = urlsplit(route.request.url)
        route.continue_(url=url._replace(path=quote(normpath(unquote(url.path)))).geturl())

    console.page.route("**/api/v1/**", forward)
    for group in ["a/b", "a~2Fb", "..", f"../topics/{topic}"]:
        admin.alter_group_offsets(group, {(topic, 0): 0})
        console.go(f"groups/{quote(group, safe='')}")
        expect(console.figure("Lag in records")).to_have_text("0")
        console.submit(f"Delete group {group}", {}, "Delete")
        assert not admin.list_group_offsets(group)
    assert topic in admin.list_topics()


@pytest.mark.slow
def test_members_and_open_transactions_are_listed(console, broker, topic):
    consumer = headwater.Consumer(broker, "orders", group="readers", client_id=MARKUP, auto_offset_reset="earliest")
    with consumer:
        consumer.poll()
        console.go("groups/readers/members")
        expect(console.column(2)).to_have_text([MARKUP])
        expect(console.column(5)).to_have_text([re.compile("orders0.1")])
    producer = headwater.Producer(broker, transactional_id="checkout", transaction_timeout_ms=600_000)
    with producer, producer.transaction():
        producer.send(topic, "pending").result()
        console.go("transactions")
        expect(console.rows).to_contain_text([f"checkoutOngoing{topic}"])
        console.go(f"topics/{topic}")
        console.shows("No records")
        console.click("Open and aborted transactions", "checkbox")
        expect(console.column(VALUE)).to_have_text(["pending"])
        expect(console.rows.locator(".badge.warn")).to_have_text(["Open"])


@pytest.mark.slow
def test_the_chart_shows_written_records(console, broker, topic):
    rate = console.page.locator(".legend", has_text="Written").locator("b")
    expect(rate).to_have_text("0")
    while rate.inner_text() in ("0", "no data"):
        produce(broker, topic, "x")
    expect(rate).to_have_text("0")


@pytest.mark.slow
def test_the_tail_drops_records_that_a_new_connection_repeats(console):
    def event(offset):
        record = {"partition": 0, "offset": offset, "timestamp": None, "key": f"order-{offset}", "headers": []}
        return f"data: {json.dumps(record)}\n\n"

    def answer(route):
        # Each connection breaks in the middle of an event, and before the next id.
        count = 3 if route.request.headers.get("last-event-id") == "0:0" else 2
        route.fulfill(body="event: start\nid: 0:0\ndata: {}\n\n" + "".join(map(event, range(count))) + "data: {")

    console.page.route("**/orders/tail*", answer)
    console.go("topics/orders?start=latest")
    expect_orders(console, [2, 1, 0])


@pytest.mark.slow
def test_a_link_cannot_inject_python_code(console):
    attack = quote("0]); raise SystemExit #'\nraise SystemExit")
    console.go(f"topics/orders?start={attack}&partitions={attack}&search={attack}")
    assert "SystemExit" not in compile(console.copy_as_python(), "copied", "exec").co_names


@pytest.mark.slow
def test_old_data_is_marked_until_the_server_answers_again(console):
    console.go("topics")
    console.shows("orders")
    console.page.context.set_offline(True)
    console.shows("out of date")
    console.shows("orders")
    expect(console.page.locator(".sidebar .badge")).to_have_text("Unknown")
    console.page.context.set_offline(False)
    expect(console.page.get_by_role("alert")).to_have_count(0)


@pytest.mark.slow
def test_a_hidden_tab_does_not_poll(console):
    set_hidden = """value => {
        Object.defineProperty(document, "hidden", { value, configurable: true });
        document.dispatchEvent(new Event("visibilitychange", { bubbles: true }));
        window.calls = 0;
    }"""
    console.shows("Leads")
    console.page.evaluate("() => { const real = fetch; fetch = (...all) => (window.calls++, real(...all)) }")
    console.page.evaluate(set_hidden, True)
    console.page.wait_for_timeout(6000)
    assert console.page.evaluate("calls") == 0
    with console.page.expect_request("**/api/v1/cluster"):
        console.page.evaluate(set_hidden, False)
