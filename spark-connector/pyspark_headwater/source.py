"""The data source that Spark registers for `format("headwater")`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from pyspark.sql.types import StructType

from pyspark_headwater.errors import OptionError, SourceError, import_headwater, warnings_in_log, without_traceback
from pyspark_headwater.latest import Moment
from pyspark_headwater.options import ReadOptions, Use, WriteOptions, snapshot_of
from pyspark_headwater.pickling import SentToWorkers
from pyspark_headwater.secrets import check_secrets
from pyspark_headwater.spark_version import DataSource

if TYPE_CHECKING:
    from pyspark.sql.datasource import (
        DataSourceReader,
        DataSourceStreamReader,
        DataSourceStreamWriter,
        DataSourceWriter,
    )

    from pyspark_headwater.inference import Fields


class DefaultSource(SentToWorkers, DataSource):
    """Reads and writes topics of any Kafka-compatible cluster. Spark requires the name `DefaultSource`."""

    #: Set by `schema`, after which Spark pickles the source. None if the user gave a schema.
    _fields: Fields | None = None

    def __init__(self, options: Any) -> None:
        super().__init__(options)
        self._loaded = Moment()
        # This is the only call that every `load()` makes. Later errors may quote the plan, with its options.
        with without_traceback("checking the options"):
            import_headwater()
            check_secrets(options)
            if snapshot := snapshot_of(options):
                # Inference, planning and all tasks must read the same manifest.
                options["backup"], options["backupAt"] = snapshot.location, str(snapshot.manifest)

    @classmethod
    def name(cls) -> str:
        """Returns the name for `format(…)`."""
        return "headwater"

    def schema(self) -> StructType:
        """Returns the columns if the user gave no schema. Without `valueFormat` they are those of spark-sql-kafka."""
        from pyspark_headwater.inference import find_fields
        from pyspark_headwater.schema import fixed_schema, typed_schema

        with without_traceback("determining the schema"), warnings_in_log():
            read = ReadOptions.parse(self.options, Use.READ)
            self._fields = None if read.value_format is None else find_fields(read)
            self._loaded = Moment.of_load(read)
            if self._fields is None:
                return fixed_schema(headers=read.include_headers)
            return typed_schema(self._fields, read)

    def reader(self, schema: StructType) -> DataSourceReader:
        """Creates the reader of a batch."""
        from pyspark_headwater.reader import BatchReader
        from pyspark_headwater.schema import Layout

        with without_traceback("planning the read"):
            read = ReadOptions.parse(self.options, Use.BATCH)
            layout = Layout.of(schema, read, self._fields)
            return BatchReader(layout, read)

    def streamReader(self, schema: StructType) -> DataSourceStreamReader:
        """Creates the reader of a stream."""
        from pyspark_headwater.schema import Layout
        from pyspark_headwater.stream import FailingStreamReader, new_stream_reader

        try:
            read = ReadOptions.parse(self.options, Use.STREAM)
            if self._fields is not None and not self._fields.values.names:
                raise OptionError(
                    "the topic has no schema and no records to infer the fields from", hint="set the option valueSchema"
                )
            layout = Layout.of(schema, read, self._fields, is_stream=True)
            return new_stream_reader(layout, read, self._loaded.for_query())
        except SourceError as reason:
            return FailingStreamReader(reason)

    def writer(self, schema: StructType, overwrite: bool) -> DataSourceWriter:
        """Creates the writer of a batch."""
        from pyspark_headwater.writer import BatchWriter

        with without_traceback("planning the write"):
            if overwrite:
                raise OptionError("topics can only be appended to", hint="write with mode append instead of overwrite")
            return BatchWriter(schema, WriteOptions.parse(self.options))

    def streamWriter(self, schema: StructType, overwrite: bool) -> DataSourceStreamWriter:
        """Creates the writer of a stream. In complete mode every batch appends the whole result."""
        from pyspark_headwater.writer import StreamWriter

        with without_traceback("planning the write"):
            return StreamWriter(schema, WriteOptions.parse(self.options))
