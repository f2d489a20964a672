"""Runs the commands of the cluster guide as they are written.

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
from pathlib import Path
from typing import Any

from support.server import QUICK_GROUPS, free_port
from support.snippets import ROOT
from support.waiting import SECONDS_MAX, until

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
        self.env = dict(os.environ)
        self.use(Path(sys.executable))

    def __enter__(self) -> Guide:
        return self

    def __exit__(self, *_: object) -> None:
        for machine in self.machines.values():
            machine.lose()

    def use(self, python: Path) -> None:
        """Runs the following commands with the Headwater that is installed for `python`."""
        self.env["PATH"] = os.pathsep.join([str(python.parent), os.environ["PATH"]])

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
