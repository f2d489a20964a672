//! The session of this broker with the leader of the metadata quorum. A broker that sends no heartbeats is fenced, and
//! other brokers take over its partitions.
//!
//! A fenced broker that was only paused or disconnected becomes active again here. A broker that stops, or whose disk
//! has failed, fences itself and stays fenced. A single-node cluster needs no sessions, so the task sleeps.
//!
//! A broker that can no longer be part of its cluster stops; see [`BrokerFailure`].

use std::sync::Arc;
use std::sync::atomic::Ordering;

use headwater_controller::{BrokerError, BrokerState, lease_of_leaders};
use headwater_env::Env;
use headwater_log::LogDir;

use crate::cluster::Cluster;
use crate::cluster::isolation::SessionExpiry;
use crate::config::BrokerConfig;
use crate::tasks::{BrokerFailure, Tasks};

/// The task that sends heartbeats.
pub(crate) struct Heartbeats {
    pub(crate) env: Env,
    pub(crate) tasks: Arc<Tasks>,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) session_expiry: Arc<SessionExpiry>,
    pub(crate) log_dir: LogDir,
}

impl Heartbeats {
    /// Sends heartbeats until the future is dropped or the broker fails.
    pub(crate) async fn run(self) {
        let cluster = &self.cluster;
        let session_timeout = self.config.duration("broker.session.timeout.ms");
        let lease = lease_of_leaders(session_timeout);
        let interval = self.config.duration("broker.heartbeat.interval.ms").min(lease / 4);
        let mut failed = self.log_dir.watch_failure();
        let mut images = cluster.controller.watch();
        loop {
            let image = images.borrow_and_update().clone();
            // A node that was removed must hand over its vote and its leadership of the quorum before it stops.
            let leads_quorum = cluster.controller.leader() == Some(cluster.node_id);
            if image.brokers.get(cluster.node_id).is_none()
                && !leads_quorum
                && !cluster.controller.is_voter(cluster.node_id)
            {
                return self.tasks.fail(BrokerFailure::Replaced(cluster.node_id));
            }
            let is_alone = image.brokers.iter().all(|broker| broker.node_id == cluster.node_id);
            if is_alone {
                self.session_expiry.disable();
                if images.changed().await.is_err() {
                    return;
                }
                continue;
            }
            self.session_expiry.enable();
            if let Some(defect) = cluster.controller.defect() {
                // Stop, because this node no longer applies metadata and would not notice being elected leader of a
                // partition. The controller fences it once its connections close.
                return self.tasks.fail(BrokerFailure::Metadata(defect));
            }
            let epoch = cluster.broker_epoch();
            let sent_at = self.env.now();
            if *failed.borrow_and_update() {
                self.set_state(BrokerState::Fenced).await;
            } else {
                let answer = cluster.controller.keep_session(cluster.node_id, epoch, lease).await;
                if answer.is_ok() {
                    self.session_expiry.renew(sent_at).await;
                }
                let is_fenced = !cluster.controller.image().brokers.is_unfenced(cluster.node_id);
                match answer {
                    Ok(()) if is_fenced && !self.tasks.is_stopping.load(Ordering::Relaxed) => {
                        self.set_state(BrokerState::Active).await;
                    }
                    Err(BrokerError::NotRegistered(_)) if leads_quorum => {}
                    Err(BrokerError::StaleEpoch { .. } | BrokerError::NotRegistered(_)) => {
                        return self.tasks.fail(BrokerFailure::Replaced(cluster.node_id));
                    }
                    Ok(()) | Err(_) => {}
                }
            }
            tokio::select! { biased;
                _ = failed.changed() => {}
                () = tokio::time::sleep_until(sent_at + interval) => {}
            }
        }
    }

    async fn set_state(&self, state: BrokerState) {
        let cluster = &self.cluster;
        if cluster.controller.image().brokers.get(cluster.node_id).is_some_and(|broker| broker.state == state)
        {
            return;
        }
        match cluster.controller.set_broker_state(cluster.node_id, cluster.broker_epoch(), state).await {
            Ok(()) => tracing::info!(?state, "changed the state of this broker"),
            Err(error) => tracing::debug!(%error, ?state, "cannot change the state of this broker yet"),
        }
    }
}
