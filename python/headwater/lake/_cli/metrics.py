"""Serves the progress of a following export to Prometheus."""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from urllib.parse import urlsplit

from headwater.errors import MisuseError
from headwater.lake._progress import Progress

# A name that ends in `_total` is a counter.
_METRICS: list[tuple[str, str, Callable[[Progress], int | None]]] = [
    ("stopped", "1 while an error stops the table", lambda table: table.state == "failed"),
    ("retrying", "1 while the cluster or the store is unavailable", lambda table: table.state == "retrying"),
    ("lag", "Offsets that remain to be exported", lambda table: table.lag),
    ("records_total", "Committed records", lambda table: table.records),
    ("bytes_total", "Size of their files", lambda table: table.bytes_written),
    ("bad_rows_total", "Committed rows with a bad key or value", lambda table: table.bad_rows),
    ("dead_letters_total", "Records that were sent to the dead letters", lambda table: table.dead_letters),
]


def metrics_text(tables: Mapping[str, Progress]) -> str:
    """Returns the metrics of each topic in the text format of Prometheus. Those without a value yet are left out."""
    lines = []
    for suffix, meaning, value_of in _METRICS:
        name = f"headwater_export_{suffix}"
        lines += [f"# HELP {name} {meaning}", f"# TYPE {name} {'counter' if name.endswith('_total') else 'gauge'}"]
        values = {topic: value_of(table) for topic, table in tables.items()}
        lines += [f'{name}{{topic="{topic}"}} {value:d}' for topic, value in values.items() if value is not None]
    return "".join(f"{line}\n" for line in lines)


@contextmanager
def serving(address: str, tables: Callable[[], Mapping[str, Progress]]) -> Iterator[str]:
    """Answers requests at `HOST:PORT` in the background, and yields the URL of the metrics."""

    class Handler(BaseHTTPRequestHandler):
        timeout = 10

        def do_GET(self) -> None:
            if urlsplit(self.path).path != "/metrics":
                self.send_error(HTTPStatus.NOT_FOUND)
                return
            content = metrics_text(tables()).encode()
            self.send_response(HTTPStatus.OK)
            self.send_header("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
            self.send_header("Content-Length", str(len(content)))
            self.end_headers()
            self.wfile.write(content)

        def log_message(self, *_: object) -> None:
            return

    host, _, port = address.rpartition(":")

    class Server(ThreadingTCPServer):
        address_family = socket.AF_INET6 if host.startswith("[") else socket.AF_INET
        # On Windows, this would let two servers share the port.
        allow_reuse_address = os.name != "nt"
        daemon_threads = True

    try:
        if not host:
            raise ValueError("expected `HOST:PORT`")
        server = Server((host.strip("[]"), int(port)), Handler)
    except (OSError, ValueError, OverflowError) as error:
        raise MisuseError(f"cannot serve metrics at `{address}`: {error}") from None
    with server:
        threading.Thread(target=server.serve_forever, name="headwater-metrics", daemon=True).start()
        try:
            yield f"http://{host}:{server.server_address[1]}/metrics"
        finally:
            server.shutdown()
