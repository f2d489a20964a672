"""Names, signatures, defaults and base classes."""

from __future__ import annotations

import inspect
from typing import Any

from support.kafka_python_examples import example, sub

# Defaults that contain the name of the package or its own objects.
OWN = {"client_id", "default_offset_commit_callback", "kafka_client", "partition_assignment_strategy", "partitioner"}
CLIENTS = ("KafkaProducer", "KafkaConsumer", "KafkaAdminClient")
# Types that only calls missing in headwater.kafka use.
ABSENT = {
    "AbortTransactionSpec",
    "PartitionProducerState",
    "ProducerState",
    "TransactionDescription",
    "TransactionListing",
    "TransactionState",
}
# Methods of the admin client that raise an error in headwater.kafka.
UNAVAILABLE = {
    "abort_transaction",
    "alter_partition_reassignments",
    "alter_replica_log_dirs",
    "api_versions",
    "describe_log_dirs",
    "describe_metadata_quorum",
    "describe_producers",
    "describe_topic_partitions",
    "describe_transactions",
    "elect_leaders",
    "find_hanging_transactions",
    "get_broker_version_data",
    "list_config_resources",
    "list_partition_reassignments",
    "list_transactions",
}
# Names of kafka-python 2 that headwater.kafka also has.
OLDER = {
    "list_consumer_groups",
    "describe_consumer_groups",
    "list_consumer_group_offsets",
    "delete_consumer_groups",
}
# Concerns the record format of brokers before 0.11.
OBSOLETE = {"max_usable_produce_magic"}


@example
def defaults(kafka: Any, at: Any) -> Any:
    return {name: {k: v for k, v in getattr(kafka, name).DEFAULT_CONFIG.items() if k not in OWN} for name in CLIENTS}


@example
def own_defaults_exist(kafka: Any, at: Any) -> Any:
    of = {name: getattr(kafka, name).DEFAULT_CONFIG for name in CLIENTS}
    strategies = [one.name for one in of["KafkaConsumer"]["partition_assignment_strategy"]]
    keys = {name: sorted(OWN & configs.keys()) for name, configs in of.items()}
    return keys, strategies, type(of["KafkaProducer"]["partitioner"])


@example
def methods_and_their_arguments(kafka: Any, at: Any) -> Any:
    found: dict[str, Any] = {}
    for name in CLIENTS:
        of = getattr(kafka, name)
        for method in dir(of):
            if method.startswith("_") or method in OLDER | OBSOLETE or not callable(getattr(of, method)):
                continue
            parameters = inspect.signature(getattr(of, method)).parameters.values()
            arguments = [(one.name, one.default, one.kind) for one in parameters]
            found[f"{name}.{method}"] = "unavailable" if method in UNAVAILABLE else arguments
    return found


@example
def functions_of_the_other_classes(kafka: Any, at: Any) -> Any:
    listeners = kafka.ConsumerRebalanceListener, kafka.AsyncConsumerRebalanceListener
    future = sub(kafka, "future").Future
    objects: list[tuple[Any, tuple[str, ...]]] = [
        (future, ("add_callback", "add_errback", "add_both", "chain", "success", "failure", "succeeded", "failed")),
        (sub(kafka, "producer.future").FutureRecordMetadata, ("get",)),
        *((one, ("on_partitions_revoked", "on_partitions_assigned", "on_partitions_lost")) for one in listeners),
        (kafka.Serializer, ("serialize", "close")),
        (kafka.Deserializer, ("deserialize", "close")),
        (kafka.DefaultSerializer, ("__init__", "serialize", "deserialize")),
        (kafka.admin.NewTopic, ("__init__",)),
        (kafka.admin.NewPartitions, ("__init__",)),
        (kafka.admin.ConfigResource, ("__init__",)),
        (kafka.admin.MemberToRemove, ("__init__",)),
        (kafka.partitioner.Partitioner, ("partition",)),
    ]
    return [
        [(one.name, one.default) for one in inspect.signature(getattr(of, method)).parameters.values()]
        for of, methods in objects
        for method in methods
    ]


