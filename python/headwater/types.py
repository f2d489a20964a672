"""What the calls of the clients, of `Topic` and of `Cluster` take and return. Notebooks show most results as tables.

Results are frozen dataclasses, and a later version may add fields to them. `dataclasses.asdict` converts one, and
`pandas.DataFrame` a list of them. Only `TopicPartition`, `OffsetAndMetadata` and `OffsetAndTimestamp` are tuples.
"""

from headwater._arguments.durations import Duration
from headwater._clients.types import (
    Acl,
    AclFilter,
    ClientQuotas,
    ClusterDescription,
    ClusterLike,
    ConfigSynonym,
    ConfigValue,
    ConfigValues,
    FeatureLevel,
    GivenUpCounts,
    GroupDescription,
    GroupLag,
    GroupListing,
    GroupListings,
    GroupMembership,
    GroupMetadata,
    MemberDescription,
    NodeDescription,
    OffsetAndMetadata,
    OffsetAndTimestamp,
    Offsets,
    PartitionDescription,
    PartitionLag,
    PartitionOffsets,
    Position,
    Records,
    RedriveResult,
    TopicDescription,
    TopicPartition,
)
from headwater._cluster.status import ClusterStatus, NodeStatus, PartitionStatus
from headwater._copy.progress import CopyProgress
from headwater._display.console_link import ConsoleLink
from headwater._headwater import ArrowBatch, Delivery, InferredSchema, RecordMetadata
from headwater._live.view import LiveView
from headwater._replay import Replay

__all__ = [
    "Acl",
    "AclFilter",
    "ArrowBatch",
    "ClientQuotas",
    "ClusterDescription",
    "ClusterLike",
    "ClusterStatus",
    "ConfigSynonym",
    "ConfigValue",
    "ConfigValues",
    "ConsoleLink",
    "CopyProgress",
    "Delivery",
    "Duration",
    "FeatureLevel",
    "GivenUpCounts",
    "GroupDescription",
    "GroupLag",
    "GroupListing",
    "GroupListings",
    "GroupMembership",
    "GroupMetadata",
    "InferredSchema",
    "LiveView",
    "MemberDescription",
    "NodeDescription",
    "NodeStatus",
    "OffsetAndMetadata",
    "OffsetAndTimestamp",
    "Offsets",
    "PartitionDescription",
    "PartitionLag",
    "PartitionOffsets",
    "PartitionStatus",
    "Position",
    "RecordMetadata",
    "Records",
    "RedriveResult",
    "Replay",
    "TopicDescription",
    "TopicPartition",
]
