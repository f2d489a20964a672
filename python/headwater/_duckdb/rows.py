"""Hands the rows of a source to DuckDB as an Arrow stream, with names and types that SQL can use."""

from __future__ import annotations

import copy
from collections.abc import Callable, Collection, Iterator
from typing import Any

import pyarrow as pa

from headwater._dataframes.variants import converted, with_leaves
from headwater._headwater import TableColumns
from headwater._process.user_warnings import warn
from headwater._scans import shortcuts
from headwater._sources.source import Source
from headwater.lake._readers.local_files import LocalFiles


class Rows:
    """At least these `columns` of a source, in lower case; None for all. DuckDB opens a stream for each use.

    Args:
        names: the names in the statement. Optional columns of the source that are among them are added.
        watch: lets Ctrl-C end a read of the calling thread.
        failures: gets the exception of a read, of which DuckDB only passes on the text.

    Attributes:
        added: the optional columns that were added.
    """

    def __init__(
        self,
        source: Source,
        columns: Collection[str] | None,
        names: Collection[str],
        watch: Callable[[], None],
        failures: list[Any],
    ) -> None:
        self._watch = watch
        self._failures = failures
        # SQL ignores case, so fields that differ only in case get other names.
        distinct = dict(zip(source.columns, pa.schema(TableColumns(source).distinct()), strict=True))
        wanted = names if columns is None else columns
        optional = source.optional_columns if source.selection is None else ()
        self.added = [name for name in optional if name in wanted and name not in distinct]
        if columns is not None or self.added:
            kept = [name for name, field in distinct.items() if columns is None or field.name.lower() in columns]
            source = source.narrow([*kept, *self.added])
        self._source = source
        self._renamed = [distinct.get(field.name, field) for field in pa.schema(source)]
        # DuckDB cannot count the rows of a table without columns.
        fields = [with_leaves(field, _as_in_duckdb) for field in self._renamed]
        self.schema = pa.schema(fields or [("__row", pa.null())])
        # The columns that have lost nanoseconds.
        self._cut: set[str] = set()

    def local_files(self) -> LocalFiles | None:
        """Returns the files that have these rows, except for their `tail`, under the names and types of `schema`."""
        is_unchanged = not self._renamed or pa.schema(self._source) == self.schema
        return shortcuts.local_files(self._source) if is_unchanged else None

    def tail_of(self, stored: LocalFiles) -> Rows:
        """Returns the rows that a result of `local_files` lacks."""
        tail = copy.copy(self)
        tail._source = stored.tail
        return tail

    def __arrow_c_schema__(self) -> object:
        return self.schema.__arrow_c_schema__()

    def __arrow_c_stream__(self, requested_schema: object | None = None) -> object:
        self._watch()
        try:
            if pa.schema(self._source) == self.schema:
                # These batches reach DuckDB without Python.
                return self._source.__arrow_c_stream__(None, self._failures)
        except BaseException as error:
            self._failures.append(error)
            raise
        return pa.RecordBatchReader.from_batches(self.schema, self._batches()).__arrow_c_stream__()

    def _batches(self) -> Iterator[pa.RecordBatch]:
        try:
            self._watch()
            if not self._renamed:
                yield pa.record_batch([pa.nulls(self._source.count())], self.schema)
                return
            for batch in map(pa.record_batch, self._source.batches()):
                parts = zip(batch.columns, self._renamed, self.schema, strict=True)
                columns = [self._convert(column, renamed, field) for column, renamed, field in parts]
                yield pa.record_batch(columns, self.schema)
                # DuckDB may ask for the next batch from another thread.
                self._watch()
        except (Exception, KeyboardInterrupt) as error:
            self._failures.append(error)
            raise

    def _convert(self, column: pa.Array, renamed: pa.Field, field: pa.Field) -> pa.Array:
        """Returns a column with the names and the type that it has in DuckDB, and warns if it loses digits."""
        column = column if column.type == renamed.type else column.view(renamed.type)
        narrow = with_leaves(renamed, _narrow_decimal)
        if narrow != renamed:
            column = converted(pa.record_batch([column], pa.schema([renamed])), pa.schema([narrow]))[0]
        try:
            return column.cast(field.type, safe=field.name not in self._cut)
        except pa.ArrowInvalid:
            self._cut.add(field.name)
        message = f"in SQL, times with a zone have microseconds, so `{field.name}` loses its nanoseconds"
        warn(message)
        return column.cast(field.type, safe=False)


def _as_in_duckdb(field: pa.Field) -> pa.Field:
    is_too_fine = field.type == pa.timestamp("ns", "UTC")
    return field.with_type(pa.timestamp("us", "UTC")) if is_too_fine else _narrow_decimal(field)


def _narrow_decimal(field: pa.Field) -> pa.Field:
    return field.with_type(pa.float64()) if pa.types.is_decimal256(field.type) else field
