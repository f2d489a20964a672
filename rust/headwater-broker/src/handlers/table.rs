//! The table of supported APIs: key, first and last version, the operations that it authorizes, its handler, and the
//! parts of the broker that the handler uses. `docs/reference/authorization.md` says when each operation is needed.
//!
//! Each row is a plain function pointer that decodes the body in the version of the request and calls the handler.
//! `handler(a, b)` passes the parts as arguments, and `handler { a, b }` passes them in the handler's `Parts` struct.
//! The parts are borrowed from the [`Server`], which no other file of this directory uses.

use std::future::Future;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::Arc;

use headwater_access::{Operation, ResourceKind};
use headwater_protocol::{ApiKey, Message, Reader};

use super::access::{
    alter_client_quotas, alter_user_scram_credentials, create_acls, delete_acls, describe_acls,
    describe_client_quotas, describe_user_scram_credentials,
};
use super::groups::{
    consumer_group_describe, consumer_group_heartbeat, delete_groups, describe_groups, heartbeat, join_group,
    leave_group, list_groups, offset_commit, offset_delete, offset_fetch, sync_group,
};
use super::mirrors::{alter_mirror, append_to_mirrors, describe_mirrors, take_recovery_point};
use super::share::{
    alter_share_group_offsets, delete_share_group_offsets, describe_share_group_offsets, redrive_share_group,
    share_acknowledge, share_fetch, share_group_describe, share_group_heartbeat,
};
use super::transactions::{
    add_offsets_to_txn, add_partitions_to_txn, describe_transactions, end_txn, init_producer_id,
    list_transactions, txn_offset_commit, write_txn_markers,
};
use super::*;
use crate::request::call::Call;
use crate::server::Server;

/// A running handler.
pub(crate) type HandlerFuture = Pin<Box<dyn Future<Output = HandlerResult> + Send>>;

/// A row of the table.
pub(crate) struct ApiRow {
    /// The API key.
    pub(crate) key: ApiKey,
    /// The first supported version.
    pub(crate) min: i16,
    /// The last supported version.
    pub(crate) max: i16,
    /// The operations that a client may need, depending on its request.
    pub(crate) needs: &'static [(Operation, ResourceKind)],
    /// Decodes the body of a request and calls the handler.
    pub(crate) handle: fn(Arc<Server>, Call, Reader) -> HandlerFuture,
}

/// Borrows one part of the broker. Most parts are fields of [`Server`].
#[rustfmt::skip] // One line per part.
macro_rules! part {
    ($server:ident.controller) => { &$server.cluster.controller };
    ($server:ident.stop) => { &$server.tasks.stop };
    ($server:ident.local_name) => { $server.local_name.as_deref() };
    ($server:ident.registry) => { $server.registry.as_ref() };
    ($server:ident.$field:ident) => { &$server.$field };
}

/// Calls a handler with the parts that its row lists.
macro_rules! call_handler {
    ($server:ident, $call:ident, $request:ident, $module:ident($($part:ident),*)) => {
        $module::handle($call, $request, $(part!($server.$part)),*)
    };
    ($server:ident, $call:ident, $request:ident, $module:ident { $($part:ident),* }) => {
        $module::handle($call, $request, &$module::Parts { $($part: part!($server.$part)),* })
    };
}

macro_rules! rows {
    ($($key:ident $min:literal ..= $max:literal [$($operation:ident $kind:ident),*] => $module:ident $parts:tt;)*) => {
        &[$(ApiRow {
            key: ApiKey::$key,
            min: $min,
            max: $max,
            needs: &[$((Operation::$operation, ResourceKind::$kind)),*],
            // The handlers that use no part leave `_server` unused.
            handle: |_server, call, mut reader| Box::pin(async move {
                let request = Message::decode(&mut reader, call.version())?;
                drop(reader);
                call_handler!(_server, call, request, $module $parts).await
            }),
        },)*]
    };
}

