"""Reads the input topics. Each has its own consumer, because a poll decodes with one schema."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import Any

import polars as pl

from headwater._clients.types import Offsets
from headwater._headwater import Admin, Loss
from headwater._runtime.checkpoints import describe_expired_keys, origins_of
from headwater._runtime.topics import read_to_end
from headwater._runtime.waits import Obstacle
from headwater._sources.resuming import History, resume
from headwater.errors import HeadwaterError
from headwater.streams._errors import log
from headwater.streams._mistakes import Sample
from headwater.streams._operators.headers import HEADERS
from headwater.streams._operators.inputs import ACTION, TOMBSTONE, Repartition, Source, TableSource
from headwater.streams._operators.node import RAW, RAW_KEY, REASON, Output
from headwater.streams._operators.order import REMOVALS
from headwater.streams._operators.rows import CLOCK, CLOCK_OFFSET, KEY, TIME
from headwater.streams._operators.store import Store
from headwater.streams._operators.tables import ChangeSource
from headwater.streams._operators.task import JobPlan, Task
from headwater.streams._runner.definition import Start
from headwater.streams._runner.envelope import EnvelopeCheck
from headwater.streams._runner.topics import Settings, describe_read, has_expired_records, offsets

_LOOKUP_SECONDS = 10
_TYPE = "__type"
# The columns of the record that a schema can name, besides `__topic`.
_METADATA = {
    _TYPE: pl.col("@@type"),
    "__partition": pl.col("@@partition"),
    "__offset": pl.col("@@offset"),
    "__timestamp": pl.col(TIME),
}


class Reader:
    """Reads some partitions of one input."""

    def __init__(
        self,
        settings: Settings,
        node: Source | Repartition,
        *,
        on_gap: str = "none",
        is_sampled: bool = True,
        with_headers: bool = False,
    ) -> None:
        self.node = node
        self._settings = settings
        self.consumer = settings.consumer(auto_offset_reset=on_gap)
        self._paused: set[int] = set()
        # Only a reader that continues at checkpoints has one.
        self._history: History | None = None
        self._envelope = EnvelopeCheck(settings, node) if is_sampled and isinstance(node, Source) else None
        # The columns to ask the client for, besides the value, and their names in the job.
        self._columns = {"__key": KEY, "__partition": "@@partition", "__offset": "@@offset", "__timestamp": TIME}
        if isinstance(node, Source):
            self._columns["__tombstone"] = TOMBSTONE
            if node.keeps_table:
                self._columns["__action"] = ACTION
            if settings.dead_letters:
                self._columns |= {"__key_bytes": RAW_KEY, "__value": RAW}
            if with_headers:
                self._columns["__headers"] = HEADERS
            if _TYPE in node.fields:
                self._columns[_TYPE] = "@@type"
        self._sample = Sample(settings.name, node) if is_sampled and isinstance(node, Source) else None

    def assign(self, admin: Admin, tasks: Iterable[Task], start: Start | None) -> None:
        """Continues at the checkpoints of these tasks, or at `start` for those that have none."""
        name = self.node.name
        topic = self.node.topic
        own = {task.partition: task for task in tasks if self.node in task.inputs}
        self.pause(set())
        self.consumer.assign((topic, partition) for partition in own)
        # After a switch to a copy, the tasks that have not committed since then still have the id of its source.
        by_id: dict[str | None, dict[int, int]] = defaultdict(dict)
        for partition, task in own.items():
            topic_id, offset = self._position(task, start)
            by_id[topic_id][partition] = offset
        needs = {Source: "history", ChangeSource: "state"}.get(type(self.node))
        self._history = History(self._settings.clients, self.consumer, topic)
        for topic_id, stored in by_id.items():
            lasts = {}
            for partition in stored:
                if last := own[partition].checkpoint.last_records.get(name):
                    lasts[partition] = last
            checkpoint = None if topic_id is None else Offsets(stored, topic_id or None, lasts)
            resumed, losses = resume(self._settings.clients, topic, checkpoint, partitions=list(stored), needs=needs)
            if topic_id and topic_id != resumed.topic_id:
                losses += self._split_transactions(admin, own[min(stored)].plan, topic_id)
            self._settings.accept(losses)
            for partition, offset in resumed.items():
                state = own[partition].checkpoint
                state.topic_ids[name] = resumed.topic_id or ""
                state.offsets[name] = offset
                state.last_records[name] = resumed.last_records.get(partition)
            self._history.continue_at(resumed)

    def last_record(self, partition: int, offset: int) -> str | None:
        """Returns the last record of a checkpoint with this offset."""
        return self._history.before(partition, offset) if self._history else None

    def _position(self, task: Task, start: Start | None) -> tuple[str | None, int]:
        """Returns the topic id and the offset at which a task continues. The id is None for the oldest record."""
        name = self.node.name
        partition = str(task.partition)
        if name in task.checkpoint.offsets:
            return task.checkpoint.topic_ids[name], task.checkpoint.offsets[name]
        # Retention may move the earliest offsets before the first commit.
        if start is None or (start["argument"] == "earliest" and partition in start["offsets"]):
            return None, 0
        return start["topic_id"], start["offsets"].get(partition, 0)

    def _split_transactions(self, admin: Admin, plan: JobPlan, topic_id: str) -> list[Loss]:
        """Checks the job's topics if its input is a copy of the topic with this id.

        State and results only match the input after a planned promotion, or at one exact recovery point.
        """
        chain = [origin.topic_id for origin in origins_of(admin, self.node.topic)]
        if topic_id not in chain:
            return []
        topics = sorted({self.node.topic, self._settings.changelog, *plan.written_topics()})
        points = {admin._recovered_at(topic) for topic in topics}
        if topic_id == chain[0] and len(points) == 1 and None not in points:
            return []
        problem = (
            "was copied without a planned promotion or one exact recovery point for all topics of the job, "
            "so results may be missing or repeated"
        )
        for topic in topics:
            copies = origins_of(admin, topic)[: chain.index(topic_id) + 1]
            if not all(origin.is_planned for origin in copies):
                return [Loss("not-copied", f"`{topic}` {problem}")]
        return []

    def pause(self, partitions: set[int]) -> None:
        """Pauses exactly these partitions."""
        if partitions != self._paused:
            self.consumer.resume((self.node.topic, partition) for partition in self._paused - partitions)
            self.consumer.pause((self.node.topic, partition) for partition in partitions)
            self._paused = partitions

    def positions(self) -> dict[int, int]:
        return {each.partition: position.offset for each, position in self.consumer.positions().items()}

    def warn_of_null_fields(self) -> None:
        if self._sample:
            self._sample.report()

    def poll(self, timeout: float = 0) -> dict[int, pl.DataFrame]:
        """Returns the records that have arrived, by partition."""
        if self._sample and self._sample.is_due:
            self._sample.report()
        if not self.consumer.assignment():
            return {}
        node = self.node
        options: dict[str, Any] = {"value_format": "bytes"}
        if isinstance(node, Source):
            options = {"max_records": self._settings.batch_size, **node.decoding}
        batch = self.consumer.poll_arrow(timeout=timeout, columns=[*self._columns, "__fields"], **options)
        if self._history:
            self._history.after_poll()
        if not len(batch):
            return {}
        records = pl.DataFrame(batch).rename(self._columns)
        if isinstance(node, Source):
            records = self._named(records, node)
        if HEADERS in records and not records[HEADERS].list.len().max():
            records = records.drop(HEADERS)
        if self._envelope:
            self._envelope.add(records)
        if self._sample:
            self._sample.add(records)
        return {partition: part for (partition,), part in records.partition_by("@@partition", as_dict=True).items()}

    def _named(self, records: pl.DataFrame, source: Source) -> pl.DataFrame:
        """Gives the columns the names that `Source` expects. The client escapes fields such as `__type`."""
        key_errors = ["@@key reason", "@@bad key"] if source.decoding.get("key_format") else []
        records.columns = [*self._columns.values(), *source.decoded_columns, REASON, "@@bad value", *key_errors]
        if key_errors:
            reason = pl.coalesce(REASON, "invalid key: " + pl.col("@@key reason"))
            records = records.with_columns(pl.col(KEY).cast(pl.Binary), reason)
        metadata = _METADATA | {"__topic": pl.lit(source.topic)}
        for name in metadata.keys() & source.fields.keys():
            # A real field of this name wins, as in the output of another job.
            records = records.with_columns(pl.coalesce(name, metadata[name].cast(source.fields[name])))
        return records


class TableReader(Reader):
    """Keeps all partitions of a table in one store."""

    def __init__(self, settings: Settings, table: TableSource, admin: Admin) -> None:
        self._table = table
        self._topic_id, self._count = self._describe(admin)
        super().__init__(settings, table, on_gap="earliest")
        self.store = Store(table.store_schema)
        self.removals = Store(REMOVALS)
        self._awaited_time: int | None = None
        self.consumer.assign((table.topic, partition) for partition in range(self._count))
        if has_expired_records(admin, table.topic):
            log.warning("job %s: %s", settings.name, describe_expired_keys(table.topic))

    def current(self, admin: Admin) -> TableReader:
        """Returns this reader, or a new one if the topic was recreated or has grown."""
        if self._describe(admin) == (self._topic_id, self._count):
            return self
        log.warning("job %s reloads the recreated or grown table %s", self._settings.name, self._table.topic)
        self.consumer.close()
        return TableReader(self._settings, self._table, admin)

    def load(self, admin: Admin, output: Output) -> Iterator[Obstacle]:
        """Reads the whole topic. Waits for open transactions, because one may hold the snapshot of a database."""
        for batches, ends in read_to_end(admin, self.consumer, self.poll):
            self._apply(batches, output)
            yield "" if batches else partial(describe_read, admin, self._table.topic, ends)
        self.warn_of_null_fields()

    def catch_up(self, admin: Admin, output: Output) -> Iterator[Obstacle]:
        """Applies everything that is committed now. Yields after each batch."""
        awaited_time = self._awaited_time
        self._awaited_time = None
        # Unlike `ends`, these offsets lie after the records of open transactions.
        last = {} if awaited_time is None else offsets(admin, self._table.topic, range(self._count))
        ends = self.consumer.end_offsets(self.consumer.assignment())
        while any(self.consumer.position(partition) < end for partition, end in ends.items()):
            self._apply(self.poll(timeout=0.02), output)
            yield f"the new records of the table `{self._table.topic}`"
        if awaited_time is not None and all(end >= last[place.partition] for place, end in ends.items()):
            self.removals.expire(awaited_time)
            self.removals.changes()
        self.warn_of_null_fields()

    def _apply(self, batches: dict[int, pl.DataFrame], output: Output) -> None:
        if not batches:
            return
        time = self._table.apply(pl.concat(batches.values()), self.store, self.removals, output, self._count)
        if time is not None:
            self._awaited_time = time

    def _describe(self, admin: Admin) -> tuple[str, int]:
        topic = admin.describe_topic(self._table.topic)
        return topic.topic_id, len(topic.partitions)


def explain_lateness(settings: Settings, plan: JobPlan, output: Output) -> str:
    """Returns a warning that names the record that made the most rows of a step late."""
    causes = pl.concat(output.late_rows).group_by("@@topic", "@@partition", CLOCK_OFFSET)
    worst = causes.agg(pl.len(), (pl.col(CLOCK) - pl.col(TIME)).min()).top_k(1, by=["len", CLOCK])
    topic, partition, offset, count, ahead_ms = worst.row(0)
    if offset is None:
        cause = "`idle` or `close_windows`"
        hint = "use a longer `idle`, and close windows only after the last input"
    else:
        cause = f"the record at offset {offset}{_keys_of(settings, plan, topic, partition, offset)}"
        hint = "if the time of that record is wrong, see `future` of `job.stream`; otherwise raise `grace` or `within`"
    subject = "1 row is" if count == 1 else f"{count:,} rows are"
    return (
        f"{subject} late, because {cause} moved the clock of "
        f"`{topic}-{partition}` ahead by {timedelta(milliseconds=ahead_ms)} or more; `job.progress.late` counts all "
        f"late rows\nhint: {hint}"
    )


def _keys_of(settings: Settings, plan: JobPlan, topic: str, partition: int, offset: int) -> str:
    """Describes a record by its key and by the fields that the job groups by. Returns "" if it cannot be read.

    This fetches the record again, because another instance or an earlier run may have read it.
    """
    source = next(node for node in plan.sources if node.topic == topic)
    keys: set[str] = set()
    for node in plan.repartitions:
        keys.update(node.key)
    fields = [name for name in source.fields if name in keys]
    reader = Reader(replace(settings, batch_size=1), source, is_sampled=False)
    with suppress(HeadwaterError, pl.exceptions.PolarsError), reader.consumer:
        reader.consumer.assign([(topic, partition)])
        reader.consumer.seek((topic, partition), offset)
        for records in reader.poll(_LOOKUP_SECONDS).values():
            record = records.select(KEY, "@@offset", pl.col(fields).cast(pl.String, strict=False)).row(0, named=True)
            key = None if record[KEY] is None else record[KEY].decode(errors="replace")
            values = {"key": key} | {name: record[name] for name in fields}
            known = [f"{name} {value[-100:]!r}" for name, value in values.items() if value is not None]
            if known and record["@@offset"] == offset:
                return f" ({', '.join(known)})"
    return ""
