"""Removes every mention of some data files from the log of a Delta table, after their rows were erased.

The entries are rewritten. Deleting them would let a slow writer commit one of their versions again, which no reader
would see.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
import pyarrow.parquet as pq

from headwater.lake._formats.delta_actions import (
    Action,
)
from headwater.lake._formats.delta_log import CHECKSUM_FILE, DOWNLOADS_MAX, LOG, DeltaLog


def forget_files(history: DeltaLog, version: int, is_gone: Callable[[Action], bool]) -> None:
    """Removes the actions up to a version whose file `is_gone`."""
    if not _without_files(history, version, is_gone):
        return
    # New readers then start at a checkpoint, and do not read entries while they change.
    history.checkpoint(version)
    contents = _without_files(history, version, is_gone)
    # These optional files describe the old contents.
    history.store.delete_all(f"{LOG}/{name}" for name in [*history.names(CHECKSUM_FILE), "_last_checkpoint"])
    # In this order, no version has the `add` of a file without its `remove`.
    for path in sorted(contents):
        history.store.write(path, contents[path])


def _without_files(history: DeltaLog, version: int, is_gone: Callable[[Action], bool]) -> dict[str, bytes]:
    """Returns the path and the new content of each file of the log up to a version that names such a data file."""

    def is_kept(action: Action) -> bool:
        file = action.get("add") or action.get("remove") or action.get("cdc")
        return not (file and is_gone(file))

    def rewritten(name: str) -> bytes | None:
        content = history.store.read(f"{LOG}/{name}")
        if content is None:
            return None
        if name.endswith(".json"):
            lines = [line for line in content.splitlines() if line]
            kept = [line for line in lines if is_kept(json.loads(line))]
            # An entry must not be empty.
            return None if kept == lines else b"\n".join(kept or [b'{"commitInfo": {}}']) + b"\n"
        actions = pq.read_table(pa.BufferReader(content))
        mask = list(map(is_kept, actions.select(["add", "remove"]).to_pylist()))
        if all(mask):
            return None
        output = pa.BufferOutputStream()
        pq.write_table(actions.filter(mask), output)
        return bytes(output.getvalue())

    names = [name for name in history.names() if int(name[:20]) <= version]
    with ThreadPoolExecutor(DOWNLOADS_MAX) as pool:
        contents = zip(names, pool.map(rewritten, names), strict=True)
        return {f"{LOG}/{name}": content for name, content in contents if content}
