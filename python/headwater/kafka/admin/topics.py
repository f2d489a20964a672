"""Handlers of the admin calls for the cluster, topics, their partitions, and offsets in them."""

import time
from collections.abc import Mapping, Sequence
from dataclasses import astuple, dataclass
from typing import Any, NamedTuple
from uuid import UUID

from headwater._clients.types import ConfigValue
from headwater._headwater import Admin
from headwater.kafka import errors
from headwater.kafka.admin.results import FIELDS, Outcome, as_dict, call_each
from headwater.kafka.client import Client, Ignored, not_in_headwater, seconds
from headwater.kafka.structs import (
    IsolationLevel,
    OffsetAndTimestamp,
    Partitions,
    TopicPartition,
    parse_enum,
    to_lookup,
)

# `create_topics` only returns the first fields of each setting.
_CONFIG_SUMMARY = FIELDS[ConfigValue].split()[:4]
# Apache Kafka takes time to propagate a new topic to all brokers.
_PROPAGATION_SECONDS_MAX = 30
_RETRY_SECONDS = 0.1


@dataclass(eq=False)
class NewTopic:
    """A topic to be created; -1 stands for the broker's default.

    `replica_assignments` lists the brokers of each partition, and replaces both numbers.
    """

    name: str
    num_partitions: int = -1
    replication_factor: int = -1
    replica_assignments: Mapping[int, Sequence[int]] | None = None
    topic_configs: Mapping[str, Any] | None = None

    def __post_init__(self) -> None:
        self.replica_assignments = self.replica_assignments or {}
        self.topic_configs = self.topic_configs or {}


@dataclass(eq=False)
class NewPartitions:
    """The new number of partitions of a topic, and the brokers of those that are added."""

    total_count: int
    new_assignments: Any = None


class CreatePartitionsTopicResult(NamedTuple):
    name: str
    error_code: int
    error_message: str | None


class CreatePartitionsResponse(NamedTuple):
    results: list[CreatePartitionsTopicResult]


def describe_cluster(self: Client) -> dict[str, Any]:
    """Returns `cluster_id`, `controller_id`, and `brokers` with `broker_id`, `host`, `port` and `rack`."""
    return as_dict(self._admin.describe_cluster())


def list_topics(self: Client) -> list[str]:
    """Returns the names of all topics, including internal ones."""
    return self._admin.list_topics(internal=True)


def create_topics(
    self: Client,
    new_topics: Any,
    timeout_ms: Ignored = None,
    validate_only: bool = False,
    raise_errors: bool = True,
    wait_for_metadata: bool = False,
) -> dict[str, Any]:
    """Creates topics one after the other; always waits up to 30 s until the brokers know them.

    `new_topics` is a list of names or of `NewTopic`, or `{name: {num_partitions, replication_factor, assignments,
    configs}}`, all of them optional. Returns `{"topics": [{name, topic_id, error_code, error_message, num_partitions,
    replication_factor, configs}]}`.
    """
    if validate_only and wait_for_metadata:
        raise ValueError("validate_only and wait_for_metadata are mutually exclusive")
    created = call_each(lambda one: _create(self._admin, one, validate_only), _parse_topics(new_topics), raise_errors)
    return {"topics": [_topic_row(one.item.name, one, num_partitions=-1, replication_factor=-1) for one in created]}


def _create(admin: Admin, topic: NewTopic, validate_only: bool) -> dict[str, Any]:
    name, partitions, replicas = str(topic.name), topic.num_partitions, topic.replication_factor
    admin.create_topic(
        name,
        partitions=None if partitions == -1 else partitions,
        replication_factor=None if replicas == -1 else replicas,
        assignment=topic.replica_assignments,
        topic_config=topic.topic_configs,
        validate_only=validate_only,
    )
    if validate_only:
        return {"num_partitions": partitions, "replication_factor": replicas}
    deadline = time.monotonic() + _PROPAGATION_SECONDS_MAX
    while True:
        try:
            found, configs = admin.describe_topic(name), admin.describe_topic_config(name)
            return {
                "topic_id": found.topic_id,
                "num_partitions": len(found.partitions),
                "replication_factor": len(found.partitions[0].replicas),
                "configs": {
                    name: dict(zip(_CONFIG_SUMMARY, astuple(one), strict=False)) for name, one in configs.items()
                },
            }
        except errors.UnknownTopicOrPartitionError:
            if time.monotonic() >= deadline:
                raise
        time.sleep(_RETRY_SECONDS)


def wait_for_topics(self: Client, topic_names: Sequence[str], timeout_ms: float = 10000) -> None:
    """Waits until all partitions of these topics have a leader; raises `KafkaTimeoutError` after `timeout_ms`."""
    deadline = time.monotonic() + timeout_ms / 1000
    while pending := [topic["name"] for topic in describe_topics(self, topic_names) if not _has_leaders(topic)]:
        if time.monotonic() >= deadline:
            raise errors.KafkaTimeoutError(f"topics without leaders after {timeout_ms} ms: {', '.join(pending)}")
        time.sleep(_RETRY_SECONDS)


