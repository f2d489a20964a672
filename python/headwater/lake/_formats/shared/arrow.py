"""The columns of a state and the bounds of a file, as the metadata of Iceberg and Delta needs them."""

from __future__ import annotations

from collections.abc import Iterator

import pyarrow as pa
import pyarrow.parquet as pq

from headwater.lake._state.state import State
from headwater.lake._tables.files import NewFile


def table_schema(state: State) -> pa.Schema:
    """Returns the columns including those for folders. Neither format has a type for JSON text."""
    return pa.schema(state.all_columns.with_plain_types())


def bounds(file: NewFile, schema: pa.Schema) -> Iterator[tuple[pa.Field, int, int, int]]:
    """Yields the minimum, the maximum and the number of nulls of the integer, date and timestamp columns."""
    footer = pq.read_metadata(file.local)
    for index, column in enumerate(footer.schema):
        if column.path != column.name:
            continue
        field = schema.field(column.name)
        groups = [footer.row_group(group).column(index).statistics for group in range(footer.num_row_groups)]
        is_ordered = pa.types.is_integer(field.type) or pa.types.is_temporal(field.type)
        if is_ordered and groups and all(group is not None and group.has_min_max for group in groups):
            low = min(group.min_raw for group in groups)
            high = max(group.max_raw for group in groups)
            yield field, low, high, sum(group.null_count for group in groups)
