"""The procedures of the cluster guide work as they are written.

Each machine is a directory and two ports of this one. A command that uses the data directory runs on the machines that
its comment names, or on those that the test passes. All others run on the machine of the administrator.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.cluster import SECONDS_MAX, until
from support.server import QUICK_GROUPS, free_port
from support.snippets import ROOT

pytestmark = [pytest.mark.long, pytest.mark.unix("a shell")]

HOST = r"[a-e]\.example"
RECORDS = [str(number) for number in range(30)]


def shell_blocks() -> dict[str, list[str]]:
    """Returns the `sh` blocks of the guide by their heading."""
    _, *parts = re.split(r"^##+ (.*)\n", (ROOT / "docs/guides/cluster.md").read_text(), flags=re.M)
    sections = zip(parts[::2], parts[1::2], strict=True)
    return {heading: re.findall(r"```sh\n(.*?) *```", text, re.S) for heading, text in sections}


class Machine:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.settings = folder / "etc"
        self.data = folder / "data"
        self.log = folder / "log"
        self.port = free_port()
        self.node_port = free_port()
        self.process: subprocess.Popen[bytes] | None = None
        self.settings.mkdir(parents=True)

    def localize(self, command: str) -> str:
        return command.replace("/etc/headwater", str(self.settings)).replace("/var/lib/headwater", str(self.data))

    def start(self, command: str, env: dict[str, str]) -> None:
        options = " ".join(f"-c {name}={value}" for name, value in QUICK_GROUPS.items())
        with self.log.open("w") as log:
            script = f"exec {self.localize(command)} --no-http {options}"
            self.process = subprocess.Popen(["bash", "-c", script], env=env, cwd=self.folder, stdout=log, stderr=log)

    def until_started(self) -> None:
        until(
            lambda: self.has_exited() or re.search(rf"^\D.*:{self.port}$", self.log.read_text(), re.M),
            self.log.read_text,
        )
        assert not self.has_exited(), self.log.read_text()

    def has_exited(self) -> bool:
        return self.process is None or self.process.poll() is not None

    def stop(self) -> None:
        assert self.process is not None
        self.process.terminate()
        assert self.process.wait(SECONDS_MAX) == 0, self.log.read_text()

    def lose(self) -> None:
        """Kills the node, and deletes its files."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()
        shutil.rmtree(self.data, ignore_errors=True)
        for file in self.settings.iterdir():
            file.unlink()


