"""The files in the log of a Delta table: its entries and its checkpoints.

deltalake never accesses a bucket, where it would find its own endpoint and credentials. It reads a copy of the log.
"""

from __future__ import annotations

import json
import re
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Any

from headwater._process.extras import require
from headwater._runtime.waits import waiting
from headwater.errors import StorageError
from headwater.lake._formats.delta.actions import Action
from headwater.lake._messages import log
from headwater.lake._stores.scratch import scratch_directory
from headwater.lake._stores.store import SLOW_SECONDS, Store

deltalake = require("deltalake", "delta")

LOG = "_delta_log"
DOWNLOADS_MAX = 8
CHECKPOINT_COMMITS = 100
# The names of entries and of checkpoints.
LOG_FILE = re.compile(r"[0-9]{20}\.(json|checkpoint(\.[0-9]+\.[0-9]+)?\.parquet)")
# Spark also writes a checksum for each version.
CHECKSUM_FILE = re.compile(r"[0-9]{20}\.crc")
_DAY_MS = 86_400_000
_UNIT_MS = {"second": 1000, "minute": 60_000, "hour": 3_600_000, "day": _DAY_MS, "week": 7 * _DAY_MS}
_PERIOD = rf"([0-9]+) +({'|'.join(_UNIT_MS)})s? *"


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def _entry_path(version: int) -> str:
    return f"{LOG}/{version:020}.json"


def parse_entry(entry: bytes) -> list[Action]:
    return [json.loads(line) for line in entry.splitlines() if line]


def entry_of(actions: Iterable[Action]) -> bytes:
    return "".join(f"{json.dumps(action)}\n" for action in actions).encode()


def commit_info(actions: Iterable[Action]) -> Action:
    return next((action["commitInfo"] for action in actions if "commitInfo" in action), {})


class DeltaLog:
    def __init__(self, store: Store) -> None:
        self.store = store
        self.name = store.location
        # The files that were last copied.
        self._downloads: dict[str, bytes] = {}

    def names(self, pattern: re.Pattern[str] = LOG_FILE) -> list[str]:
        return list(filter(pattern.fullmatch, self.store.names(LOG, "0")))

    def entry(self, version: int) -> bytes | None:
        return self.store.read(_entry_path(version))

    def actions(self, version: int) -> list[Action] | None:
        entry = self.entry(version)
        if entry is None:
            return None
        try:
            return parse_entry(entry)
        except ValueError:
            raise self._error(f"`{_entry_path(version)}` is damaged") from None

    def append(self, version: int, actions: list[Action]) -> bytes:
        """Commits an entry and returns it, or raises `ConflictError`."""
        entry = entry_of(actions)
        self.store.write_if(_entry_path(version), entry, None)
        return entry

    @contextmanager
    def opened(self, version: int | None) -> Iterator[Any]:
        """Yields a table of deltalake that is only valid inside the block. Without a version, it is the newest."""
        if version is None:
            # The table may have been deleted and created again.
            self._downloads = {}
        store = self.store
        is_readable = store.root and not store.unfinished_write()
        location = nullcontext(self.name) if is_readable else self._copy(version)
        with location as path, self._errors():
            yield deltalake.DeltaTable(path, version=version)

    def checkpoint(self, version: int) -> None:
        # Work in a copy of the log, because a checkpoint that a power failure has cut off makes the table unreadable.
        with self._copy(version) as copy:
            with self._errors():
                deltalake.DeltaTable(copy).create_checkpoint()
            # The sorting writes `_last_checkpoint` after the checkpoint that it names.
            for file in sorted((copy / LOG).iterdir()):
                if file.name not in self._downloads:
                    self.store.write(f"{LOG}/{file.name}", file.read_bytes())

    def maintain(self, version: int, properties: Mapping[str, str]) -> None:
        """After every `CHECKPOINT_COMMITS` commits, writes a checkpoint and deletes the expired files."""
        if not version or version % CHECKPOINT_COMMITS:
            return
        self.checkpoint(version)
        try:
            self.store.delete_all(self._expired_files(properties))
        except OSError as error:
            # The commit has succeeded, and an export that only appends needs no permission to delete.
            log.warning("cannot delete the expired log entries of `%s`: %s", self.name, error)

    def _expired_files(self, properties: Mapping[str, str]) -> list[str]:
        """Returns the paths that no version within `delta.logRetentionDuration` needs.

        This follows "Metadata Cleanup" in Delta's protocol. Deleted in sorted order, they leave no gap in the log.
        """
        retention_ms = _interval_ms(properties.get("delta.logRetentionDuration", "interval 30 days"))
        if retention_ms is None or properties.get("delta.enableExpiredLogCleanup", "true").lower() != "true":
            return []
        cutoff_ms = (now_ms() - retention_ms) // _DAY_MS * _DAY_MS
        names = self.names(re.compile(f"{LOG_FILE.pattern}|{CHECKSUM_FILE.pattern}"))
        first_kept = 0
        for version in _checkpoints(names):
            time_ms = _commit_time_ms(self.entry(version))
            if time_ms is None:
                continue
            if time_ms > cutoff_ms:
                break
            first_kept = version
        return [f"{LOG}/{name}" for name in names if int(name[:20]) < first_kept]

    def _error(self, problem: object) -> StorageError:
        return StorageError(f"cannot read the Delta table `{self.name}`: {problem}")

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            with waiting(f"the log of `{self.name}`", after=SLOW_SECONDS):
                yield
        except (deltalake.exceptions.DeltaError, OSError) as error:
            raise self._error(error) from None

    @contextmanager
    def _copy(self, version: int | None) -> Iterator[Path]:
        """Yields a temporary table without data files, whose log has what a reader of this version needs."""

        def download(name: str) -> bytes:
            content = self._downloads.get(name) or self.store.read(f"{LOG}/{name}")
            if content is None:
                raise StorageError(f"`{name}` was removed from the log of `{self.name}` just now", retriable=True)
            return content

        names = _since_checkpoint(self.names(), version)
        with waiting(f"the log of `{self.name}`", after=SLOW_SECONDS), ThreadPoolExecutor(DOWNLOADS_MAX) as pool:
            self._downloads = dict(zip(names, pool.map(download, names), strict=True))
        with scratch_directory(None) as scratch:
            copy = scratch.new_path()
            (copy / LOG).mkdir(parents=True)
            for name, content in self._downloads.items():
                (copy / LOG / name).write_bytes(content)
            yield copy


def _since_checkpoint(names: list[str], version: int | None) -> list[str]:
    """Returns the files of a log from its last complete checkpoint up to a version."""
    names = [name for name in names if version is None or int(name[:20]) <= version]
    first = max(_checkpoints(names), default=0)
    return [name for name in names if int(name[:20]) >= first]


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


def _commit_time_ms(entry: bytes | None) -> int | None:
    """Returns None if the entry is gone, or if its writer has left the time out."""
    for line in (entry or b"").splitlines():
        with suppress(ValueError, KeyError, TypeError):
            return int(json.loads(line)["commitInfo"]["timestamp"])
    return None


def _interval_ms(text: str) -> int | None:
    """Reads a property such as `interval 1 week 2 days`. Returns None for any other form."""
    periods = text.strip().lower().removeprefix("interval").lstrip()
    if not re.fullmatch(f"({_PERIOD})+", periods):
        return None
    return sum(int(count) * _UNIT_MS[unit] for count, unit in re.findall(_PERIOD, periods))
