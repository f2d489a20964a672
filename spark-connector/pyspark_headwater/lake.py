"""Batch reads with the option `lake`: the exported table of each topic, followed by the records that it lacks.

The types come from the tables, and so depend on their versions. Therefore `load()` fixes the rows, like a read of a
backup, and divides them into pieces: groups of files, and the rest of each partition.
"""

from __future__ import annotations

import pickle
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pyarrow as pa
from pyspark.sql.types import BinaryType, StringType, StructField, StructType

from pyspark_headwater.cluster import open_origin
from pyspark_headwater.conversion import convert, spark_schema
from pyspark_headwater.errors import OptionError, warn, warnings_in_log, without_traceback
from pyspark_headwater.formats import METADATA_COLUMNS
from pyspark_headwater.offsets import AtOffsets, AtTime, Bound, check_partitions
from pyspark_headwater.options import LakeOptions, ReadOptions
from pyspark_headwater.pickling import SentToWorkers
from pyspark_headwater.schema import HEADERS, distinct, fixed_schema, to_headers
from pyspark_headwater.spark_version import DataSourceReader, InputPartition
from pyspark_headwater.subscription import Assigned, Pattern

#: A task reads files up to this total size, or a single larger one.
TASK_BYTES = 32 << 20
#: The columns that have another name in `headwater.scan`.
_SCAN_NAMES = {"timestampType": "timestamp_type", "__timestampType": "__timestamp_type"}
#: The columns that follow the fields of a typed read, in its order.
_AFTER_FIELDS = (
    *("__type", "__tombstone", "__key_bytes", "__value", "__action", "__schema_id"),
    *("__key", "__key_error", "__key_raw"),
    *(_SCAN_NAMES.get(name, name) for name in METADATA_COLUMNS),
    *("__headers", "__value_error", "__value_raw"),
)


@dataclass(frozen=True)
class Piece(InputPartition):
    """The rows of one task: a pickled `PinnedRows`, which only that task restores. None if there are no rows."""

    pickled: bytes | None


@dataclass(frozen=True)
class LakePlan:
    """The rows that the options have selected at `load()`."""

    #: The schema of the DataFrame.
    columns: StructType
    #: The same columns, with the names and types of `headwater.scan`.
    scanned: pa.Schema
    #: The name of the column with the headers. A field can have the other one.
    headers: str
    pieces: list[Piece]

    @classmethod
    def of(cls, read: ReadOptions, lake: LakeOptions) -> LakePlan:
        """Pins the tables and the topics."""
        from headwater._integration import common_columns

        topics = _pin_topics(read, lake)
        found = common_columns(topics)
        pieces = []
        for rows in topics:
            pieces += [Piece(pickle.dumps(piece)) for piece in rows.pieces(TASK_BYTES)]
        if read.value_format is None:
            columns = fixed_schema(headers=read.include_headers)
            scanned = pa.schema(found.field(_SCAN_NAMES.get(name, name)) for name in columns.names)
            return cls(columns, scanned, "headers", pieces)
        scanned = pa.schema(sorted(found, key=_rank))
        columns = StructType([_typed_column(column, read) for column in spark_schema(distinct(scanned))])
        return cls(columns, scanned, "__headers", pieces)


class LakeReader(SentToWorkers, DataSourceReader):
    """Reads the pieces of a plan. `arrow` is the schema of the batches that Spark expects."""

    def __init__(self, plan: LakePlan, arrow: pa.Schema) -> None:
        self._plan = plan
        self._arrow = arrow

    def partitions(self) -> list[InputPartition]:
        """Returns a task for each piece. Spark needs at least one."""
        return [*self._plan.pieces] or [Piece(None)]

    def read(self, partition: InputPartition) -> Iterator[pa.RecordBatch]:
        """Reads the rows of one task."""
        assert isinstance(partition, Piece)
        if partition.pickled is None:
            return
        with without_traceback("reading the lake"), warnings_in_log():
            for batch in pickle.loads(partition.pickled).batches(self._plan.scanned):
                yield self._to_spark(batch)

    def _to_spark(self, batch: pa.RecordBatch) -> pa.RecordBatch:
        arrays = [
            to_headers(array, column.type) if column.name == self._plan.headers else convert(array, column)
            for array, column in zip(batch.columns, self._arrow, strict=True)
        ]
        return pa.RecordBatch.from_arrays(arrays, schema=self._arrow)


