"""`/metrics` and the health probes, and the files in deploy/monitoring/ with a real Prometheus."""

from __future__ import annotations

import json
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlencode, urljoin, urlsplit
from urllib.request import Request, urlopen

import headwater
import pytest
from headwater.lake._cli.metrics import metrics_text
from support.cluster import Cluster
from support.secured_server import fetch_request, produce_request
from support.server import QUICK_GROUPS, Server, free_port, headwater_json
from support.waiting import SECONDS_MAX, until
from support.wire import Connection, batch, errors

ROOT = Path(__file__).parents[2]
MONITORING = ROOT / "deploy/monitoring"
SETTINGS = [f"{name}={value}" for name, value in QUICK_GROUPS.items()]
METRIC_NAME = r"\b(?:kafka|headwater|process)_\w+"
HOUR_MS = 3_600_000


def get(node: Server, path: str, timeout: float = 10) -> tuple[int, str]:
    request = Request(urljoin(node.http_url, path), headers={"X-Prometheus-Scrape-Timeout-Seconds": str(timeout)})
    try:
        with urlopen(request, timeout=SECONDS_MAX) as response:
            return response.status, response.read().decode()
    except HTTPError as error:
        with error:
            return error.code, error.read().decode()


class Scrape:
    """The metrics of some nodes at one moment."""

    def __init__(self, *nodes: Server, timeout: float = 10) -> None:
        responses = [get(node, "/metrics", timeout) for node in nodes]
        assert all(status == 200 and text.endswith("# EOF\n") for status, text in responses), responses
        self.text = "".join(text for _, text in responses)

    def values(self, name: str, **labels: object) -> list[float]:
        samples = re.findall(rf"^{name}(\{{.*\}})? (\S+)$", self.text, re.M)
        return [float(value) for found, value in samples if all(f'{k}="{v}"' in found for k, v in labels.items())]

    def total(self, name: str, **labels: object) -> float:
        values = self.values(name, **labels)
        assert values, f"no series of {name} with {labels}"
        return sum(values)


