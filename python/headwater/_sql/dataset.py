"""A scan as a pyarrow dataset, through which DuckDB passes on the columns and conditions of a query.

A pyarrow expression cannot be taken apart. Instead we ask pyarrow whether it would skip a file with a given range of
offsets or times, and whether the expression works without given columns.
"""

from __future__ import annotations

import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from types import SimpleNamespace
from typing import Any

import pyarrow as pa
import pyarrow.dataset as ds
from pyarrow import acero
from pyarrow.fs import LocalFileSystem

from headwater._scan.pushdown import ALL, Where, where_of
from headwater._scan.source import Source
from headwater._sql.interruption import Interruption
from headwater._sql.outline import Outline
from headwater._sql.tables import Table
from headwater._sql.views import COUNTED

MICROSECONDS = pa.timestamp("us", "UTC")


class ScanDataset(ds.Dataset):  # type: ignore[misc]
    """Has only the members that DuckDB uses.

    Attributes:
        selections: the records that the query has asked for.
        failure: why a read has failed. DuckDB only passes on its text.
    """

    def __init__(self, table: Table, interruption: Interruption) -> None:
        self.table, self._interruption = table, interruption
        self.selections: list[Where] = []
        self.failure: BaseException | None = None
        # The parts that were read to their end.
        self._finished: list[Source] = []
        # The columns that have lost nanoseconds.
        self._cut: set[str] = set()

    def confirms_schema(self, outline: Outline) -> bool:
        """Returns whether the schema is known to fit all records that the answer of a query depends on."""
        if not self.table.is_sample:
            return True
        source = self.table.source
        if _extent(source) in map(_extent, self._finished):
            return True
        fields = source.value_fields
        return (
            len(self.selections) == 1
            and bool(self._finished or outline.only_lists_rows)
            and outline.skips_by_metadata(self.table.view.name, fields, set(source.columns).difference(fields))
        )

    @property
    def schema(self) -> pa.Schema:
        """Opens the topic. DuckDB asks for this only if the statement uses it."""
        with self._keeping_failure():
            self._interruption.watch()
            return pa.schema([(COUNTED, pa.null()), *map(_as_in_duckdb, pa.schema(self.table.columns))])

    @contextmanager
    def _keeping_failure(self) -> Iterator[None]:
        try:
            yield
        except (Exception, KeyboardInterrupt) as error:
            self.failure = error
            raise

    def scanner(self, columns: list[str] | None = None, filter: ds.Expression | None = None) -> Any:
        schema = self.schema if columns is None else pa.schema(map(self.schema.field, columns))

        def batches() -> Iterator[pa.RecordBatch]:
            for rows in self._batches([name for name in schema.names if name != COUNTED], filter):
                yield rows.append_column(COUNTED, pa.nulls(len(rows))).select(schema.names)

        return SimpleNamespace(to_reader=lambda: pa.RecordBatchReader.from_batches(schema, batches()))

    def _batches(self, columns: list[str], condition: ds.Expression | None) -> Iterator[pa.RecordBatch]:
        with self._keeping_failure():
            source, needed, where = self.table.source, columns, ALL
            visible = list(self.schema)[1:]
            if condition is not None:
                compared = _compared(condition, [], visible)
                needed = [*columns, *(field.name for field in compared)]
                # DuckDB's times have microseconds, and pyarrow skips nothing if it has to cast the column.
                record = source.record
                fields = [each.with_type(MICROSECONDS) if each.name == record.timestamp else each for each in compared]
                where = where_of(
                    partial(_may_match, condition, pa.schema(fields)), record, source.columns, source.pin()
                )
            in_sql = dict(zip(source.columns, visible, strict=True))
            in_source = {field.name: name for name, field in in_sql.items()}
            needed = [in_source[name] for name in needed]
            self.selections.append(where)
            if self.table.is_sample and set(fields_of_values := source.value_fields).isdisjoint(needed):
                # Decoding one field checks all of them against the sample.
                needed = [*needed, *fields_of_values[:1]]
            part = source.narrow(list(dict.fromkeys(needed)), where)
            for batch in self._read(part):
                rows = _renamed(batch, in_sql) if self.table.renamings else batch
                if condition is None:
                    yield rows.select(columns)
                else:
                    yield from _filtered(pa.table(rows), condition).select(columns).to_batches()

    def _read(self, part: Source) -> Iterator[Any]:
        self._interruption.watch()
        schema = pa.schema(map(_as_in_duckdb, pa.schema(part)))
        for batch in map(pa.record_batch, part.batches()):
            yield (
                batch if batch.schema == schema else pa.record_batch([*map(self._cast, batch.columns, schema)], schema)
            )
            # DuckDB may ask for the next batch from another thread.
            self._interruption.watch()
        self._finished.append(part)

    def _cast(self, column: pa.Array, field: pa.Field) -> pa.Array:
        """Returns the column with the type that it has in DuckDB, and warns if that drops digits."""
        try:
            return column.cast(field.type, safe=field.name not in self._cut)
        except pa.ArrowInvalid:
            self._cut.add(field.name)
        message = f"in SQL, times with a zone have microseconds, so `{field.name}` loses its nanoseconds"
        warnings.warn(message, RuntimeWarning, stacklevel=1)
        return column.cast(field.type, safe=False)


