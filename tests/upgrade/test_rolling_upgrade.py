"""A secured cluster of an earlier release is upgraded under load, by the guide: `make test-upgrade OLD_WHEEL=FILE`.

No record is lost or duplicated, and no call of a client fails. The new version also restores and continues the backup
of the old one. The test finds the metadata levels of both versions itself, so it works with any earlier release.
"""

from __future__ import annotations

import itertools
import os
import re
import shutil
import subprocess
import sys
import threading
import venv
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import headwater
import pytest
from support import load
from support.cluster_guide import Guide, Machine
from support.load import PARTITIONS, Load
from support.server import QUICK_GROUPS
from support.waiting import SECONDS_MAX, until

OLD_WHEEL = os.environ.get("HEADWATER_TEST_OLD_WHEEL", "")

pytestmark = [
    pytest.mark.skipif(
        not OLD_WHEEL, reason="needs the wheel of an earlier release: `make test-upgrade OLD_WHEEL=FILE`"
    ),
    pytest.mark.slow,
    pytest.mark.unix("a shell"),
    pytest.mark.timeout(1200),
]

NEW_PYTHON = Path(sys.executable)
FEATURE = "headwater.metadata.version"
# The letter of each machine in the guide, by the id of its node.
LETTERS = {1: "a", 2: "b", 3: "c"}
USER = "shop"
PASSWORD = "secret of the shop"
# Followers only fetch while they flush if their disk is slow, and the disk of a test may be memory.
SYNC_DELAY_MS = 10

# Producers write to the first topic, and an application of each version copies it in transactions.
NUMBERS = "shop-numbers"
COPIES = ["shop-old-copy", "shop-new-copy"]
COMPACTED = "shop-stock"
TOPICS = [NUMBERS, *COPIES, COMPACTED]
KEYS = 50
# This group has committed offsets, but no members during the upgrade.
IDLE_GROUP = "shop-idle"
IDLE_OFFSETS = {(NUMBERS, partition): partition + 1 for partition in range(PARTITIONS)}

# The partition, offset, timestamp, key and value of a record.
Row = tuple[int, int, int, bytes | None, bytes | None]


def row(record: headwater.Record) -> Row:
    return record.partition, record.offset, record.timestamp, record.key, record.value


@dataclass(frozen=True)
class Login:
    """How the clients of one user reach a cluster."""

    bootstrap: str
    client_file: str

    def admin(self) -> headwater.Admin:
        return headwater.Admin(self.bootstrap, config_file=self.client_file)

    def read(self, topic: str) -> list[Row]:
        """Returns the committed records of a topic, by partition and offset."""
        rows: list[Row] = []
        settings = {
            "auto_offset_reset": "earliest",
            "isolation_level": "read_committed",
            "config_file": self.client_file,
        }
        with headwater.Consumer(self.bootstrap, **settings) as consumer, self.admin() as admin:
            ends = admin.list_offsets([(topic, partition) for partition in range(PARTITIONS)])
            consumer.assign(list(ends))

            def is_at_end() -> bool:
                rows.extend(map(row, consumer.poll(timeout=0.2, max_records=100_000)))
                return all(consumer.position(partition) >= end for partition, end in ends.items())

            until(is_at_end, f"cannot read `{topic}` up to {ends}")
        return sorted(rows)

    def latest_values(self, topic: str) -> dict[bytes | None, bytes]:
        """Returns what compaction must keep."""
        values = {key: value for *_, key, value in self.read(topic)}
        return {key: value for key, value in values.items() if value is not None}

    def contents(self) -> dict[str, object]:
        """Returns what a restore must bring back."""
        contents: dict[str, object] = {topic: self.read(topic) for topic in [NUMBERS, *COPIES]}
        contents[COMPACTED] = self.latest_values(COMPACTED)
        with self.admin() as admin:
            for group in admin.list_groups():
                offsets = admin.list_group_offsets(group.group)
                contents[f"group {group.group}"] = {partition: at.offset for partition, at in offsets.items()}
            contents["cleanup.policy"] = admin.describe_topic_config(COMPACTED)["cleanup.policy"].value
            contents["ACLs"] = set(admin.describe_acls())
        return contents


