"""Finds the rows that an erasure deletes, by their columns and by the bytes of their records. Needs pyarrow."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

import pyarrow as pa

from headwater._headwater import FieldFilter, TableRows
from headwater.lake._erase.raw_search import Match, has_field, has_value
from headwater.lake._state.rules import filtered_field

KEY = "__key"
_EQUAL = ("=", "==")
_SHOWN_BYTES = 80
_Texts = Sequence[bytes | None]


class Condition(NamedTuple):
    path: list[str]
    operator: str
    operand: str
    is_quoted: bool

    def __str__(self) -> str:
        path = ".".join(map(json.dumps, self.path))
        return f"{path} {self.operator} {json.dumps(self.operand) if self.is_quoted else self.operand}"

    @property
    def is_equality(self) -> bool:
        return self.operator in (*_EQUAL, "!=")

    @property
    def is_null_test(self) -> bool:
        return self.operand == "null" and not self.is_quoted

    @property
    def holds_if_missing(self) -> bool:
        """Whether a record without the field matches."""
        return self.operator in _EQUAL if self.is_null_test else self.operator == "!="

    @property
    def is_on_key(self) -> bool:
        return self.path[0] == KEY

    @property
    def field(self) -> list[str]:
        """The path among the columns, without the positions in lists."""
        return filtered_field(self.path)

    @property
    def field_in_bytes(self) -> list[str]:
        """The path inside the key or the value."""
        return (self.is_on_key and self.field[1:]) or self.field


class InRaw(NamedTuple):
    """Looks for a value in a column of raw bytes."""

    column: str
    condition: Condition
    # Whether the filter is enough. Otherwise the field may be in an envelope, or in bytes that are not JSON.
    is_exact: bool

    def evaluate(self, rows: pa.RecordBatch) -> list[Match]:
        condition = self.condition
        raws = _as_bytes(rows, self.column)
        found = FieldFilter(str(condition)).matches(raws, raws)
        is_searchable = condition.field and (condition.operator in _EQUAL or condition.is_null_test)
        if self.is_exact or not is_searchable:
            return list(map(Match.of, found))
        pairs = zip(found, raws, strict=True)
        return [self._search(raw) if raw and not is_found else Match.of(is_found) for is_found, raw in pairs]

    def _search(self, raw: bytes) -> Match:
        field = self.condition.field_in_bytes
        return has_field(raw, field) if self.condition.is_null_test else has_value(raw, field, self.condition.operand)


class Test(NamedTuple):
    """One condition of the filter. Its searches look for the opposite if it `holds_if_missing`."""

    condition: Condition
    # The searches in the typed columns, and the columns that they read.
    filters: list[FieldFilter]
    columns: set[str]
    raw_searches: list[InRaw]

    def evaluate(self, rows: pa.RecordBatch, keys: _Texts, objects: _Texts) -> list[Match]:
        """`objects` has the compared columns of each row as JSON."""
        in_columns = [list(map(Match.of, each.matches(keys, objects))) for each in self.filters]
        found = _for_each_row(max, [*in_columns, *(each.evaluate(rows) for each in self.raw_searches)])
        return [each.negated() for each in found] if self.condition.holds_if_missing else found


class Matcher:
    """Applies a filter to the rows of a table. `columns` names the columns that it reads.

    A condition is searched for in both the typed columns and the raw bytes of a row. Either may lack the field, for
    example because of an envelope.

        the value is found     `=`      `!=`
        in either              erase    keep
        in neither             keep     erase
        perhaps in the bytes   unclear  unclear  unless another condition keeps the row
    """

    def __init__(self, tests: list[Test], key: str | None, raw: list[str]) -> None:
        self._tests = tests
        self._key = key
        self._raw = raw
        self._fields = list({name for test in tests for name in test.columns} - {KEY})
        self.columns = list({*self._fields, *raw, *filter(None, [key])})

    def without_matches(self, rows: TableRows) -> tuple[TableRows, list[bytes]]:
        """Returns the rows that do not match or are unclear, and the first raw bytes of each unclear one."""
        arrow = pa.record_batch(rows)
        objects: _Texts = [None] * len(arrow)
        if self._fields:
            structs = pa.record_batch([arrow.select(self._fields).to_struct_array()], ["row"])
            objects = TableRows(structs).json_texts("row")
        keys = _as_bytes(arrow, self._key)
        found = _for_each_row(min, [test.evaluate(arrow, keys, objects) for test in self._tests])
        others = arrow.filter(pa.array([each != Match.YES for each in found], pa.bool_()))
        unclear = arrow.filter(pa.array([each == Match.UNCLEAR for each in found], pa.bool_()))
        raws = zip(*(_as_bytes(unclear, name) for name in self._raw), strict=True)
        return TableRows(others), [next(filter(None, each))[:_SHOWN_BYTES] for each in raws]


def _for_each_row(combine: Callable[[Iterable[Match]], Match], results: list[list[Match]]) -> list[Match]:
    return list(map(combine, zip(*results, strict=True)))


def _as_bytes(batch: pa.RecordBatch, column: str | None) -> _Texts:
    """Returns text and bytes as they are, and other values as JSON."""
    if column is None:
        return [None] * len(batch)
    if batch[column].type in (pa.string(), pa.binary()):
        return batch[column].cast(pa.binary()).to_pylist()  # type: ignore[no-any-return]
    return TableRows(batch).json_texts(column)
