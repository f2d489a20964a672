"""Arguments and results of the clients. `headwater.types` makes them public."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import date
from os import PathLike
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

from headwater._display import html
from headwater._headwater import BackupSnapshot, Broker, Record

if TYPE_CHECKING:
    from headwater._display.record_tables import Fields


class TopicPartition(NamedTuple):
    """A partition of a topic."""

    topic: str
    partition: int


class OffsetAndMetadata(NamedTuple):
    """A committed offset: that of the next record to read, with optional text.

    `leader_epoch` is the epoch of the record before it; None if unknown.
    """

    offset: int
    metadata: str = ""
    leader_epoch: int | None = None


class Offsets(dict[int, int]):
    """Offsets by partition, for continuing with `start=`. A topic that was recreated or rolled back is noticed.

    Attributes:
        topic_id: the id of the topic, or None if the cluster has no topic ids.
        last_records: by partition, the offset and the checksums of the last record that was read, where that is known.
    """

    def __init__(
        self,
        offsets: Mapping[int, int] | Iterable[tuple[int, int]] = (),
        topic_id: str | None = None,
        last_records: Mapping[int, str] | None = None,
    ) -> None:
        super().__init__(offsets)
        self.topic_id = topic_id
        self.last_records = dict(last_records or {})

    @property
    def text(self) -> str:
        """The form to store, such as `0:17/16-9f3a01bc-3479c1e0a4b5d6f1,1:0@TOPIC_ID`.

        `start` accepts it, also on the command line and in REST.
        """
        records = {partition: f"/{record}" for partition, record in self.last_records.items()}
        parts = [f"{at}:{offset}{records.get(at, '')}" for at, offset in sorted(self.items())]
        pairs = ",".join(parts) or "{}"
        return f"{pairs}@{self.topic_id}" if self.topic_id else pairs

    def copy(self) -> Offsets:
        """Returns a copy with the same `topic_id` and `last_records`."""
        return Offsets(self, self.topic_id, self.last_records)


ClusterLike: TypeAlias = Broker | str | Sequence[str]
# Scans also read a stopped broker and a backup.
ClusterOrFiles: TypeAlias = ClusterLike | PathLike[str] | BackupSnapshot
_OffsetPosition: TypeAlias = int | str | Mapping[Any, int | OffsetAndMetadata]
Position: TypeAlias = _OffsetPosition | date | tuple[_OffsetPosition | None, date | str | None]


class OffsetAndTimestamp(NamedTuple):
    """The offset and timestamp (in milliseconds) of a record. The timestamp is -1 for an end of a partition.

    `leader_epoch` is the epoch of the leader that wrote the record; None if unknown.
    """

    offset: int
    timestamp: int
    leader_epoch: int | None = None


@dataclass(frozen=True)
class GroupMembership:
    """A consumer's member id, and the generation of its group."""

    member_id: str
    generation: int


@dataclass(frozen=True)
class GroupMetadata:
    """Identifies a consumer in its group, for a producer that commits its offsets.

    Without a membership, `generation` is -1 and `member_id` is empty. `instance_id` is set for static members.
    `topic_ids` has the topic, the number and the topic id of each partition, so that no offset is committed for a
    recreated topic.
    """

    group: str
    generation: int = -1
    member_id: str = ""
    instance_id: str | None = None
    topic_ids: tuple[tuple[str, int, str], ...] = ()


@dataclass(frozen=True)
class NodeDescription:
    """A broker."""

    id: int
    host: str
    port: int
    rack: str | None = None


@dataclass(frozen=True)
class PartitionDescription:
    """A partition with the node ids of its leader (None while there is none), replicas and in-sync replicas."""

    partition: int
    leader: int | None
    leader_epoch: int
    replicas: list[int]
    isr: list[int]


@dataclass(frozen=True)
class TopicDescription:
    """A topic and its partitions."""

    name: str
    topic_id: str
    internal: bool
    partitions: list[PartitionDescription]

    def _repr_html_(self) -> str:
        kind = "Internal topic" if self.internal else "Topic"
        rows = [
            (p.partition, html.or_dash(p.leader), p.leader_epoch, html.joined(p.replicas), html.joined(p.isr))
            for p in self.partitions
        ]
        title = html.heading(kind, self.name, html.counted(len(self.partitions), "partition"))
        return html.table(title, ["partition", "leader", "epoch", "replicas", "in sync"], rows, f"id {self.topic_id}")


@dataclass(frozen=True)
class PartitionOffsets:
    """A partition with its first retained offset and the offset after its last record."""

    partition: int
    start: int
    end: int

    @property
    def length(self) -> int:
        """The number of retained offsets."""
        return self.end - self.start


@dataclass(frozen=True)
class ConfigSynonym:
    """One of the values defined for a setting, and where it is defined."""

    name: str
    value: str | None
    source: str


