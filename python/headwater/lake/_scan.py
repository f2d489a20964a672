"""History and tail as one table: the files of one version of a table, and the log from the offsets of that version."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import pyarrow as pa

from headwater.errors import MisuseError, StorageError
from headwater.lake._columns import convert
from headwater.lake._files import read
from headwater.lake._formats import Location, open_existing
from headwater.lake._source import OnDataLoss, Source, batches
from headwater.lake._table import State, Table


class UnionScan:
    """An Arrow stream from `lake.scan`, for `pyarrow.table`, `polars.DataFrame`, `duckdb` and others.

    Reading it again returns the same rows; create a new scan to see newer records.

    Attributes:
        columns: the names of the columns.
        table_offsets: the offset of each partition at which the table ends and the log takes over.
        end_offsets: the offset at which each partition ends.
    """

    def __init__(self, table: Table, state: State, source: Source, columns: Sequence[str] | None) -> None:
        self._table, self._files = table, sorted(table.files(), key=lambda file: file.path)
        self._tail, whole = source.read(*source.compare(state))
        self.columns: list[str] = whole.schema.names if columns is None else list(columns)
        self.table_offsets: dict[int, int] = state.offsets
        self.end_offsets: dict[int, int] = whole.offsets
        for name in self.columns:
            if name not in whole.schema.names:
                raise MisuseError(f"unknown column `{name}`; available columns: {', '.join(whole.schema.names)}")
        self._schema = pa.schema(whole.schema.field(name) for name in self.columns)

    def _batches(self) -> Iterator[pa.RecordBatch]:
        for file in self._files:
            try:
                yield from read(self._table, file, self._schema)
            except FileNotFoundError:
                raise StorageError(f"`{file.path}` was merged or deleted after the scan began; scan again") from None
        for batch in batches(self._tail):
            yield convert(batch, self._schema, {})

    def count(self) -> int:
        """Returns the number of records, without reading the files."""
        return sum(file.rows for file in self._files) + self._tail.count()

    def __arrow_c_stream__(self, requested_schema: object | None = None) -> object:
        return pa.RecordBatchReader.from_batches(self._schema, self._batches()).__arrow_c_stream__(requested_schema)

    def __arrow_c_schema__(self) -> object:
        return self._schema.__arrow_c_schema__()

    def __repr__(self) -> str:
        return f"UnionScan({self._table.name!r}, {self._tail!r})"


def scan(
    topic: str,
    target: Any,
    table: Location,
    *,
    catalog: Any = None,
    columns: Sequence[str] | None = None,
    on_data_loss: OnDataLoss = "fail",
    **options: Any,
) -> UnionScan:
    """Returns the rows of a table, followed by the records that it does not have yet, each exactly once.

    The records are decoded with the options that the table has stored, and may add columns or widen types. The rows of
    the table are in no particular order, and lack the column `NAME_day`. The scan changes nothing.

    Args:
        target, table, catalog: as `target`, `to` and `catalog` of `Exporter`.
        columns: the columns to return, in this order; default: all.
        on_data_loss: "warn" accepts a gap between the table and the log.
        options: arguments of `headwater.scan` that the table does not store, such as `config` and `schema_registry`.

    Raises:
        OffsetError: the log does not continue where the table ends, and `on_data_loss` is "fail".
        MisuseError: the table does not exist, or follows another topic.
    """
    return UnionScan(*open_existing(table, catalog), Source(topic, target, on_data_loss, options), columns)
