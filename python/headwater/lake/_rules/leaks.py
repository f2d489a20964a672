"""Keeps a dropped or hashed field from reaching its table by another way. Needs pyarrow.

The rule: whatever may be such a field in another place is only stored if the user has named it in `keep`. That is the
key, the headers, anything with a *private name* (that of a rule's field in any case, or an email address), and, if a
rule is about email, any text with an address.

A column is a question for the user, so it stops the commit. A private name inside a value only makes its record bad.

Values are never compared with each other, because a short one equals another by chance, and a copy may be encoded.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import FieldFilter, TableColumns, TableRows
from headwater._sources.names import ACTION, DECODED, KEY_ERRORS, VALUE_ERRORS
from headwater.errors import CorruptRecordError, MisuseError
from headwater.lake._messages import listed
from headwater.lake._rules.hashes import spelled, unhashable
from headwater.lake._rules.masking import hashed_lists, masked
from headwater.lake._state.rules import ADDRESS, Rules, field_names, field_paths, filtered_field
from headwater.lake._state.state import State

_RAW_COLUMNS = (DECODED.value, "__key_bytes", *VALUE_ERRORS, *KEY_ERRORS)
_ARGUMENTS = dict.fromkeys(
    ["drop", "hash", "keep", "filter", "columns", "original_values", "value_format", "exclude", "dead_letters"]
)
_CHOICE = "add it to `drop` or `hash`, or to `keep` if the table may store it"


def check_columns(stored: State | None, after: State) -> None:
    """Raises a `MisuseError` unless the rules apply to all that a table would store in the state `after`."""
    rules = after.reading.rules
    names = after.fields.names
    if after.reading.has_had_rows and not after.reading.has_fields:
        hint = "name their `value_format`, limit the rules to other topics with `TOPIC:`, or `exclude` this one"
        raise _error("`drop` and `hash` need values with fields, but these have none", hint)
    if raw := [f"`{name}`" for name in _RAW_COLUMNS if name in names]:
        hint = "leave these out of `columns`, and omit `original_values`; if they are stored, add them to `drop`"
        raise _error(f"the table would still have the dropped or hashed fields in {listed(raw)}", hint)
    identity = [DECODED.partition, DECODED.offset, DECODED.timestamp, ACTION, *([DECODED.key] * after.has_keys)]
    if needed := [name for name in identity if rules.reach_into(name)]:
        raise _error(f"`drop` and `hash` do not apply to `{needed[0]}`")
    if stored and stored.reading.has_had_rows:
        clear = [path for path in field_paths(stored.fields) if not stored.reading.rules.hashes(path)]
        if clear := list(filter(rules.hashes, clear)):
            hint = "`drop` it, or export to a new table"
            raise _error(f"the table already has `{min(clear)}` without a hash", hint)
    _check_filter(after)
    _check_copies(after)


def _check_copies(state: State) -> None:
    rules = state.reading.rules
    unnamed = {*state.fields.names} - {*(state.reading.columns or ())}
    hints = {DECODED.key: _CHOICE, DECODED.headers: "add it to `drop`, or to `keep` if the table may store it"}
    if state.has_keys:
        hints[DECODED.key] = "the current state needs it as it is, so add it to `keep`, or export the records instead"
    for name, hint in hints.items():
        if name in unnamed and not (rules.reach_into(name) or rules.keeps(name)):
            raise _error(f"`{name}` may repeat a dropped or hashed field", hint)
    similar = re.compile(_names_of_fields(rules))
    for parts, _ in field_names(state.fields):
        path = ".".join(parts)
        if similar.fullmatch(parts[-1]) and not (rules.decide(path) or rules.reach_into(path)):
            raise _error(f"the records also have `{path}`, whose name is that of a dropped or hashed field", _CHOICE)


def _check_filter(state: State) -> None:
    """A table stores the text of its filter."""
    rules = state.reading.rules
    similar = re.compile(_names_of_fields(rules))
    for names, _, operand, _ in FieldFilter(state.reading.filter).conditions if state.reading.filter else ():
        path = ".".join(filtered_field(names))
        # A filter tests a change event as it is, so `after.email` can be the column `email`.
        is_similar = any(map(similar.fullmatch, names)) and not rules.keeps(path)
        is_private = not path or is_similar or rules.drops(path) or rules.hashes(path) or rules.reach_into(path)
        if is_private and operand not in ("null", "true", "false"):
            raise _error(
                f"the table would store its `filter`, which has a value of `{'.'.join(names)}`",
                "filter by a field that is neither dropped nor hashed; a stored filter needs a new table",
            )


def _error(problem: str, hint: str | None = None) -> MisuseError:
    return MisuseError(problem, hint=hint, arguments=_ARGUMENTS)


def _names_of_fields(rules: Rules) -> str:
    """Returns a pattern with which `user.email` also finds `Email` and `e-mail`. It suits both Python and Arrow."""
    names = {rule.rpartition(".")[2] for rule in rules.paths}
    letters = [filter(str.isalnum, name) for name in sorted(names) if not name.startswith("__")]
    # Without such rules, this matches nothing.
    return "(?i:" + ("|".join("[-_ ]?".join(each) for each in letters) or r"[^\s\S]") + ")"


def safely_masked(rows: TableRows, state: State) -> TableRows:
    """Returns good rows as their table stores them."""
    _check_no_addresses(rows, state)
    return masked(rows, state.reading.rules, state.fields)


def with_leaks_marked(rows: TableRows, state: State, *, has_dead_letters: bool) -> TableRows:
    """Makes a bad row of each record that the rules cannot be applied to. Without dead letters, that is an error."""
    batch = pa.record_batch(rows)
    reasons: list[str | None] = [None] * len(batch)
    for positions, reason in _leaks(batch, state):
        for row in positions.to_pylist():
            reasons[row] = reason
    first = next((row for row, reason in enumerate(reasons) if reason), None)
    if first is None:
        return rows
    if not has_dead_letters:
        place = f"{state.topic}-{batch[DECODED.partition][first]}: the record at offset {batch[DECODED.offset][first]}"
        hint = "`dead_letters` sends such records to a topic; otherwise add the field to `drop`"
        raise CorruptRecordError(f"{place} is bad: {reasons[first]}", hint=hint, arguments=_ARGUMENTS)
    errors = pa.array(reasons, pa.string())
    column = VALUE_ERRORS[0]
    if column in batch.column_names:
        errors = pc.coalesce(batch[column], errors)
        batch = batch.drop_columns([column])
    return TableRows(batch.append_column(column, errors))


class _Field(NamedTuple):
    path: str
    values: pa.Array
    # The row of each value.
    rows: pa.Array


def _leaks(batch: pa.RecordBatch, state: State) -> Iterator[tuple[pa.Array, str]]:
    """Yields the positions of bad rows with their reason, which has neither a value nor a private name."""
    rules = state.reading.rules
    found = TableColumns(batch.schema)
    lists = hashed_lists(found, rules, state.fields)
    addresses = rules.new_addresses(found, state.fields)
    private = f"(?:{_names_of_fields(rules)}|{ADDRESS.pattern})"
    for field in _walk(batch, skips_inside=lambda path: rules.drops(path) or rules.hashes(path) or path in addresses):
        path, values, rows = field
        if rules.hashes(path):
            is_bad = pc.and_(values.is_valid(), spelled(values, is_list=path in lists).is_null())
            yield rows.filter(is_bad), unhashable(path, is_list=path in lists)
        elif path in addresses:
            yield rows.filter(values.is_valid()), _private_key(".".join(addresses[path][:-1]))
        # If a rule needs columns here, `masked` stops, because good records are affected too.
        elif not (rules.decide(path) or rules.reach_into(path)):
            yield _rows_with_key(field, private), _private_key(path)


def _private_key(path: str) -> str:
    place = f"`{path}`, which is not in `keep`," if path else "it"
    return f"{place} has a key that is an email address, or the name of a dropped or hashed field"


def _check_no_addresses(rows: TableRows, state: State) -> None:
    """Finds a dropped or hashed email address that a producer has moved or copied to a field of another name."""
    rules = state.reading.rules
    if not any("mail" in rule.casefold() for rule in rules.paths):
        return
    stored = field_paths(state.fields)
    for path, values, _ in _walk(pa.record_batch(rows), skips_inside=rules.decide):
        texts = _as_text(values) if path in stored and not (rules.decide(path) or rules.reach_into(path)) else None
        # The first test is much faster.
        if texts and pc.match_substring_regex(texts.filter(pc.match_substring(texts, "@")), ADDRESS.pattern).true_count:
            raise _error(f"the records also have email addresses in `{path}`", _CHOICE)


def fields_with_values(rows: TableRows) -> set[str]:
    return {path for path, values, _ in _walk(pa.record_batch(rows)) if values.null_count < len(values)}


def _walk(batch: pa.RecordBatch, skips_inside: Callable[[str], bool] = lambda _: False) -> Iterator[_Field]:
    """Yields the fields of all levels. Raw columns are left out, because a table with rules does not store them."""
    rows = pa.array(range(len(batch)), pa.int64())
    waiting = [_Field(name, batch[name], rows) for name in batch.column_names if name not in _RAW_COLUMNS]
    while waiting:
        field = waiting.pop()
        yield field
        if not skips_inside(field.path):
            waiting += _inside(field)


def _inside(field: _Field) -> list[_Field]:
    path, values, rows = field
    if pa.types.is_struct(values.type):
        members = zip(values.type, values.flatten(), strict=True)
        return [_Field(f"{path}.{member.name}", array, rows) for member, array in members]
    if pa.types.is_map(values.type):
        entries = _entries(field)
        return [entries._replace(values=entries.values.flatten()[1])]
    if pa.types.is_nested(values.type):
        return [_Field(path, values.flatten(), rows.take(pc.list_parent_indices(values)))]
    return []


def _entries(field: _Field) -> _Field:
    type = field.values.type
    lists = field.values.cast(pa.list_(pa.struct([type.key_field, type.item_field])))
    return _inside(field._replace(values=lists))[0]


def _rows_with_key(field: _Field, pattern: str) -> pa.Array:
    """Finds a key in a map, or in text that has JSON."""
    _, values, rows = field
    if pa.types.is_map(values.type):
        _, entries, rows = _entries(field)
        values = entries.flatten()[0]
        pattern = f"^{pattern}$"
    else:
        pattern = rf"""["']{pattern}\\*["']\s*:"""
    texts = _as_text(values)
    return rows.filter(pc.match_substring_regex(texts, pattern)) if texts else rows[:0]


def _as_text(values: pa.Array) -> pa.Array | None:
    texts = values.storage if isinstance(values, pa.ExtensionArray) else values
    return texts if texts.type in (pa.string(), pa.large_string()) else None