def _rank(column: pa.Field) -> int:
    return _AFTER_FIELDS.index(column.name) if column.name in _AFTER_FIELDS else -1


def _typed_column(column: StructField, read: ReadOptions) -> StructField:
    """Returns a column as a read without `lake` has it."""
    if column.name == "__key" and column.dataType == StringType() and read.decoding.key_format is None:
        return StructField(column.name, BinaryType())
    if column.name == "__headers":
        return StructField(column.name, HEADERS)
    name = "__timestampType" if column.name == "__timestamp_type" else column.name
    return StructField(name, column.dataType)


def _pin_topics(read: ReadOptions, lake: LakeOptions) -> list[Any]:
    """Returns the `PinnedRows` of each topic of the subscription, with the columns that the DataFrame needs."""
    from headwater._integration import PinnedRows, open_lake

    tables = open_lake(lake.location, lake.catalog, lake.storage_options)
    existing = open_origin(read).topics()
    exported = tables.topics(existing)
    found = []
    partitions = []
    for topic, numbers in _subscribed(read, {*existing, *exported}).items():
        options = _scan_options(read, topic) | {"partitions": numbers}
        if topic in exported and (table := tables.table_of(topic)):
            options |= {"lake": table, "catalog": lake.catalog, "storage_options": lake.storage_options}
            # A table has its own format, which is usually `auto`.
            del options["value_format"]
        else:
            warn(f"the lake has no table for `{topic}`, so this only has the records that the topic still holds")
            options["value_format"] = read.value_format or "bytes"
        rows = PinnedRows.of(topic, read.snapshot or read.bootstrap, **options)
        partitions += [(topic, number) for number in rows.partitions]
        found.append(rows.select(_columns(rows, topic, read)))
    if not found:
        raise OptionError("no topic and no table of the lake matches subscribePattern, so there are no types")
    check_partitions(read.start, partitions)
    check_partitions(read.end, partitions)
    return found


def _subscribed(read: ReadOptions, known: set[str]) -> dict[str, list[int] | None]:
    """Returns the topics to read with their partitions, or None for all of them."""
    subscription = read.subscription
    if isinstance(subscription, Pattern):
        return dict.fromkeys(name for name in sorted(known) if subscription.regex.search(name))
    if isinstance(subscription, Assigned):
        return dict(subscription.by_topic())
    return dict.fromkeys(subscription.names)


def _scan_options(read: ReadOptions, topic: str) -> dict[str, Any]:
    return read.decoding.arguments(read.value_format) | {
        "start": _position_in(read.start, topic),
        "end": _position_in(read.end, topic),
        "bad_rows": read.bad_rows,
        "on_data_loss": "fail" if read.fail_on_data_loss else "warn",
        "threads": read.threads,
        "config": read.settings,
    }


def _position_in(bound: Bound, topic: str) -> dict[int, int] | str | None:
    """Returns the `start` or the `end` of a scan. A batch can only begin at `earliest` and end at `latest`."""
    if isinstance(bound, AtOffsets):
        offsets = {number: offset for (name, number), offset in bound.offsets.items() if name == topic and offset >= 0}
        return offsets or None
    return f"@{bound.ms}" if isinstance(bound, AtTime) else None


def _columns(rows: Any, topic: str, read: ReadOptions) -> list[str]:
    """Returns the columns to read of one topic, named as in `headwater.scan`."""
    if read.value_format is None:
        if rows.is_decoded:
            raise OptionError(f"the table of {topic} has fields instead of bytes", hint="set valueFormat=auto")
        return [_SCAN_NAMES.get(name, name) for name in fixed_schema(headers=read.include_headers).names]
    if not rows.is_decoded:
        raise OptionError(f"the values of {topic} are not decoded", hint="leave out valueFormat")
    names = [name for name in rows.columns if name != "__headers"]
    names += [_SCAN_NAMES.get(name, name) for name in read.include_columns]
    if read.include_headers:
        names.append("__headers")
    # An export only stores the timestamp type with `include_metadata`.
    if "__timestamp_type" in names and "__timestamp_type" not in rows.optional_columns:
        names = [name for name in names if name != "__timestamp_type"]
    return list(dict.fromkeys(names))
