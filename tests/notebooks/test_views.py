"""Live views and the replay, in a real kernel and without one. `test_jupyterlab.py` uses a browser."""

from __future__ import annotations

import json
import pickle
import re
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import headwater
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
from headwater import Topic
from headwater._live.keys import Colors, labels
from headwater._live.monitor import TopicMonitor
from headwater.errors import MisuseError
from support.apache_kafka import Kafka
from support.distance import SMALL_BATCHES, distant_broker
from support.notebook import Notebook, Output, open_notebook
from support.waiting import until

pytestmark = pytest.mark.strict_warnings

HOSTILE = "<img src=x onerror=alert(1)>\"'$x$\u202e"
NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)


def seen(thing: Any) -> str:
    return Output(data={"text/html": thing._repr_html_()}).text


def picture(view: headwater.types.LiveView) -> str:
    view.refresh()
    return str(view)


@pytest.fixture(scope="module")
def notebook(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Notebook]:
    with open_notebook(tmp_path_factory.mktemp("notebook")) as opened:
        opened.value(
            "import headwater, threading, polars as pl; broker = headwater.Broker(); admin = headwater.Admin(broker)"
        )
        opened.value("producer = headwater.Producer(broker); send = lambda *a, **k: producer.send(*a, **k).result(60)")
        opened.value("views = lambda: sum(each.name == 'headwater-view' for each in threading.enumerate())")
        yield opened


def test_a_view_follows_its_topic_until_its_cell_runs_again(notebook: Notebook) -> None:
    first, status = notebook.run(
        "admin.create_topic('a', partitions=2); broker.topics['a'].watch(interval=0.1)", "cell"
    )
    notebook.value(f"send('a', {json.dumps({HOSTILE: HOSTILE})!r}, key={HOSTILE!r}, partition=1)")
    notebook.shows(first, "P1 0 <img … 1 next .*The newest records")
    assert "● live" in status.html
    assert ("<img" in first.html, "\u202e" in first.html) == (False, False)
    second, second_status = notebook.run("view = broker.topics['a'].watch()", "cell")
    assert (status.text, notebook.value("views()")) == ("■ stopped", "1")
    notebook.value("admin.delete_topics('a')")
    notebook.shows(second_status, "⚠ BrokerError: .*does not exist")
    assert "P1 0" in second.text
    assert notebook.run("pass", "cell") == []
    assert notebook.value("views(), view.is_running, admin.list_groups()") == "(0, False, [])"


def test_a_replay_feeds_a_query_and_a_chart(notebook: Notebook) -> None:
    table, _ = notebook.run("headwater.watch_sql('SELECT sum(n) AS total FROM b', broker, interval=0.1)", "table")
    chart, _ = notebook.run("headwater.watch_sql('FROM b', broker, chart=lambda rows: f'{len(rows)} points')", "chart")
    assert table.text.startswith("waiting for records")
    cell = "replay = headwater.replay(pl.DataFrame({'n': [1] * 40}), broker, 'b', rate=%s)"
    slow, slow_status = notebook.run(cell % 0.001, "replay")
    notebook.shows(slow, "Replay to b 1 of 40 11 h left; the next row follows in 17 min")
    quick, quick_status = notebook.run(cell % 100, "replay")
    for output, text in [
        (slow, "1 of 40$"),
        (slow_status, "■ stopped"),
        (quick, "40 of 40"),
        (quick_status, "✓ done"),
        (table, "total 41$"),
        (chart, "41 points"),
    ]:
        notebook.shows(output, text)
    assert notebook.run("pass", "table") == notebook.run("pass", "chart") == []
    assert "Referenced column" in notebook.run("headwater.watch_sql('SELECT m FROM b', broker)")[-1].text


def test_a_resting_view_renews_its_status_and_ends_with_its_broker(notebook: Notebook) -> None:
    notebook.value("own = headwater.Broker(); headwater.Producer(own).send('c', 'x', key='k').result(60)")
    _, resting = notebook.run("own.topics['c'].watch(interval='1h')", "resting")
    first = resting.text
    notebook.until(lambda: resting.text != first)
    topic, status, _, query_status = notebook.run("own.topics['c'].watch(); headwater.watch_sql('FROM c', own)", "both")
    notebook.value("own.close()")
    for each in (status, query_status):
        notebook.shows(each, "^■ the broker is stopped$")
    assert "P0 0 k" in topic.text
    assert notebook.run("pass", "resting") == []


