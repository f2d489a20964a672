"""The runtime of the tasks of one instance: restore, read, compute, and commit in one transaction.

Between two steps, everything in memory is committed, so a task can be handed over by forgetting it. After any failure
the whole session is discarded, and the next one starts from the changelog. The group accepts a
transaction only from the current owner of its tasks.
"""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, suppress
from dataclasses import replace

import polars as pl

from headwater._clients.types import GroupMetadata, OffsetAndMetadata
from headwater._headwater import Admin
from headwater._runtime.waits import Obstacle
from headwater.errors import HeadwaterError
from headwater.streams._errors import StateError, log
from headwater.streams._operators.inputs import Repartition, Source
from headwater.streams._operators.node import Node, Output
from headwater.streams._operators.rows import START
from headwater.streams._operators.store import Store
from headwater.streams._operators.tables import ChangeSource
from headwater.streams._operators.task import JobPlan, Task, deliver
from headwater.streams._runner.changelog import Restoration, changes
from headwater.streams._runner.definition import Start
from headwater.streams._runner.progress import waiting_for_cluster
from headwater.streams._runner.reader import Reader, TableReader
from headwater.streams._runner.topics import Settings, offsets
from headwater.streams._runner.writer import Writer

# The metadata of a committed offset that tells other instances that its task has closed its windows.
CLOSED = "windows closed"
_IDLE_CHECK_SECONDS = 0.5
_OUTAGE_SECONDS = 2
# Tables are also read without a batch. Otherwise compaction could remove a tombstone before it is applied.
_TABLE_READ_SECONDS = 5
# The input of a step, by partition and node.
Records = dict[int, dict[Node, pl.DataFrame]]


