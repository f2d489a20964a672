"""Gives a table other types, from its own files. `exports/retyping.rs` in `headwater-arrow` converts the rows.

The new files, the new types and the same offsets are one commit, so a kill leaves the old table or the new one.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from headwater._headwater import Migration, Retyping, TableColumns, TableRows
from headwater._runtime.waits import waiting
from headwater.errors import MisuseError
from headwater.lake._messages import listed, log
from headwater.lake._records.bad_records import warn_about_bad_rows
from headwater.lake._records.column_warnings import warn_about_mixed_meanings, warn_about_new_columns
from headwater.lake._records.encoded_types import check_encoded_types
from headwater.lake._records.evolution import adopt_fields, changed_types, hidden_columns
from headwater.lake._records.inference import ERROR_COLUMNS, RecordTypes, next_records, types_of, with_ordering_columns
from headwater.lake._records.plans import Plans
from headwater.lake._rules.schema import columns_after_rules
from headwater.lake._state.coverage import Flaw
from headwater.lake._state.rules import covers
from headwater.lake._state.state import State
from headwater.lake._stores.store import SLOW_SECONDS
from headwater.lake._tables.commit import committing
from headwater.lake._tables.file_writer import Encoding
from headwater.lake._tables.files import DataFile
from headwater.lake._tables.folders import check_levels
from headwater.lake._tables.stored_rows import Readers, count_bad, count_bad_rows
from headwater.lake._tables.table import Table

_TEXT_OR_JSON = ("string", "variant")
_NEITHER_NUMBER_NOR_TIME = (*_TEXT_OR_JSON, "boolean", "binary", "struct", "array", "map")


def retype(table: Table, plans: Plans, state: State, ends: dict[int, int], encoding: Encoding) -> None:
    """Commits the types that hold the rows of a table, and the records from the offsets of `state` up to `ends`."""
    if not state.reading.is_decoded:
        raise MisuseError(
            f"`retype` changes the types of fields, but the table `{table.name}` has bytes",
            hint="export to a new table with `value_format`",
            arguments={"retype": None, "value_format": None},
        )
    if table.state and table.state.reading.rules != state.reading.rules:
        raise MisuseError("`retype` cannot add rules", hint="add them in another export", arguments={"retype": None})
    files = sorted(table.files(), key=lambda file: (state.folder_path(file.folder), file.path))
    bad_files = [file for file in files if count_bad_rows(table, file, state)]
    # Another exporter may have passed the ends.
    ends = {partition: max(ends[partition], offset) for partition, offset in state.offsets.items()}
    converter = _plan(table, plans, state, ends, bad_files)
    check_levels(converter.after, is_new=False)
    warn_about_new_columns(table.state, state, converter.after)

    rewritten = files if converter.changes_all_rows else [file for file in bad_files if converter.repairs(table, file)]
    stored = _commit(table, converter, rewritten, encoding, keeps_bad_files=not set(bad_files) <= set(rewritten))
    _report(state, stored, len(rewritten))


class _Converter:
    """Converts rows from the types of one state to those of another. Hashed columns stay as they are."""

    def __init__(self, before: State, after: State, retyping: Retyping) -> None:
        self.before = before
        self.after = after
        self._retyping = retyping
        # The next records can bring a new version of their schema.
        self._migration = Migration(before.schema.inference, after.schema.inference)
        self._hashed = _hashed_columns(before)

    @property
    def changes_all_rows(self) -> bool:
        return self.after.fields != self.before.fields or self._migration.affects(self.after.fields)

    def convert(self, rows: TableRows) -> TableRows:
        if not self._hashed:
            return self._retyping.rows(self._migration.rows(rows))
        plain = rows.convert(self.before.fields.without(self._hashed))
        return _overlaid(rows, self._retyping.rows(self._migration.rows(plain)))

    def repairs(self, table: Table, file: DataFile) -> bool:
        """Returns whether a file would have fewer bad rows."""
        with Readers(table) as readers:
            return any(count_bad(self.convert(rows)) < count_bad(rows) for rows in readers.fields(file, self.before))


def _commit(
    table: Table, converter: _Converter, files: list[DataFile], encoding: Encoding, *, keeps_bad_files: bool
) -> State:
    """Replaces `files` with their converted rows. Returns the state that the table has afterwards."""
    # The commit sets this flaw again if a converted row is still bad.
    state = replace(converter.after, coverage=converter.after.coverage.without_flaw(Flaw.BAD_ROWS))
    if keeps_bad_files:
        state = state.with_flaw(Flaw.BAD_ROWS)
    if not files and state == table.state:
        return state
    with committing(table, state, encoding) as commit:
        commit.remove(files)
        batches = (rows for file in files for rows in commit.readers.fields(file, converter.before))
        commit.append(map(converter.convert, batches))
    return commit.state_to_store()


def _report(before: State, after: State, file_count: int) -> None:
    types = [f"`{'.'.join(path)}` from {old} to {new}" for path, old, new in changed_types(before.fields, after.fields)]
    log.info("changed types: %s; files rewritten: %d", listed(types) or "none", file_count)
    if Flaw.BAD_ROWS in after.coverage.flaws:
        problem = "the table still has bad rows, and `__value_error` or `__key_error` has their reasons"
        hint = "if a value does not fit its column, repeat this with another type in `value_schema`, such as `string`"
        if before.is_current_state:
            hint += "; a row with a bad key needs a new table"
        warn_about_bad_rows(problem, after.schema.inference, hint)


def _plan(table: Table, plans: Plans, state: State, ends: dict[int, int], bad_files: list[DataFile]) -> _Converter:
    """Finds the types that hold the rows of a table, its bad records and its next ones."""
    infer = partial(_infer, table, plans, state, ends, bad_files)
    protected = _protected_columns(state)
    found, retyping = infer(protected=protected)
    # Numbers and times only become text if the user chooses that type. Protect those that would, until none is left.
    while as_text := _becoming_text(state.fields, retyping.columns) - {*protected}:
        protected += sorted(as_text)
        found, retyping = infer(protected=protected)
    after = adopt_fields(state, table.schema, found, _stored_fields(state, retyping.columns))
    warn_about_mixed_meanings(state, after, found)
    changed = {path[0] for path, _, _ in changed_types(state.fields, after.fields)}
    fixed = tuple(name for name in state.schema.fixed_columns if name not in changed)
    return _Converter(state, replace(after, schema=replace(after.schema, fixed_columns=fixed)), retyping)


def _becoming_text(old: TableColumns, new: TableColumns) -> set[str]:
    """Returns the fields whose numbers or times become text or JSON. A list or a map stands for the fields in it."""
    before = old.types()
    after = new.types()

    def new_type(path: tuple[str, ...]) -> str | None:
        """Follows an old path through the new types, in which a struct may have become text or a map."""
        found: tuple[str, ...] = ()
        for at, name in enumerate(path):
            if after.get(found) in _TEXT_OR_JSON:
                break
            is_key = after.get(found) == "map" and before[path[:at]] == "struct"
            found += ("entries", "value") if is_key else (name,)
        return after.get(found)

    def outermost(path: tuple[str, ...]) -> str:
        """Cuts a path at its first list or map."""
        return next(".".join(path[:end]) for end in range(1, len(path) + 1) if before[path[:end]] != "struct")

    numbers_and_times = [path for path, type in before.items() if type not in _NEITHER_NUMBER_NOR_TIME]
    return {outermost(path) for path in numbers_and_times if new_type(path) in _TEXT_OR_JSON}


def _protected_columns(state: State) -> list[str]:
    """Returns the columns that only widen as in any export, unless the user chooses their type.

    With another type, a source of folders might no longer suit a folder, and a fixed column would round its numbers. A
    converted key, such as "1.5" from `1.50`, might differ from the key of its next change.
    """
    key = [state.record.key] if state.is_current_state else []
    return [*state.partitioning.sources, *state.schema.fixed_columns, *key, *_hashed_columns(state)]


def _infer(
    table: Table, plans: Plans, state: State, ends: dict[int, int], bad_files: list[DataFile], *, protected: list[str]
) -> tuple[RecordTypes, Retyping]:
    """Continues the table's inference with its bad rows and its next records."""
    records = next_records(plans, state, ends)
    records = records.for_table(state.schema.inference, state.fields, protected, state.fixed_fields)
    record_columns = [*ERROR_COLUMNS, state.record.headers]
    inferring = waiting("the inference of the columns, which reads all bad rows", after=6 * SLOW_SECONDS)
    with inferring, Readers(table) as readers:
        bad_rows = (rows for file in bad_files for rows in readers.fields(file, state, record_columns))
        records = with_ordering_columns(records.with_bad_rows(bad_rows), state)
        found = types_of(records, state)
        check_encoded_types(plans, state, ends, found.inference)
    hashed = _hashed_columns(state)
    hidden = [*hidden_columns(state, found), *hashed]
    return found, records.retyping(state.fields.without(hashed), hidden, state.is_current_state)


def _stored_fields(state: State, retyped: TableColumns) -> TableColumns:
    """Applies the table's rules to the retyped fields, and puts its hashed columns back among them."""
    fields = columns_after_rules(retyped, state.reading.rules, state.fields)
    if not _hashed_columns(state):
        return fields
    from headwater.lake._rules.masking import no_rows

    return _overlaid(no_rows(state.fields), no_rows(fields)).columns


def _overlaid(rows: TableRows, changed: TableRows) -> TableRows:
    """Returns `rows` with the columns of `changed`, which replace those of the same name."""
    # Only hashed columns need pyarrow.
    import pyarrow as pa

    batches = [pa.record_batch(rows), pa.record_batch(changed)]
    fields = {field.name: field for batch in batches for field in batch.schema}
    arrays = {name: batch[name] for batch in batches for name in batch.column_names}
    return TableRows(pa.record_batch(list(arrays.values()), schema=pa.schema(list(fields.values()))))


def _hashed_columns(state: State) -> list[str]:
    """Returns the columns that have a hash at any level. They stay as they are, whatever type its value has."""
    hashed = state.reading.rules.hashed
    return [name for name in state.fields.names if any(covers(rule, name) or covers(name, rule) for rule in hashed)]
