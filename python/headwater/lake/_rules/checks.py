"""Stops a commit whose columns or options could reveal a dropped or hashed field. It looks at no field's values.

A column that may be a copy of such a field needs a rule of its own, which can be `keep`.
"""

from __future__ import annotations

from headwater._headwater import FieldFilter
from headwater._process.extras import require
from headwater._sources.names import ACTION, DECODED, KEY_ERRORS, VALUE_ERRORS
from headwater.errors import MisuseError
from headwater.lake._messages import listed
from headwater.lake._rules.names import ARGUMENTS, CHOICE, RAW_COLUMNS, rule_error
from headwater.lake._state.rules import Rules, field_paths, filtered_field
from headwater.lake._state.state import State
from headwater.lake._tables.stored_rows import count_bad_rows
from headwater.lake._tables.table import Table


def check_columns(table: Table, after: State) -> None:
    """Raises a `MisuseError` unless the rules apply to all that a table would store in the state `after`."""
    if not after.reading.rules:
        return
    require("pyarrow", "lake")
    from headwater.lake._rules.guesses import check_no_similar_names

    _check_applicable(after)
    if table.state and not table.state.is_provisional:
        _check_no_stored_field_is_hashed(table.state, after.reading.rules)
        _check_no_stored_bad_rows(table, table.state)
    _check_no_raw_columns(after)
    _check_filter(after)
    _check_key_and_headers(after)
    check_no_similar_names(after)


def _check_applicable(state: State) -> None:
    if not state.is_provisional and not state.reading.has_fields:
        hint = "name their `value_format`, limit the rules to other topics with `TOPIC:`, or `exclude` this one"
        raise rule_error("`drop` and `hash` need values with fields, but these have none", hint)
    key = [DECODED.key] if state.is_current_state else []
    identity = [DECODED.partition, DECODED.offset, DECODED.timestamp, ACTION, *key]
    if needed := [name for name in identity if state.reading.rules.removes_part_of(name)]:
        raise rule_error(f"`drop` and `hash` do not apply to `{needed[0]}`", None)
    if dropped := [name for name in state.partitioning.sources if state.reading.rules.drops(name)]:
        raise MisuseError(
            f"the table is partitioned by `{dropped[0]}`, so it cannot drop that column",
            hint="export to a new table without this column in `partition_by`",
            arguments={"partition_by": None},
        )


def _check_no_stored_bad_rows(table: Table, stored: State) -> None:
    """A table with rules has no raw columns, and these have the only copy of a bad row's values."""
    raw = [name for name in (VALUE_ERRORS[1], KEY_ERRORS[1]) if name in stored.fields.names]
    if raw and (count := sum(count_bad_rows(table, file, stored) for file in table.files())):
        conditions = " or ".join(f"`{name} != null`" for name in raw)
        raise MisuseError(
            f"`drop` and `hash` need a table without `{'` and `'.join(raw)}`, but it has bad rows that would then "
            f"lose their records' values for good: {count:,}",
            hint="first repair them in an export with `retype=True` and other types in `value_schema`, or remove them "
            f"with `headwater lake erase` and {conditions}",
            arguments=ARGUMENTS | {"retype": None, "value_schema": None},
        )


def _check_no_raw_columns(state: State) -> None:
    if raw := [f"`{name}`" for name in RAW_COLUMNS if name in state.fields.names]:
        hint = "leave these out of `columns`, and omit `original_values`; if they are stored, add them to `drop`"
        raise rule_error(f"the table would still have the dropped or hashed fields in {listed(raw)}", hint)


def _check_no_stored_field_is_hashed(stored: State, rules: Rules) -> None:
    """A column must not mix values and hashes."""
    was_hashed = stored.reading.rules.hashes
    if paths := [path for path in filter(rules.hashes, field_paths(stored.fields)) if not was_hashed(path)]:
        raise rule_error(f"the table already has `{min(paths)}` without a hash", "`drop` it, or export to a new table")


def _check_filter(state: State) -> None:
    """A table stores the text of its filter, so that must not have a value of a dropped or hashed field."""
    from headwater.lake._rules.guesses import is_similar_name

    rules = state.reading.rules
    for names, _, operand, _ in FieldFilter(state.reading.rows.filter).conditions if state.reading.rows.filter else ():
        path = ".".join(filtered_field(names))
        # A filter names the fields of a change event with their envelope, so `after.email` is the column `email`.
        is_similar = any(is_similar_name(name, rules) for name in names) and not rules.keeps(path)
        is_private = not path or is_similar or rules.removes(path) or rules.removes_part_of(path)
        if is_private and operand not in ("null", "true", "false"):
            raise rule_error(
                f"the table would store its `filter`, which has a value of `{'.'.join(names)}`",
                "filter by a field that is neither dropped nor hashed; a stored filter needs a new table",
            )


def _check_key_and_headers(state: State) -> None:
    """These often have a field in another encoding, which no comparison finds. Naming one in `columns` also counts."""
    rules = state.reading.rules
    unnamed = {*state.fields.names} - {*(state.reading.columns.chosen or ())}
    hints = {DECODED.key: CHOICE, DECODED.headers: "add it to `drop`, or to `keep` if the table may store it"}
    if state.is_current_state:
        hints[DECODED.key] = "the current state needs it as it is, so add it to `keep`, or export the records instead"
    for name, hint in hints.items():
        if name in unnamed and not rules.applies_to(name):
            raise rule_error(f"`{name}` may repeat a dropped or hashed field", hint)