def promtool(*arguments: str, stdin: str = "") -> None:
    command = ["promtool", *arguments]
    done = subprocess.run(command, cwd=MONITORING, input=stdin, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@contextmanager
def prometheus(directory: Path, cluster: Cluster) -> Iterator[str]:
    """Runs Prometheus with the shipped files, but with short intervals, and yields its address."""
    targets = json.dumps([urlsplit(node.http_url).netloc for node in cluster.nodes])
    config = (MONITORING / "prometheus.yml").read_text().replace("15s", "2s")
    (directory / "prometheus.yml").write_text(re.sub(r"targets: .*", f"targets: {targets}", config))
    (directory / "alerts.yml").write_text(re.sub(r"for: \d+m", "for: 0m", (MONITORING / "alerts.yml").read_text()))
    address = f"127.0.0.1:{free_port()}"
    options = ["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", f"--web.listen-address={address}"]

    def scrapes_all() -> bool:
        try:
            return bool(query(address, "sum(up) == 3"))
        except OSError:
            return False

    with subprocess.Popen(["prometheus", "--log.level=warn", *options], cwd=directory) as process:
        try:
            until(scrapes_all, "Prometheus does not scrape all nodes")
            yield address
        finally:
            process.kill()


def query(address: str, expression: str) -> list[dict[str, str]]:
    """Returns the labels of each series in the result."""
    with urlopen(f"http://{address}/api/v1/query?{urlencode({'query': expression})}", timeout=SECONDS_MAX) as response:
        return [series["metric"] for series in json.load(response)["data"]["result"]]


def until_firing(address: str, *names: str, tolerated: tuple[str, ...] = ()) -> None:
    def firing() -> set[str]:
        found = {alert["alertname"].removeprefix("Headwater") for alert in query(address, "ALERTS")}
        # These two depend on the machine.
        return found - {"DiskAlmostFull", "SlowDisk", *tolerated}

    until(lambda: firing() == set(names), f"the alerts are not {names}")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three nodes. `orders` has 10 records in each of 6 partitions, of which the group `billing` has read 4."""
    with Cluster(tmp_path_factory.mktemp("cluster"), *SETTINGS) as cluster:
        cluster.create_topic("orders", 6)
        with headwater.Producer(cluster.bootstrap) as producer, headwater.Admin(cluster.bootstrap) as admin:
            for partition in range(6):
                producer.produce_many("orders", ["order"] * 10, partition=partition)
            admin.alter_group_offsets("billing", {("orders", partition): 4 for partition in range(6)})
        cluster.until_in_sync()
        yield cluster


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    """One node with the empty topic `t`."""
    with Server(tmp_path, *SETTINGS) as server:
        with headwater.Admin(server.bootstrap) as admin:
            admin.create_topic("t", partitions=1)
        yield server


@pytest.mark.external
def test_every_alert_is_tested_and_documented() -> None:
    promtool("check", "config", "prometheus.yml")
    promtool("test", "rules", "alerts.test.yml")
    files = [MONITORING / "alerts.yml", MONITORING / "alerts.test.yml", ROOT / "docs/guides/monitoring.md"]
    defined, tested, documented = (set(re.findall(r"Headwater[A-Z]\w+", file.read_text())) for file in files)
    assert defined == tested == documented


@pytest.mark.external
def test_promtool_accepts_the_metrics(cluster: Cluster) -> None:
    for node in cluster.nodes:
        promtool("check", "metrics", stdin=Scrape(node).text)


@pytest.fixture(scope="module")
def backup_metrics(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> str:
    """The metrics of a running backup of `orders`, after its first round."""
    options = ["--follow", "orders", "--metrics", "127.0.0.1:0", "-b", cluster.bootstrap]
    command = [sys.executable, "-m", "headwater", "backup", tmp_path_factory.mktemp("backup"), *options]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        assert process.stderr
        try:
            url = process.stderr.readline().removeprefix("metrics: ").strip()

            def scrape() -> str:
                with urlopen(url, timeout=SECONDS_MAX) as response:
                    return str(response.read().decode())

            until(lambda: "recovery_point_age" in scrape(), "the backup has no recovery point")
            return scrape()
        finally:
            process.kill()


def test_a_backup_serves_its_metrics(backup_metrics: str) -> None:
    values = dict(re.findall(r"^headwater_backup_(\w+) (\d+)$", backup_metrics, re.M))
    assert (values["records_total"], values["stopped"], values["retrying"]) == ("60", "0", "0")


@pytest.mark.external
def test_promtool_accepts_the_metrics_of_a_backup(backup_metrics: str) -> None:
    promtool("check", "metrics", stdin=backup_metrics)


def test_the_reference_and_the_alerts_name_existing_metrics(cluster: Cluster, backup_metrics: str) -> None:
    with headwater.Admin(cluster.bootstrap) as admin:
        admin.alter_group_config("workers", {"errors.deadletterqueue.topic.name": ""})
        with headwater.ShareConsumer(cluster.bootstrap, "orders", group="workers") as queue:
            queue.accept(queue.poll())
        served = set(
            re.findall(r"^# TYPE (\w+)", Scrape(*cluster.nodes).text + backup_metrics + metrics_text({}), re.M)
        )
        admin.delete_groups("workers")
    assert set(re.findall(f"`({METRIC_NAME})`", (ROOT / "docs/reference/metrics.md").read_text())) == served
    used = re.findall(METRIC_NAME, (MONITORING / "alerts.yml").read_text())
    assert {re.sub("_(sum|count)$", "", name) for name in used} <= served


def test_sums_over_all_nodes_count_everything_once(cluster: Cluster) -> None:
    scrape = Scrape(*cluster.nodes)
    of_topic = {
        "kafka_topic_partitions": 6,
        "kafka_topic_partition_current_offset": 60,
        "kafka_topic_partition_in_sync_replica": 18,
        "kafka_cluster_partition_replicascount": 18,
        "kafka_server_brokertopicmetrics_messagesin_total": 60,
        "kafka_consumergroup_current_offset_sum": 24,
        "kafka_consumergroup_lag": 36,
        "kafka_consumergroup_lag_sum": 36,
    }
    assert {name: scrape.total(name, topic="orders") for name in of_topic} == of_topic
    partitions = scrape.total("kafka_topic_partitions")
    of_cluster = {
        "kafka_brokers": 3,
        "kafka_broker_info": 3,
        "kafka_controller_kafkacontroller_activecontrollercount": 1,
        "kafka_server_replicamanager_leadercount": partitions,
        "kafka_server_replicamanager_partitioncount": 3 * partitions,
        "headwater_quorum_is_voter": 3,
        "headwater_scrape_errors": 0,
    }
    assert {name: scrape.total(name) for name in of_cluster} == of_cluster


def test_replication_is_not_client_traffic(cluster: Cluster) -> None:
    cluster.create_topic("copied", 1)
    with Connection(cluster.leader("copied", 0).listen) as connection:
        connection.call_until_ok("Produce", 9, **produce_request("copied", batch()))
    scrape = Scrape(*cluster.nodes)
    assert scrape.values("kafka_log_log_size", topic="copied") == [len(batch())] * 3
    assert scrape.total("kafka_server_brokertopicmetrics_bytesin_total", topic="copied") == len(batch())
    assert scrape.total("kafka_server_brokertopicmetrics_bytesout_total", topic="copied") == 0


@pytest.mark.external
def test_prometheus_has_data_for_the_whole_dashboard(cluster: Cluster, tmp_path: Path) -> None:
    text = (MONITORING / "dashboard.json").read_text()
    dashboard = json.loads(text.replace("$job", "headwater").replace("$topic", ".*").replace("$__rate_interval", "1m"))
    expressions = [target["expr"] for panel in dashboard["panels"] for target in panel.get("targets", [])]
    for variable in dashboard["templating"]["list"]:
        expressions += re.findall(r"label_values\((.*), \w+\)", variable["query"])
    with prometheus(tmp_path, cluster) as address:
        for expression in expressions:
            until(lambda asked=expression: bool(query(address, asked)), f"no data for {expression}")
        until_firing(address)


def test_exact_values_after_known_traffic(server: Server) -> None:
    records = batch(producer_id=7, epoch=0)
    with Connection(server.bootstrap) as connection:
        # The second batch repeats the first, and the last one is corrupt.
        for sent, fails in [(records, False), (records, False), (batch(), False), (records[:-1] + b"x", True)]:
            assert bool(errors(connection.call("Produce", 9, **produce_request("t", sent)))) == fails
        fetch = fetch_request("t")
        assert not errors(connection.call("Fetch", 12, **fetch))
        fetch["topics"][0]["partitions"][0]["current_leader_epoch"] = 99
        assert errors(connection.call("Fetch", 12, **fetch))
    scrape = Scrape(server)
    size = 2 * len(records)
    expected = {"messagesin": 2, "bytesin": size, "totalproducerequests": 4, "failedproducerequests": 1}
    expected |= {"bytesout": size, "totalfetchrequests": 2, "failedfetchrequests": 1}
    assert {name: scrape.total(f"kafka_server_brokertopicmetrics_{name}_total") for name in expected} == expected
    buckets = scrape.values("headwater_request_duration_seconds_bucket", api="Produce")
    assert buckets == sorted(buckets)
    assert buckets[-1] == scrape.total("headwater_request_duration_seconds_count", api="Produce") == 4

    status: Any = headwater_json("cluster", "status", "--bootstrap", server.bootstrap)
    traffic = status["nodes"][0]["traffic"]
    assert traffic.items() >= {"records_in": 2, "bytes_in": size, "bytes_out": size, "produce_requests": 4}.items()
    assert min(*traffic.values(), status["nodes"][0]["response_micros"]) > 0


def test_unknown_and_deleted_topics_have_no_series(server: Server) -> None:
    with Connection(server.bootstrap) as connection, headwater.Admin(server.bootstrap) as admin:
        for topic in ("t", "unknown"):
            connection.call("Produce", 9, **produce_request(topic, batch()))
            connection.call("Fetch", 12, **fetch_request(topic))
        assert set(re.findall(r'topic="(.*?)"', Scrape(server).text)) == {"t"}
        admin.delete_topics("t")
        until(lambda: "topic=" not in Scrape(server).text, "the deleted topic has series")
    assert Scrape(server).total("headwater_produced_records_total") == 1


def test_lag_in_seconds_is_the_age_of_the_first_unread_record(server: Server) -> None:
    now_ms = int(time.time() * 1000)
    with headwater.Producer(server.bootstrap, transactional_id="writer") as producer:
        for hours in ([3, 2], [1]):
            with producer.transaction():
                producer.produce_many("t", map(str, hours), timestamps=[now_ms - hour * HOUR_MS for hour in hours])
    with headwater.Admin(server.bootstrap) as admin:
        for offset in range(6):
            admin.alter_group_offsets(f"at-{offset}", {("t", 0): offset})
    scrape = Scrape(server)
    lags = [scrape.total("kafka_consumergroup_lag_seconds", consumergroup=f"at-{offset}") for offset in range(6)]
    # The offsets 2 and 4 are markers.
    assert [round(lag / 3600) for lag in lags[:4]] == [3, 2, 1, 1]
    assert lags[4:] == [0, 0]


@pytest.mark.external
def test_a_group_name_cannot_break_the_format(server: Server) -> None:
    with headwater.Admin(server.bootstrap) as admin:
        admin.alter_group_offsets('a"} 1\nforged\\', {("t", 0): 0})
    scrape = Scrape(server)
    promtool("check", "metrics", stdin=scrape.text)
    assert scrape.values("kafka_consumergroup_lag", consumergroup=r"a\"} 1\nforged\\") == [0]


def test_the_age_of_a_transaction_counts_from_its_arrival(server: Server) -> None:
    def age() -> float:
        return Scrape(server).total("headwater_partition_transaction_age_seconds", topic="t", partition=0)

    started = time.time()
    with headwater.Producer(server.bootstrap, transactional_id="writer") as producer, producer.transaction():
        producer.produce("t", "old", timestamp=int(started * 1000) - HOUR_MS)
        producer.flush()
        until(lambda: age() > 0.3, "the age does not grow")
        producer.produce("t", "new")
        producer.flush()
        assert 0.3 < age() <= time.time() - started
        server.stop()
        server.start()
        assert age() <= time.time() - started
    assert Scrape(server).total("headwater_oldest_transaction_age_seconds") == 0


@pytest.mark.slow
def test_a_damaged_replica(server: Server) -> None:
    with Connection(server.bootstrap) as connection:
        for value in (b"first", b"second", b"third"):
            connection.call_until_ok("Produce", 9, **produce_request("t", batch(value)))
    assert Scrape(server).total("headwater_damaged_replicas") == 0
    server.stop()
    segment = next(server.data.glob("t-0/*.log"))
    segment.write_bytes(segment.read_bytes().replace(b"second", b"broken"))
    # The background check begins 10 seconds after the start.
    server.start()
    until(lambda: Scrape(server).total("headwater_damaged_replicas") == 1, "no damage is reported")


@pytest.mark.long
def test_a_node_without_a_quorum_is_live_but_not_ready(tmp_path: Path) -> None:
    with Cluster(tmp_path, "broker.session.timeout.ms=3000") as cluster:
        cluster.create_topic("t", 3)
        survivor = cluster.quorum_leader()
        until(lambda: get(survivor, "/health/ready")[0] == 200, "the node is not ready")
        for node in set(cluster.nodes) - {survivor}:
            node.kill()
        until(lambda: Scrape(survivor, timeout=0.5).total("headwater_quorum_has_leader") == 0, "a leader remains")
        until(lambda: get(survivor, "/health/ready")[0] != 200, "the node stays ready")
        status, reason = get(survivor, "/health/ready")
        assert (status, get(survivor, "/health/live")[0]) == (503, 200)
        assert "quorum" in reason
        assert Scrape(survivor, timeout=0.5).total("kafka_controller_kafkacontroller_activecontrollercount") == 0
        cluster.start()
        until(lambda: get(survivor, "/health/ready")[0] == 200, "the node is not ready again")


@pytest.mark.slow
def test_alerts_fire_when_nodes_are_killed(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster, prometheus(tmp_path, cluster) as address:
        with headwater.Admin(cluster.bootstrap) as admin:
            admin.create_topic("strict", partitions=3, topic_config={"min.insync.replicas": 3})
            admin.create_topic("single", partitions=3, replication_factor=1)
        until_firing(address)
        first, *others = cluster.nodes
        first.kill()
        alerts = ["NodeDown", "NodeFenced", "OfflinePartitions", "UnderMinIsr", "UnderReplicated"]
        until_firing(address, *alerts, tolerated=("IncompleteMetrics",))
        assert Scrape(*others).total("kafka_server_replicamanager_isrshrinks_total") == 3
        first.start()
        until(lambda: Scrape(*others).total("kafka_server_replicamanager_isrexpands_total") == 3, "no ISR expands")
        first.kill()
        others[0].kill()
        until_firing(address, "NodeDown", "NoQuorum", tolerated=(*alerts[1:], "IncompleteMetrics"))
        others[1].kill()
        until_firing(address, "NodeDown", "NoQuorum", "ClusterDown", tolerated=(*alerts[1:], "IncompleteMetrics"))
