"""Finds the rows that an erasure deletes. Needs pyarrow.

A condition is searched for in both the typed columns and the raw bytes of a row. Either may lack the field, for example
because of an envelope.

    the value is found     `=`      `!=`
    in either              erase    keep
    in neither             keep     erase
    perhaps in the bytes   unclear  unclear  unless another condition keeps the row

An unclear row stays, and is reported unless a condition `$ != "TEXT"` names a part of its bytes.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import pyarrow as pa

from headwater._headwater import FieldFilter, TableRows
from headwater._sources.names import DECODED, KEY_ERRORS, OPTIONAL_COLUMNS, RAW, VALUE_ERRORS
from headwater.errors import MisuseError
from headwater.lake._erase.conditions import (
    Condition,
    Place,
    as_stored,
    check_lists,
    on_rows,
    parse,
    places_of,
)
from headwater.lake._erase.raw_search import Match, search
from headwater.lake._state.reading import Envelope
from headwater.lake._state.state import State

_SHOWN_BYTES = 80
_Texts = Sequence[bytes | None]


class Matcher:
    """Applies a filter to the rows of a table."""

    def __init__(self, filter: str, state: State) -> None:
        self._state = state
        names = state.fields.names
        self._key = state.record.key if state.record.key in names else None
        self._raw_values = [name for name in (state.record.value, VALUE_ERRORS[1]) if name in names]
        self._raw_keys = [KEY_ERRORS[1]] if KEY_ERRORS[1] in names else []
        self._conditions = parse(filter)
        # For each condition, the filters on the typed columns. One of them must match.
        self._filters: list[list[FieldFilter]] = []
        self._places: list[tuple[Condition, Place]] = []
        self._fields: set[str] = set()
        for condition in self._conditions:
            places = places_of(condition, state)
            if not places:
                self._check_raw(condition)
            self._filters.append(_column_filters(condition.searched, places, state))
            if places and places[0].is_inside_value:
                self._check_needs_field(condition)
            self._places += [(condition, place) for place in places]
            self._fields |= {place.path[0] for place in places if not condition.is_on_key}
        # The columns that `without_matches` needs.
        self.columns = {*self._fields, *self._raw_values, *self._raw_keys, *([self._key] if self._key else [])}

    @property
    def only_value(self) -> str:
        """The value of a filter such as `email = VALUE`; empty if the filter also tests other fields."""
        first, *others = self._conditions
        return first.operand if first.is_equality and not any(each.field for each in others) else ""

    def without_matches(self, rows: TableRows) -> tuple[TableRows, list[bytes]]:
        """Returns the rows that stay, and the first raw bytes of each one to report as unclear."""
        batch = pa.record_batch(rows)
        verdicts = self._verdicts(batch)
        others = batch.filter(pa.array([each != Match.YES for each in verdicts], pa.bool_()))
        unclear = batch.filter(pa.array([each == Match.UNCLEAR for each in verdicts], pa.bool_()))
        columns = [_as_bytes(unclear, name) for name in self._raw_values + self._raw_keys]
        raws = [next(filter(None, each)) for each in zip(*columns, strict=True)]
        kept = [each.operand.encode() for each in self._conditions if each.excludes_text]
        return TableRows(others), [raw[:_SHOWN_BYTES] for raw in raws if not any(text in raw for text in kept)]

    def _verdicts(self, batch: pa.RecordBatch) -> list[Match]:
        keys = _as_bytes(batch, self._key)
        structs = pa.record_batch([batch.select(list(self._fields)).to_struct_array()], ["row"])
        objects = _as_bytes(structs, "row" if self._fields else None)
        for condition, place in self._places:
            for text in keys if condition.is_on_key else objects:
                check_lists(condition, place, text)
        verdicts = [Match.YES] * len(batch)
        for condition, filters in zip(self._conditions, self._filters, strict=True):
            searches = [list(map(Match.of, each.matches(keys, objects))) for each in filters]
            searches += self._search_raw(batch, condition.searched, is_column=bool(filters))
            found = [max(each) for each in zip([Match.NO] * len(batch), *searches, strict=True)]
            verdicts = list(map(min, verdicts, map(Match.negated, found) if condition.holds_if_missing else found))
        return verdicts

    def _check_raw(self, condition: Condition) -> None:
        """Raises a `MisuseError` for a field without a column, unless the raw values may have it."""
        if condition.excludes_text and not all(each.excludes_text for each in self._conditions):
            return
        path = ".".join(condition.path)
        if self._state.record == RAW and condition.path[0] in RAW:
            raise MisuseError(f"`{path}` is ambiguous", hint=f"write `__{path}` for the column, or `$.{path}`")
        reading = self._state.reading
        is_partial = reading.columns.chosen or reading.formats.envelope is not Envelope.ABSENT
        has_all_fields = reading.has_fields and reading.infers_fields and not is_partial
        has_more_in_raw = self._state.record.value in self._raw_values and not has_all_fields
        if not self._raw_values or (condition.field and (condition.field[0] in DECODED or not has_more_in_raw)):
            hint = f"choose from {', '.join(self._state.fields.names)}; a name with a dot needs quotes"
            raise MisuseError(f"the table has no column `{path}`", hint=hint)
        self._check_needs_field(condition)

    def _check_needs_field(self, condition: Condition) -> None:
        """No column confirms the spelling of this field, so the filter must not match the rows that lack it."""
        if all(each.holds_if_missing for each in self._conditions if each.path == condition.path):
            path = ".".join(condition.path)
            hint = f"add `and {path} != null`, so that only the records with this field match"
            raise MisuseError(f"the table has no column `{path}`, so a wrong spelling would erase all rows", hint=hint)

    def _search_raw(self, batch: pa.RecordBatch, condition: Condition, *, is_column: bool) -> Iterator[list[Match]]:
        """Yields the matches in each raw column that can have the field."""
        reading = self._state.reading
        # A filter misses a field in bytes that are not JSON, or in an envelope, unless a typed column has it.
        has_typed_copy = reading.has_fields and (is_column or reading.formats.envelope is Envelope.ABSENT)
        field = (condition.is_on_key and condition.field[1:]) or condition.field
        is_searchable = field and (condition.is_equality or condition.is_null_test)
        is_of_record = is_column and condition.field[0] in OPTIONAL_COLUMNS
        raw_values = [] if is_of_record else self._raw_values
        for column in self._raw_keys if condition.is_on_key else raw_values:
            raws = _as_bytes(batch, column)
            found = list(map(Match.of, FieldFilter(str(condition)).matches(raws, raws)))
            if is_searchable and not (has_typed_copy and column == self._state.record.value):
                operand = None if condition.is_null_test else condition.operand
                found = [match or search(raw, field, operand) for match, raw in zip(found, raws, strict=True)]
            yield found


def _column_filters(condition: Condition, places: list[Place], state: State) -> list[FieldFilter]:
    """Returns the condition on each place. The others only count in a row that lacks the first."""
    filters = []
    for place in places:
        is_null = on_rows(condition, places[0])._replace(operator="=", operand="null", is_quoted=False)
        lacks_first = "" if place is places[0] else f" and {is_null}"
        filters += [FieldFilter(f"{each}{lacks_first}") for each in as_stored(on_rows(condition, place), place, state)]
    return filters


def _as_bytes(batch: pa.RecordBatch, column: str | None) -> _Texts:
    """Returns text and bytes as they are, and other values as JSON."""
    if column is None:
        return [None] * len(batch)
    if batch[column].type in (pa.string(), pa.binary()):
        return batch[column].cast(pa.binary()).to_pylist()  # type: ignore[no-any-return]
    return TableRows(batch).json_texts(column)
