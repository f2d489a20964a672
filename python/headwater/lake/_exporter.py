"""The public interface of an export. `_workers/` decides when it commits, and `_commits/` does the work."""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from typing import Unpack

from headwater._arguments.durations import Duration, seconds
from headwater._clients.read_options import ReadOptions, TableOptions, accepts
from headwater._clients.types import ClusterOrFiles
from headwater._headwater import ReaderGroup, SchemaCache, is_backup, wait_for_own_records
from headwater._runtime.checkpoints import check_on_data_loss
from headwater._runtime.clients import Clients
from headwater._runtime.runnable import Runnable
from headwater.errors import MisuseError
from headwater.lake._commits.feed import Feed
from headwater.lake._commits.retention import DAY_SECONDS
from headwater.lake._commits.transfer import Settings
from headwater.lake._formats.detection import Location
from headwater.lake._progress import Progress
from headwater.lake._state.partitioning import parse_partition_by
from headwater.lake._tables.data_files import Encoding
from headwater.lake._tables.table import Format
from headwater.lake._workers.many_topics import ManyTopicsWorker
from headwater.lake._workers.one_topic import OneTopicWorker
from headwater.lake._workers.worker import ExportWorker, RunOptions

_ORDER_HINT = "pass the topic, the cluster, and then the directory"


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

    @accepts(TableOptions)
    def __init__(
        self,
        topic: str | Collection[str],
        cluster: ClusterOrFiles,
        to: Location,
        *,
        exclude: str | Collection[str] = (),
        format: Format | None = None,
        partition_by: str | Sequence[str] | None = None,
        overwrite: bool = False,
        retype: bool = False,
        dead_letters: str | None = None,
        group: str | None = None,
        hold_retention: bool = False,
        commit_interval: Duration = "1m",
        commit_records: int | None = None,
        merge: bool = False,
        retention: Duration | None = None,
        zstd_level: int = 1,
        **options: Unpack[TableOptions],
    ) -> None:
        self._include = _names("topic", topic)
        self._exclude = _names("exclude", exclude)
        self._has_many = not isinstance(topic, str) or "*" in topic
        if not isinstance(to, str | os.PathLike):
            raise MisuseError("`to` has the wrong type", hint=_ORDER_HINT)
        read = ReadOptions.of(options)
        if read.catalog is None and os.fspath(to).lower().endswith((".csv", ".json", ".jsonl")):
            raise MisuseError(
                f"an export writes a directory of Parquet files, but `{to}` is the name of a text file",
                hint="SQL writes such a file: `headwater sql QUERY --to FILE`, or `COPY (QUERY) TO 'FILE'` in Python",
            )
        super().__init__(", ".join(self._include))
        is_offline = isinstance(cluster, os.PathLike) or is_backup(cluster)
        for name, is_wrong, problem in [
            ("topic", not self._include, "must have at least one name or pattern"),
            ("exclude", self._exclude and not self._has_many, "needs a pattern or several topics"),
            ("commit_records", commit_records is not None and not commit_records >= 1, "must be at least 1"),
            ("zstd_level", zstd_level not in range(1, 23), "must be a number from 1 to 22"),
            ("retype", retype and overwrite, "does not apply together with `overwrite`"),
            ("bad_rows", dead_letters and read.bad_rows, "does not apply together with `dead_letters`"),
            ("dead_letters", dead_letters in (*self._include, ""), "must name another topic than the exported one"),
            ("dead_letters", dead_letters and is_offline, "needs a running broker"),
            ("group", not isinstance(group, str | None), "must be the name of a group"),
            ("group", group and is_offline, "needs a running broker"),
            ("hold_retention", hold_retention and is_offline, "needs a running broker"),
            ("hold_retention", hold_retention and read.end is not None, "would keep the records after `end` forever"),
            ("hold_retention", hold_retention and read.partitions, "would keep the other `partitions` forever"),
        ]:
            if is_wrong:
                mentioned = dict.fromkeys([name, "dead_letters", "overwrite", "end", "partitions"])
                raise MisuseError(f"`{name}` {problem}", arguments=mentioned)
        if group is not None:
            ReaderGroup.check_name(group, bool(hold_retention))
        check_on_data_loss(read.on_data_loss)
        clients = Clients(cluster, read.config)  # type: ignore[arg-type]
        self._options = RunOptions(
            clients=clients,
            is_offline=is_offline,
            commit_seconds=seconds("commit_interval", commit_interval, 0.001),
            dead_letters=dead_letters,
            group=group,
            hold_retention=bool(hold_retention),
        )
        self._settings = Settings(
            topic=self._label,
            cluster=cluster,
            to=to,
            format=format,
            options=replace(read, config=clients.for_scans),
            schemas=SchemaCache(read.schema_registry, keeps_own=False),
            partition_by=parse_partition_by(partition_by),
            overwrite=overwrite,
            retype=retype,
            commit_records=commit_records,
            merge=merge,
            encoding=Encoding(zstd_level, read.threads),
            retention_seconds=None if retention is None else seconds("retention", retention, DAY_SECONDS),
        )
        if self._has_many:
            _check_fits_many_topics(self._settings)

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
        self._workers[0].check_topics()
        return reached

    def _wait_for_own_records(self) -> None:
        if not self._options.is_offline:
            wait_for_own_records(self._include, self._settings.cluster, self._settings.options.config, self._exclude)

    def _create_workers(self) -> list[ExportWorker]:
        settings = self._workers[0].next_settings() if self._workers else self._settings
        if self._has_many:
            return [ManyTopicsWorker(settings, self._options, self._include, self._exclude)]
        return [OneTopicWorker(settings, self._options)]


