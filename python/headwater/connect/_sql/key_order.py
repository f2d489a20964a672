"""Applies the order of changes in several partitions (`_sources/order.py`) to the rows of a sink.

The runner interleaves partitions by timestamp, which is that order unless timestamps are equal, are event times, or
come from different clocks. The rows of the user's table do not tell their partitions and times, so the table
`headwater_keys` has these for each key. A topic with one partition needs no such table.
"""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from hashlib import blake2b
from itertools import count, repeat, starmap
from operator import attrgetter, eq
from typing import Any, NamedTuple

from headwater._headwater import last_places
from headwater._sources.order import Order, Truncation
from headwater.connect._json import dumps, loads
from headwater.connect._rows import Row
from headwater.connect._sql.batch import Rows
from headwater.connect._sql.database import MARK, Database, quote_table
from headwater.connect._sql.state import State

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


def _places(rows: Rows) -> dict[str, list[Any]]:
    """Returns a column for each field of `Place`."""
    timestamps = list(map(attrgetter("timestamp"), rows.records))
    times = timestamps
    if rows.source_ms.count(None) < len(rows):
        times = [timestamp if ms is None else ms for ms, timestamp in zip(rows.source_ms, timestamps, strict=True)]
    partitions = list(map(attrgetter("partition"), rows.records))
    return dict(zip(Place._fields, (times, timestamps, partitions, list(map(eq, rows.ops, repeat("d")))), strict=True))


def place_of(row: Row) -> Place:
    return Place(*(value for (value,) in _places(Rows.of([row])).values()))


def after_truncations(rows: Rows, truncations: Sequence[Truncation], order: Order) -> Rows:
    """Leaves out the changes that these truncations have undone, and the truncations themselves."""
    if not truncations:
        return rows
    changes = rows.without_op("t")
    columns = _places(changes) | {"offset": [record.offset for record in changes.records]}
    survives = iter(order.survivors(columns, truncations).to_list())
    applied = {each.partition: each.offset for each in truncations}

    kept = []
    for at, (op, record) in enumerate(zip(rows.ops, rows.records, strict=True)):
        if op == "t":
            # Keep a new truncation whatever its times are, because it also deletes by offset.
            if record.offset > applied.get(record.partition, -1):
                kept.append(at)
        elif next(survives):
            kept.append(at)
    return rows.take(kept)


def _text_of(value: object) -> str:
    """Returns the same text for the spellings of a number, such as `1` and `1.0`."""
    if type(value) not in (float, Decimal):
        return str(value)
    number = Decimal(str(value))
    if abs(number.adjusted()) > _KEY_LENGTH_MAX:
        return str(value)
    whole, _, fraction = f"{number:f}".partition(".")
    return f"{whole}.{fraction.rstrip('0')}".removesuffix(".")


def _names(rows: Rows, columns: Sequence[str]) -> list[str]:
    """Returns the key of each row as `headwater_keys` stores it: `ascii` of the list of its texts, or a digest."""
    texts = []
    for name in columns:
        values, classes = rows.column(name)
        texts.append(list(map(_text_of, values)) if classes & {float, Decimal} else rows.texts(name))
    names = list(map(f"[{', '.join(['%a'] * len(columns))}]".__mod__, zip(*texts, strict=True)))
    if max(map(len, names)) <= _KEY_LENGTH_MAX:
        return names
    return [
        each if len(each) <= _KEY_LENGTH_MAX else blake2b(each.encode(), digest_size=16).hexdigest() for each in names
    ]


