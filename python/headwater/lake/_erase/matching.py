"""Finds the rows that an erasure deletes, by their columns and by the bytes of their records. Needs pyarrow."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Sequence
from enum import Enum
from typing import NamedTuple

import pyarrow as pa

from headwater._headwater import FieldFilter, TableRows
from headwater._sources.names import KEY_ERRORS, OPTIONAL_COLUMNS, VALUE_ERRORS
from headwater.errors import MisuseError
from headwater.lake._erase.raw_search import Match, as_object, has_field, has_value
from headwater.lake._state.reading import Envelope
from headwater.lake._state.rules import ADDRESS, digest, field_paths, filtered_field
from headwater.lake._state.state import State

_KEY = "__key"
_VALUE_ROOTS = ("__value", "$")
_EQUAL = ("=", "==")
# The types whose values may have fields that are not columns.
_OPEN_TYPES = ("variant", "map")
_SHOWN_BYTES = 80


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

    @property
    def field_in_bytes(self) -> list[str]:
        """The path inside the key or the value."""
        return (self.is_on_key and self.field[1:]) or self.field


def address_of(filter: str) -> str | None:
    """Returns the email address, if that is all that a filter asks for."""
    (_, operator, operand, _), *others = FieldFilter(filter).conditions
    return operand if operator in _EQUAL and ADDRESS.fullmatch(operand) and not others else None


class _Batch(NamedTuple):
    """Rows, with the key and the compared columns of each in the form that a `FieldFilter` reads."""

    rows: pa.RecordBatch
    keys: Sequence[bytes | None]
    objects: Sequence[bytes | None]


class _InColumns(NamedTuple):
    """Looks for a value in the typed columns."""

    filter: FieldFilter

    def evaluate(self, batch: _Batch) -> list[Match]:
        return list(map(Match.of, self.filter.matches(batch.keys, batch.objects)))


class _Content(Enum):
    """What a column of raw bytes has, and so when `raw_search.py` looks further than the filter."""

    DECODED = "records whose fields are known: never"
    UNDECODED = "any bytes: unless they are a JSON object"
    BAD = "bad rows: always, because an object may be an envelope"


class _InRaw(NamedTuple):
    """Looks for a value in a column of raw bytes."""

    column: str
    condition: _Condition
    content: _Content

    def evaluate(self, batch: _Batch) -> list[Match]:
        condition = self.condition
        raws = _as_bytes(batch.rows, self.column)
        found = FieldFilter(str(condition)).matches(raws, raws)
        is_searchable = condition.field and (condition.operator in _EQUAL or condition.is_null_test)
        if self.content is _Content.DECODED or not is_searchable:
            return list(map(Match.of, found))
        pairs = zip(found, raws, strict=True)
        return [self._search(raw) if raw and not is_found else Match.of(is_found) for is_found, raw in pairs]

    def _search(self, raw: bytes) -> Match:
        field = self.condition.field_in_bytes
        found = has_field(raw, field) if self.condition.is_null_test else has_value(raw, field, self.condition.operand)
        return Match.NO if found and self.content is _Content.UNDECODED and as_object(raw) is not None else found


class _Test(NamedTuple):
    """One condition of the filter. It holds if any of its searches succeeds or, with `is_negated`, if none does."""

    searches: list[_InColumns | _InRaw]
    is_negated: bool
    # The columns that its `_InColumns` read.
    columns: set[str]

    def evaluate(self, batch: _Batch) -> list[Match]:
        found = _for_each_row(max, [[Match.NO] * len(batch.rows), *(each.evaluate(batch) for each in self.searches)])
        return [each.negated() for each in found] if self.is_negated else found


class Matcher:
    """Applies a filter to the rows of a table. `columns` names the columns that it reads.

    A condition is searched for in both the typed columns and the raw bytes of a row. Either may lack the field, for
    example because of an envelope.

        the value is found     `=`      `!=`
        in either              erase    keep
        in neither             keep     erase
        perhaps in the bytes   stop     stop     unless another condition keeps the row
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

        self._tests = list(map(self._compile, self._conditions))
        self._fields = list({name for test in self._tests for name in test.columns} - {_KEY})
        self.columns = list({*self._fields, *self._raw, *filter(None, [self._key, self._raw_key])})

    def _compile(self, condition: _Condition) -> _Test:
        wanted = condition.opposite if condition.holds_if_missing else condition
        searches: list[_InColumns | _InRaw] = []
        columns = set()
        if self._is_column(condition):
            other_cases = self._other_cases(wanted)
            is_missing = wanted._replace(operator="=", operand="null", is_quoted=False)
            texts = [self._as_stored(wanted), *(f"{is_missing} and {self._as_stored(each)}" for each in other_cases)]
            searches += [_InColumns(FieldFilter(text)) for text in texts]
            columns = {each.field[0] for each in (wanted, *other_cases)}
        else:
            self._check_raw(condition)
        of_values = _Content.DECODED if self._state.reading.has_fields else _Content.UNDECODED
        for name in self._raw_columns(wanted):
            searches.append(_InRaw(name, wanted, of_values if name == self._state.record.value else _Content.BAD))
        return _Test(searches, condition.holds_if_missing, columns)

    def _check_raw(self, condition: _Condition) -> None:
        """Raises a `MisuseError` unless only the bytes of the values can have this field."""
        reading = self._state.reading
        names = self._state.fields.names
        path = ".".join(condition.path)
        problem = f"the table has no column `{path}`"
        is_partial = reading.columns.chosen or reading.formats.envelope is not Envelope.ABSENT
        has_all_fields = reading.has_fields and reading.infers_fields and not is_partial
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
        if condition.path == [_KEY] or (condition.is_on_key and not self._state.reading.formats.key_format):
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

    def without_matches(self, rows: TableRows) -> TableRows:
        """Returns the rows that do not match. Raises a `MisuseError` if that is unclear for one."""
        arrow = pa.record_batch(rows)
        objects: Sequence[bytes | None] = [None] * len(arrow)
        if self._fields:
            structs = pa.record_batch([arrow.select(self._fields).to_struct_array()], ["row"])
            objects = TableRows(structs).json_texts("row")
        batch = _Batch(arrow, _as_bytes(arrow, self._key), objects)
        found = _for_each_row(min, [[Match.YES] * len(arrow), *(test.evaluate(batch) for test in self._tests)])
        if Match.UNCLEAR in found:
            raise self._unclear_error(arrow, found.index(Match.UNCLEAR))
        return TableRows(arrow.filter(pa.array([each == Match.NO for each in found], pa.bool_())))

    def _unclear_error(self, batch: pa.RecordBatch, row: int) -> MisuseError:
        raws = {name: _as_bytes(batch, name)[row] for name in [*self._raw, self._raw_key]}
        column, raw = next((name, raw) for name, raw in raws.items() if raw)
        compared = [each for each in self._conditions if each.operator in (*_EQUAL, "!=") and each.field]
        guards = [f"and {'.'.join(each.path)} != null" for each in compared if not has_field(raw, each.field_in_bytes)]
        # If the record has all compared fields, only a condition on its error or its text can exclude it.
        error_column = next((error for error, name in (VALUE_ERRORS, KEY_ERRORS) if name == column), None)
        guard = " ".join(guards) or (f"and {error_column} = null" if error_column else 'and $ != null and $ != "TEXT"')
        return MisuseError(
            f"a record that is stored raw has a value of the filter, but not as a field: {raw[:_SHOWN_BYTES]!r}",
            hint=f'to keep such records, add `{guard}`; to erase them, name their text: `$ ~ "TEXT"`',
        )

    def _raw_columns(self, condition: _Condition) -> list[str]:
        if condition.is_on_key:
            return [self._raw_key] if self._raw_key else []
        is_of_record = condition.path[0] in OPTIONAL_COLUMNS and condition.path[0] not in _VALUE_ROOTS
        return [] if is_of_record and self._is_column(condition) else self._raw


def _for_each_row(combine: Callable[[Iterable[Match]], Match], results: list[list[Match]]) -> list[Match]:
    return list(map(combine, zip(*results, strict=True)))


def _as_bytes(batch: pa.RecordBatch, column: str | None) -> Sequence[bytes | None]:
    """Returns text and bytes as they are, and other values as JSON."""
    if column is None:
        return [None] * len(batch)
    if batch[column].type in (pa.string(), pa.binary()):
        return batch[column].cast(pa.binary()).to_pylist()  # type: ignore[no-any-return]
    return TableRows(batch).json_texts(column)