def _names(argument: str, given: object) -> list[str]:
    names = [given] if isinstance(given, str) else given
    if not isinstance(names, Collection) or not all(isinstance(name, str) for name in names):
        raise MisuseError(f"`{argument}` has the wrong type", hint=_ORDER_HINT if argument == "topic" else None)
    return list(names)


def _check_fits_many_topics(settings: Settings) -> None:
    """Rejects the arguments that only make sense for one table."""
    for name, is_given in [("overwrite", settings.overwrite), ("retype", settings.retype)]:
        if is_given:
            raise MisuseError(
                f"`{name}` only applies to one topic",
                hint="export that topic to its own table, such as `lake/orders`",
                arguments={name: None},
            )
    # "latest" would skip the first records of every topic that appears later.
    start, end = Feed(settings.topic, settings.cluster, settings.options).bounds().offset_limits
    if start not in (None, "earliest") or end not in (None, "latest"):
        raise MisuseError("with many topics, `start` and `end` must be times", arguments={"start": None, "end": None})


@accepts(TableOptions)
def export(
    topic: str | Collection[str],
    cluster: ClusterOrFiles,
    to: Location,
    *,
    exclude: str | Collection[str] = (),
    format: Format | None = None,
    partition_by: str | Sequence[str] | None = None,
    overwrite: bool = False,
    retype: bool = False,
    dead_letters: str | None = None,
    group: str | None = None,
    hold_retention: bool = False,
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
        topic: a name, a pattern in which `*` stands for any text, or a list of them. Patterns skip internal topics.
        cluster: as in `scan`.
        to: a directory, a URL with `s3://`, `gs://`, `az://` or `abfss://`, or `NAMESPACE.TABLE` in a `catalog`.
        exclude: names or patterns of topics to leave out.
        format: "parquet", "iceberg" or "delta"; default: that of the existing table, or "parquet".
        partition_by: one or more columns whose values become folders, such as `["origin", "month(time)"]`. A column has
            text, integers or booleans, and at most 1,000 values. A time takes the unit `hour`, `day`, `month` or `year`
            in UTC, by default `day`, and adds a column such as `time_month`. The time of the record is "__timestamp".
        overwrite: replace a local Parquet export instead of continuing it. Only for one topic, like `retype`.
        retype: first give the table the types that hold all its values, or those of `value_schema`, and repair its bad
            rows. Numbers and times only become text if `value_schema` says so, as in "code string, ...". This rewrites
            the files in one commit, and also works if the topic no longer has their records.
        dead_letters: a topic for the records that cannot be decoded or do not fit the table's columns, which then stay
            out of the table. It gets each of them at least once, and is created if needed. Replaces `bad_rows`.
        group: a consumer group that gets the offsets after each commit, so that lag monitors show the export. The table
            still decides where it continues, and a failed commit to the group is only logged.
        hold_retention: add the group to `retention.groups` of each topic, so that records only expire once they are
            exported. This stays in effect when the export ends. The default group is named after `to`. Logs a warning
            if the user may not change a topic, and on Apache Kafka, which lacks the setting.
        commit_records: the maximum number of records in one commit; default: 2,000,000, or all for a new local table.
        merge: merge small files into large ones.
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
    exporter = Exporter(
        topic,
        cluster,
        to,
        exclude=exclude,
        format=format,
        partition_by=partition_by,
        overwrite=overwrite,
        retype=retype,
        dead_letters=dead_letters,
        group=group,
        hold_retention=hold_retention,
        commit_records=commit_records,
        merge=merge,
        retention=retention,
        zstd_level=zstd_level,
        **options,
    )
    return exporter.catch_up(timeout=timeout, progress=progress)