def test_a_query_follows_the_clock_on_an_idle_topic(notebook: Notebook) -> None:
    query = "SELECT count(*) AS recent FROM d WHERE __timestamp > ago(INTERVAL 1 SECOND)"
    notebook.value("import time; headwater.sql('SELECT 1', broker)")
    code = f"send('d', '{{}}', timestamp=int(time.time() * 1000) + 1000); headwater.watch_sql({query!r}, broker)"
    table, _ = notebook.run(code, "clock")
    notebook.shows(table, "recent 0")
    assert notebook.run("pass", "clock") == []


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        (["oslo", "amsterdam", ""], ["oslo", "amste…", ""]),
        (["customer-1", "customer-10", "customer-11"], ["…1", "…10", "…11"]),
        (["customer-10", "customer-20"], ["…10", "…20"]),
        (["customer-1", "customer-2", "supplier-1", "supplier-2"], ["c…1", "c…2", "s…1", "s…2"]),
        (['{"id":7,"shop":"a"}', '{"id":12,"shop":"a"}'], ["…7", "…12"]),
        (["1700000123", "1700000124"], ["…00123", "…00124"]),
        (["sensor/north/1", "sensor/north/2", "sensor/south/1"], ["…rth/1", "…rth/2", "…uth/1"]),
        ([b"\x80\0\0\1", b"\x80\0\0\2"], ["…00001", "…00002"]),
        (["x" * 600 + "a", "x" * 600 + "b"], ["…#1", "…#2"]),
    ],
)
def test_labels_show_what_tells_keys_apart(keys: list[Any], expected: list[str]) -> None:
    raw = [key.encode() if isinstance(key, str) else key for key in keys]
    found = labels(raw)
    assert [found[key] for key in raw] == expected


def test_a_few_keys_have_different_colors_however_they_are_spread() -> None:
    colors = Colors([0, 1, 2])
    partitions = [2, 2, 2, 0, 2, 2, 2, 1]
    assert len({colors.of(bytes([key]), partition) for key, partition in enumerate(partitions)}) == 8


def test_no_label_or_color_is_in_two_partitions(notebook: Notebook) -> None:
    notebook.value("admin.create_topic('e', partitions=3); [send('e', 'x', key=f'customer-{n}') for n in range(12)]")
    picture, _ = notebook.run("broker.topics['e'].watch().stop()")
    rows = picture.html.split('title="partition ')[1:]
    colors = [set(re.findall(r"border:1px solid rgb\((.*?)\)", row)) for row in rows]
    assert (len(rows), sum(map(len, colors))) == (3, 8)
    assert sum(map(len, colors)) == len(set().union(*colors))
    assert sorted(map(int, re.findall(r"<b>…(\d+)</b>", picture.html))) == list(range(12))
    assert "keys are shortened: …0 is customer-0" in picture.text


def test_partitions_groups_and_their_changes(target: Any, broker: Any, topic: str) -> None:
    admin = headwater.Admin(broker)
    view = Topic(topic, target).watch()
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, ["x"] * 30, keys=["a", "b", None] * 10, partition=0)
        producer.produce(topic, None, key="gone", partition=1)
    admin.alter_group_offsets(topic, {(topic, 0): 25})
    until(lambda: "lag at least 5, no members" in picture(view), "no group")
    assert "P0 | 0:a 1:b 2:· … 21:a 22:b" in str(view)
    assert "P1 | 0:gone∅\nP2 |" in str(view)
    with headwater.Consumer(broker, topic, group=topic, enable_auto_commit=False, auto_offset_reset="earliest") as one:
        one.poll(timeout=60)
        assert "member 1 (P0 P1 P2)" in picture(view)
        assert f"group {topic} has rebalanced, and has 1 member" in str(view)
    admin.delete_records({(topic, 0): 27})
    assert re.search("P0 . 27:a 28:b 29:·\n.*the oldest records were deleted: 27", picture(view), re.S)
    assert admin.list_group_offsets(topic)[topic, 0].offset == 25
    with pytest.raises(MisuseError, match="no partition 7"):
        Topic(topic, target).watch(partitions=[7])


