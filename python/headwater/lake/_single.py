"""A single export, seen as a table. The first change rewrites it as a Parquet directory.

A single export needs no Python, and has one file for each partition, with its offsets and options in the footer. It
has no place for a commit, so the table is built next to it, and the two directories are exchanged atomically.
"""

from __future__ import annotations

import json
import shutil

import pyarrow as pa
import pyarrow.parquet as pq

from headwater._durable import sync
from headwater._headwater import exchange_paths
from headwater.lake._columns import widen
from headwater.lake._directory import REPLACED_EXPORT, ParquetDirectory
from headwater.lake._files import committing, read
from headwater.lake._store import LocalStore, locked_directory
from headwater.lake._table import DataFile, State

FILE_NAME = "part-00000.parquet"
UNKNOWN_TOPIC_ID = "A" * 22


class SingleExport(ParquetDirectory):
    """Behaves like its base class as soon as any process has rewritten the export."""

    _store: LocalStore
    _exported: list[DataFile]

    def refresh(self) -> None:
        with locked_directory(self._store.root.parent):
            self._load()

    def _load(self) -> None:
        self._exported = []
        if self._store.format():
            super().refresh()
            return
        root, offsets = self._store.root, {}
        for path in sorted(root.rglob("*")):
            if path.is_dir() or path.name.startswith(".lock"):
                continue
            name = str(path.relative_to(root))
            footer = pq.read_metadata(path) if path.name == FILE_NAME else None
            about = {key.decode(): text.decode() for key, text in ((footer and footer.metadata) or {}).items()}
            if footer is None or name != f"partition={about.get('headwater.partition')}/{FILE_NAME}":
                raise self.unsupported(f"it contains `{name}`, which no export has written")
            if "headwater.options" not in about:
                raise self.unsupported("it was exported up to a time, so no offset marks its end")
            partition = int(about["headwater.partition"])
            offsets[partition] = int(about["headwater.offset.end"])
            self._exported.append(DataFile(name, None, footer.num_rows, path.stat().st_size, partition))
        if not offsets:
            raise self.unsupported("it has the folders of an export, but no files")
        self.state = _state(about, offsets, pq.read_schema(root / name))

    def files(self) -> list[DataFile]:
        return self._exported or super().files()

    def recover(self) -> None:
        if not self._exported:
            super().recover()

    def make_writable(self, zstd_level: int) -> bool:
        if not self._exported:
            return False
        root, copy = self._store.root, self._store.beside(REPLACED_EXPORT)
        if "=" in root.name:
            raise self.unsupported("its name makes it one of several exports, and the others may have the new records")
        with locked_directory(root.parent):
            self._load()
            if self._exported and (state := self.state):
                shutil.rmtree(copy, ignore_errors=True)
                try:
                    table = ParquetDirectory(LocalStore(copy))
                    table.refresh()
                    with committing(table, state, zstd_level) as commit:
                        commit.append(rows for file in self._exported for rows in read(self, file, state.schema))
                    shutil.copymode(root, copy)
                    exchange_paths(copy, root)
                    sync(root.parent)
                finally:
                    shutil.rmtree(copy, ignore_errors=True)
            self._load()
        return True


def _state(about: dict[str, str], offsets: dict[int, int], schema: pa.Schema) -> State:
    options = {name: value for name, value in json.loads(about["headwater.options"]).items() if value is not None}
    if "partition" in options.get("columns", ["partition"]):
        schema = schema.insert(schema.get_field_index("topic") + 1, pa.field("partition", pa.int32()))
    topic_id = None if about["headwater.topic.id"] == UNKNOWN_TOPIC_ID else about["headwater.topic.id"]
    inference = about.get("headwater.inference")
    inference = inference and json.dumps(json.loads(inference)["inferred"] | {"first_bad": ""})
    return State(about["headwater.topic"], topic_id, offsets, None, options, widen(pa.schema([]), schema), inference)
