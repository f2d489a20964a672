"""Clones, mirrors and promotions."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Mapping
from functools import partial
from os import PathLike
from typing import Any, Literal

from headwater._arguments.durations import Duration
from headwater._arguments.mistakes import explained
from headwater._clients.types import ClusterLike, Position
from headwater._headwater import Broker, start_copy, start_promotion, unlock_topics
from headwater._headwater import mirror_status as status_as_json
from headwater.copies._job import Copier
from headwater.copies._progress import MirrorStatus, Progress, read_status
from headwater.errors import MisuseError


@explained
def clone(
    topics: str | Collection[str],
    cluster: ClusterLike,
    *,
    source: ClusterLike,
    start: Position | None = None,
    end: Position | None = None,
    exclude: str | Collection[str] = (),
    groups: str | Collection[str] = (),
    schemas: bool = True,
    schema_registry: str | Mapping[str, Any] | None = None,
    rename: Mapping[str, str] | None = None,
    prefix: str = "",
    topic_config: Mapping[str, Any] | None = None,
    replication_factor: int | None = None,
    throttle: int | str | None = None,
    on_data_loss: Literal["fail", "warn"] = "fail",
    recopy: bool = False,
    read_only: bool = False,
    source_config: Mapping[str, Any] | None = None,
    config: Mapping[str, Any] | None = None,
    timeout: Duration | None = None,
    progress: bool | Callable[[Progress], object] = True,
) -> Progress:
    """Copies topics from `source` to `cluster` with the same offsets, and makes the copies writable.

    >>> with headwater.Broker() as target:
    ...     headwater.copies.clone("orders", target, source=broker).records
    3

    Timestamps, transactions, settings and schema ids also stay the same. Transactions that are open at the end are
    aborted in the copy, with a warning. After an interruption, the same call continues where it stopped. A topic that
    is already cloned is left as it is, with a warning.

    Args:
        topics: names, or patterns in which `*` stands for any text. Internal topics are never copied.
        cluster: a Headwater cluster.
        source: any Kafka cluster. It is never changed. The records only need the permission Read.
        start: where a new copy begins, as in `scan`. A time stands for the first record at or after it.
        end: where it ends; default: the end when the call begins. The last batch is copied whole.
        exclude: names or patterns of topics to leave out.
        groups: names or patterns of the groups whose offsets are copied.
        schemas: whether to copy all schemas of the source's registry.
        schema_registry: the source's registry, as in `scan`; default: its topic `_schemas`.
        rename: new names of topics, by their old names.
        prefix: text to put before the names of all other topics.
        topic_config: settings that replace the source's, such as `{"retention.ms": -1}`.
        replication_factor: of new topics; default: that of the target cluster.
        throttle: the limit in bytes per second, such as `"50MB"`; default: none.
        on_data_loss: if the source removes records or tombstones before they are copied, "fail" stops the partition,
            and "warn" records the gap and continues.
        recopy: empty the partitions that an earlier run has stopped, and copy them again.
        read_only: keep the copies read-only, so that a later call can add to them.
        source_config: client settings for the source, or `{"config_file": path}`. It gets none of the target's.
        config: client settings for the target.
        timeout: how long to wait; default: no limit. An outage is retried for a minute.
        progress: True shows the progress in terminals and notebooks. A function is called with it instead.

    Raises:
        OffsetError: a partition cannot be copied exactly. The message names its offsets, and the copies stay read-only.
        BrokerError: the target has another topic with the name, the source topic was recreated or does not exist,
            or another copier has taken over.
        MisuseError: an argument is invalid.
    """
    return Copier("clone", partial(start_copy, _arguments(locals()))).catch_up(timeout=timeout, progress=progress)


@explained
def cloned_broker(
    topics: str | Collection[str],
    *,
    source: ClusterLike,
    data: str | PathLike[str] | None = None,
    start: Position | None = None,
    end: Position | None = None,
    exclude: str | Collection[str] = (),
    groups: str | Collection[str] = (),
    schemas: bool = True,
    schema_registry: str | Mapping[str, Any] | None = None,
    rename: Mapping[str, str] | None = None,
    prefix: str = "",
    topic_config: Mapping[str, Any] | None = None,
    throttle: int | str | None = None,
    on_data_loss: Literal["fail", "warn"] = "fail",
    recopy: bool = False,
    read_only: bool = False,
    source_config: Mapping[str, Any] | None = None,
    timeout: Duration | None = None,
    progress: bool | Callable[[Progress], object] = True,
) -> Broker:
    """Returns a new embedded broker with a clone of `topics`, for a notebook or a test.

    >>> with headwater.copies.cloned_broker("orders", source=broker) as copy:
    ...     copy.topics["orders"].count()
    3

    Retention is turned off, so old records stay. The other arguments are those of `clone`.

    Args:
        topics: names or patterns.
        source: any Kafka cluster.
        data: the broker's data directory; default: a temporary one.
    """
    options = dict(locals())
    options["topic_config"] = {"retention.ms": -1, "retention.bytes": -1, **(topic_config or {})}
    broker = Broker(options.pop("data"))
    try:
        clone(cluster=broker, **options)
    except BaseException:
        # Unlike `close`, this leaves a broker running that other objects share.
        with broker:
            raise
    return broker


class Mirror(Copier):
    """Keeps read-only copies of topics up to date, until it is stopped or they are promoted.

    Experimental: it may change in any release.

    It follows records at once. Every 5 seconds, it copies new topics that match a pattern, new partitions, settings,
    schemas and group offsets. A second mirror of the same topics ends this one with a `BrokerError`.

    The arguments are those of `clone`. After a planned promotion between Headwater clusters, a mirror with `source` and
    `cluster` swapped reverses the direction.
    """

    @explained
    def __init__(
        self,
        topics: str | Collection[str],
        cluster: ClusterLike,
        *,
        source: ClusterLike,
        start: Position | None = None,
        exclude: str | Collection[str] = (),
        groups: str | Collection[str] = (),
        schemas: bool = True,
        schema_registry: str | Mapping[str, Any] | None = None,
        rename: Mapping[str, str] | None = None,
        prefix: str = "",
        topic_config: Mapping[str, Any] | None = None,
        replication_factor: int | None = None,
        throttle: int | str | None = None,
        on_data_loss: Literal["fail", "warn"] = "fail",
        recopy: bool = False,
        source_config: Mapping[str, Any] | None = None,
        config: Mapping[str, Any] | None = None,
    ) -> None:
        super().__init__("mirror", partial(start_copy, _arguments(locals()) | {"read_only": True}))


@explained
def promote(
    topics: str | Collection[str],
    cluster: ClusterLike,
    *,
    source: ClusterLike | None = None,
    force: bool = False,
    beyond: Literal["keep", "discard"] | None = None,
    observe: Duration = "5s",
    topic_config: Mapping[str, Any] | None = None,
    schema_registry: str | Mapping[str, Any] | None = None,
    source_config: Mapping[str, Any] | None = None,
    config: Mapping[str, Any] | None = None,
    timeout: Duration | None = None,
    progress: bool | Callable[[Progress], object] = True,
) -> Progress:
    """Makes mirrors writable. Retention begins then. The call is safe to repeat.

    Experimental: it may change in any release.

    Args:
        topics: their names in `cluster`, or patterns.
        cluster: the cluster with the mirrors.
        source: for a planned promotion, after its producers and consumers have stopped. The remaining records, schemas
            and group offsets are copied first. A Headwater source becomes read-only.
        force: promote without the source. Groups continue at the last recovery point. `topics` and `warnings` of the
            result say how old it is, what may be missing or repeated, and which transactions were aborted.
        beyond: what `force` does with records that were copied after that point. With "keep", groups may repeat
            results. "discard" deletes the records, so that exactly-once pipelines stay exact. Required if there are
            such records and the point is exact. Otherwise they are kept.
        observe: how long a source that cannot be made read-only must receive no records.
        topic_config: settings to change first, such as `{"retention.ms": -1}`.
        schema_registry: as in `clone`.
        source_config: as in `clone`.
        config: as in `clone`.
        timeout: as in `clone`.
        progress: as in `clone`.

    Raises:
        BrokerError: the source still receives records, it is another cluster, or `beyond` is required. Nothing was
            promoted.
        TimedOutError: a transaction in a Headwater source has not ended.
        OffsetError: a partition has stopped, so records are missing.
        MisuseError: a topic is not a mirror.
    """
    if force == (source is not None):
        raise MisuseError(
            "a promotion needs either `source` or `force=True`", hint="force it only if the source is lost"
        )
    if beyond is not None and not force:
        raise MisuseError("`beyond` needs `force=True`", hint="a planned promotion keeps all records")
    arguments = _arguments(locals())
    return Copier("promote", lambda _: start_promotion(arguments)).catch_up(timeout=timeout, progress=progress)


@explained
def mirror_status(
    topics: str | Collection[str], cluster: ClusterLike, *, config: Mapping[str, Any] | None = None
) -> dict[str, MirrorStatus]:
    """Returns the state of the copies with these names or patterns, by name.

    Experimental: it may change in any release.

    Raises:
        MisuseError: a name is that of an ordinary topic, or of none.
    """
    found = json.loads(status_as_json(_arguments(locals())))
    return {one["topic"]: read_status(one) for one in found}


@explained
def unlock(
    topics: str | Collection[str], cluster: ClusterLike, *, config: Mapping[str, Any] | None = None
) -> list[str]:
    """Makes topics writable again that a planned promotion has made read-only, and returns their names.

    Experimental: it may change in any release.

    `cluster` is the old source. Once both sides have new records, the direction cannot be reversed without a new copy.
    """
    return unlock_topics(_arguments(locals()))


def _arguments(given: Mapping[str, Any]) -> dict[str, Any]:
    # The file that the environment names has the target's credentials, which the source must not receive.
    source_config = {"config_file": "", **(given.get("source_config") or {})}
    return {name: value for name, value in given.items() if name != "self"} | {"source_config": source_config}
