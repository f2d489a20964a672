//! The cluster as this broker sees it: its own registration, the metadata, and the other nodes.

pub(crate) mod addresses;
pub(crate) mod departures;
pub(crate) mod elections;
pub(crate) mod failed_brokers;
pub(crate) mod heartbeats;
pub(crate) mod isolation;
pub(crate) mod losses;
pub(crate) mod pauses;
pub(crate) mod problems;
pub(crate) mod producer_ids;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use headwater_controller::{Controller, Peer};
use headwater_record::{TopicPartition, Uuid};

use crate::cluster::losses::Losses;
use crate::cluster::problems::Problems;
use crate::peers::{Peers, Sender};

/// How long the leader of the metadata quorum may take to confirm that it leads.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_millis(400);

/// The identity of this broker, and its access to the rest of the cluster.
pub(crate) struct Cluster {
    pub(crate) cluster_id: Uuid,
    /// The node id of this broker.
    pub(crate) node_id: i32,
    /// A random id of this process.
    pub(crate) incarnation: Uuid,
    broker_epoch: AtomicI64,
    /// The cluster's metadata.
    pub(crate) controller: Controller,
    /// Connections to the other nodes.
    pub(crate) peers: Peers,
    /// What is wrong on this node.
    pub(crate) problems: Problems,
    /// The decisions that can have discarded acknowledged records.
    pub(crate) losses: Arc<Losses>,
}

impl Cluster {
    /// Creates the view of a broker that has not registered yet.
    pub(crate) fn new(identity: Sender, controller: Controller, peers: Peers, losses: Arc<Losses>) -> Self {
        let Sender { cluster_id, node_id, incarnation } = identity;
        Cluster {
            cluster_id,
            node_id,
            incarnation,
            broker_epoch: AtomicI64::new(-1),
            controller,
            peers,
            problems: Problems::default(),
            losses,
        }
    }

    /// Returns the epoch of the broker's registration, -1 before it has registered.
    pub(crate) fn broker_epoch(&self) -> i64 {
        self.broker_epoch.load(Ordering::Acquire)
    }

    /// Records that the broker has registered.
    pub(crate) fn set_broker_epoch(&self, epoch: i64) {
        self.broker_epoch.store(epoch, Ordering::Release);
    }

    /// Returns another node, if it is registered.
    pub(crate) fn peer(&self, node_id: i32) -> Option<Peer> {
        let image = self.controller.image();
        Some(Peer { node_id, endpoints: image.brokers.get(node_id)?.endpoints.clone() })
    }

    /// Returns whether this broker is in the ISR of a partition.
    pub(crate) fn is_in_sync(&self, id: &TopicPartition) -> bool {
        let image = self.controller.image();
        image.topics.partition(&id.topic, id.partition).is_some_and(|found| found.isr.contains(&self.node_id))
    }

    /// Returns the leader of the metadata quorum, if it answers promptly and has a majority.
    pub(crate) async fn confirmed_leader(&self) -> Option<i32> {
        let view = tokio::time::timeout(CONFIRMATION_TIMEOUT, self.controller.describe_quorum()).await;
        Some(view.ok()?.ok()?.leader)
    }

    /// Returns the node ids of the voters of the metadata quorum, sorted.
    pub(crate) fn voters(&self) -> Vec<i32> {
        let voters = self.controller.members().into_iter().filter(|member| member.is_voter);
        voters.map(|member| member.node_id).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns whether this broker leads partitions that others could lead.
    pub(crate) fn shares_led_partitions(&self) -> bool {
        let image = self.controller.image();
        let mut partitions = image.topics.iter().flat_map(|topic| topic.partitions.iter());
        partitions.any(|partition| partition.leader == self.node_id && partition.isr.len() > 1)
    }
}
