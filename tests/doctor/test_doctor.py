"""`headwater doctor` names the cause of each broken setup. The slow tests run on Apache Kafka."""

from __future__ import annotations

import json
import re
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import headwater as hw
import pytest
from support.apache_kafka import Kafka
from support.cluster import Cluster
from support.members import Member
from support.secured_kafka import PASSWORD
from support.secured_server import SERVERS, SecuredServer, produce_request, secured_server
from support.server import Server, free_port, headwater, headwater_json
from support.waiting import SECONDS_MAX, until
from support.wire import Connection, batch

CHECKS = [
    "connection",
    "nodes",
    "partitions",
    "disks",
    "coordinators",
    "settings",
    "mirrors",
    "rebalances",
    "commits",
    "retention",
    "queues",
    "transactions",
    "schemas",
]
DAY_MS = 86_400_000


def doctor(bootstrap: str, *options: str, settings: dict[str, str] | None = None) -> dict[str, Any]:
    """Returns the report, with the findings by their kind."""
    options += tuple(f"-X{name}={value}" for name, value in (settings or {}).items())
    if "--observe" not in options:
        options += ("--observe", "0")
    done = headwater("doctor", "--json", "--bootstrap", bootstrap, *options, check=False)
    report = json.loads(done.stdout)
    severities = {finding["severity"] for finding in report["findings"]}
    assert done.returncode == (4 if "error" in severities else 3 if severities else 0)
    # The disk of the machine that runs the tests may be almost full.
    findings = {f["kind"]: f"{f['problem']}. {f['remedy']}" for f in report["findings"] if f["kind"] != "disk_full"}
    return report | {"findings": findings}


def login(user: str = "admin", password: str = PASSWORD) -> dict[str, str]:
    protocol = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
    return protocol | {"sasl.username": user, "sasl.password": password}


@pytest.fixture(scope="module", params=SERVERS)
def server(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecuredServer]:
    # Without the verification, Kafka accepts the write that makes a transaction hang. Headwater always verifies.
    settings = {"transaction.partition.verification.enable": "false"} if request.param == "kafka" else {}
    with secured_server(request.param, tmp_path_factory.mktemp("server"), ["alice"], {}, settings) as server:
        yield server


@pytest.fixture
def address(server: SecuredServer) -> str:
    return server.addresses["internal"]


def findings(address: str, *options: str) -> dict[str, str]:
    return doctor(address, *options, settings=login())["findings"]


def test_a_healthy_server_passes_every_check(server: SecuredServer, address: str) -> None:
    server.create_topic("healthy", records=2)
    report = doctor(address, "--observe", "1", settings=login())
    assert (report["findings"], report["skipped"]) == ({}, [])
    assert {*report["passed"], "disks"} == set(CHECKS)


def test_a_default_that_needs_more_nodes(tmp_path: Path) -> None:
    with Server(tmp_path, "default.replication.factor=3") as server, hw.Admin(server.bootstrap) as admin:
        with pytest.raises(hw.errors.BrokerError, match="REPLICATION_FACTOR"):
            admin.create_topic("t")
        assert list(doctor(server.bootstrap)["findings"]) == ["default_replication_factor"]
        assert not headwater_json("cluster", "status", "-b", server.bootstrap)["topics"], "the check created a topic"


@pytest.mark.slow
def test_one_kafka_node_with_the_settings_of_three(tmp_path: Path) -> None:
    """The setups of wurstmeister/kafka-docker#247 and confluentinc/cp-docker-images#477 and #852, with remedies."""
    kafka = Kafka(tmp_path / "kafka", 1)
    settings = [f"{name}.replication.factor=3" for name in ("offsets.topic", "transaction.state.log", "default")]
    settings += [
        "transaction.state.log.min.isr=2",
        "share.coordinator.state.topic.replication.factor=3",
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
    ]
    try:
        kafka.env["KAFKA_SETTINGS"] = "\n".join(settings)
        address = kafka.start()
        headwater("topic", "create", "t", "--replication-factor", "1", "-c", "min.insync.replicas=2", "-b", address)
        found = doctor(address)["findings"]
        assert list(found) == [
            "no_group_coordinator",
            "no_transaction_coordinator",
            "default_replication_factor",
            "min_isr_above_replicas",
        ]
        [command] = re.findall("`headwater (.*?)`", found["min_isr_above_replicas"])
        headwater(*command.split(), "-b", address)
        kafka.env["KAFKA_SETTINGS"] = "\n".join(settings + re.findall(r"`([a-z.]+=\d)`", str(found)))
        kafka.kill(1)
        until(lambda: "no_server" in doctor(address)["findings"], "the node still runs")
        kafka.start()
        with hw.Producer(address, transactional_id="writer") as producer, producer.transaction():
            producer.produce("t", "value")
        assert headwater("consume", "t", "--group", "g", "--follow", "-n", "1", "-b", address).stdout == b"value\n"
        assert doctor(address)["findings"] == {}
        with Connection(address) as connection:
            Member(connection, "share", "workers", "t").heartbeat()
        assert "no_share_coordinator" in doctor(address)["findings"]
    finally:
        kafka.run("stop")


