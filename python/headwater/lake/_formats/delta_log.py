"""The files in the log of a Delta table: their names, those that a version needs, and those that have expired."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from headwater.lake._stores.store import Store

LOG = "_delta_log"
DOWNLOADS_MAX = 8
# The entries and the checkpoints in it.
LOG_FILE = re.compile(r"[0-9]{20}\.(json|checkpoint(\.[0-9]+\.[0-9]+)?\.parquet)")
# Spark also writes a checksum for each version.
_CHECKSUM_FILE = re.compile(r"[0-9]{20}\.crc")
_DAY_MS = 86_400_000
_UNIT_MS = {"second": 1000, "minute": 60_000, "hour": 3_600_000, "day": _DAY_MS, "week": 7 * _DAY_MS}
_PERIOD = rf"([0-9]+) +({'|'.join(_UNIT_MS)})s? *"


def entry_path(version: int) -> str:
    return f"{LOG}/{version:020}.json"


def since_checkpoint(names: list[str], version: int | None) -> list[str]:
    """Returns the files of a log from its last complete checkpoint up to a version."""
    names = [name for name in names if version is None or int(name[:20]) <= version]
    first = max(_checkpoints(names), default=0)
    return [name for name in names if int(name[:20]) >= first]


def expired_files(store: Store, properties: Mapping[str, str], now_ms: int) -> list[str]:
    """Returns the paths that no version within `delta.logRetentionDuration` needs.

    This follows "Metadata Cleanup" in Delta's protocol. Delete them in sorted order, so that the log never has a gap.
    """
    retention_ms = _interval_ms(properties.get("delta.logRetentionDuration", "interval 30 days"))
    if retention_ms is None or properties.get("delta.enableExpiredLogCleanup", "true").lower() != "true":
        return []
    cutoff_ms = (now_ms - retention_ms) // _DAY_MS * _DAY_MS
    names = [name for name in store.names(LOG, "0") if LOG_FILE.fullmatch(name) or _CHECKSUM_FILE.fullmatch(name)]
    first_kept = 0
    for version in _checkpoints(names):
        time_ms = _commit_time_ms(store, version)
        if time_ms is None:
            continue
        if time_ms > cutoff_ms:
            break
        first_kept = version
    return [f"{LOG}/{name}" for name in names if int(name[:20]) < first_kept]


def without_files(store: Store, version: int, is_gone: Callable[[dict[str, Any]], bool]) -> dict[str, bytes]:
    """Returns the path and the new content of each file of the log up to a version that names such a data file."""

    def is_kept(action: dict[str, Any]) -> bool:
        file = action.get("add") or action.get("remove") or action.get("cdc")
        return not (file and is_gone(file))

    def rewritten(name: str) -> bytes | None:
        content = store.read(f"{LOG}/{name}")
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

    names = [name for name in store.names(LOG, "0") if LOG_FILE.fullmatch(name) and int(name[:20]) <= version]
    with ThreadPoolExecutor(DOWNLOADS_MAX) as pool:
        contents = zip(names, pool.map(rewritten, names), strict=True)
        return {f"{LOG}/{name}": content for name, content in contents if content}


def replace_files(store: Store, contents: Mapping[str, bytes]) -> None:
    """Stores the result of `without_files`.

    Deleting the entries instead would let a slow writer commit one of their versions again, which no reader would see.
    """
    # These optional files describe the old contents.
    checksums = [f"{LOG}/{name}" for name in store.names(LOG, "0") if _CHECKSUM_FILE.fullmatch(name)]
    store.delete_all([*checksums, f"{LOG}/_last_checkpoint"])
    # In this order, no version has the `add` of a file without its `remove`.
    for path in sorted(contents):
        store.write(path, contents[path])


def _checkpoints(names: list[str]) -> list[int]:
    """Returns the versions that have a complete checkpoint, in ascending order."""
    # A checkpoint in parts has the names `VERSION.checkpoint.PART.PARTS.parquet`.
    found: Counter[tuple[int, int]] = Counter()
    for name in names:
        if "checkpoint" in name:
            fields = name.split(".")
            part_count = int(fields[3]) if len(fields) > 3 else 1
            found[int(name[:20]), part_count] += 1
    return sorted({version for (version, parts), count in found.items() if count >= parts})


def _commit_time_ms(store: Store, version: int) -> int | None:
    """Returns None if the entry is gone, or if its writer has left the time out."""
    for line in (store.read(entry_path(version)) or b"").splitlines():
        with suppress(ValueError, KeyError, TypeError):
            return int(json.loads(line)["commitInfo"]["timestamp"])
    return None


def _interval_ms(text: str) -> int | None:
    """Reads a property such as `interval 1 week 2 days`. Returns None for any other form."""
    periods = text.strip().lower().removeprefix("interval").lstrip()
    if not re.fullmatch(f"({_PERIOD})+", periods):
        return None
    return sum(int(count) * _UNIT_MS[unit] for count, unit in re.findall(_PERIOD, periods))