def describe_topics(self: Client, topics: Sequence[str] | None = None) -> list[dict[str, Any]]:
    """Returns `error_code`, `name`, `topic_id`, `is_internal` and `partitions` of these topics, or of all."""
    names = map(_topic_name, list_topics(self) if topics is None else topics)
    unknown: dict[str, Any] = {"topic_id": None, "is_internal": False, "partitions": []}
    return [
        {"error_code": one.code, "name": one.item} | (as_dict(one.value) if one.value else unknown)
        for one in call_each(self._admin.describe_topic, names)
    ]


def delete_topics(
    self: Client, topics: Sequence[str], timeout_ms: Ignored = None, raise_errors: bool = True
) -> dict[str, Any]:
    """Deletes topics and their records, one after the other."""

    def delete(topic: str) -> dict[str, str]:
        topic_id = self._admin.describe_topic(topic).topic_id
        self._admin.delete_topics(topic)
        return {"topic_id": topic_id}

    return {"topics": [_topic_row(one.item, one) for one in call_each(delete, map(_topic_name, topics), raise_errors)]}


def create_partitions(
    self: Client,
    topic_partitions: Mapping[str, Any],
    timeout_ms: Ignored = None,
    validate_only: bool = False,
    raise_errors: bool = True,
) -> CreatePartitionsResponse:
    """Increases the number of partitions of topics.

    `topic_partitions` has a count or `NewPartitions` by topic, or `{"count": count, "assignments": [[broker_id]]}` with
    the replicas of each partition that is added.
    """

    def create(topic: str) -> None:
        increase = topic_partitions[topic]
        if isinstance(increase, int):
            increase = NewPartitions(increase)
        elif isinstance(increase, Mapping):
            increase = NewPartitions(increase["count"], increase.get("assignments"))
        count, assignment = int(increase.total_count), increase.new_assignments
        self._admin.create_partitions(str(topic), count, assignment=assignment, validate_only=validate_only)

    created = call_each(create, topic_partitions, raise_errors)
    rows = [CreatePartitionsTopicResult(str(one.item), one.code, one.message) for one in created]
    return CreatePartitionsResponse(rows)


def delete_records(
    self: Client,
    records_to_delete: Mapping[TopicPartition, int],
    timeout_ms: Ignored = None,
    partition_leader_id: Ignored = None,
) -> dict[TopicPartition, dict[str, int]]:
    """Deletes all records before these offsets (-1: all records); `low_watermark` is the new first offset."""
    _expect_known(self._admin, records_to_delete)
    starts = self._admin.delete_records(dict(records_to_delete))
    return {at: {"partition_index": at.partition, "low_watermark": starts[at], "error_code": 0} for at in starts}


def list_partition_offsets(
    self: Client,
    topic_partition_specs: Mapping[TopicPartition, int],
    isolation_level: IsolationLevel | str | int = IsolationLevel.READ_UNCOMMITTED,
    timeout_ms: float | None = None,
) -> dict[TopicPartition, OffsetAndTimestamp]:
    """Looks up an `OffsetSpec`, or the first record at or after a time in ms; offset -1 if there is none."""
    isolation: Any = parse_enum(IsolationLevel, isolation_level).name.lower()
    specs = {partition: to_lookup(partition, spec) for partition, spec in topic_partition_specs.items()}
    _expect_known(self._admin, specs)
    found = self._admin._offsets_with_times(specs, isolation_level=isolation, timeout=seconds(timeout_ms))
    return {partition: OffsetAndTimestamp(*(at or (-1, -1, None))) for partition, at in found.items()}


def _expect_known(admin: Admin, partitions: Partitions) -> None:
    """Rejects unknown partitions immediately; an offset lookup would wait for them to be created."""
    topics = map(admin.describe_topic, {partition.topic for partition in partitions})
    known = {TopicPartition(topic.name, at.partition) for topic in topics for at in topic.partitions}
    if unknown := set(partitions) - known:
        raise errors.UnknownTopicOrPartitionError(f"unknown partitions: {sorted(unknown)}")


def _topic_name(topic: object) -> str:
    if isinstance(topic, UUID):
        not_in_headwater("naming a topic by its id", "use its name")
    return str(topic)


def _topic_row(name: object, outcome: Outcome, **defaults: Any) -> dict[str, Any]:
    """Returns the result for a created or deleted topic; the value of its outcome overrides the `defaults`."""
    row = {"name": str(name), "topic_id": None, "error_code": outcome.code, "error_message": outcome.message}
    return {**row, **defaults, **(outcome.value or {})}


def _has_leaders(topic: dict[str, Any]) -> bool:
    return bool(topic["partitions"]) and all(partition["leader_id"] != -1 for partition in topic["partitions"])


def _parse_topics(given: Any) -> list[NewTopic]:
    if isinstance(given, Mapping):
        options = {"num_partitions": -1, "replication_factor": -1, "assignments": None, "configs": None}
        topics = [NewTopic(name, *map(increase.get, options, options.values())) for name, increase in given.items()]
    else:
        topics = [NewTopic(topic) if isinstance(topic, str) else topic for topic in given]
    if not topics or not all(isinstance(topic, NewTopic) for topic in topics):
        raise ValueError(f"new_topics expects names, {{name: options}} or NewTopic objects, got {given!r}")
    return topics
