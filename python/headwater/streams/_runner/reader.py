"""Reads the input topics. Each has its own consumer, because a poll decodes with one schema."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress

import polars as pl

from headwater._headwater import Admin, scan
from headwater.errors import AuthorizationError, MisuseError, OffsetError
from headwater.streams._errors import RESET_HINT, StateError
from headwater.streams._mistakes import Sample
from headwater.streams._operators.inputs import RECORD_COLUMNS, TOMBSTONE, Repartition, Source, TableSource
from headwater.streams._operators.node import RAW, REASON, Output
from headwater.streams._operators.rows import KEY
from headwater.streams._operators.store import ID, Store
from headwater.streams._operators.task import Task
from headwater.streams._runner.topics import Settings, log, offsets


class Reader:
    """Reads some partitions of one input."""

    def __init__(self, settings: Settings, node: Source | Repartition, *, on_gap: str = "none") -> None:
        self.node, self._settings = node, settings
        self.consumer = settings.consumer(auto_offset_reset=on_gap)
        self._paused: set[int] = set()
        self._sample = Sample(settings.name, node) if isinstance(node, Source) else None

    def assign(self, admin: Admin, tasks: Iterable[Task]) -> None:
        """Continues at the checkpoints of these tasks, after checking that the topic still has those offsets."""
        name, topic = self.node.name, self.node.topic
        checkpoints = {task.partition: task.checkpoint for task in tasks if self.node in task.inputs}
        topic_id = admin.describe_topic(topic).topic_id
        starts, ends = (offsets(admin, topic, list(checkpoints), at) for at in ("earliest", "latest"))
        self.pause(set())
        self.consumer.assign((topic, partition) for partition in checkpoints)
        for partition, checkpoint in checkpoints.items():
            offset = checkpoint.offsets.setdefault(name, starts[partition])
            if checkpoint.topic_ids.setdefault(name, topic_id) != topic_id or offset > ends[partition]:
                raise StateError(f"the topic `{topic}` was recreated or truncated after the job read it\n{RESET_HINT}")
            if offset < starts[partition]:
                lost = f"offsets {offset} to {starts[partition] - 1} of `{topic}-{partition}` were deleted unread"
                if self._settings.on_data_loss == "fail":
                    raise OffsetError(f'{lost}\nhint: `Job(..., on_data_loss="warn")` continues', fatal=True)
                log.warning("job %s: %s", self._settings.name, lost)
            self.consumer.seek((topic, partition), max(offset, starts[partition]))

    def pause(self, partitions: set[int]) -> None:
        """Pauses exactly these partitions."""
        if partitions != self._paused:
            self.consumer.resume((self.node.topic, partition) for partition in self._paused - partitions)
            self.consumer.pause((self.node.topic, partition) for partition in partitions)
            self._paused = partitions

    def positions(self) -> dict[int, int]:
        return {each.partition: position.offset for each, position in self.consumer.positions().items()}

    def lag(self, partition: int) -> int | None:
        return self.consumer.lag((self.node.topic, partition))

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
        batch = self.consumer.poll_arrow(timeout=timeout, columns=[*RECORD_COLUMNS, "value"], **options)
        if not len(batch):
            return {}
        records = pl.DataFrame(batch)
        if isinstance(node, Source):
            key_errors = ["@@key reason", "@@key raw"] if node.decoding.get("key_format") else []
            records.columns = [*RECORD_COLUMNS.values(), *node.fields, REASON, RAW, *key_errors]
            if key_errors:
                key = pl.coalesce(pl.col(KEY).cast(pl.Binary), "@@key raw")
                reason = pl.coalesce(REASON, "invalid key: " + pl.col("@@key reason"))
                records = records.with_columns(key, reason).drop(key_errors)
            records = self._mark_tombstones(records, node)
        else:
            records = records.rename(RECORD_COLUMNS)
        if self._sample:
            self._sample.add(records)
        return {partition: part for (partition,), part in records.partition_by("@@partition", as_dict=True).items()}

    def _mark_tombstones(self, records: pl.DataFrame, source: Source) -> pl.DataFrame:
        """A tombstone and a value whose fields are all null decode alike, so this reads such records again as bytes."""
        records = records.with_columns(pl.all_horizontal(pl.col(*source.fields, REASON).is_null()).alias(TOMBSTONE))
        if not records[TOMBSTONE].any():
            return records
        doubtful = records.filter(TOMBSTONE).group_by("@@partition")
        start, end = (dict(doubtful.agg(bound).iter_rows()) for bound in (pl.min("@@offset"), pl.max("@@offset") + 1))
        raw = scan(
            source.topic,
            self._settings.target,
            partitions=list(start),
            start=start,
            end=end,
            columns=["partition", "offset", "value"],
            isolation_level="read_uncommitted",
            config=self._settings.clients.connection,
        )
        try:
            values = pl.DataFrame(raw).drop_nulls("value").rename(RECORD_COLUMNS, strict=False)
        except Exception as error:
            raise raw._failure() or error from None
        place = pl.struct("@@partition", "@@offset")
        return records.with_columns(pl.col(TOMBSTONE) & ~place.is_in(values.select(place).to_series().implode()))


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

    def catch_up(self, output: Output) -> Iterator[None]:
        """Applies everything that is committed now. Yields after each batch."""
        ends = self.consumer.end_offsets(self.consumer.assignment())
        while any(self.consumer.position(partition) < end for partition, end in ends.items()):
            if batches := self.poll(timeout=0.02):
                changes = self._table.changes(pl.concat(batches.values()), output)
                if self._count > 1:
                    self._require_one_partition_per_key(changes)
                self.store.replay(changes)
            yield
        self.warn_of_null_fields()

    def _require_one_partition_per_key(self, changes: pl.DataFrame) -> None:
        """Partitions have no common order, so a key in two of them has no latest value."""
        columns = [*self._table.key, "@@partition"]
        places = pl.concat([self.store.find(changes[ID])[columns], changes[columns]]).unique()
        if len(moved := places.filter(pl.col(self._table.key).is_duplicated())):
            key, partitions = moved.group_by(self._table.key).all().row(0)
            raise MisuseError(
                f"the key {key!r} is in the partitions {sorted(partitions)} of `{self._table.topic}`: the topic has "
                "grown, or its producers use different partitioners\n"
                "hint: write the current rows to a new topic, and use that as the table"
            )

    def _describe(self, admin: Admin) -> tuple[str, int]:
        topic = admin.describe_topic(self._table.topic)
        return topic.topic_id, len(topic.partitions)
