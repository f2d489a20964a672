"""Starting and stopping the HTTP port, its limits, and its behaviour while nodes fail."""

from __future__ import annotations

import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import headwater
import psutil
import pytest
import requests
from support.cluster import Cluster
from support.rest import Rest, console
from support.server import HEADWATER, Server, free_port, open_files_limit
from support.server import headwater as command
from support.waiting import until


def listening_ports(pid: int | None = None) -> set[int]:
    return {one.laddr.port for one in psutil.Process(pid).net_connections("tcp4") if one.status == psutil.CONN_LISTEN}


@pytest.fixture
def rest() -> Iterator[Rest]:
    with headwater.Broker() as broker:
        yield Rest(broker.console().url)


def test_default_ports_do_not_collide(tmp_path: Path) -> None:
    with Server(tmp_path / "a", http=[]) as one, Server(tmp_path / "b", http=[]) as other:
        for server in (one, other):
            assert server.http_url.startswith("http://127.0.0.1:")
            assert Rest(server.http_url).get("session")["bootstrap_servers"] == server.bootstrap
        taken = one.http_url.removeprefix("http://")
        done = command("start", "--data", str(tmp_path / "c"), "--listen", "127.0.0.1:0", "--http", taken, check=False)
        assert (done.returncode, b"--http HOST:PORT" in done.stderr) == (1, True)
    with Server(tmp_path / "a", http=["--no-http"]) as server:
        assert len(listening_ports(server.pid)) == 1


def test_an_embedded_broker_has_a_port_from_the_first_call_until_it_stops(tmp_path: Path) -> None:
    before = listening_ports()
    broker = headwater.Broker(tmp_path)
    assert not listening_ports() - before
    link = broker.console()
    assert link == broker.console() == f"{link.url}/"
    assert len(listening_ports() - before) == 2
    with pytest.raises(headwater.errors.MisuseError, match="already runs"):
        broker.console("127.0.0.1:1")
    rest = Rest(link.url)
    events = rest.tail(rest.topic())
    next(events)
    broker.close()
    assert [event["event"] for event in events] == ["end"]
    assert not listening_ports() - before
    with pytest.raises(headwater.errors.ClosedError):
        broker.console()
    headwater.Broker(tmp_path).close()


def test_a_starting_node_is_live_but_not_ready(tmp_path: Path) -> None:
    own, *others, http = (f"127.0.0.1:{free_port()}" for _ in range(4))
    options = ["--data", str(tmp_path), "--listen", own, "--join", ",".join([own, *others]), "--http", http]
    with subprocess.Popen([*HEADWATER, "start", *options]) as node:
        try:
            until(lambda: len(listening_ports(node.pid)) == 2, "both ports")
            assert Rest(f"http://{http}").get("/health/live") == {"status": "ok"}
            assert "starting" in Rest(f"http://{http}").fails(503, "GET", "/health/ready")["message"]
        finally:
            node.kill()


def test_a_node_works_if_it_cannot_reach_its_advertised_address(tmp_path: Path) -> None:
    with Server(tmp_path, f"advertised.listeners=PLAINTEXT://127.0.0.1:{free_port()}") as server:
        rest = Rest(server.http_url)
        rest.produce(topic := rest.topic(), "a")
        assert rest.values(topic) == ["a"]


def test_a_console_explains_an_unreachable_cluster() -> None:
    with console("-b", f"127.0.0.1:{free_port()}") as (url, _):
        assert Rest(url).get("cluster")["verdict"] == "unavailable"


def large_topic(rest: Rest) -> str:
    """Returns a topic that does not fit into the buffers of a connection."""
    topic = rest.topic()
    with headwater.Producer(rest.get("session")["bootstrap_servers"]) as producer:
        producer.produce_many(topic, [b"x" * 500_000] * 60)
    return topic


def test_vanished_readers_free_their_slots(rest: Rest) -> None:
    topic = large_topic(rest)
    for path in ["tail"] * 70 + ["records.arrow"] * 10:
        rest.connect(f"topics/{topic}/{path}").close()


@pytest.mark.slow
def test_stalled_readers_lose_their_slots(rest: Rest) -> None:
    topic = large_topic(rest)
    with ExitStack() as stalled:
        for _ in range(3):
            stalled.enter_context(rest.connect(f"topics/{topic}/records.arrow"))
        rest.produce(topic, "other calls work")
        statuses = []
        until(
            lambda: statuses.append(rest.send("GET", f"topics/{topic}/records.arrow").status_code) or 200 in statuses,
            "a slot",
        )
        assert set(statuses) <= {200, 429}


def test_idle_connections_do_not_lock_others_out(tmp_path: Path) -> None:
    with Server(tmp_path, run_with=open_files_limit(512)) as server, ExitStack() as idle:
        rest = Rest(server.http_url)
        events = rest.tail(topic := rest.topic())
        next(events)
        for _ in range(600):
            idle.enter_context(rest.connect())
        rest.produce(topic, "a")
        assert next(events)["data"]["value"] == "a"


