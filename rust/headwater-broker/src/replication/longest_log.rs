//! Lets the replica with the longest log lead after an outage.
//!
//! All eligible replicas should have all committed records. But one that was restored from a snapshot of a running node
//! lacks some, and looks like one that has crashed. So a starting broker compares its logs with those of the other
//! eligible replicas that are running, and lets a replica with a longer log lead. It does not wait for nodes that are
//! down; see [`super::conflicts`] for what happens when they return.
//!
//! An operator can also accept the loss of the only eligible replica, and start its node with an older copy. Then no
//! replica is known to be complete, so that node compares its log with all other replicas, and hands the partition to
//! the longest. High watermarks cannot decide this: a replica may have committed records above the one that it has saved.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use headwater_controller::{MetadataImage, NO_LEADER, TakeOver};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::session::Key;
use crate::cluster::Cluster;
use crate::partition::LocalPartitions;
use crate::peers::{Kind, Purpose, decode, encode};

/// How long a node may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for a node that is opening its logs.
const OPENING_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(20);

/// The last leader epoch and the end offset of a log; `None` if the replica cannot lead.
type LogEnd = Option<(i32, i64)>;

/// The replicas with which a starting broker compares its logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Candidates {
    /// The other eligible replicas.
    Eligible,
    /// All other replicas, of the partitions in which only this one is eligible.
    All,
}

/// Returns the ends of this broker's logs; `None` until it has opened them.
pub(crate) fn log_ends(
    cluster: &Cluster,
    partitions: &LocalPartitions,
    requested: &[Key],
    candidates: Candidates,
) -> Option<Vec<LogEnd>> {
    if partitions.applied() == 0 {
        return None;
    }
    let image = cluster.controller.image();
    let table = partitions.table();
    let end = |(topic_id, index): &Key| {
        let assigned = image.topics.by_id(*topic_id)?.partition(*index)?;
        let is_eligible = assigned.isr.iter().chain(&assigned.elr).any(|id| *id == cluster.node_id);
        let can_lead = is_eligible || candidates == Candidates::All;
        let replica = table.replica(*topic_id, *index)?;
        if !can_lead || replica.is_gone() {
            return None;
        }
        let log = replica.log();
        Some((log.leader_epoch().unwrap_or(-1), log.log_end()))
    };
    Some(requested.iter().map(end).collect())
}

/// Returns the partitions without a leader that this broker could lead, but of which another eligible one has more.
pub(crate) async fn find_shorter_logs(cluster: &Cluster, partitions: &LocalPartitions) -> BTreeSet<Key> {
    find_longest_logs(cluster, partitions, Candidates::Eligible).await.into_keys().collect()
}

/// Gives each partition that only this broker could lead to the replica with the longest log, if that is another one.
pub(crate) async fn hand_over_to_longest_logs(cluster: &Cluster, partitions: &LocalPartitions) {
    let mut by_node: BTreeMap<i32, Vec<Key>> = BTreeMap::new();
    for (key, node_id) in find_longest_logs(cluster, partitions, Candidates::All).await {
        by_node.entry(node_id).or_default().push(key);
    }
    for (node_id, keys) in by_node {
        match timeout(OPENING_TIMEOUT, hand_over(cluster, node_id, &keys)).await {
            Ok(Some(())) => {
                tracing::info!(
                    node_id,
                    partitions = keys.len(),
                    "handed partitions to a node with longer logs"
                );
            }
            _ => tracing::warn!(
                node_id,
                partitions = keys.len(),
                "cannot hand partitions to a node with longer logs; it may delete the records that this node lacks"
            ),
        }
    }
}

/// Makes a node the leader of partitions as soon as it is active. Returns `None` if the controller fails.
async fn hand_over(cluster: &Cluster, node_id: i32, keys: &[Key]) -> Option<()> {
    let mut images = cluster.controller.watch();
    let image = images.wait_for(|image| image.brokers.is_active(node_id)).await.ok()?.clone();
    let request = |&(topic_id, partition): &Key| {
        let leader_epoch = image.topics.by_id(topic_id)?.partition(partition)?.leader_epoch;
        Some(TakeOver { topic_id, partition, leader_epoch })
    };
    let requests = keys.iter().filter_map(request).collect();
    let epoch = image.brokers.get(node_id)?.epoch;
    let outcomes = cluster.controller.take_over(node_id, epoch, requests).await;
    outcomes.iter().all(Result::is_ok).then_some(())
}

/// Returns the node with the longest log, for the partitions without a leader in which that is not this broker.
async fn find_longest_logs(
    cluster: &Cluster,
    partitions: &LocalPartitions,
    candidates: Candidates,
) -> BTreeMap<Key, i32> {
    let shared = shared_partitions(&cluster.controller.image(), cluster.node_id, candidates);
    let asking = shared
        .iter()
        .map(|(node_id, keys)| timeout(OPENING_TIMEOUT, ask(cluster, *node_id, keys, candidates)));
    let mut longest: BTreeMap<Key, (LogEnd, i32)> = BTreeMap::new();
    for ((node_id, keys), answer) in shared.iter().zip(join_all(asking).await) {
        let own_ends = log_ends(cluster, partitions, keys, candidates).unwrap_or_default();
        let other_ends = answer.ok().flatten().unwrap_or_default();
        for ((key, own), other) in keys.iter().zip(own_ends).zip(other_ends) {
            if other > longest.get(key).map_or(own, |(end, _)| *end) {
                longest.insert(*key, (other, *node_id));
            }
        }
    }
    longest.into_iter().map(|(key, (_, node_id))| (key, node_id)).collect()
}

/// Returns, for each other node, the partitions without a leader in which it is a candidate beside `own_id`.
fn shared_partitions(image: &MetadataImage, own_id: i32, candidates: Candidates) -> BTreeMap<i32, Vec<Key>> {
    let mut shared: BTreeMap<i32, Vec<Key>> = BTreeMap::new();
    for topic in image.topics.iter() {
        for (index, partition) in (0..).zip(&topic.partitions) {
            let nodes = match candidates {
                _ if partition.leader != NO_LEADER => continue,
                Candidates::Eligible if partition.elr.contains(&own_id) => &partition.elr,
                Candidates::All if partition.elr == [own_id] => &partition.replicas,
                _ => continue,
            };
            for other in nodes.iter().filter(|id| **id != own_id) {
                shared.entry(*other).or_default().push((topic.id, index));
            }
        }
    }
    shared
}

/// Asks a node for the ends of its logs until it has opened them. Returns `None` if it does not answer.
async fn ask(cluster: &Cluster, node_id: i32, keys: &[Key], candidates: Candidates) -> Option<Vec<LogEnd>> {
    let request = encode(&(keys, candidates));
    loop {
        let peer = cluster.peer(node_id)?;
        let message = (Kind::LogEnds, request.clone());
        let call = cluster.peers.send_to_peer(&peer, Purpose::LogEnds, message, ANSWER_TIMEOUT);
        let Ok(Ok(answer)) = timeout(ANSWER_TIMEOUT, call).await else { return None };
        match decode(&answer)? {
            Some(ends) => return Some(ends),
            None => tokio::time::sleep(PAUSE).await,
        }
    }
}
