"""Turns the records of a table into updates, like a `KTable` of Kafka Streams.

    ChangeSource ─► ChangeRepartition ─► TableRows ─► the operators for updates (`updates.py`)

Each row is a result that its key identifies. The old row comes from the state, never from the event's `before`, which
is often missing, and after compaction can be a version that the job has not seen.

The repartition brings all changes of a key to one task. Without it, a key that is in two partitions, as in a topic that
has grown, would count twice.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import polars as pl

from headwater._sources.names import TRUNCATE
from headwater.streams._operators.inputs import ACTION, Repartition, Source, TableSource
from headwater.streams._operators.node import Node, Output, Step
from headwater.streams._operators.order import CHANGED, PARTITION, PROGRESS, REMOVALS, WRITTEN
from headwater.streams._operators.rows import CLOCK, CLOCK_OFFSET, HIDDEN, RESULT, TIME, empty
from headwater.streams._operators.store import ID, UNTIL, Store


class ChangeSource(Source):
    """Reads a table's topic partition by partition, with stored offsets. Its rows have an `ACTION`, and no time."""

    keeps_table = True

    def __init__(self, table: TableSource) -> None:
        # A job has one position in each topic, so this name must collide with that of a stream.
        super().__init__(f"stream {table.topic}", table.topic, table.fields, table.decoding, key=table.key)
        self.table = table
        self.definition = f"table with the key {table.key}"
        self.schema = pl.Schema({**table.schema, ACTION: pl.String(), CHANGED: pl.Int64(), WRITTEN: pl.Int64()})
        self.empty = empty(self.schema)

    def changes(self, records: pl.DataFrame, output: Output) -> pl.DataFrame:
        """Returns the valid changes of one partition."""
        output.counts["records"] += len(records)
        absent = (pl.lit(None, HIDDEN[name]).alias(name) for name in (TIME, CLOCK, CLOCK_OFFSET, RESULT))
        return self.table.changes(records, output).with_columns(absent)[self.empty.columns]

    def marker(self, partition: int, time: int) -> pl.DataFrame:
        """Returns the marker of a partition that is read to its end. It precedes the changes of its step."""
        marker = {ACTION: PROGRESS, CHANGED: time, WRITTEN: time, PARTITION: partition, "@@offset": -1}
        return pl.DataFrame([marker], schema=self.empty.schema)


class ChangeRepartition(Repartition):
    """Sends each change to the task of its key, and truncations and markers to all tasks."""

    def _split(self, rows: pl.DataFrame, count: int) -> dict[int, pl.DataFrame]:
        is_for_all = rows[ACTION].is_in([TRUNCATE, PROGRESS])
        if not is_for_all.any():
            return super()._split(rows, count)
        parts = super()._split(rows.filter(~is_for_all), count)
        for_all = rows.filter(is_for_all)
        return {at: pl.concat([parts.get(at, rows.clear()), for_all]).sort("@@offset") for at in range(count)}


class TableRows(Node):
    """Keeps the current rows of one task. Emits the last version of each row that a batch changes."""

    def __init__(self, name: str, parent: ChangeRepartition, source: ChangeSource) -> None:
        super().__init__("table", [parent], source.table.schema, source.key)
        self.name = name
        self._source = source
        self._removals = f"{name}-removals"
        self.stores = {name: source.table.store_schema, self._removals: REMOVALS}
        self.updaters = [self]
        self.has_deletions = True
        self.result_key = self.key

    def process(self, step: Step, batches: Sequence[pl.DataFrame]) -> pl.DataFrame:
        if batches[0].is_empty():
            return self.empty
        store = step.stores[self.name]
        count = step.partition_counts[self._source]
        latest, truncated = self._source.table.latest(
            batches[0], store, step.stores[self._removals], step.output, count
        )
        time = self._source.table.awaited_time(batches[0], step.stores[self._removals])
        if time is not None:
            step.awaited_times[self._source] = time
        replaced = store.find(latest[ID]).join(latest, on=ID, how="semi")
        old = pl.concat([truncated, replaced.join(truncated, on=ID, how="anti")])
        new = latest.drop_nulls(UNTIL)
        result = (self.name + pl.col(ID)).alias(RESULT)
        store.replace(old, new)
        step.replaced[self] = old.select(result, *self.key)
        return new.with_columns(result)[self.empty.columns]

    def state(self, stores: Mapping[str, Store]) -> pl.DataFrame:
        return stores[self.name].rows()[self.schema.names()]
