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
import re
from base64 import b64encode
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import pyarrow as pa

from headwater._headwater import FieldFilter, TableRows
from headwater._sources.names import DECODED, KEY_ERRORS, OPTIONAL_COLUMNS, RAW, VALUE_ERRORS
from headwater.errors import MisuseError
from headwater.lake._erase.raw_search import Match, search
from headwater.lake._rules.options import digest, given_secret
from headwater.lake._state.reading import Envelope
from headwater.lake._state.rules import covers, field_names, field_paths, filtered_field
from headwater.lake._state.state import State

_EQUAL = ("=", "==")
_SHOWN_BYTES = 80
# Such an operand equals `7` or `true`, but has another hash. It can also mean a text, which a hash does not show.
_OTHER_SPELLING = re.compile(r"-?\d+\.0+|(?!true|false)(?i:true|false)")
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
    """Applies a filter to the rows of a table."""

    def __init__(self, filter: str, state: State) -> None:
        self._state = state
        names = state.fields.names
        self._key = state.record.key if state.record.key in names else None
        self._raw_values = [name for name in (state.record.value, VALUE_ERRORS[1]) if name in names]
        self._raw_keys = [KEY_ERRORS[1]] if KEY_ERRORS[1] in names else []
        self._conditions = [Condition(*each) for each in FieldFilter(filter).conditions]
        # For each condition, the filters on the typed columns. One of them must match.
        self._filters: list[list[FieldFilter]] = []
        self._fields: set[str] = set()
        for condition in self._conditions:
            paths = _column_paths(condition, state)
            if not paths:
                self._check_raw(condition)
            self._filters.append(_column_filters(condition.searched, paths, state))
            self._fields |= {path[0] for path in paths} - {DECODED.key}
        # The columns that `without_matches` needs.
        self.columns = {*self._fields, *self._raw_values, *self._raw_keys, *([self._key] if self._key else [])}

    @property
    def only_value(self) -> str:
        """The value of a filter such as `email = VALUE`; empty if the filter also tests other fields."""
        first, *others = self._conditions
        return first.operand if first.operator in _EQUAL and not any(each.field for each in others) else ""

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
        problem = f"the table has no column `{path}`"
        if not self._raw_values or (condition.field and (condition.field[0] in DECODED or not has_more_in_raw)):
            raise MisuseError(problem, hint=f"choose from {', '.join(self._state.fields.names)}")
        if all(each.holds_if_missing for each in self._conditions if each.path == condition.path):
            hint = f"add `and {path} != null`, so that only the records with this field match"
            raise MisuseError(f"{problem}, so a wrong spelling would erase all rows", hint=hint)

    def _search_raw(self, batch: pa.RecordBatch, condition: Condition, *, is_column: bool) -> Iterator[list[Match]]:
        """Yields the matches in each raw column that can have the field."""
        reading = self._state.reading
        # A filter misses a field in bytes that are not JSON, or in an envelope, unless a typed column has it.
        has_typed_copy = reading.has_fields and (is_column or reading.formats.envelope is Envelope.ABSENT)
        field = (condition.is_on_key and condition.field[1:]) or condition.field
        is_searchable = field and (condition.operator in _EQUAL or condition.is_null_test)
        is_of_record = is_column and condition.field[0] in OPTIONAL_COLUMNS
        raw_values = [] if is_of_record else self._raw_values
        for column in self._raw_keys if condition.is_on_key else raw_values:
            raws = _as_bytes(batch, column)
            found = list(map(Match.of, FieldFilter(str(condition)).matches(raws, raws)))
            if is_searchable and not (has_typed_copy and column == self._state.record.value):
                operand = None if condition.is_null_test else condition.operand
                found = [match or search(raw, field, operand) for match, raw in zip(found, raws, strict=True)]
            yield found


def _column_paths(condition: Condition, state: State) -> list[list[str]]:
    """Returns the path of the typed field that a condition names, and then those that only differ in case."""
    if condition.is_on_key and not (condition.path[1:] and state.reading.formats.key_format):
        return [condition.path] if state.record.key in state.fields.names else []
    if not (condition.field and (state.reading.has_fields or condition.field[0].startswith("__"))):
        return []
    first, *rest = condition.path[condition.path[0] in ("$", DECODED.value) :]
    path = [dict(zip(DECODED, state.record, strict=True)).get(first, first), *rest]
    field = _without_positions(path, state)
    stored = [list(names) for names in dict(field_names(state.fields))]
    # These types have fields that are not columns.
    is_inside = any(covers(each, ".".join(field)) for each in field_paths(state.fields, of_types=("variant", "map")))
    similar = [each for each in stored if each != field and ".".join(each).casefold() == ".".join(path).casefold()]
    return [path, *similar] if field in stored or is_inside else similar


def _without_positions(path: list[str], state: State) -> list[str]:
    """A number is a position inside a list, and otherwise the name of a field."""
    lists = field_paths(state.fields, of_types=("array",))
    field: list[str] = []
    for name in path:
        if not (name.isdecimal() and ".".join(field) in lists):
            field.append(name)
    return field


def _column_filters(condition: Condition, paths: list[list[str]], state: State) -> list[FieldFilter]:
    """Returns the condition on each path. The other paths only count in a row that lacks the first."""
    filters = []
    for path in paths:
        lacks_first = "" if path is paths[0] else f" and {Condition(paths[0], '=', 'null', is_quoted=False)}"
        filters += [FieldFilter(f"{each}{lacks_first}") for each in _as_stored(condition._replace(path=path), state)]
    return filters


def _as_stored(condition: Condition, state: State) -> list[Condition]:
    """Converts the operand to each form in which the filter may see it: bytes as Base64, and hashes."""
    rules = state.reading.rules
    path = ".".join(_without_positions(condition.path, state))
    is_hashed = rules.hashes(path)
    if is_hashed and path not in field_paths(state.fields):
        raise MisuseError(f"`{path}` is inside a hashed value", hint="compare the whole value")
    has_bytes = path != DECODED.key and path in field_paths(state.fields, of_types=("binary",))
    if condition.is_null_test or not (is_hashed or has_bytes):
        return [condition]
    if condition.operator not in _EQUAL:
        raise MisuseError(f"`{path}` {'is hashed' if is_hashed else 'has bytes'}, so only `=` and `!=` can compare it")
    value = condition.operand.encode()
    if has_bytes:
        return [condition._replace(operand=b64encode(value).decode(), is_quoted=True)]
    if not condition.is_quoted and _OTHER_SPELLING.fullmatch(condition.operand):
        usual = condition.operand.lower().partition(".")[0]
        raise MisuseError(f"`{path}` is hashed", hint=f"write `{usual}`, or put a text in quotes")
    # A key can be a JSON string, and is then hashed with its quotes.
    values = [value, b'"%s"' % value] if path == DECODED.key else [value]
    secret = given_secret(rules.fingerprint)
    return [condition._replace(operand=digest(secret, each), is_quoted=True) for each in values]


def _as_bytes(batch: pa.RecordBatch, column: str | None) -> _Texts:
    """Returns text and bytes as they are, and other values as JSON."""
    if column is None:
        return [None] * len(batch)
    if batch[column].type in (pa.string(), pa.binary()):
        return batch[column].cast(pa.binary()).to_pylist()  # type: ignore[no-any-return]
    return TableRows(batch).json_texts(column)
