"""Runs a real PostgreSQL and a real Mosquitto on 127.0.0.1, each in a temporary directory."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import tempfile
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import psutil
import psycopg2

from support.server import free_port
from support.waiting import until

UNPRIVILEGED_USER = 65534


def program(name: str) -> str:
    """Finds a program, also where Debian installs servers."""
    folders = [os.environ["PATH"], "/usr/sbin", *map(str, sorted(Path("/usr/lib/postgresql").glob("*/bin"))[::-1])]
    found = shutil.which(name, path=os.pathsep.join(folders))
    assert found, f"`{name}` is not installed: run `make programs`"
    return found


class Service:
    """A server process. As root it runs as another user, because PostgreSQL refuses to run as root."""

    command: list[str]
    stop_signal = "SIGTERM"

    def __init__(self) -> None:
        self.port = free_port()
        self.folder = Path(tempfile.mkdtemp(prefix="headwater-service-"))
        self.options: dict[str, Any] = {"cwd": self.folder}
        if os.geteuid() == 0:
            self.options["user"] = UNPRIVILEGED_USER
            shutil.chown(self.folder, UNPRIVILEGED_USER)

    def probe(self) -> None:
        socket.create_connection(("127.0.0.1", self.port)).close()

    def start(self) -> None:
        log = self.folder / "log"
        with log.open("a") as file:
            self.process = subprocess.Popen(self.command, stdout=file, stderr=file, **self.options)

        def is_ready() -> bool:
            assert self.process.poll() is None, log.read_text()
            try:
                self.probe()
            except HTTPError as response:
                response.close()
                return False
            except (OSError, psycopg2.OperationalError):
                return False
            return True

        until(is_ready, log.read_text)

    def stop(self) -> None:
        self.process.send_signal(signal.Signals[self.stop_signal])
        self.process.wait()

    def kill(self) -> None:
        """Kills the server and its children with SIGKILL."""
        self.process.send_signal(signal.SIGSTOP)
        parent = psutil.Process(self.process.pid)
        until(lambda: parent.status() == psutil.STATUS_STOPPED)
        children = parent.children()
        for child in children:
            child.kill()
        until(lambda: all(child.status() == psutil.STATUS_ZOMBIE for child in children))
        self.process.kill()
        self.process.wait()

    def __enter__(self) -> Any:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
        shutil.rmtree(self.folder)


class Database:
    """A database of a `Postgres`. Calling it runs SQL as one transaction and returns the rows."""

    def __init__(self, port: int, name: str) -> None:
        self.port = port
        self.name = name
        self.url = f"postgresql://postgres@127.0.0.1:{port}/{name}"

    def __call__(self, sql: str) -> list[tuple[Any, ...]]:
        with closing(psycopg2.connect(self.url)) as connection:
            connection.autocommit = True
            cursor = connection.cursor()
            cursor.execute(sql)
            return cursor.fetchall() if cursor.description else []


class Postgres(Service):
    """A server with logical replication. `programs` is the folder of another version than the system's."""

    stop_signal = "SIGQUIT"

    def __init__(self, *, fsync: bool = False, programs: Path | None = None) -> None:
        super().__init__()
        initdb, postgres = (programs / name if programs else program(name) for name in ("initdb", "postgres"))
        create = [initdb, "-D", "data", "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-locale", "-N"]
        subprocess.run(create, check=True, stdout=subprocess.DEVNULL, **self.options)
        self.command = [str(postgres), "-D", "data", "-h", "127.0.0.1", "-p", str(self.port), "-k", ""]
        self.command += ["--wal_level=logical", "--max_replication_slots=100", f"--fsync={fsync}"]

    def probe(self) -> None:
        Database(self.port, "postgres")("select")

    def create_database(self, name: str) -> Database:
        Database(self.port, "postgres")(f"create database {name}")
        return Database(self.port, name)


class Mosquitto(Service):
    """An MQTT broker that keeps its sessions across a clean restart. `more` has lines of its configuration."""

    def __init__(self, *more: str) -> None:
        super().__init__()
        settings = f"listener {self.port} 127.0.0.1\nallow_anonymous true\npersistence true\nmax_queued_messages 0\n"
        (self.folder / "config").write_text(settings + "".join(f"{line}\n" for line in more))
        self.command = [program("mosquitto"), "-c", "config"]
