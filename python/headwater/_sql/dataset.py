"""A scan as a pyarrow dataset, through which DuckDB passes on the columns and conditions of a query.

A pyarrow expression cannot be taken apart. Instead we ask pyarrow whether it would skip a file with a given range of
offsets or times, and whether the expression works without given columns.
"""

from __future__ import annotations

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
from headwater._sql.tables import Table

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

    @property
    def schema(self) -> pa.Schema:
        """Opens the topic. DuckDB asks for this only if the statement uses it."""
        with self._keeping_failure():
            self._interruption.watch()
            return pa.schema(self.table.columns)

    @contextmanager
    def _keeping_failure(self) -> Iterator[None]:
        try:
            yield
        except (Exception, KeyboardInterrupt) as error:
            self.failure = error
            raise

    def scanner(self, columns: list[str] | None = None, filter: ds.Expression | None = None) -> Any:
        schema = self.schema if columns is None else pa.schema(map(self.schema.field, columns))
        return SimpleNamespace(
            to_reader=lambda: pa.RecordBatchReader.from_batches(schema, self._batches(schema.names, filter))
        )

    def _batches(self, columns: list[str], condition: ds.Expression | None) -> Iterator[pa.RecordBatch]:
        with self._keeping_failure():
            source, needed, where = self.table.source, columns, ALL
            if condition is not None:
                compared = _compared(condition, [], list(self.schema))
                needed = [*columns, *(field.name for field in compared)]
                # DuckDB's times have microseconds, and pyarrow skips nothing if it has to cast the column.
                record = source.record
                fields = [each.with_type(MICROSECONDS) if each.name == record.timestamp else each for each in compared]
                where = where_of(
                    partial(_may_match, condition, pa.schema(fields)), record, source.columns, source.pin()
                )
            in_sql = dict(zip(source.columns, self.schema, strict=True))
            in_source = {field.name: name for name, field in in_sql.items()}
            needed = [in_source[name] for name in needed]
            self.selections.append(where)
            if self.table.is_sample and set(fields_of_values := source.value_fields).isdisjoint(needed):
                # Only decoding finds a field that the sample lacks, whose name DuckDB may have bound to something else.
                needed = [*needed, *fields_of_values[:1]]
            part = source.narrow(list(dict.fromkeys(needed)), where)
            for batch in map(pa.record_batch, self._read(part)):
                rows = _renamed(batch, in_sql) if self.table.renamings else batch
                if condition is None:
                    yield rows.select(columns)
                else:
                    yield from _filtered(pa.table(rows), condition).select(columns).to_batches()

    def _read(self, part: Source) -> Iterator[Any]:
        self._interruption.watch()
        for batch in part.batches():
            yield batch
            # DuckDB may ask for the next batch from another thread.
            self._interruption.watch()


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
