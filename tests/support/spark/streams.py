"""Helpers for streaming queries: run them until all records are read, and inspect sink and checkpoint."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from pyspark.sql import DataFrame, SparkSession
from pyspark.sql.streaming import StreamingQuery
from pyspark_headwater.checkpoints import Checkpoint


class Stream:
    """A query with its checkpoint and sink that can be run repeatedly, as after restarts."""

    def __init__(self, spark: SparkSession, work: Path, options: Mapping[str, str], name: str = "headwater") -> None:
        self.spark = spark
        self.name = name
        self.checkpoint = work / "checkpoint"
        self.sink = work / "sink"
        self.options = dict(options)

    def source(self, **options: str) -> DataFrame:
        return self.spark.readStream.format(self.name).options(**self.options, **options).load()

    def run(self, **options: str) -> list[dict[str, Any]]:
        """Reads all available records into Parquet; returns the progress of the non-empty batches."""
        writer = self.source(**options).writeStream.format("parquet").option("path", str(self.sink))
        query = writer.option("checkpointLocation", str(self.checkpoint)).trigger(availableNow=True).start()
        finish(query)
        return [progress for progress in map(as_dict, query.recentProgress) if progress["numInputRows"]]

    def rows(self) -> DataFrame:
        return self.spark.read.option("mergeSchema", "true").parquet(str(self.sink))

    def planned(self) -> list[int]:
        return batches(self.checkpoint / "offsets")

    def committed(self) -> list[int]:
        return batches(self.checkpoint / "commits")

    def offsets(self, batch: int) -> dict[str, Any]:
        """Returns the end offsets of a batch from the checkpoint, without the notes about the topics."""
        return {name: offsets for name, offsets in self._stored(batch).items() if offsets}

    def start(self, batch: int) -> list[int]:
        """Returns the start offsets that the checkpoint has for a batch."""
        return list(Checkpoint.parse(self._stored(batch)).start.values())

    def _stored(self, batch: int) -> dict[str, Any]:
        return json.loads((self.checkpoint / "offsets" / str(batch)).read_text().splitlines()[-1])


def options_in(error: str) -> dict[str, str]:
    """Returns the options that an error tells the user to paste."""
    calls = re.findall(r'\.option\("(\w+)", (True|"(?:[^"\\]|\\.)*")\)', error)
    return {name: "true" if value == "True" else json.loads(value) for name, value in calls}


def batches(log: Path) -> list[int]:
    return sorted(int(entry.name) for entry in log.iterdir() if entry.name.isdecimal()) if log.is_dir() else []


def finish(query: StreamingQuery) -> None:
    try:
        assert query.awaitTermination(90), "the query did not end"
    finally:
        query.stop()


def as_dict(progress: Any) -> dict[str, Any]:
    """Converts a progress report to a dict."""
    return json.loads(progress.json)