class Application:
    """A process that runs `application.py`."""

    def __init__(self, python: Path, login: Login, name: str) -> None:
        self.name = name
        self.copied = 0
        program = Path(__file__).with_name("application.py")
        command = [python, program, login.bootstrap, login.client_file, NUMBERS, name]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        threading.Thread(target=self._count, daemon=True).start()

    def _count(self) -> None:
        with self.process.stdout as lines:
            for line in lines:
                self.copied += int(line)

    def until_copied(self, count: int) -> None:
        until(lambda: self.copied >= count or self.process.poll() is not None, f"`{self.name}` makes no progress")
        assert self.process.poll() is None, f"`{self.name}` has failed"

    def finish(self) -> None:
        self.process.stdin.close()
        assert self.process.wait(SECONDS_MAX) == 0, f"`{self.name}` has failed"


class Traffic:
    """All clients of the cluster, and what they have written and read.

    They can run several times, and then continue from their committed offsets.
    """

    def __init__(self, login: Login, ca_file: Path, old_python: Path) -> None:
        self.login = login
        self.ca_file = ca_file
        self.pythons = [old_python, NEW_PYTHON]
        self.loads: list[Load] = []
        self.stock: dict[bytes, bytes | None] = {}
        self.stock_changes = 0
        # The records that a group has read, by the protocol of that group.
        self.consumed: dict[str, list[Row]] = {"classic": [], "consumer": []}
        self._runs = itertools.count()

    @contextmanager
    def running(self) -> Iterator[Callable[[], None]]:
        """Runs the clients during the block. Yields a function that waits until each of them has made progress."""
        is_over = threading.Event()
        sent_before = self._sent()
        applications = [
            Application(python, self.login, name) for python, name in zip(self.pythons, COPIES, strict=True)
        ]
        pool = ThreadPoolExecutor(1 + len(self.consumed))
        threads = [pool.submit(self._consume, protocol, is_over) for protocol in self.consumed]
        threads.append(pool.submit(self._change_stock, is_over))

        def until_threads(holds: Callable[[], bool], what: str) -> None:
            until(lambda: holds() or any(thread.done() for thread in threads), what)
            for thread in threads:
                if thread.done():
                    thread.result()

        def until_read(count: int) -> None:
            until_threads(lambda: min(map(len, self.consumed.values())) >= count, "a group makes no progress")
            for application in applications:
                application.until_copied(count - sent_before)

        def until_progress() -> None:
            changes = self.stock_changes
            loads.until_progress()
            until_read(self._sent())
            until_threads(lambda: self.stock_changes > changes, f"nothing is written to `{COMPACTED}`")

        try:
            with load.producing(self.login.bootstrap, NUMBERS, self._producers()) as loads:
                self.loads += loads.all
                yield until_progress
            until_read(self._sent())
            for application in applications:
                application.finish()
        finally:
            is_over.set()
            for application in applications:
                application.process.kill()
                application.process.wait()
            pool.shutdown()
        for thread in threads:
            thread.result()

    def _sent(self) -> int:
        return sum(one.sent for one in self.loads)

    def _producers(self) -> list[Callable[[Load], None]]:
        """Returns idempotent producers with `acks=all`, from three libraries."""
        librdkafka = {
            "enable.idempotence": True,
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(self.ca_file),
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": USER,
            "sasl.password": PASSWORD,
        }
        kafka_python = {
            "security_protocol": "SASL_SSL",
            "ssl_cafile": str(self.ca_file),
            "sasl_mechanism": "SCRAM-SHA-256",
            "sasl_plain_username": USER,
            "sasl_plain_password": PASSWORD,
        }
        producers = [
            partial(load.headwater_producer, config_file=self.login.client_file),
            partial(load.confluent, **librdkafka),
            partial(load.kafka_python, **kafka_python),
        ]
        # Each record has the name of its producer, and each run counts from 0 again.
        run = next(self._runs)
        for producer in producers:
            producer.__name__ = f"{producer.func.__name__}-{run}"
        return producers

    def _consume(self, protocol: str, is_over: threading.Event) -> None:
        settings = {
            "group_protocol": protocol,
            "auto_offset_reset": "earliest",
            "enable_auto_commit": False,
            "config_file": self.login.client_file,
        }
        with headwater.Consumer(self.login.bootstrap, NUMBERS, group=f"shop-{protocol}", **settings) as consumer:
            while not is_over.is_set():
                if records := consumer.poll(timeout=0.2, max_records=5000):
                    consumer.commit()
                    self.consumed[protocol] += map(row, records)

    def _change_stock(self, is_over: threading.Event) -> None:
        with headwater.Producer(self.login.bootstrap, config_file=self.login.client_file) as producer:
            while not is_over.wait(load.PAUSE_SECONDS):
                key = f"item {self.stock_changes % KEYS}".encode()
                is_deletion = self.stock_changes % 7 == 0
                value = None if is_deletion else str(self.stock_changes).encode()
                producer.send(COMPACTED, value, key=key).result()
                self.stock[key] = value
                self.stock_changes += 1

    def check(self) -> None:
        """Checks that each record was written, read and copied exactly once, and in order."""
        numbers = self.login.read(NUMBERS)
        load.check({(partition, offset): value for partition, offset, *_, value in numbers}, self.loads)
        for protocol, rows in self.consumed.items():
            assert sorted(rows, key=lambda row: row[0]) == numbers, f"the {protocol} group has read other records"
        values = [(partition, value) for partition, *_, value in numbers]
        for topic in COPIES:
            assert [(partition, value) for partition, *_, value in self.login.read(topic)] == values, topic
        assert self.login.latest_values(COMPACTED) == {key: value for key, value in self.stock.items() if value}


