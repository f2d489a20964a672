//! The session of this broker with the leader of the metadata quorum. A broker that sends no heartbeats is fenced, and
//! other brokers take over its partitions.
//!
//! A fenced broker that was only paused or disconnected becomes active again here. A broker whose disk has failed fences
//! itself and stays fenced. A single-node cluster needs no sessions, so the task sleeps.
//!
//! A broker that can no longer be part of its cluster stops; see [`BrokerFailure`].

use std::sync::Arc;
use std::time::Duration;

use headwater_controller::{BrokerError, BrokerState};
use headwater_env::Env;

use crate::clock_check::ClockCheck;
use crate::node::Node;

/// Why a broker has stopped without a call of [`stop`](crate::BrokerHandle::stop).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BrokerFailure {
    /// Give every node its own data directory and node id.
    #[error(
        "node {0} was removed from the cluster or replaced by another machine: start this one with an empty data \
         directory and another `--node-id`"
    )]
    Replaced(i32),
    /// The metadata contains records of a newer version, or differs from that of the other nodes.
    #[error("this node can no longer apply the metadata of the cluster: {0}")]
    Metadata(String),
}

/// Sends heartbeats until the broker stops.
pub(crate) async fn keep<E: Env>(node: Arc<Node<E>>) {
    tokio::select! { biased;
        () = node.stop.cancelled() => {}
        () = work(&node) => {}
    }
}

async fn work<E: Env>(node: &Arc<Node<E>>) {
    let millis = |name| Duration::from_millis(u64::try_from(node.config.long(name)).unwrap_or(0));
    let interval = millis("broker.heartbeat.interval.ms").min(millis("broker.session.timeout.ms") / 4);
    let mut failed = node.log_dir.watch_failure();
    let mut images = node.controller.watch();
    let mut clock = ClockCheck::default();
    loop {
        let image = images.borrow_and_update().clone();
        // A node that was removed while it leads the metadata quorum must hand over its vote before it stops.
        let leads_quorum = node.controller.leader() == Some(node.node_id);
        if image.brokers.get(node.node_id).is_none() && !leads_quorum {
            return node.fail(BrokerFailure::Replaced(node.node_id));
        }
        let is_alone = image.brokers.iter().all(|broker| broker.node_id == node.node_id);
        if is_alone {
            node.session_not_needed();
            if images.changed().await.is_err() {
                return;
            }
            continue;
        }
        if let Some(defect) = node.controller.defect() {
            // The node could be elected leader of a partition without noticing. Once its connections are closed, it
            // is fenced.
            return node.fail(BrokerFailure::Metadata(defect));
        }
        let epoch = node.broker_epoch();
        if *failed.borrow_and_update() {
            set_state(node, BrokerState::Fenced).await;
        } else {
            let (sent_at, sent_ms) = (node.env.now(), node.env.wall_ms());
            let answer = node.controller.keep_session(node.node_id, epoch, interval).await;
            if let Ok(leader_ms) = answer {
                if let Some(leader) = node.controller.leader().filter(|leader| *leader != node.node_id) {
                    clock.compare(leader, leader_ms, &(sent_ms..=node.env.wall_ms()));
                }
                node.session_renewed(sent_at).await;
            }
            match answer {
                Ok(_) if !node.controller.image().brokers.is_unfenced(node.node_id) => {
                    set_state(node, BrokerState::Active).await;
                }
                Err(BrokerError::NotRegistered(_)) if leads_quorum => {}
                Err(BrokerError::StaleEpoch { .. } | BrokerError::NotRegistered(_)) => {
                    return node.fail(BrokerFailure::Replaced(node.node_id));
                }
                Ok(_) | Err(_) => {}
            }
        }
        tokio::select! { biased;
            _ = failed.changed() => {}
            () = tokio::time::sleep(interval) => {}
        }
    }
}

async fn set_state<E: Env>(node: &Node<E>, state: BrokerState) {
    if node.controller.image().brokers.get(node.node_id).is_some_and(|broker| broker.state == state) {
        return;
    }
    match node.controller.set_broker_state(node.node_id, node.broker_epoch(), state).await {
        Ok(()) => tracing::warn!(?state, "changed the state of this broker"),
        Err(error) => tracing::debug!(%error, ?state, "cannot change the state of this broker yet"),
    }
}
