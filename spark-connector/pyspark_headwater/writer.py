"""Writes: a task sends its Arrow batches with its worker's idempotent producer, and waits for all acknowledgements.

Retries within a task create no duplicates. But if a task fails after it has sent records and Spark runs it again, these
records are written twice.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
from pyspark.sql import datasource
from pyspark.sql.datasource import DataSourceArrowWriter, DataSourceStreamWriter, WriterCommitMessage
from pyspark.sql.types import BinaryType, DataType, IntegerType, LongType, StringType, StructType, TimestampType

from pyspark_headwater import clients
from pyspark_headwater.conversion import convert, headwater_field
from pyspark_headwater.cores import task_threads
from pyspark_headwater.errors import OptionError, SourceError, warn, warnings_in_log, without_traceback
from pyspark_headwater.options import WriteOptions
from pyspark_headwater.pickling import SentToWorkers
from pyspark_headwater.schema import HEADERS, fixed_schema


@dataclass(frozen=True)
class Columns:
    """Maps columns to the parts of a record.

    Without `valueFormat`, they have the names of spark-sql-kafka, and other columns are ignored. With it, their names
    begin with `__`, and other columns are the fields of the value.
    """

    topic: str | None
    key: str | None
    value: str | None
    partition: str | None
    headers: str | None
    timestamp: str | None
    #: The columns that `valueFormat` encodes, with the types that `send_arrow` needs.
    encoded: tuple[pa.Field, ...]

    @classmethod
    def of(cls, schema: StructType, write: WriteOptions) -> Columns:
        """Finds the columns and checks their types like spark-sql-kafka.

        Raises:
            OptionError: a column is missing or has a type that cannot be written.
        """
        encodes = write.value_format is not None
        text = (StringType(), BinaryType())
        prefix = "__" if encodes else ""
        topic = _column(schema, f"{prefix}topic", (StringType(),))
        value = _column(schema, f"{prefix}value", () if encodes else text)
        if write.topic is None and topic is None:
            raise OptionError(f"option `topic` is required if there is no `{prefix}topic` column")
        if value is None and not encodes:
            raise OptionError(
                "a `value` column is required", hint="to write all columns as a JSON object, set valueFormat=json"
            )
        # The `__partition` of a typed read belongs to the topic that was read, so it is only used on request.
        default_partition = None if encodes else "partition"
        partition = write.partition_column or default_partition
        if write.partition_column and partition not in schema.names:
            raise OptionError(f"option partitionColumn: there is no column `{partition}`")
        return cls(
            topic=topic if write.topic is None else None,
            key=_column(schema, f"{prefix}key", text),
            value=value,
            partition=_column(schema, partition, (IntegerType(),)) if partition else None,
            headers=_column(schema, f"{prefix}headers", (HEADERS,)),
            timestamp=_column(schema, "__timestamp", (TimestampType(), LongType())) if encodes else None,
            encoded=_encoded(schema, write.value_format, partition) if write.value_format else (),
        )


def _encoded(schema: StructType, value_format: str, partition: str | None) -> tuple[pa.Field, ...]:
    if twice := [name for name, count in Counter(schema.names).items() if count > 1]:
        raise OptionError(f"there are several columns called `{twice[0]}`", hint="rename or drop all but one")
    record = {f"__{name}" for name in fixed_schema(headers=True).names}
    if "__value" in schema.names:
        if ignored := sorted(set(schema.names) - record - {partition}):
            warn(
                f"the column `__value` is the whole value, so these columns are not written: {', '.join(ignored)}",
                hint="to write them, drop `__value` or make it a struct of all fields",
            )
        return (headwater_field(schema["__value"], value_format),)
    return tuple(headwater_field(column, value_format) for column in schema if column.name not in record)


def _column(schema: StructType, name: str, allowed: tuple[DataType, ...]) -> str | None:
    found = next((field for field in schema if field.name == name), None)
    if found is None:
        return None
    # Compare the names of the types, because they leave out nullability.
    if allowed and found.dataType.simpleString() not in [kind.simpleString() for kind in allowed]:
        expected = " or ".join(kind.simpleString() for kind in allowed)
        raise OptionError(f"column `{name}` has the type {found.dataType.simpleString()}, expected {expected}")
    return name


class _Write(SentToWorkers):
    """The common part of batch and streaming writes."""

    def __init__(self, schema: StructType, write: WriteOptions) -> None:
        self.write_options = write
        self.columns = Columns.of(schema, write)

    def write(self, iterator: Iterator[pa.RecordBatch]) -> WriterCommitMessage:
        """Writes the batches of one task and waits until all records are acknowledged."""
        write = self.write_options
        to = self.write_options.topic or f"the topics in the `{self.columns.topic}` column"
        with without_traceback(f"writing to {to}"), warnings_in_log(), ExitStack() as lease:
            producer = lease.enter_context(clients.producer(write.bootstrap, write.settings))
            for batch in iterator:
                if self._names_new_partition(producer, batch):
                    lease.close()
                    producer = lease.enter_context(clients.producer(write.bootstrap, write.settings, is_new=True))
                self._send(producer, batch)
        return WriterCommitMessage()

    def _names_new_partition(self, producer: Any, batch: pa.RecordBatch) -> bool:
        """Returns whether a row names a partition that the producer does not know. It may have been added since."""
        topic = self.columns.topic
        partition = self.columns.partition
        if partition is None:
            return False
        if topic is None:
            highest = {self.write_options.topic: pc.max(batch.column(partition)).as_py()}
        else:
            rows = pa.table({"topic": batch.column(topic), "partition": batch.column(partition)}).drop_null()
            found = rows.group_by("topic", use_threads=False).aggregate([("partition", "max")]).to_pydict()
            highest = dict(zip(found["topic"], found["partition_max"], strict=True))
        return any(number and number >= len(producer.partitions_for(name)) for name, number in highest.items())

    def _send(self, producer: Any, batch: pa.RecordBatch) -> None:
        columns = self.columns
        topic = self.write_options.topic
        if columns.topic is not None and batch.column(columns.topic).null_count:
            raise SourceError(f"column `{columns.topic}` has nulls", hint="fill them, or set option `topic`")
        encoded = {field.name: field for field in columns.encoded}
        used = {
            columns.topic,
            columns.key,
            columns.value,
            columns.partition,
            columns.headers,
            columns.timestamp,
            *encoded,
        }
        batch = batch.select([index for index, name in enumerate(batch.schema.names) if name in used])
        if encoded:
            schema = pa.schema(encoded.get(field.name, field) for field in batch.schema)
            arrays = [convert(array, field) for array, field in zip(batch.columns, schema, strict=True)]
            batch = pa.RecordBatch.from_arrays(arrays, schema=schema)
        producer.send_arrow(
            topic,
            batch,
            key=columns.key,
            value=columns.value,
            headers=columns.headers,
            partition=columns.partition,
            timestamp=columns.timestamp,
            value_format=self.write_options.value_format,
            schema_registry=self.write_options.registry,
            threads=task_threads(),
        )


class BatchWriter(_Write, DataSourceArrowWriter):
    """Writes a batch."""


# Spark 4.1 has a separate class for streaming Arrow writers; Spark 4.0 uses the batch class for streams too.
_ArrowStream: Any = getattr(datasource, "DataSourceStreamArrowWriter", DataSourceArrowWriter)


class StreamWriter(_Write, _ArrowStream, DataSourceStreamWriter):  # type: ignore[misc]
    """Writes a stream."""

    def commit(self, messages: list[WriterCommitMessage | None], batchId: int) -> None:
        """Does nothing: the records are already written."""

    def abort(self, messages: list[WriterCommitMessage | None], batchId: int) -> None:
        """Does nothing: sent records cannot be removed."""
