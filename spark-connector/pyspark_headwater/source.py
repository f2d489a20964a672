"""The data source that Spark registers for `format("headwater")`."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any

from pyspark.sql.types import StructType

from pyspark_headwater.errors import OptionError, SourceError, import_headwater, warnings_in_log, without_traceback
from pyspark_headwater.latest import Moment
from pyspark_headwater.options import Options, ReadOptions, Use, WriteOptions, check_names, snapshot_of
from pyspark_headwater.pickling import SentToWorkers
from pyspark_headwater.secrets import check_secrets
from pyspark_headwater.spark_version import DataSource, is_sail

if TYPE_CHECKING:
    from pyspark.sql.datasource import (
        DataSourceReader,
        DataSourceStreamReader,
        DataSourceStreamWriter,
        DataSourceWriter,
    )

    from pyspark_headwater.inference import Fields
    from pyspark_headwater.lake import LakePlan

#: Marks the Arrow schema that `schema` gives to Sail, to tell it from one of the user.
_OWN_SCHEMA = {b"headwater.schema": b"source"}


class DefaultSource(SentToWorkers, DataSource):
    """Reads and writes topics of any Kafka-compatible cluster. Spark requires the name `DefaultSource`."""

    #: Set by `schema`, after which Spark pickles the source. None if the user gave a schema.
    _fields: Fields | None = None
    #: The same with the option `lake`.
    _lake_plan: LakePlan | None = None

    def __init__(self, options: Any) -> None:
        options = Options(options)
        super().__init__(options)
        self._loaded = Moment()
        # This is the only call that every `load()` makes. Later errors may quote the plan, with its options.
        with without_traceback("checking the options"):
            import_headwater()
            check_secrets(options)
            check_names(options)
            if snapshot := snapshot_of(options):
                # Inference, planning and all tasks must read the same manifest.
                options["backup"] = snapshot.location
                options["backupAt"] = str(snapshot.manifest)

    @classmethod
    def name(cls) -> str:
        """Returns the name for `format(…)`."""
        return "headwater"

    def schema(self) -> Any:
        """Returns the columns if the user gave no schema. Without `valueFormat` they are those of spark-sql-kafka."""
        from pyspark_headwater.conversion import arrow_schema

        columns = self.columns()
        return arrow_schema(columns).with_metadata(_OWN_SCHEMA) if is_sail() else columns

    def columns(self) -> StructType:
        """Returns `schema` in the types of Spark, and notes the fields and the present offsets."""
        from pyspark_headwater.inference import find_fields
        from pyspark_headwater.schema import fixed_schema, typed_schema

        with without_traceback("determining the schema"), warnings_in_log():
            read = ReadOptions.parse(self.options, Use.READ)
            if read.lake:
                from pyspark_headwater.lake import LakePlan

                self._lake_plan = LakePlan.of(ReadOptions.parse(self.options, Use.BATCH), read.lake)
                return self._lake_plan.columns
            self._fields = None if read.value_format is None else find_fields(read)
            self._loaded = Moment.of_load(read)
            if self._fields is None:
                return fixed_schema(headers=read.include_headers)
            return typed_schema(self._fields, read)

    def _in_spark_types(self, schema: Any) -> StructType:
        """Converts a schema of Sail, which asks another instance of the source for `schema`."""
        from pyspark_headwater.conversion import arrow_schema, spark_schema

        if isinstance(schema, StructType):
            return schema
        if schema.metadata == _OWN_SCHEMA:
            columns = self.columns()
            if arrow_schema(columns).equals(schema):
                return columns
        self._fields = None
        self._lake_plan = None
        return spark_schema(schema)

    def reader(self, schema: StructType) -> DataSourceReader:
        """Creates the reader of a batch."""
        from pyspark_headwater.reader import BatchReader
        from pyspark_headwater.schema import Layout

        with without_traceback("planning the read"):
            read = ReadOptions.parse(self.options, Use.BATCH)
            columns = self._in_spark_types(schema)
            if read.lake:
                return self._lake_reader(schema)
            layout = Layout.of(columns, read, self._fields)
            # Sail only accepts batches with exactly its schema, whose timestamps name the zone of its session.
            return BatchReader(layout if columns is schema else replace(layout, arrow=schema), read)

    def _lake_reader(self, schema: Any) -> DataSourceReader:
        from pyspark_headwater.conversion import arrow_schema
        from pyspark_headwater.lake import LakeReader

        if self._lake_plan is None:
            raise OptionError("option lake takes the types from its tables", hint="use `cast` instead of `.schema(…)`")
        return LakeReader(self._lake_plan, arrow_schema(schema) if isinstance(schema, StructType) else schema)

    def streamReader(self, schema: StructType) -> DataSourceStreamReader:
        """Creates the reader of a stream."""
        from pyspark_headwater.schema import Layout
        from pyspark_headwater.stream import FailingStreamReader, new_stream_reader
        from pyspark_headwater.stream_types import check_inference_is_allowed

        try:
            read = ReadOptions.parse(self.options, Use.STREAM)
            layout = Layout.of(schema, read, self._fields)
            if self._fields is not None and read.inferred_parts:
                check_inference_is_allowed(self._fields, read)
                layout = replace(layout, stream_fields=self._fields)
            return new_stream_reader(layout, read, self._loaded.for_query())
        except SourceError as reason:
            return FailingStreamReader(reason)

    def writer(self, schema: StructType, overwrite: bool) -> DataSourceWriter:
        """Creates the writer of a batch."""
        from pyspark_headwater.conversion import spark_schema
        from pyspark_headwater.writer import BatchWriter

        with without_traceback("planning the write"):
            if overwrite:
                raise OptionError("topics can only be appended to", hint="write with mode append instead of overwrite")
            columns = schema if isinstance(schema, StructType) else spark_schema(schema)
            return BatchWriter(columns, WriteOptions.parse(self.options))

    def streamWriter(self, schema: StructType, overwrite: bool) -> DataSourceStreamWriter:
        """Creates the writer of a stream. In complete mode every batch appends the whole result."""
        from pyspark_headwater.writer import StreamWriter

        with without_traceback("planning the write"):
            return StreamWriter(schema, WriteOptions.parse(self.options))
