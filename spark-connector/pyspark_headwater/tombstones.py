"""Stops a typed read at a tombstone that its DataFrame lacks the columns for.

The columns are fixed at `load()`, and a tombstone can come at any time. Without `__tombstone`, it would look like a
value whose fields are null. Without `__key`, a copy of it would delete nothing. But `__key` is no default for given
types, because `dropna()` would then drop all rows without a key.
"""

from __future__ import annotations

import pyarrow as pa
import pyarrow.compute as pc

from pyspark_headwater.errors import SourceError
from pyspark_headwater.schema import Layout, Tombstones

_FILTER = '`.where("not __tombstone")`'


def check_tombstones(batch: pa.RecordBatch, topic: str, layout: Layout) -> None:
    """Raises a `SourceError` for the first tombstone of a scanned batch that the DataFrame cannot show."""
    if layout.tombstones is Tombstones.ALL:
        return
    rejected = batch.column("__tombstone")
    if not rejected.true_count:
        return
    if layout.tombstones is Tombstones.KEYLESS:
        rejected = pc.and_(rejected, pc.is_valid(batch.column("__key")))
    row = pc.index(rejected, True).as_py()
    if row < 0:
        return
    if layout.has_own_schema:
        hint = (
            "to keep tombstones, add `__key binary, __tombstone boolean` to the schema; to skip them, add "
            f"`__tombstone boolean` and {_FILTER}"
        )
    else:
        hint = (
            "to keep tombstones, set `includeColumns=__key,__tombstone`; to skip them, set "
            f"`includeColumns=__tombstone` and add {_FILTER}"
        )
    lacks = "its key" if layout.tombstones is Tombstones.KEYLESS else "the column that shows it"
    place = f"{topic}-{batch.column('__partition')[row]}"
    raise SourceError(
        f"{place} has a tombstone at offset {batch.column('__offset')[row]}, and the query leaves out {lacks}",
        hint=hint,
    )
