"""Gives a table other types, from its own files. `exports/retyping.rs` in `headwater-arrow` converts the rows.

The new files, the new types and the same offsets are one commit, so a kill leaves the old table or the new one.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from contextlib import closing
from dataclasses import replace
from itertools import chain

from headwater._headwater import Migration, TableRows
from headwater._runtime.waits import sleep
from headwater._sources.names import KEY_ERRORS, VALUE_ERRORS
from headwater.errors import MisuseError
from headwater.lake._commits.evolution import plan_retyping
from headwater.lake._commits.feed import Feed
from headwater.lake._commits.kinds import kind_of
from headwater.lake._state.state import Flaw, State
from headwater.lake._tables.columns import changed_types, check_new_columns, warn_about_bad_rows
from headwater.lake._tables.data_files import Encoding, committing, read_listed
from headwater.lake._tables.table import DataFile, Table, listed, log


def retype(table: Table, feed: Feed, state: State, ends: dict[int, int], encoding: Encoding) -> None:
    """Commits the types that hold the rows of a table, and the records from the offsets of `state` up to `ends`."""
    if not state.reading.is_decoded:
        raise MisuseError(
            f"`retype` changes the types of fields, but the table `{table.name}` has bytes",
            hint="export to a new table with `value_format`",
            arguments={"retype": None, "value_format": None},
        )
    files = sorted(table.files(), key=lambda file: (state.folder_path(file.folder), file.path))
    bad_files = [file for file in files if _has_bad_rows(table, file, state)]
    record_columns = [*KEY_ERRORS, *VALUE_ERRORS, state.record.headers]

    def records() -> Iterator[TableRows]:
        return chain.from_iterable(_read(table, file, state, record_columns) for file in bad_files)

    kind = kind_of(state)
    # Another exporter may have passed the ends.
    ends = {at: max(ends[at], offset) for at, offset in state.offsets.items()}
    after, retyping = plan_retyping(feed, table, state, ends, records)

    # The next records can bring a new version of their schema.
    migration = Migration(state.schema.inference, after.schema.inference)
    changed = changed_types(state.fields, after.fields)
    changed_columns = {path[0] for path, _, _ in changed}
    fixed = tuple(name for name in state.schema.fixed_columns if name not in changed_columns)
    after = after.with_schema(fixed_columns=fixed)
    check_new_columns(table.state, state, after)

    def converted(file: DataFile) -> Iterator[tuple[TableRows, TableRows]]:
        # Otherwise the traceback of an error would keep the file open, and Windows would not let a retry delete it.
        with closing(_read(table, file, state)) as batches:
            for rows in batches:
                yield rows, retyping.rows(migration.rows(rows))

    def repairs_rows(file: DataFile) -> bool:
        return any(new.count_bad() < old.count_bad() for old, new in converted(file))

    def new_rows() -> Generator[TableRows]:
        for file in files:
            for _, rows in converted(file):
                yield rows

    if after.fields == state.fields and not migration.affects(after.fields):
        files = [file for file in bad_files if repairs_rows(file)]
    after = replace(after, flaws=after.flaws - {Flaw.BAD_ROWS})
    if not set(bad_files) <= set(files):
        after = after.with_flaw(Flaw.BAD_ROWS)
    if files or after != table.state:
        with committing(table, after, encoding, replaces_files=kind.replaces_files) as commit:
            commit.removed += files
            with closing(new_rows()) as batches:
                commit.append(batches)
        after = commit.state_to_store()

    types = [f"`{'.'.join(path)}` from {old} to {new}" for path, old, new in changed]
    log.info("changed types: %s; files rewritten: %d", listed(types) or "none", len(files))
    if Flaw.BAD_ROWS in after.flaws:
        problem = "the table still has bad rows, and `__value_error` or `__key_error` has their reasons"
        hint = "if a value does not fit its column, repeat this with another type in `value_schema`, such as `string`"
        if kind.has_keys:
            hint += "; a row with a bad key needs a new table"
        warn_about_bad_rows(problem, after.schema.inference, hint)


def _has_bad_rows(table: Table, file: DataFile, state: State) -> bool:
    errors = [name for name in (KEY_ERRORS[0], VALUE_ERRORS[0]) if name in state.fields.names]
    return bool(errors) and any(rows.count_bad() for rows in _read(table, file, state, errors))


def _read(table: Table, file: DataFile, state: State, names: list[str] | None = None) -> Generator[TableRows]:
    """Yields the rows of a file with the names and types of `state.fields`, or with some of these."""
    fields = state.fields
    if names is not None:
        fields = fields.without([name for name in fields.names if name not in names])
    for rows in read_listed(table, file, state.schema.columns_of(fields), state):
        sleep(0)
        yield rows.renamed(fields)