@pytest.mark.slow
def test_kafka_nodes_that_advertise_the_same_address(tmp_path: Path) -> None:
    kafka = Kafka(tmp_path / "kafka", 2)
    address = f"127.0.0.1:{kafka.env['KAFKA_PORT']}"
    kafka.env["KAFKA_SETTINGS"] = f"advertised.listeners=PLAINTEXT://{address}"
    try:
        kafka.start()
        until(lambda: "several nodes" in doctor(address)["findings"].get("advertised_address", ""), "no finding")
    finally:
        kafka.run("stop")


@pytest.mark.parametrize("settings", [login(password="wrong"), {}, {"security.protocol": "SSL"}], ids=str)
def test_a_login_that_does_not_fit(address: str, settings: dict[str, str]) -> None:
    report = doctor(address, settings=settings)
    assert (list(report["findings"]), report["passed"], report["skipped"]) == (["login"], [], CHECKS[1:])


def test_a_check_without_permission_does_not_pass(address: str) -> None:
    report = doctor(address, settings=login("alice"))
    assert "CLUSTER_AUTHORIZATION_FAILED" in report["findings"]["incomplete"]
    assert "disks" not in report["passed"]
    assert "degraded" not in report["findings"]
    report = doctor(address, "--observe", "1", settings=login("alice"))
    assert {"rebalances", "commits", "retention"} <= set(report["skipped"])


def test_a_group_that_falls_behind_retention(server: SecuredServer, address: str) -> None:
    def commit(offset: int) -> None:
        topics = [{"name": "old", "partitions": [{"partition_index": 0, "committed_offset": offset}]}]
        server.admin.call_until_ok("OffsetCommit", 8, group_id="slow", topics=topics)

    with hw.Admin(address, **login()) as admin:
        admin.create_topic("old", partitions=1, topic_config={"retention.ms": 7 * DAY_MS})
    server.admin.call_until_ok("FindCoordinator", 3, key="slow")
    with hw.Producer(address, **login()) as producer:
        for age_days in [6, 6, 6, 1]:
            producer.produce("old", "value", timestamp=int(time.time() * 1000) - age_days * DAY_MS)
    commit(1)
    assert "group slow has not read up to 2 records of old-0" in findings(address)["behind_retention"]
    topics = [{"name": "old", "partitions": [{"partition_index": 0, "offset": 2}]}]
    server.admin.call_until_ok("DeleteRecords", 2, topics=topics, timeout_ms=60_000)
    assert "group slow has missed up to 1 record of old-0" in findings(address)["records_missed"]
    commit(9)
    assert "after the end of old-0" in findings(address)["offset_after_end"]
    commit(3)
    assert findings(address) == {}


@contextmanager
def members_that_keep_leaving(address: str, topic: str, group: str) -> Iterator[None]:
    def run() -> None:
        while not stop.is_set():
            with hw.Consumer(address, topic, group=group, **login(), enable_auto_commit=False) as consumer:
                consumer.poll(timeout=0.6)

    stop = threading.Event()
    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