class Nodes:
    """The three nodes of the guide, which start with the old version."""

    def __init__(self, guide: Guide, old_python: Path) -> None:
        self.guide = guide
        delay_file = guide.folder / "sync-delay"
        delay_file.write_text(str(SYNC_DELAY_MS))
        guide.env["HEADWATER_SYNC_DELAY_FILE"] = str(delay_file)
        guide.use(old_python)
        guide.follow("Start the nodes", 0)
        guide.follow("Start the nodes", 1, on="abc")
        guide.follow("Connect")
        bootstrap = ",".join(f"localhost:{self.machine(node).port}" for node in LETTERS)
        self.login = Login(bootstrap, guide.env["HEADWATER_CLIENT_CONFIG_FILE"])

    def machine(self, node: int) -> Machine:
        return self.guide.machines[f"{LETTERS[node]}.example"]

    def stop(self, node: int) -> None:
        self.machine(node).stop()
        log = self.machine(node).log.read_text()
        assert not re.search(r"\bERROR\b|panicked", log), log

    def restart(self, node: int, python: Path) -> None:
        """Restarts a node with the version of `python`, and waits until it leads its partitions again."""
        self.stop(node)
        self.guide.use(python)
        self.guide.follow("Start the nodes", 1, on=LETTERS[node])
        self.guide.until_healthy()
        until(
            lambda: self.leaders(NUMBERS) == self.leaders("__transaction_state") == set(LETTERS), "a node leads nothing"
        )

    def leaders(self, topic: str) -> set[int | None]:
        with self.login.admin() as admin:
            return {partition.leader for partition in admin.describe_topic(topic).partitions}

    def quorum_leader(self) -> int:
        with self.login.admin() as admin:
            return admin.describe_cluster().controller_id

    def feature(self, node: int) -> headwater.types.FeatureLevel:
        with self.login.admin() as admin:
            return admin.describe_features(node)[FEATURE]


def install(wheel: str, folder: Path) -> Path:
    """Installs a wheel into a new environment, and returns its Python."""
    venv.create(folder, symlinks=True)
    python = folder / "bin/python"
    subprocess.run([sys.executable, "-m", "pip", "--python", python, "install", "--quiet", wheel], check=True)
    return python


