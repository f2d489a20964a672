"""Groups, their members and their committed offsets."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Any

from headwater._types import GroupDescription, MemberDescription
from headwater.kafka import errors
from headwater.kafka.client import Client, Item, not_in_headwater
from headwater.kafka.structs import (
    OffsetAndMetadata,
    OffsetSpec,
    OffsetTimestamp,
    TopicPartition,
    as_text,
    from_committed,
    parse_enum,
    renamed,
    to_committed,
    to_lookup,
)

# Errors about one partition or one member; all others are about the whole group.
_PARTITION_ERRORS = ("GROUP_SUBSCRIBED_TO_TOPIC", "TOPIC_AUTHORIZATION_FAILED", "UNKNOWN_TOPIC_OR_PARTITION")
_MEMBER_ERRORS = ("UNKNOWN_MEMBER_ID", "FENCED_INSTANCE_ID")


class GroupState(str, Enum):
    """The state of a group."""

    UNKNOWN = "Unknown"
    PREPARING_REBALANCE = "PreparingRebalance"
    COMPLETING_REBALANCE = "CompletingRebalance"
    STABLE = "Stable"
    DEAD = "Dead"
    EMPTY = "Empty"
    ASSIGNING = "Assigning"
    RECONCILING = "Reconciling"


class GroupType(str, Enum):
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


class GroupAdmin(Client):
    """Admin methods for groups, including their kafka-python 2 aliases."""

    def list_groups(
        self,
        broker_ids: Sequence[int] | None = None,
        states_filter: Sequence[Any] | None = None,
        types_filter: Sequence[Any] | None = None,
    ) -> list[dict[str, Any]]:
        """Returns all groups: dicts with `group_id`, `protocol_type`, `group_state` and `group_type`."""
        if broker_ids is not None:
            not_in_headwater("list_groups(broker_ids=)")
        states = {parse_enum(GroupState, state).value for state in states_filter or ()}
        types = {parse_enum(GroupType, kind).value for kind in types_filter or ()}
        return [
            renamed(group, "group_id", "protocol_type", "group_state", "group_type")
            for group in self._call(self._admin.list_groups)
            if (not states or group.state in states) and (not types or group.group_type in types)
        ]

    def list_consumer_groups(self, broker_ids: Sequence[int] | None = None) -> list[tuple[str, str]]:
        """Returns pairs of group and protocol type."""
        return [(group["group_id"], group["protocol_type"]) for group in self.list_groups(broker_ids)]

    def describe_groups(
        self,
        group_ids: Iterable[str],
        group_coordinator_id: int | None = None,
        include_authorized_operations: bool = False,
    ) -> dict[str, dict[str, Any]]:
        """Returns groups and their members, by group; `error` is set if a group could not be described."""
        described = self._call_each(self._admin.describe_group, map(str, group_ids))
        return {
            group: _describe(found or GroupDescription(group, "Dead", "", "", []))
            | {"error": error and str(errors.from_headwater(error))}
            for group, found, error in described
        }

    def describe_consumer_groups(
        self,
        group_ids: Iterable[str],
        group_coordinator_id: int | None = None,
        include_authorized_operations: bool = False,
    ) -> list[dict[str, Any]]:
        """Like `describe_groups`, as a list in the order of the groups."""
        return list(self.describe_groups(group_ids, group_coordinator_id).values())

    def delete_groups(self, group_ids: Iterable[str], group_coordinator_id: int | None = None) -> dict[str, str]:
        """Deletes groups without members; returns `OK` or the name of the error, by group."""
        deleted = self._call_each(self._admin.delete_groups, map(str, group_ids))
        return {group: type(errors.from_headwater(error)).__name__ if error else "OK" for group, _, error in deleted}

    def delete_consumer_groups(
        self, group_ids: Iterable[str], group_coordinator_id: int | None = None
    ) -> list[tuple[str, str]]:
        """Like `delete_groups`, as pairs of group and outcome."""
        return list(self.delete_groups(group_ids, group_coordinator_id).items())

    def list_group_offsets(self, group_specs: Any) -> dict[str, dict[TopicPartition, OffsetAndMetadata]]:
        """Returns the committed offsets of groups.

        Args:
            group_specs: a group, several, or `{group: partitions, or None for all}`; a listed partition without a
                committed offset is returned with offset -1.
        """
        if isinstance(group_specs, str):
            group_specs = [group_specs]
        if not isinstance(group_specs, Mapping):
            group_specs = dict.fromkeys(group_specs)
        none = OffsetAndMetadata(-1, "", -1)
        return {
            str(group_id): {
                partition: none if found is None else from_committed(found)
                for partition, found in self._call(self._admin.list_group_offsets, str(group_id), partitions).items()
            }
            for group_id, partitions in group_specs.items()
        }

    def list_consumer_group_offsets(
        self, group_id: str, group_coordinator_id: int | None = None, partitions: Iterable[TopicPartition] | None = None
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        """Returns the committed offsets of one group."""
        return self.list_group_offsets({group_id: None if partitions is None else list(partitions)})[group_id]

    def alter_group_offsets(
        self,
        group_id: str,
        offsets: Mapping[TopicPartition, OffsetAndMetadata],
        group_coordinator_id: int | None = None,
    ) -> dict[TopicPartition, type[errors.BrokerResponseError]]:
        """Sets committed offsets of a group without members; returns the error class (`NoError`) by partition."""
        alter = self._admin.alter_group_offsets
        return self._outcomes(lambda at: alter(str(group_id), {at: to_committed(offsets[at])}), offsets)

    def reset_group_offsets(
        self,
        group_id: str,
        offset_specs: Mapping[TopicPartition, OffsetSpec | OffsetTimestamp | int],
        group_coordinator_id: int | None = None,
    ) -> dict[TopicPartition, dict[str, Any]]:
        """Sets committed offsets of a group without members to an `OffsetSpec`, a time or an offset.

        An offset outside the partition is moved to its nearest end. Returns `error` and `offset` by partition.
        """
        targets: dict[TopicPartition, OffsetAndMetadata] = {}
        first, last = (self._call(self._admin.list_offsets, offset_specs, at=end) for end in ("earliest", "latest"))
        for partition, spec in offset_specs.items():
            wanted: int | None = spec
            if isinstance(spec, OffsetSpec | OffsetTimestamp):
                place = to_lookup(partition, spec)
                wanted = self._call(self._admin.list_offsets, [partition], at=place)[partition]
            elif not isinstance(spec, int):
                raise TypeError(f"{partition}: expected an OffsetSpec, an OffsetTimestamp or an offset, got {spec!r}")
            low, high = first[partition] or 0, last[partition] or 0
            at = high if wanted is None or wanted < 0 else min(max(wanted, low), high)
            targets[partition] = OffsetAndMetadata(at, "", -1)
        outcomes = self.alter_group_offsets(group_id, targets)
        return {
            partition: {"error": error, "offset": targets[partition].offset} for partition, error in outcomes.items()
        }

    def delete_group_offsets(
        self, group_id: str, partitions: Iterable[TopicPartition], group_coordinator_id: int | None = None
    ) -> dict[TopicPartition, type[errors.BrokerResponseError]]:
        """Deletes committed offsets; returns the error class (`NoError`) by partition.

        Errors about the whole group are raised, here and in `remove_group_members`.
        """
        delete = self._admin.delete_group_offsets
        return self._outcomes(lambda at: delete(str(group_id), [at]), partitions, _PARTITION_ERRORS)

    def remove_group_members(
        self, group_id: str, members: Iterable[MemberToRemove], group_coordinator_id: int | None = None
    ) -> dict[str, type[errors.BrokerResponseError]]:
        """Removes members from a group; returns the error class (`NoError`) by member id, or else by static name."""

        def remove(member: MemberToRemove) -> None:
            reason = {} if member.reason is None else {"reason": str(member.reason)}
            if member.group_instance_id:
                self._admin.remove_group_members(str(group_id), instances=str(member.group_instance_id), **reason)
            else:
                self._admin.remove_group_members(str(group_id), as_text(member.member_id), **reason)

        removed = self._outcomes(remove, members, _MEMBER_ERRORS)
        return {as_text(one.member_id) or as_text(one.group_instance_id) or "": error for one, error in removed.items()}

    def _outcomes(
        self, call: Callable[[Item], None], items: Iterable[Item], codes: Collection[str] = ()
    ) -> dict[Item, type[errors.BrokerResponseError]]:
        outcomes = self._call_each(call, items, codes=codes)
        return {item: errors.for_code(errors.errno_of(error)) for item, _, error in outcomes}


def _describe(group: GroupDescription) -> dict[str, Any]:
    described = renamed(group, "group_id", "group_state", "protocol_type", "protocol_data", "members")
    return described | {"members": [_describe_member(member) for member in group.members]}


def _describe_member(member: MemberDescription) -> dict[str, Any]:
    topics: dict[str, list[int]] = {}
    for topic, partition in member.assignment:
        topics.setdefault(topic, []).append(partition)
    assigned = [{"topic": topic, "partitions": partitions} for topic, partitions in topics.items()]
    described = renamed(member, "member_id", "group_instance_id", "client_id", "client_host", "member_assignment")
    return described | {"member_assignment": {"assigned_partitions": assigned}}
