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

import json
from collections.abc import Sequence
from typing import NamedTuple

import pyarrow as pa

from headwater._headwater import FieldFilter, TableRows
from headwater._sources.names import DECODED, KEY_ERRORS, OPTIONAL_COLUMNS, VALUE_ERRORS
from headwater.errors import MisuseError
from headwater.lake._erase.raw_search import Match, has_field, has_value
from headwater.lake._rules.options import digest, given_secret
from headwater.lake._state.reading import Envelope
from headwater.lake._state.rules import field_paths, filtered_field
from headwater.lake._state.state import State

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
    def is_null_test(self) -> bool:
        return self.operand == "null" and not self.is_quoted

    @property
    def holds_if_missing(self) -> bool:
        """Whether a record without the field matches."""
        return self.operator in _EQUAL if self.is_null_test else self.operator == "!="

    @property
    def searched(self) -> Condition:
        """What a search can find. That is the opposite if the condition `holds_if_missing`."""
        return self._replace(operator="=" if self.operator == "!=" else "!=") if self.holds_if_missing else self

    @property
    def is_on_key(self) -> bool:
        return self.path[0] == DECODED.key

    @property
    def field(self) -> list[str]:
        """The path among the columns, without the positions in lists. It is empty for the whole value."""
        return filtered_field(self.path)

    @property
    def excludes_text(self) -> bool:
        return not self.field and self.operator == "!=" and not self.is_null_test


