"""Handlers of the admin calls for groups, their members and their committed offsets."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Any, TypeAlias

from headwater._clients.types import GroupDescription
from headwater.kafka import errors, structs
from headwater.kafka.admin.results import T, as_dict, call_each
from headwater.kafka.client import Client, Ignored, not_in_headwater
from headwater.kafka.structs import OffsetAndMetadata, Offsets, Partitions, TopicPartition, as_text

ErrorClasses: TypeAlias = dict[Any, type[errors.BrokerResponseError]]

# Errors about one partition or one member; all others are about the whole group, and are raised.
_PARTITION_ERRORS = ("GROUP_SUBSCRIBED_TO_TOPIC", "TOPIC_AUTHORIZATION_FAILED", "UNKNOWN_TOPIC_OR_PARTITION")
_MEMBER_ERRORS = ("UNKNOWN_MEMBER_ID", "FENCED_INSTANCE_ID")


class GroupState(str, Enum):  # noqa: UP042 (kafka-python prints the names, not the values)
    """The state of a group."""

    UNKNOWN = "Unknown"
    PREPARING_REBALANCE = "PreparingRebalance"
    COMPLETING_REBALANCE = "CompletingRebalance"
    STABLE = "Stable"
    DEAD = "Dead"
    EMPTY = "Empty"
    ASSIGNING = "Assigning"
    RECONCILING = "Reconciling"


class GroupType(str, Enum):  # noqa: UP042 (kafka-python prints the names, not the values)
    """The protocol of a group."""

    UNKNOWN = "Unknown"
    CLASSIC = "classic"
    CONSUMER = "consumer"
    SHARE = "share"


@dataclass(eq=False, slots=True)
class MemberToRemove:
    """A member, by its id or its static name."""

    member_id: str | None = None
    group_instance_id: str | None = None
    reason: str | None = None


def list_groups(
    self: Client, broker_ids: Sequence[int] | None = None, states_filter: Any = None, types_filter: Any = None
) -> list[dict[str, Any]]:
    """Returns `group_id`, `protocol_type`, `group_state` and `group_type` of all groups in these states and types."""
    if broker_ids is not None:
        not_in_headwater("list_groups(broker_ids=)")
    states = {structs.parse_enum(GroupState, state).value for state in states_filter or ()}
    types = {structs.parse_enum(GroupType, kind).value for kind in types_filter or ()}
    in_state = [group for group in self._admin.list_groups() if not states or group.state in states]
    return [as_dict(group) for group in in_state if not types or group.group_type in types]


def describe_groups(
    self: Client,
    group_ids: Iterable[str],
    group_coordinator_id: Ignored = None,
    include_authorized_operations: Ignored = False,
) -> dict[str, dict[str, Any]]:
    """Returns groups and their members, by group; `error` is set if a group could not be described."""
    return {
        group: as_dict(found or GroupDescription(group, "Dead", "", "", [])) | {"error": error and str(error)}
        for group, found, error, *_ in call_each(self._admin.describe_group, map(str, group_ids))
    }


def delete_groups(self: Client, group_ids: Iterable[str], group_coordinator_id: Ignored = None) -> dict[str, str]:
    """Deletes groups without members; returns `OK` or the name of the error, by group."""
    deleted = call_each(self._admin.delete_groups, map(str, group_ids))
    return {one.item: type(one.error).__name__ if one.error else "OK" for one in deleted}


def remove_group_members(
    self: Client, group_id: str, members: Iterable[MemberToRemove], group_coordinator_id: Ignored = None
) -> ErrorClasses:
    """Removes members from a group; returns the error class (`NoError`) by member id, or else by static name."""
    by_name = {as_text(member.member_id) or as_text(member.group_instance_id) or "": member for member in members}

    def remove(name: str) -> None:
        member = by_name[name]
        reason = {} if member.reason is None else {"reason": str(member.reason)}
        if member.group_instance_id:
            self._admin.remove_group_members(str(group_id), instances=str(member.group_instance_id), **reason)
        else:
            self._admin.remove_group_members(str(group_id), as_text(member.member_id), **reason)

    return _error_classes(remove, by_name, _MEMBER_ERRORS)


def list_group_offsets(self: Client, group_specs: Any) -> dict[str, dict[TopicPartition, OffsetAndMetadata]]:
    """Returns the committed offsets of a group, of several, or of `{group: partitions, or None for all}`."""
    if not isinstance(group_specs, Mapping):
        group_specs = dict.fromkeys([group_specs] if isinstance(group_specs, str) else group_specs)
    return {str(group): list_consumer_group_offsets(self, group, None, at) for group, at in group_specs.items()}


def list_consumer_group_offsets(
    self: Client, group_id: str, group_coordinator_id: Ignored = None, partitions: Partitions | None = None
) -> dict[TopicPartition, OffsetAndMetadata]:
    """Returns the committed offsets of one group; -1 for a listed partition that has none."""
    found = self._admin.list_group_offsets(str(group_id), partitions)
    return {at: structs.from_committed(one) if one else OffsetAndMetadata(-1) for at, one in found.items()}


def alter_group_offsets(
    self: Client, group_id: str, offsets: Offsets, group_coordinator_id: Ignored = None
) -> ErrorClasses:
    """Sets committed offsets of a group without members; returns the error class (`NoError`) by partition."""
    committed = {partition: structs.to_committed(offset) for partition, offset in offsets.items()}
    return _error_classes(lambda at: self._admin.alter_group_offsets(str(group_id), {at: committed[at]}), committed)


def reset_group_offsets(
    self: Client, group_id: str, offset_specs: Mapping[TopicPartition, int], group_coordinator_id: Ignored = None
) -> dict[TopicPartition, dict[str, Any]]:
    """Sets committed offsets of a group without members to an `OffsetSpec`, an `OffsetTimestamp` or an offset.

    An offset outside the partition is moved to its nearest end. Returns `error` and `offset` by partition.
    """
    targets: dict[TopicPartition, OffsetAndMetadata] = {}
    first, last = self._admin.list_offsets(offset_specs, at="earliest"), self._admin.list_offsets(offset_specs)
    for partition, spec in offset_specs.items():
        structs.expect_type(int, f"an OffsetSpec, an OffsetTimestamp or an offset for {partition}", spec)
        target: int | None = spec
        if isinstance(spec, structs.OffsetSpec | structs.OffsetTimestamp):
            target = self._admin.list_offsets([partition], at=structs.to_lookup(partition, spec))[partition]
        low, high = first[partition] or 0, last[partition] or 0
        targets[partition] = OffsetAndMetadata(high if target is None or target < 0 else min(max(target, low), high))
    outcomes = alter_group_offsets(self, group_id, targets)
    return {at: {"error": error, "offset": targets[at].offset} for at, error in outcomes.items()}


def delete_group_offsets(
    self: Client, group_id: str, partitions: Partitions, group_coordinator_id: Ignored = None
) -> ErrorClasses:
    """Deletes committed offsets; returns the error class (`NoError`) by partition."""
    return _error_classes(
        lambda at: self._admin.delete_group_offsets(str(group_id), [at]), partitions, _PARTITION_ERRORS
    )


def _error_classes(function: Callable[[T], object], items: Iterable[T], codes: Sequence[str] = ()) -> ErrorClasses:
    return {one.item: errors.for_code(one.code) for one in call_each(function, items, codes=codes)}
