"""Iceberg's REST server, AWS Glue and S3 in moto, and a proxy that restricts a REST catalog.

Both servers are installed into `.cache` when they are first needed.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
from collections.abc import Callable
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import requests
from headwater.lake._stores.disk import locked_directory

from support import REPOSITORY
from support.services import Service

MOTO = ["moto[glue,s3]==5.2.7", "flask", "flask-cors"]
POM = Path(__file__).with_name("iceberg_rest") / "pom.xml"


def installed(name: str, version: str, command: Callable[[Path], list[Any]]) -> Path:
    folder = REPOSITORY / ".cache" / name
    folder.mkdir(parents=True, exist_ok=True)
    with locked_directory(folder):
        if not (stamp := folder / "stamp").exists() or stamp.read_text() != version:
            subprocess.run(command(folder), check=True)
            stamp.write_text(version)
    return folder


class Moto(Service):
    """Emulates Glue and S3. `variables` select it."""

    stop_signal = "SIGKILL"

    def __init__(self) -> None:
        install = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--upgrade", *MOTO, "--target"]
        packages = installed("moto", str(MOTO), lambda folder: [*install, folder])
        super().__init__()
        self.url = f"http://127.0.0.1:{self.port}"
        self.command = [sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(self.port)]
        self.variables = {
            "AWS_ENDPOINT_URL": self.url,
            "AWS_ACCESS_KEY_ID": "tester",
            "AWS_SECRET_ACCESS_KEY": "tester-secret",
            "AWS_DEFAULT_REGION": "us-east-1",
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        self.options = {"cwd": self.folder, "env": os.environ | self.variables | {"PYTHONPATH": str(packages)}}


class IcebergRest(Service):
    """The REST server of Apache Iceberg. It chooses the locations of tables, in a local directory."""

    stop_signal = "SIGKILL"

    def __init__(self) -> None:
        fetch = ["mvn", "-q", "-B", "-f", POM, "dependency:copy-dependencies"]
        jars = installed("iceberg-rest", POM.read_text(), lambda folder: [*fetch, f"-DoutputDirectory={folder}"])
        super().__init__()
        self.url = f"http://127.0.0.1:{self.port}"
        java = ["java", "-Xmx256M", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{jars}/*"]
        self.command = [*java, str(POM.with_name("Server.java")), str(self.port), str(self.folder)]
        self.options = {"cwd": self.folder}

    def probe(self) -> None:
        urlopen(f"{self.url}/v1/config").close()


Response = tuple[int, Any]


@dataclass
class Request:
    """A request to a `Gateway`. `forward` returns the status and the JSON of the real server's response."""

    method: str
    path: str
    headers: dict[str, str]
    body: Any
    server: str

    @property
    def action(self) -> str:
        """Such as `POST tables` for the creation of a table, or `POST table` for a commit."""
        parts = self.path.partition("?")[0].split("/")[2:]
        return f"{self.method} {parts[-1] if len(parts) % 2 else parts[-2].removesuffix('s')}"

    def forward(self) -> Response:
        response = requests.request(self.method, self.server + self.path, json=self.body, timeout=600)
        return response.status_code, response.json() if response.content else None


def rejection(status: int, message: str) -> Response:
    return status, {"error": {"code": status, "type": "Rejected", "message": message}}


class Gateway(ThreadingHTTPServer):
    """Passes each request to `rule`, which answers it, or returns None to forward it."""

    def __init__(self, server: str) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.target = server
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.rule: Callable[[Request], Response | None] = lambda _: None
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def handle_error(self, *_: object) -> None:
        """Clients are killed while they wait."""


class _Handler(BaseHTTPRequestHandler):
    server: Gateway

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        is_json = body.startswith(b"{")
        request = Request(
            self.command, self.path, dict(self.headers), json.loads(body) if is_json else None, self.server.target
        )
        status, answer = self.server.rule(request) or request.forward()
        content = b"" if answer is None else json.dumps(answer).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    do_POST = do_HEAD = do_DELETE = do_GET

    def log_message(self, *_: object) -> None:
        """Keeps the output of the tests short."""
