"""Reports records of different types that a DataFrame without the column `__type` cannot tell apart.

Tasks know nothing of each other, so each compares its records with the same reference: the type that inference has
found or, if the user has chosen the fields, the first type in the topic.
"""

from __future__ import annotations

from functools import lru_cache

import pyarrow as pa

from pyspark_headwater.cluster import plan_of
from pyspark_headwater.errors import SourceError, warn
from pyspark_headwater.options import ReadOptions
from pyspark_headwater.schema import Layout


def check_record_types(batch: pa.RecordBatch, topic: str, layout: Layout, read: ReadOptions) -> None:
    """Raises a `SourceError` for a type that inferred columns do not cover. With chosen fields, only warns."""
    types = _types(batch)
    if layout.only_type and (others := types - {layout.only_type}):
        raise SourceError(
            f"a record has the type `{min(others)}`, but the columns were inferred for `{layout.only_type}`",
            hint="call `load()` again, or set `includeColumns=__type` to tell the types apart",
        )
    seen = _seen(layout.plan_id, topic)
    if layout.only_type or not types or len(seen) > 1:
        return
    if not seen:
        seen |= _first_types(topic, read)
    seen |= types
    if len(seen) > 1:
        warn(
            f"`{topic}` has records of the types `{min(seen)}` and `{max(seen)}`",
            hint="to tell them apart, set `includeColumns=__type`, or add `__type string` to `.schema(…)`",
        )


@lru_cache(maxsize=1024)
def _seen(_plan_id: object, _topic: str) -> set[str]:
    """Returns a set that outlives the task, so that a worker looks up the first type and warns only once."""
    return set()


def _first_types(topic: str, read: ReadOptions) -> set[str]:
    options = {"columns": ["__type"], "bad_rows": "column", **read.decoding.arguments(read.value_format)}
    batches = plan_of(topic, read, batch_size=1000, **options).batches()
    for batch in batches:
        if types := _types(batch):
            return types
    return set()


def _types(batch: pa.RecordBatch) -> set[str]:
    return set(batch.column("__type").unique().drop_null().to_pylist())
