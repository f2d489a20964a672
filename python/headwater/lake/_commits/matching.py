"""Finds the rows that an erasure deletes, by their columns and by the bytes of their records. Needs pyarrow."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from contextlib import suppress
from enum import IntEnum
from typing import NamedTuple

import pyarrow as pa

from headwater._headwater import FieldFilter, TableRows
from headwater._sources.names import KEY_ERRORS, OPTIONAL_COLUMNS, VALUE_ERRORS
from headwater.errors import MisuseError
from headwater.lake._state.rules import ADDRESS, digest, field_paths, filtered_field
from headwater.lake._state.state import State

_KEY = "__key"
_VALUE_ROOTS = ("__value", "$")
_EQUAL = ("=", "==")
# The types whose values may have fields that are not columns.
_OPEN_TYPES = ("variant", "map")
_SHOWN_BYTES = 80


class _Match(IntEnum):
    NO = 0
    # Bytes without fields have the value, but nothing shows which field it is.
    UNCLEAR = 1
    YES = 2


class _Condition(NamedTuple):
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
    def opposite(self) -> _Condition:
        return self._replace(operator="=" if self.operator == "!=" else "!=")

    @property
    def is_on_key(self) -> bool:
        return self.path[0] == _KEY

    @property
    def field(self) -> list[str]:
        """The path among the columns, without the positions in lists."""
        return filtered_field(self.path)


def address_of(filter: str) -> str | None:
    """Returns the email address, if that is all that a filter asks for."""
    (_, operator, operand, _), *others = FieldFilter(filter).conditions
    return operand if operator in _EQUAL and ADDRESS.fullmatch(operand) and not others else None


class Matcher:
    """Tests the rows of a table with this state. It needs their `columns`.

    A row has a value if its columns or its raw bytes show it. Either may lack the field, for example because of an
    envelope, so `!=` only holds if neither shows the value.
    """

    def __init__(self, text: str, state: State) -> None:
        self._state = state
        self._conditions = [_Condition(*each) for each in FieldFilter(text).conditions]
        record = state.record
        names = state.fields.names
        self._key = record.key if record.key in names else None
        # The columns that can have the bytes of a value.
        self._raw = [name for name in (record.value, VALUE_ERRORS[1]) if name in names]
        self._raw_key = KEY_ERRORS[1] if KEY_ERRORS[1] in names else None

        # For each condition, the filters that find its value in the columns.
        self._on_columns: list[list[FieldFilter]] = []
        fields = set()
        for condition in self._conditions:
            if not self._is_column(condition):
                self._check_raw(condition)
                self._on_columns.append([])
                continue
            wanted = condition.opposite if condition.holds_if_missing else condition
            others = self._other_cases(wanted)
            lacks = wanted._replace(operator="=", operand="null", is_quoted=False)
            texts = [self._as_stored(wanted), *(f"{lacks} and {self._as_stored(each)}" for each in others)]
            self._on_columns.append(list(map(FieldFilter, texts)))
            fields |= {each.field[0] for each in (wanted, *others)}
        self._fields = list(fields - {_KEY})
        self.columns = list({*self._fields, *self._raw, *filter(None, [self._key, self._raw_key])})

    def _check_raw(self, condition: _Condition) -> None:
        """Raises a `MisuseError` unless only the bytes of the values can have this field."""
        reading = self._state.reading
        names = self._state.fields.names
        path = ".".join(condition.path)
        problem = f"the table has no column `{path}`"
        has_all_fields = reading.has_fields and reading.infers_fields and not (reading.columns or reading.envelope)
        may_be_raw = (self._state.record.value in names and not has_all_fields) if condition.field else self._raw
        if condition.is_on_key or not may_be_raw:
            raise MisuseError(problem, hint=f"choose from {', '.join(names)}")
        if all(each.holds_if_missing for each in self._conditions if each.path == condition.path):
            hint = f"add `and {path} != null`, so that only the records with this field match"
            raise MisuseError(f"{problem}, so a wrong spelling would erase all rows", hint=hint)

    def _other_cases(self, condition: _Condition) -> list[_Condition]:
        """Returns the condition for each field whose name only differs in case. A row may have one of them instead."""
        path = ".".join(condition.field)
        paths = field_paths(self._state.fields) - {path}
        similar = [each for each in paths if each.casefold() == path.casefold()]
        return [condition._replace(path=each.split(".")) for each in similar if condition.field == condition.path]

    def _is_column(self, condition: _Condition) -> bool:
        if condition.path == [_KEY] or (condition.is_on_key and not self._state.reading.key_format):
            return self._key is not None
        types = self._state.fields.types()
        is_inside = any(
            types.get(tuple(condition.field[:end])) in _OPEN_TYPES for end in range(1, len(condition.field))
        )
        has_fields = self._state.reading.has_fields or condition.is_on_key
        return has_fields and (is_inside or ".".join(condition.field) in field_paths(self._state.fields))

    def _as_stored(self, condition: _Condition) -> str:
        """Returns a condition on the stored value, which may be a hash."""
        rules = self._state.reading.rules
        path = ".".join(condition.field)
        if condition.is_null_test or not rules.hashes(path):
            return str(condition)
        if condition.operator not in (*_EQUAL, "!="):
            raise MisuseError(f"`{path}` is hashed, so only `=` and `!=` can compare it")
        return str(condition._replace(operand=digest(rules.secret(), condition.operand.encode()), is_quoted=True))

    def others(self, rows: TableRows) -> TableRows:
        """Returns the rows that do not match. Raises a `MisuseError` if that is unclear for one."""
        batch = pa.record_batch(rows)
        nothing = [None] * len(batch)
        keys = _as_bytes(batch, self._key)
        objects: Sequence[bytes | None] = nothing
        if self._fields:
            row = pa.record_batch([batch.select(self._fields).to_struct_array()], ["row"])
            objects = TableRows(row).json_texts("row")
        found = [_Match.YES] * len(batch)
        for condition, filters in zip(self._conditions, self._on_columns, strict=True):
            is_negated = condition.holds_if_missing
            wanted = condition.opposite if is_negated else condition
            results = [list(map(_certain, each.matches(keys, objects))) for each in filters]
            results += [self._in_raw(batch, name, wanted) for name in self._raw_columns(wanted)]
            shown = map(max, zip([_Match.NO] * len(batch), *results, strict=True))
            holds = (_certain(each != _Match.YES) for each in shown) if is_negated else shown
            found = list(map(min, found, holds))
        if _Match.UNCLEAR in found:
            raise self._unclear_error(batch, found.index(_Match.UNCLEAR))
        return TableRows(batch.filter(pa.array([each == _Match.NO for each in found], pa.bool_())))

    def _unclear_error(self, batch: pa.RecordBatch, row: int) -> MisuseError:
        raw = next(filter(None, (_as_bytes(batch, name)[row] for name in [*self._raw, self._raw_key])))
        guards = [f"and {'.'.join(each.path)} != null" for each in self._conditions if each.operator in _EQUAL]
        return MisuseError(
            f"a record that is stored raw has a value of the filter, but not as a field: {raw[:_SHOWN_BYTES]!r}",
            hint=f'to keep such records, add `{" ".join(guards)}`; to erase them, name their text: `$ ~ "TEXT"`',
        )

    def _raw_columns(self, condition: _Condition) -> list[str]:
        if condition.is_on_key:
            return [self._raw_key] if self._raw_key else []
        is_of_record = condition.path[0] in OPTIONAL_COLUMNS and condition.path[0] not in _VALUE_ROOTS
        return [] if is_of_record and self._is_column(condition) else self._raw

    def _in_raw(self, batch: pa.RecordBatch, column: str, condition: _Condition) -> list[_Match]:
        """Returns which rows show a value in these bytes, including those that the filter cannot read."""
        raws = _as_bytes(batch, column)
        found = FieldFilter(str(condition)).matches(raws, raws)
        is_bad = column != self._state.record.value
        is_searched = condition.field and (condition.operator in _EQUAL or condition.is_null_test)
        if not is_searched or (self._state.reading.has_fields and not is_bad):
            return list(map(_certain, found))
        pairs = zip(found, raws, strict=True)
        return [
            _search(raw, condition, is_bad=is_bad) if raw and not shown else _certain(shown) for shown, raw in pairs
        ]


def _certain(holds: bool) -> _Match:
    return _Match.YES if holds else _Match.NO


def _search(raw: bytes, condition: _Condition, *, is_bad: bool) -> _Match:
    """Looks for `"field": value` in bytes that may be no JSON, or have another shape than the table."""
    spellings = {condition.operand.encode(), json.dumps(condition.operand)[1:-1].encode()}
    may_match = condition.is_null_test or any(each in raw for each in spellings)
    # The filter has read an object. That of a bad row may be in an envelope, which the filter does not open.
    if not may_match or (not is_bad and _is_object(raw)):
        return _Match.NO
    # A row is often bad because a value stands in place of the object that should have it.
    any_key = _key_pattern(condition.field)
    own_key = _key_pattern(condition.field[-1:])
    if condition.is_null_test:
        return _certain(bool(re.search(own_key + rb"(?!\s*null)", raw)))
    value = rb"(?<![\w.@-])(?:" + b"|".join(map(re.escape, spellings)) + rb")(?![\w@-]|\.\w)"
    # Or the field has a list or an object in place of its value.
    if re.search(any_key + rb'[\s\\"\[]*' + value + b"|" + own_key + rb"\s*[\[{][^\]}]*?" + value, raw):
        return _Match.YES
    if _is_object(raw) or not re.search(value, raw):
        return _Match.NO
    if ADDRESS.fullmatch(condition.operand):
        return _Match.YES
    return _Match.NO if re.search(own_key, raw) else _Match.UNCLEAR


def _key_pattern(names: Sequence[str]) -> bytes:
    """Matches one of these keys with its colon, also inside a JSON string."""
    return b'"(?i:' + b"|".join(re.escape(name.encode()) for name in names) + rb')[\\"]+\s*:'


def _is_object(raw: bytes) -> bool:
    with suppress(ValueError, RecursionError):
        return isinstance(json.loads(raw), dict)
    return False


def _as_bytes(batch: pa.RecordBatch, column: str | None) -> Sequence[bytes | None]:
    """Returns text and bytes as they are, and other values as JSON."""
    if column is None:
        return [None] * len(batch)
    if batch[column].type in (pa.string(), pa.binary()):
        return batch[column].cast(pa.binary()).to_pylist()  # type: ignore[no-any-return]
    return TableRows(batch).json_texts(column)
