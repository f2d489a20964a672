"""Saves exported tables with many options, which all later versions must read and continue: `make freeze-formats`.

The archive of a release is `tests/stored_formats/exports/NAME.tar.gz`. This module only uses calls that every release
has, so with the wheel of an earlier one, `python -m support.frozen_exports NAME` writes the tables of that release.

    data/            a data directory with the topics, whose records end where the tables do
    FORMAT/TABLE/    each of `TABLES` in each format
    origin           where the tables were written, which the metadata of Iceberg repeats
"""

from __future__ import annotations

import json
import sys
import tempfile
from contextlib import suppress
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any
from unittest.mock import patch

import fastavro
import headwater
import pyarrow as pa

from support import TESTS, frozen

FOLDER = TESTS / "stored_formats/exports"
ARCHIVES = sorted(FOLDER.glob("*.tar.gz"))
FORMATS = ["parquet", "iceberg", "delta"]
MARCH_1_MS = 1_772_323_200_000
DAY_MS = 86_400_000
# The numbers `n` of the records in the archive.
EXPORTED = range(6)
# The topic and the options of each table.
TABLES: dict[str, tuple[str, dict[str, Any]]] = {
    "plain": ("events", {}),
    "days": ("events", {"partition_by": "__timestamp", "commit_records": 4}),
    "chosen": ("events", {"value_schema": "n int, ...", "columns": ["n", "at"], "partition_by": "at"}),
    "late": ("events", {"start": 1}),
    "bytes": ("events", {"value_format": "bytes"}),
    "avro": ("orders", {}),
    "current": ("users", {"current_state": True}),
    "changes": ("changes", {"current_state": True, "key_format": "json"}),
}
# Only a Parquet directory has a commit that its writer was killed too early to publish.
UNPUBLISHED = "parquet/unpublished"


def event(n: int) -> dict[str, Any]:
    return {
        "n": n,
        "price": n + 0.5,
        "at": None if n == 3 else f"2026-03-0{1 + n % 3}T10:00:00Z",
        "day": "2026-03-01",
        "is_paid": n % 2 == 0,
        "note": None,
        "tags": ["a"] * n,
        "user": {"id": n, "name": "Ada"},
        "any": [n] if n % 2 else {"a": n},
        "userId": n,
        "userID": -n,
    }


def send(broker: headwater.Broker, numbers: range, **more: object) -> None:
    """Sends a record with each number to each topic. In a current state, 0 is deleted, and 6 replaces 1."""
    with headwater.Producer(broker) as producer:
        for n in numbers:
            time_ms = MARCH_1_MS + n // 2 * DAY_MS
            value = json.dumps(event(n) | more)
            producer.produce("events", value, key=f"k{n}", partition=n % 2, timestamp=time_ms, headers=[("h", b"v")])
            id = 1 if n == 6 else n
            producer.produce("users", json.dumps({"n": n} | more), key=f"k{id}")
            change = {"op": "c", "before": None, "after": {"n": n} | more, "source": {"ts_ms": time_ms}}
            producer.produce("changes", json.dumps(change), key=json.dumps({"id": id}))
            if n == 0:
                producer.produce("users", None, key="k0")
                producer.produce("changes", json.dumps(change | {"op": "t", "after": None}))
            order = {"n": n, "total": Decimal("1.25"), "day": date(2026, 3, 1), "at": datetime(2026, 3, 1, tzinfo=UTC)}
            rows = pa.Table.from_pylist([order | {"shop": {"name": "a"}, "tags": ["a"]} | more])
            producer.send_arrow("orders", rows, value_format="avro")


def fill(folder: Path) -> None:
    with headwater.Broker(folder / "data", config=frozen.CONFIG) as broker, headwater.Admin(broker) as admin:
        for topic in ("events", "orders", "users", "changes", "numbered"):
            admin.create_topic(topic, partitions=2 if topic == "events" else 1, topic_config={"retention.ms": -1})
        send(broker, EXPORTED[:4])
        headwater.export("events", broker, folder / UNPUBLISHED, progress=False)
        send(broker, EXPORTED[4:])
        for format in FORMATS:
            for name, (topic, options) in TABLES.items():
                headwater.export(topic, broker, folder / format / name, format=format, progress=False, **options)
        _export_without_publishing(broker, folder / UNPUBLISHED)
        _export_with_key_schema(broker, folder / "parquet/key_schema")
    (folder / "origin").write_text(str(folder))


def _export_without_publishing(broker: headwater.Broker, table: Path) -> None:
    (directory,) = {each.ParquetDirectory for each in _lake_modules() if hasattr(each, "ParquetDirectory")}
    with patch.object(directory, "recover"):
        headwater.export("events", broker, table, progress=False)
    assert list(table.glob("_headwater/staged/*"))


def _lake_modules() -> list[Any]:
    """The names of these private modules differ between releases."""
    return [module for name, module in sys.modules.items() if name.startswith("headwater.lake.")]


def _export_with_key_schema(broker: headwater.Broker, table: Path) -> None:
    """Only format 3 allows this option for a current state."""
    with headwater.Producer(broker) as producer:
        for n in (1, 2):
            producer.produce("numbered", json.dumps({"n": n}), key=str(n))
    with suppress(headwater.errors.MisuseError):
        headwater.export("numbered", broker, table, current_state=True, key_format="json", key_schema="long")


def unpack(archive: Path, folder: Path) -> headwater.Broker:
    """Extracts an archive, and starts a broker on its data directory."""
    broker = frozen.unpack(archive, folder)
    origin = (folder / "origin").read_text()
    for metadata in folder.glob("iceberg/*/metadata"):
        _move_iceberg_table(metadata, origin, str(folder))
    return broker


def _move_iceberg_table(metadata: Path, old: str, new: str) -> None:
    def moved(value: Any) -> Any:
        if isinstance(value, list):
            return list(map(moved, value))
        if isinstance(value, dict):
            fields = {name: moved(item) for name, item in value.items()}
            if "manifest_length" in fields:
                fields["manifest_length"] = Path(fields["manifest_path"]).stat().st_size
            return fields
        return value.replace(old, new) if isinstance(value, str) else value

    for path in metadata.glob("*.json"):
        path.write_text(json.dumps(moved(json.loads(path.read_text()))))
    # A list of manifests has their sizes, so it comes after them.
    for path in sorted(metadata.glob("*.avro"), key=lambda path: path.name.startswith("snap-")):
        with path.open("rb") as file:
            reader = fastavro.reader(file)
            records = moved(list(reader))
        with path.open("wb") as file:
            fastavro.writer(file, json.loads(reader.metadata["avro.schema"]), records, metadata=reader.metadata)


def main() -> None:
    archive = FOLDER / f"{sys.argv[1]}.tar.gz" if sys.argv[1:] else FOLDER / frozen.CURRENT.name
    with tempfile.TemporaryDirectory() as work:
        fill(Path(work, "sample"))
        frozen.pack(Path(work, "sample"), archive, has_own_path=True)


if __name__ == "__main__":
    main()
