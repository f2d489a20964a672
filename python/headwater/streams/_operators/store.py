"""The state of one operator in one partition: rows that are found, replaced and expired a batch at a time.

Joining each batch with one large DataFrame would take time in proportion to the state. Instead the rows are in a few
runs of decreasing size, as in an LSM tree. Each is sorted by a hash and searched by bisection. A search by another
column gives each run a second index of that kind. Hashes are never stored.
"""

from __future__ import annotations

import secrets
from typing import cast

import polars as pl

from headwater.streams._operators.rows import START

# Every row has a unique id, and the watermark at which it expires. Rows are found by their bucket, or else their id.
# The id of a row with a bucket is `BUCKET#SUFFIX`, so that the key of a tombstone is enough to find the row.
ID = "@@id"
UNTIL = "@@until"
BUCKET = "@@bucket"

_RUN_GROWTH = 4
_RUN_ROWS_MIN = 1024
# Polars' estimate counts only the characters of a string.
_STRING_VIEW_BYTES = 16
# A hash and a position.
_INDEX_ENTRY_BYTES = 12


def id_in(bucket: str, suffix: str | pl.Expr) -> pl.Expr:
    """Returns the ids of rows with a bucket. `pl.format` would panic if a filter has left an empty chunk."""
    return pl.concat_str(bucket, suffix, separator="#")


def with_new_ids(rows: pl.DataFrame) -> pl.DataFrame:
    """Gives rows with a bucket their ids. Offsets cannot be ids, because one record can become several equal rows."""
    suffix = secrets.token_hex(8) + pl.int_range(pl.len()).cast(pl.String)
    return rows.with_columns(id_in(BUCKET, suffix).alias(ID))


def _sorted_hashes(values: pl.Series) -> tuple[pl.Series, pl.Series]:
    """Returns the hashes in ascending order, and the position of the value of each."""
    hashes = values.hash()
    order = hashes.arg_sort()
    return hashes.gather(order).rechunk().set_sorted(), order


def _search(known: pl.Series, hashes: pl.Series) -> pl.Series:
    """Returns all positions of these hashes in the sorted `known`."""
    first = known.search_sorted(hashes, "left")
    end = known.search_sorted(hashes, "right")
    return pl.int_ranges(first, end, dtype=pl.UInt32, eager=True).explode(empty_as_null=False)


class _Run:
    def __init__(self, rows: pl.DataFrame, index: str) -> None:
        self.hashes, order = _sorted_hashes(rows[index])
        self.rows = rows[order].rechunk()
        self.live = pl.repeat(True, len(rows), eager=True)
        self.count = len(rows)
        self.until_min = cast(int, rows[UNTIL].min())
        self.until_max = cast(int, rows[UNTIL].max())
        strings = sum(dtype in (pl.String, pl.Binary) for dtype in rows.dtypes)
        size_bytes = rows.estimated_size() + self.hashes.estimated_size()
        self.row_bytes = size_bytes / len(rows) + strings * _STRING_VIEW_BYTES
        # The sorted hashes of other columns, and the position of each.
        self._indexes: dict[str, tuple[pl.Series, pl.Series]] = {}

    def positions(self, hashes: pl.Series) -> pl.Series:
        found = _search(self.hashes, hashes)
        return found.filter(self.live.gather(found))

    def positions_by(self, column: str, hashes: pl.Series) -> pl.Series:
        if column not in self._indexes:
            self._indexes[column] = _sorted_hashes(self.rows[column])
            self.row_bytes += _INDEX_ENTRY_BYTES
        known, positions = self._indexes[column]
        found = positions.gather(_search(known, hashes)).sort()
        return found.filter(self.live.gather(found))

    def remove(self, positions: pl.Series) -> pl.DataFrame:
        if len(positions):
            self.live.scatter(positions, False)
            self.count -= len(positions)
        return self.rows[positions]


