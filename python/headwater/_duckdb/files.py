"""Lets DuckDB read the local files of an exported table, so that it can skip files and row groups by itself.

DuckDB gets the list of committed files, and never a pattern, which would also match those of a later commit. It gets
the values of folders from that list too, because it would guess the meaning of a folder named `007` or `NULL`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping

import duckdb

from headwater._duckdb.script import quoted
from headwater._sources.names import ACTION, IS_TOMBSTONE, TOMBSTONE
from headwater.lake._readers.local_files import LocalFile, LocalFiles
from headwater.lake._readers.selection import EARLIEST, LONG_MAX, NO_END, Bound

# DuckDB's column with the position of a row's file in the list.
_FILE_INDEX = "file_index"


def can_read(stored: LocalFiles, columns: Iterable[str]) -> bool:
    """Returns whether DuckDB would find these files and columns under their names."""
    paths = [str(file.path) for file in stored.files]
    # DuckDB takes such a path for a pattern.
    if any(re.search(r"[*?\[]", path) or not path.isprintable() for path in paths):
        return False
    return all(name.lower() not in ("", _FILE_INDEX) for name in columns)


def has_access(connection: duckdb.DuckDBPyConnection, stored: LocalFiles) -> bool:
    """Returns False if a statement has taken away DuckDB's access to these files."""
    # The error would end our own transaction.
    with connection.cursor() as cursor:
        try:
            cursor.execute(f"FROM glob({_text(str(stored.files[0].path))})")
        except duckdb.PermissionException:
            return False
    return True


def select(stored: LocalFiles, types: Mapping[str, str]) -> str:
    """Returns the query for the rows of the files. `types` has its columns, with their types in SQL."""
    record = stored.selection.record
    bounds = {record.partition: "INTEGER", record.offset: "BIGINT", record.timestamp: "TIMESTAMPTZ"}
    needed = {name: bounds[name] for name in stored.selection.columns} | dict(types)
    if stored.derives_tombstones and TOMBSTONE in types:
        needed[ACTION] = "VARCHAR"
    # The folder for null does not tell the values of its files, which can also have empty text.
    groups: dict[frozenset[str], list[LocalFile]] = {}
    for file in stored.files:
        groups.setdefault(frozenset(needed.keys() & file.partition_values), []).append(file)
    rows = " UNION ALL ".join(_read(stored, files, needed) for files in groups.values())
    conditions = " AND ".join(_conditions(stored)) or "true"
    return f"SELECT {', '.join(map(quoted, types))} FROM ({rows}) WHERE {conditions}"


def _read(stored: LocalFiles, files: list[LocalFile], types: Mapping[str, str]) -> str:
    """Returns the query for all rows of files that have `partition_values` for the same of these columns."""
    record = stored.selection.record

    def column(name: str) -> str:
        if name in files[0].partition_values:
            values = _list(str(file.partition_values[name]) for file in files)
            return f"CAST({values} AS {types[name]}[])[{_FILE_INDEX}::BIGINT + 1]"
        if name == record.topic:
            return _text(stored.topic)
        if name == record.headers:
            return f"coalesce({quoted(name)}, [])"
        if name == TOMBSTONE and stored.derives_tombstones:
            return f"coalesce({column(ACTION)} = {_text(IS_TOMBSTONE)}, false)"
        if "STRUCT(" in types[name]:
            # DuckDB 2.0 reads a single field of a struct by its position, which is wrong if a file lacks some fields.
            # This expression makes it read the whole struct, whose fields it finds by name.
            return f"CASE WHEN {quoted(name)} IS NOT NULL THEN {quoted(name)} END"
        return quoted(name)

    # With a schema, DuckDB need not open every file to learn which columns it lacks.
    schema = ", ".join(
        f"{_text(name)}: {{name: {_text(name)}, type: {_text(type)}, default_value: NULL}}"
        for name, type in types.items()
    )
    arguments = [
        _list(str(file.path) for file in files),
        f"schema = MAP {{{schema}}}",
        "hive_partitioning = false",
        # The statistics that other programs write for floats leave out NaN.
        "can_have_nan = true",
        f"explicit_cardinality = {sum(file.rows for file in files)}",
    ]
    columns = ", ".join(f"{column(name)} AS {quoted(name)}" for name in types)
    return f"SELECT {columns} FROM read_parquet({', '.join(arguments)})"


def _conditions(stored: LocalFiles) -> Iterator[str]:
    """Yields the equivalent of `Selection.apply`."""
    selection = stored.selection
    partition = quoted(selection.record.partition)
    offset = quoted(selection.record.offset)
    timestamp = quoted(selection.record.timestamp)

    def offset_of(bound: Bound) -> str:
        if not bound.by_partition:
            return f"{bound.default:d}"
        cases = " ".join(f"WHEN {number:d} THEN {value:d}" for number, value in bound.by_partition.items())
        return f"CASE {partition} {cases} ELSE {bound.default:d} END"

    if selection.partitions is not None:
        yield f"{partition} IN [{', '.join(f'{number:d}' for number in selection.partitions)}]"
    if selection.start != EARLIEST:
        yield f"{offset} >= {offset_of(selection.start)}"
    if selection.end != NO_END:
        yield f"{offset} < {offset_of(selection.end)}"
    # A table has null for a time that is too late for microseconds.
    microseconds = f"coalesce(epoch_us({timestamp}), {LONG_MAX - 1})"
    start_ms, end_ms = selection.times_ms
    if start_ms is not None:
        yield f"{microseconds} >= {selection.microseconds.start}"
    if end_ms is not None:
        yield f"{microseconds} < {selection.microseconds.stop}"


def _text(value: str) -> str:
    literal = "'" + value.replace("'", "''") + "'"
    return literal.replace("\0", "' || chr(0) || '")


def _list(values: Iterable[str]) -> str:
    return f"[{', '.join(map(_text, values))}]"