#[rustfmt::skip] // Two lines per API.
static ROWS: &[ApiRow] = rows! {
    // Versions 0 to 2 are handled by `produce::reject`.
    Produce 3..=13 [Write Topic, Write TransactionalId]
        => produce { env, cluster, partitions, transactions, topic_ledger, quotas, metrics, registry };
    Fetch 4..=18 [Read Topic, ClusterAction Cluster]
        => fetch { env, config, cluster, partitions, session_expiry, fetch_sessions, throttle, quotas, metrics, stop };
    ListOffsets 1..=11 [Describe Topic]
        => list_offsets(env, partitions, session_expiry);
    Metadata 0..=13 [Describe Topic, Create Topic, Create Cluster]
        => metadata { config, cluster, partitions, failed_brokers, departures, quotas, topic_ledger };
    OffsetCommit 2..=10 [Read Group, Read Topic]
        => offset_commit(controller, groups);
    OffsetFetch 1..=10 [Describe Group, Describe Topic]
        => offset_fetch(controller, groups);
    FindCoordinator 0..=6 [Describe Group, Describe TransactionalId]
        => find_coordinator { controller, groups, transactions, session_expiry, failed_brokers };
    JoinGroup 0..=9 [Read Group]
        => join_group(env, groups);
    Heartbeat 0..=4 [Read Group]
        => heartbeat(groups);
    LeaveGroup 0..=5 [Read Group]
        => leave_group(groups);
    SyncGroup 0..=5 [Read Group]
        => sync_group(groups);
    DescribeGroups 0..=6 [Describe Group]
        => describe_groups(controller, groups);
    ListGroups 0..=5 [Describe Group, Describe Cluster]
        => list_groups(groups);
    SaslHandshake 0..=1 []
        => sasl_handshake();
    ApiVersions 0..=5 [Describe Cluster]
        => api_versions { health, cluster, partitions, startup, metrics, local_name };
    CreateTopics 2..=7 [Create Topic, Create Cluster, DescribeConfigs Topic]
        => create_topics(config, controller, partitions, quotas, topic_ledger);
    DeleteTopics 1..=6 [Delete Topic, Delete Cluster]
        => delete_topics(config, controller, partitions, quotas);
    DeleteRecords 0..=2 [Delete Topic]
        => delete_records(env, partitions);
    InitProducerId 0..=5 [Write TransactionalId, Write Topic, IdempotentWrite Cluster]
        => init_producer_id(producer_ids, transactions);
    OffsetForLeaderEpoch 2..=4 [Describe Topic, ClusterAction Cluster]
        => offset_for_leader_epoch(partitions, session_expiry);
    AddPartitionsToTxn 0..=3 [Write TransactionalId, Write Topic]
        => add_partitions_to_txn(controller, transactions);
    AddOffsetsToTxn 0..=4 [Write TransactionalId, Read Group]
        => add_offsets_to_txn(controller, groups, transactions, departures);
    EndTxn 0..=5 [Write TransactionalId]
        => end_txn(transactions);
    WriteTxnMarkers 1..=2 [ClusterAction Cluster, Alter Cluster]
        => write_txn_markers(groups, pending_markers);
    TxnOffsetCommit 0..=6 [Write TransactionalId, Read Group, Read Topic]
        => txn_offset_commit(controller, partitions, groups, transactions);
    DescribeAcls 1..=3 [Describe Cluster]
        => describe_acls(config);
    CreateAcls 1..=3 [Alter Cluster]
        => create_acls(config, controller);
    DeleteAcls 1..=3 [Alter Cluster]
        => delete_acls(config, controller);
    DescribeConfigs 1..=4 [DescribeConfigs Topic, DescribeConfigs Group, DescribeConfigs Cluster]
        => describe_configs(config, cluster);
    AlterConfigs 0..=2 [AlterConfigs Topic, AlterConfigs Group, AlterConfigs Cluster]
        => alter_configs(controller, partitions, topic_ledger);
    DescribeLogDirs 1..=5 [Describe Cluster]
        => describe_log_dirs(partitions);
    SaslAuthenticate 0..=2 []
        => sasl_authenticate(env);
    CreatePartitions 0..=3 [Alter Topic]
        => create_partitions(controller, partitions, quotas, topic_ledger);
    DeleteGroups 0..=3 [Delete Group]
        => delete_groups(controller, groups);
    ElectLeaders 0..=2 [Alter Cluster]
        => elect_leaders(controller);
    IncrementalAlterConfigs 0..=1 [AlterConfigs Topic, AlterConfigs Group, AlterConfigs Cluster]
        => incremental_alter_configs(controller, partitions, topic_ledger);
    AlterPartitionReassignments 0..=1 [Alter Cluster]
        => alter_partition_reassignments(controller);
    ListPartitionReassignments 0..=0 [Describe Cluster]
        => list_partition_reassignments(controller);
    OffsetDelete 0..=0 [Delete Group, Read Topic]
        => offset_delete(controller, groups);
    DescribeClientQuotas 0..=1 [DescribeConfigs Cluster]
        => describe_client_quotas();
    AlterClientQuotas 0..=1 [AlterConfigs Cluster]
        => alter_client_quotas(controller);
    DescribeUserScramCredentials 0..=0 [Describe Cluster]
        => describe_user_scram_credentials();
    AlterUserScramCredentials 0..=0 [Alter Cluster]
        => alter_user_scram_credentials(controller);
    DescribeQuorum 0..=2 [Describe Cluster]
        => describe_quorum(env, controller);
    UpdateFeatures 0..=2 [Alter Cluster]
        => update_features(controller);
    DescribeCluster 0..=2 []
        => describe_cluster(cluster);
    DescribeProducers 0..=0 [Read Topic]
        => describe_producers(partitions);
    UnregisterBroker 0..=0 [Alter Cluster]
        => unregister_broker(controller);
    DescribeTransactions 0..=0 [Describe TransactionalId, Describe Topic]
        => describe_transactions(transactions);
    ListTransactions 0..=2 [Describe TransactionalId]
        => list_transactions(env, transactions);
    ConsumerGroupHeartbeat 0..=1 [Read Group, Describe Topic]
        => consumer_group_heartbeat(env, controller, groups);
    ConsumerGroupDescribe 0..=1 [Describe Group, Describe Topic]
        => consumer_group_describe(controller, groups);
    ListConfigResources 0..=1 [DescribeConfigs Cluster]
        => list_config_resources(controller);
    DescribeTopicPartitions 0..=0 [Describe Topic]
        => describe_topic_partitions(config, cluster, partitions);
    ShareGroupHeartbeat 1..=1 [Read Group, Describe Topic]
        => share_group_heartbeat(groups);
    ShareGroupDescribe 1..=1 [Describe Group, Describe Topic]
        => share_group_describe(groups);
    ShareFetch 1..=2 [Read Group, Read Topic]
        => share_fetch { env, config, cluster, partitions, session_expiry, shares, quotas, metrics };
    ShareAcknowledge 1..=2 [Read Group, Read Topic]
        => share_acknowledge { env, config, cluster, partitions, session_expiry, shares, quotas, metrics };
    DescribeShareGroupOffsets 0..=1 [Describe Group, Describe Topic]
        => describe_share_group_offsets(env, controller, groups, shares);
    AlterShareGroupOffsets 0..=0 [Read Group, Read Topic]
        => alter_share_group_offsets(controller, groups);
    DeleteShareGroupOffsets 0..=0 [Delete Group, Read Topic]
        => delete_share_group_offsets(controller, groups);
    // Only advertised to Headwater's own clients.
    RedriveShareGroup 0..=0 [Read Group, Read Topic]
        => redrive_share_group { env, config, cluster, partitions, session_expiry, shares, quotas, metrics };
    // Only used between the nodes of a cluster, so not advertised.
    Peer 0..=0 [ClusterAction Cluster]
        => peer { env, config, cluster, partitions, groups, transactions, shares, health, recovery_points };
    // Only advertised to Headwater's own clients, and only with an authorizer.
    SchemaRegistry 0..=0 [Read Topic, Write Topic, Delete Topic, AlterConfigs Topic]
        => schema_registry(cluster, registry);
    // Only advertised to Headwater's own clients.
    AppendToMirrors 0..=0 [Write Topic, Alter Topic]
        => append_to_mirrors { env, controller, partitions, topic_ledger, quotas, metrics, session_expiry };
    AlterMirror 0..=0 [Write Topic, Alter Topic, Create Topic, Create Cluster, Delete Topic]
        => alter_mirror { env, config, controller, partitions, quotas, topic_ledger };
    DescribeMirrors 0..=0 [Describe Topic, Describe Group]
        => describe_mirrors(env, controller, partitions, session_expiry);
    TakeRecoveryPoint 0..=0 [Describe Topic, Read Topic, Describe Group]
        => take_recovery_point(controller, recovery_points);
};

