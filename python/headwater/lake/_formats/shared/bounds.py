"""The minimum and the maximum of the columns of a new file, for the metadata of Iceberg and Delta."""

from __future__ import annotations

from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

from headwater.lake._tables.files import NewFile


class Bounds(NamedTuple):
    """Dates and times are integers."""

    low: Any
    high: Any
    null_count: int


def footer_bounds(file: NewFile, schema: pa.Schema) -> dict[str, Bounds]:
    """Returns the bounds of the integer, date and timestamp columns, without reading any rows."""
    footer = pq.read_metadata(file.local)
    found = {}
    for index, column in enumerate(footer.schema):
        if column.path != column.name:
            continue
        type = schema.field(column.name).type
        groups = [footer.row_group(group).column(index).statistics for group in range(footer.num_row_groups)]
        is_ordered = pa.types.is_integer(type) or pa.types.is_temporal(type)
        if is_ordered and groups and all(group is not None and group.has_min_max for group in groups):
            low = min(group.min_raw for group in groups)
            high = max(group.max_raw for group in groups)
            found[column.name] = Bounds(low, high, sum(group.null_count for group in groups))
    return found
