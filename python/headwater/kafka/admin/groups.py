"""Groups, their members and their committed offsets."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Any

from headwater._types import GroupDescription
from headwater.kafka import errors, structs
from headwater.kafka.admin.calls import call_each, convert, error_classes
from headwater.kafka.client import Client, not_in_headwater
from headwater.kafka.structs import OffsetAndMetadata, Offsets, OffsetSpec, OffsetTimestamp, TopicPartition, as_text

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
        states = {structs.parse_enum(GroupState, state).value for state in states_filter or ()}
        types = {structs.parse_enum(GroupType, kind).value for kind in types_filter or ()}
        return [
            convert(group)
            for group in self._admin.list_groups()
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
        return {
            group: convert(found or GroupDescription(group, "Dead", "", "", [])) | {"error": error and str(error)}
            for group, found, error, *_ in call_each(self._admin.describe_group, map(str, group_ids))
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
        deleted = call_each(self._admin.delete_groups, map(str, group_ids))
        return {one.item: type(one.error).__name__ if one.error else "OK" for one in deleted}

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
        return {str(group): self.list_consumer_group_offsets(group, None, at) for group, at in group_specs.items()}

    def list_consumer_group_offsets(
        self, group_id: str, group_coordinator_id: int | None = None, partitions: Iterable[TopicPartition] | None = None
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        """Returns the committed offsets of one group."""
        found = self._admin.list_group_offsets(str(group_id), partitions)
        return {at: structs.from_committed(one) if one else OffsetAndMetadata(-1) for at, one in found.items()}

    def alter_group_offsets(
        self, group_id: str, offsets: Offsets, group_coordinator_id: int | None = None
    ) -> dict[TopicPartition, type[errors.BrokerResponseError]]:
        """Sets committed offsets of a group without members; returns the error class (`NoError`) by partition."""
        alter, group = self._admin.alter_group_offsets, str(group_id)
        return error_classes(call_each(lambda at: alter(group, {at: structs.to_committed(offsets[at])}), offsets))

    def reset_group_offsets(
        self, group_id: str, offset_specs: Mapping[TopicPartition, int], group_coordinator_id: int | None = None
    ) -> dict[TopicPartition, dict[str, Any]]:
        """Sets committed offsets of a group without members to an `OffsetSpec`, an `OffsetTimestamp` or an offset.

        An offset outside the partition is moved to its nearest end. Returns `error` and `offset` by partition.
        """
        targets: dict[TopicPartition, OffsetAndMetadata] = {}
        first, last = self._admin.list_offsets(offset_specs, at="earliest"), self._admin.list_offsets(offset_specs)
        for partition, spec in offset_specs.items():
            wanted: int | None = spec
            if isinstance(spec, OffsetSpec | OffsetTimestamp):
                wanted = self._admin.list_offsets([partition], at=structs.to_lookup(partition, spec))[partition]
            elif not isinstance(spec, int):
                raise TypeError(f"{partition}: expected an OffsetSpec, an OffsetTimestamp or an offset, got {spec!r}")
            low, high = first[partition] or 0, last[partition] or 0
            at = high if wanted is None or wanted < 0 else min(max(wanted, low), high)
            targets[partition] = OffsetAndMetadata(at, "", -1)
        outcomes = self.alter_group_offsets(group_id, targets)
        return {at: {"error": error, "offset": targets[at].offset} for at, error in outcomes.items()}

    def delete_group_offsets(
        self, group_id: str, partitions: Iterable[TopicPartition], group_coordinator_id: int | None = None
    ) -> dict[TopicPartition, type[errors.BrokerResponseError]]:
        """Deletes committed offsets; returns the error class (`NoError`) by partition.

        Errors about the whole group are raised, here and in `remove_group_members`.
        """
        delete = self._admin.delete_group_offsets
        return error_classes(call_each(lambda at: delete(str(group_id), [at]), partitions, codes=_PARTITION_ERRORS))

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

        removed = error_classes(call_each(remove, members, codes=_MEMBER_ERRORS))
        return {as_text(one.member_id) or as_text(one.group_instance_id) or "": error for one, error in removed.items()}
