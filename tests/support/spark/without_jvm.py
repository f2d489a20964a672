"""Calls the source as Spark does, but without a JVM, which makes a test a hundred times as fast."""

from __future__ import annotations

import pickle
from typing import Any

from pyspark import cloudpickle
from pyspark.sql.datasource import CaseInsensitiveDict
from pyspark.sql.types import StructType
from pyspark_headwater import DefaultSource


def source(bootstrap: str, **options: str) -> DefaultSource:
    return DefaultSource(CaseInsensitiveDict({"kafka.bootstrap.servers": bootstrap, **options}))


class Frame:
    """A batch read that is planned once, like a DataFrame."""

    def __init__(self, bootstrap: str, schema: StructType | None = None, **options: str) -> None:
        loaded = source(bootstrap, **options)
        self.schema = schema or loaded.schema()
        self.reader = _sent(_sent(loaded).reader(self.schema))
        self.tasks = _sent(self.reader.partitions())

    def rows(self, *columns: str) -> list[tuple[Any, ...]]:
        batches = (batch.select(columns) for task in self.tasks for batch in self.reader.read(task))
        return [tuple(row.values()) for batch in batches for row in batch.to_pylist()]


def _sent(value: Any) -> Any:
    return pickle.loads(cloudpickle.dumps(value))
