"""Finds the records to which the rules cannot be applied. Each is a bad record, like one that cannot be decoded.

That is a record with a value that has no hash, or with a *private key*: a key of an object that is an email address, or
that has the name of a dropped or hashed field inside a map or JSON text, where no rule reaches it.
"""

from __future__ import annotations

from collections.abc import Iterator

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import TableColumns, TableRows
from headwater._sources.names import DECODED, VALUE_ERRORS
from headwater.errors import CorruptRecordError
from headwater.lake._rules.fields import Field, walk
from headwater.lake._rules.hashes import hashed_fields
from headwater.lake._rules.names import ADDRESS, ARGUMENTS, new_addresses, rule_error, similar_names
from headwater.lake._state.state import State


def check_no_bad_rows(rows: TableRows, state: State) -> None:
    """Raises a `CorruptRecordError` for the first such record."""
    batch = pa.record_batch(rows)
    if reasons := _reasons(batch, state):
        row = min(reasons)
        place = f"{state.topic}-{batch[DECODED.partition][row]}: the record at offset {batch[DECODED.offset][row]}"
        hint = "`dead_letters` sends such records to a topic; otherwise add the field to `drop`"
        raise CorruptRecordError(f"{place} is bad: {reasons[row]}", hint=hint, arguments=ARGUMENTS)


def check_no_stored_keys(rows: TableRows, state: State) -> None:
    """Raises a `MisuseError` if rows of the table have a private key."""
    if reasons := _reasons(pa.record_batch(rows), state):
        raise rule_error(f"in a stored row, {reasons[min(reasons)]}", "add that field to `drop` or to `keep`")


def with_bad_rows_marked(rows: TableRows, state: State) -> TableRows:
    """Gives such records a reason in the error column, so that they become dead letters."""
    batch = pa.record_batch(rows)
    reasons = _reasons(batch, state)
    if not reasons:
        return rows
    errors = pa.array(map(reasons.get, range(len(batch))), pa.string())
    column = VALUE_ERRORS[0]
    if column in batch.column_names:
        errors = pc.coalesce(batch[column], errors)
        batch = batch.drop_columns([column])
    return TableRows(batch.append_column(column, errors))


def _reasons(batch: pa.RecordBatch, state: State) -> dict[int, str]:
    """Returns the reason of each bad row. It quotes neither a value nor a private key."""
    return {row: reason for rows, reason in _problems(batch, state) for row in rows.to_pylist()}


def _problems(batch: pa.RecordBatch, state: State) -> Iterator[tuple[pa.Array, str]]:
    rules = state.reading.rules
    found = TableColumns(batch.schema)
    hashed = hashed_fields(found, rules, state.fields)
    addresses = new_addresses(rules, found, state.fields)
    private = f"(?:{similar_names(rules)}|{ADDRESS.pattern})"
    for field in walk(batch, skips_inside=lambda path: rules.removes(path) or path in addresses):
        path, values, rows = field
        if path in hashed:
            yield rows.filter(hashed[path].is_unhashable(values)), hashed[path].problem
        elif path in addresses:
            yield rows.filter(values.is_valid()), _private_key(".".join(addresses[path][:-1]))
        elif not rules.applies_to(path):
            yield _rows_with_key(field, private), _private_key(path)


def _private_key(path: str) -> str:
    place = f"`{path}`, which is not in `keep`," if path else "it"
    return f"{place} has a key that is an email address, or the name of a dropped or hashed field"


def _rows_with_key(field: Field, key_pattern: str) -> pa.Array:
    """Finds a key in a map, or in text that has JSON."""
    if pa.types.is_map(field.values.type):
        field, _ = field.entries()
        pattern = f"^{key_pattern}$"
    else:
        # Matches `"email":`, `'email':`, and `\"email\":` in JSON that is nested in a string.
        pattern = rf"""["']{key_pattern}\\*["']\s*:"""
    texts = field.texts
    return field.rows.filter(pc.match_substring_regex(texts, pattern)) if texts else field.rows[:0]
