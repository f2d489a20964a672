//! Lets the replica with the longest log lead after an outage.
//!
//! All eligible replicas should have all committed records. But one that was restored from a snapshot of a running node
//! lacks some, and looks like one that has crashed. So a starting broker compares its logs with those of the other
//! eligible replicas that are running, and lets a replica with a longer log lead. It does not wait for nodes that are
//! down; see [`super::conflicts`] for what happens when they return.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use headwater_controller::NO_LEADER;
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

/// Returns the ends of this broker's logs; `None` until it has opened them.
pub(crate) fn log_ends(
    cluster: &Cluster,
    partitions: &LocalPartitions,
    requested: &[Key],
) -> Option<Vec<LogEnd>> {
    if partitions.applied() == 0 {
        return None;
    }
    let (image, table) = (cluster.controller.image(), partitions.table());
    let end = |(topic_id, index): &Key| {
        let assigned = image.topics.by_id(*topic_id)?.partition(*index)?;
        let is_eligible = assigned.isr.iter().chain(&assigned.elr).any(|id| *id == cluster.node_id);
        let log = table.replica(*topic_id, *index).filter(|replica| is_eligible && !replica.is_gone())?.log();
        Some((log.leader_epoch().unwrap_or(-1), log.log_end()))
    };
    Some(requested.iter().map(end).collect())
}

/// Returns the partitions without a leader that this broker could lead, but of which another one has more.
pub(crate) async fn find_shorter_logs(cluster: &Cluster, partitions: &LocalPartitions) -> BTreeSet<Key> {
    let mut shared: BTreeMap<i32, Vec<Key>> = BTreeMap::new();
    for topic in cluster.controller.image().topics.iter() {
        for (index, partition) in (0..).zip(&topic.partitions) {
            if partition.leader == NO_LEADER && partition.elr.contains(&cluster.node_id) {
                for other in partition.elr.iter().filter(|id| **id != cluster.node_id) {
                    shared.entry(*other).or_default().push((topic.id, index));
                }
            }
        }
    }
    let asking = shared.iter().map(|(node_id, keys)| timeout(OPENING_TIMEOUT, ask(cluster, *node_id, keys)));
    let mut shorter = BTreeSet::new();
    for (keys, answer) in shared.values().zip(join_all(asking).await) {
        let (own, other) = (log_ends(cluster, partitions, keys), answer.ok().flatten());
        let ends = own.into_iter().flatten().zip(other.into_iter().flatten());
        shorter.extend(keys.iter().zip(ends).filter(|(_, (own, other))| own < other).map(|(key, _)| *key));
    }
    shorter
}

/// Asks a node for the ends of its logs until it has opened them. Returns `None` if it does not answer.
async fn ask(cluster: &Cluster, node_id: i32, keys: &[Key]) -> Option<Vec<LogEnd>> {
    let request = encode(&keys);
    loop {
        let (peer, message) = (cluster.peer(node_id)?, (Kind::LogEnds, request.clone()));
        let call = cluster.peers.send_to_peer(&peer, Purpose::LogEnds, message, ANSWER_TIMEOUT);
        match decode(&timeout(ANSWER_TIMEOUT, call).await.ok()?.ok()?)? {
            Some(ends) => return Some(ends),
            None => tokio::time::sleep(PAUSE).await,
        }
    }
}
