"""Queries topics, partitions and offsets for planning. The records themselves are read by `headwater.scan`."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping
from typing import Any

from pyspark_headwater.errors import OptionError, import_headwater, warn
from pyspark_headwater.kafka_settings import admin_settings
from pyspark_headwater.offsets import Offsets
from pyspark_headwater.options import ReadOptions
from pyspark_headwater.subscription import Assigned, Pattern, Subscription, TopicPartition, Topics

#: Timeout of the first request to a cluster, unless the user sets `kafka.default.api.timeout.ms`. Shorter than the
#: timeout of later requests, which must survive a broker restart, so that a mistyped address fails quickly.
FIRST_REQUEST_TIMEOUT_MS = 15_000
#: Settings that a `client.properties` file must not change, because the scans of the tasks ignore them there.
_NOT_FROM_A_FILE = dict.fromkeys(["group_id", "group_instance_id", "enable_auto_commit", "isolation_level"])


def open_origin(read: ReadOptions, *, first: bool = True) -> Origin:
    """Returns the cluster or the backup of a read."""
    return Backup(read, warns=first) if read.snapshot else Cluster(read.bootstrap, read.settings, first=first)


class Origin(ABC):
    """A cluster or a backup. `place` names it at the end of a message."""

    def __init__(self, place: str) -> None:
        self._place = place
        #: The id that each topic had at its last lookup; None if the cluster has no ids.
        self.topic_ids: dict[str, str | None] = {}

    def __enter__(self) -> Origin:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @abstractmethod
    def topics(self) -> list[str]:
        """Returns the names of all topics except internal ones."""

    @abstractmethod
    def close(self) -> None:
        """Closes the connections."""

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

    def existing(self, partitions: Collection[TopicPartition]) -> list[TopicPartition]:
        """Returns those of the partitions that exist."""
        numbers = {topic: set(self.partitions_of(topic) or ()) for topic in {topic for topic, _ in partitions}}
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
    """Connections to one cluster. Cannot be pickled: create it in the process that uses it.

    Args:
        bootstrap: the addresses, separated by commas.
        settings: the result of `consumer_settings`.
        first: whether this is the first contact with the brokers, so the address may be mistyped.
    """

    def __init__(self, bootstrap: str, settings: Mapping[str, str], *, first: bool = True) -> None:
        headwater = import_headwater()
        super().__init__(f"on {bootstrap}")
        if first and "default_api_timeout_ms" not in settings:
            _check_reachable(bootstrap, admin_settings(settings))
        self._admin: Any = headwater.Admin(bootstrap, **admin_settings(settings))
        # A mistyped topic name must not create a topic.
        chosen = {**_NOT_FROM_A_FILE, **settings, "allow_auto_create_topics": False}
        self._consumer: Any = headwater.Consumer(bootstrap, **chosen)

    def close(self) -> None:
        self._admin.close()
        self._consumer.close()

    def topics(self) -> list[str]:
        return list(self._admin.list_topics())

    def partitions_of(self, topic: str) -> list[int] | None:
        try:
            described = self._admin.describe_topic(topic)
        except import_headwater().errors.BrokerError as error:
            if error.code == "UNKNOWN_TOPIC_OR_PARTITION":
                self.topic_ids.pop(topic, None)
                return None
            raise
        self.topic_ids[topic] = described.topic_id
        return sorted(partition.partition for partition in described.partitions)

    def beginning(self, partitions: Collection[TopicPartition]) -> Offsets:
        return self._offsets(self._consumer.beginning_offsets, partitions)

    def end(self, partitions: Collection[TopicPartition]) -> Offsets:
        return self._offsets(self._consumer.end_offsets, partitions)

    def at_times(self, times: Mapping[TopicPartition, int]) -> dict[TopicPartition, int | None]:
        if not times:
            return {}
        found = self._consumer.offsets_for_times(dict(times))
        return {(tp.topic, tp.partition): None if at is None else at.offset for tp, at in found.items()}

    @staticmethod
    def _offsets(query: Any, partitions: Collection[TopicPartition]) -> Offsets:
        found = query(sorted(partitions)) if partitions else {}
        return {(tp.topic, tp.partition): offset for tp, offset in found.items()}


class Backup(Origin):
    """One manifest of a backup. With `warns`, it reports the topics that end early."""

    def __init__(self, read: ReadOptions, *, warns: bool) -> None:
        super().__init__(f"in the backup {read.snapshot.location}")
        self._read, self._warns = read, warns

    def close(self) -> None:
        pass

    def topics(self) -> list[str]:
        return list(self._read.snapshot.topics)

    def partitions_of(self, topic: str) -> list[int] | None:
        if topic not in self.topics():
            return None
        for message in plan_of(topic, self._read).shortfalls if self._warns else ():
            warn(message)
        return sorted(self._ranges(topic))

    def beginning(self, partitions: Collection[TopicPartition]) -> Offsets:
        return self._offsets(partitions, 0)

    def end(self, partitions: Collection[TopicPartition]) -> Offsets:
        return self._offsets(partitions, 1)

    def at_times(self, times: Mapping[TopicPartition, int]) -> dict[TopicPartition, int | None]:
        found: dict[TopicPartition, int | None] = {}
        for (topic, number), time_ms in times.items():
            first, end = self._ranges(topic, partitions=[number], start=f"@{time_ms}")[number]
            found[topic, number] = first if first < end else None
        return found

    def _offsets(self, partitions: Collection[TopicPartition], side: int) -> Offsets:
        ranges = {topic: self._ranges(topic) for topic in {topic for topic, _ in partitions}}
        return {(topic, number): ranges[topic][number][side] for topic, number in partitions}

    def _ranges(self, topic: str, **selection: Any) -> dict[int, tuple[int, int]]:
        plan = plan_of(topic, self._read, **selection)
        self.topic_ids[topic] = plan.start_offsets.topic_id
        return dict(plan.ranges)


def plan_of(topic: str, read: ReadOptions, **options: Any) -> Any:
    """Returns the plan that `headwater.scan` makes for these options. It leaves the reports of losses to us."""
    from headwater._integration import ReadPlan

    return ReadPlan(topic, read.cluster, config=read.scan_settings, **options)


def _check_reachable(bootstrap: str, settings: dict[str, str]) -> None:
    limits = {"default_api_timeout_ms": FIRST_REQUEST_TIMEOUT_MS, "request_timeout_ms": FIRST_REQUEST_TIMEOUT_MS}
    with import_headwater().Admin(bootstrap, **{**settings, **limits}) as admin:
        admin.describe_cluster()
