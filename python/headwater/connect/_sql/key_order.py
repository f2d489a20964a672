"""Applies the order of changes in several partitions (`_sources/order.py`) to the rows of a sink.

The runner interleaves partitions by timestamp, which is that order unless timestamps are equal, are event times, or
come from different clocks. The rows of the user's table do not tell their partitions and times, so the table
`headwater_keys` has these for each key. A topic with one partition needs no such table.
"""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from hashlib import blake2b
from itertools import starmap
from typing import Any, NamedTuple

from headwater._sources.order import Order, Truncation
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


class Place(NamedTuple):
    """What orders a change among those of other partitions. `headwater_keys` stores it as a JSON array."""

    # The database's time in ms if the change has it, or else `timestamp`.
    time: int
    timestamp: int
    partition: int
    is_deletion: bool

    @property
    def times(self) -> list[int]:
        return [self.time, self.timestamp]


def place_of(row: Row) -> Place:
    timestamp = row.record.timestamp
    return Place(timestamp if row.source_ms is None else row.source_ms, timestamp, row.record.partition, row.op == "d")


def _order_columns(places: Sequence[Place], offsets: Sequence[int | None]) -> dict[str, Sequence[Any]]:
    """Returns the columns that `Order` needs."""
    columns: dict[str, Sequence[Any]] = {}
    for at, name in enumerate(Place._fields):
        columns[name] = [place[at] for place in places]
    columns["offset"] = offsets
    return columns


def after_truncations(rows: list[Row], truncations: Sequence[Truncation], order: Order) -> list[Row]:
    """Leaves out the changes that these truncations have undone, and the truncations themselves."""
    if not truncations:
        return rows
    changes = [row for row in rows if row.op != "t"]
    columns = _order_columns([place_of(row) for row in changes], [row.record.offset for row in changes])
    survives = iter(order.survivors(columns, truncations).to_list())
    applied = {each.partition: each.offset for each in truncations}

    kept = []
    for row in rows:
        if row.op == "t":
            # Keep a new truncation whatever its times are, because it also deletes by offset.
            if row.record.offset > applied.get(row.record.partition, -1):
                kept.append(row)
        elif next(survives):
            kept.append(row)
    return kept


def _text_of(value: object) -> str:
    """Returns the same text for the spellings of a number, such as `1` and `1.0`."""
    if type(value) not in (float, Decimal):
        return str(value)
    number = Decimal(str(value))
    if abs(number.adjusted()) > _KEY_LENGTH_MAX:
        return str(value)
    whole, _, fraction = f"{number:f}".partition(".")
    return f"{whole}.{fraction.rstrip('0')}".removesuffix(".")


def _name_of(row: Row, columns: Sequence[str]) -> str:
    text = ascii([_text_of(row.fields[name]) for name in columns])
    return text if len(text) <= _KEY_LENGTH_MAX else blake2b(text.encode(), digest_size=16).hexdigest()


class KeyOrder:
    """Stores the `Place` of the last change of each key.

    For each batch, call `in_order`, and then `store` inside its transaction.
    """

    def __init__(self, database: Database, table: str, pipeline: str) -> None:
        self._database = database
        self._table = table
        self._pipeline = pipeline
        self._ours = f"from {quote_table(table)} where pipeline = {MARK}"
        self._has_table = False
        self._batch: dict[str, Place] = {}
        self._latest_times: list[int] = []

    def in_order(
        self, batch: list[tuple[Key, Row]], columns: Sequence[str], state: State, order: Order
    ) -> list[tuple[Key, Row]]:
        """Returns the changes so that the latest of each key is its last, without those that are already outdated."""
        self._batch = {}
        self._latest_times = state.single_partition_times
        places = [place_of(row) for _, row in batch]
        if order.partition_count == 1:
            self._latest_times = max([self._latest_times, *(place.times for place in places)])
            return batch
        names = [_name_of(row, columns) for _, row in batch]
        stored = self._stored(names)

        records = [row.record for _, row in batch]
        nulls = [None] * len(stored)
        keyed = _order_columns([*places, *stored.values()], [*(record.offset for record in records), *nulls])
        # Number each key by the index of its first change.
        key_numbers: dict[str, int] = {}
        all_names = [*names, *stored]
        for index, name in enumerate(all_names):
            key_numbers.setdefault(name, index)
        keyed["key"] = [key_numbers[name] for name in all_names]
        keyed["sent_key"] = [*(record.key or None for record in records), *nulls]
        if self._latest_times:
            self._check_new_keys([places[index] for name, index in key_numbers.items() if name not in stored], order)

        indexes = order.sequence(keyed, lambda index: keyed["sent_key"][index] or batch[index][0]).to_list()
        self._batch = {names[index]: places[index] for index in indexes}
        return [batch[index] for index in indexes]

    def _check_new_keys(self, first_changes: list[Place], order: Order) -> None:
        """Warns if a change may be older than a row from the time of one partition, which has no stored `Place`."""
        if any(place.partition and place.times <= self._latest_times for place in first_changes):
            order.warn(
                f"records in the added partitions of `{order.topic}` are not later than all earlier ones; they "
                "replace the rows from before partitions were added, which other readers of the topic may keep"
            )

    def _stored(self, names: list[str]) -> dict[str, Place]:
        if not (names and self._exists()):
            return {}
        sql = f"select key, place {self._ours} and key in (select key from {self._database.pairs})"
        found = self._database.execute(sql, self._pipeline, dumps(dict.fromkeys(names)))
        texts = dict(found.fetchall())
        return dict(zip(texts, starmap(Place, loads(f"[{','.join(texts.values())}]")), strict=True))

    def store(self, state: State) -> None:
        state.single_partition_times = max(state.single_partition_times, self._latest_times)
        if not self._batch:
            return
        if not self._has_table:
            self._database.create(self._table, _COLUMNS)
        places = {
            name: f"[{place.time},{place.timestamp},{place.partition},{place.is_deletion:d}]"
            for name, place in self._batch.items()
        }
        # `where` keeps the parser of SQLite from reading `on conflict` as part of a join.
        sql = f"""insert into {quote_table(self._table)} select {MARK}, key, value from {self._database.pairs}
            where true on conflict (pipeline, key) do update set place = excluded.place"""
        self._database.execute(sql, self._pipeline, dumps(places))
        state.deleted_keys += sum(place.is_deletion for place in self._batch.values())

    def forget(self, state: State, *, only_deleted: bool = False) -> None:
        if self._exists():
            condition = "and place like '%,1]'" if only_deleted else ""
            self._database.execute(f"delete {self._ours} {condition}", self._pipeline)
        state.deleted_keys = 0

    def _exists(self) -> bool:
        """Returns whether the table exists. `store` creates it, but cannot record that, as a rollback may follow."""
        self._has_table = self._has_table or bool(self._database.columns(self._table))
        return self._has_table
