"""The loop that keeps a table up to date: load its offsets, scan from there, write files, commit."""

from __future__ import annotations

import logging
import queue
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import pyarrow as pa

from headwater.errors import HeadwaterError, MisuseError, OffsetError
from headwater.lake._bad_records import OnBadRecords, read_good
from headwater.lake._columns import check_no_new_text, retyped
from headwater.lake._days import check_partitioning
from headwater.lake._files import committing
from headwater.lake._formats import Location, open_table
from headwater.lake._merge import merge_files
from headwater.lake._progress import Display, Progress
from headwater.lake._source import OnDataLoss, Source, batches, check_unchanged, has_declared_types
from headwater.lake._table import ConflictError, Format, State

logger = logging.getLogger("headwater.lake")

# How often the lag is looked up between two commits.
LAG_SECONDS = 5.0
RETRY_SECONDS_MIN, RETRY_SECONDS_MAX = 0.5, 30.0
# Conflicts in a row during which the offsets of the table do not move.
CONFLICTS_MAX = 20


class Exporter:
    """Adds the committed records of a topic to a table, each exactly once.

    `run` exports on the calling thread. In a `with` block, the exporter follows the topic in the background.

    The table stores `format`, `partition_by` and the options that choose records and columns, so later exporters need
    not repeat them. It does not store `config` and `schema_registry`, so pass them each time.

    Args:
        target: a `Broker`, the address of any Kafka-compatible cluster, or a stopped broker's directory as a `Path`.
        to: a directory, `s3://BUCKET/PREFIX`, or `NAMESPACE.TABLE` in a `catalog`. S3 uses the `AWS_*` variables.
            A directory from `Admin.export` is continued too; its files are rewritten once.
        format: "parquet", "iceberg" or "delta"; default: that of the existing table, or "parquet".
        catalog: a pyiceberg `Catalog`, or the name of one in `.pyiceberg.yaml`. An Iceberg table works without one.
        partition_by: a column with timestamps, dates or ISO 8601 text, or with milliseconds since 1970 if its name ends
            in `_ms`; "timestamp" is the time of the record. The table gets a column `NAME_day` with the day in UTC,
            and is partitioned by it.
        start: where a new table starts, as in `scan`; a time stands for the first offset from that time on. Default:
            the first retained record. An existing table continues from its own offsets.
        on_data_loss: what to do if records were deleted before they were exported, or the topic was recreated. "warn"
            issues a `RuntimeWarning` and continues with the records that exist.
        on_bad_records: a function that gets lists of the records that cannot be decoded, which then stay out of the
            table. It is called before the commit, so it gets each record at least once. Replaces `bad_rows`.
        commit_interval: seconds between two commits while following.
        commit_records: maximum number of records in one commit. A larger lag is committed without waiting.
        merge: merge small files: all at the end of a single run, and ten of similar size at a time while following.
        zstd_level: compression level, from 1 to 22.
        progress: True shows progress and lag in terminals and notebooks. A callable gets each new `Progress`.
        options: the other arguments of `scan`, such as `value_format`, `value_schema`, `columns` and `config`.

    Attributes:
        progress: what the exporter has done so far, and its lag.

    Raises:
        MisuseError: an argument is invalid, or `to` holds something else.
        MissingLibraryError: the extra for the format or for S3 is not installed.
    """

    def __init__(
        self,
        topic: str,
        target: Any,
        to: Location,
        *,
        format: Format | None = None,
        catalog: Any = None,
        partition_by: str | None = None,
        start: Any = None,
        on_data_loss: OnDataLoss = "fail",
        on_bad_records: OnBadRecords | None = None,
        commit_interval: float = 60.0,
        commit_records: int = 2_000_000,
        merge: bool = False,
        zstd_level: int = 1,
        progress: bool | Callable[[Progress], object] = True,
        **options: Any,
    ) -> None:
        for name, value in (("commit_interval", commit_interval), ("commit_records", commit_records)):
            if not value > 0:
                raise MisuseError(f"{name} expects a positive number, got {value}")
        if on_bad_records and options.get("bad_rows"):
            raise MisuseError("bad_rows does not apply if bad records are set aside; remove it")
        self._on_bad_records = on_bad_records
        self.progress = Progress(0, 0, 0, 0, None, {})
        self._source = Source(topic, target, on_data_loss, options)
        self._table = open_table(to, format, catalog)
        self._partition_by, self._start, self._merge, self._zstd_level = partition_by, start, merge, zstd_level
        self._commit_interval, self._commit_records = commit_interval, int(commit_records)
        self._display = Display(topic, progress)
        self._working = threading.RLock()
        self._is_stopped = False
        # The calls of `run` and the `with` block that are under way.
        self._uses, self._counting = 0, threading.Lock()
        # Unlike an Event, a SimpleQueue may be used by a signal handler.
        self._wakeups: queue.SimpleQueue[None] = queue.SimpleQueue()
        self._thread = threading.Thread()
        self._failure: Exception | None = None
        if start is not None and self._table.state is not None:
            logger.warning("ignoring the start, because the table `%s` continues from its offsets", self._table.name)

    def run(self, follow: bool = False) -> Progress:
        """Exports the records that exist now, and with `follow` all later ones, until `stop` or Ctrl-C.

        While following, it waits for a cluster or a store that has become unavailable. Inside a `with` block, call
        `run()` to commit at once.

        Raises:
            OffsetError: records are missing or the topic was recreated, and `on_data_loss` is "fail".
            MisuseError: the options or the types of the records do not fit the table.
            CorruptRecordError: a value does not match and `bad_rows` is "fail".
            StorageError: the table cannot be read or written.
        """
        self._count_use(1)
        try:
            if follow:
                self._follow()
            else:
                self._catch_up(is_following=self._thread.is_alive())
        finally:
            self._count_use(-1)
            self._display.clear()
        return self.progress

    def _count_use(self, change: int) -> None:
        """Forgets a `stop` when the last use ends, so that the next one exports again."""
        with self._counting:
            self._uses += change
            if self._uses == 0:
                self._is_stopped = False

    def stop(self) -> None:
        """Makes `run` return after the current commit. Can be called from any thread and from a signal handler.

        If nothing is running, the next `run` returns at once. Later runs and `with` blocks export again.
        """
        self._is_stopped = True
        self._wakeups.put(None)

    def __enter__(self) -> Exporter:
        """Checks the topic and the table, and starts to follow in the background."""
        self._look()
        self._failure, self._is_stopped = None, False
        self._count_use(1)
        self._thread = threading.Thread(target=self._follow_in_background, name="headwater-lake", daemon=True)
        self._thread.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Exports the remaining records and stops. Raises the error that has ended the background thread, if any."""
        try:
            if kind is None and self._failure is None:
                self.run()
        finally:
            self.stop()
            self._thread.join()
            self._count_use(-1)
        if kind is None and self._failure is not None:
            raise self._failure

    def _follow_in_background(self) -> None:
        try:
            self.run(follow=True)
        except Exception as error:
            logger.error("stopped exporting to `%s`: %s", self._table.name, error)
            self._failure = error

    def _follow(self) -> None:
        due, retry_seconds = 0.0, RETRY_SECONDS_MIN
        while not self._is_stopped:
            try:
                if (now := time.monotonic()) < due:
                    self._look()
                if now >= due or (self.progress.lag or 0) >= self._commit_records:
                    self._catch_up(is_following=True)
                    due = now + self._commit_interval
                seconds, retry_seconds = min(due - time.monotonic(), LAG_SECONDS), RETRY_SECONDS_MIN
            except HeadwaterError as error:
                if not self._is_temporary(error):
                    raise
                logger.warning("%s; retrying in %g s", error, retry_seconds)
                seconds, retry_seconds = retry_seconds, min(2 * retry_seconds, RETRY_SECONDS_MAX)
            with suppress(queue.Empty):
                self._wakeups.get(timeout=max(seconds, 0))

    def _is_temporary(self, error: HeadwaterError) -> bool:
        # Before the first success, the cause is more likely a wrong address or name.
        if self.progress.lag is None:
            return False
        is_accepted = isinstance(error, OffsetError) and self._source.on_data_loss == "warn"
        return error.retriable or is_accepted or isinstance(error, TimeoutError | ConnectionError)

    def _look(self) -> tuple[State, dict[int, int]]:
        """Loads the table, and returns the state to continue from and the ends of the partitions."""
        with self._working:
            self._table.refresh()
            self._table.recover()
            state = self._table.state or self._source.first_state(self._start, self._partition_by)
            check_unchanged("partition_by", state.partition_by, self._partition_by)
            state, ends = self._source.compare(state, self._table.gap)
            self._report(lag=sum(ends.values()) - sum(state.offsets.values()), offsets=state.offsets, uncommitted=0)
            return state, ends

    def _catch_up(self, *, is_following: bool) -> None:
        with self._working:
            state, goal = self._look()
            if self._needs_commit(state, goal) and self._table.make_writable(self._zstd_level):
                logger.info("rewrote the single export `%s` as a table", self._table.name)
                state, goal = self._look()
            conflicts = 0
            while not self._is_stopped and self._needs_commit(state, ends := self._next_ends(state.offsets, goal)):
                try:
                    self._commit(state, ends)
                except ConflictError:
                    if (conflicts := conflicts + 1) >= CONFLICTS_MAX:
                        raise
                    logger.warning("another writer has changed `%s`; continuing from its offsets", self._table.name)
                before, (state, ends) = state, self._look()
                goal = {partition: min(end, goal.get(partition, 0)) for partition, end in ends.items()}
                conflicts = conflicts if state.offsets == before.offsets else 0
            if self._merge and not self._is_stopped:
                merge_files(self._table, self._zstd_level, only_similar=is_following)

    def _next_ends(self, offsets: dict[int, int], goal: dict[int, int]) -> dict[int, int]:
        """Advances all partitions by the same share of their lag, so that a commit covers few days."""
        lags = {partition: max(goal[partition] - offset, 0) for partition, offset in offsets.items()}
        lag_left = sum(lags.values())
        records_left, ends = min(self._commit_records, lag_left), {}
        for partition, lag in lags.items():
            share = lag and lag * records_left // lag_left
            ends[partition] = offsets[partition] + share
            lag_left, records_left = lag_left - lag, records_left - share
        return ends

    def _needs_commit(self, state: State, ends: dict[int, int]) -> bool:
        if stored := self._table.state:
            return bool(self._table.gap) or (stored.topic_id, stored.offsets) != (state.topic_id, ends)
        # Fields that are named in the options may only be known from the first record on.
        names_fields = "columns" in state.options or state.partition_by not in (None, "timestamp")
        return ends != state.offsets or not names_fields

    def _read(self, before: State, ends: dict[int, int]) -> tuple[Iterator[pa.RecordBatch], State]:
        if self._on_bad_records and before.options.keys() & {"value_format", "key_format", "envelope"}:
            return read_good(self._source, before, ends, self._on_bad_records)
        records, state = self._source.read(before, ends)
        return batches(records), state

    def _commit(self, before: State, ends: dict[int, int]) -> None:
        records, state = self._read(before, ends)
        check_partitioning(state)
        if not has_declared_types(state.options):
            check_no_new_text(before.schema, state.schema)
        changed = [field for field in state.schema if field not in before.schema]
        needs_rewrite = retyped(before.schema, state.schema) if self._table.has_schema else changed
        outdated = self._table.files() if needs_rewrite else []
        if changed:
            columns = ", ".join(f"{field.name} {field.type}" for field in changed)
            logger.info("new or wider columns: %s" if self._table.state else "columns: %s", columns)
        if outdated:
            logger.info("rewriting the files of the table with these columns: %d", len(outdated))
        with committing(self._table, state, self._zstd_level) as commit:
            for file in outdated:
                commit.rewrite([file])
            commit.append(self._counted(records))
        added, done = commit.files[len(outdated) :], self.progress
        self._report(
            records=done.records + done.uncommitted,
            commits=done.commits + 1,
            files=done.files + len(added),
            bytes_written=done.bytes_written + sum(file.size for file in added),
            lag=max((done.lag or 0) - sum(state.offsets.values()) + sum(before.offsets.values()), 0),
            offsets=state.offsets,
            uncommitted=0,
        )

    def _counted(self, records: Iterator[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        for batch in records:
            yield batch
            self._report(uncommitted=self.progress.uncommitted + len(batch))

    def _report(self, **changes: Any) -> None:
        if (progress := self.progress._replace(**changes)) != self.progress:
            self.progress = progress
            self._display.show(progress)


def export(topic: str, target: Any, to: Location, *, follow: bool = False, **options: Any) -> Progress:
    """Adds the records of a topic that a table lacks, and creates the table if needed.

    Short for `Exporter(topic, target, to, **options).run(follow)`, which describes the arguments and the errors.
    """
    return Exporter(topic, target, to, **options).run(follow)
