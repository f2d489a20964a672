"""The public interface of an export. `_workers/` decides when it commits, and `_commits/` does the work."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Unpack

from headwater._arguments.durations import Duration, seconds
from headwater._clients.types import ClusterOrFiles
from headwater._headwater import wait_for_own_records
from headwater._runtime.runnable import Runnable
from headwater.lake._formats.detection import Location
from headwater.lake._options import ExportOptions, Settings, accepts_export_options
from headwater.lake._progress import Progress
from headwater.lake._workers.selection import Selection
from headwater.lake._workers.worker import ExportWorker


class Exporter(Runnable[ExportWorker, Progress]):
    """Keeps the tables of topics up to date. Takes the arguments of `headwater.export`, which describes them.

    >>> exporter = headwater.lake.Exporter("orders", broker, "orders", commit_interval="10s")
    >>> exporter.catch_up().records
    3

    `catch_up` exports the records that exist now. `run` and `start` also export all later ones, and pick up new
    topics that match a pattern. They try a topic that has failed again every minute. Records that are not yet committed
    at `stop` are left for the next run.

    Args:
        commit_interval: the time between two commits of `run` and `start`.
    """

    @accepts_export_options
    def __init__(
        self,
        topic: str | Collection[str],
        cluster: ClusterOrFiles,
        to: Location,
        *,
        commit_interval: Duration = "1m",
        **options: Unpack[ExportOptions],
    ) -> None:
        self._settings = Settings.of(cluster, to, options)
        self._selection = Selection(topic, self._settings)
        self._commit_seconds = seconds("commit_interval", commit_interval, 0.001)
        super().__init__(str(self._selection))

    @property
    def progress(self) -> Progress:
        """What the current or last run has done, and its lag."""
        return self._workers[0].progress() if self._workers else Progress()

    def catch_up(
        self, *, timeout: Duration | None = None, progress: bool | Callable[[Progress], object] = True
    ) -> Progress:
        """Exports the records that exist now, and returns the progress.

        After `start`, the export continues in the background. Otherwise it stops, and an outage is retried 8 times.

        Args:
            timeout: how long to wait; default: no limit.
            progress: True shows the progress in terminals and notebooks. A function is called with it instead.

        Raises:
            HeadwaterError: some of many topics have failed, and all others have caught up. It has the class of the
                first error, and `progress.topics` has all of them.
            TimedOutError: `timeout` has passed.
            ClosedError: another thread called `stop` first.
        """
        reached = super().catch_up(timeout=timeout, progress=progress)
        if topics := self._workers[0].topics:
            topics.check()
        return reached

    def _wait_for_own_records(self) -> None:
        settings = self._settings
        if not settings.is_offline:
            wait_for_own_records(
                self._selection.include, settings.cluster, settings.read.config, self._selection.exclude
            )

    def _create_workers(self) -> list[ExportWorker]:
        topics = self._workers[0].topics if self._workers else None
        if topics:
            self._settings = topics.next_settings()
        return [ExportWorker(self._selection, self._settings, self._commit_seconds)]


@accepts_export_options
def export(
    topic: str | Collection[str],
    cluster: ClusterOrFiles,
    to: Location,
    *,
    timeout: Duration | None = None,
    progress: bool | Callable[[Progress], object] = True,
    **options: Unpack[ExportOptions],
) -> Progress:
    """Writes the records of a topic to Parquet files in the directory `to`. The next call adds only the new records.

    >>> headwater.export("orders", broker, "orders").records
    3
    >>> headwater.export("orders", broker, "orders").records
    0

    With a pattern or a list of topics, `to` is a folder or a namespace, in which each topic gets a table. A topic that
    fails does not stop the others, and its error is raised at the end.

    >>> list(headwater.export("ord*", broker, "lake").topics)
    ['orders']

    The table has the columns of `headwater.scan`, and each committed record exactly once. It stores `format`,
    `partition_by` and the options that choose records and columns, so later exports need not repeat them. Only
    `config`, `schema_registry`, `dead_letters`, `group`, `hold_retention` and `retention` must be passed each time.
    `lake.Exporter` also follows the topics.

    A stored value only changes with `retype`. If a new one fits no wider type of its column, that table stops before
    the commit, unless you pass `dead_letters` or `bad_rows="column"`. The latter stores null, and the record in
    `__value_raw`, as happens by default to a record that cannot be decoded. If `columns` leaves out fields, the table
    stores no bad record, and needs `dead_letters` to continue.

    Args:
        topic: a name, a pattern in which `*` stands for any text, or a list of them. Patterns skip internal topics,
            also those of jobs and connectors.
        cluster: as in `scan`.
        to: a directory, a URL with `s3://`, `gs://`, `az://` or `abfss://`, or `NAMESPACE.TABLE` in a `catalog`.
        exclude: names or patterns of topics to leave out.
        format: "parquet", "iceberg" or "delta"; default: that of the existing table, or "parquet".
        partition_by: one or more columns whose values become folders, such as `["origin", "month(time)"]`. A column has
            text, integers or booleans, and at most 1,000 values. A time takes the unit `hour`, `day`, `month` or `year`
            in UTC, by default `day`, and adds a column such as `time_month`. The time of the record is "__timestamp".
        original_values: also store each value as `__value`, and each decoded key as `__key_bytes`, so that
            `headwater copy` can send the records back. The table keeps this option.
        drop: fields that the table never stores, such as `["email", "address.street"]`. It also removes them from an
            existing table. `"shop.*:email"` only applies to these topics. It is an error if no topic has the field,
            unless it ends in `?`. The table keeps its rules, and stores no bad record. Needs pyarrow.
        hash: like `drop`, but stores the HMAC-SHA256 of each value, with the secret in `HEADWATER_HASH_SECRET`.
        keep: what a table with `drop` or `hash` may store, although it could repeat their fields, such as "__key".
        filter: only export the records that match, as in `scan`. Each condition can begin with `TOPIC:`.
        overwrite: replace a local Parquet export instead of continuing it. Only for one topic, like `retype`.
        retype: first give the table the types that hold all its values, or those of `value_schema`, and repair its bad
            rows. Numbers and times only become text if `value_schema` says so, as in "code string, ...". This rewrites
            the files in one commit, and also works if the topic no longer has their records.
        dead_letters: a topic for the records that cannot be decoded or do not fit the table's columns, which then stay
            out of the table. It gets each of them at least once, and is created if needed. Replaces `bad_rows`.
        group: a consumer group that gets the offsets after each commit, so that lag monitors show the export. The table
            still decides where it continues, and a failed commit to the group is only logged.
        hold_retention: add the group to `retention.groups` of each topic, so that records only expire once they are
            exported. This stays in effect when the export ends. The default group is the one that the table has
            held with, or else named after `to`. Logs a warning if the user may not change a topic, and on Apache
            Kafka, which lacks the setting.
        commit_records: the maximum number of records in one commit; default: 2,000,000, or all for a new local table.
        merge: merge small files into large ones; default: only while following, and not in a Parquet directory.
            A table of the current state always merges them.
        retention: delete each period of `partition_by` this long after its last day, and leave out records of such
            periods. At least "1d"; default: keep all.
        zstd_level: compression level, from 1 to 22.
        timeout: how long to wait; default: no limit.
        progress: True shows the progress in terminals and notebooks. A function is called with it instead.
        start, end: as in `scan`. Offsets say where a new table starts and where this export ends. Times are the period
            of the table, so later exports must repeat an end time. Many topics only take times.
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
        CorruptRecordError: a value does not fit its column, or is bad in another way that the table does not keep.
        StorageError: the table cannot be read or written.
    """
    return Exporter(topic, cluster, to, **options).catch_up(timeout=timeout, progress=progress)
