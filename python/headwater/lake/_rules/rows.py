"""Checks that the rules can be applied to rows. A record is bad if a value has no hash, or a JSON key is private."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import TableColumns, TableRows
from headwater._sources.names import DECODED, VALUE_ERRORS
from headwater.errors import CorruptRecordError
from headwater.lake._rules.fields import walk
from headwater.lake._rules.guesses import NearbyRows, check_no_copies, in_large_batches, rows_with_private_key
from headwater.lake._rules.hashes import hashed_fields, spelled
from headwater.lake._rules.names import ARGUMENTS, new_addresses, rule_error, unreachable_error
from headwater.lake._state.rules import Rules, field_paths
from headwater.lake._state.state import State
from headwater.lake._tables.stored_rows import Readers
from headwater.lake._tables.table import Table


def checked_rows(
    rows: TableRows, state: State, nearby: NearbyRows, without_bad: Callable[[TableRows], TableRows] | None = None
) -> TableRows:
    """Returns the new rows that may be masked. A bad record is an error, unless `without_bad` takes it out."""
    batch = pa.record_batch(rows)
    reasons = _reasons(batch, state)
    if without_bad:
        rows = without_bad(_with_errors(batch, reasons) if reasons else rows)
        batch = pa.record_batch(rows)
    elif reasons:
        row = min(reasons)
        place = f"{state.topic}-{batch[DECODED.partition][row]}: the record at offset {batch[DECODED.offset][row]}"
        hint = "`dead_letters` sends such records to a topic; otherwise add the field to `drop`"
        raise CorruptRecordError(f"{place} is bad: {reasons[row]}", hint=hint, arguments=ARGUMENTS)
    if rows:
        _check_reachable(batch, state.reading.rules)
        check_no_copies(batch, state, nearby)
    return rows


def check_stored_rows(table: Table, before: State, after: State) -> None:
    """Raises a `MisuseError` if the stored rows would keep a value that a new rule removes."""
    with Readers(table) as readers:
        for batch in in_large_batches(rows for file in table.files() for rows in readers.fields(file, before)):
            _check_reachable(batch, after.reading.rules)
            check_no_copies(batch, after)
            if reasons := _reasons(batch, after):
                raise rule_error(f"in a stored row, {reasons[min(reasons)]}", "add that field to `drop` or to `keep`")


def _check_reachable(batch: pa.RecordBatch, rules: Rules) -> None:
    """Stops if a rule names a field inside a value without columns. The type of an empty field is only a guess."""
    opaque = field_paths(TableColumns(batch.schema), of_types=("string", "binary", "variant", "map"))
    entered = {path for path in opaque if rules.removes_part_of(path) and not rules.removes(path)}
    for path, values, _ in walk(batch) if entered else ():
        if path in entered and any(values.to_pylist()):
            raise unreachable_error(path)


def _with_errors(batch: pa.RecordBatch, reasons: dict[int, str]) -> TableRows:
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
    for field in walk(batch, skips_inside=lambda path: rules.removes(path) or path in addresses):
        path, values, rows = field
        if path in hashed:
            has_no_hash = pc.and_(values.is_valid(), spelled(values, is_list=hashed[path]).is_null())
            yield rows.filter(has_no_hash), _no_hash(path, values.type, is_list=hashed[path])
        elif path in addresses:
            yield rows.filter(values.is_valid()), _private_key(".".join(addresses[path][:-1]))
        elif not rules.applies_to(path):
            yield rows_with_private_key(field, rules), _private_key(path)


def _no_hash(path: str, type: pa.DataType, *, is_list: bool) -> str:
    if pa.types.is_timestamp(type.value_type if pa.types.is_list(type) else type):
        # The same instant has many spellings, and the parsed value no longer shows which one the record had.
        return f"cannot hash `{path}`, which is read as a time; declare JSON text as `string` in `value_schema`"
    kinds = f"{'a list of ' if is_list else ''}text, integers, booleans, dates or bytes"
    return f"cannot hash `{path}`, which must have {kinds}"


def _private_key(path: str) -> str:
    place = f"`{path}`, which is not in `keep`," if path else "it"
    return f"{place} has a key that is an email address, or the name of a dropped or hashed field"