@dataclass(frozen=True)
class ConfigValue:
    """One setting. `source` says where the value is defined, in Kafka's terms, such as `DEFAULT_CONFIG`.

    `type` is Kafka's name of the type, such as `LONG`. `synonyms` lists all values defined for the setting; the first
    one applies.
    """

    value: str | None
    source: str
    read_only: bool
    sensitive: bool
    documentation: str | None
    type: str
    synonyms: list[ConfigSynonym]


class ConfigValues(dict[str, ConfigValue]):
    """Settings by name."""

    __slots__ = ()

    def _repr_html_(self) -> str:
        ordered = sorted(self.items(), key=lambda item: (item[1].source == "DEFAULT_CONFIG", item[0]))

        def row(name: str, setting: ConfigValue) -> Sequence[object]:
            value = html.dim("hidden") if setting.sensitive else html.or_dash(setting.value)
            return name, value, setting.source.lower().replace("_", " "), setting.documentation or ""

        rows = [row(name, setting) for name, setting in ordered]
        return html.table(
            html.heading("", html.counted(len(rows), "setting")), ["setting", "value", "from", "meaning"], rows
        )


@dataclass(frozen=True)
class ClusterDescription:
    """The brokers of a cluster."""

    cluster_id: str
    controller_id: int
    nodes: list[NodeDescription]

    def _repr_html_(self) -> str:
        rows = [(node.id, f"{node.host}:{node.port}", html.or_dash(node.rack)) for node in self.nodes]
        rest = f"{html.counted(len(rows), 'broker')}, controller {self.controller_id}"
        return html.table(html.heading("Cluster", self.cluster_id, rest), ["broker", "address", "rack"], rows)


@dataclass(frozen=True)
class GroupListing:
    """A group, as returned by `Admin.list_groups`."""

    group: str
    protocol_type: str
    state: str
    group_type: str

    def _repr_html_(self) -> str:
        return GroupListings([self])._repr_html_()


class GroupListings(list[GroupListing]):
    """A list of groups."""

    __slots__ = ()

    def _repr_html_(self) -> str:
        rows = [(group.group, group.state, group.group_type or "classic") for group in self]
        return html.table(html.heading("", html.counted(len(rows), "group")), ["group", "state", "type"], rows)


@dataclass(frozen=True)
class MemberDescription:
    """A member of a group and the partitions assigned to it.

    Attributes:
        member_type: the protocol that it uses. During a migration, a `consumer` group also has `classic` members.
        epoch: the epoch of the group that it has reached; None in a classic group.
        target_assignment: its partitions after the current rebalance; None in classic and share groups.
    """

    member_id: str
    instance_id: str | None
    client_id: str
    host: str
    assignment: list[TopicPartition]
    member_type: str = "classic"
    epoch: int | None = None
    target_assignment: list[TopicPartition] | None = None

    def _repr_html_(self) -> str:
        return html.table(html.heading("Member", self.member_id), _MEMBER_COLUMNS, [_member_row(self)])


_MEMBER_COLUMNS = ["member", "client", "host", "partitions"]


def _member_row(member: MemberDescription) -> Sequence[object]:
    name = member.member_id if member.instance_id is None else f"{member.member_id} ({member.instance_id})"
    return name, member.client_id, member.host, html.joined(f"{p.topic}-{p.partition}" for p in member.assignment)


@dataclass(frozen=True)
class GroupDescription:
    """A group and its members.

    Attributes:
        protocol: the assignor, such as `range` or `uniform`.
        group_type: `classic`, `consumer` (KIP-848), `share` (KIP-932), or on Apache Kafka also `streams` (KIP-1071).
        epoch: rises when members, subscriptions or topics change; None for a classic group.
    """

    group: str
    state: str
    protocol_type: str
    protocol: str
    members: list[MemberDescription]
    group_type: str = "classic"
    epoch: int | None = None

    def _repr_html_(self) -> str:
        members = html.counted(len(self.members), "member")
        title = html.heading("Group", self.group, f"{self.group_type}, {self.state}, {members}")
        note = f"assignor {self.protocol}" if self.protocol else ""
        return html.table(title, _MEMBER_COLUMNS, map(_member_row, self.members), note)


@dataclass(frozen=True)
class PartitionLag:
    """The lag of a group in one partition.

    `committed` is None without a committed offset, `end` is None if the leader does not answer, `lag` is None if either
    is missing (but 0 in an empty partition), and `member` is None while the partition is not assigned.

    In a share group, `committed` is the offset of the oldest unfinished record, `lag` counts only the unfinished
    records (KIP-1226), and `member` is always None.
    """

    topic: str
    partition: int
    committed: int | None
    end: int | None
    lag: int | None
    member: str | None


@dataclass(frozen=True)
class GivenUpCounts:
    """The records that a share group has finished without accepting them, since its offsets were last reset.

    `dead_letters` were written to the dead-letter topic and not sent back, `dropped` got no dead letter, and `removed`
    were deleted by retention or compaction.
    """

    dead_letters: int
    dropped: int
    removed: int


