"""Finds rows that have appeared or changed behind the position of a polling source, whatever the cause.

Every row behind the position must be the last version that the source has sent for its key. So the position has a
fingerprint of each row that was sent, and the audit compares these with the table. Counts or checksums of groups of
rows would be smaller, but any deletion or update in a group would hide a missed row.

The fingerprints are a log in the entries `audit 0`, `audit 1` and so on. A batch only appends to it, and the audit
drops the outdated ones when they are the majority.
"""

from __future__ import annotations

import hashlib
import time
from base64 import b64decode, b64encode
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing
from dataclasses import asdict, dataclass, field
from typing import Any

from headwater._runtime.waits import waiting
from headwater.connect._json import loads
from headwater.connect._sql import fingerprint
from headwater.connect._sql.clock import TIME_TEXT
from headwater.connect._sql.database import MARK, Database, marks, quote, quote_table
from headwater.connect._sql.postgres import Postgres

ENTRY = "audit"
# An audit reads the whole table, so a table of a million rows gets one every 100 s. A large row counts as several.
ROWS_PER_SECOND = 10_000
_ROW_BYTES = 500
# Of a larger table, only some buckets of keys have fingerprints.
ROWS_MAX = 5_000_000
_ROWS_AT_START_MAX = 100_000
_REPLACED_ROWS_MIN = 3
# An entry fits into the smallest `record_bytes_max`. The last one is written again with each batch while it is small.
_ENTRY_BYTES_MIN = 250 * fingerprint.BYTES
_ENTRY_BYTES_MAX = 2000 * fingerprint.BYTES


def digest(row: str) -> str:
    """Hashes a row of JSON. Ignores nulls, so that an added column does not change the result."""
    return _hash([item for item in loads(row).items() if item[1] is not None])


def _hash(value: object) -> str:
    return hashlib.blake2b(repr(value).encode(), digest_size=8).hexdigest()


def _format(value: Any) -> str | None:
    """Describes a value of SQLite. Values with different descriptions may sort in another order than they mean."""
    if not isinstance(value, str):
        return None if value is None else "numbers"
    if found := TIME_TEXT.fullmatch(value):
        separator, offset = found.groups()
        return f"times like 2001-02-03{separator}04:05:06{offset or ''}" if separator else "dates"
    return f"text of {len(value)} digits" if value.isdigit() else "text"


def without_audit(stored: Mapping[str, Any]) -> dict[str, None]:
    """Returns the entries that remove the fingerprints, which get outdated while the audit is turned off."""
    return {name: None for name, value in stored.items() if name.startswith(ENTRY) and value}


@dataclass
class _Summary:
    """The entry `audit` of the position."""

    # A hash of the columns at the last audit.
    columns: str
    entries: int = 0
    buckets: int = fingerprint.BUCKETS
    # The rows that the last audit has found, and those that were sent since then.
    rows: int = 0
    sent_rows: int = 0
    sent_bytes: int = 0
    audited: float = 0


@dataclass
class _Findings:
    """The fingerprints of the rows that an audit has compared."""

    same: bytearray = field(default_factory=bytearray)
    # Rows that have other values than those that were sent, but the same increasing value.
    changed: bytearray = field(default_factory=bytearray)
    # Rows behind the position that were not sent with their increasing value.
    missed: bytearray = field(default_factory=bytearray)
    has_missed_changes: bool = False
    has_equal_keys: bool = False

    def compare(self, sent: dict[bytes, bytes], behind: bytearray, others: bytearray) -> None:
        rows = [(each, True) for each in fingerprint.split(behind)]
        rows += [(each, False) for each in fingerprint.split(others)]
        counts = Counter(fingerprint.key(each) for each, _ in rows)
        for each, is_behind in rows:
            key = fingerprint.key(each)
            known = sent.get(key, b"")
            if counts[key] > 1:
                self.has_equal_keys = True
                if each == known:
                    self.same += each
            elif each == known:
                self.same += each
            elif fingerprint.version(each) == fingerprint.version(known):
                self.changed += each
                self.has_missed_changes |= is_behind
            elif is_behind:
                self.missed += each


