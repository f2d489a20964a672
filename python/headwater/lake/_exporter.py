"""The public interface of an export, and the thread that decides when it commits. `_transfer.py` does the work."""

from __future__ import annotations

import inspect
import os
import time
from collections.abc import Callable
from contextlib import suppress
from difflib import get_close_matches
from typing import Any

from headwater._durations import Duration, seconds
from headwater._headwater import is_backup
from headwater._runtime.clients import Clients
from headwater._runtime.dead_letters import OVERHEAD_BYTES, BadRecord, dead_letter
from headwater._runtime.runnable import Runnable
from headwater._runtime.topics import ensure_topic
from headwater._runtime.waits import waiting
from headwater._runtime.worker import Worker
from headwater._types import ClusterOrFiles, Position
from headwater.errors import HeadwaterError, MisuseError, OffsetError
from headwater.lake._files import Encoding
from headwater.lake._formats import Location
from headwater.lake._progress import Progress
from headwater.lake._retention import DAY_SECONDS
from headwater.lake._source import Feed
from headwater.lake._store import storage_errors
from headwater.lake._table import Format, log
from headwater.lake._transfer import Settings, Transfer

# How often the lag is looked up between two commits.
LAG_SECONDS = 5.0
# A dead letter has more headers than its record, so it needs a higher limit than the exported topic.
DEAD_LETTER_BYTES_MAX = 64 << 20
# The options that an exporter shares with `scan`.
SCAN_OPTIONS = (
    *("partitions", "isolation_level", "columns", "batch_size", "bad_rows", "envelope", "schema_registry"),
    *("value_format", "value_schema", "key_format", "key_schema", "threads"),
)


class Exporter(Runnable["_ExportWorker", Progress]):
    """Adds the committed records of a topic to a table, each exactly once, and creates the table if needed.

    `catch_up` exports the records that exist now. `run` and `start` also export all later ones. Records that are not
    yet committed at `stop` are left for the next run.

    The format of the values is recognized as in `headwater.sql`, unless you give `value_format` or `envelope`.
    `value_format=None` keeps the bytes.

    A stored value never changes. If a new one fits no wider type of its column, its field is null, `__value_raw` has
    the record, and `Progress.bad_rows` counts it.

    The table stores `format`, `partition_by`, `current_state` and the options that choose records and columns, so later
    exporters need not repeat them. It does not store `config`, `schema_registry` and `dead_letters`, so pass them
    each time.

    Args:
        cluster: a `Broker`, the address of any Kafka-compatible cluster, a stopped broker's directory as a `Path`, or a
            backup as in `scan`.
        to: a directory, `s3://BUCKET/PREFIX`, or `NAMESPACE.TABLE` in a `catalog`. S3 uses the `AWS_*` variables.
        format: "parquet", "iceberg" or "delta"; default: that of the existing table, or "parquet".
        catalog: a pyiceberg `Catalog`, or the name of one in `.pyiceberg.yaml`. An Iceberg table works without one.
        partition_by: a column with timestamps, dates or ISO 8601 text, or with milliseconds since 1970 if its name ends
            in `_ms`; the time of the record is "__timestamp", or "timestamp" in a raw table. The table is partitioned
            by a new column `NAME_day` with the day in UTC, which begins with `record_` instead of `__`.
        current_state: keep only the last row of each key, and remove the keys that a tombstone or a change event
            deletes. A commit replaces the files with changed keys. Iceberg and Delta delete the replaced files after 10
            minutes. Needs pyarrow. Excludes `retention`, and times as `start` or `end`.
        start, end: positions as in `scan`. Offsets say where a new table starts and where this run ends. Times are
            the period of the table, so later runs must repeat an end time. `end` works only with `catch_up`.
        overwrite: the first run replaces a local Parquet export instead of continuing it.
        on_data_loss: the losses since the last run that only cause a warning, as in `scan`.
        dead_letters: a topic for the records that cannot be decoded or do not fit the table's columns, which then stay
            out of the table. It gets each of them at least once, and is created if needed. Replaces `bad_rows`.
        commit_interval: the time between two commits of `run` and `start`.
        commit_records: the maximum number of records in one commit; a larger lag is committed without waiting. Default:
            2,000,000, but `catch_up` creates a local table with a single commit.
        merge: merge small files: all at the end of `catch_up`, and ten of similar size at a time while running.
        retention: delete each day of `partition_by` this long after its end, and leave out records of such days. At
            least "1d"; default: keep all days. The table does not store it.
        zstd_level: compression level, from 1 to 22.
        config: client settings, such as those for TLS and SASL.
        options: the other arguments of `scan`, such as `value_format`, `value_schema`, `columns` and `partitions`.
            Its `threads` also encode the files.

    Raises:
        MisuseError: an argument is invalid, the format is ambiguous, `to` holds something else, or `value_schema`
            would change stored values.
        MissingLibraryError: the extra for the format or for S3 is not installed.
        DataLossError: the topic lacks records, and `on_data_loss` does not accept that.
        CorruptRecordError: a value does not match and `bad_rows` is "fail".
        StorageError: the table cannot be read or written.
    """

    def __init__(
        self,
        topic: str,
        cluster: ClusterOrFiles,
        to: Location,
        *,
        format: Format | None = None,
        catalog: Any = None,
        partition_by: str | None = None,
        current_state: bool | None = None,
        start: Position | None = None,
        end: Position | None = None,
        overwrite: bool = False,
        on_data_loss: str = "fail",
        dead_letters: str | None = None,
        commit_interval: Duration = "1m",
        commit_records: int | None = None,
        merge: bool = False,
        retention: Duration | None = None,
        zstd_level: int = 1,
        config: dict[str, Any] | None = None,
        **options: Any,
    ) -> None:
        for name, is_valid in [("topic", isinstance(topic, str)), ("to", isinstance(to, str | os.PathLike))]:
            if not is_valid:
                raise MisuseError(
                    f"`{name}` has the wrong type", hint="pass the topic, the cluster, and then the directory"
                )
        _check_names(options)
        super().__init__(topic)
        is_offline = isinstance(cluster, os.PathLike) or is_backup(cluster)
        for name, is_wrong, problem in [
            ("commit_records", commit_records is not None and not commit_records >= 1, "must be at least 1"),
            ("partition_by", not isinstance(partition_by, str | None), "must be the name of one column with times"),
            ("zstd_level", zstd_level not in range(1, 23), "must be a number from 1 to 22"),
            ("bad_rows", dead_letters and options.get("bad_rows"), "does not apply together with `dead_letters`"),
            ("current_state", not isinstance(current_state, bool | None), "must be True or False"),
            ("dead_letters", dead_letters in (topic, ""), "must name another topic than the exported one"),
            ("dead_letters", dead_letters and is_offline, "needs a running broker"),
        ]:
            if is_wrong:
                raise MisuseError(f"`{name}` {problem}", arguments={name: None, "dead_letters": None})
        self._clients = Clients(cluster, config)  # type: ignore[arg-type]
        self._can_follow = end is None and not is_offline
        self._commit_seconds, self._dead_letters = seconds("commit_interval", commit_interval, 0.001), dead_letters
        feed = Feed(
            topic, cluster, on_data_loss, options | {"config": self._clients.for_scans, "current_state": current_state}
        )
        kept = None if retention is None else seconds("retention", retention, DAY_SECONDS)
        encoding = Encoding(zstd_level, options.get("threads"))
        self._settings = Settings(
            feed, to, format, catalog, partition_by, start, end, overwrite, commit_records, merge, encoding, kept
        )

    @property
    def progress(self) -> Progress:
        """What the current or last run has done, and its lag."""
        return self._workers[0].progress() if self._workers else Progress()

    def _create_workers(self) -> list[_ExportWorker]:
        return [_ExportWorker(self)]

    def _send_dead_letters(self, records: list[BadRecord]) -> None:
        topic, limit = str(self._dead_letters), DEAD_LETTER_BYTES_MAX
        with waiting(f"the topic `{topic}`"), self._clients.admin() as admin:
            ensure_topic(admin, topic, None, {"max.message.bytes": limit})
            producer = self._clients.producer(max_request_size=limit, buffer_memory=2 * limit)
            try:
                for record in records:
                    producer.produce(topic, **dead_letter(record, limit - OVERHEAD_BYTES)._asdict())
                producer.flush()
            finally:
                with suppress(HeadwaterError):
                    producer.close(0)


