"""The data source that Spark registers for `format("headwater")`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from pyspark.sql.datasource import DataSource
from pyspark.sql.types import StructType

from pyspark_headwater.cluster import Cluster
from pyspark_headwater.errors import OptionError, SourceError, import_headwater, without_traceback
from pyspark_headwater.options import ReadOptions, Use, WriteOptions
from pyspark_headwater.pickling import SentToWorkers

if TYPE_CHECKING:
    import pyarrow as pa
    from pyspark.sql.datasource import (
        DataSourceReader,
        DataSourceStreamReader,
        DataSourceStreamWriter,
        DataSourceWriter,
    )

__all__ = ["DefaultSource"]


class DefaultSource(SentToWorkers, DataSource):
    """Reads and writes topics of any Kafka-compatible cluster. Spark requires the name `DefaultSource`."""

    #: The `headwater.InferredSchema` behind the result of `schema`, which Spark's types cannot fully express. Spark
    #: pickles the source after that call. None if the user gave a schema.
    _fields: Any = None

    @classmethod
    def name(cls) -> str:
        """Returns the name for `format(…)`."""
        return "headwater"

    def schema(self) -> StructType:
        """Returns the columns if the user gave no schema. Without `valueFormat` they are those of spark-sql-kafka."""
        from pyspark_headwater.schema import fixed_schema, typed_schema

        with without_traceback("determining the schema"):
            import_headwater()
            read = ReadOptions.parse(self.options, Use.READ)
            if read.value_format is None:
                return fixed_schema(headers=read.include_headers)
            keys, columns, self._fields = _value_columns(read)
            return typed_schema(columns, self._fields, read, keys)

    def reader(self, schema: StructType) -> DataSourceReader:
        """Creates the reader of a batch."""
        from pyspark_headwater.reader import BatchReader
        from pyspark_headwater.schema import Layout

        with without_traceback("planning the read"):
            import_headwater()
            read = ReadOptions.parse(self.options, Use.BATCH)
            layout = Layout.of(schema, read, self._fields)
            return BatchReader(layout, read)

    def streamReader(self, schema: StructType) -> DataSourceStreamReader:
        """Creates the reader of a stream."""
        from pyspark_headwater.schema import Layout
        from pyspark_headwater.stream import FailingStreamReader, new_stream_reader

        try:
            import_headwater()
            read = ReadOptions.parse(self.options, Use.STREAM)
            if self._fields is not None and not self._fields.names:
                raise OptionError("the topic has no JSON objects to infer the fields from: set the option valueSchema")
            return new_stream_reader(Layout.of(schema, read, self._fields), read)
        except SourceError as reason:
            return FailingStreamReader(reason)

    def writer(self, schema: StructType, overwrite: bool) -> DataSourceWriter:
        """Creates the writer of a batch."""
        from pyspark_headwater.writer import new_writer

        with without_traceback("planning the write"):
            import_headwater()
            if overwrite:
                raise OptionError("topics can only be appended to: write with mode append instead of overwrite")
            return new_writer(schema, WriteOptions.parse(self.options))

    def streamWriter(self, schema: StructType, overwrite: bool) -> DataSourceStreamWriter:
        """Creates the writer of a stream. In complete mode every batch appends the whole result."""
        from pyspark_headwater.writer import new_stream_writer

        with without_traceback("planning the write"):
            import_headwater()
            return new_stream_writer(schema, WriteOptions.parse(self.options))


def _value_columns(read: ReadOptions) -> tuple[pa.Schema, pa.Schema, Any]:
    """Returns the columns of the keys and of the values, and the fields of the latter, as configured or inferred."""
    import pyarrow as pa

    headwater = import_headwater()
    topic = "-"
    if read.value_schema is None or read.decoding.key_format:
        with Cluster(read.bootstrap, read.settings) as cluster:
            topics = sorted({topic for topic, _ in cluster.subscribed(read.subscription)})
        if len(topics) != 1:
            found = ", ".join(topics) or "none"
            raise OptionError(
                f"the schema can only be inferred from a single topic, got {found}: set the option valueSchema"
            )
        topic = topics[0]

    def scan(column: str, fields: Any, **more: Any) -> Any:
        formats = read.decoding.arguments(read.value_format, fields)
        return headwater.scan(topic, read.bootstrap, columns=[column], config=read.scan_settings, **formats, **more)

    keys = scan("key", read.value_schema, sample=read.value_sample, bad_rows=read.bad_rows)
    # The second scan reads no records, since the fields are known.
    fields = keys.value_schema
    return pa.schema(keys), pa.schema(scan("value", fields, bad_rows="fail")), fields
