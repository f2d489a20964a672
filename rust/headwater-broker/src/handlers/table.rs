//! The table of supported APIs: key, first and last version, handler, and the parts of the broker that it uses.
//!
//! Each row is a plain function pointer that decodes the body in the version of the request and calls the handler.
//! `handler(a, b)` passes the parts as arguments, and `handler { a, b }` passes them in the handler's `Parts` struct.
//! The parts are borrowed from the [`Server`], which no other file of this directory uses.

use std::future::Future;
use std::marker::PhantomData;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::Arc;

use headwater_env::Env;
use headwater_protocol::{ApiKey, Message, Reader};

use super::groups::{
    delete_groups, describe_groups, heartbeat, join_group, leave_group, list_groups, offset_commit,
    offset_delete, offset_fetch, sync_group,
};
use super::transactions::{
    add_offsets_to_txn, add_partitions_to_txn, describe_transactions, end_txn, init_producer_id,
    list_transactions, txn_offset_commit, write_txn_markers,
};
use super::*;
use crate::request::call::Call;
use crate::server::Server;

/// A running handler.
pub(crate) type HandlerFuture<E> = Pin<Box<dyn Future<Output = HandlerResult<E>> + Send>>;

/// A row of the table.
pub(crate) struct ApiRow<E: Env> {
    /// The API key.
    pub(crate) key: ApiKey,
    /// The first supported version.
    pub(crate) min: i16,
    /// The last supported version.
    pub(crate) max: i16,
    /// Decodes the body of a request and calls the handler.
    pub(crate) handle: fn(Arc<Server<E>>, Call, Reader) -> HandlerFuture<E>,
}

/// Borrows one part of the broker. Most parts are fields of [`Server`].
#[rustfmt::skip] // One line per part.
macro_rules! part {
    ($server:ident.controller) => { &$server.cluster.controller };
    ($server:ident.stop) => { &$server.tasks.stop };
    ($server:ident.local_name) => { $server.local_name.as_deref() };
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
    ($($key:ident $min:literal ..= $max:literal => $module:ident $parts:tt;)*) => {
        &[$(ApiRow {
            key: ApiKey::$key,
            min: $min,
            max: $max,
            // The handlers that use no part leave `_server` unused.
            handle: |_server, call, mut reader| Box::pin(async move {
                let request = Message::decode(&mut reader, call.version())?;
                drop(reader);
                call_handler!(_server, call, request, $module $parts).await
            }),
        },)*]
    };
}

struct Table<E>(PhantomData<E>);

impl<E: Env> Table<E> {
    #[rustfmt::skip] // One line per API.
    const ROWS: &'static [ApiRow<E>] = rows! {
        // Versions 0 to 2 are handled by `produce::reject`.
        Produce                  3..=13 => produce { env, cluster, partitions, transactions, compute_pool, metrics };
        Fetch                    4..=18 => fetch { env, config, cluster, partitions, session_expiry, fetch_sessions, throttle, metrics, stop };
        ListOffsets              1..=11 => list_offsets(partitions, session_expiry, compute_pool);
        Metadata                 0..=13 => metadata(config, cluster, partitions, failed_brokers, departures);
        OffsetCommit             2..=10 => offset_commit(controller, groups);
        OffsetFetch              1..=10 => offset_fetch(controller, groups);
        FindCoordinator          0..=6  => find_coordinator { controller, groups, transactions, session_expiry, failed_brokers };
        JoinGroup                0..=9  => join_group(env, groups);
        Heartbeat                0..=4  => heartbeat(groups);
        LeaveGroup               0..=5  => leave_group(groups);
        SyncGroup                0..=5  => sync_group(groups);
        DescribeGroups           0..=6  => describe_groups(controller, groups);
        ListGroups               0..=5  => list_groups(groups);
        ApiVersions              0..=4  => api_versions { env, cluster, partitions, startup, local_name };
        CreateTopics             2..=7  => create_topics(config, controller, partitions);
        DeleteTopics             1..=6  => delete_topics(config, controller, partitions);
        DeleteRecords            0..=2  => delete_records(env, partitions);
        InitProducerId           0..=5  => init_producer_id(producer_ids, transactions);
        OffsetForLeaderEpoch     2..=4  => offset_for_leader_epoch(partitions, session_expiry);
        AddPartitionsToTxn       0..=3  => add_partitions_to_txn(controller, transactions);
        AddOffsetsToTxn          0..=4  => add_offsets_to_txn(controller, groups, transactions, departures);
        EndTxn                   0..=5  => end_txn(transactions);
        WriteTxnMarkers          1..=2  => write_txn_markers(groups, pending_markers);
        TxnOffsetCommit          0..=5  => txn_offset_commit(controller, partitions, groups, transactions);
        DescribeAcls             1..=3  => describe_acls();
        CreateAcls               1..=3  => create_acls();
        DeleteAcls               1..=3  => delete_acls();
        DescribeConfigs          1..=4  => describe_configs(config, cluster);
        AlterConfigs             0..=2  => alter_configs(controller, partitions);
        DescribeLogDirs          1..=5  => describe_log_dirs(env, partitions);
        CreatePartitions         0..=3  => create_partitions(controller, partitions);
        DeleteGroups             0..=2  => delete_groups(controller, groups);
        ElectLeaders             0..=2  => elect_leaders(controller);
        IncrementalAlterConfigs  0..=1  => incremental_alter_configs(controller, partitions);
        AlterPartitionReassignments 0..=1 => alter_partition_reassignments(controller);
        ListPartitionReassignments 0..=0 => list_partition_reassignments(controller);
        OffsetDelete             0..=0  => offset_delete(controller, groups);
        DescribeQuorum           0..=2  => describe_quorum(env, controller);
        DescribeCluster          0..=2  => describe_cluster(cluster);
        DescribeProducers        0..=0  => describe_producers(partitions);
        UnregisterBroker         0..=0  => unregister_broker(controller);
        DescribeTransactions     0..=0  => describe_transactions(transactions);
        ListTransactions         0..=2  => list_transactions(transactions);
        ListConfigResources      0..=1  => list_config_resources(controller);
        DescribeTopicPartitions  0..=0  => describe_topic_partitions(config, cluster, partitions);
        // Only used between the nodes of a cluster, so not advertised.
        Peer                     0..=0  => peer(env, config, cluster, partitions, transactions);
    };
}

/// The first advertised version of Produce, although versions 0 to 2 are rejected; see `produce/legacy.rs`.
const PRODUCE_ADVERTISED_MIN: i16 = 0;

/// Returns the row of an API, if it is supported.
pub(crate) fn row<E: Env>(key: ApiKey) -> Option<&'static ApiRow<E>> {
    Table::<E>::ROWS.iter().find(|row| row.key == key)
}

/// Returns the APIs and version ranges to report in ApiVersions, sorted by API key.
pub(crate) fn advertised<E: Env>() -> impl Iterator<Item = (ApiKey, RangeInclusive<i16>)> {
    let offered = Table::<E>::ROWS.iter().filter(|row| row.key != ApiKey::Peer);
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
    use headwater_env::real::RealEnv;

    use super::*;

    #[test]
    fn the_table_is_sorted_by_number() {
        let keys: Vec<i16> = advertised::<RealEnv>().map(|(key, _)| key as i16).collect();
        assert!(keys.is_sorted_by(|a, b| a < b), "{keys:?}");
    }
}