def _extent(source: Source) -> tuple[object, ...]:
    return {at: (first, end) for at, (first, end) in source.plan.ranges.items() if first < end}, source.plan.times


def _as_in_duckdb(field: pa.Field) -> pa.Field:
    """DuckDB cuts times with a zone to microseconds, so the conditions that it passes on must see the same values."""
    if pa.types.is_struct(field.type):
        return field.with_type(pa.struct(map(_as_in_duckdb, field.type)))
    if pa.types.is_map(field.type):
        return field.with_type(pa.map_(field.type.key_field, _as_in_duckdb(field.type.item_field)))
    if pa.types.is_list(field.type):
        return field.with_type(pa.list_(_as_in_duckdb(field.type.value_field)))
    return field.with_type(MICROSECONDS) if field.type == pa.timestamp("ns", "UTC") else field


def _renamed(rows: pa.RecordBatch, fields: dict[str, pa.Field]) -> pa.RecordBatch:
    """Gives each column and its nested fields the names that `fields` has for it."""
    columns = {fields[name].name: rows[name].view(fields[name].type) for name in rows.schema.names}
    return pa.record_batch(columns) if columns else rows


def _filtered(rows: pa.Table, condition: ds.Expression) -> pa.Table:
    # A dataset's scanner would add columns such as `__filename`, which conflict with fields of the same name.
    source = acero.Declaration("table_source", acero.TableSourceNodeOptions(rows))
    return acero.Declaration("filter", acero.FilterNodeOptions(condition), [source]).to_table(use_threads=False)


def _compared(condition: ds.Expression, others: list[pa.Field], candidates: list[pa.Field]) -> list[pa.Field]:
    """Returns the candidates that a condition uses."""
    try:
        ds.InMemoryDataset([], pa.schema(others)).scanner(filter=condition)
    except pa.ArrowInvalid:
        if len(candidates) <= 1:
            return candidates
        left, right = candidates[: len(candidates) // 2], candidates[len(candidates) // 2 :]
        return _compared(condition, others + right, left) + _compared(condition, others + left, right)
    return []


def _may_match(condition: ds.Expression, schema: pa.Schema, column: str, low: int | None, high: int | None) -> bool:
    if column not in schema.names:
        return True
    value = (high if low is None else low) or 0
    field, limit = (
        ds.field(column),
        pa.scalar(value * (1000 if schema.field(column).type == MICROSECONDS else 1), schema.field(column).type),
    )
    promise = field == limit if low == high else field <= limit if low is None else field >= limit
    # The file is never opened.
    files = ds.FileSystemDataset.from_paths(["records"], schema, ds.IpcFileFormat(), LocalFileSystem(), [promise])
    return bool(list(files.get_fragments(condition)))