@example
def fields_of_tuples(kafka: Any, at: Any) -> Any:
    structs = sub(kafka, "structs")
    tuples = [
        structs.TopicPartition,
        structs.TopicPartitionReplica,
        structs.OffsetAndMetadata,
        structs.OffsetAndTimestamp,
        structs.ConsumerGroupMetadata,
        sub(kafka, "consumer.fetcher").ConsumerRecord,
        sub(kafka, "producer.future").RecordMetadata,
    ]
    return [(one.__name__, one._fields, one._field_defaults) for one in tuples], repr(structs.TopicPartition("t", 1))


@example
def what_can_be_imported(kafka: Any, at: Any) -> Any:
    original = {
        "": "KafkaAdminClient KafkaConsumer KafkaProducer AsyncConsumerRebalanceListener ConsumerRebalanceListener "
        "DefaultSerializer JsonSerializer Serializer Deserializer ConsumerGroupMetadata OffsetAndMetadata "
        "TopicPartition TopicPartitionReplica IsolationLevel OffsetSpec",
        "consumer": "KafkaConsumer",
        "producer": "KafkaProducer",
        "partitioner": "Partitioner DefaultPartitioner StickyPartitioner murmur2",
        "serializer": "Serializer Deserializer DefaultSerializer JsonSerializer",
        "consumer.subscription_state": "ConsumerRebalanceListener AsyncConsumerRebalanceListener",
        "consumer.group": "KafkaConsumer",
        "producer.kafka": "KafkaProducer",
        "admin.client": "KafkaAdminClient",
        "structs": "TopicPartition OffsetAndMetadata OffsetAndTimestamp MemberState",
        "cluster": "ClusterMetadata",
        "future": "Future",
    }
    there = {
        (module, name): getattr(sub(kafka, module) if module else kafka, name).__name__
        for module, names in original.items()
        for name in names.split()
    }
    admin = {name for name in dir(sub(kafka, "admin")) if name[0].isupper()}
    return there, sorted(admin - ABSENT)


@example
def error_hierarchy(kafka: Any, at: Any) -> Any:
    errors = sub(kafka, "errors")
    ours_alone = {"NoBrokersAvailable", "NotInHeadwaterError"}
    return {
        name: (
            [base.__name__ for base in error.__mro__],
            error.retriable,
            error.invalid_metadata,
            getattr(error, "errno", None),
            getattr(error, "message", None) if getattr(error, "errno", None) is not None else None,
        )
        for name, error in vars(errors).items()
        if isinstance(error, type) and issubclass(error, errors.KafkaError) and name not in ours_alone
    }


@example
def enum_values(kafka: Any, at: Any) -> Any:
    kinds = [kafka.IsolationLevel, kafka.OffsetSpec] + [
        getattr(kafka.admin, name)
        for name in ("AlterConfigOp", "ConfigResourceType", "ConfigType", "ConfigSourceType", "GroupState", "GroupType")
    ]
    timestamp = kafka.admin.OffsetTimestamp(5)
    return {kind.__name__: {one.name: one.value for one in kind} for kind in kinds}, timestamp + 1, repr(timestamp)


@example
def types_of_access_control(kafka: Any, at: Any) -> Any:
    admin = kafka.admin
    kinds = "ResourceType ACLOperation ACLPermissionType ACLResourcePatternType ScramMechanism UpdateFeatureType"
    values = {kind: {one.name: one.value for one in getattr(admin, kind)} for kind in kinds.split()}
    topic = admin.ResourcePattern(admin.ResourceType.TOPIC, "t")
    fields = "User:a", "*", admin.ACLOperation.READ, admin.ACLPermissionType.ALLOW, topic
    acl, same = admin.ACL(*fields), admin.ACLFilter(*fields)
    rejected = []
    for kind, arguments in [
        (admin.ACL, (*fields[:2], admin.ACLOperation.ANY, *fields[3:])),
        (admin.ACLFilter, (*fields[:4], "t")),
        (admin.ResourcePattern, (admin.ResourceType.TOPIC, "t", admin.ACLResourcePatternType.MATCH)),
        (admin.UserScramCredentialUpsertion, ("a", 0, "secret")),
    ]:
        try:
            kind(*arguments)
        except kafka.errors.IllegalArgumentError:
            rejected.append(kind.__name__)
    upsertion = admin.UserScramCredentialUpsertion("a", "scram-sha-256", "secret", salt=b"salt")
    shown = [repr(one) for one in (acl, upsertion, admin.UserScramCredentialDeletion("a", 2))]
    return values, shown, len({acl, same}), rejected, upsertion.salted_password