class Audit:
    """`order` is the increasing column and the key. `on_loss` gets what was missed, and `warn` what may be missed.

    `add` and `run` return the entries of the position that they change.
    """

    def __init__(
        self,
        database: Database,
        table: str,
        order: list[str],
        stored: Mapping[str, Any],
        *,
        warn: Callable[[str], None],
        on_loss: Callable[[str], None],
    ) -> None:
        self._database = database
        self._table = table
        self._order = order
        self._warn = warn
        self._on_loss = on_loss
        self._column = quote(order[0])
        self._is_first = True
        summary = stored.get(ENTRY)
        self._summary = _Summary(**summary) if summary else _Summary(self._columns())
        self._entries = [b64decode(stored[f"{ENTRY} {number}"]) for number in range(self._summary.entries)]
        # If rows were sent without an audit, the first one can only take the table as it is.
        self._has_baseline = bool(summary) or "last" not in stored.get("rows", {})
        if isinstance(database, Postgres):
            self._check_server(database)
        else:
            database.connection.create_function("headwater_format", 1, _format)

    def _check_server(self, database: Postgres) -> None:
        if database.value("select pg_is_in_recovery()"):
            self._warn("rows that commit late can be missed, because a standby does not show open transactions")
        sql = f"select seqcache > 1 from pg_sequence where seqrelid = pg_get_serial_sequence({MARK}, {MARK})::regclass"
        if database.value(sql, quote_table(self._table), self._order[0]):
            self._warn(f"rows can be missed, because the sequence of `{self._order[0]}` has a `CACHE` above 1")

    def add(self, fingerprints: list[bytes], size_bytes: int) -> dict[str, Any]:
        """Takes the rows of a batch."""
        self._summary.rows += len(fingerprints)
        self._summary.sent_rows += len(fingerprints)
        self._summary.sent_bytes += size_bytes
        return self._append(fingerprints)

    def run(self, position: Mapping[str, Any]) -> dict[str, Any]:
        """Checks the table if that is due."""
        is_first = self._is_first
        self._is_first = False
        if "last" not in position:
            return {}
        summary = self._summary
        before = asdict(self._summary)
        row_bytes = summary.sent_bytes / max(summary.sent_rows, 1)
        cost = summary.rows * max(1, row_bytes / _ROW_BYTES)
        is_small = cost <= (_ROWS_AT_START_MAX if is_first else ROWS_PER_SECOND)
        if not is_small and abs(time.time() - summary.audited) < cost / ROWS_PER_SECOND:
            return {}
        with waiting(f"the search for missed rows in `{self._table}`, which a lock may be blocking"):
            self._check_formats()
            found = self._compare(position)
            columns = self._columns()
        if self._has_baseline:
            self._report(found, position["last"][0], has_same_columns=columns == summary.columns)
        self._has_baseline = True
        summary.columns = columns
        if not is_small:
            summary.audited = time.time()
        accepted = found.changed + found.missed
        if sum(map(len, self._entries)) > 2 * len(found.same) + _ENTRY_BYTES_MIN:
            return self._write(0, bytes(found.same + accepted))
        if not accepted and asdict(summary) == before:
            return {}
        return self._append(fingerprint.split(accepted))

    def _columns(self) -> str:
        return _hash(self._database.columns(self._table))

    def _check_formats(self) -> None:
        if not isinstance(self._database, Postgres):
            sql = f"select distinct headwater_format({self._column}) from {quote_table(self._table)} order by 1 limit 5"
            formats = [each for (each,) in self._database.execute(sql) if each]
            if len(formats) > 1:
                self._warn(f"rows can be missed, because `{self._order[0]}` mixes {' and '.join(formats)}")

    def _compare(self, position: Mapping[str, Any]) -> _Findings:
        last = position["last"]
        # Rows with the same value as the position are read again, unless there are too many of them.
        is_behind = f"{self._column} < {MARK}"
        parameters = last[:1]
        if position["ties"] is None:
            is_behind = f"({quote(*self._order)}) <= ({marks(len(last))})"
            parameters = last
        where = f"where {self._column} <= {MARK}"
        count = 0
        behind = [bytearray() for _ in range(self._summary.buckets)]
        others = [bytearray() for _ in range(self._summary.buckets)]
        found = self._database.fingerprints(self._table, self._order, is_behind, where, *parameters, last[0])
        with closing(found):
            for each, passes in found:
                count += 1
                buckets = behind if passes or not self._has_baseline else others
                number = fingerprint.bucket(each)
                if number < len(buckets):
                    buckets[number].extend(each)
        findings = _Findings()
        self._summary.rows = count
        for bucket in zip(self._last_versions(), behind, others, strict=True):
            findings.compare(*bucket)
        return findings

    def _report(self, found: _Findings, last: object, *, has_same_columns: bool) -> None:
        table = self._table
        column = self._order[0]
        if missed := len(found.missed) // fingerprint.BYTES:
            self._on_loss(
                f"missed at least {missed:,} {'row' if missed == 1 else 'rows'} of `{table}` that appeared behind the "
                f"position (`{column}` = {last}), as after a late commit, a clock or sequence that went back, or a "
                "recreated table"
            )
        if found.has_missed_changes:
            problem = f"missed changes of rows in `{table}` that have kept their `{column}`"
            if not has_same_columns:
                self._warn(f"{problem}: the columns of the table have changed, but earlier rows are not sent again")
            elif not found.same and len(found.changed) >= _REPLACED_ROWS_MIN * fingerprint.BYTES:
                self._on_loss(
                    f"{problem}: either the table was recreated, or an update of all compared rows did not set that"
                    " column (to read updates, `increasing` must be a column that each of them sets)"
                )
            else:
                self._warn(f"{problem}: an update did not set that column, or the table was recreated")
        if found.has_equal_keys:
            self._warn(
                f"several rows of `{table}` have the same key, so the source can miss them, and compaction keeps only "
                "one; set `key` to the columns that identify a row"
            )
        one_in = fingerprint.BUCKETS // self._summary.buckets
        if one_in > 1:
            self._warn(
                f"`{table}` is so large that only 1 row in {one_in} is checked, so missed rows can stay "
                "unnoticed; a `postgres-source` misses none, and `audit = false` ends the checks and this warning"
            )

    def _last_versions(self) -> Iterator[dict[bytes, bytes]]:
        """Yields the last fingerprint of each key, one bucket at a time, which limits the memory."""
        buckets = [bytearray() for _ in range(self._summary.buckets)]
        for entry in self._entries:
            for each in fingerprint.split(entry):
                buckets[fingerprint.bucket(each)].extend(each)
        for bucket in buckets:
            yield {fingerprint.key(each): each for each in fingerprint.split(bucket)}

    def _append(self, fingerprints: Iterable[bytes]) -> dict[str, Any]:
        summary = self._summary
        entries = self._entries
        first = len(entries)
        if entries and len(entries[-1]) < _ENTRY_BYTES_MIN:
            # Extend the small last entry instead of starting a new one.
            first -= 1
        if summary.buckets < fingerprint.BUCKETS:
            fingerprints = (each for each in fingerprints if fingerprint.bucket(each) < summary.buckets)
        changed = self._write(first, b"".join([*entries[first:], *fingerprints]))
        limit = ROWS_MAX * fingerprint.BYTES
        if sum(map(len, entries)) <= 1.5 * limit or summary.buckets == 1:
            return changed
        buckets = [b"".join(versions.values()) for versions in self._last_versions()]
        if sum(map(len, buckets)) > limit:
            summary.buckets //= 2
        return changed | self._write(0, b"".join(buckets[: summary.buckets]))

    def _write(self, first: int, data: bytes) -> dict[str, Any]:
        """Replaces the entries from the number `first` on."""
        names = [f"{ENTRY} {number}" for number in range(first, len(self._entries))]
        parts = [data[at : at + _ENTRY_BYTES_MAX] for at in range(0, len(data), _ENTRY_BYTES_MAX)]
        self._entries[first:] = parts
        self._summary.entries = len(self._entries)
        written = {f"{ENTRY} {number}": b64encode(part).decode() for number, part in enumerate(parts, first)}
        return dict.fromkeys(names) | written | {ENTRY: asdict(self._summary)}
