"""Tuples and enums that calls take and return, and their conversion to Headwater's own."""

from collections.abc import Iterable, Mapping
from enum import Enum, IntEnum
from typing import Any, NamedTuple, TypeVar, final

from headwater._clients import types
from headwater._clients.types import TopicPartition as TopicPartition

AnyEnum = TypeVar("AnyEnum", bound=Enum)
Partitions = Iterable[TopicPartition]
Offsets = Mapping[TopicPartition, "OffsetAndMetadata"]

IsolationLevel = IntEnum("IsolationLevel", {"READ_UNCOMMITTED": 0, "READ_COMMITTED": 1})
"""Which records of transactions a consumer sees."""
OffsetSpec = IntEnum(
    "OffsetSpec", {"LATEST": -1, "EARLIEST": -2, "MAX_TIMESTAMP": -3, "EARLIEST_LOCAL": -4, "LATEST_TIERED": -5}
)
"""A position in a partition that its leader looks up."""


class TopicPartitionReplica(NamedTuple):
    """A partition's replica on one broker."""

    topic: str
    partition: int
    broker_id: int


class OffsetAndMetadata(NamedTuple):
    """A position: the offset of the next record to read, any text, and the leader epoch (-1: unknown)."""

    offset: int | None = None
    metadata: str = ""
    leader_epoch: int = -1


class OffsetAndTimestamp(NamedTuple):
    """The offset of a record, with its timestamp in milliseconds and its leader epoch (-1: unknown)."""

    offset: int
    timestamp: int
    leader_epoch: int | None


class MemberState:
    """The state of a group member."""

    UNJOINED = "<unjoined>"
    REBALANCING = "<rebalancing>"
    STABLE = "<stable>"


class _Membership(NamedTuple):
    group_id: str | None = None
    generation_id: int = -1
    member_id: str = ""
    group_instance_id: str | None = None
    state: str = MemberState.UNJOINED


@final
class ConsumerGroupMetadata(_Membership):
    """A consumer's membership in its group; `generation_id` is -1 if it is unknown."""

    # See `headwater.types.GroupMetadata`. It is not a field, because programs unpack kafka-python's five.
    _topic_ids: tuple[tuple[str, int, str], ...] = ()


class OffsetTimestamp(int):
    """Milliseconds since the epoch, where a plain int would be an offset."""

    __slots__ = ()

    def __repr__(self) -> str:
        return f"OffsetTimestamp({int(self)})"


def parse_enum(kind: type[AnyEnum], value: object) -> AnyEnum:
    """Converts a member, value or name to an enum member. Names are case-insensitive and may use `-` for `_`."""
    name = str(value).strip().upper().replace("-", "_")
    for member in kind:
        if value in (member, member.value) or name == member.name:
            return member
    raise ValueError(f"{kind.__name__} expects one of {', '.join(kind.__members__)}, got {value!r}")


def expect_type(kind: Any, description: str, *values: object) -> None:
    """Raises `TypeError` unless all values are instances of `kind`, which `description` names for the user."""
    for value in values:
        if not isinstance(value, kind):
            raise TypeError(f"expected {description}, got {type(value).__name__}")


def as_text(value: object) -> str | None:
    """Returns `str(value)`, which is what kafka-python sends for names that are not text; None stays None."""
    return None if value is None else str(value)


def epoch_or_unknown(leader_epoch: int | None) -> int:
    """Returns a leader epoch in kafka-python's notation, where -1 means unknown."""
    return -1 if leader_epoch is None else leader_epoch


def from_committed(found: types.OffsetAndMetadata) -> OffsetAndMetadata:
    """Converts an offset that Headwater's client returned."""
    return OffsetAndMetadata(found.offset, found.metadata, epoch_or_unknown(found.leader_epoch))


def to_committed(position: OffsetAndMetadata) -> types.OffsetAndMetadata:
    """Converts an offset for Headwater's client to commit."""
    epoch = None if position.leader_epoch is None or position.leader_epoch < 0 else position.leader_epoch
    return types.OffsetAndMetadata(position.offset or 0, as_text(position.metadata) or "", epoch)


def to_lookup(partition: TopicPartition, spec: Any) -> Any:
    """Converts an `OffsetSpec`, its number, or a time in milliseconds for Headwater's admin client."""
    expect_type(int, f"an OffsetSpec or a time in milliseconds for {partition}", spec)
    return OffsetSpec(spec).name.lower() if spec < 0 else f"@{int(spec)}"
