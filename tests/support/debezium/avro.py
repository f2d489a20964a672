"""Debezium's events in Avro, with Confluent's framing and the schemas in our registry.

Apicurio's converter writes them. It only speaks Apicurio's registry API, so `_Adapter` translates its one call.
"""

from __future__ import annotations

import json
import threading
from base64 import b64decode, b64encode
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.request import Request, urlopen

import headwater

from support.debezium import HERE, TOPIC, capture, source
from support.services import Database

RECORDING = HERE / "recording-avro.jsonl"


def _register(broker: headwater.Broker, subject: str, schema: str) -> int:
    url = f"{broker.schema_registry_url}/subjects/{subject}/versions"
    body = json.dumps({"schema": schema})
    with urlopen(Request(url, body.encode(), {"Content-Type": "application/json"})) as response:
        return json.load(response)["id"]


class _Adapter(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        subject = self.headers["X-Registry-ArtifactId"]
        schema = self.rfile.read(int(self.headers["Content-Length"])).decode()
        number = _register(self.server.broker, subject, schema)
        self.server.schemas[number] = {"id": number, "subject": subject, "schema": json.loads(schema)}
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"id": subject, "globalId": number, "contentId": number}).encode())


def record(folder: Path, database: Database) -> str:
    """Returns a new recording: a line for each schema, and then one for each record."""
    with headwater.Broker() as broker, HTTPServer(("127.0.0.1", 0), _Adapter) as adapter:
        adapter.broker = broker
        adapter.schemas = {}
        threading.Thread(target=adapter.serve_forever, daemon=True).start()
        options = dict.fromkeys(("auto-register", "as-confluent", "dereference-schema"), "true")
        options |= {"url": f"http://127.0.0.1:{adapter.server_port}", "headers.enabled": "false"}
        connector = source(database, schemas=True)
        for part in ("key", "value"):
            connector[f"{part}.converter"] = "io.apicurio.registry.utils.converter.AvroConverter"
            connector |= {f"{part}.converter.apicurio.registry.{name}": value for name, value in options.items()}
        try:
            records = capture(folder, database, broker, connector, converter="avro")
        finally:
            adapter.shutdown()
    lines = [[data and b64encode(data).decode() for data in (each.key, each.value)] for each in records]
    return "".join(json.dumps(line, separators=(",", ":")) + "\n" for line in [*adapter.schemas.values(), *lines])


def replay(broker: headwater.Broker, topic: str, recording: str | None = None) -> list[list[bytes | None]]:
    """Registers the schemas for `topic`, and returns key and value of each record with the ids that they got."""
    ids = {}
    records = []
    for line in map(json.loads, (recording or RECORDING.read_text()).splitlines()):
        if isinstance(line, dict):
            number = _register(broker, line["subject"].replace(TOPIC, topic), json.dumps(line["schema"]))
            ids[line["id"].to_bytes(5, "big")] = number.to_bytes(5, "big")
        else:
            parts = [text and b64decode(text) for text in line]
            records.append([data and ids[data[:5]] + data[5:] for data in parts])
    return records
