"""Queries topics, partitions and offsets for planning. The records themselves are read by `headwater.scan`."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping
from typing import Any

from pyspark_headwater.checkpoints import by_topic
from pyspark_headwater.clients import connections
from pyspark_headwater.errors import OptionError, import_headwater, warn
from pyspark_headwater.kafka_settings import admin_settings
from pyspark_headwater.offsets import Offsets
from pyspark_headwater.options import ReadOptions
from pyspark_headwater.subscription import Assigned, Pattern, Subscription, TopicPartition, Topics

#: Timeout of the first request to a cluster, unless the user sets `kafka.default.api.timeout.ms`. Shorter than the
#: timeout of later requests, which must survive a broker restart, so that a mistyped address fails quickly.
FIRST_REQUEST_TIMEOUT_MS = 15_000


def open_origin(read: ReadOptions, *, first: bool = True, only: Collection[TopicPartition] | None = None) -> Origin:
    """Returns the cluster or the backup of a read. `Cluster` describes the arguments."""
    return Backup(read, warns=first) if read.snapshot else Cluster(read, first=first, only=only)


class Origin(ABC):
    """A cluster or a backup at one moment. `place` names it at the end of a message."""

    def __init__(self, place: str) -> None:
        self._place = place
        #: The id of each topic that was looked up; None if the cluster has no ids.
        self.topic_ids: dict[str, str | None] = {}

    @abstractmethod
    def topics(self) -> list[str]:
        """Returns the names of the topics that the read may need."""

    @abstractmethod
    def plan(self, topic: str, **options: Any) -> Any:
        """Like `plan_of`, for the records of this moment."""

    @abstractmethod
    def fetch_ahead(self, ranges: Mapping[TopicPartition, tuple[int, int]]) -> None:
        """Fetches the first records of these ranges together, which saves the next plans some round trips."""

    @abstractmethod
    def partitions_of(self, topic: str) -> list[int] | None:
        """Returns the partition numbers of a topic; None if it does not exist."""

    @abstractmethod
    def beginning(self, partitions: Collection[TopicPartition]) -> Offsets:
        """Returns the first retained offset of each partition."""

    @abstractmethod
    def end(self, partitions: Collection[TopicPartition]) -> Offsets:
        """Returns the offset after the last record of each partition that is visible at `kafka.isolation.level`."""

    @abstractmethod
    def at_times(self, times: Mapping[TopicPartition, int]) -> dict[TopicPartition, int | None]:
        """Returns the first offset of each partition with at least the given timestamp in ms; None if there is none."""

    @abstractmethod
    def has_reached(self, partition: TopicPartition, offset: int) -> bool:
        """Returns whether a partition is written up to this offset after its `end`, which an open transaction hides."""

    @abstractmethod
    def open_transactions(self, ends: Mapping[TopicPartition, int | None]) -> list[str]:
        """Returns messages about the transactions that hide records before these offsets; None is the end of a log."""

    def existing(self, partitions: Collection[TopicPartition]) -> list[TopicPartition]:
        """Returns those of the partitions that exist."""
        topics = {topic for topic, _ in partitions}
        numbers = {topic: set(self.partitions_of(topic) or ()) for topic in topics}
        return [(topic, number) for topic, number in partitions if number in numbers[topic]]

    def subscribed(self, subscription: Subscription, *, gone: Collection[str] | None = ()) -> list[TopicPartition]:
        """Returns the partitions that currently match a subscription, sorted.

        Args:
            gone: topics that may be missing because the query has read them before; None if any topic may be missing.

        Raises:
            OptionError: a topic or partition does not exist.
        """
        if isinstance(subscription, Assigned):
            return self._assigned(subscription, gone)
        if isinstance(subscription, Pattern):
            topics = [name for name in self.topics() if subscription.regex.search(name)]
        else:
            topics = list(subscription.names)
        found = []
        for topic in topics:
            numbers = self.partitions_of(topic)
            # A topic that matched the pattern may have been deleted since.
            if numbers is None and isinstance(subscription, Topics) and gone is not None and topic not in gone:
                raise OptionError(f"option subscribe: topic {topic} does not exist {self._place}")
            found += [(topic, number) for number in numbers or ()]
        return sorted(found)

    def _assigned(self, subscription: Assigned, gone: Collection[str] | None) -> list[TopicPartition]:
        existing = {topic: self.partitions_of(topic) for topic, _ in subscription.partitions}
        found = []
        for topic, number in subscription.partitions:
            numbers = existing[topic]
            if numbers is not None and number in numbers:
                found.append((topic, number))
            elif gone is not None and topic not in gone:
                missing = f"topic {topic}" if numbers is None else f"partition {number} of topic {topic}"
                raise OptionError(f"option assign: {missing} does not exist {self._place}")
        return found


class Cluster(Origin):
    """The partitions and the offsets of a read. It asks for those of all topics at once, when it is created.

    Args:
        first: whether this is the first contact with the brokers, so the address may be mistyped.
        only: the partitions to look up; default: all that the read subscribes to.
    """

    def __init__(self, read: ReadOptions, *, first: bool, only: Collection[TopicPartition] | None = None) -> None:
        from headwater._integration import ClusterSnapshot

        super().__init__(f"on {read.bootstrap}")
        if first and "default_api_timeout_ms" not in read.settings:
            _check_reachable(read)
        self._read = read
        shared = connections(read.bootstrap, read.settings)
        subscription = read.subscription if only is None else Assigned(tuple(only))
        self._snapshot = ClusterSnapshot(shared, _chosen(subscription, shared, read), read.settings)
        #: The first offset and the end of each partition, by topic.
        self._ranges: dict[str, dict[int, tuple[int, int]]] = {}
        for topic, (topic_id, ranges) in self._snapshot.topics.items():
            self.topic_ids[topic] = topic_id
            self._ranges[topic] = ranges

    def topics(self) -> list[str]:
        return list(self._ranges)

    def plan(self, topic: str, **options: Any) -> Any:
        return _plan(topic, self._snapshot, self._read, options)

    def fetch_ahead(self, ranges: Mapping[TopicPartition, tuple[int, int]]) -> None:
        self._snapshot.fetch_ahead(dict(ranges))

    def partitions_of(self, topic: str) -> list[int] | None:
        return list(self._ranges[topic]) if topic in self._ranges else None

    def beginning(self, partitions: Collection[TopicPartition]) -> Offsets:
        return {(topic, number): self._ranges[topic][number][0] for topic, number in partitions}

    def end(self, partitions: Collection[TopicPartition]) -> Offsets:
        return {(topic, number): self._ranges[topic][number][1] for topic, number in partitions}

    def at_times(self, times: Mapping[TopicPartition, int]) -> dict[TopicPartition, int | None]:
        return self._snapshot.offsets_for_times(dict(times))

    def has_reached(self, partition: TopicPartition, offset: int) -> bool:
        topic, number = partition
        return not self.plan(topic, partitions=[number], start={number: offset}, on_data_loss="warn").losses

    def open_transactions(self, ends: Mapping[TopicPartition, int | None]) -> list[str]:
        visible = self.end(self.existing(ends))
        doubtful = {at: end for at, end in ends.items() if at in visible and (end is None or end > visible[at])}
        messages = []
        for topic, own in by_topic(doubtful).items():
            named = {number: end for number, end in own.items() if end is not None}
            messages += self.plan(topic, partitions=[*own], end=named or None, on_data_loss="warn").shortfalls
        return messages


def _chosen(subscription: Subscription, shared: Any, read: ReadOptions) -> dict[str, list[int] | None]:
    """Returns the topics of a subscription with their partitions, or None for all of them."""
    from headwater._integration import topic_names

    if isinstance(subscription, Topics):
        return dict.fromkeys(subscription.names)
    if isinstance(subscription, Pattern):
        names = topic_names(shared, read.settings)
        return dict.fromkeys(name for name in names if subscription.regex.search(name))
    return dict(subscription.by_topic())


class Backup(Origin):
    """One manifest of a backup. With `warns`, it reports the topics that end early."""

    def __init__(self, read: ReadOptions, *, warns: bool) -> None:
        super().__init__(f"in the backup {read.snapshot.location}")
        self._read = read
        self._warns = warns

    def plan(self, topic: str, **options: Any) -> Any:
        return plan_of(topic, self._read, **options)

    def fetch_ahead(self, ranges: Mapping[TopicPartition, tuple[int, int]]) -> None:
        pass

    def topics(self) -> list[str]:
        return list(self._read.snapshot.topics)

    def partitions_of(self, topic: str) -> list[int] | None:
        if topic not in self.topics():
            return None
        if self._warns:
            for message in self.plan(topic).shortfalls:
                warn(message)
        return sorted(self._ranges(topic))

    def beginning(self, partitions: Collection[TopicPartition]) -> Offsets:
        return self._offsets(partitions, 0)

    def end(self, partitions: Collection[TopicPartition]) -> Offsets:
        return self._offsets(partitions, 1)

    def at_times(self, times: Mapping[TopicPartition, int]) -> dict[TopicPartition, int | None]:
        found: dict[TopicPartition, int | None] = {}
        for (topic, number), time_ms in times.items():
            first, end = self._ranges(topic, partitions=[number], start=f"@{time_ms}", on_data_loss="warn")[number]
            found[topic, number] = first if first < end else None
        return found

    def has_reached(self, partition: TopicPartition, offset: int) -> bool:
        # The transactions of a manifest never end.
        return False

    def open_transactions(self, ends: Mapping[TopicPartition, int | None]) -> list[str]:
        # `partitions_of` reports them.
        return []

    def _offsets(self, partitions: Collection[TopicPartition], side: int) -> Offsets:
        topics = {topic for topic, _ in partitions}
        ranges = {topic: self._ranges(topic) for topic in topics}
        return {(topic, number): ranges[topic][number][side] for topic, number in partitions}

    def _ranges(self, topic: str, **selection: Any) -> dict[int, tuple[int, int]]:
        plan = self.plan(topic, **selection)
        self.topic_ids[topic] = plan.start_offsets.topic_id
        return dict(plan.ranges)


def plan_of(topic: str, read: ReadOptions, **options: Any) -> Any:
    """Returns the plan that `headwater.scan` makes for these options. It leaves the reports of losses to us."""
    return _plan(topic, read.snapshot or connections(read.bootstrap, read.settings), read, options)


def _plan(topic: str, cluster: Any, read: ReadOptions, options: dict[str, Any]) -> Any:
    from headwater._integration import ReadPlan

    return ReadPlan(topic, cluster, config=read.settings, **options)


def with_timeout(settings: Mapping[str, str], timeout_ms: int) -> dict[str, str]:
    """Returns settings with which a call fails after this time at the latest."""
    shortest = str(min(timeout_ms, int(settings.get("default_api_timeout_ms", timeout_ms))))
    return {**settings, "default_api_timeout_ms": shortest, "request_timeout_ms": shortest}


def _check_reachable(read: ReadOptions) -> None:
    settings = with_timeout(admin_settings(read.settings), FIRST_REQUEST_TIMEOUT_MS)
    with import_headwater().Admin(read.bootstrap, **settings) as admin:
        admin.describe_cluster()
