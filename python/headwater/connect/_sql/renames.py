"""Keeps a renamed Avro or Protobuf field in the column that it already has.

The *key* of a field is its Avro name or its Protobuf number. The sink's state has the keys that each column has had,
by record type. As in a scan, a field finds its column by key, else by alias, else by name.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from itertools import chain, count

from headwater.connect._connector import BadRecordError
from headwater.connect._json import dumps, loads
from headwater.connect._rows import Row

_STATE_CHARACTERS_MAX = 1 << 20

# The keys of each column. Both are ordered from old to new.
Columns = dict[str, list[str]]


class Renames:
    """Gives fields the names of their columns. `exists` tells whether the table had a column when the run began."""

    def __init__(self, state: dict[str, Columns], exists: Callable[[str], bool], warn: Callable[[str], None]) -> None:
        # The user may have dropped or renamed columns.
        self.state = {
            owner: {column: keys for column, keys in columns.items() if exists(column)}
            for owner, columns in state.items()
        }
        self._exists, self._warn = exists, warn
        self._renamed = lru_cache(maxsize=64)(self._add_schema)

    def apply(self, row: Row, part: str) -> Row:
        """Changes and returns a row. `part` is "key" or "value"."""
        if row._identities and (renamed := self._renamed(part, row.record_type, row._identities)):
            row.fields = {renamed.get(name, name): value for name, value in row.fields.items()}
            row.types = {renamed.get(name, name): kind for name, kind in row.types.items()}
        return row

    def _add_schema(self, part: str, record_type: str | None, identities: str) -> dict[str, str]:
        """Returns the column of each field whose name differs from it."""
        fields, owner = loads(identities), f"{part} {record_type}"
        known = dict(self.state.get(owner, {}))
        columns = self._match(known, fields)
        own = {key for _, key, _ in fields}
        for name, key, aliases in fields:
            older = [alias for alias in aliases if alias not in own]
            known[columns[name]] = list(dict.fromkeys([*known.get(columns[name], ()), *older, key]))
        if len(dumps(state := self.state | {owner: known})) > _STATE_CHARACTERS_MAX:
            raise BadRecordError("the names of the topic's record types and fields exceed 1 MiB")
        self.state = state
        renamed = {name: column for name, column in columns.items() if name != column}
        for name, column in renamed.items():
            if name in known or self._exists(name):
                self._warn(f"the field `{name}` is stored in `{column}`, because the column `{name}` has another field")
        return renamed

    def _match(self, known: Columns, fields: list[tuple[str, str, list[str]]]) -> dict[str, str]:
        by_key = {key: name for name, key, _ in fields}
        by_alias = {alias: name for name, _, aliases in fields for alias in aliases if alias not in by_key}
        names = [name for name, _, _ in fields]
        candidates = [
            (index[key], column)
            for index in (by_key, by_alias)
            for column, keys in known.items()
            for key in reversed(keys)
            if key in index
        ]
        candidates += [
            (name, alias) for alias, name in by_alias.items() if self._exists(alias) and not self._exists(name)
        ]
        columns: dict[str, str] = {}
        taken = set()
        for name, column in chain(candidates, zip(names, names, strict=True)):
            if name not in columns and column not in taken:
                columns[name] = column
                taken.add(column)
        for name in [name for name in names if name not in columns]:
            numbered = (f"{name}_{number}" for number in count(2))
            columns[name] = next(one for one in numbered if not (one in taken or one in known or self._exists(one)))
        return columns
