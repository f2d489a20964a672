"""Removes the traces of erased rows from the log of a Delta table.

These are the folders and statistics of deleted files, earlier columns, and the conditions of other programs. The
entries are rewritten. Deleting them would let a slow writer commit one of their versions again, which no reader would
see.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple
from urllib.parse import unquote

import pyarrow as pa
import pyarrow.parquet as pq

from headwater.lake._formats.delta.actions import Action
from headwater.lake._formats.delta.log import CHECKSUM_FILE, DOWNLOADS_MAX, LOG, DeltaLog, entry_of, parse_entry
from headwater.lake._formats.delta.version import Version

_COMPACTED_FILE = re.compile(r"[0-9]{20}\.[0-9]{20}\.compacted\.json")


class Remaining(NamedTuple):
    """What the log may keep."""

    paths: Collection[str]
    # The names and the values of the columns of each partition, without nulls.
    partitions: Collection[frozenset[tuple[str, str]]]
    # The statistics of these columns have no personal data. Most entries have no other statistics, and stay unchanged.
    columns: set[str]


def purge(log: DeltaLog, version: Version, remaining: Remaining) -> None:
    if not _purged_files(log, version, remaining):
        return
    # New readers then start at a checkpoint, and do not read entries while they change.
    log.checkpoint(version.number)
    contents = _purged_files(log, version, remaining)
    # These optional files describe the old contents.
    optional = [*log.names(CHECKSUM_FILE), *log.names(_COMPACTED_FILE), "_last_checkpoint"]
    log.store.delete_all(f"{LOG}/{name}" for name in optional)
    # In this order, no version has the `add` of a file without its `remove`.
    for path in sorted(contents):
        log.store.write(path, contents[path])


def _purged_files(log: DeltaLog, version: Version, remaining: Remaining) -> dict[str, bytes]:
    """Returns the path and the new content of each file of the log that changes."""

    def purged(actions: list[Action]) -> list[Action] | None:
        kept = [new for action in actions if (new := _purged(action, version, remaining))]
        return None if kept == actions else kept

    def rewritten(name: str) -> bytes | None:
        content = log.store.read(f"{LOG}/{name}")
        if content is None:
            return None
        if name.endswith(".json"):
            kept = purged(parse_entry(content))
            # An entry must not be empty.
            return None if kept is None else entry_of(kept or [{"commitInfo": {}}])
        checkpoint = pq.ParquetFile(pa.BufferReader(content)).read()
        kept = purged(checkpoint.to_pylist())
        if kept is None:
            return None
        output = pa.BufferOutputStream()
        pq.write_table(pa.Table.from_pylist(kept, checkpoint.schema), output)
        return bytes(output.getvalue())

    names = [name for name in log.names() if int(name[:20]) <= version.number]
    with ThreadPoolExecutor(DOWNLOADS_MAX) as pool:
        contents = zip(names, pool.map(rewritten, names), strict=True)
        return {f"{LOG}/{name}": content for name, content in contents if content}


def _purged(action: Action, version: Version, remaining: Remaining) -> Action | None:
    """Returns an action without the traces of erased rows; None to drop it.

    An action from a checkpoint has a key for every kind, and its maps are lists of pairs.
    """
    kind = next((kind for kind, content in action.items() if content), None)
    if kind is None:
        return action
    content: Action = action[kind]
    if kind == "metaData" and dict(content.get("configuration") or {}) != version.properties:
        # The state of the export is a property, and changes with the columns.
        content = dict(version.metadata)
    elif kind == "commitInfo" and content.get("operationParameters"):
        content = content | {"operationParameters": {}}
    elif kind in ("add", "remove", "cdc") and unquote(content["path"]) not in remaining.paths:
        values = frozenset((name, text) for name, text in dict(content.get("partitionValues") or {}).items() if text)
        if values and values not in remaining.partitions:
            return None
        if content.get("stats_parsed") or _described_columns(content) - remaining.columns:
            content = {name: value for name, value in content.items() if name not in ("stats", "stats_parsed")}
    return action | {kind: content}


def _described_columns(file: Action) -> set[str]:
    statistics = json.loads(file.get("stats") or "{}")
    return {name for part in ("minValues", "maxValues", "nullCount") for name in statistics.get(part) or ()}
