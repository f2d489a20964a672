"""Finds the rows that an erasure deletes, by their columns and by the bytes of their records. Needs pyarrow."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

import pyarrow as pa

from headwater._headwater import FieldFilter, TableRows
from headwater._sources.names import KEY_ERRORS, OPTIONAL_COLUMNS, VALUE_ERRORS
from headwater.errors import MisuseError
from headwater.lake._state.rules import covers, digest, field_paths
from headwater.lake._state.state import State

_KEY = "__key"
_VALUE_ROOTS = ("__value", "$")
_EQUAL = ("=", "==")
# The types whose values may have fields that are not columns.
_OPEN_TYPES = ("variant", "map")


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
        return [name for name in self.path[self.path[0] in _VALUE_ROOTS :] if not name.isdecimal()]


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
        if condition.is_on_key or (has_all_fields and condition.field) or self._state.record.value not in names:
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
        if condition.is_null_test or not any(covers(rule, path) for rule in rules.hashed):
            return str(condition)
        if condition.operator not in (*_EQUAL, "!="):
            raise MisuseError(f"`{path}` is hashed, so only `=` and `!=` can compare it")
        return str(condition._replace(operand=digest(rules.secret(), condition.operand.encode()), is_quoted=True))

    def matches(self, rows: TableRows) -> pa.BooleanArray:
        batch = pa.record_batch(rows)
        nothing = [None] * len(batch)
        keys = _as_bytes(batch, self._key)
        objects: Sequence[bytes | None] = nothing
        if self._fields:
            row = pa.record_batch([batch.select(self._fields).to_struct_array()], ["row"])
            objects = TableRows(row).json_texts("row")
        found = [True] * len(batch)
        for condition, filters in zip(self._conditions, self._on_columns, strict=True):
            is_negated = condition.holds_if_missing
            wanted = condition.opposite if is_negated else condition
            results = [each.matches(keys, objects) for each in filters]
            results += [self._in_raw(batch, name, wanted) for name in self._raw_columns(wanted)]
            found = [before and any(shown) != is_negated for before, *shown in zip(found, *results, strict=True)]
        return pa.array(found, pa.bool_())

    def _raw_columns(self, condition: _Condition) -> list[str]:
        if condition.is_on_key:
            return [self._raw_key] if self._raw_key else []
        is_of_record = condition.path[0] in OPTIONAL_COLUMNS and condition.path[0] not in _VALUE_ROOTS
        return [] if is_of_record and self._is_column(condition) else self._raw

    def _in_raw(self, batch: pa.RecordBatch, column: str, condition: _Condition) -> list[bool]:
        """Returns which rows show a value in these bytes. For `=`, that includes those that the filter cannot read."""
        raws = _as_bytes(batch, column)
        found = FieldFilter(str(condition)).matches(raws, raws)
        is_bad = column != self._state.record.value
        if condition.operator not in _EQUAL or (self._state.reading.has_fields and not is_bad):
            return found
        return [shown or _has_value(raw, condition, is_bad=is_bad) for shown, raw in zip(found, raws, strict=True)]


def _has_value(raw: bytes | None, condition: _Condition, *, is_bad: bool) -> bool:
    spellings = {condition.operand.encode(), json.dumps(condition.operand)[1:-1].encode()}
    if raw is None or not any(each in raw for each in spellings):
        return False
    is_object = _is_object(raw)
    # The object of a bad row may be in an envelope, which the filter does not open.
    if is_object and not is_bad:
        return False
    word = b"(?:" + b"|".join(map(re.escape, spellings)) + rb")(?![\w@-]|\.\w)"
    # A row is often bad because a value stands in place of the object that should have it.
    names = [name.encode() for name in condition.path if not name.isdecimal()] or [condition.path[-1].encode()]
    colon = rb'[\\"]+\s*:[\s\\"\[]*'
    if re.search(b'"(?i:' + b"|".join(map(re.escape, names)) + b")" + colon + word, raw):
        return True
    # Or the field has a list or an object in place of its value.
    field = b'"(?i:' + re.escape(names[-1]) + b")"
    if re.search(field + rb'[\\"]+\s*:\s*[\[{][^\]}]*?(?<![\w.@-])' + word, raw):
        return True
    if re.search(b"(?i:" + re.escape(names[-1]) + rb')\\?"', raw):
        return False
    return not is_object and bool(re.search(rb"(?<![\w.@-])" + word, raw))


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
