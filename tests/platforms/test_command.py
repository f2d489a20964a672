"""What a user of any system does in a terminal, with that system's default encoding and a path that is not ASCII."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import headwater
import pyarrow.parquet as pq
import pytest
import requests
from headwater._process import platforms
from support.server import HEADWATER, Server

TEXT = "Grüße █ 東京"


def run(server: Server, *arguments: str | Path, stdin: bytes = b"") -> bytes:
    variables = {name: value for name, value in os.environ.items() if name != "PYTHONUTF8"}
    variables["HEADWATER_BOOTSTRAP"] = server.bootstrap
    done = subprocess.run([*HEADWATER, *arguments], input=stdin, capture_output=True, env=variables, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.long
def test_records_pass_through_every_command(tmp_path: Path) -> None:
    folder = tmp_path / TEXT
    line = f'{{"text": "{TEXT}"}}\n'.encode()
    with Server(folder / "data") as server:
        run(server, "produce", "greetings", stdin=line)
        assert run(server, "consume", "greetings") == line
        query = f"SELECT text FROM greetings WHERE text = '{TEXT}'"
        assert run(server, "sql", "--format", "csv", stdin=query.encode()) == f"text\n{TEXT}\n".encode()
        assert TEXT in run(server, "sql", query, "--format", "table").decode()
        run(server, "sql", query, "--to", folder / "result.csv")
        assert TEXT in (folder / "result.csv").read_text("utf-8")
        run(server, "export", "greetings", "--to", (folder / "table").as_posix())
        assert pq.read_table(folder / "table")["text"].to_pylist() == [TEXT]
        run(server, "backup", (folder / "backup").as_posix())
        assert headwater.Topic("greetings", folder / "backup").to_arrow()["text"].to_pylist() == [TEXT]
        assert "Headwater" in requests.get(server.http_url, timeout=30).text
        assert "process_resident_memory_bytes" in requests.get(f"{server.http_url}/metrics", timeout=30).text
        assert server.stop() == 0
    assert (folder / "data" / ".kafka_cleanshutdown").exists()


def test_the_directory_of_a_stopped_broker_can_be_moved(tmp_path: Path) -> None:
    with headwater.Broker(tmp_path / "data", secure=True) as broker, headwater.Producer(broker) as producer:
        producer.produce("kept", "value")
    moved = (tmp_path / "data").rename(tmp_path / "moved")
    if platforms.IS_LINUX:
        assert not [name for name in platforms.open_files(os.getpid()) if name.startswith(str(moved))]
    assert headwater.Topic("kept", moved).count() == 1
