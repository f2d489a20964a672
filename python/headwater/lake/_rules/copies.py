"""Stops a commit if a field without a rule has the values of a dropped or hashed field.

A value is *repeated* if a removed field of the same record has it too. Small numbers, dates and common words are often
repeated by chance, so a field only counts as a copy if one repeated value is distinctive, or most of many are repeated.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import TableRows
from headwater._sources.names import DECODED
from headwater.lake._rules.checks import rule_error
from headwater.lake._rules.fields import Field, walk
from headwater.lake._rules.hashes import as_bytes, has_one_spelling
from headwater.lake._state.rules import ADDRESS, field_names, field_paths
from headwater.lake._state.state import State

# At least 7 characters with a digit, a space or an `@`, and no date. It fits phone numbers, full names and long ids.
_DISTINCTIVE = re.compile(rb"(?!\d{4}-\d\d-\d\d)(?=.*[\d @]).{7}", re.DOTALL)
# Round numbers, such as 1250000, have fewer different characters.
_CHARACTERS_MIN = 5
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
    # Before the other errors, which would quote such a name.
    _check_names(private, state)
    # An email address needs no comparison, so it is also found in another record, or inside a text.
    has_mail_rule = any("mail" in rule.casefold() for rule in rules.paths)
    if has_mail_rule and (with_address := next(filter(_has_address, unruled), None)):
        raise rule_error(f"the records also have email addresses in `{with_address.path}`")
    map_keys = [field.entries()[0] for field in unruled if pa.types.is_map(field.values.type)]
    if (path := next(_copies(private, _comparable(unruled + map_keys)), None)) is not None:
        raise rule_error(f"`{path}` repeats a dropped or hashed field of its record")


def _check_names(private: list[Field], state: State) -> None:
    """A JSON key becomes the name of a field, so it must not be a removed value either."""
    for names, _ in field_names(state.fields):
        name = names[-1].encode()
        if not _is_distinctive(name) or state.reading.rules.applies_to(".".join(names)):
            continue
        if any(pc.equal(field.values, name).true_count for field in private):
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


def _copies(removed: list[Field], others: list[Field]) -> Iterator[str]:
    """Yields the paths of the copies. Each value costs one lookup, however many fields are removed."""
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
    if len(repeated) >= _VALUES_MIN and len(repeated) > 2 * len(values.filter(pc.invert(is_repeated)).unique()):
        return True
    return any(map(_is_distinctive, repeated.to_pylist()))


def _is_distinctive(value: bytes) -> bool:
    return bool(_DISTINCTIVE.match(value)) and len(set(value)) >= _CHARACTERS_MIN
