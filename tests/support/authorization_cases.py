"""Requests for every API, and the ACLs that they need. `authorization.txt` has the responses of Apache Kafka.

The ACLs of a case cover the cluster, or the topics, groups and transactional ids whose names start with `mine`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from typing import NamedTuple

from support.members import Member, member_id
from support.secured_server import Acl, SecuredServer, produce_request, quota_entry, scram_credential
from support.wire import APIS, Message, batch, version_range

EXISTING = ["mine", "other"]
MISSING = ["mine-missing", "other-missing"]
NAMES = EXISTING + MISSING
TIMEOUT = {"timeout_ms": 60_000}
TOPIC = 2
BROKER = 4
GROUP = 32


class Resources:
    """A topic, a group with offsets and an open transaction for each name of `EXISTING`.

    A request that changes a resource uses a name with `suffix`, which is different for each request.
    `connection` is the one that will send the request.
    """

    def __init__(self, server: SecuredServer) -> None:
        self.server = server
        self.admin = server.admin
        self.suffix = ""
        self.connection = server.admin
        self.ids = {name: hashlib.sha256(name.encode()).digest()[:16] for name in NAMES}
        self.ids |= {name: server.create_topic(name, records=1) for name in EXISTING}
        for key_type in (0, 1):
            self.admin.call_until_ok("FindCoordinator", 3, key="mine", key_type=key_type)
        for name in EXISTING:
            self.group(name)
            producer = self.transaction(name, EXISTING)
            records = batch(b"", producer["producer_id"], producer["producer_epoch"], is_transactional=True)
            self.admin.call_until_ok("Produce", 9, transactional_id=name, **produce_request(name, records))
        server.set_scram_credential(scram_credential("mine"))
        server.set_quota({"user": "mine"}, "producer_byte_rate", 1e9)

    @property
    def new(self) -> str:
        return f"mine{self.suffix}"

    def topic(self, name: str) -> str:
        self.ids[name] = self.server.create_topic(name)
        return name

    def group(self, name: str) -> str:
        self.admin.call_until_ok("OffsetCommit", 8, group_id=name, topics=offsets(EXISTING))
        return name

    def joined(self, kind: str, topic: str) -> str:
        """Returns a new group with one member, which is assigned `topic`."""
        group = f"mine-reading-{topic}{self.suffix}"
        Member(self.admin, kind, group, topic).join()
        return group

    def share_group(self) -> str:
        """Returns a new share group without members, with offsets in the existing topics."""
        self.admin.call_until_ok("AlterShareGroupOffsets", 0, group_id=self.new, topics=share_offsets(EXISTING))
        return self.new

    def transaction(self, name: str, topics: Sequence[str] = ()) -> Message:
        """Starts a transaction and returns the fields that identify its producer."""
        started = self.admin.call_until_ok("InitProducerId", 4, transactional_id=name, transaction_timeout_ms=900_000)
        producer = {"transactional_id": name} | {key: started[key] for key in ("producer_id", "producer_epoch")}
        self.admin.call_until_ok("AddOffsetsToTxn", 3, group_id=name, **producer)
        if topics:
            self.admin.call_until_ok("AddPartitionsToTxn", 3, **add_partitions(producer, topics))
        return producer

    def topics(self, name_field: str = "name", names: Sequence[str] = NAMES, **fields: object) -> list[Message]:
        """Returns topics with both name and id. The version of the request decides which one it sends."""
        return [{name_field: name, "topic_id": self.ids[name], **fields} for name in names]


def named(name_field: str = "name", names: Sequence[str] = NAMES, **fields: object) -> list[Message]:
    return [{name_field: name, **fields} for name in names]


def offsets(names: Sequence[str]) -> list[Message]:
    return named(names=names, partitions=[{"committed_offset": 1}])


def add_partitions(producer: Message, topics: Sequence[str]) -> Message:
    request = producer | {"topics": named(names=topics, partitions=[0])}
    return {f"v3_and_below_{name}": value for name, value in request.items()}


def produce(r: Resources, records: bytes, names: Sequence[str] = NAMES) -> Message:
    return {"acks": -1, **TIMEOUT, "topic_data": r.topics(names=names, partition_data=[{"records": records}])}


def produce_idempotent(r: Resources) -> Message:
    producer = r.admin.call_until_ok("InitProducerId", 4, transactional_id=None)
    return produce(r, batch(b"", producer["producer_id"], producer["producer_epoch"]), EXISTING)


def produce_transactional(r: Resources) -> Message:
    producer = r.transaction(r.new, EXISTING)
    records = batch(b"", producer["producer_id"], producer["producer_epoch"], is_transactional=True)
    return {"transactional_id": r.new, **produce(r, records, EXISTING)}


def produce_without_transactional_id(r: Resources) -> Message:
    return produce(r, batch(b"", 1, 0, is_transactional=True), ["mine"])


def fetch(r: Resources, replica_id: int = -1) -> Message:
    topics = r.topics("topic", partitions=[{"partition_max_bytes": 1000}])
    return {"replica_id": replica_id, "replica_state": {"replica_id": replica_id}, "topics": topics}


def metadata(topics: list[Message] | None) -> Message:
    return {"topics": topics, "allow_auto_topic_creation": False}


def offset_commit(r: Resources) -> Message:
    return {"group_id": r.new, "topics": r.topics(partitions=[{"committed_offset": 1}])}


def offset_fetch(r: Resources, *, all_topics: bool = False) -> Message:
    old, new = (None, None) if all_topics else (named(partition_indexes=[0]), r.topics(partition_indexes=[0]))
    return {"group_id": "mine", "topics": old, "groups": named("group_id", EXISTING, topics=new)}


def find_coordinator(key_type: int) -> Message:
    return {"key": "mine", "coordinator_keys": EXISTING, "key_type": key_type}


def join_group(r: Resources) -> Message:
    timeouts = {"session_timeout_ms": 60_000, "rebalance_timeout_ms": 60_000}
    return {"group_id": r.new, **timeouts, "protocol_type": "test", "protocols": [{"name": "test"}]}


def heartbeat(r: Resources, kind: str, topic: str) -> Message:
    return Member(r.admin, kind, r.new, topic).request()


def describe(r: Resources, kind: str) -> Message:
    return {"group_ids": [r.joined(kind, topic) for topic in EXISTING] + NAMES, "include_authorized_operations": True}


def share_offsets(names: Sequence[str]) -> list[Message]:
    return named("topic_name", names, partitions=[{"start_offset": 0}])


def describe_share_offsets(r: Resources, topics: list[Message] | None) -> Message:
    return {"groups": named("group_id", [r.share_group(), "other"], topics=topics)}


def share_fetch(r: Resources, topic: str = "mine") -> Message:
    group = r.share_group()
    # Only one topic: after an error in another, a broker may respond before it has records.
    topics = [{"topic_id": r.ids[topic], "partitions": [{}]}]
    limits = {"max_wait_ms": 30_000, "min_bytes": 1, "max_records": 1, "batch_size": 1}
    return {"group_id": group, "member_id": member_id(), "topics": topics, **limits}


def share_acknowledge(r: Resources) -> Message:
    """Accepts the first record, in a session that the user has opened if it may."""
    request = share_fetch(r)
    member = {name: request[name] for name in ("group_id", "member_id")}
    r.connection.call("ShareFetch", 1, **request)
    partitions = [{"acknowledgement_batches": [{"acknowledge_types": [1]}]}]
    topics = [{"topic_id": r.ids[name], "partitions": partitions} for name in EXISTING]
    return {**member, "share_session_epoch": 1, "topics": topics}


def create_topics(r: Resources) -> Message:
    return {"topics": named(names=[r.new, *EXISTING], num_partitions=1, replication_factor=1)}


def delete_topics(r: Resources, *, by_id: bool = False) -> Message:
    names = [r.topic(name + r.suffix) for name in EXISTING] + MISSING
    topics = [{"topic_id": r.ids[name]} for name in names] if by_id else named(names=names)
    return {"topic_names": names, "topics": topics, **TIMEOUT}


def epochs(replica_id: int) -> Message:
    return {"replica_id": replica_id, "topics": named("topic", partitions=[{"leader_epoch": 0}])}


def txn_offset_commit(r: Resources) -> Message:
    return {**r.transaction(r.new), **offset_commit(r)}


def acl_to_delete(r: Resources) -> Message:
    acl = Acl("User:unused", "Read", "Topic", r.new)
    r.server.create_acls(acl)
    return {"filters": [acl.filter()]}


def configs(resource_type: int, **fields: object) -> Message:
    names = ["1"] if resource_type == BROKER else NAMES
    return {"resources": named("resource_name", names, resource_type=resource_type, **fields)}


def alter_configs(resource_type: int) -> Message:
    name = {TOPIC: "retention.ms", BROKER: "log.retention.ms", GROUP: "share.session.timeout.ms"}[resource_type]
    return configs(resource_type, configs=[{"name": name, "value": "50000"}]) | {"validate_only": True}


class Case(NamedTuple):
    """`needs` lists ACLs as `Operation-ResourceType`, and separates sets of ACLs with `|`."""

    api: str
    title: str
    needs: str
    request: Message | Callable[[Resources], Message]
    only_versions: str = "0+"

    def __str__(self) -> str:
        return f"{self.api}: {self.title}" if self.title else self.api

    @property
    def versions(self) -> list[int]:
        return [version for version in APIS[self.api].versions if version in version_range(self.only_versions)]

    @property
    def users(self) -> list[str]:
        """Returns a user for each set of ACLs, also with one ACL left out. The name of a user lists its ACLs."""
        sets = [acls.split() for acls in self.needs.split("|")]
        users = ["_".join(acl for acl in acls if acl != left_out) for acls in sets for left_out in [*acls, ""]]
        return list(dict.fromkeys(["no-acls", "describe-all", *filter(None, users)]))


STRANGER = {"group_id": "mine", "member_id": "stranger"}
OPERATIONS_IN_METADATA = {"include_cluster_authorized_operations": True, "include_topic_authorized_operations": True}
MARKERS = {"markers": [{"producer_id": 1 << 40, "topics": named(partition_indexes=[0])}]}
TRANSACTIONAL = "Write-TransactionalId"

# fmt: off
CASES = [
    Case("Produce", "", "Write-Topic", lambda r: produce(r, batch())),
    Case("Produce", "idempotent", "Write-Topic | IdempotentWrite-Cluster", produce_idempotent),
    Case("Produce", "transactional", f"{TRANSACTIONAL} Write-Topic", produce_transactional),
    Case("Produce", "transactional batch without an id", "Write-Topic", produce_without_transactional_id),
    Case("Fetch", "", "Read-Topic", fetch),
    Case("Fetch", "as a follower", "ClusterAction-Cluster | Read-Topic", lambda r: fetch(r, 2)),
    Case("Fetch", "as a debugging consumer", "", lambda r: fetch(r, -2)),
    Case("ListOffsets", "", "Describe-Topic", {"replica_id": -1, "topics": named(partitions=[{"timestamp": -1}])}),
    Case("Metadata", "by name", "Describe-Topic", metadata(named()), "4+"),
    Case("Metadata", "by id", "Describe-Topic", lambda r: metadata([t | {"name": None} for t in r.topics()]), "12+"),
    Case("Metadata", "all topics", "Describe-Topic", metadata(None), "1+"),
    Case("Metadata", "all topics, as an empty list", "Describe-Topic", metadata([]), "0"),
    Case("Metadata", "auto-creation without Create", "Write-Topic | Create-Cluster", {"topics": named()}),
    Case("Metadata", "authorized operations", "Read-Topic | AlterConfigs-Topic | All-Topic | Create-Cluster",
         metadata(named(names=NAMES[:3])) | OPERATIONS_IN_METADATA, "8+"),
    Case("OffsetCommit", "", "Read-Group Read-Topic", offset_commit),
    Case("OffsetFetch", "", "Describe-Group Describe-Topic", offset_fetch),
    Case("OffsetFetch", "all topics", "Describe-Group Describe-Topic",
         lambda r: offset_fetch(r, all_topics=True), "2+"),
    Case("FindCoordinator", "group", "Describe-Group", find_coordinator(0)),
    Case("FindCoordinator", "transaction", "Describe-TransactionalId", find_coordinator(1), "1+"),
    Case("JoinGroup", "", "Read-Group", join_group),
    Case("Heartbeat", "", "Read-Group", STRANGER),
    Case("LeaveGroup", "", "Read-Group", STRANGER | {"members": [{"member_id": "stranger"}]}),
    Case("SyncGroup", "", "Read-Group", STRANGER | {"protocol_type": "test", "protocol_name": "test"}),
    Case("DescribeGroups", "", "Describe-Group", {"groups": NAMES}),
    Case("DescribeGroups", "authorized operations", "Read-Group | All-Group",
         {"groups": EXISTING, "include_authorized_operations": True}, "3+"),
    Case("ListGroups", "", "Describe-Group | Describe-Cluster", {}),
    Case("SaslHandshake", "after the login", "", {"mechanism": "PLAIN"}),
    Case("ApiVersions", "", "", {"client_software_name": "wire", "client_software_version": "1"}),
    Case("CreateTopics", "", "Create-Topic DescribeConfigs-Topic | Create-Cluster", create_topics),
    Case("DeleteTopics", "by name", "Delete-Topic | Delete-Cluster", delete_topics),
    Case("DeleteTopics", "by id", "Delete-Topic", lambda r: delete_topics(r, by_id=True), "6+"),
    Case("DeleteRecords", "", "Delete-Topic", {"topics": named(partitions=[{"offset": 0}]), **TIMEOUT}),
    Case("InitProducerId", "idempotent", "Write-Topic | IdempotentWrite-Cluster", {"transactional_id": None}, "0-5"),
    Case("InitProducerId", "transactional", f"{TRANSACTIONAL} | IdempotentWrite-Cluster",
         lambda r: {"transactional_id": r.new, "transaction_timeout_ms": 60_000}, "0-5"),
    Case("OffsetForLeaderEpoch", "", "Describe-Topic | ClusterAction-Cluster", epochs(-1)),
    Case("OffsetForLeaderEpoch", "as a follower", "Describe-Topic | ClusterAction-Cluster", epochs(2), "3+"),
    Case("AddPartitionsToTxn", "", f"{TRANSACTIONAL} Write-Topic",
         lambda r: add_partitions(r.transaction(r.new), ["mine"]), "0-3"),
    Case("AddPartitionsToTxn", "several topics", f"{TRANSACTIONAL} Write-Topic",
         lambda r: add_partitions(r.transaction(r.new), NAMES), "3"),
    Case("AddOffsetsToTxn", "", f"{TRANSACTIONAL} Read-Group", lambda r: r.transaction(r.new) | {"group_id": r.new}),
    Case("EndTxn", "", TRANSACTIONAL, lambda r: r.transaction(r.new)),
    Case("WriteTxnMarkers", "", "ClusterAction-Cluster | Alter-Cluster", MARKERS),
    Case("TxnOffsetCommit", "", f"{TRANSACTIONAL} Read-Group Read-Topic", txn_offset_commit),
    Case("DescribeAcls", "", "Describe-Cluster", Acl(None, "Any", "Topic", "mine", "Prefixed").filter()),
    Case("CreateAcls", "", "Alter-Cluster",
         lambda r: {"creations": [Acl("User:unused", "Read", "Topic", r.new).binding()]}),
    Case("DeleteAcls", "", "Alter-Cluster", acl_to_delete),
    Case("DescribeConfigs", "topics", "DescribeConfigs-Topic", configs(TOPIC, configuration_keys=None)),
    Case("DescribeConfigs", "groups", "DescribeConfigs-Group", configs(GROUP, configuration_keys=None)),
    Case("DescribeConfigs", "broker", "DescribeConfigs-Cluster", configs(BROKER, configuration_keys=None)),
    Case("AlterConfigs", "topics", "AlterConfigs-Topic", alter_configs(TOPIC)),
    Case("AlterConfigs", "groups", "AlterConfigs-Group", alter_configs(GROUP)),
    Case("AlterConfigs", "broker", "AlterConfigs-Cluster", alter_configs(BROKER)),
    Case("DescribeLogDirs", "", "Describe-Cluster", {"topics": named("topic", EXISTING, partitions=[0])}),
    Case("SaslAuthenticate", "after the login", "", {}),
    Case("CreatePartitions", "", "Alter-Topic",
         {"topics": named(count=2, assignments=None), "validate_only": True, **TIMEOUT}),
    Case("DeleteGroups", "", "Delete-Group",
         lambda r: {"groups_names": [r.group(name + r.suffix) for name in EXISTING] + MISSING}),
    Case("ElectLeaders", "", "Alter-Cluster", {"topic_partitions": named("topic", NAMES[1:3], partitions=[0])}),
    Case("ElectLeaders", "all partitions", "", {"topic_partitions": None}),
    Case("IncrementalAlterConfigs", "topics", "AlterConfigs-Topic", alter_configs(TOPIC)),
    Case("IncrementalAlterConfigs", "groups", "AlterConfigs-Group", alter_configs(GROUP)),
    Case("IncrementalAlterConfigs", "broker", "AlterConfigs-Cluster", alter_configs(BROKER)),
    Case("AlterPartitionReassignments", "", "Alter-Cluster",
         {"topics": named(names=NAMES[1:3], partitions=[{"replicas": [1]}])}),
    Case("ListPartitionReassignments", "", "Describe-Cluster", {}),
    Case("OffsetDelete", "", "Delete-Group Read-Topic",
         lambda r: {"group_id": r.group(r.new), "topics": named(partitions=[{}])}),
    Case("DescribeClientQuotas", "", "DescribeConfigs-Cluster", {}),
    Case("AlterClientQuotas", "", "AlterConfigs-Cluster",
         {"entries": [quota_entry({"user": "mine"}, "producer_byte_rate", 1e9)]}),
    Case("DescribeUserScramCredentials", "", "Describe-Cluster", {"users": named(names=["mine", "mine-missing"])}),
    Case("AlterUserScramCredentials", "", "Alter-Cluster", {"upsertions": [scram_credential("mine")]}),
    Case("DescribeQuorum", "", "Describe-Cluster",
         {"topics": named("topic_name", ["__cluster_metadata"], partitions=[{}])}),
    Case("UpdateFeatures", "", "Alter-Cluster", {"feature_updates": [{"feature": "unknown", "max_version_level": 1}]}),
    Case("DescribeCluster", "", "Create-Cluster | Alter-Cluster | All-Cluster",
         {"include_cluster_authorized_operations": True}),
    Case("DescribeProducers", "", "Read-Topic", {"topics": named(partition_indexes=[0])}),
    Case("UnregisterBroker", "", "Alter-Cluster", {"broker_id": 99}),
    Case("DescribeTransactions", "", "Describe-TransactionalId Describe-Topic", {"transactional_ids": NAMES}),
    Case("ListTransactions", "", "Describe-TransactionalId | Describe-Cluster", {}),
    Case("ConsumerGroupHeartbeat", "", "Read-Group Describe-Topic", lambda r: heartbeat(r, "consumer", "mine-missing")),
    Case("ConsumerGroupDescribe", "", "Describe-Group Describe-Topic", lambda r: describe(r, "consumer")),
    Case("ListConfigResources", "", "DescribeConfigs-Cluster | DescribeConfigs-Topic", {"resource_types": [TOPIC]}),
    Case("DescribeTopicPartitions", "by name", "Describe-Topic", {"topics": named()}),
    Case("DescribeTopicPartitions", "all topics", "Describe-Topic", {}),
    Case("ShareGroupHeartbeat", "", "Read-Group Describe-Topic", lambda r: heartbeat(r, "share", "mine-missing")),
    Case("ShareGroupDescribe", "", "Describe-Group Describe-Topic", lambda r: describe(r, "share")),
    Case("ShareFetch", "", "Read-Group Read-Topic", share_fetch),
    Case("ShareFetch", "another topic", "Read-Group Read-Topic", lambda r: share_fetch(r, "other")),
    Case("ShareAcknowledge", "", "Read-Group Read-Topic", share_acknowledge),
    Case("DescribeShareGroupOffsets", "", "Describe-Group Describe-Topic",
         lambda r: describe_share_offsets(r, named("topic_name", partitions=[0]))),
    Case("DescribeShareGroupOffsets", "all topics", "Describe-Group Describe-Topic",
         lambda r: describe_share_offsets(r, None)),
    Case("AlterShareGroupOffsets", "", "Read-Group Read-Topic",
         lambda r: {"group_id": r.share_group(), "topics": share_offsets(NAMES)}),
    Case("DeleteShareGroupOffsets", "", "Delete-Group Read-Topic",
         lambda r: {"group_id": r.share_group(), "topics": named("topic_name")}),
]
# fmt: on