@pytest.mark.long
def test_compaction_leaves_gaps() -> None:
    config = {
        "cleanup.policy": "compact",
        "segment.ms": 50,
        "min.cleanable.dirty.ratio": 0.99,
        "max.compaction.lag.ms": 10**9,
    }
    with headwater.Broker(config={"log.cleaner.backoff.ms": 50}) as broker, headwater.Producer(broker) as producer:
        (admin := headwater.Admin(broker)).create_topic(
            "t", partitions=1, topic_config=config | {"cleanup.policy": "delete"}
        )
        for key, timestamp in [("a", 0), ("a", 0), ("b", 1000)]:
            producer.send("t", "x", key=key, timestamp=int(datetime.now(UTC).timestamp() * 1000) + timestamp).result(60)
        view = broker.topics["t"].watch()
        admin.alter_topic_config("t", config)
        until(lambda: "P0 | (0) 1:a 2:b" in picture(view), "no gap")
        assert "compaction has removed records of partition 0" in str(view)


def test_a_chosen_group_that_the_user_may_not_see_is_an_error() -> None:
    with headwater.Broker(secure=True) as broker, headwater.Admin(broker) as admin:
        admin.create_topic("t", partitions=1)
        admin.alter_group_offsets("g", {("t", 0): 0})
        admin.create_acls(headwater.types.Acl("alice", "read", "topic", "t"))
        admin.set_scram_credentials("alice", "a password")
        topic = Topic("t", str(broker.bootstrap_servers), config=broker.client_settings("alice", "a password"))
        assert "group" not in picture(topic.watch())
        with pytest.raises(headwater.errors.AuthorizationError, match="group"):
            topic.watch(groups=["g"])


def test_the_cost_of_a_picture_has_a_limit() -> None:
    with distant_broker() as (broker, relay):
        admin = headwater.Admin(broker)
        admin.create_topic("t", partitions=40)
        with headwater.Producer(broker, config=SMALL_BATCHES) as producer:
            for partition in range(40):
                producer.produce_many("t", [b"x" * 500] * 600, partition=partition)
        for group in range(12):
            admin.alter_group_offsets(f"g{group}", {("t", 0): 1})
        view = Topic("t", relay.address).watch()
        until(lambda: "9 more groups" in picture(view), "groups are missing")
        assert ("32 more partitions" in str(view), str(view).count("group g")) == (True, 3)
        headwater.Producer(broker).send("t", "x", partition=0).result(60)
        relay.reset()
        view.refresh()
        assert (relay.connections, relay.received_bytes < 1 << 20) == (0, True)


def test_a_picture_only_reads_the_partitions_that_have_changed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headwater._live.monitor.REREAD_SECONDS", 0)
    with distant_broker() as (broker, relay), headwater.Producer(broker, compression_type="none") as producer:

        def fill(key: str) -> None:
            admin.create_topic("t", partitions=8)
            for partition in range(8):
                producer.send("t", b"x" * 100_000, key=key, partition=partition).result(60)

        admin = headwater.Admin(broker)
        fill("old")
        with closing(TopicMonitor("t", relay.address, {}, None, None)) as monitor:
            monitor.poll()
            admin.delete_topics("t")
            fill("new")
            assert {record.key for record in monitor.poll().newest} == {b"new"}
            producer.send("t", "x", key="later", partition=0).result(60)
            relay.reset()
            assert monitor.poll().newest[0].key == b"later"
            assert relay.received_bytes < 150_000


def test_a_query_shows_every_type_and_notices_a_recreated_topic(broker: Any, topic: str) -> None:
    with pytest.raises(headwater.errors.QueryError, match="Parser Error"):
        headwater.watch_sql(f'SELEC 1 FROM "{topic}"', broker)
    view = headwater.watch_sql(f'SELECT sum(a), INTERVAL 1 DAY, histogram(a), NULL FROM "{topic}"', broker)
    for a in (1, 500):
        headwater.Producer(broker).send(topic, json.dumps({"a": a}), partition=0).result(60)
        assert picture(view).endswith(f"{a}  1 day  {{{a}=1}}  None")
        (admin := headwater.Admin(broker)).delete_topics(topic)
        admin.create_topic(topic, partitions=3)


def test_a_replay_ignores_later_changes_of_its_frame(broker: Any, topic: str) -> None:
    frame = pd.DataFrame({"a": range(5)})
    replay = headwater.replay(frame, broker, topic, rate=50)
    frame.loc[:, "a"] = -1
    replay.wait(60)
    assert sorted(broker.topics[topic].to_arrow()["a"].to_pylist()) == [0, 1, 2, 3, 4]