class Guide:
    """Runs the commands of the guide."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.machines = {f"{letter}.example": Machine(folder / letter) for letter in "abcde"}
        self.env = {**os.environ, "PATH": os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])}

    def follow(self, heading: str, block: int = 0, *, on: str = "", wait: bool = True) -> None:
        """Runs one block of a section. `on` has the first letters of the machines for commands that name none."""
        starting: list[Machine] = []
        for line in textwrap.dedent(shell_blocks()[heading][block]).splitlines():
            command, _, comment = line.partition("   # ")
            hosts = re.findall(HOST, comment) or [f"{letter}.example" for letter in on]
            machines = [self.machines[host] for host in hosts]
            if command.startswith("headwater start"):
                assert machines, line
                for machine in machines:
                    machine.start(self._with_local_hosts(command), self.env)
                starting += machines
                continue
            for machine in starting:
                machine.until_started()
            if "/var/lib/headwater" in command:
                assert machines, line
                for machine in machines:
                    self.run(machine.localize(command))
            elif assignment := re.fullmatch(r"(?:export )?(\w+)=(.*)", command):
                self.env[assignment[1]] = self.run(f"echo {assignment[2]}").strip()
            elif command == "headwater cluster status":
                self.until_healthy()
            else:
                self.run(command)
        for machine in starting if wait else []:
            machine.until_started()

    def _with_local_hosts(self, command: str) -> str:
        def replace(found: re.Match[str]) -> str:
            machine = self.machines[found[1]]
            if found[2] == ":/etc/headwater":
                return str(machine.settings)
            return f"localhost:{machine.port}" if found[2] else f"localhost:{machine.port}:{machine.node_port}"

        return re.sub(rf"({HOST})(:/etc/headwater|:9092)?", replace, re.sub("^scp ", "cp ", command))

    def attempt(self, command: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        shell = ["bash", "-euc", self._with_local_hosts(command)]
        return subprocess.run(
            shell, env=self.env, cwd=self.folder, input=stdin, capture_output=True, text=True, timeout=200, check=False
        )

    def run(self, command: str, stdin: str = "") -> str:
        done = self.attempt(command, stdin)
        assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
        return done.stdout

    def status(self) -> dict[str, Any]:
        return json.loads(self.attempt("headwater cluster status --json").stdout or "{}")

    def until_healthy(self) -> None:
        until(lambda: self.status().get("verdict") == "healthy", self.status)

    def write_flights(self) -> None:
        self.run("headwater topic create flights --partitions 4")
        self.run("headwater produce flights", stdin="\n".join(RECORDS))

    def check(self, **ids: int) -> None:
        """Checks that these machines are the healthy nodes with these ids, and that no record is missing."""
        self.until_healthy()
        expected = {id: f"localhost:{self.machines[f'{letter}.example'].port}" for letter, id in ids.items()}
        assert {node["id"]: node["address"] for node in self.status()["nodes"]} == expected
        assert sorted(self.run("headwater consume flights").split(), key=int) == RECORDS

    def replicas(self, topic: str) -> list[list[int]]:
        [described] = json.loads(self.run(f"headwater topic describe {topic} --json"))
        return [partition["replicas"] for partition in described["partitions"]]


@pytest.fixture
def guide(tmp_path: Path) -> Iterator[Guide]:
    guide = Guide(tmp_path)
    yield guide
    for machine in guide.machines.values():
        machine.lose()


@pytest.fixture
def cluster(guide: Guide) -> Guide:
    guide.follow("Start the nodes", 0)
    guide.follow("Start the nodes", 1, on="abc")
    guide.follow("Connect")
    guide.write_flights()
    return guide


def test_the_tests_know_every_block() -> None:
    assert {heading: len(blocks) for heading, blocks in shell_blocks().items() if blocks} == {
        "Start the nodes": 2,
        "Connect": 1,
        "Upgrade to a new version": 1,
        "Replace a lost disk or machine": 3,
        "If the node had the only copy": 1,
        "Add a node": 2,
        "Remove a node": 2,
        "Recover a lost quorum": 2,
        "Turn one server into a cluster": 2,
        "Run without security": 1,
    }


def test_nodes_are_upgraded_replaced_added_and_removed(cluster: Guide) -> None:
    cluster.machines["a.example"].stop()
    cluster.follow("Start the nodes", 1, on="a")
    cluster.follow("Upgrade to a new version")
    cluster.check(a=1, b=2, c=3)

    cluster.machines["c.example"].lose()
    cluster.follow("Replace a lost disk or machine", 0)
    cluster.check(a=1, b=2, c=3)

    cluster.machines["c.example"].lose()
    cluster.follow("Replace a lost disk or machine", 1)
    cluster.check(a=1, b=2, d=3)

    old_key = shutil.copy(cluster.folder / "headwater-security/node-3/node.pem", cluster.folder / "old.pem")
    node_port = cluster.machines["a.example"].node_port
    as_old_node = (
        f"HEADWATER_CLIENT_CONFIG_FILE=/dev/null headwater topic list -b localhost:{node_port} -X security.protocol=SSL"
        f" -X ssl.keystore.location={old_key} -X ssl.truststore.location=headwater-security/ca.pem"
    )
    cluster.run(as_old_node)
    cluster.follow("Replace a lost disk or machine", 2)
    until(lambda: cluster.attempt(as_old_node).returncode != 0, "the old key still works")
    cluster.check(a=1, b=2, d=3)

    cluster.follow("Add a node", 0)
    cluster.follow("Add a node", 1)
    cluster.check(a=1, b=2, d=3, e=5)
    assert any(5 in replicas for replicas in cluster.replicas("flights"))

    cluster.follow("Remove a node", 0)
    cluster.machines["e.example"].stop()
    cluster.follow("Remove a node", 1)
    cluster.check(a=1, b=2, d=3)


def test_the_loss_of_the_only_copy_is_confirmed(cluster: Guide) -> None:
    cluster.run("headwater topic create single --partitions 3 --replication-factor 1")
    lost = cluster.replicas("single").index([3])
    cluster.run(f"headwater produce single --partition {lost}", stdin="lost")
    machine = cluster.machines["c.example"]
    machine.lose()
    cluster.follow("Replace a lost disk or machine", 0, wait=False)
    until(machine.has_exited, machine.log.read_text)
    assert f"had the only complete copy of `single-{lost}`" in machine.log.read_text()

    cluster.follow("If the node had the only copy", on="c")
    cluster.check(a=1, b=2, c=3)
    cluster.run(f"headwater produce single --partition {lost}", stdin="new")
    assert cluster.run("headwater consume single") == "new\n"
    assert f"cause=accepted partitions=single-{lost}\n" in machine.log.read_text()


def test_a_lost_quorum_is_recovered(cluster: Guide) -> None:
    cluster.machines["b.example"].lose()
    cluster.machines["c.example"].lose()
    survivor = cluster.machines["a.example"]
    survivor.stop()
    cluster.follow("Recover a lost quorum", 0, on="a")
    # Without a terminal, the command cannot ask.
    cluster.run(survivor.localize(shell_blocks()["Recover a lost quorum"][1].strip()) + " --yes")
    cluster.follow("Start the nodes", 1, on="a")
    cluster.run("scp -p headwater-security/node-2/* b.example:/etc/headwater/")
    cluster.follow("Start the nodes", 1, on="b")
    cluster.follow("Replace a lost disk or machine", 0)
    cluster.check(a=1, b=2, c=3)
    assert "cause=quorum_recovery partitions=flights-0,flights-1" in survivor.log.read_text()
    assert "the metadata quorum was recovered from node 1" in cluster.attempt("headwater doctor --observe 0").stdout


def test_one_server_becomes_a_cluster(guide: Guide) -> None:
    first = guide.machines["a.example"]
    first.start(f"headwater start --data /var/lib/headwater --listen localhost:{first.port}", guide.env)
    first.until_started()
    guide.env["HEADWATER_BOOTSTRAP"] = f"localhost:{first.port}"
    guide.write_flights()
    del guide.env["HEADWATER_BOOTSTRAP"]
    first.stop()
    guide.run("headwater secure init --hosts a.example")
    guide.run("scp -p headwater-security/node-1/* a.example:/etc/headwater/")
    guide.follow("Start the nodes", 1, on="a")
    guide.follow("Connect")

    guide.follow("Turn one server into a cluster", 0)
    guide.follow("Turn one server into a cluster", 1)
    guide.check(a=1, b=2, c=3)
    assert [sorted(replicas) for replicas in guide.replicas("flights")] == [[1, 2, 3]] * 4

    line = re.compile(r"^controller\.quorum\.bootstrap\.servers=.*", re.M)
    own, newest = (guide.folder / f"headwater-security/node-{number}/server.properties" for number in (1, 3))
    own.write_text(line.sub(line.findall(newest.read_text())[0], own.read_text()))
    first.lose()
    guide.run("scp -p headwater-security/node-1/* a.example:/etc/headwater/")
    guide.follow("Start the nodes", 1, on="a")
    guide.check(a=1, b=2, c=3)


def test_a_cluster_without_security(guide: Guide) -> None:
    guide.follow("Run without security")
    assert len(guide.status()["nodes"]) == 3
