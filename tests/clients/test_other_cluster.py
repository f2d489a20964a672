"""A cluster behind a tunnel advertises the address of the user's own broker. No client may touch that broker."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import headwater
import pytest
from headwater import Admin, Broker, Consumer, Producer, ShareConsumer, Topic, connect
from headwater.errors import WrongClusterError
from support import server
from support.distance import Relay
from support.rest import Rest, console
from support.secured_kafka import kafka_advertising

TOPIC = "orders"
# Longer than the timeout of a test, so a call that waits for it fails the test.
FOREVER = 3600
PATIENT: dict[str, Any] = {"default.api.timeout.ms": FOREVER * 1000}


@dataclass
class Tunnel:
    address: str
    remote_id: str
    local: Broker

    def check(self, message: str) -> None:
        """Checks that a message explains the mistake, and that the local broker is as it was."""
        assert f"the cluster at {self.address} (id {self.remote_id})" in message
        assert f"advertises {self.local.bootstrap_servers}, but" in message
        assert f"another cluster (id {cluster_id(self.local)})" in message
        assert "`advertised.listeners`" in message
        with Admin(self.local) as admin:
            assert (admin.list_topics(), admin.list_groups()) == ([TOPIC], [])
        assert values(self.local) == ["local"]


def cluster_id(cluster: Any) -> str:
    with Admin(cluster) as admin:
        return admin.describe_cluster().cluster_id


def fill(cluster: Any, site: str) -> None:
    with Producer(cluster) as producer:
        producer.produce(TOPIC, json.dumps({"site": site}))


def values(cluster: Any) -> list[str]:
    return [json.loads(record.value or "")["site"] for record in Topic(TOPIC, cluster).tail(10)]


@pytest.fixture(scope="module")
def tunnel() -> Iterator[Tunnel]:
    with (
        Broker() as local,
        Broker(config={"advertised.listeners": f"PLAINTEXT://{local.bootstrap_servers}"}) as remote,
        Relay(0) as relay,
    ):
        fill(local, "local")
        fill(remote, "remote")
        relay.target = str(remote.bootstrap_servers)
        yield Tunnel(relay.address, cluster_id(remote), local)


def produce(address: str, _: Path) -> None:
    with Producer(address, delivery_timeout_ms=FOREVER * 1000) as producer:
        producer.produce(TOPIC, "{}")


def transact(address: str, _: Path) -> None:
    with Producer(address, transactional_id="writer") as producer, producer.transaction():
        producer.produce(TOPIC, "{}")


def consume(address: str, **settings: Any) -> None:
    with Consumer(address, TOPIC, **settings) as consumer:
        consumer.poll(timeout=FOREVER)


def take_task(address: str, _: Path) -> None:
    with ShareConsumer(address, TOPIC, group="workers") as consumer:
        consumer.poll(timeout=FOREVER)


def delete(address: str, _: Path) -> None:
    with Admin(address, config=PATIENT) as admin:
        admin.delete_topics([TOPIC])


def clone(address: str, _: Path) -> None:
    with Broker() as target:
        headwater.copies.clone(TOPIC, target, source=address)


CALLS: dict[str, Callable[[str, Path], object]] = {
    "produce": produce,
    "transaction": transact,
    "consume": lambda address, _: consume(address),
    "classic group": lambda address, _: consume(address, group="g", group_protocol="classic"),
    "consumer group": lambda address, _: consume(address, group="g", group_protocol="consumer"),
    "share group": take_task,
    "delete": delete,
    "scan": lambda address, _: headwater.scan(TOPIC, address).count(),
    "sql": lambda address, _: headwater.sql(f"SELECT * FROM {TOPIC}", address).fetchall(),
    "export": lambda address, folder: headwater.export(TOPIC, address, folder / "table", progress=False),
    "clone": clone,
    "backup": lambda address, folder: headwater.copies.backup(address, folder / "backup"),
}


@pytest.mark.parametrize("name", CALLS)
def test_a_call_is_refused(tunnel: Tunnel, name: str, tmp_path: Path) -> None:
    with pytest.raises(WrongClusterError) as raised:
        CALLS[name](tunnel.address, tmp_path)
    assert not raised.value.retriable
    tunnel.check(str(raised.value))


def test_a_pipeline_fails_and_does_not_retry(tunnel: Tunnel, tmp_path: Path) -> None:
    sink = connect.SqlSink(url=f"sqlite:///{tmp_path}/shop.db", topic=TOPIC, table="orders")
    with pytest.raises(connect.PipelineError) as raised:
        connect.Runner({"orders": sink}, tunnel.address).catch_up()
    tunnel.check(str(raised.value))


@pytest.mark.parametrize(
    "command", [f"topic delete {TOPIC}", "topic create new", f"produce {TOPIC}", f"consume {TOPIC}"]
)
def test_a_command_is_refused(tunnel: Tunnel, command: str) -> None:
    done = server.headwater(*command.split(), "-b", tunnel.address, stdin="{}", check=False)
    assert (done.returncode, done.stdout) == (1, b"")
    tunnel.check(done.stderr.decode())


@pytest.mark.long
def test_rest_calls_are_refused(tunnel: Tunnel) -> None:
    with console("-b", tunnel.address) as (url, _):
        rest = Rest(url)
        topic = f"topics/{TOPIC}"
        # Each write and each download starts a client, which could try the addresses in any order.
        calls = [("POST", f"{topic}/records", {"records": [{"value": "{}"}]}), ("GET", f"{topic}/records.arrow", None)]
        for method, path, body in [*calls * 8, ("GET", f"{topic}/records", None), ("DELETE", topic, None)]:
            response = rest.send(method, path, body)
            assert response.status_code in (502, 503)
            tunnel.check(response.text)


def test_the_status_is_that_of_the_cluster_at_the_bootstrap_address(tunnel: Tunnel) -> None:
    done = server.headwater("cluster", "status", "--json", "-b", tunnel.address, check=False)
    status = json.loads(done.stdout)
    assert (status["cluster_id"], status["verdict"]) == (tunnel.remote_id, "unavailable")
    assert [node["state"] for node in status["nodes"]] == ["foreign"]


def test_a_tunnel_to_the_advertised_address_works() -> None:
    with Relay(0) as relay, Broker(config={"advertised.listeners": f"PLAINTEXT://{relay.address}"}) as remote:
        relay.target = str(remote.bootstrap_servers)
        fill(remote.bootstrap_servers, "remote")
        assert values(relay.address) == ["remote"]


def test_clients_follow_a_tunnel_that_is_moved_to_another_site() -> None:
    with Relay(0) as relay, Producer(relay.address) as producer, Admin(relay.address) as admin:
        for site in ("first", "second"):
            with Broker() as broker:
                relay.target = str(broker.bootstrap_servers)
                producer.produce(TOPIC, json.dumps({"site": site}))
                producer.flush()
                assert values(broker) == [site]
                admin.delete_topics([TOPIC])


@pytest.mark.long
@pytest.mark.parametrize(("mechanism", "login_round_trips"), [("", 0), ("PLAIN", 2), ("SCRAM-SHA-256", 3)])
def test_the_check_adds_no_round_trip(mechanism: str, login_round_trips: int) -> None:
    config = {
        "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": mechanism,
        "headwater.initial.users": "alice:secret",
    }
    login = {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": mechanism,
        "sasl.username": "alice",
        "sasl.password": "secret",
    }
    with Relay(0.2) as relay, Broker(config=config if mechanism else {}) as broker:
        relay.target = str(broker.bootstrap_servers)
        with Admin(relay.address, config=login if mechanism else {}) as admin:
            admin.list_topics()
        # The others are for TCP, the versions and the topics.
        assert relay.round_trips == login_round_trips + 3


@pytest.mark.external
def test_apache_kafka_behind_a_tunnel_for_a_user_without_permissions(tmp_path: Path) -> None:
    with Broker() as local, kafka_advertising(tmp_path, str(local.bootstrap_servers)) as remote:
        fill(local, "local")
        with pytest.raises(WrongClusterError) as raised:
            delete(remote, tmp_path)
        Tunnel(remote, cluster_id(remote), local).check(str(raised.value))
        # The other way around, with Apache Kafka as the broker that is refused.
        with (
            Broker(config={"advertised.listeners": f"PLAINTEXT://{remote}"}) as other,
            pytest.raises(WrongClusterError, match=f"another cluster .id {cluster_id(remote)}"),
        ):
            delete(str(other.bootstrap_servers), tmp_path)
