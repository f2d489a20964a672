"""Event streaming in a wheel: a Kafka-compatible broker and clients, Arrow and Parquet, without a JVM.

    import headwater

    with headwater.Broker("./data") as broker:
        with headwater.Producer(broker) as producer:
            producer.produce("greetings", "hello")
        with headwater.Consumer(broker, ["greetings"]) as consumer:
            print(consumer.poll(timeout=5))

Every `cluster` argument accepts a `Broker` or the address of any Kafka-compatible cluster, such as `"host:9092"`.
"""

import importlib as _importlib
import typing as _typing

from headwater import _exit as _exit
from headwater._console import ConsoleLink
from headwater._headwater import (
    Admin,
    ArrowBatch,
    Broker,
    Consumer,
    Delivery,
    InferredSchema,
    Producer,
    Record,
    RecordMetadata,
    ShareConsumer,
    Snapshot,
    __version__,
)
from headwater._types import (
    Acl,
    AclFilter,
    ClientQuotas,
    ClusterDescription,
    ConfigSynonym,
    ConfigValue,
    Feature,
    GivenUp,
    GroupDescription,
    GroupLag,
    GroupListing,
    GroupMembership,
    GroupMetadata,
    Groups,
    MemberDescription,
    Node,
    OffsetAndMetadata,
    OffsetAndTimestamp,
    Offsets,
    PartitionDescription,
    PartitionLag,
    PartitionOffsets,
    Records,
    Redriven,
    Settings,
    TopicDescription,
    TopicPartition,
)
from headwater.errors import (
    AuthenticationError,
    AuthorizationError,
    BrokerError,
    ClosedError,
    ConfigError,
    ConnectionFailedError,
    CorruptRecordError,
    DataLossError,
    DataLossWarning,
    HeadwaterError,
    LockLostWarning,
    MissingLibraryError,
    MisuseError,
    OffsetError,
    QueryError,
    StorageError,
    TimedOutError,
    TransactionError,
    WrongClusterError,
)

# These modules are imported at their first use, so that a server or a producer does not pay for them.
if _typing.TYPE_CHECKING:
    from headwater._cluster.cluster import Cluster
    from headwater._cluster.status import ClusterStatus, NodeStatus, PartitionStatus
    from headwater._duckdb.live import watch_sql
    from headwater._duckdb.session import sql
    from headwater._live.view import View
    from headwater._replay import Replay, replay
    from headwater._scans.scan import Scan, infer_schema, scan
    from headwater._topic import Topic, Topics
    from headwater.copies._backup import Backup, backup, check_backup, describe_backup, restore
    from headwater.copies._clusters import Mirror, clone, cloned_broker
    from headwater.lake._exporter import export
else:
    _LAZY = {
        "_cluster.cluster": ("Cluster",),
        "_cluster.status": ("ClusterStatus", "NodeStatus", "PartitionStatus"),
        "_scans.scan": ("Scan", "infer_schema", "scan"),
        "_duckdb.session": ("sql",),
        "_duckdb.live": ("watch_sql",),
        "_live.view": ("View",),
        "_replay": ("Replay", "replay"),
        "_topic": ("Topic", "Topics"),
        "copies._backup": ("Backup", "backup", "check_backup", "describe_backup", "restore"),
        "copies._clusters": ("Mirror", "clone", "cloned_broker"),
        "lake._exporter": ("export",),
    }

    def __getattr__(name):
        if name in ("copies", "lake"):
            return _importlib.import_module(f"headwater.{name}")
        for module, names in _LAZY.items():
            if name in names:
                return globals().setdefault(name, getattr(_importlib.import_module(f"headwater.{module}"), name))
        raise AttributeError(f"module 'headwater' has no attribute '{name}'")

    def __dir__():
        return sorted({*globals(), *__all__})


__all__ = [
    "Acl",
    "AclFilter",
    "Admin",
    "ArrowBatch",
    "AuthenticationError",
    "AuthorizationError",
    "Backup",
    "Broker",
    "BrokerError",
    "ClientQuotas",
    "ClosedError",
    "Cluster",
    "ClusterDescription",
    "ClusterStatus",
    "ConfigError",
    "ConfigSynonym",
    "ConfigValue",
    "ConnectionFailedError",
    "ConsoleLink",
    "Consumer",
    "CorruptRecordError",
    "DataLossError",
    "DataLossWarning",
    "Delivery",
    "Feature",
    "GivenUp",
    "GroupDescription",
    "GroupLag",
    "GroupListing",
    "GroupMembership",
    "GroupMetadata",
    "Groups",
    "HeadwaterError",
    "InferredSchema",
    "LockLostWarning",
    "MemberDescription",
    "Mirror",
    "MissingLibraryError",
    "MisuseError",
    "Node",
    "NodeStatus",
    "OffsetAndMetadata",
    "OffsetAndTimestamp",
    "OffsetError",
    "Offsets",
    "PartitionDescription",
    "PartitionLag",
    "PartitionOffsets",
    "PartitionStatus",
    "Producer",
    "QueryError",
    "Record",
    "RecordMetadata",
    "Records",
    "Redriven",
    "Replay",
    "Scan",
    "Settings",
    "ShareConsumer",
    "Snapshot",
    "StorageError",
    "TimedOutError",
    "Topic",
    "TopicDescription",
    "TopicPartition",
    "Topics",
    "TransactionError",
    "View",
    "WrongClusterError",
    "__version__",
    "backup",
    "check_backup",
    "clone",
    "cloned_broker",
    "describe_backup",
    "export",
    "infer_schema",
    "replay",
    "restore",
    "scan",
    "sql",
    "watch_sql",
]
