"""Converts the results and errors of Headwater's admin client to the forms that kafka-python returns."""

from collections.abc import Callable, Collection, Iterable
from typing import Any, NamedTuple, TypeVar

from headwater._clients import types
from headwater.errors import HeadwaterError
from headwater.kafka import errors

T = TypeVar("T")

FIELDS: dict[type, str] = {
    types.ClusterDescription: "cluster_id controller_id brokers",
    types.NodeDescription: "broker_id host port rack",
    types.TopicDescription: "name topic_id is_internal partitions",
    types.PartitionDescription: "partition_index leader_id leader_epoch replica_nodes isr_nodes",
    types.ConfigValue: "value config_source read_only is_sensitive documentation config_type synonyms",
    types.ConfigSynonym: "name value source",
    types.GroupListing: "group_id protocol_type group_state group_type",
    types.GroupDescription: "group_id group_state protocol_type protocol_data members",
    types.MemberDescription: "member_id group_instance_id client_id client_host member_assignment",
}
"""kafka-python's names for the fields of Headwater's results, in their order. It lacks any further fields."""


def as_dict(result: object) -> dict[str, Any]:
    """Converts one of the types in `FIELDS`, including those inside it."""
    fields = {
        name: [as_dict(one) if type(one) in FIELDS else one for one in value] if isinstance(value, list) else value
        for name, value in zip(FIELDS[type(result)].split(), vars(result).values(), strict=False)
    }
    match result:
        case types.PartitionDescription(leader=None):
            return {"error_code": errors.LeaderNotAvailableError.errno, **fields, "leader_id": -1}
        case types.PartitionDescription():
            return {"error_code": 0, **fields}
        case types.MemberDescription():
            topics: dict[str, Any] = {}
            for topic, partition in result.assignment:
                topics.setdefault(topic, {"topic": topic, "partitions": []})["partitions"].append(partition)
            return {**fields, "member_assignment": {"assigned_partitions": list(topics.values())}}
    return fields


class Outcome(NamedTuple):
    """The value or the error of a call for one item, such as a topic or a group."""

    item: Any
    value: Any
    error: errors.KafkaError | None = None
    code: int = 0
    message: str | None = None


def call_each(
    function: Callable[[T], object], items: Iterable[T], raise_errors: bool = False, codes: Collection[str] = ()
) -> list[Outcome]:
    """Calls `function(item)` for all items. With `raise_errors`, raises the first error after trying all of them.

    An error without a Kafka error code is raised immediately. If `codes` is given, so is an error with any other code.
    """
    outcomes = []
    for item in items:
        try:
            outcomes.append(Outcome(item, function(item)))
        except errors.KafkaError as error:
            cause = error.__cause__
            if not isinstance(cause, HeadwaterError) or cause.code is None or (codes and cause.code not in codes):
                raise
            outcomes.append(Outcome(item, None, error, errors.errno_of(cause), str(cause)))
    for outcome in outcomes:
        if raise_errors and outcome.error is not None:
            raise outcome.error
    return outcomes
