"""Writes, describes, checks and restores backups."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, date, datetime
from functools import partial
from os import PathLike
from typing import Any, Literal

from headwater._arguments.durations import Duration
from headwater._arguments.mistakes import explained
from headwater._clients.types import ClusterLike, Position
from headwater._display import html
from headwater._headwater import start_backup, start_backup_check, start_backup_description, start_restore
from headwater.copies._job import Copier
from headwater.copies._progress import Progress
from headwater.errors import MisuseError


@dataclass(frozen=True)
class StoredPartition:
    """A partition in a backup.

    Attributes:
        partition: its number.
        start: its first offset.
        end: the offset after its last batch.
        gaps: the offsets whose loss was accepted.
        open_transactions: how many transactions a restore would abort.
        stopped: why its backup does not continue, or None.
    """

    partition: int
    start: int
    end: int
    gaps: tuple[range, ...]
    open_transactions: int
    stopped: str | None


@dataclass(frozen=True)
class StoredTopic:
    """A topic in a backup.

    Attributes:
        topic: its name, which deleted topics may share with it.
        topic_id: its id in the cluster that was backed up.
        deleted_ms: when the backup noticed its deletion, in ms since 1970, or None.
        records: the number of its records, including aborted ones.
        size_bytes: the size of its batches.
        config: its settings.
        partitions: its partitions.
    """

    topic: str
    topic_id: str
    deleted_ms: int | None
    records: int
    size_bytes: int
    config: dict[str, str]
    partitions: tuple[StoredPartition, ...]


@dataclass(frozen=True)
class StoredPoint:
    """A recovery point in a backup.

    Attributes:
        time_ms: when it was taken, in ms since 1970.
        exact: whether it splits no transaction.
    """

    time_ms: int
    exact: bool


@dataclass(frozen=True)
class BackupDescription:
    """What a backup holds at one manifest.

    Attributes:
        location: its directory or URL.
        cluster_id: the id of the cluster that was backed up.
        manifest: the number of the manifest, for `restore` and `BackupSnapshot`.
        time_ms: when the cluster was in this state, in ms since 1970.
        complete: whether the manifest ends a round that has stored everything, so that no partition has stopped.
        recovery_point: the last one that all topics have reached, or None.
        objects: the number of data objects.
        size_bytes: the size of all topics.
        topics: sorted by name, including deleted ones.
        groups: the groups with offsets.
        schemas: the number of schema versions.
        acls: the number of ACLs.
        quotas: the number of users, client ids and addresses with quotas.
        warnings: those of the call that returned this. They also go to the logger `headwater.copies`.
    """

    location: str
    cluster_id: str
    manifest: int
    time_ms: int
    complete: bool
    recovery_point: StoredPoint | None
    objects: int
    size_bytes: int
    topics: tuple[StoredTopic, ...]
    groups: tuple[str, ...]
    schemas: int
    acls: int
    quotas: int
    warnings: tuple[str, ...] = ()

    @property
    def time(self) -> datetime:
        """`time_ms` as a date and time in UTC."""
        return datetime.fromtimestamp(self.time_ms / 1000, UTC)

    def _repr_html_(self) -> str:
        rows = [(one.topic, len(one.partitions), one.records, html.size(one.size_bytes)) for one in self.topics]
        title = f"{self.location}, manifest {self.manifest} of {self.time:%Y-%m-%d %H:%M:%S} UTC"
        return html.table(title, ["topic", "partitions", "records", "size"], rows)


@dataclass(frozen=True)
class BackupCheck:
    """The result of `check_backup`. It is true if there are no problems.

    Attributes:
        problems: what is damaged or missing, with topic, partition and offsets.
        strays: the number of objects that no manifest lists. They are being written, or the next run deletes them.
        backup: the newest state, or None if its manifests are damaged.
    """

    problems: tuple[str, ...]
    strays: int
    backup: BackupDescription | None

    def __bool__(self) -> bool:
        return not self.problems


@explained
def backup(
    cluster: ClusterLike,
    to: str | PathLike[str],
    *,
    topics: str | Collection[str] = "*",
    exclude: str | Collection[str] = (),
    retention: Duration | None = None,
    group: str | None = None,
    hold_retention: bool = False,
    schema_registry: str | Mapping[str, Any] | None = None,
    throttle: int | str | None = None,
    on_data_loss: Literal["fail", "warn"] = "fail",
    recopy: bool = False,
    config: Mapping[str, Any] | None = None,
    storage_options: Mapping[str, Any] | None = None,
    timeout: Duration | None = None,
    progress: bool | Callable[[Progress], object] = True,
) -> BackupDescription:
    """Adds what is new in a running cluster to its backup, and returns what the backup now holds.

    >>> stored = headwater.copies.backup(broker, "backup")
    >>> [(each.topic, each.records) for each in stored.topics]
    [('orders', 3)]

    It stores topics with their offsets and transactions, settings, group offsets, schemas, ACLs and quotas, but no
    credentials. After an interruption, the next call continues where this one stopped.

    Args:
        cluster: the cluster to back up, which can also be Apache Kafka. Only `group` and `hold_retention` change it.
        to: a directory, or a URL with `s3://`, `gs://`, `az://` or `abfss://`.
        topics: names, or patterns in which `*` stands for any text.
        exclude: names or patterns of topics to leave out.
        retention: how long records stay after their upload; default: forever. Compacted topics keep all keys.
        group: a consumer group that gets the offsets of each manifest, so that lag monitors show the backup. A failed
            commit to it is only a warning.
        hold_retention: add the group to `retention.groups` of each topic, so that records only expire in the cluster
            once they are backed up. This stays in effect when the backup ends. The default group is named after `to`.
            Warns if the user may not change a topic, and on Apache Kafka, which lacks the setting.
        schema_registry: the cluster's registry, as in `scan`; default: its topic `_schemas`.
        throttle: the limit in bytes per second, such as `"50MB"`; default: none.
        on_data_loss: if the cluster has removed records before their backup, "fail" stops the partition, and "warn"
            records the gap and continues.
        recopy: copy topics with a stopped partition or a missing object again. Earlier manifests keep the old copies.
        config: client settings.
        storage_options: the settings of the object store, as in `scan`.
        timeout: how long to wait; default: no limit. An outage is retried for a minute.
        progress: True shows the progress in terminals and notebooks. A function is called with it instead.

    Raises:
        OffsetError: a partition has stopped. The message names its offsets, and all others are backed up.
        StorageError: the store has failed or ignores conditions, or another backup has taken over.
        BrokerError: a topic does not exist.
        MisuseError: an argument is invalid, or the location belongs to another cluster.
    """
    job = Copier("backup", partial(start_backup, _backup_arguments(locals())))
    job.catch_up(timeout=timeout, progress=progress)
    return _description(job)


class Backup(Copier):
    """Backs up a cluster continuously, with a round every `interval`, and waits during outages.

    The other arguments are those of `backup`. After `start`, `catch_up` runs a round at once and waits for it.
    """

    @explained
    def __init__(
        self,
        cluster: ClusterLike,
        to: str | PathLike[str],
        *,
        topics: str | Collection[str] = "*",
        exclude: str | Collection[str] = (),
        interval: Duration = "1m",
        retention: Duration | None = None,
        group: str | None = None,
        hold_retention: bool = False,
        schema_registry: str | Mapping[str, Any] | None = None,
        throttle: int | str | None = None,
        on_data_loss: Literal["fail", "warn"] = "fail",
        recopy: bool = False,
        config: Mapping[str, Any] | None = None,
        storage_options: Mapping[str, Any] | None = None,
    ) -> None:
        super().__init__("backup", partial(start_backup, _backup_arguments(locals())))


def _backup_arguments(given: Mapping[str, Any]) -> dict[str, Any]:
    if isinstance(given["cluster"], PathLike) or not isinstance(given["to"], str | PathLike):
        raise MisuseError(
            f"expected a running cluster and a directory or URL, got {given['cluster']!r} and {given['to']!r}",
            hint='the cluster comes first: `backup(broker, "backups")`',
        )
    return {name: value for name, value in given.items() if name != "self"} | {"location": given["to"]}


@explained
def restore(
    location: str | PathLike[str],
    cluster: ClusterLike,
    *,
    topics: str | Collection[str] | None = None,
    topic_ids: str | Collection[str] = (),
    at: date | str | int | None = None,
    beyond: Literal["keep", "discard"] = "discard",
    start: Position | None = None,
    exclude: str | Collection[str] = (),
    groups: str | Collection[str] = "*",
    schemas: bool = True,
    rename: Mapping[str, str] | None = None,
    prefix: str = "",
    topic_config: Mapping[str, Any] | None = None,
    replication_factor: int | None = None,
    throttle: int | str | None = None,
    on_data_loss: Literal["fail", "warn"] = "fail",
    recopy: bool = False,
    read_only: bool = False,
    config: Mapping[str, Any] | None = None,
    storage_options: Mapping[str, Any] | None = None,
    timeout: Duration | None = None,
    progress: bool | Callable[[Progress], object] = True,
) -> Progress:
    """Restores topics with their old offsets, or a whole cluster except its users.

    >>> stored = headwater.copies.backup(broker, "backup")
    >>> with headwater.Broker() as target:
    ...     headwater.copies.restore("backup", target).records
    3

    Topics are read-only until the end. Open transactions are then aborted, and listed in `topics` of the result. After
    an interruption, the same call continues where it stopped. The other arguments are those of `clone`.

    Args:
        location: the directory or URL of the backup.
        cluster: a Headwater cluster with any number of nodes.
        topics: names or patterns; default: the whole cluster, with its settings, quotas and ACLs. A
            deleted topic is only restored by its name.
        topic_ids: which topics to restore if the backup has several with one name. `describe_backup` lists the ids.
        at: a time, or the number of a manifest. Records and groups return to the last recovery point before it;
            default: the last one of all. `recovery_point` of the result describes it.
        beyond: "discard" leaves the records beyond that point in the backup. "keep" restores them up to `at`, so that
            groups may repeat work.
        groups: names or patterns of the groups whose offsets are restored. They are never ahead of the records.
        on_data_loss: at a gap or a damaged object, "fail" stops the partition, and "warn" restores the other records.
        storage_options: as in `backup`.

    Raises:
        BrokerError: the backup lacks a topic, the target has another one with its name, or retention would delete
            restored records. Set `retention.ms` in `topic_config` to keep them or to accept that.
        OffsetError: records are missing or damaged. The message names their offsets, and the topics stay read-only.
        StorageError: the store has failed, or a manifest is damaged.
        MisuseError: an argument is invalid, there is no backup, or a name needs `topic_ids`.
    """
    arguments = dict(locals())
    return Copier("restore", lambda _: start_restore(arguments)).catch_up(timeout=timeout, progress=progress)


@explained
def describe_backup(
    location: str | PathLike[str],
    *,
    at: date | str | int | None = None,
    storage_options: Mapping[str, Any] | None = None,
) -> BackupDescription:
    """Returns what a backup holds now, or at the manifest with the number `at`, or at the last one before that time.

    Raises:
        StorageError: the store has failed, or a manifest is damaged.
        MisuseError: there is no such backup or manifest.
    """
    arguments = dict(locals())
    job = Copier("backup", lambda _: start_backup_description(arguments))
    job.catch_up(progress=False)
    return _description(job)


@explained
def check_backup(
    location: str | PathLike[str],
    *,
    full: bool = False,
    source: ClusterLike | None = None,
    source_config: Mapping[str, Any] | None = None,
    storage_options: Mapping[str, Any] | None = None,
    timeout: Duration | None = None,
    progress: bool | Callable[[Progress], object] = True,
) -> BackupCheck:
    """Checks that the objects of a backup exist, and that no partition has stopped.

    It needs no cluster, and can run during a backup. Damage is returned, not raised.

    Args:
        location: the directory or URL of the backup.
        full: also read all records and earlier manifests, and verify their checksums.
        source: also check that this cluster still has the history that was backed up, and warn of what the backup
            lacks so far.
        source_config: the client settings for `source`.
        storage_options: as in `backup`.
        timeout: as in `backup`.
        progress: as in `backup`.

    Raises:
        StorageError: the store has failed.
        MisuseError: there is no backup.
    """
    arguments = dict(locals())
    job = Copier("check", lambda _: start_backup_check(arguments))
    job.catch_up(timeout=timeout, progress=progress)
    result = job._result
    return BackupCheck(tuple(result["problems"]), result["strays"], _description(job) if result["backup"] else None)


def _description(job: Copier) -> BackupDescription:
    def partition(one: dict[str, Any]) -> StoredPartition:
        return replace(StoredPartition(**one), gaps=tuple(range(gap["start"], gap["end"]) for gap in one["gaps"]))

    def topic(one: dict[str, Any]) -> StoredTopic:
        return replace(StoredTopic(**one), partitions=tuple(map(partition, one["partitions"])))

    stored = job._result["backup"]
    point = stored["recovery_point"]
    return replace(
        BackupDescription(**stored),
        recovery_point=StoredPoint(**point) if point else None,
        topics=tuple(map(topic, stored["topics"])),
        groups=tuple(stored["groups"]),
        warnings=job.progress.warnings,
    )
