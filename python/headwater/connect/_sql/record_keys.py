"""Makes sure that a tombstone deletes its row.

An upsert finds a row by the fields of its value, but a tombstone has only the record's key. So that key is converted to
the types of the key columns, and each record that has both shows whether they agree.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import datetime
from decimal import Decimal
from typing import Any

from headwater._headwater import Record
from headwater._runtime.dead_letters import place
from headwater.connect._connector import BadRecordError
from headwater.connect._rows import Row
from headwater.connect._sql.batch import Rows, changes_in
from headwater.connect._sql.database import Database
from headwater.connect._sql.state import State

# How the text of a key becomes a value of each kind of column. Other columns take it as it is.
_CONVERSIONS: dict[str, Callable[[str], object]] = {
    "bool": {"true": True, "false": False}.__getitem__,
    "int": int,
    "float": float,
    "Decimal": Decimal,
    "datetime": lambda text: datetime.fromisoformat(text).isoformat(),
}


def field_of(key: Row, column: str, columns: Sequence[str]) -> str:
    """Returns the field of a decoded key that fills a key column."""
    return "" if len(columns) == 1 and "" in key.fields else column


class RecordKeys:
    """Remembers the kinds of the key columns. `store` adds what it has learned to the state of the sink."""

    def __init__(self, database: Database, table: str, state: State) -> None:
        self._other_key = state.other_key
        self._fold = database.fold
        self._kinds: dict[str, str] = {}
        for name, kind in database.columns(table).items():
            if kind.lower() == "boolean" or database.holds_numbers(kind):
                self._kinds[database.fold(name)] = "bool" if kind.lower() == "boolean" else "Decimal"
            elif kind.lower().startswith("timestamp"):
                self._kinds[database.fold(name)] = "datetime"
        # SQLite stores times and decimals as text, so only earlier values tell their kind.
        self._seen = dict(state.key_kinds)

    def store(self, state: State) -> None:
        state.other_key = self._other_key
        state.key_kinds = dict(self._seen)

    def converted(self, column: str, value: Any) -> Any:
        """Returns a field of a key as the values of its column have it."""
        if type(value) is not str:
            return value
        kind = self._seen.get(column) or self._kinds.get(self._fold(column), "")
        if convert := _CONVERSIONS.get(kind):
            try:
                return convert(value)
            except (ArithmeticError, KeyError, ValueError):
                if kind == "bool":
                    raise BadRecordError(
                        f"the key column `{column}` expects true or false, got `{value:.50}`"
                    ) from None
        return value

    def to_compare(self, rows: Rows, columns: Sequence[str], other_keys: Callable[[], list[int]]) -> set[int]:
        """Returns the indexes of the rows that lack a key column, or from which `compare` may learn something.

        `compare` would only see again what the row before has shown: the same types, and a key that spells the values.
        `other_keys` returns the indexes of the keys that do not.
        """
        found = {0, *changes_in(rows.types)}
        for name in columns:
            values, classes = rows.column(name)
            if len(classes) > 1:
                found.update(changes_in(list(map(type, values))))
            if type(None) in classes:
                found.update(at for at, value in enumerate(values) if value is None)
        return found if self._other_key else found.union(other_keys())

    def compare(self, row: Row, columns: Sequence[str], parse_key: Callable[[Record], Row]) -> None:
        """Takes note of a row that has all key columns."""
        if row.op != "d":
            for name in columns:
                value = row.fields[name]
                if row.types.get(name, "").startswith("timestamp"):
                    self._seen[name] = "datetime"
                elif type(value) is not str:
                    self._seen[name] = type(value).__name__
        if self._other_key or row.record.key is None:
            return
        try:
            if self._names_row(parse_key(row.record), row, columns):
                return
        except BadRecordError:
            pass
        self._other_key = f"the key {row.record.key!r:.100} of {place(row.record)}"

    def _names_row(self, key: Row, row: Row, columns: Sequence[str]) -> bool:
        for name in columns:
            given = self.converted(name, key.fields.get(field_of(key, name, columns)))
            value = self.converted(name, row.fields[name])
            if given != value and str(given) != str(value):
                return False
        return True

    def check_tombstone(self, columns: Sequence[str]) -> None:
        if self._other_key:
            raise BadRecordError(
                f"a tombstone may not find its row, because {self._other_key} was not its `{'`, `'.join(columns)}`",
                hint='set `key` to the columns that the keys hold, or `key_format = "string"` if quotes are text, and '
                "reset the pipeline; or set `dead_letters` to skip tombstones and keep their rows",
            )
