"""Applies the order of changes in several partitions (`_sources/order.py`) to the rows of a sink.

The runner interleaves partitions by timestamp, which is that order unless timestamps are equal, are event times, or
come from different clocks. The rows of the user's table do not tell their partitions and times, so the table
`headwater_keys` has these for each key. A topic with one partition needs no such table.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from decimal import Decimal
from hashlib import blake2b

from headwater._sources.order import ChangeTime, Move, Order, Truncation
from headwater.connect._json import dumps, loads
from headwater.connect._rows import Row
from headwater.connect._sql.database import MARK, Database, quote_table
from headwater.connect._sql.state import State
from headwater.connect._sql.table import Key

# Deleted keys are dropped together when there are this many, because that reads the whole table.
DELETED_KEYS_MAX = 100_000
_COLUMNS = "pipeline text, key text, place text, primary key (pipeline, key)"
# Longer keys are stored as digests. The others keep their order, so that a batch changes few pages of the index.
_KEY_LENGTH_MAX = 200


def change_time_of(row: Row) -> ChangeTime:
    timestamp = row.record.timestamp
    return ChangeTime(timestamp if row.source_ms is None else row.source_ms, timestamp, row.record.partition)


def after_truncations(rows: Iterable[Row], truncations: Sequence[Truncation], order: Order) -> list[Row]:
    """Leaves out the changes that these truncations have undone, and the truncations themselves."""

    def follows(row: Row, truncation: Truncation) -> bool:
        if row.record.partition == truncation.partition:
            return row.record.offset > truncation.offset
        # A new truncation is always applied, because it also deletes by offset.
        return row.op == "t" or change_time_of(row).times >= (truncation.time, truncation.timestamp)

    later = [row for row in rows if all(follows(row, each) for each in truncations)] if truncations else list(rows)
    for each in truncations:
        others = (row for row in later if row.record.partition != each.partition and row.op not in ("d", "t"))
        if any(change_time_of(row).times == (each.time, each.timestamp) for row in others):
            order.report_tie(each)
    return later


def _text_of(value: object) -> str:
    """Returns the same text for the spellings of a number, such as `1` and `1.0`."""
    if type(value) not in (float, Decimal) or abs((number := Decimal(str(value))).adjusted()) > _KEY_LENGTH_MAX:
        return str(value)
    whole, _, fraction = f"{number:f}".partition(".")
    return f"{whole}.{fraction.rstrip('0')}".removesuffix(".")


def _name_of(row: Row, columns: Sequence[str]) -> str:
    text = ascii([_text_of(row.fields[name]) for name in columns])
    return text if len(text) <= _KEY_LENGTH_MAX else blake2b(text.encode(), digest_size=16).hexdigest()


class KeyOrder:
    """Stores the `ChangeTime` of the last change of each key, and whether it has deleted the row.

    For each batch, call `in_order`, and then `store` inside its transaction.
    """

    def __init__(self, database: Database, table: str, pipeline: str) -> None:
        self._database, self._table, self._pipeline = database, table, pipeline
        self._ours = f"from {quote_table(table)} where pipeline = {MARK}"
        self._has_table = False
        self._batch: dict[str, tuple[ChangeTime, bool]] = {}
        self._latest_times: list[int] = []

    def in_order(
        self, batch: list[tuple[Key, Row]], columns: Sequence[str], state: State, order: Order
    ) -> list[tuple[Key, Row]]:
        """Leaves out the changes that are older than one of their key in another partition."""
        self._batch, self._latest_times = {}, state.single_partition_times
        if order.partition_count == 1:
            self._latest_times = max([self._latest_times, *(list(change_time_of(row).times) for _, row in batch)])
            return batch
        names = [_name_of(row, columns) for _, row in batch]
        stored, kept, moves = self._stored(names), [], []
        for name, (key, row) in zip(names, batch, strict=True):
            place, is_deletion = change_time_of(row), row.op == "d"
            other, was_deleted = self._batch.get(name) or stored.get(name) or (None, False)
            if other and other.partition != place.partition:
                if not (is_deletion and was_deleted):
                    moves.append(Move(row.record.key or key, min(other, place), max(other, place)))
                if other > place:
                    continue
            elif not other and place.partition and list(place.times) <= self._latest_times:
                order.warn(
                    f"records in the added partitions of `{order.topic}` are not later than all earlier ones; they "
                    "replace the rows from before partitions were added, which other readers of the topic may keep"
                )
            self._batch[name] = place, is_deletion
            kept.append((key, row))
        order.check_moves(moves)
        return kept

    def _stored(self, names: list[str]) -> dict[str, tuple[ChangeTime, bool]]:
        if not (names and self._exists()):
            return {}
        sql = f"select key, place {self._ours} and key in (select key from {self._database.pairs})"
        found = self._database.execute(sql, self._pipeline, dumps(dict.fromkeys(names)))
        places = ((name, loads(place)) for name, place in found)
        return {name: (ChangeTime(*place), is_deleted) for name, (*place, is_deleted) in places}

    def store(self, state: State) -> None:
        state.single_partition_times = max(state.single_partition_times, self._latest_times)
        if not self._batch:
            return
        if not self._has_table:
            self._database.create(self._table, _COLUMNS)
        places = {
            name: f"[{place.time},{place.timestamp},{place.partition},{is_deleted:d}]"
            for name, (place, is_deleted) in self._batch.items()
        }
        # `where` keeps the parser of SQLite from reading `on conflict` as part of a join.
        sql = f"""insert into {quote_table(self._table)} select {MARK}, key, value from {self._database.pairs}
            where true on conflict (pipeline, key) do update set place = excluded.place"""
        self._database.execute(sql, self._pipeline, dumps(places))
        state.deleted_keys += sum(is_deleted for _, is_deleted in self._batch.values())

    def forget(self, state: State, *, only_deleted: bool = False) -> None:
        if self._exists():
            condition = "and place like '%,1]'" if only_deleted else ""
            self._database.execute(f"delete {self._ours} {condition}", self._pipeline)
        state.deleted_keys = 0

    def _exists(self) -> bool:
        """`store` cannot tell, because its transaction can be rolled back."""
        self._has_table = self._has_table or bool(self._database.columns(self._table))
        return self._has_table