class Store:
    """Rows with a unique id. Remembers what has changed since the last call of `changes`."""

    def __init__(self, schema: pl.Schema) -> None:
        self.schema = schema
        self._index = BUCKET if BUCKET in schema else ID
        self._empty = pl.DataFrame(schema=schema)
        self._runs: list[_Run] = []
        self._added: list[pl.DataFrame] = []
        self._expired: list[pl.DataFrame] = []

    def __len__(self) -> int:
        return sum(run.count for run in self._runs)

    @property
    def size_bytes(self) -> int:
        return int(sum(run.count * run.row_bytes for run in self._runs))

    @property
    def until_max(self) -> int:
        """A time by which all rows expire. Rows of a batch that are later need no search."""
        return max((run.until_max for run in self._runs), default=START)

    def rows(self) -> pl.DataFrame:
        """Returns all rows, in no particular order."""
        return pl.concat([self._empty, *(run.rows.filter(run.live) for run in self._runs)])

    def find(self, values: pl.Series) -> pl.DataFrame:
        """Returns the rows with these ids or buckets, and others if hashes collide."""
        hashes = values.hash().unique().sort()
        return pl.concat([self._empty, *(run.rows[run.positions(hashes)] for run in self._runs)])

    def get(self, values: pl.Series) -> pl.DataFrame:
        """Returns exactly the rows with these ids or buckets."""
        return self.find(values).filter(pl.col(self._index).is_in(values.implode()))

    def where(self, column: str, values: pl.Series) -> pl.DataFrame:
        """Returns the rows with one of these values in another column. A null matches nothing."""
        values = values.drop_nulls()
        if values.is_empty():
            return self._empty
        hashes = values.hash().unique().sort()
        found = pl.concat([self._empty, *(run.rows[run.positions_by(column, hashes)] for run in self._runs)])
        return found.filter(pl.col(column).is_in(values.implode()))

    def take(self, rows: pl.DataFrame) -> pl.DataFrame:
        """Removes and returns the stored versions of `rows`. `changes` omits this, so callers must `add` new ones."""
        hashes = rows[self._index].hash().unique().sort()
        ids = rows[ID].implode()
        taken = [self._empty]
        for run in self._runs:
            found = run.positions(hashes)
            if len(found):
                has_id = run.rows[ID].gather(found).is_in(ids)
                taken.append(run.remove(found.filter(has_id)))
        return pl.concat(taken)

    def add(self, rows: pl.DataFrame) -> None:
        """Adds rows whose ids are not in the store."""
        if len(rows):
            self._added.append(rows[self.schema.names()])
            self._push(self._added[-1])

    def replace(self, old: pl.DataFrame, new: pl.DataFrame) -> None:
        """Removes the stored rows `old`, and adds `new`, which may have some of their ids."""
        if len(old):
            self._expired.append(self.take(old).join(new, on=ID, how="anti"))
            self._release()
        self.add(new)

    def expire(self, watermark: int) -> pl.DataFrame:
        """Removes and returns the rows that expire at or before `watermark`."""
        expired = []
        for run in self._runs:
            if run.until_min <= watermark:
                is_expired = run.live & (run.rows[UNTIL] <= watermark)
                expired.append(run.remove(is_expired.arg_true()))
                run.until_min = cast(int, run.rows[UNTIL].filter(run.live).min())
        self._expired += expired
        self._release()
        return pl.concat(expired) if expired else self._empty

    def changes(self) -> tuple[pl.DataFrame, pl.Series] | None:
        """Returns the rows that were added or replaced and the ids that are gone; None if there are neither."""
        if not self._added and not self._expired:
            return None
        added = pl.concat([self._empty, *self._added])
        expired = pl.concat([self._empty, *self._expired])[ID]
        if len(self._added) > 1:
            added = added.unique(ID, keep="last")
        if len(expired):
            added = added.filter(~added[ID].is_in(expired.implode()))
        self._added = []
        self._expired = []
        return added, expired

    def replay(self, records: pl.DataFrame) -> None:
        """Applies records of a compacted topic, which `changes` omits. A null in `UNTIL` deletes the row."""
        records = records.unique(ID, keep="last")
        self.take(records)
        self._push(records.drop_nulls(UNTIL)[self.schema.names()])

    def _push(self, rows: pl.DataFrame) -> None:
        while self._runs and self._runs[-1].count <= max(_RUN_GROWTH * len(rows), _RUN_ROWS_MIN):
            run = self._runs.pop()
            rows = pl.concat([run.rows.filter(run.live), rows])
        if len(rows):
            self._runs.append(_Run(rows, self._index))
        self._release()

    def _release(self) -> None:
        """Frees the memory of runs that consist mostly of removed rows."""
        runs = []
        for run in self._runs:
            if 2 * run.count >= len(run.rows):
                runs.append(run)
            elif run.count:
                runs.append(_Run(run.rows.filter(run.live), self._index))
        self._runs = runs
