"""The public interface of an export, and the thread that decides when it commits. `_commits/` does the work."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Unpack

from headwater._arguments.durations import Duration, seconds
from headwater._clients.read_options import ReadOptions, TableOptions, accepts
from headwater._clients.types import ClusterOrFiles
from headwater._headwater import Producer, SchemaCache, is_backup
from headwater._runtime.checkpoints import check_on_data_loss
from headwater._runtime.clients import Clients
from headwater._runtime.dead_letters import OVERHEAD_BYTES, BadRecord, dead_letter, sending_dead_letters
from headwater._runtime.runnable import Runnable
from headwater._runtime.topics import ensure_topic
from headwater._runtime.waits import waiting
from headwater._runtime.worker import Worker
from headwater.errors import HeadwaterError, MisuseError, OffsetError
from headwater.lake._commits.retention import DAY_SECONDS
from headwater.lake._commits.transfer import Settings, Transfer
from headwater.lake._formats.detection import Location
from headwater.lake._progress import Progress
from headwater.lake._state.partitioning import parse_partition_by
from headwater.lake._stores.store import storage_errors
from headwater.lake._tables.data_files import Encoding
from headwater.lake._tables.table import Format, log

# How often the lag is looked up between two commits.
LAG_SECONDS = 5.0
# A dead letter has more headers than its record, so it needs a higher limit than the exported topic.
DEAD_LETTER_BYTES_MAX = 64 << 20


class Exporter(Runnable["_ExportWorker", Progress]):
    """Keeps a table up to date with a topic. Takes the arguments of `headwater.export`, which describes them.

    >>> exporter = headwater.lake.Exporter("orders", broker, "orders", commit_interval="10s")
    >>> exporter.catch_up().records
    3

    `catch_up` exports the records that exist now. `run` and `start` also export all later ones. Records that are not
    yet committed at `stop` are left for the next run.

    Args:
        commit_interval: the time between two commits of `run` and `start`.
    """

    @accepts(TableOptions)
    def __init__(
        self,
        topic: str,
        cluster: ClusterOrFiles,
        to: Location,
        *,
        format: Format | None = None,
        partition_by: str | Sequence[str] | None = None,
        overwrite: bool = False,
        retype: bool = False,
        dead_letters: str | None = None,
        commit_interval: Duration = "1m",
        commit_records: int | None = None,
        merge: bool = False,
        retention: Duration | None = None,
        zstd_level: int = 1,
        **options: Unpack[TableOptions],
    ) -> None:
        for name, is_valid in [("topic", isinstance(topic, str)), ("to", isinstance(to, str | os.PathLike))]:
            if not is_valid:
                raise MisuseError(
                    f"`{name}` has the wrong type", hint="pass the topic, the cluster, and then the directory"
                )
        read = ReadOptions.of(options)
        if read.catalog is None and os.fspath(to).lower().endswith((".csv", ".json", ".jsonl")):
            raise MisuseError(
                f"an export writes a directory of Parquet files, but `{to}` is the name of a text file",
                hint="SQL writes such a file: `headwater sql QUERY --to FILE`, or `COPY (QUERY) TO 'FILE'` in Python",
            )
        super().__init__(topic)
        is_offline = isinstance(cluster, os.PathLike) or is_backup(cluster)
        for name, is_wrong, problem in [
            ("commit_records", commit_records is not None and not commit_records >= 1, "must be at least 1"),
            ("zstd_level", zstd_level not in range(1, 23), "must be a number from 1 to 22"),
            ("retype", retype and overwrite, "does not apply together with `overwrite`"),
            ("bad_rows", dead_letters and read.bad_rows, "does not apply together with `dead_letters`"),
            ("dead_letters", dead_letters in (topic, ""), "must name another topic than the exported one"),
            ("dead_letters", dead_letters and is_offline, "needs a running broker"),
        ]:
            if is_wrong:
                raise MisuseError(
                    f"`{name}` {problem}", arguments={name: None, "dead_letters": None, "overwrite": None}
                )
        check_on_data_loss(read.on_data_loss)
        self._clients = Clients(cluster, read.config)  # type: ignore[arg-type]
        self._can_follow = read.end is None and not is_offline
        self._commit_seconds = seconds("commit_interval", commit_interval, 0.001)
        self._dead_letters = dead_letters
        self._settings = Settings(
            topic=topic,
            cluster=cluster,
            to=to,
            format=format,
            options=replace(read, config=self._clients.for_scans),
            schemas=SchemaCache(read.schema_registry, keeps_own=False),
            partition_by=parse_partition_by(partition_by),
            overwrite=overwrite,
            retype=retype,
            commit_records=commit_records,
            merge=merge,
            encoding=Encoding(zstd_level, read.threads),
            retention_seconds=None if retention is None else seconds("retention", retention, DAY_SECONDS),
        )

    @property
    def progress(self) -> Progress:
        """What the current or last run has done, and its lag."""
        return self._workers[0].progress() if self._workers else Progress()

    def _create_workers(self) -> list[_ExportWorker]:
        settings = self._workers[0].transfer.next_settings() if self._workers else self._settings
        return [_ExportWorker(self, settings)]


class _DeadLetters:
    """Sends bad records to a topic. It keeps its producer from one commit to the next."""

    def __init__(self, clients: Clients, topic: str) -> None:
        self._clients = clients
        self._topic = topic
        self._producer: Producer | None = None

    def send(self, records: list[BadRecord]) -> None:
        topic = self._topic
        limit = DEAD_LETTER_BYTES_MAX
        with waiting(f"the topic `{topic}`"), sending_dead_letters():
            if self._producer is None:
                with self._clients.admin() as admin:
                    ensure_topic(admin, topic, None, {"max.message.bytes": limit})
                self._producer = self._clients.producer(max_request_size=limit, buffer_memory=2 * limit)
            try:
                for record in records:
                    self._producer.produce(topic, **dead_letter(record, limit - OVERHEAD_BYTES)._asdict())
                self._producer.flush()
            except BaseException:
                self.close()
                raise

    def close(self) -> None:
        if self._producer is not None:
            with suppress(HeadwaterError):
                self._producer.close(0)
        self._producer = None


class _ExportWorker(Worker):
    def __init__(self, exporter: Exporter, settings: Settings) -> None:
        super().__init__(exporter._label, log)
        self._exporter = exporter
        self._dead_letters = _DeadLetters(exporter._clients, exporter._dead_letters) if exporter._dead_letters else None
        send_dead_letters = self._dead_letters.send if self._dead_letters else None
        self.transfer = Transfer(settings, send_dead_letters, on_commit=self.succeeded)

    def close(self) -> None:
        if self._dead_letters:
            self._dead_letters.close()

    def progress(self) -> Progress:
        done = self.transfer.progress
        # The first commit can take long, so the export counts as running once the cluster has answered.
        state = "running" if self.state == "starting" and done.lag is not None else self.state
        return replace(done, state=state, blocked_by=self.waits.describe())

    def attempt(self) -> None:
        if self.is_following and not self._exporter._can_follow:
            raise MisuseError(
                "an export with `end`, or without a running broker, cannot follow", hint="call `catch_up`"
            )
        due = 0.0
        while not self.stopping.is_set():
            goals = self.open_goals()
            now = time.monotonic()
            if goals or (self.is_following and (now >= due or self.transfer.has_full_commit())):
                with storage_errors():
                    self.transfer.catch_up(is_following=self.is_following)
                self.succeeded()
                due = now + self._exporter._commit_seconds
            for goal in goals:
                goal.is_reached = True
            self.pause(min(due - time.monotonic(), LAG_SECONDS) if self.is_following else LAG_SECONDS)

    def is_temporary(self, error: Exception) -> bool:
        # Retry only after the cluster has answered once. Before that, the address or the topic is probably wrong.
        if self.transfer.progress.lag is None:
            return isinstance(error, OffsetError) and error.retriable
        return super().is_temporary(error)


@accepts(TableOptions)
def export(
    topic: str,
    cluster: ClusterOrFiles,
    to: Location,
    *,
    format: Format | None = None,
    partition_by: str | Sequence[str] | None = None,
    overwrite: bool = False,
    retype: bool = False,
    dead_letters: str | None = None,
    commit_records: int | None = None,
    merge: bool = False,
    retention: Duration | None = None,
    zstd_level: int = 1,
    timeout: Duration | None = None,
    progress: bool | Callable[[Progress], object] = True,
    **options: Unpack[TableOptions],
) -> Progress:
    """Writes the records of a topic to Parquet files in the directory `to`. The next call adds only the new records.

    >>> headwater.export("orders", broker, "orders").records
    3
    >>> headwater.export("orders", broker, "orders").records
    0

    The table has the columns of `headwater.scan`, and each committed record exactly once. It stores `format`,
    `partition_by` and the options that choose records and columns, so later exports need not repeat them. Only
    `config`, `schema_registry`, `dead_letters` and `retention` must be passed each time. `lake.Exporter` also follows
    the topic.

    A stored value only changes with `retype`. If a new one fits no wider type of its column, its field is null,
    `__value_raw` has the record, and `Progress.bad_rows` counts it.

    Args:
        cluster: as in `scan`.
        to: a directory, a URL with `s3://`, `gs://`, `az://` or `abfss://`, or `NAMESPACE.TABLE` in a `catalog`.
        format: "parquet", "iceberg" or "delta"; default: that of the existing table, or "parquet".
        partition_by: one or more columns whose values become folders, such as `["origin", "month(time)"]`. A column has
            text, integers or booleans, and at most 1,000 values. A time takes the unit `hour`, `day`, `month` or `year`
            in UTC, by default `day`, and adds a column such as `time_month`. The time of the record is "__timestamp".
        overwrite: replace a local Parquet export instead of continuing it.
        retype: first give the table the types that hold all its values, or those of `value_schema`, and repair its bad
            rows. This rewrites its files in one commit, and also works if the topic no longer has their records.
        dead_letters: a topic for the records that cannot be decoded or do not fit the table's columns, which then stay
            out of the table. It gets each of them at least once, and is created if needed. Replaces `bad_rows`.
        commit_records: the maximum number of records in one commit; default: 2,000,000, or all for a new local table.
        merge: merge small files into large ones.
        retention: delete each period of `partition_by` this long after its last day, and leave out records of such
            periods. At least "1d"; default: keep all.
        zstd_level: compression level, from 1 to 22.
        timeout: how long to wait; default: no limit.
        progress: True shows the progress in terminals and notebooks. A function is called with it instead.
        start, end: as in `scan`. Offsets say where a new table starts and where this export ends. Times are the period
            of the table, so later exports must repeat an end time.
        current_state: keep only the last row of each key, as in `scan`. A commit replaces the files with changed keys.
            Excludes `retention`, `key_schema`, `end`, a time as `start`, and `partition_by` in a Parquet directory.
            Experimental.
        on_data_loss: the losses since the last export that only cause a warning, as in `scan`.
        on_unknown_order: what the current state does if times do not order two partitions, as in `scan`.
        catalog: a pyiceberg `Catalog`, or the name of one in `.pyiceberg.yaml`. An Iceberg table works without one.
        storage_options: the settings of the object store, as in `scan`. They are not stored.
        options: the other options of `scan`, such as `columns`, `value_format`, `value_schema` and `config`. `threads`
            also encode the files.

    Raises:
        MisuseError: an argument is invalid, the format is ambiguous, `to` holds something else, or `value_schema`
            would change stored values without `retype`.
        MissingLibraryError: the extra for the format is not installed.
        DataLossError: the topic lacks records, and `on_data_loss` does not accept that.
        CorruptRecordError: a value does not match and `bad_rows` is "fail".
        StorageError: the table cannot be read or written.
    """
    exporter = Exporter(
        topic,
        cluster,
        to,
        format=format,
        partition_by=partition_by,
        overwrite=overwrite,
        retype=retype,
        dead_letters=dead_letters,
        commit_records=commit_records,
        merge=merge,
        retention=retention,
        zstd_level=zstd_level,
        **options,
    )
    return exporter.catch_up(timeout=timeout, progress=progress)
