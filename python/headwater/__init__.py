"""Event streaming in a wheel: a Kafka-compatible broker and clients, Arrow and Parquet, without a JVM.

    import headwater

    with headwater.Broker("./data") as broker:
        with headwater.Producer(broker) as producer:
            producer.produce("greetings", "hello")
        with headwater.Consumer(broker, ["greetings"]) as consumer:
            print(consumer.poll(timeout=5))

Every `target` argument accepts a `Broker` or the address of any Kafka-compatible cluster, such as `"host:9092"`.
"""

from headwater import _exit as _exit
from headwater._cluster.cluster import Cluster
from headwater._cluster.status import ClusterStatus, NodeStatus, PartitionStatus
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
    Scan,
    ShareConsumer,
    Snapshot,
    __version__,
    infer_schema,
    scan,
)
from headwater._query.session import sql
from headwater._topic import Topic, Topics
from headwater._types import (
    Acl,
    AclFilter,
    ClientQuotas,
    ClusterDescription,
    ConfigSynonym,
    ConfigValue,
    Feature,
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
    Settings,
    TopicDescription,
    TopicPartition,
)
from headwater.copies._clusters import Mirror, clone, cloned_broker
from headwater.errors import (
    AuthenticationError,
    AuthorizationError,
    BrokerError,
    ClosedError,
    ConfigError,
    ConnectionFailedError,
    CorruptRecordError,
    HeadwaterError,
    LockLostWarning,
    MissingLibraryError,
    MisuseError,
    OffsetError,
    QueryError,
    StorageError,
    TimedOutError,
    TransactionError,
)
from headwater.lake._exporter import export

__all__ = [
    "Acl",
    "AclFilter",
    "Admin",
    "ArrowBatch",
    "AuthenticationError",
    "AuthorizationError",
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
    "Delivery",
    "Feature",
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
    "__version__",
    "clone",
    "cloned_broker",
    "export",
    "infer_schema",
    "scan",
    "sql",
]
