"""The rows of a SQL sink as lists, so that checks and statements handle whole columns in calls to C."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import chain, compress, count, repeat
from operator import attrgetter, is_not, ne
from typing import Any, NamedTuple, overload

from headwater._headwater import Record, column_of_fields
from headwater.connect._rows import Row

_attributes = attrgetter(*Row.__match_args__)


def where(flags: Iterable[object]) -> Iterator[int]:
    """Yields the indexes of the true items."""
    return compress(count(), flags)


def changes_in(items: Sequence[object]) -> Iterator[int]:
    """Yields the indexes of the items that are another object than the one before them."""
    return compress(count(1), map(is_not, items[1:], items))


class Column(NamedTuple):
    """The values of a field, with None where a row lacks it, and the Python types among them."""

    values: list[Any]
    classes: set[type]

    def of_class(self, wanted: type) -> list[Any]:
        if wanted not in self.classes:
            return []
        return self.values if len(self.classes) == 1 else [value for value in self.values if type(value) is wanted]


@dataclass(eq=False)
class Rows(Sequence[Row]):
    """Has a list for each attribute of `Row`. Change rows only with its methods, because it keeps their columns."""

    records: list[Record]
    fields: list[dict[str, Any]]
    types: list[dict[str, str]]
    ops: list[str | None]
    unchanged: list[tuple[str, ...]]
    record_types: list[str | None]
    source_ms: list[int | None]

    def __post_init__(self) -> None:
        self._lists: tuple[list[Any], ...] = tuple(vars(self).values())
        self._columns: dict[str, Column] = {}

    @staticmethod
    def of(rows: Iterable[Row]) -> Rows:
        rows = list(rows)
        return Rows(*([getattr(row, name) for row in rows] for name in Row.__match_args__))

    def __len__(self) -> int:
        return len(self.records)

    def __iter__(self) -> Iterator[Row]:
        return map(Row, *self._lists)

    @overload
    def __getitem__(self, index: int) -> Row: ...
    @overload
    def __getitem__(self, index: slice) -> Rows: ...
    def __getitem__(self, index: int | slice) -> Row | Rows:
        parts: list[Any] = [each[index] for each in self._lists]
        return Rows(*parts) if isinstance(index, slice) else Row(*parts)

    def __setitem__(self, index: int, row: Row) -> None:
        for each, value in zip(self._lists, _attributes(row), strict=True):
            each[index] = value
        self._columns.clear()
        self.names.update(row.fields)

    def take(self, indexes: Iterable[int]) -> Rows:
        indexes = list(indexes)
        return Rows(*([each[at] for at in indexes] for each in self._lists))

    def without_op(self, op: str) -> Rows:
        return self.take(where(map(ne, self.ops, repeat(op)))) if op in set(self.ops) else self

    def with_op(self, op: str) -> list[int]:
        """Returns the indexes of the rows that have this operation."""
        return [at for at, each in enumerate(self.ops) if each == op] if op in set(self.ops) else []

    @cached_property
    def names(self) -> set[str]:
        """The names of all fields, also in rows that have been replaced."""
        return set(chain.from_iterable(self.fields))

    def column(self, name: str) -> Column:
        if name not in self._columns:
            self._columns[name] = Column(*column_of_fields(self.fields, name))
        return self._columns[name]

    def texts(self, name: str) -> list[str]:
        """Returns `str` of each value of a field."""
        values, classes = self.column(name)
        return values if classes == {str} else list(map(str, values))

    def set_field(self, index: int, name: str, value: object) -> None:
        """Replaces the value of a field that the row has."""
        self.fields[index][name] = value
        self._columns.pop(name, None)
