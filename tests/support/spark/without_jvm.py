"""Calls the source as Spark does, but without a JVM, which makes a test a hundred times as fast."""

from __future__ import annotations

import json
import pickle
from typing import Any

import pyarrow as pa
from pyspark import cloudpickle
from pyspark.sql.datasource import CaseInsensitiveDict
from pyspark.sql.types import StructType
from pyspark_headwater import DefaultSource
from pyspark_headwater.conversion import arrow_schema
from pyspark_headwater.stream import UnlimitedStreamReader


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


class Query:
    """A stream. It is loaded now, and Spark starts to plan it at the first `run`."""

    def __init__(self, bootstrap: str, schema: StructType | None = None, **options: str) -> None:
        self._source = source(bootstrap, **options)
        self.schema = schema or self._source.schema()
        self.planner: Any = None
        self.end: dict[str, Any] = {}

    def after(self, checkpoint: dict[str, Any] | None) -> Query:
        """Makes this a restart of the query that has ended at `checkpoint`."""
        self.end = checkpoint or {}
        return self

    def run(self) -> list[dict[str, Any]]:
        """Runs one trigger, and returns its rows."""
        if self.planner is None:
            self.planner, self._reader = (_sent(_sent(self._source).streamReader(self.schema)) for _ in range(2))
            if self.end and isinstance(self.planner, UnlimitedStreamReader):
                # Before 4.2, Spark plans the last batch again. Its start does not matter here.
                self.planner.partitions({}, self.end)
            self.end = self.end or self.planner.initialOffset()
        start = self.end
        limit = [] if isinstance(self.planner, UnlimitedStreamReader) else [start, self.planner.getDefaultReadLimit()]
        self.end = json.loads(json.dumps(self.planner.latestOffset(*limit)))
        tasks = _sent(self.planner.partitions(start, self.end))
        return [row for task in tasks for batch in self._reader.read(task) for row in batch.to_pylist()]


def write(bootstrap: str, schema: StructType, rows: list[dict[str, Any]], **options: str) -> None:
    """Runs one task of a write."""
    writer = _sent(source(bootstrap, **options).writer(schema, False))
    writer.write(iter([pa.RecordBatch.from_pylist(rows, arrow_schema(schema))]))


def _sent(value: Any) -> Any:
    return pickle.loads(cloudpickle.dumps(value))