class KeyOrder:
    """Stores the `Place` of the last change of each key."""

    def __init__(self, database: Database, table: str, pipeline: str) -> None:
        self._database = database
        self._table = table
        self._pipeline = pipeline
        self._ours = f"from {quote_table(table)} where pipeline = {MARK}"

    def in_order(self, rows: Rows, columns: Sequence[str], state: State, order: Order) -> Rows:
        """Returns the changes without those that arrive after a later one of their key.

        Stores their places, so call it inside the transaction that writes them.
        """
        if not rows:
            return rows
        if order.partition_count == 1:
            places = _places(rows)
            latest = list(max(zip(places["time"], places["timestamp"], strict=True)))
            state.single_partition_times = max(state.single_partition_times, latest)
            return rows
        self._database.create(self._table, _COLUMNS)
        names = _names(rows, columns)
        keys, texts, deletions, has_moved = last_places(names, rows.records, rows.source_ms, rows.ops)
        # Offsets order the keys that stay in their partitions, so the stored places are only read if one has moved.
        if has_moved or state.single_partition_times or not self._store(keys, texts, same_partition=True):
            indexes = self._sequence(rows, columns, names, state.single_partition_times, order)
            rows = rows.take(indexes)
            keys, texts, deletions, _ = last_places(
                [names[at] for at in indexes], rows.records, rows.source_ms, rows.ops
            )
            self._store(keys, texts, same_partition=False)
        state.deleted_keys += deletions
        return rows

    def _sequence(
        self, rows: Rows, columns: Sequence[str], names: list[str], latest_times: list[int], order: Order
    ) -> list[int]:
        def key_at(at: int) -> tuple[str, ...]:
            return tuple(str(rows.fields[at][name]) for name in columns)

        places = _places(rows)
        stored = self._stored(names)
        nulls = [None] * len(stored)
        keyed = {name: places[name] + [place[at] for place in stored.values()] for at, name in enumerate(Place._fields)}
        keyed["offset"] = [*map(attrgetter("offset"), rows.records), *nulls]
        # Number each key by the index of its first change.
        key_numbers: dict[str, int] = {}
        keyed["key"] = list(map(key_numbers.setdefault, [*names, *stored], count()))
        keyed["sent_key"] = [*(record.key or None for record in rows.records), *nulls]
        # A row from the time of one partition has no stored `Place`.
        if latest_times and any(
            places["partition"][at] and [places["time"][at], places["timestamp"][at]] <= latest_times
            for name, at in key_numbers.items()
            if name not in stored
        ):
            order.warn(
                f"records in the added partitions of `{order.topic}` are not later than all earlier ones; they "
                "replace the rows from before partitions were added, which other readers of the topic may keep"
            )
        sequence = order.sequence(keyed, lambda at: keyed["sent_key"][at] or key_at(at)).to_list()
        last = {names[at]: at for at in sequence}
        # Skip a change that arrives after a later one of its batch, just as after a later one that is stored.
        indexes = []
        for at, (name, place) in enumerate(zip(names, map(Place, *places.values()), strict=True)):
            before = stored.get(name, place)
            end = last.get(name, -1)
            if at == end or (at < end and (before.partition == place.partition or before < place)):
                indexes.append(at)
                stored[name] = place
        return indexes

    def _stored(self, names: list[str]) -> dict[str, Place]:
        # The subquery takes the index for each key. A join would follow the statistics, which may expect one row.
        sql = f"select key, (select place {self._ours} and key = wanted.key) from {self._database.pairs} as wanted"
        found = self._database.execute(sql, self._pipeline, dumps(dict.fromkeys(names)))
        texts = {name: text for name, text in found.fetchall() if text}
        return dict(zip(texts, starmap(Place, loads(f"[{','.join(texts.values())}]")), strict=True))

    def _store(self, names: list[str], texts: list[str], *, same_partition: bool) -> bool:
        """Stores the places of keys. Returns False if `same_partition` has left one as it was."""
        database = self._database
        conflict = "on conflict (pipeline, key) do update set place = excluded.place"
        if same_partition:
            at = Place._fields.index("partition")
            conflict += f" where {database.item('stored.place', at)} = {database.item('excluded.place', at)}"
        insert = f"insert into {quote_table(self._table)} as stored"
        return database.for_texts(insert, [[self._pipeline] * len(names), names, texts], conflict) == len(names)

    def forget(self, state: State, *, only_deleted: bool = False) -> None:
        if self._database.columns(self._table):
            condition = "and place like '%,1]'" if only_deleted else ""
            self._database.execute(f"delete {self._ours} {condition}", self._pipeline)
        state.deleted_keys = 0
