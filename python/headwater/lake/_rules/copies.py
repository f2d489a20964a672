"""Stops a commit if a field without a rule has the values of a dropped or hashed field.

One distinctive value makes a field a copy, anywhere in a text of the same record; see `contained.py`. Small numbers,
dates and common words are often equal by chance, so they only count if they are whole values, and most of many.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import TableRows
from headwater._sources.names import DECODED
from headwater.lake._rules.checks import rule_error
from headwater.lake._rules.contained import (
    LENGTH_MIN,
    MARK,
    PREFIX_BYTES,
    SEPARATOR,
    ValueIndex,
    is_distinctive,
    may_contain,
)
from headwater.lake._rules.fields import Field, walk
from headwater.lake._rules.hashes import as_bytes, has_one_spelling
from headwater.lake._state.rules import ADDRESS, field_names, field_paths
from headwater.lake._state.state import State

# A field of short values, such as ids, is a copy if this many distinct ones are repeated, and over two thirds of all.
_VALUES_MIN = 10


def check_no_copies(rows: TableRows, state: State) -> None:
    """Raises a `MisuseError` that asks for a rule for such a field."""
    rules = state.reading.rules
    fields = list(walk(pa.record_batch(rows)))
    # An offset can equal an id, and `checks.py` asks about the key and the headers.
    stored = field_paths(state.fields) - {*DECODED}
    unruled = [field for field in fields if field.path in stored and not rules.applies_to(field.path)]
    private = _comparable([field for field in fields if rules.removes(field.path)])
    searched = [_where(field, _may_be_distinctive(field.values)) for field in private]
    # Before the other errors, which would quote such a name.
    _check_names(searched, state)
    # An email address needs no comparison, so it is also found in another record.
    has_mail_rule = any("mail" in rule.casefold() for rule in rules.paths)
    if has_mail_rule and (with_address := next(filter(_has_address, unruled), None)):
        raise rule_error(f"the records also have email addresses in `{with_address.path}`")
    map_keys = [field.entries()[0] for field in unruled if pa.types.is_map(field.values.type)]
    others = _comparable(unruled + map_keys)
    for path in chain(_containing(searched, others), _mostly_equal(private, others)):
        raise rule_error(f"`{path}` repeats a dropped or hashed field of its record")


def _check_names(private: list[Field], state: State) -> None:
    """A JSON key becomes the name of a field, so it must not have a removed value either."""
    paths = [names for names, _ in field_names(state.fields) if is_distinctive(names[-1].encode())]
    paths = [names for names in paths if not state.reading.rules.applies_to(".".join(names))]
    if not paths:
        return
    values = ValueIndex(value for field in private for value in field.values.unique().to_pylist())
    for names in paths:
        if values.is_any_in(names[-1].encode()):
            problem = "has a JSON key that repeats a dropped or hashed field"
            if parent := ".".join(names[:-1]):
                raise rule_error(f"`{parent}` {problem}")
            raise rule_error(f"a record {problem}", "export to a new table with the other fields in `columns`")


def _has_address(field: Field) -> bool:
    texts = field.texts
    if texts is None:
        return False
    # Searching for the `@` first is much faster.
    return bool(pc.match_substring_regex(texts.filter(pc.match_substring(texts, "@")), ADDRESS.pattern).true_count)


def _comparable(fields: list[Field]) -> list[Field]:
    """Spells the values as bytes, so that `17` equals `"17"`. Leaves out nulls, and types that cannot be hashed."""
    spelled = []
    for field in fields:
        path, values, rows = field
        if isinstance(values, pa.ExtensionArray) and field.texts:
            values = pc.utf8_trim(field.texts, '"')
        if has_one_spelling(values.type) and values.null_count < len(values):
            spelled.append(Field(path, as_bytes(values.drop_null()), rows.filter(values.is_valid())))
    return spelled


def _where(field: Field, mask: pa.Array) -> Field:
    return Field(field.path, field.values.filter(mask), field.rows.filter(mask))


def _may_be_distinctive(values: pa.Array) -> pa.Array:
    return pc.and_(pc.greater_equal(pc.binary_length(values), LENGTH_MIN), pc.match_substring_regex(values, MARK))


def _containing(removed: list[Field], others: list[Field]) -> Iterator[str]:
    """Yields the paths of the fields in which a text has a distinctive value that is removed from its record."""
    if not (others and any(len(field.values) for field in removed)):
        return
    others = [_where(field, pc.greater_equal(pc.binary_length(field.values), PREFIX_BYTES)) for field in others]
    kept = _by_row(others)
    texts_by_row = dict(zip(kept.rows, kept.joined, strict=True))
    rows, joined, lists = _by_row(removed)
    for at, row in enumerate(rows):
        texts = texts_by_row.get(row, b"")
        if may_contain(texts, joined[at]) and (index := ValueIndex(lists[at].as_py())).is_any_in(texts):
            for field in others:
                if any(map(index.is_any_in, field.values.filter(pc.equal(field.rows, row)).to_pylist())):
                    yield field.path


class _ByRow(NamedTuple):
    """The rows that have values, with the values of each: joined with `SEPARATOR`, and as a list."""

    rows: list[int]
    joined: list[bytes]
    lists: pa.ChunkedArray


def _by_row(fields: list[Field]) -> _ByRow:
    table = pa.concat_tables(pa.table({"row": field.rows, "value": field.values}) for field in fields)
    grouped = table.group_by("row", use_threads=False).aggregate([("value", "list")])
    lists = grouped["value_list"]
    return _ByRow(grouped["row"].to_pylist(), pc.binary_join(lists, pa.scalar(SEPARATOR)).to_pylist(), lists)


def _mostly_equal(removed: list[Field], others: list[Field]) -> Iterator[str]:
    """Yields the paths of the fields whose values mostly equal removed ones. Each value costs one lookup."""
    if not (removed and others):
        return
    private = pa.chunked_array([field.values for field in removed]).unique()

    def pairs(fields: list[Field]) -> pa.ChunkedArray:
        """Encodes row and value as one integer: with 10 private values, row 3 with the value at index 7 is 37."""
        rows = pa.chunked_array([field.rows for field in fields])
        codes = pc.index_in(pa.chunked_array([field.values for field in fields]), private)
        return pc.add(pc.multiply(rows, len(private)), codes)

    candidates = pairs(others)
    if candidates.null_count == len(candidates):
        return
    is_repeated = pc.is_in(candidates, pairs(removed).combine_chunks()).combine_chunks()
    start = 0
    for path, values, _ in others:
        if _is_copy(values, is_repeated.slice(start, len(values))):
            yield path
        start += len(values)


def _is_copy(values: pa.Array, is_repeated: pa.BooleanArray) -> bool:
    repeated = values.filter(is_repeated).unique()
    return len(repeated) >= _VALUES_MIN and len(repeated) > 2 * len(values.filter(pc.invert(is_repeated)).unique())
