"""A small client of the REST API, which checks the status and the form of every error."""

from __future__ import annotations

import itertools
import json
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from urllib.parse import urlsplit

import requests

from support.server import HEADWATER
from support.waiting import until

_numbers = itertools.count()


class Rest:
    """Calls one server. A path without a leading slash is below `/api/v1/`. `options` are those of requests."""

    def __init__(self, url: str, **options: Any) -> None:
        self.url = url
        self.options = options

    def send(self, method: str, path: str, body: object = None, **options: Any) -> requests.Response:
        url = self.url + (path if path.startswith("/") else f"/api/v1/{path}")
        return requests.request(method, url, json=body, timeout=120, **{**self.options, **options})

    def call(self, method: str, path: str, body: object = None, **options: Any) -> Any:
        response = self.send(method, path, body, **options)
        assert response.ok, response.text
        return response.json() if response.content else None

    def get(self, path: str, **parameters: Any) -> Any:
        return self.call("GET", path, params=parameters)

    def fails(self, status: int, method: str, path: str, body: object = None, **options: Any) -> Any:
        response = self.send(method, path, body, **options)
        assert response.status_code == status, response.text
        error = response.json()
        assert error["status"] == status
        assert all(error[field] for field in ("code", "error_code", "message", "hint"))
        return error

    def topic(self, partitions: int = 1, **fields: Any) -> str:
        """Creates a topic with a new name."""
        name = f"topic-{next(_numbers)}"
        self.call("POST", "topics", {"name": name, "partitions": partitions, **fields})
        until(lambda: self.send("GET", f"topics/{name}").json().get("warnings") == [], "all leaders")
        return name

    def produce(self, topic: str, *records: Any) -> Any:
        """Writes records, which may also be given as their value alone."""
        body = {"records": [record if isinstance(record, dict) else {"value": record} for record in records]}
        return self.call("POST", f"topics/{topic}/records", body)["offsets"]

    def records(self, topic: str, **parameters: Any) -> list[Any]:
        """Returns the records of all pages."""
        records = []
        while True:
            page = self.get(f"topics/{topic}/records", **parameters)
            records += page["records"]
            if page["complete"]:
                return records
            parameters["end" if parameters.get("order") == "newest" else "start"] = page["next"]

    def values(self, topic: str, **parameters: Any) -> list[Any]:
        return [record["value"] for record in self.records(topic, **parameters)]

    def tail(self, topic: str, last_id: str | None = None, **parameters: Any) -> Iterator[dict[str, Any]]:
        """Yields server-sent events, with their data parsed."""
        headers = {**self.options.get("headers", {}), "Last-Event-ID": last_id}
        with self.send("GET", f"topics/{topic}/tail", params=parameters, headers=headers, stream=True) as response:
            assert response.ok, response.text
            event: dict[str, Any] = {}
            for line in response.iter_lines():
                name, _, value = line.decode().partition(": ")
                if value:
                    event[name] = json.loads(value) if name == "data" else value
                elif event:
                    yield event
                    event = {}

    def connect(self, path: str | None = None) -> socket.socket:
        """Opens a raw connection. With a `path`, requests it and reads only the status."""
        connection = socket.create_connection(("127.0.0.1", urlsplit(self.url).port), timeout=120)
        if path:
            connection.sendall(f"GET /api/v1/{path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
            assert connection.recv(12) == b"HTTP/1.1 200"
        return connection


@contextmanager
def console(*arguments: str) -> Iterator[tuple[str, str]]:
    """Runs `headwater console`, and returns its URL and its token, if it has one."""
    command = [*HEADWATER, "console", "--http", "127.0.0.1:0", *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            url, _, token = process.stdout.readline().split()[-1].partition("#token=")
            yield url.rstrip("/"), token
        finally:
            process.send_signal(signal.SIGINT)
    assert process.returncode == 0
