"""Finds the rows that an erasure deletes. Needs pyarrow.

    the condition names       typed columns   raw value of a bad row   original value   raw key of a bad row
    a field with a column     SEARCH          SEARCH                   FILTER
    a field without one                       SEARCH                   SEARCH
    the whole value, `$`                      FILTER                   FILTER
    the key or its field      FILTER                                                    SEARCH
    `__offset` and the like   FILTER

A field without a column is refused unless the original values can have it. `conditions.py` has other refusals.
FILTER answers yes or no, like a scan. SEARCH also tries `raw_search.py`, which can answer unclear. The strongest answer
counts: yes, then unclear, then no. `!=` and `= null` negate the answer of their opposite. A row is erased if all
conditions say yes, and kept if one says no. Any other stays and is reported, unless `$ != "TEXT"` names a part of it.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import product
from typing import NamedTuple

import pyarrow as pa

from headwater._headwater import FieldFilter, TableRows
from headwater._sources.names import DECODED, KEY_ERRORS, OPTIONAL_COLUMNS, RAW, VALUE_ERRORS
from headwater.errors import MisuseError
from headwater.lake._erase.conditions import Condition, Place, as_stored, check_lists, on_rows, parse, places_of
from headwater.lake._erase.raw_search import Match, by_filter, by_search, in_column
from headwater.lake._state.reading import Envelope
from headwater.lake._state.state import State

_SHOWN_BYTES = 80
_RawTests = dict[str, Callable[[Condition, list[bytes | None]], list[Match]]]


class _Plan(NamedTuple):
    condition: Condition
    places: list[Place]
    filters: list[FieldFilter]
    raw_tests: _RawTests


def _plan(condition: Condition, conditions: list[Condition], state: State) -> _Plan:
    """Chooses a line of the table above for one condition, or raises a `MisuseError`."""
    places = places_of(condition, state)
    tests = {name: test for name, test in _raw_tests(condition, places, state).items() if name in state.fields.names}
    plan = _Plan(condition, places, _column_filters(condition.searched, places, state), tests)
    if condition.excludes_text and not all(each.excludes_text for each in conditions):
        return plan
    path = ".".join(condition.path)
    if not places and state.record == RAW and condition.path[0] in RAW:
        raise MisuseError(f"`{path}` is ambiguous", hint=f"write `__{path}` for the column, or `$.{path}`")
    if not places and not tests:
        hint = f"choose from {', '.join(state.fields.names)}; a name with a dot needs quotes"
        raise MisuseError(f"the table has no column `{path}`", hint=hint)
    is_spelling_known = places and not places[0].is_inside_value
    if not is_spelling_known and all(each.holds_if_missing for each in conditions if each.path == condition.path):
        hint = f"add `and {path} != null`, so that only the records with this field match"
        raise MisuseError(f"the table has no column `{path}`, so a wrong spelling would erase all rows", hint=hint)
    return plan


def _raw_tests(condition: Condition, places: list[Place], state: State) -> _RawTests:
    if not condition.field:
        return {VALUE_ERRORS[1]: by_filter, state.record.value: by_filter}
    if condition.is_on_key:
        return {KEY_ERRORS[1]: by_search} if places else {}
    if condition.field[0] in (*DECODED, *OPTIONAL_COLUMNS, *VALUE_ERRORS, *KEY_ERRORS):
        return {}
    if places:
        return {VALUE_ERRORS[1]: by_search, state.record.value: by_filter}
    # Only original values can have fields that got no column.
    reading = state.reading
    is_partial = reading.columns.chosen or reading.formats.envelope is not Envelope.ABSENT
    has_all_fields = reading.has_fields and reading.infers_fields and not is_partial
    has_more = state.record.value in state.fields.names and not has_all_fields
    return {VALUE_ERRORS[1]: by_search, state.record.value: by_search} if has_more else {}


class Matcher:
    """Applies a filter to the rows of a table."""

    def __init__(self, filter: str, state: State) -> None:
        names = state.fields.names
        self._key = state.record.key if state.record.key in names else None
        self._raw = [name for name in (state.record.value, VALUE_ERRORS[1], KEY_ERRORS[1]) if name in names]
        self._conditions = parse(filter)
        self._plans = [_plan(each, self._conditions, state) for each in self._conditions]
        self._fields = {place.path[0] for plan in self._plans for place in plan.places if not plan.condition.is_on_key}
        # The columns that `without_matches` needs.
        self.columns = {*self._fields, *self._raw, *([self._key] if self._key else [])}

    @property
    def only_value(self) -> str:
        """The value of a filter such as `email = VALUE`; empty if the filter also tests other fields."""
        first, *others = self._conditions
        return first.operand if first.is_equality and not any(each.field for each in others) else ""

    def without_matches(self, rows: TableRows) -> tuple[TableRows, list[bytes]]:
        """Returns the rows that stay, and the first bytes of each one to report as unclear."""
        batch = pa.record_batch(rows)
        verdicts = self._verdicts(batch)
        others = batch.filter(pa.array([each != Match.YES for each in verdicts], pa.bool_()))
        unclear = batch.filter(pa.array([each == Match.UNCLEAR for each in verdicts], pa.bool_()))
        columns = [*(_as_bytes(unclear, name) for name in self._raw), self._objects(unclear)]
        raws = [next(filter(None, each)) for each in zip(*columns, strict=True)]
        kept = [each.operand.encode() for each in self._conditions if each.excludes_text]
        return TableRows(others), [raw[:_SHOWN_BYTES] for raw in raws if not any(text in raw for text in kept)]

    def _objects(self, batch: pa.RecordBatch) -> list[bytes | None]:
        """Returns the fields that the filter names, as JSON."""
        structs = pa.record_batch([batch.select(sorted(self._fields)).to_struct_array()], ["row"])
        return _as_bytes(structs, "row" if self._fields else None)

    def _verdicts(self, batch: pa.RecordBatch) -> list[Match]:
        keys = _as_bytes(batch, self._key)
        objects = self._objects(batch)
        verdicts = [Match.YES] * len(batch)
        for condition, places, filters, raw_tests in self._plans:
            for place, text in product(places, keys if condition.is_on_key else objects):
                check_lists(condition, place, text)
            answers = [list(map(Match.of, each.matches(keys, objects))) for each in filters]
            answers += [test(condition.searched, _as_bytes(batch, column)) for column, test in raw_tests.items()]
            found = [max(each) for each in zip([Match.NO] * len(batch), *answers, strict=True)]
            for place in () if condition.is_on_key else places:
                found = _with_other_shapes(found, condition.searched, place, objects)
            verdicts = list(map(min, verdicts, map(Match.negated, found) if condition.holds_if_missing else found))
        return verdicts


def _with_other_shapes(found: list[Match], condition: Condition, place: Place, rows: list[bytes | None]) -> list[Match]:
    """Searches the rows that did not match, if the column can have objects or JSON inside a string."""
    is_text = place.type == pa.string()
    if not (is_text or pa.types.is_nested(place.type) or isinstance(place.type, pa.BaseExtensionType)):
        return found
    searched = [None if is_text and row and b'\\"' not in row else row for row in rows]
    return [match or in_column(condition, place.names, row) for match, row in zip(found, searched, strict=True)]


def _column_filters(condition: Condition, places: list[Place], state: State) -> list[FieldFilter]:
    """Returns the condition on each place. The others only count in a row that lacks the first."""
    filters = []
    for place in places:
        is_null = on_rows(condition, places[0])._replace(operator="=", operand="null", is_quoted=False)
        lacks_first = "" if place is places[0] else f" and {is_null}"
        filters += [FieldFilter(f"{each}{lacks_first}") for each in as_stored(on_rows(condition, place), place, state)]
    return filters


def _as_bytes(batch: pa.RecordBatch, column: str | None) -> list[bytes | None]:
    """Returns text and bytes as they are, and other values as JSON."""
    if column is None:
        return [None] * len(batch)
    if batch[column].type in (pa.string(), pa.binary()):
        return batch[column].cast(pa.binary()).to_pylist()  # type: ignore[no-any-return]
    return TableRows(batch).json_texts(column)
