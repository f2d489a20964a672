"""Reports the records that do not fit the inferred columns of a stream, which continues after them."""

from __future__ import annotations

import math
import time
from dataclasses import dataclass
from functools import lru_cache

import pyarrow as pa
import pyarrow.compute as pc

from pyspark_headwater.errors import warn
from pyspark_headwater.schema import Layout

#: The shortest time between two warnings of a worker about one part of the records of a topic.
WARNING_SECONDS = 60


@dataclass
class _Reported:
    at: float = -math.inf
    #: The bad records that the worker has read since the query started.
    count: int = 0


@lru_cache(maxsize=1024)
def _reported(_plan_id: object, _topic: str, _part: str) -> _Reported:
    return _Reported()


def warn_of_bad_rows(batch: pa.RecordBatch, topic: str, layout: Layout) -> None:
    """Warns of the first bad key and the first bad value in a batch of `headwater.scan`."""
    for part in ("key", "value"):
        if f"__{part}_error" not in batch.schema.names:
            continue
        errors = batch.column(f"__{part}_error")
        reported = _reported(layout.plan_id, topic, part)
        reported.count += len(errors) - errors.null_count
        if errors.null_count == len(errors) or time.monotonic() < reported.at + WARNING_SECONDS:
            continue
        reported.at = time.monotonic()
        row = pc.index(errors.is_valid(), True).as_py()
        partition, offset = batch.column("__partition")[row], batch.column("__offset")[row]
        warn(
            f"{topic}-{partition}: the {part} at offset {offset} does not fit the inferred columns, so its row has "
            f"nulls: {errors[row]} (such {part}s in this worker so far: {reported.count})",
            hint=f"set the types in {part}Schema, keep these {part}s in `__{part}_raw` with `badRows=column`, or stop "
            "at them with `badRows=fail`",
        )
