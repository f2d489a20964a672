"""Finds the rows that an erasure deletes, by their columns and by the bytes of their records. Needs pyarrow."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

import pyarrow as pa

from headwater._headwater import FieldFilter, TableRows
from headwater._sources.names import KEY_ERRORS, VALUE_ERRORS
from headwater.errors import MisuseError
from headwater.lake._records.columns import field_paths
from headwater.lake._state.rules import covers, digest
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
    def is_on_key(self) -> bool:
        return self.path[0] == _KEY

    @property
    def field(self) -> list[str]:
        """The path among the columns, without the positions in lists."""
        return [name for name in self.path[self.path[0] in _VALUE_ROOTS :] if not name.isdecimal()]


class Matcher:
    """Tests the rows of a table with this state. It needs their `columns`."""

    def __init__(self, text: str, state: State) -> None:
        self._state = state
        self._filter = FieldFilter(text)
        self._conditions = [_Condition(*each) for each in self._filter.conditions]
        record = state.record
        names = state.fields.names
        self._key = record.key if record.key in names else None
        # The columns that can have the bytes of a value.
        self._raw = [name for name in (record.value, VALUE_ERRORS[1]) if name in names]
        self._raw_key = KEY_ERRORS[1] if KEY_ERRORS[1] in names else None

        unknown = [each for each in self._conditions if not self._is_column(each)]
        if missing := [each for each in unknown if each.is_on_key or record.value not in names]:
            raise MisuseError(
                f"the table has no column `{'.'.join(missing[0].path)}`", hint=f"choose from {', '.join(names)}"
            )
        self._fields = [] if unknown else list({each.field[0] for each in self._conditions} - {_KEY})
        self._on_columns = None if unknown else FieldFilter(" and ".join(map(self._as_stored, self._conditions)))
        self.columns = [*self._fields, *self._raw, *filter(None, [self._key, self._raw_key])]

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
        is_null = condition.operand == "null" and not condition.is_quoted
        if is_null or not any(covers(rule, path) for rule in rules.hashed):
            return str(condition)
        if condition.operator not in (*_EQUAL, "!="):
            raise MisuseError(f"`{path}` is hashed, so only `=` and `!=` can compare it")
        return str(condition._replace(operand=digest(rules.secret(), condition.operand.encode()), is_quoted=True))

    def matches(self, rows: TableRows) -> pa.BooleanArray:
        batch = pa.record_batch(rows)
        keys = _as_bytes(batch, self._key)
        found = [False] * len(batch)
        values: Sequence[bytes | None]
        if self._on_columns:
            objects = pa.record_batch([batch.select(self._fields).to_struct_array()], ["row"]) if self._fields else None
            values = TableRows(objects).json_texts("row") if objects is not None else [None] * len(batch)
            found = self._on_columns.matches(keys, values)
        raw_keys = _as_bytes(batch, self._raw_key)
        keys = [key if raw is None else raw for key, raw in zip(keys, raw_keys, strict=True)]
        for name in self._raw:
            values = _as_bytes(batch, name)
            is_bad = name == VALUE_ERRORS[1]
            for at, is_match in enumerate(self._filter.matches(keys, values)):
                if not found[at] and (values[at] is not None or raw_keys[at] is not None):
                    found[at] = is_match or self._mentions(keys[at], values[at], is_bad=is_bad)
        return pa.array(found, pa.bool_())

    def _mentions(self, key: bytes | None, value: bytes | None, *, is_bad: bool) -> bool:
        """Returns whether a record that the filter cannot read has the values of its conditions, if all are `=`."""
        if not is_bad and self._state.reading.has_fields:
            return False
        return all(
            each.operator in _EQUAL and _has_value(key if each.is_on_key else value, each, is_bad=is_bad)
            for each in self._conditions
        )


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
    if re.search(b'"(?:' + b"|".join(map(re.escape, names)) + rb')[\\"]+\s*:[\s\\"\[]*' + word, raw):
        return True
    if names[-1] + b'"' in raw or names[-1] + b'\\"' in raw:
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