def create_user_and_topics(nodes: Nodes) -> Login:
    guide = nodes.guide
    guide.run(f"headwater user create {USER} --password-stdin --client-file {USER}.properties", stdin=PASSWORD)
    guide.run(f"headwater acl allow {USER} read write topic shop- --prefixed")
    guide.run(f"headwater acl allow {USER} read group shop- --prefixed")
    guide.run(f"headwater acl allow {USER} write transactional-id shop- --prefixed")
    compaction = {"cleanup.policy": "compact", "segment.ms": 1000, "min.cleanable.dirty.ratio": 0.01}
    with nodes.login.admin() as admin:
        admin.alter_broker_config({"log.cleaner.backoff.ms": 1000})
        for topic in [*TOPICS, "secrets"]:
            admin.create_topic(topic, partitions=PARTITIONS, topic_config=compaction if topic == COMPACTED else None)
        admin.alter_group_offsets(IDLE_GROUP, IDLE_OFFSETS)
    return Login(nodes.login.bootstrap, str(guide.folder / f"{USER}.properties"))


def check_restore(guide: Guide, backup: str, expected: dict[str, object]) -> None:
    guide.run(f"headwater backup check {backup} --full")
    with headwater.Broker(secure=True, config=QUICK_GROUPS) as broker:
        guide.run(f"headwater restore {backup} --client-config-file {broker.client_config_file}")
        restored = Login(broker.bootstrap_servers, broker.client_config_file).contents()
    assert restored.keys() == expected.keys()
    for name, content in expected.items():
        assert restored[name] == content, f"`{backup}` has not restored {name}"


@pytest.fixture
def guide(tmp_path: Path) -> Iterator[Guide]:
    with Guide(tmp_path) as guide:
        yield guide


def test_a_secured_cluster_is_upgraded_under_load(guide: Guide, tmp_path: Path) -> None:
    old_python = install(OLD_WHEEL, tmp_path / "old-version")
    nodes = Nodes(guide, old_python)
    old_level = nodes.feature(1).level
    with headwater.Broker() as broker, headwater.Admin(broker) as admin:
        new_level = admin.describe_features()[FEATURE].level
    user = create_user_and_topics(nodes)
    traffic = Traffic(user, tmp_path / "headwater-security/ca.pem", old_python)

    # The old version fills the cluster, compacts a topic, and takes a backup.
    with traffic.running() as until_progress:
        until_progress()
        until(lambda: traffic.stock_changes > len(user.read(COMPACTED)) + KEYS, "nothing is compacted")
    traffic.check()
    guide.run("headwater backup ./backup")
    shutil.copytree(tmp_path / "backup", tmp_path / "old-backup")
    old_contents = nodes.login.contents()

    with traffic.running() as until_progress:
        # The leader of the metadata quorum comes last, so that the old version leads new nodes.
        leader = nodes.quorum_leader()
        order = sorted(LETTERS, key=lambda node: node == leader)
        for node in order:
            until_progress()
            nodes.restart(node, NEW_PYTHON)
        until_progress()

        # A node can still go back. Now the new version leads an old node, which prevents the new level.
        nodes.restart(order[0], old_python)
        until_progress()
        guide.use(NEW_PYTHON)
        if new_level > old_level:
            assert guide.attempt("headwater cluster upgrade").returncode != 0
        nodes.restart(order[0], NEW_PYTHON)
        until_progress()
        assert [nodes.feature(node).level for node in LETTERS] == [old_level] * 3

        guide.follow("Upgrade to a new version")
        until(lambda: all(nodes.feature(node).level == new_level for node in LETTERS), "a node has the old level")
        until_progress()
        with nodes.login.admin() as admin:
            admin.alter_topic_config(NUMBERS, {"retention.groups": IDLE_GROUP})
        nodes.restart(nodes.quorum_leader(), NEW_PYTHON)
        until_progress()

    traffic.check()
    with user.admin() as admin:
        assert {partition: at.offset for partition, at in admin.list_group_offsets(IDLE_GROUP).items()} == IDLE_OFFSETS
        with pytest.raises(headwater.errors.AuthorizationError):
            admin.describe_topic("secrets")

    check_restore(guide, "./old-backup", old_contents)
    guide.run("headwater backup ./backup")
    check_restore(guide, "./backup", nodes.login.contents())

    guide.until_healthy()
    for node in LETTERS:
        nodes.stop(node)
    guide.run("headwater verify " + " ".join(str(nodes.machine(node).data) for node in LETTERS))
