"""Reads a batch without Spark's interface for Python data sources, which Spark 3 lacks."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from pyspark.sql.types import StructType

from pyspark_headwater.source import DefaultSource
from pyspark_headwater.workers import warn_of_local_workers

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession


def load(
    spark: SparkSession, bootstrap_servers: str | None = None, *, schema: StructType | str | None = None, **options: Any
) -> DataFrame:
    """Returns topics as a DataFrame, like `spark.read.format("headwater").load(…)`, also in Spark 3.5.

    The options, the columns and the tasks are the same, and each action reads the records that exist when it runs.

    Args:
        bootstrap_servers: the option `kafka.bootstrap.servers`; None with the option `backup`.
        schema: as `spark.read.schema(…)`.
        options: those of a batch read, such as `subscribe` and `valueFormat`. Pass names with dots as `**{…}`.

    Raises:
        SourceError: an option is invalid, or the cluster cannot be read.
    """
    warn_of_local_workers()
    given = {"kafka.bootstrap.servers": bootstrap_servers, **options}
    source = DefaultSource({name: _text(value) for name, value in given.items() if value is not None})
    if isinstance(schema, str):
        schema = spark.createDataFrame([], schema).schema
    columns = source.columns() if schema is None else schema
    reader = source.reader(columns)
    shares = reader.partitions()

    def read(numbers: Iterator[Any]) -> Iterator[Any]:
        for batch in numbers:
            for number in batch.column(0).to_pylist():
                yield from reader.read(shares[number])

    return spark.range(len(shares), numPartitions=len(shares)).mapInArrow(read, columns)


def _text(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