@pytest.mark.slow
@pytest.mark.external
def test_apache_kafka(tmp_path: Path, request: pytest.FixtureRequest) -> None:
    kafka = Kafka(tmp_path / "kafka", 1)
    request.addfinalizer(lambda: kafka.run("stop"))
    address = kafka.start()
    headwater.Admin(address).create_topic("t", partitions=1)
    assert headwater.replay(pa.table({"k": ["a", "b"], "n": [1, 2]}), address, "t", key="k").wait(60) == 2
    view = Topic("t", address).watch()
    query = headwater.watch_sql("SELECT sum(n) FROM t", address)
    with headwater.Consumer(address, "t", group="g", auto_offset_reset="earliest") as consumer:
        consumer.poll(max_records=1, timeout=60)
        consumer.commit()
        until(lambda: "lag 1, member 1 (P0)\nP0 | 0:a 1:b" in picture(view), lambda: str(view))
    assert picture(query).endswith("3")


def test_a_failover() -> None:
    with headwater.Cluster(3) as cluster:
        headwater.Admin(cluster.bootstrap_servers).create_topic("t", partitions=1, replication_factor=3)
        view = cluster.watch()
        leader = cluster.leader("t")
        cluster.kill(leader)
        until(lambda: f"node {leader} leaves the ISR of t-0" in picture(view), "no failover")
        assert re.search(rf"node {leader} is down\n(.*\n)*.* node {cluster.leader('t')} now leads t-0", str(view))


@pytest.mark.parametrize("frame", [pd.DataFrame, pl.DataFrame, pa.table])
def test_a_replay_keeps_the_distances_of_its_times(broker: Any, topic: str, frame: Any) -> None:
    times = [NOON + timedelta(hours=hours) for hours in (0, 2, 1, 3)]
    replay = headwater.replay(frame({"at": times, "k": [7] * 4}), broker, topic, time="at", speed=36_000, key="k")
    assert (replay.wait(60), replay.is_running) == (4, False)
    records = broker.topics[topic].head()
    assert [json.loads(each.value)["at"][11:13] for each in records] == ["12", "14", "13", "15"]
    assert {(each.key, json.loads(each.value)["k"]) for each in records} == {(b"7", 7)}
    assert all(
        each.timestamp - records[0].timestamp >= ms - 5 for each, ms in zip(records, (0, 200, 200, 300), strict=True)
    )


def test_a_replay_stops_and_fails_loudly(broker: Any, topic: str) -> None:
    replay = headwater.replay(pa.table({"n": range(10**6)}), broker, topic, rate=200)
    with replay, pytest.raises(headwater.errors.TimedOutError, match="of 1,000,000 rows, and continues"):
        replay.wait(0.1)
    assert replay.wait(60) == broker.topics[topic].count()
    failing = headwater.replay(pa.table({"n": [1, 2], "p": [0, 99]}), broker, topic, partition="p")
    with pytest.raises(headwater.HeadwaterError, match="99"):
        failing.wait(120)
    assert failing.sent == 1
    assert headwater.replay(pa.table({"n": pa.array([], pa.int64())}), broker, topic).wait(60) == 0


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"rate": 0}, "above 0"),
        ({"rate": 1, "time": "n"}, "both set the pace"),
        ({"speed": 2}, "needs the column `time`"),
        ({"time": "m"}, "unknown column"),
        ({"time": "n"}, "a number has no unit"),
        ({"key": "m"}, "`m`"),
    ],
)
def test_mistakes_of_a_replay(broker: Any, topic: str, options: Any, message: str) -> None:
    with pytest.raises(MisuseError, match=message):
        headwater.replay(pa.table({"n": [1]}), broker, topic, **options)


@pytest.mark.long
@pytest.mark.parametrize("value_format", ["json", "avro"])
def test_records_are_shown_as_columns(target: Any, topic: str, value_format: str, capsys: Any) -> None:
    wide = {f"column_{n}": ["x" * 100] * 30 for n in range(20)}
    with headwater.Producer(target) as producer:
        producer.send_arrow(
            topic, pa.table({"id": range(30), "note": [HOSTILE] * 30, **wide}), value_format=value_format
        )
    with headwater.Consumer(target, topic) as consumer:
        polled = consumer.poll_arrow(value_format=value_format, timeout=60)
    scan = Topic(topic, target).scan()
    head = Topic(topic, target).head()
    capsys.readouterr()
    for thing in (head, scan, polled):
        assert re.search(r"id note column_0 .* <img src=x .* more columns: column_", seen(thing))
        assert "<img" not in thing._repr_html_()
    assert (capsys.readouterr().err, pickle.loads(pickle.dumps(head))) == ("", head)
    # Looking at a scan does not pin it.
    headwater.Producer(target).send(topic, None).result(60)
    assert scan.count() == 31