/// The first advertised version of Produce, although versions 0 to 2 are rejected; see `produce/legacy.rs`.
const PRODUCE_ADVERTISED_MIN: i16 = 0;

/// Returns the row of an API, if it is supported.
pub(crate) fn row(key: ApiKey) -> Option<&'static ApiRow> {
    ROWS.iter().find(|row| row.key == key)
}

/// Returns Kafka's APIs and their version ranges to report in ApiVersions, sorted by API key.
pub(crate) fn advertised() -> impl Iterator<Item = (ApiKey, RangeInclusive<i16>)> {
    let offered = ROWS.iter().filter(|row| (row.key as i16) < ApiKey::Peer as i16);
    offered.map(|row| match row.key {
        ApiKey::Produce => (row.key, PRODUCE_ADVERTISED_MIN..=row.max),
        key => (key, row.min..=row.max),
    })
}

/// Whether this is a version of Produce that is advertised but rejected.
pub(crate) fn is_rejected_produce(key: ApiKey, version: i16) -> bool {
    key == ApiKey::Produce && (PRODUCE_ADVERTISED_MIN..3).contains(&version)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_table_is_sorted_by_number() {
        let keys: Vec<i16> = advertised().map(|(key, _)| key as i16).collect();
        assert!(keys.is_sorted_by(|a, b| a < b), "{keys:?}");
    }

    #[test]
    fn the_reference_names_what_each_api_needs() {
        let page = include_str!("../../../../docs/reference/authorization.md");
        for ApiRow { key, needs, .. } in ROWS {
            let has_key = |names: &str| names.split(',').any(|name| name.trim() == key.name());
            let line = page.lines().find(|line| line.split('|').nth(1).is_some_and(has_key));
            let line = line.unwrap_or_else(|| panic!("{key:?} is missing"));
            assert_eq!(line.matches("` on ").count(), needs.len(), "{line}");
            for (operation, kind) in *needs {
                assert!(line.contains(&format!("`{operation:?}` on {kind:?}")), "{line}");
            }
        }
    }
}
