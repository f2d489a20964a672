"""Keeps the records that cannot be decoded out of a table, and hands them to a function instead."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from headwater.errors import MisuseError
from headwater.lake._source import ERROR_COLUMNS, Source, batches
from headwater.lake._table import State


class BadRecord(NamedTuple):
    """A record as it is in the topic, and the reason why it cannot be decoded."""

    topic: str
    partition: int
    offset: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]
    error: str


OnBadRecords = Callable[[list[BadRecord]], object]


def read_good(
    source: Source, before: State, ends: dict[int, int], receive: OnBadRecords
) -> tuple[Iterator[pa.RecordBatch], State]:
    """Works like `Source.read`, but without the bad rows and the columns that report them."""
    columns = set(before.options.get("columns", ("partition", "offset")))
    if not columns >= {"partition", "offset"} or columns & set(ERROR_COLUMNS):
        reports = ", ".join(ERROR_COLUMNS)
        raise MisuseError(f"to set bad records aside, select the columns partition and offset, and none of {reports}")
    records, state = source.read(replace(before, options=before.options | {"bad_rows": "column"}), ends)
    kept = (field for field in state.schema if field.name not in ERROR_COLUMNS or field in before.schema)
    good = (_divert(rows, source, state, receive) for rows in batches(records))
    return filter(len, good), replace(state, schema=pa.schema(kept), options=before.options)


def _divert(rows: pa.RecordBatch, source: Source, state: State, receive: OnBadRecords) -> pa.RecordBatch:
    """Returns the good rows. The bad ones are read again, because a row lacks the bytes that could be decoded."""
    reasons = [rows[name] for name in ("value_error", "key_error") if name in rows.schema.names]
    if all(column.null_count == len(rows) for column in reasons):
        return rows
    errors = pc.coalesce(*reasons)
    bad: dict[int, dict[int, str]] = {}
    for row in rows.select(["partition", "offset"]).append_column("error", errors).drop_null().to_pylist():
        bad.setdefault(row["partition"], {})[row["offset"]] = row["error"]
    for partition, by_offset in bad.items():
        for batch in batches(source.undecoded(state, partition, range(min(by_offset), max(by_offset) + 1))):
            found = batch.filter(pc.is_in(batch["offset"], pa.array(list(by_offset)))).to_pylist()
            for row in found:
                row["headers"] = [(header["key"], header["value"]) for header in row["headers"] or ()]
            if found:
                receive([BadRecord(state.topic, partition, **row, error=by_offset[row["offset"]]) for row in found])
    return rows.filter(errors.is_null())
