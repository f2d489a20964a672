"""Converts what the handlers of admin calls return to the dicts and tuples that kafka-python returns."""

from collections.abc import Iterable
from typing import Any, NamedTuple

from headwater import _types
from headwater.kafka import errors
from headwater.kafka.admin.calls import Outcomes, T

FIELDS: dict[type, str] = {
    _types.ClusterDescription: "cluster_id controller_id brokers",
    _types.Node: "broker_id host port rack",
    _types.TopicDescription: "name topic_id is_internal partitions",
    _types.PartitionDescription: "partition_index leader_id leader_epoch replica_nodes isr_nodes",
    _types.ConfigValue: "value config_source read_only is_sensitive documentation config_type synonyms",
    _types.ConfigSynonym: "name value source",
    _types.GroupListing: "group_id protocol_type group_state group_type",
    _types.GroupDescription: "group_id group_state protocol_type protocol_data members",
    _types.MemberDescription: "member_id group_instance_id client_id client_host member_assignment",
}
"""kafka-python's names for the fields of Headwater's results, in the order of the fields."""


class CreatePartitionsTopicResult(NamedTuple):
    name: str
    error_code: int
    error_message: str | None


class CreatePartitionsResponse(NamedTuple):
    results: list[CreatePartitionsTopicResult]


def unchanged(result: T) -> T:
    return result


def as_dict(result: tuple[Any, ...]) -> dict[str, Any]:
    """Converts one of the types in `FIELDS`, including those inside it."""
    fields = {
        name: [as_dict(one) if type(one) in FIELDS else one for one in value] if isinstance(value, list) else value
        for name, value in zip(FIELDS[type(result)].split(), result, strict=True)
    }
    match result:
        case _types.PartitionDescription(leader=None):
            return {"error_code": errors.LeaderNotAvailableError.errno, **fields, "leader_id": -1}
        case _types.PartitionDescription():
            return {"error_code": 0, **fields}
        case _types.MemberDescription():
            topics: dict[str, Any] = {}
            for topic, partition in result.assignment:
                topics.setdefault(topic, {"topic": topic, "partitions": []})["partitions"].append(partition)
            return {**fields, "member_assignment": {"assigned_partitions": list(topics.values())}}
    return fields


def changed_topics(outcomes: Outcomes, **defaults: Any) -> dict[str, Any]:
    """Returns one row per topic, in which the value of its outcome overrides the `defaults`."""
    rows = [
        {"name": str(topic), "topic_id": None, "error_code": code, "error_message": message} | defaults | (value or {})
        for topic, value, _, code, message in outcomes
    ]
    return {"topics": rows}


def created_topics(outcomes: Outcomes) -> dict[str, Any]:
    named = [one._replace(item=one.item.name) for one in outcomes]
    return changed_topics(named, num_partitions=-1, replication_factor=-1)


def described_topics(outcomes: Outcomes) -> list[dict[str, Any]]:
    unknown: dict[str, Any] = {"topic_id": None, "is_internal": False, "partitions": []}
    return [
        {"error_code": code, "name": name} | (as_dict(found) if found else unknown)
        for name, found, _, code, _ in outcomes
    ]


def created_partitions(outcomes: Outcomes) -> CreatePartitionsResponse:
    rows = [CreatePartitionsTopicResult(str(one.item), one.code, one.message) for one in outcomes]
    return CreatePartitionsResponse(rows)


def described_groups(outcomes: Outcomes) -> dict[str, dict[str, Any]]:
    return {
        group: as_dict(found or _types.GroupDescription(group, "Dead", "", "", [])) | {"error": error and str(error)}
        for group, found, error, *_ in outcomes
    }


def error_names(outcomes: Outcomes) -> dict[str, str]:
    return {one.item: type(one.error).__name__ if one.error else "OK" for one in outcomes}


def error_classes(outcomes: Outcomes) -> dict[Any, type[errors.BrokerResponseError]]:
    return {one.item: errors.for_code(one.code) for one in outcomes}


def by_resource(results: Iterable[tuple[Any, Any]]) -> dict[str, dict[str, Any]]:
    """Groups pairs of `ConfigResource` and result by the type and the name of the resource."""
    found: dict[str, dict[str, Any]] = {}
    for resource, result in results:
        found.setdefault(resource.resource_type.name.lower(), {})[str(resource.name)] = result
    return found
