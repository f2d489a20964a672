"""Streaming reads on Spark 4.2 and later: rate limits, Trigger.AvailableNow, and latest offsets in progress reports."""

from __future__ import annotations

from typing import Any

from pyspark.sql.streaming.datasource import (
    ReadAllAvailable,
    ReadLimit,
    ReadMaxRows,
    ReadMinRows,
    SupportsTriggerAvailableNow,
)

from pyspark_headwater.checkpoints import Checkpoint
from pyspark_headwater.errors import warnings_in_log, without_traceback
from pyspark_headwater.stream import StreamReader


class LimitedStreamReader(StreamReader, SupportsTriggerAvailableNow):
    """Limits the size of batches as configured by the options."""

    def getDefaultReadLimit(self) -> ReadLimit:
        """Returns whether there is a limit. `latestOffset` applies the options itself, as Spark cannot combine two."""
        read = self.read_options
        if read.max_offsets_per_trigger is not None:
            return ReadMaxRows(read.max_offsets_per_trigger)
        if read.min_offsets_per_trigger is not None:
            return ReadMinRows(read.min_offsets_per_trigger)
        return ReadAllAvailable()

    def latestOffset(self, start: dict[str, Any], limit: ReadLimit) -> dict[str, Any]:
        """Returns the end offsets of a batch that begins at `start`."""
        return self._next(start, limited=not isinstance(limit, ReadAllAvailable))

    def prepareForTriggerAvailableNow(self) -> None:
        """Stores the offsets at which this run ends."""
        with without_traceback("fetching the latest offsets"), warnings_in_log():
            cluster = self._look_up()
            # Ignore missing topics here: planning the first batch detects them, since it has the offsets read so far.
            self._target = cluster.end(cluster.subscribed(self.read_options.subscription, gone=None))

    def reportLatestOffset(self) -> dict[str, Any] | None:
        """Returns the end offsets of the partitions when the last batch was planned."""
        return None if self._latest_seen is None else Checkpoint(self._latest_seen).to_json()
