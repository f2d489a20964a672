"""Behind a tunnel, the advertised addresses do not work. Clients say so, and `headwater.address.map` fixes it."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import headwater
import pyarrow as pa
import pytest
from cryptography import x509
from headwater import Admin, Broker, Consumer, Producer, connect, streams
from headwater.errors import AuthenticationError, ConfigError, ConnectionFailedError, WrongClusterError
from support import certificates, server
from support.proxies import Tunnel

MAP = "headwater.address.map"
# No name server is asked for it, because the name is not valid.
ADVERTISED = "kafka-0..invalid:9092"
# Longer than the timeout of a test, so a call that waits for it fails the test.
FOREVER_MS = 3_600_000


@pytest.fixture(scope="module")
def tunnel() -> Iterator[str]:
    settings = {**server.QUICK_GROUPS, "advertised.listeners": f"PLAINTEXT://{ADVERTISED}"}
    with Broker(config=settings) as broker, Tunnel(broker.bootstrap_servers) as tunnel:
        with Producer(broker) as producer:
            producer.produce("orders", '{"n": 1}')
        yield tunnel.address


def produce(address: str, config: dict[str, Any], _: Path) -> int:
    with Producer(address, config=config, delivery_timeout_ms=FOREVER_MS) as producer:
        return producer.send("others", "{}").result().offset + 1


def consume(address: str, config: dict[str, Any], _: Path) -> int:
    with Consumer(address, "orders", group="readers", auto_offset_reset="earliest", config=config) as consumer:
        return len(consumer.poll(timeout=FOREVER_MS / 1000))


def scan(address: str, config: dict[str, Any], _: Path) -> int:
    return headwater.scan("orders", address, config=config | {"default.api.timeout.ms": FOREVER_MS}).count()


def export(address: str, config: dict[str, Any], folder: Path) -> int:
    return headwater.export("orders", address, folder / "table", config=config).records


def backup(address: str, config: dict[str, Any], folder: Path) -> int:
    headwater.copies.backup(address, folder / "backup", topics="orders", config=config)
    return headwater.scan("orders", folder / "backup").count()


CALLS: list[Callable[[str, dict[str, Any], Path], int]] = [produce, consume, scan, export, backup]


@pytest.mark.long
def test_every_client_names_the_cause_without_waiting_for_its_timeout(tunnel: str, tmp_path: Path) -> None:
    with ThreadPoolExecutor(len(CALLS) + 1) as threads:
        command = threads.submit(server.headwater, "consume", "orders", "-b", tunnel, check=False)
        errors = [call.exception() for call in [threads.submit(call, tunnel, {}, tmp_path) for call in CALLS]]
    assert [type(error) for error in errors] == [ConnectionFailedError] * len(CALLS)
    for message in [*map(str, errors), command.result().stderr.decode()]:
        assert f"cannot reach {ADVERTISED}, which the cluster at {tunnel} advertises" in message
        assert "none of the addresses" in message
        assert f"`{MAP}` an entry `{ADVERTISED}=HOST:PORT`" in message
        assert "headwater start" not in message
        assert "the cluster is unavailable" not in message


@pytest.mark.long
def test_a_command_names_a_tunnel_that_is_down() -> None:
    done = server.headwater("topic", "list", "-b", ADVERTISED, "-X", f"{MAP}={ADVERTISED}=127.0.0.1:1", check=False)
    assert b"that its tunnels are running" in done.stderr


@pytest.mark.parametrize("call", CALLS)
def test_the_map_makes_a_call_work(tunnel: str, call: Any, tmp_path: Path) -> None:
    assert call(tunnel, {MAP: f"{ADVERTISED}={tunnel}"}, tmp_path) == 1


def test_jobs_and_pipelines_pass_the_map_to_all_their_clients(tunnel: str, tmp_path: Path) -> None:
    config = {MAP: f"{ADVERTISED}={tunnel}"}
    job = streams.Job("copier", tunnel, config=config)
    job.stream("orders", "n long").to("copied")
    job.catch_up()
    assert headwater.scan("copied", tunnel, config=config, isolation_level="read_uncommitted").count() == 1
    sink = connect.SqlSink(url=f"sqlite:///{tmp_path}/shop.db", topic="orders", table="orders")
    connect.Runner({"orders": sink}, tunnel, config=config).catch_up()


def test_commands_take_the_map_from_a_flag_or_a_file(tunnel: str, tmp_path: Path) -> None:
    (file := tmp_path / "client.properties").write_text(f"bootstrap.servers={ADVERTISED}\n{MAP}={ADVERTISED}={tunnel}")
    for flags in (["-b", tunnel, "-X", f"{MAP}={ADVERTISED}={tunnel}"], ["-F", str(file)]):
        assert b'"n": 1' in server.headwater("consume", "orders", *flags).stdout
    assert b"advertised_address" in server.headwater("doctor", "--json", "-b", tunnel, check=False).stdout
    assert b"advertised_address" not in server.headwater("doctor", "--json", "-F", str(file), check=False).stdout


@pytest.mark.external
def test_spark_takes_the_map_as_an_option(tunnel: str) -> None:
    from pyspark_headwater.options import ReadOptions, Use
    from pyspark_headwater.schema import Layout, fixed_schema
    from pyspark_headwater.stream import BEGINNING, UnlimitedStreamReader

    options = {"kafka.bootstrap.servers": tunnel, "subscribe": "orders", "startingOffsets": "earliest"}
    read = ReadOptions.parse(options | {f"kafka.{MAP}": f"{ADVERTISED}={tunnel}"}, Use.STREAM)
    reader = UnlimitedStreamReader(Layout.of(fixed_schema(headers=False), read), read)
    try:
        tasks = reader.partitions(BEGINNING, reader.latestOffset())
        assert pa.Table.from_batches(batch for task in tasks for batch in reader.read(task)).num_rows == 1
    finally:
        reader.stop()


def test_an_invalid_map_is_rejected(tunnel: str) -> None:
    with pytest.raises(ConfigError, match="ADVERTISED=REACHABLE"):
        Admin(tunnel, config={MAP: tunnel})


def test_a_map_cannot_lead_to_another_cluster(tunnel: str, tmp_path: Path) -> None:
    with Broker() as other:
        with pytest.raises(WrongClusterError, match=f"advertises {ADVERTISED}, but"):
            produce(tunnel, {MAP: f"{ADVERTISED}={other.bootstrap_servers}"}, tmp_path)
        with Admin(other) as admin:
            assert admin.list_topics() == []


@pytest.mark.slow
def test_a_client_that_has_worked_waits_for_its_tunnel(tunnel: str, capfd: pytest.CaptureFixture[str]) -> None:
    with Tunnel(tunnel) as second:
        admin = Admin(tunnel, config={MAP: f"{ADVERTISED}={second.address}", "default.api.timeout.ms": 4500})
        admin.create_topic("waited")
    with admin, pytest.raises((ConnectionFailedError, TimeoutError)) as raised:
        admin.delete_records({("orders", 0): 0})
    assert raised.value.retriable
    assert "advertise" not in str(raised.value) + capfd.readouterr().err


@pytest.mark.slow
def test_one_missing_broker_is_named_and_retried(capfd: pytest.CaptureFixture[str]) -> None:
    with headwater.Cluster(2) as cluster, Admin(cluster.bootstrap_servers) as admin:
        admin.create_topic("orders", partitions=2, replication_factor=1)
        first, second = (f"{node.host}:{node.port}" for node in admin.describe_cluster().nodes)
        config = {MAP: f"{second}=127.0.0.1:{server.free_port()}", "default.api.timeout.ms": 6000}
        with pytest.raises(ConnectionFailedError, match="the broker may be down, or its address") as raised:
            headwater.scan("orders", first, config=config).count()
        assert raised.value.retriable
        assert f"still trying: cannot reach {second}" in capfd.readouterr().err


@pytest.mark.parametrize("certified", ["kafka-0.internal", "localhost"])
def test_tls_checks_the_advertised_name(certified: str, tmp_path: Path) -> None:
    certificates.issue(tmp_path, "ca", certificates.AUTHORITY, by="ca")
    certificates.issue(tmp_path, "node", x509.SubjectAlternativeName([x509.DNSName(certified)]))
    port = server.free_port()
    settings = {
        "listeners": f"SSL://127.0.0.1:{port}",
        "advertised.listeners": "SSL://kafka-0.internal:9093",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": str(tmp_path / "node.pem"),
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": str(tmp_path / "ca.crt"),
    }
    with Broker(config=settings), Tunnel(f"127.0.0.1:{port}") as tunnel:
        local = tunnel.address.replace("127.0.0.1", "localhost")
        config = {"security.protocol": "SSL", "ssl.ca.location": str(tmp_path / "ca.crt")}
        config[MAP] = f"kafka-0.internal:9093={local}"
        if certified == "localhost":
            with pytest.raises(AuthenticationError, match=r"cannot connect to kafka-0\.internal:9093"):
                produce(local, config, tmp_path)
        else:
            assert produce("kafka-0.internal:9093", config, tmp_path) == 1