class Session:
    """The tasks of an instance and their clients."""

    def __init__(
        self, settings: Settings, plan: JobPlan, admin: Admin, instance: str, starts: Mapping[str, Start]
    ) -> None:
        self._settings = settings
        self._plan = plan
        self._admin = admin
        self._starts = starts
        self.tasks: dict[int, Task] = {}
        self._restoration: Restoration | None = None
        self._is_assigned = False
        self._can_purge = True
        self._bypassed: set[Repartition] = set()
        # Tasks that need a step even without records.
        self._due: set[int] = set()
        # When a partition last had a record, and since when its newest known event time is unchanged.
        self._active_at: dict[tuple[Node, int], float] = {}
        self._newest_since: dict[tuple[Node, int], tuple[int, float]] = {}
        self._idle_checked_at = 0.0
        # The last time for which a partition of a table was checked for being idle.
        self._awaited_times: dict[tuple[Node, int], int] = {}
        self._readers: dict[Node, Reader] = {
            node: Reader(settings, node, with_headers=node in plan.with_headers) for node in plan.inputs
        }
        self._tables = [TableReader(settings, table, admin) for table in plan.tables]
        self._tables_read_at = time.monotonic()
        # The output of the next transaction. Loading a table can add dead letters to it.
        self._output = Output(settings.dead_letters)
        self._loading = self._load_tables()
        self._writer = Writer(settings, instance, {sink.topic: sink.encoding for sink in plan.sinks})

    def close(self) -> None:
        self.warn_of_null_fields()
        with suppress(HeadwaterError), ExitStack() as clients:
            clients.callback(self._writer.producer.close, 1)
            clients.callback(self._writer.dead_letters.close)
            clients.callback(self._end_restoration)
            for reader in (*self._readers.values(), *self._tables):
                clients.callback(reader.consumer.close)

    def forget(self, partitions: set[int]) -> None:
        """Drops tasks that another instance may now change."""
        self.tasks = {partition: task for partition, task in self.tasks.items() if partition not in partitions}
        self._is_assigned = False
        if self._restoration and partitions & self._restoration.tasks.keys():
            self._end_restoration()

    def restore(self, partitions: set[int], note_wait: Callable[[Obstacle], None]) -> bool:
        """Continues to restore these tasks and to load the tables. Returns whether all are ready for `step`."""
        if missing := partitions - self.tasks.keys():
            if self._restoration is None:
                # Ends the transaction that the previous session of this instance may have left open.
                with waiting_for_cluster():
                    self._writer.producer.init_transactions()
                self._restoration = Restoration(self._admin, self._settings, self._plan, sorted(missing))
            if self._restoration.poll(note_wait):
                self.tasks |= self._restoration.tasks
                self._end_restoration()
                self._is_assigned = False
            self._require_memory()
            return False
        if (obstacle := next(self._loading, None)) is not None:
            note_wait(obstacle)
            self._require_memory()
            return False
        if not self._is_assigned:
            for reader in self._readers.values():
                reader.assign(self._admin, self.tasks.values(), self._starts.get(reader.node.topic))
            self._is_assigned = True
            self._due = set(self.tasks)
            self._active_at = {}
            self._newest_since = {}
            self._bypassed = set()
        return True

    def step(
        self, member: GroupMetadata, note_wait: Callable[[Obstacle], None], *, close_windows: bool
    ) -> Output | None:
        """Processes and commits what has arrived. Returns None if there was nothing to commit."""
        began_at = time.monotonic()
        self._align()
        self._advance_idle()
        records = self._poll()
        for task in self.tasks.values():
            if close_windows and not task.has_closed_windows:
                task.close_windows()
                self._due.add(task.partition)
        if not self._due and time.monotonic() < self._tables_read_at + _TABLE_READ_SECONDS:
            return None
        output = self._output
        self._output = Output(self._settings.dead_letters)
        with waiting_for_cluster():
            self._tables = [table.current(self._admin) for table in self._tables]
        for table in self._tables:
            for obstacle in table.catch_up(self._admin, output):
                note_wait(obstacle)
                self._require_memory()
        self._tables_read_at = time.monotonic()
        if output.rejected or output.warnings:
            self._due |= self.tasks.keys()
        if not self._due:
            return None
        tasks = self._compute(records, output)
        if (seconds := time.monotonic() - began_at) > self._settings.batch_timeout_ms / 1000:
            message = "job %s: a batch took %.0f s and must be repeated; raise `batch_timeout` or lower `batch_size`"
            log.warning(message, self._settings.name, seconds)
        with waiting_for_cluster():
            self._commit(output, tasks, member)
        return output

    def warn_of_null_fields(self) -> None:
        for reader in self._readers.values():
            reader.warn_of_null_fields()

    def lag_of(self, node: Source | Repartition, partition: int) -> int:
        return self._readers[node].consumer.lag((node.topic, partition)) or 0

    def lag(self) -> int:
        total = 0
        for source in self._plan.sources:
            total += sum(self.lag_of(source, partition) for partition in self.tasks)
        return total

    def waiting_for(self) -> tuple[str, ...]:
        """Returns the partitions that are read to their end, but at least a window behind the others in event time."""
        distance_ms = self._plan.span_ms + (self._settings.idle_ms or 0)
        behind = []
        for source in self._plan.peers:
            for partition, task in sorted(self.tasks.items()):
                if task.clock(source) + distance_ms <= task.newest(source) and not self.lag_of(source, partition):
                    behind.append(f"{source.topic}-{partition}")
        return tuple(behind)

    def stores(self) -> Iterator[tuple[str, Store]]:
        restoring = self._restoration.tasks if self._restoration else {}
        for task in (self.tasks | restoring).values():
            yield from task.stores.items()
        for table in self._tables:
            yield table.node.name, table.store
            yield table.node.name, table.removals

    def purge(self) -> None:
        """Deletes the records of repartition topics that were processed and committed."""
        before = {}
        for node in self._plan.repartitions:
            for partition, task in self.tasks.items():
                before[node.topic, partition] = task.checkpoint.offsets[node.name]
        if not before or not self._can_purge:
            return
        try:
            self._admin.delete_records(before)
        except HeadwaterError as error:
            # Event Hubs has no such call.
            if error.code not in ("UNSUPPORTED_VERSION", "POLICY_VIOLATION"):
                raise
            self._can_purge = False
            topics = ", ".join(f"`{node.topic}`" for node in self._plan.repartitions)
            message = "job %s: the cluster cannot delete processed records; to free their space, set a retention on %s"
            log.warning(message, self._settings.name, topics)

    def _load_tables(self) -> Iterator[Obstacle]:
        for table in self._tables:
            yield from table.load(self._admin, self._output)

    def _end_restoration(self) -> None:
        if self._restoration:
            self._restoration.close()
        self._restoration = None

    def _poll(self) -> Records:
        records: Records = defaultdict(dict)
        for node, reader in self._readers.items():
            for partition, batch in reader.poll().items():
                records[partition][node] = batch
                self._active_at[node, partition] = time.monotonic()
            # Positions also move without records, past transaction markers and aborted records.
            for partition, offset in reader.positions().items():
                if self.tasks[partition].checkpoint.offsets[node.name] != offset:
                    self.tasks[partition].checkpoint.offsets[node.name] = offset
                    self.tasks[partition].checkpoint.last_records[node.name] = reader.last_record(partition, offset)
                    self._due.add(partition)
        return records

    def _compute(self, records: Records, output: Output) -> list[Task]:
        """Runs the tasks that are due, and those that they hand rows to. Returns all these tasks."""
        tables = {table.node.name: table.store for table in self._tables}
        bypassed = list(filter(self._can_bypass, self._plan.repartitions))
        due = self._due
        self._due = set()
        changed = set()
        while due:
            for partition in sorted(due):
                task = self.tasks[partition]
                step = task.step(records.pop(partition, {}), tables, output, self._settings.state_bytes_max)
                self._mark_idle_tables(task, step.awaited_times)
                output.records += [(self._settings.changelog, rows) for rows in changes(task)]
            self._require_memory()
            changed |= due
            due = deliver(output, self.tasks, bypassed)
        return [self.tasks[partition] for partition in sorted(changed)]

    def _can_bypass(self, node: Repartition) -> bool:
        """Returns whether the rows of a repartition can go straight to their tasks, in the same transaction.

        This instance must have all tasks, so that no other can commit to the topic. It must also have read the topic
        to its end, because rows and watermarks must not overtake earlier ones.
        """
        if node not in self._bypassed and len(self.tasks) == self._plan.count:
            with waiting_for_cluster():
                ends = offsets(self._admin, node.topic, list(self.tasks))
            if all(self.tasks[partition].checkpoint.offsets[node.name] >= end for partition, end in ends.items()):
                self._bypassed.add(node)
        return node in self._bypassed

    def _commit(self, output: Output, tasks: list[Task], member: GroupMetadata) -> None:
        positions = {}
        # With the ids of the topics, the commit fails if an input was recreated. That is needed because the dead
        # letters could then have the headers of other records.
        ids = []
        for task in tasks:
            metadata = CLOSED if task.has_closed_windows else ""
            for node in task.inputs:
                positions[node.topic, task.partition] = OffsetAndMetadata(task.checkpoint.offsets[node.name], metadata)
                if topic_id := task.checkpoint.topic_ids[node.name]:
                    ids.append((node.topic, task.partition, topic_id))
        positions |= {(self._settings.tasks, task.partition): OffsetAndMetadata(0) for task in tasks}
        self._writer.commit(output, positions, replace(member, topic_ids=(*member.topic_ids, *ids)))

    def _mark_idle_tables(self, task: Task, awaited_times: Mapping[Node, int]) -> None:
        """Lets the deletions of a table expire although the partition of this task gets no records."""
        for source, time_ms in awaited_times.items():
            place = source, task.partition
            if source not in task.inputs or time_ms <= self._awaited_times.get(place, START):
                continue
            assert isinstance(source, ChangeSource)
            self._awaited_times[place] = time_ms
            with waiting_for_cluster():
                end = offsets(self._admin, source.topic, [task.partition])[task.partition]
            if task.checkpoint.offsets[source.name] >= end:
                task.mark_idle(source, time_ms)
                self._due.add(task.partition)

    def _align(self) -> None:
        """Pauses partitions that are ahead of one with a backlog. This changes no result, but keeps the state small."""
        for source, peers in self._plan.peers.items():
            behind = []
            for peer in peers:
                behind += [task.clock(peer) for p, task in self.tasks.items() if self._has_backlog(peer, p)]
            limit = min(behind) + self._plan.span_ms if behind else float("inf")
            ahead = {p for p, task in self.tasks.items() if source in task.inputs and task.clock(source) > limit}
            self._readers[source].pause(ahead)

    def _has_backlog(self, source: Source, partition: int) -> bool:
        return self.lag_of(source, partition) > self._settings.batch_size // self._plan.count

    def _advance_idle(self) -> None:
        """Moves the clocks of idle partitions.

        The alternative, a stored flag for an idle partition, would still be set after a crash. Windows would then close
        before the records that have arrived meanwhile are read.
        """
        now = time.monotonic()
        idle_ms = self._settings.idle_ms
        if idle_ms is None or now < self._idle_checked_at + _IDLE_CHECK_SECONDS:
            return
        self._idle_checked_at = now
        for source in self._plan.peers:
            for task, seconds in self._silent(source, now, idle_ms):
                if task.advance(source, int(seconds * 1000) - idle_ms):
                    self._due.add(task.partition)

    def _silent(self, source: Source, now: float, least_ms: int) -> Iterator[tuple[Task, float]]:
        """Yields the tasks whose partition is silent, with the seconds since they last heard of a newer event time."""
        silent = []
        for partition, task in self.tasks.items():
            place = source, partition
            if place not in self._newest_since or self._newest_since[place][0] != task.newest(source):
                self._newest_since[place] = task.newest(source), now
            if source not in task.inputs:
                continue
            active_at = self._active_at.setdefault(place, now)
            if now - active_at >= least_ms / 1000:
                silent.append(partition)
        # Ask for the end offsets, because a backlog, an outage or an open transaction also looks like silence.
        ends = offsets(self._admin, source.topic, silent) if silent else {}
        if time.monotonic() - now > _OUTAGE_SECONDS:
            # After an outage, start the wait again, so that producers can deliver what they have buffered.
            self._active_at.clear()
            return
        for partition, end in ends.items():
            if self.tasks[partition].checkpoint.offsets[source.name] >= end:
                yield self.tasks[partition], now - self._newest_since[source, partition][1]

    def _require_memory(self) -> None:
        sizes: Counter[str] = Counter()
        for name, store in self.stores():
            sizes[name] += store.size_bytes
        if sizes.total() > self._settings.state_bytes_max:
            raise StateError(
                f"the state needs {sizes.total():,} bytes, most of them in `{sizes.most_common(1)[0][0]}`, but "
                f"`state_bytes_max` is {self._settings.state_bytes_max:,}",
                hint="raise the limit, start more instances, give joins a `within`, or set `idle` if a silent "
                "partition keeps windows open",
            )