@dataclass(frozen=True)
class RedriveResult:
    """What `Admin.redrive` did with the dead letters that no earlier call had handled.

    The group delivers `records` again. The records of `missing` letters are no longer in their topics. `remaining`
    letters need another call when the workers have caught up.

    Experimental: it may change in any release.
    """

    records: int
    missing: int
    remaining: int


class GroupLag(list[PartitionLag]):
    """The lag of a group: one row per partition with a committed offset or an assigned member, sorted.

    Attributes:
        total: the sum of the known lags, in offsets. Deleted topics do not count.
        exact: False if the group is at least `total` behind, and perhaps more: a partition of its topics has records
            but no committed offset, or its leader does not answer.
        given_up: what a share group has given up. None for other groups, and on Apache Kafka.
    """

    given_up: GivenUpCounts | None = None

    def __init__(self, group: str, state: str, rows: Iterable[PartitionLag], total: int, exact: bool) -> None:
        super().__init__(rows)
        self.group = group
        self.state = state
        self.total = total
        self.exact = exact

    def __repr__(self) -> str:
        return f"GroupLag({self.group!r}, {self.state!r}, total={self.total}, exact={self.exact}, {list(self)!r})"

    def _repr_html_(self) -> str:
        rows = [
            (
                row.topic,
                row.partition,
                html.or_dash(row.committed),
                html.or_dash(row.end),
                html.or_dash(row.lag),
                html.dim("-") if row.committed is None or row.end is None else html.progress(row.committed, row.end),
                html.or_dash(row.member),
            )
            for row in self
        ]
        head = ["topic", "partition", "committed", "end", "lag", "read", "member"]
        note = "" if rows else "the group has no committed offsets and no assigned partitions"
        behind = f"{self.total:,} behind" if self.exact else f"at least {self.total:,} behind"
        return html.table(html.heading("Group", self.group, f"{self.state}, {behind}"), head, rows, note)


@dataclass(frozen=True)
class Acl:
    """A rule that allows or denies one operation, such as `Acl("alice", "read", "topic", "flights")`.

    Attributes:
        principal: such as "User:alice"; a name without a colon is a user, and "*" is everyone.
        operation: "read", "write", "create", "delete", "alter", "describe", "describe_configs", "alter_configs",
            "cluster_action", "idempotent_write" or "all".
        resource_type: "topic", "group", "transactional_id" or "cluster".
        resource_name: the name, or "*" for all; the cluster has the name "kafka-cluster".
        pattern_type: "literal", or "prefixed" for all names that start with `resource_name`.
        host: the IP address of the client, or "*" for all.
        permission: "allow", or "deny", which wins if both apply.
    """

    principal: str
    operation: str
    resource_type: str
    resource_name: str
    pattern_type: str = "literal"
    host: str = "*"
    permission: str = "allow"


@dataclass(frozen=True)
class AclFilter:
    """Selects the ACLs that have all the given values; see `Acl`.

    With `pattern_type="match"`, it selects those that apply to `resource_name`, also by a prefix or "*".
    """

    principal: str | None = None
    operation: str | None = None
    resource_type: str | None = None
    resource_name: str | None = None
    pattern_type: str | None = None
    host: str | None = None
    permission: str | None = None


@dataclass(frozen=True)
class ClientQuotas:
    """The quotas of one entity; see `Admin.alter_client_quotas`."""

    entity: dict[str, str | None]
    quotas: dict[str, float]


@dataclass(frozen=True)
class FeatureLevel:
    """A feature that all nodes must agree on.

    Attributes:
        level: the level that the cluster uses; 0 if the feature is off.
        supported: the lowest and the highest level that the node supports.
        epoch: grows when the levels of the cluster change.
    """

    level: int
    supported: tuple[int, int] | None
    epoch: int | None


class Records(list["Record"]):
    """A list of records. A notebook shows the fields of their values as columns."""

    __slots__ = ("_decode",)
    # Set if the schema registry of the records is known.
    _decode: Callable[[Sequence[Record]], Fields]

    def __reduce__(self) -> tuple[Any, ...]:
        return Records, (list(self),)

    if not TYPE_CHECKING:

        def __getattr__(self, name):
            message = f"'Records' object has no attribute '{name}'"
            if name in ("to_arrow", "to_pandas", "to_polars"):
                message += f"\nhint: `topic.{name}(start=-10)` reads the last 10 records of each partition as a table"
            raise AttributeError(message)

    def _repr_html_(self) -> str:
        from headwater._display.record_tables import records_table

        topics = {record.topic for record in self}
        shown = self[: html.SHOWN_ROWS]
        subtitle = f"topic {next(iter(topics))}" if len(topics) == 1 else ""
        title = html.heading("", html.counted(len(self), "record"), subtitle)
        note = f"showing the first {len(shown)}" if len(self) > len(shown) else ""
        fields = self._decode(shown) if hasattr(self, "_decode") else None
        return records_table(title, shown, fields, note)
