"""Finds out from the rows of a table how far it reaches back."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

import pyarrow as pa

from headwater.lake._errors import FileChangedError
from headwater.lake._readers.pinned_files import read_pinned
from headwater.lake._state.state import Flaw, State
from headwater.lake._tables.data_files import read
from headwater.lake._tables.table import DataFile, Table


def lowest_values(
    table: Table,
    state: State,
    files: Sequence[DataFile],
    column: str,
    low_enough: dict[int, int],
    *,
    open_newest: Callable[[], Table],
) -> dict[int, int] | None:
    """Returns the lowest offset or timestamp of each partition with rows; None if the rows cannot show it.

    The search ends early when the partitions of `low_enough` have reached these values, usually in the first file.
    """
    partition = state.record.partition
    if Flaw.DELETED_ROWS in state.flaws or not {partition, column} <= {*state.columns.names}:
        return None
    columns = state.columns.without([name for name in state.columns.names if name not in (partition, column)])

    def read_file(version: Table, file: DataFile, positions: range) -> Iterator[pa.RecordBatch]:
        return map(pa.record_batch, read(version, file, columns, state, state, positions=positions))

    lowest: dict[int, int] = {}
    batches = read_pinned(table, files, table.order_id, read_file, open_newest)
    while any(at not in lowest or lowest[at] > limit for at, limit in low_enough.items()):
        try:
            rows = next(batches, None)
        except FileChangedError:
            return None
        if rows is None:
            break
        values = pa.table({"at": rows[partition], "value": rows[column].cast(pa.int64())}).drop_null()
        for found in values.group_by("at").aggregate([("value", "min")]).to_pylist():
            lowest[found["at"]] = min(found["value_min"], lowest.get(found["at"], found["value_min"]))
    return lowest
