"""Runs Debezium in Kafka Connect, and reads what it wrote for `table.sql` and `changes.sql`.

`python -m support.debezium`, in `tests/`, writes the recordings again.
They have one record per line, and each schema once.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import headwater

from support.java import KAFKA_HOME, Java, java_process
from support.server import free_port
from support.services import Database

HERE = Path(__file__).parent
PLUGINS = KAFKA_HOME.parent / "debezium"
RECORDING = HERE / "recording.jsonl"
TOPIC = "shop.public.things"
TABLE = (HERE / "table.sql").read_text()
CHANGES = (HERE / "changes.sql").read_text().split(";\n")[:-1]
RECORD_COUNT = 16


def recorded(*, schemas: bool) -> list[dict[str, Any]]:
    """Returns `key`, `value` and `headers` of each record as parsed JSON, as `schemas.enable` makes them."""
    records = []
    current = {}
    for line in map(json.loads, RECORDING.read_text().splitlines()):
        current |= line.pop("schemas")
        for part in ("key", "value"):
            if schemas and line[part] is not None:
                line[part] = {"schema": current[part], "payload": line[part]}
        records.append(line)
    return records


def parsed(record: headwater.Record) -> dict[str, Any]:
    headers = {name: value.decode() for name, value in record.headers if ".context." not in name}
    return {"key": json.loads(record.key), "value": json.loads(record.value or "null"), "headers": headers}


def stable(value: Any) -> Any:
    """Replaces what differs between two runs with the name of its type."""
    if isinstance(value, list):
        return [stable(item) for item in value]
    if not isinstance(value, dict):
        return value
    varying = {"ts_ms", "ts_us", "ts_ns", "lsn", "txId", "sequence", "db"} | ({"version"} if "lsn" in value else set())
    return {name: type(item).__name__ if name in varying else stable(item) for name, item in value.items()}


def source(database: Database, *, schemas: bool) -> dict[str, object]:
    return {
        "name": "source",
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "database.hostname": "127.0.0.1",
        "database.port": database.port,
        "database.user": "postgres",
        "database.dbname": database.name,
        "plugin.name": "pgoutput",
        "slot.name": database.name,
        "topic.prefix": "shop",
        "key.converter": "org.apache.kafka.connect.json.JsonConverter",
        "value.converter": "org.apache.kafka.connect.json.JsonConverter",
        "key.converter.schemas.enable": schemas,
        "value.converter.schemas.enable": schemas,
    }


def plugin(name: object) -> str:
    """Downloads what the Maven file with this name lists, and returns the directory."""
    folder = PLUGINS / str(name)
    pom = HERE / f"{name}.xml"
    stamp = folder / ".complete"
    if not stamp.exists() or stamp.stat().st_mtime < pom.stat().st_mtime:
        copy = ["dependency:copy-dependencies", "-DincludeScope=runtime", f"-DoutputDirectory={folder}/lib"]
        subprocess.run(["mvn", "-q", "-B", "-f", pom, *copy], check=True)
        stamp.touch()
    return str(folder)


@contextmanager
def kafka_connect(
    folder: Path, bootstrap: str, connector: Mapping[str, object], *options: str, converter: str | None = None
) -> Iterator[Java]:
    """Runs a connector in a standalone worker. `options` are for the JVM."""
    worker = {
        "bootstrap.servers": bootstrap,
        "listeners": f"http://127.0.0.1:{free_port()}",
        "key.converter": "org.apache.kafka.connect.json.JsonConverter",
        "value.converter": "org.apache.kafka.connect.json.JsonConverter",
        "offset.storage.file.filename": folder / "offsets",
        "plugin.discovery": "only_scan" if converter else "service_load",
        "plugin.path": ",".join(plugin(name) for name in (connector["name"], converter) if name),
    }
    files = {folder / "worker.properties": worker, folder / "connector.properties": connector}
    folder.mkdir(exist_ok=True)
    for file, settings in files.items():
        file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    main = "org.apache.kafka.connect.cli.ConnectStandalone"
    with java_process(folder / "log", *options, main, *map(str, files)) as process:
        yield process


def record(folder: Path, database: Database, *, schemas: bool) -> list[dict[str, Any]]:
    """Returns what Debezium writes now, in the form of `recorded`."""
    with headwater.Broker() as broker:
        return [parsed(record) for record in capture(folder, database, broker, source(database, schemas=schemas))]


def capture(
    folder: Path,
    database: Database,
    broker: headwater.Broker,
    connector: Mapping[str, object],
    converter: str | None = None,
) -> list[headwater.Record]:
    """Creates and changes the table while the connector runs, and returns its records."""
    database(TABLE)
    records: list[headwater.Record] = []
    with headwater.Consumer(broker, TOPIC) as consumer:
        headwater.Admin(broker).create_topic(TOPIC, partitions=1)

        def has(count: int) -> bool:
            records.extend(consumer.poll(timeout=0.1))
            return len(records) >= count

        with kafka_connect(folder, broker.bootstrap_servers, connector, converter=converter) as worker:
            worker.until(lambda: has(1))
            for change in CHANGES:
                database(change)
            worker.until(lambda: has(RECORD_COUNT))
    return records