@pytest.mark.long
def test_acknowledged_records_survive_the_loss_of_the_bootstrap_server(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster, console("-b", cluster.nodes[0].bootstrap) as (url, _):
        rest = Rest(url)
        acknowledged = []
        done = threading.Event()
        topic = rest.topic(3)
        single = rest.topic(3, replication_factor=1)
        rest.produce(single, *({"value": "a", "partition": partition} for partition in range(3)))

        def write(through: Rest, name: str) -> None:
            with suppress(requests.RequestException):
                for number in range(100_000):
                    record = {"value": f"{name}{number}", "partition": number % 3}
                    if through.send("POST", f"topics/{topic}/records", {"records": [record]}).ok:
                        acknowledged.append(record["value"])
                    if done.is_set():
                        return

        with ThreadPoolExecutor() as pool, ExitStack() as stack:
            stack.callback(done.set)
            pool.map(write, [rest, *(Rest(node.http_url) for node in cluster.nodes)], "abcd")
            until(lambda: len(acknowledged) > 30, "writes")
            cluster.nodes[0].kill()
            before = len(acknowledged)
            until(lambda: sum(value[0] == "a" for value in acknowledged[before:]) > 6, "writes after the failover")
        values = rest.values(topic, limit=10_000)
        assert len(values) == len(set(values))
        assert set(acknowledged) <= set(values)

        page = rest.get(f"topics/{single}/records")
        assert (len(page["records"]), page["complete"], bool(page["warnings"])) == (2, False, True)
        # The end of the missing partition is unknown, so no later request could continue there.
        rest.fails(503, "GET", f"topics/{single}/tail")
        [listed] = [one for one in rest.get("topics")["topics"] if one["name"] == single]
        assert (listed["leaderless"], listed["records"]) == (1, None)

        events = rest.tail(single, start="earliest", limit=3)
        assert next(events)["data"]["warnings"]
        cluster.start()
        assert sorted(event["data"]["partition"] for event in events if "event" not in event) == [0, 1, 2]


def test_records_that_expand_are_rejected_without_affecting_others(rest: Rest) -> None:
    topic = rest.topic()
    limits = {"max_request_size": 2**26, "buffer_memory": 2**27}
    with headwater.Producer(rest.get("session")["bootstrap_servers"], compression_type="zstd", **limits) as producer:
        producer.produce_many(topic, ["first", "x" * (33 << 20)])
    assert [record["value"] for record in rest.get(f"topics/{topic}/records")["records"]] == ["first"]
    assert rest.fails(422, "GET", f"topics/{topic}/records?start=1")["code"] == "RECORD_TOO_LARGE"
    assert "16 MiB" in rest.fails(422, "GET", f"topics/{topic}/records.jsonl?start=1")["message"]
    rest.produce(topic, "last")
    assert [record["value"] for record in rest.get(f"topics/{topic}/records", order="newest")["records"]] == ["last"]
    for order in ("oldest", "newest"):
        page = rest.get(f"topics/{topic}/records", order=order, decode="true")
        assert sorted(record["value"] for record in page["records"]) == ["first", "last"]
        assert f"left out: offsets 1 to 1 of {topic}-0" in page["warnings"][0]
    assert list(rest.tail(topic, start=1))[-1]["data"]["code"] == "RECORD_TOO_LARGE"


def test_large_batches_are_rejected_without_affecting_others(rest: Rest) -> None:
    topic = rest.topic(configs={"max.message.bytes": 2**26})
    limits = {"max_request_size": 2**26, "buffer_memory": 2**27}
    with headwater.Producer(rest.get("session")["bootstrap_servers"], compression_type="none", **limits) as producer:
        for value in ("x" * (18 << 20), "x" * (5 << 20), "last"):
            producer.send(topic, value).result()
    for path in ("records", "records.jsonl"):
        assert rest.fails(422, "GET", f"topics/{topic}/{path}")["code"] == "RECORD_TOO_LARGE"
    assert list(rest.tail(topic, start=1, limit=1))[-1]["data"]["code"] == "RECORD_TOO_LARGE"
    assert rest.get(f"topics/{topic}/records", start=1)["records"][0]["offset"] == 1
    assert list(rest.tail(topic, start=2, limit=1))[1]["data"]["value"] == "last"


def test_the_redirect_of_a_prefix_keeps_the_query(rest: Rest) -> None:
    with console("-b", rest.get("session")["bootstrap_servers"], "--http-prefix", "kafka") as (url, _):
        response = requests.get(f"{url}?token=a%20b", allow_redirects=False, timeout=30)
        assert response.headers["location"] == "/kafka/?token=a%20b"