class Matcher:
    """Applies a filter to the rows of a table. `columns` names the columns that it reads."""

    def __init__(self, filter: str, state: State) -> None:
        self._state = state
        self._key = state.record.key if state.record.key in state.fields.names else None
        self._raw_values = [name for name in (state.record.value, VALUE_ERRORS[1]) if name in state.fields.names]
        self._raw_keys = [KEY_ERRORS[1]] if KEY_ERRORS[1] in state.fields.names else []
        self.conditions = [Condition(*each) for each in FieldFilter(filter).conditions]
        # For each condition, the filters on the typed columns.
        self._filters: list[list[FieldFilter]] = []
        self._fields: set[str] = set()
        for condition in self.conditions:
            spellings = self._spellings(condition.searched)
            if not spellings:
                self._check_raw(condition)
            self._filters.append(self._column_filters(spellings))
            self._fields |= {each.field[0] for each in spellings} - {DECODED.key}
        self.columns = {*self._fields, *self._raw_values, *self._raw_keys, *([self._key] if self._key else [])}

    def without_matches(self, rows: TableRows) -> tuple[TableRows, list[bytes]]:
        """Returns the rows that stay, and the first raw bytes of each one to report as unclear."""
        batch = pa.record_batch(rows)
        keys = _as_bytes(batch, self._key)
        objects: _Texts = [None] * len(batch)
        if self._fields:
            structs = pa.record_batch([batch.select(list(self._fields)).to_struct_array()], ["row"])
            objects = TableRows(structs).json_texts("row")
        verdicts = [Match.YES] * len(batch)
        for condition, filters in zip(self.conditions, self._filters, strict=True):
            searches = [list(map(Match.of, each.matches(keys, objects))) for each in filters]
            searches += [self._search_raw(batch, name, condition.searched) for name in self._raw_columns(condition)]
            found = [max(each) for each in zip([Match.NO] * len(batch), *searches, strict=True)]
            verdicts = list(map(min, verdicts, map(Match.negated, found) if condition.holds_if_missing else found))

        others = batch.filter(pa.array([each != Match.YES for each in verdicts], pa.bool_()))
        unclear = batch.filter(pa.array([each == Match.UNCLEAR for each in verdicts], pa.bool_()))
        columns = [_as_bytes(unclear, name) for name in self._raw_values + self._raw_keys]
        raws = [next(filter(None, each)) for each in zip(*columns, strict=True)]
        kept = [each.operand.encode() for each in self.conditions if each.excludes_text]
        return TableRows(others), [raw[:_SHOWN_BYTES] for raw in raws if not any(text in raw for text in kept)]

    def _is_column(self, condition: Condition) -> bool:
        reading = self._state.reading
        if condition.path == [DECODED.key] or (condition.is_on_key and not reading.formats.key_format):
            return self._key is not None
        types = self._state.fields.types()
        # These types have fields that are not columns.
        is_inside = any(
            types.get(tuple(condition.field[:end])) in ("variant", "map") for end in range(1, len(condition.field))
        )
        has_fields = reading.has_fields or condition.is_on_key
        return has_fields and (is_inside or ".".join(condition.field) in field_paths(self._state.fields))

    def _spellings(self, condition: Condition) -> list[Condition]:
        """Returns a condition on a column, and then the same on each column whose name only differs in case."""
        if not self._is_column(condition):
            return []
        path = ".".join(condition.field)
        paths = field_paths(self._state.fields) - {path} if condition.field == condition.path else ()
        return [
            condition,
            *(condition._replace(path=each.split(".")) for each in paths if each.casefold() == path.casefold()),
        ]

    def _column_filters(self, spellings: list[Condition]) -> list[FieldFilter]:
        """Another spelling only counts in a row that lacks the first."""
        texts = list(map(self._as_stored, spellings))
        for at in range(1, len(texts)):
            texts[at] += f" and {Condition(spellings[0].path, '=', 'null', is_quoted=False)}"
        return list(map(FieldFilter, texts))

    def _as_stored(self, condition: Condition) -> str:
        """Returns a condition on the stored value, which may be a hash."""
        rules = self._state.reading.rules
        path = ".".join(condition.field)
        if condition.is_null_test or not rules.hashes(path):
            return str(condition)
        if condition.operator not in _EQUAL:
            raise MisuseError(f"`{path}` is hashed, so only `=` and `!=` can compare it")
        hashed = digest(given_secret(rules.fingerprint), condition.operand.encode())
        return str(condition._replace(operand=hashed, is_quoted=True))

    def _check_raw(self, condition: Condition) -> None:
        """Raises a `MisuseError` for a field without a column, unless the raw values may have it."""
        if condition.excludes_text and not all(each.excludes_text for each in self.conditions):
            return
        reading = self._state.reading
        is_partial = reading.columns.chosen or reading.formats.envelope is not Envelope.ABSENT
        has_all_fields = reading.has_fields and reading.infers_fields and not is_partial
        has_more_in_raw = self._state.record.value in self._raw_values and not has_all_fields
        path = ".".join(condition.path)
        problem = f"the table has no column `{path}`"
        if condition.is_on_key or not (has_more_in_raw if condition.field else self._raw_values):
            raise MisuseError(problem, hint=f"choose from {', '.join(self._state.fields.names)}")
        if all(each.holds_if_missing for each in self.conditions if each.path == condition.path):
            hint = f"add `and {path} != null`, so that only the records with this field match"
            raise MisuseError(f"{problem}, so a wrong spelling would erase all rows", hint=hint)

    def _raw_columns(self, condition: Condition) -> list[str]:
        if condition.is_on_key:
            return self._raw_keys
        is_of_record = condition.path[0] in OPTIONAL_COLUMNS and condition.path[0] != DECODED.value
        return [] if is_of_record and self._is_column(condition) else self._raw_values

    def _search_raw(self, batch: pa.RecordBatch, column: str, condition: Condition) -> list[Match]:
        raws = _as_bytes(batch, column)
        found = list(map(Match.of, FieldFilter(str(condition)).matches(raws, raws)))
        reading = self._state.reading
        # The filter misses a field in bytes that are not JSON, or in an envelope.
        is_decoded = reading.has_fields and column == self._state.record.value
        is_enough = is_decoded and (reading.formats.envelope is Envelope.ABSENT or self._is_column(condition))
        if is_enough or not (condition.field and (condition.operator in _EQUAL or condition.is_null_test)):
            return found
        field = (condition.is_on_key and condition.field[1:]) or condition.field
        for at, raw in enumerate(raws):
            if raw and not found[at]:
                found[at] = (
                    has_field(raw, field) if condition.is_null_test else has_value(raw, field, condition.operand)
                )
        return found


def _as_bytes(batch: pa.RecordBatch, column: str | None) -> _Texts:
    """Returns text and bytes as they are, and other values as JSON."""
    if column is None:
        return [None] * len(batch)
    if batch[column].type in (pa.string(), pa.binary()):
        return batch[column].cast(pa.binary()).to_pylist()  # type: ignore[no-any-return]
    return TableRows(batch).json_texts(column)