def option_names() -> set[str]:
    """Returns the keyword arguments of an exporter, including those that it passes to `scan`."""
    parameters = inspect.signature(Exporter).parameters.values()
    return {each.name for each in parameters if each.kind is each.KEYWORD_ONLY} | {*SCAN_OPTIONS}


def _check_names(options: dict[str, Any]) -> None:
    known = option_names()
    if unknown := options.keys() - known:
        name = min(unknown)
        if name == "follow":
            hint = "`lake.Exporter(...).run()` follows a topic"
        elif name in ("lake", "sample"):
            hint = "it only applies to a scan"
        elif similar := get_close_matches(name, known, 1):
            hint = f"did you mean `{similar[0]}`?"
        else:
            hint = "`help(headwater.lake.Exporter)` lists the options"
        raise MisuseError(f"unknown option `{name}`", hint=hint)


class _ExportWorker(Worker):
    def __init__(self, exporter: Exporter) -> None:
        super().__init__(exporter._label, log)
        self._exporter = exporter
        set_aside = exporter._send_dead_letters if exporter._dead_letters else None
        self.transfer = Transfer(exporter._settings, set_aside, on_commit=self.succeeded)

    def progress(self) -> Progress:
        done = self.transfer.progress
        # The first commit can take long, so the export counts as running once the cluster has answered.
        state = "running" if self.state == "starting" and done.lag is not None else self.state
        return done._replace(state=state, blocked_by=self.waits.describe())

    def attempt(self) -> None:
        if self.is_following and not self._exporter._can_follow:
            raise MisuseError(
                "an export with `end`, or without a running broker, cannot follow", hint="call `catch_up`"
            )
        due = 0.0
        while not self.stopping.is_set():
            goals, now = self.open_goals(), time.monotonic()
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


def export(
    topic: str,
    cluster: ClusterOrFiles,
    to: Location,
    *,
    timeout: Duration | None = None,
    progress: bool | Callable[[Progress], object] = True,
    **options: Any,
) -> Progress:
    """Writes the records of a topic to Parquet files in the directory `to`. The next call adds only the new records.

    Short for `lake.Exporter(topic, cluster, to, **options).catch_up()`, which describes all options and errors.

    Args:
        timeout: how long to wait; default: no limit.
        progress: True shows the progress in terminals and notebooks. A function is called with it instead.
        options: for example `value_format=None` to keep the bytes, `partition_by="__timestamp"` for a folder per
            day, `start`, `end`, `overwrite=True`, or `format="iceberg"`.
    """
    return Exporter(topic, cluster, to, **options).catch_up(timeout=timeout, progress=progress)