@pytest.mark.long
def test_a_group_that_keeps_rebalancing(server: SecuredServer, address: str) -> None:
    server.create_topic("busy")
    with hw.Consumer(address, "busy", group="steady", **login()) as steady:
        until(lambda: steady.poll(timeout=0.1) is not None and bool(steady.assignment()), "no assignment")
        with members_that_keep_leaving(address, "busy", "flapping"):
            until(
                lambda: "group flapping keeps" in findings(address, "--observe", "3").get("rebalancing", ""),
                "the group is not reported",
            )
        assert findings(address, "--observe", "1") == {}


def test_a_long_transaction(server: SecuredServer, address: str) -> None:
    server.create_topic("payments")
    with hw.Producer(address, **login(), transactional_id="payer") as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.produce("payments", "value")
        producer.flush(timeout=SECONDS_MAX)
        assert findings(address, "--transaction-age", "600") == {}
        found = findings(address, "--transaction-age", "0")["long_transaction"]
        assert "transaction payer has been open" in found
        assert "consumers of payments-0 wait" in found
        producer.commit_transaction()
    until(lambda: findings(address, "--transaction-age", "0") == {}, "the transaction is still reported")


def test_a_hanging_transaction(server: SecuredServer, address: str) -> None:
    if server.kind != "kafka":
        pytest.skip("Headwater rejects a transactional write that its coordinator does not know")
    server.create_topic("stuck", records=1)
    request = produce_request("stuck", batch(producer_id=4711, epoch=0, is_transactional=True))
    server.admin.call_until_ok("Produce", 9, transactional_id="unknown", **request)
    found = findings(address)["hanging_transaction"]
    assert "producer 4711" in found
    assert "abort --topic stuck --partition 0 --start-offset 1" in found


def test_no_server() -> None:
    done = headwater("doctor", "--bootstrap", f"127.0.0.1:{free_port()}", check=False)
    assert done.returncode == 4
    assert done.stdout.startswith(b"error: no server answers at 127.0.0.1:")
    assert done.stdout.endswith(f"\n1 problem found\nskipped: {', '.join(CHECKS[1:])}\n".encode())


def test_an_advertised_address_that_the_client_cannot_reach(tmp_path: Path) -> None:
    advertised = f"127.0.0.1:{free_port()}"
    with Server(tmp_path, f"advertised.listeners=PLAINTEXT://{advertised}") as server:
        headwater("topic", "list", "--bootstrap", server.listen)
        found = doctor(server.listen)["findings"]
        assert list(found) == ["advertised_address"]
        assert f"as active at {advertised}, but this client cannot connect there" in found["advertised_address"]


@pytest.mark.long
def test_nodes_that_fail_one_after_another(tmp_path: Path) -> None:
    def until_found(*kinds: str) -> None:
        until(lambda: tuple(doctor(cluster.bootstrap)["findings"]) == kinds, f"the findings are not {kinds}")

    with Cluster(tmp_path) as cluster:
        cluster.create_topic("copies", 3)
        create = ["topic", "create", "--bootstrap", cluster.bootstrap, "--partitions", "3"]
        headwater(*create, "single", "--replication-factor", "1")
        headwater(*create, "strict", "-c", "min.insync.replicas=3")
        until_found()
        cluster.nodes[0].kill()
        until_found("node_down", "offline_partitions", "below_min_isr", "under_replicated")
        found = doctor(cluster.bootstrap)["findings"]
        assert "unclean" not in found["offline_partitions"], "there is no other replica"
        assert "move" not in found["node_down"], "a partition without a leader cannot move"
        assert "min.insync.replicas" in found["below_min_isr"]
        cluster.nodes[1].kill()
        until(lambda: "no_quorum" in doctor(cluster.bootstrap)["findings"], "the quorum is not missed")
        remedies = " ".join(doctor(cluster.bootstrap)["findings"].values())
        assert "cluster recover" in remedies
        assert not any(needs_quorum in remedies for needs_quorum in ("unregister", "unclean", "min.insync.replicas"))


@pytest.mark.long
def test_the_address_of_another_cluster_or_of_http(tmp_path: Path) -> None:
    with (
        Server(tmp_path / "a") as other,
        Server(tmp_path / "b", f"advertised.listeners=PLAINTEXT://{other.bootstrap}") as own,
    ):
        assert other.bootstrap in doctor(own.bootstrap)["findings"]["advertised_address"]
        assert "speaks HTTP" in doctor(other.http_url.removeprefix("http://"))["findings"]["no_server"]
