"""Reads the input topics. Each has its own consumer, because a poll decodes with one schema."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from functools import partial

import polars as pl

from headwater._headwater import Admin
from headwater._runtime.origins import continued, origin_of
from headwater._runtime.topics import read_to_end
from headwater._runtime.waits import Obstacle
from headwater.errors import AuthorizationError, HeadwaterError, OffsetError
from headwater.streams._errors import RESET_HINT, StateError, log
from headwater.streams._mistakes import Sample
from headwater.streams._operators.inputs import TOMBSTONE, Repartition, Source, TableSource
from headwater.streams._operators.node import RAW, RAW_KEY, REASON, Output
from headwater.streams._operators.rows import CLOCK, CLOCK_OFFSET, KEY, TIME
from headwater.streams._operators.store import Store
from headwater.streams._operators.task import Plan, Task
from headwater.streams._runner.definition import Start
from headwater.streams._runner.topics import Settings, describe_read, offsets

_LOOKUP_SECONDS = 10
_TYPE = "__type"


class Reader:
    """Reads some partitions of one input."""

    def __init__(
        self, settings: Settings, node: Source | Repartition, *, on_gap: str = "none", is_sampled: bool = True
    ) -> None:
        self.node, self._settings = node, settings
        self.consumer = settings.consumer(auto_offset_reset=on_gap)
        self._paused: set[int] = set()
        # The columns to ask the client for, besides the value, and their names in the job.
        self._columns = {"key": KEY, "partition": "@@partition", "offset": "@@offset", "timestamp": TIME}
        if isinstance(node, Source):
            self._columns["__tombstone"] = TOMBSTONE
            if settings.dead_letters:
                self._columns |= {"__key": RAW_KEY, "__value": RAW}
            if _TYPE in node.fields:
                self._columns[_TYPE] = "@@type"
        self._sample = Sample(settings.name, node) if is_sampled and isinstance(node, Source) else None

    def assign(self, admin: Admin, tasks: Iterable[Task], start: Start | None) -> None:
        """Continues at the checkpoints of these tasks, after checking that the topic still has those offsets."""
        name, topic = self.node.name, self.node.topic
        own = {task.partition: task for task in tasks if self.node in task.inputs}
        topic_id = admin.describe_topic(topic).topic_id
        starts, ends = (offsets(admin, topic, list(own), at) for at in ("earliest", "latest"))
        self.pause(set())
        self.consumer.assign((topic, partition) for partition in own)
        for partition, task in own.items():
            checkpoint = task.checkpoint
            if start and str(partition) in start["offsets"]:
                checkpoint.offsets.setdefault(name, start["offsets"][str(partition)])
                checkpoint.topic_ids.setdefault(name, start["topic_id"])
            checkpoint.offsets.setdefault(name, starts[partition])
            if checkpoint.topic_ids.setdefault(name, topic_id) != topic_id:
                self._continue_in_copy(admin, task, topic_id)
            if checkpoint.topic_ids[name] != topic_id or (offset := checkpoint.offsets[name]) > ends[partition]:
                raise StateError(
                    f"the topic `{topic}` was recreated or truncated after the job read it", hint=RESET_HINT
                )
            if offset < starts[partition]:
                self._lose(f"offsets {offset} to {starts[partition] - 1} of `{topic}-{partition}` were deleted unread")
            self.consumer.seek((topic, partition), max(offset, starts[partition]))

    def _continue_in_copy(self, admin: Admin, task: Task, topic_id: str) -> None:
        """Moves a checkpoint to the topic if that is a copy of the one that the task has read.

        Only a planned promotion keeps each transaction whole, so that state and results match the input.
        """
        name, checkpoint = self.node.name, task.checkpoint
        position = {task.partition: checkpoint.offsets[name]}
        if not (copy := continued(admin, self.node.topic, checkpoint.topic_ids[name], position)):
            return
        written = (topic for node in task.plan.nodes for topic in node.topics if topic)
        for topic in sorted({self.node.topic, self._settings.changelog, *written}):
            if (origin := origin_of(admin, topic)) and not origin.is_planned:
                self._lose(f"`{topic}` was copied without a planned promotion, so results may be missing or repeated")
                break
        for loss in copy.losses:
            self._lose(loss)
        checkpoint.topic_ids[name], checkpoint.offsets[name] = topic_id, copy.offsets.get(task.partition, 0)

    def _lose(self, problem: str) -> None:
        if self._settings.on_data_loss == "fail":
            hint = 'pass `on_data_loss="warn"` to `Job` to continue'
            raise OffsetError(problem, fatal=True, hint=hint, arguments={"on_data_loss": "warn"})
        log.warning("job %s: %s", self._settings.name, problem)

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
        options = {"max_records": self._settings.batch_size, **node.decoding} if isinstance(node, Source) else {}
        batch = self.consumer.poll_arrow(timeout=timeout, columns=[*self._columns, "value"], **options)
        if not len(batch):
            return {}
        records = pl.DataFrame(batch).rename(self._columns)
        if isinstance(node, Source):
            records = self._named(records, node)
        if self._sample:
            self._sample.add(records)
        return {partition: part for (partition,), part in records.partition_by("@@partition", as_dict=True).items()}

    def _named(self, records: pl.DataFrame, source: Source) -> pl.DataFrame:
        """Gives the columns the names that `Source` expects. The client renames fields such as `key` and `offset`."""
        key_errors = ["@@key reason", "@@bad key"] if source.decoding.get("key_format") else []
        records.columns = [*self._columns.values(), *source.decoded_columns, REASON, "@@bad value", *key_errors]
        if key_errors:
            reason = pl.coalesce(REASON, "invalid key: " + pl.col("@@key reason"))
            records = records.with_columns(pl.col(KEY).cast(pl.Binary), reason)
        if _TYPE in source.fields:
            # A real field of this name wins, as in the output of another job.
            records = records.with_columns(pl.coalesce(_TYPE, "@@type"))
        return records


class TableReader(Reader):
    """Keeps all partitions of a table in one store."""

    def __init__(self, settings: Settings, table: TableSource, admin: Admin) -> None:
        self._table = table
        self._topic_id, self._count = self._describe(admin)
        super().__init__(settings, table, on_gap="earliest")
        self.store = Store(table.store_schema)
        self.consumer.assign((table.topic, partition) for partition in range(self._count))
        if any(offsets(admin, table.topic, range(self._count), "earliest").values()):
            with suppress(AuthorizationError):
                if admin.describe_config(table.topic)["cleanup.policy"].value == "delete":
                    message = "job %s: the table %s may lack rows, because its topic is not compacted and lost records"
                    log.warning(message, settings.name, table.topic)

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

    def catch_up(self, output: Output) -> Iterator[Obstacle]:
        """Applies everything that is committed now. Yields after each batch."""
        ends = self.consumer.end_offsets(self.consumer.assignment())
        while any(self.consumer.position(partition) < end for partition, end in ends.items()):
            self._apply(self.poll(timeout=0.02), output)
            yield f"the new records of the table `{self._table.topic}`"
        self.warn_of_null_fields()

    def _apply(self, batches: dict[int, pl.DataFrame], output: Output) -> None:
        if batches:
            self._table.apply(pl.concat(batches.values()), self.store, output, self._count)

    def _describe(self, admin: Admin) -> tuple[str, int]:
        topic = admin.describe_topic(self._table.topic)
        return topic.topic_id, len(topic.partitions)


def explain_lateness(settings: Settings, plan: Plan, output: Output) -> str:
    """Returns a warning that names the record that made the most rows of a step late."""
    causes = pl.concat(output.late_rows).group_by("@@topic", "@@partition", CLOCK_OFFSET)
    worst = causes.agg(pl.len(), (pl.col(CLOCK) - pl.col(TIME)).min()).top_k(1, by=["len", CLOCK])
    topic, partition, offset, count, ahead_ms = worst.row(0)
    if offset is None:
        cause, hint = "`idle` or `close_windows`", "use a longer `idle`, and close windows only after the last input"
    else:
        cause = f"the record at offset {offset}{_keys_of(settings, plan, topic, partition, offset)}"
        hint = "if the time of that record is wrong, see `future` of `job.stream`; otherwise raise `grace` or `within`"
    return (
        f"{'1 row is' if count == 1 else f'{count:,} rows are'} late, because {cause} moved the clock of "
        f"`{topic}-{partition}` ahead by {timedelta(milliseconds=ahead_ms)} or more; `job.progress.late` counts all "
        f"late rows\nhint: {hint}"
    )


def _keys_of(settings: Settings, plan: Plan, topic: str, partition: int, offset: int) -> str:
    """Describes a record by its key and by the fields that the job groups by. Returns "" if it cannot be read.

    This fetches the record again, because another instance or an earlier run may have read it.
    """
    source = next(node for node in plan.sources if node.topic == topic)
    keys = {name for node in plan.repartitions for name in node.key}
    fields = [name for name in source.fields if name in keys]
    reader = Reader(replace(settings, batch_size=1), source, is_sampled=False)
    with suppress(HeadwaterError, pl.exceptions.PolarsError), reader.consumer:
        reader.consumer.assign([(topic, partition)])
        reader.consumer.seek((topic, partition), offset)
        for records in reader.poll(_LOOKUP_SECONDS).values():
            record = records.select(KEY, "@@offset", pl.col(fields).cast(pl.String, strict=False)).row(0, named=True)
            values = {"key": record[KEY] and record[KEY].decode(errors="replace")} | {n: record[n] for n in fields}
            known = [f"{name} {value[-100:]!r}" for name, value in values.items() if value is not None]
            if known and record["@@offset"] == offset:
                return f" ({', '.join(known)})"
    return ""
