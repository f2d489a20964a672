//! Brokers that have probably just failed, so that clients learn about the new leaders with their first request.
//!
//! A client that loses the connection to a leader requests metadata from another broker within a millisecond, before
//! the controller has fenced the failed broker. If the response still named the old leader, the client would only find
//! the new one with its next refresh, a second later in librdkafka. Therefore each broker notices lost connections to
//! other brokers itself, and metadata responses wait until the partitions have new leaders.
//!
//! ```text
//!   connection lost ─▶ probe the address ─▶ refused: wait for the controller ─▶ fenced or registered again: forget
//!                             └─▶ anything else: not a failure that the controller detects at once: do not wait
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_controller::{MetadataImage, TransportError, probe_until_certain};
use headwater_env::Env;
use headwater_record::Uuid;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::tasks::Tasks;

/// The minimum delay of a response. A failed broker's connections to clients and to other brokers close at the same
/// time, so a client's request can arrive before this broker has processed the closed connection.
const DETECTION_TIME: Duration = Duration::from_millis(2);
/// How long responses wait for the result of a probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// The pause before a probe without a clear result is repeated.
const PROBE_PAUSE: Duration = Duration::from_millis(20);
/// How long responses wait for new leaders. If the failed broker also led the metadata quorum, an election comes first.
const NEW_LEADERS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait before an unreachable broker is probed again.
const FORGET_AFTER: Duration = Duration::from_secs(30);

/// A broker whose connections were lost.
#[derive(Debug, Clone, Copy)]
struct Failed {
    incarnation: Uuid,
    /// Responses wait until then.
    until: Instant,
}

impl Failed {
    /// Returns whether the metadata does not reflect the failure yet.
    fn is_pending(&self, node_id: i32, image: &MetadataImage) -> bool {
        let broker = image.brokers.get(node_id);
        broker.is_some_and(|broker| !broker.is_fenced() && broker.incarnation == self.incarnation)
    }
}

/// The brokers whose connections were lost.
pub(crate) struct FailedBrokers {
    env: Env,
    tasks: Arc<Tasks>,
    cluster: Arc<Cluster>,
    by_node_id: watch::Sender<BTreeMap<i32, Failed>>,
}

impl FailedBrokers {
    /// Creates an empty list.
    pub(crate) fn new(env: Env, tasks: Arc<Tasks>, cluster: Arc<Cluster>) -> Self {
        FailedBrokers { env, tasks, cluster, by_node_id: watch::Sender::default() }
    }

    /// Finds out whether a broker has failed, after a connection to or from it was lost.
    pub(crate) fn connection_lost(self: &Arc<Self>, node_id: i32) {
        let image = self.cluster.controller.image();
        let Some(broker) = image.brokers.get(node_id).filter(|broker| !broker.is_fenced()) else { return };
        if node_id == self.cluster.node_id || self.tasks.stop.is_cancelled() {
            return;
        }
        let failed = Failed { incarnation: broker.incarnation, until: self.env.now() + PROBE_TIMEOUT };
        let is_new = self.by_node_id.send_if_modified(|all| {
            let is_new = all.get(&node_id).is_none_or(|known| known.incarnation != failed.incarnation);
            if is_new {
                all.insert(node_id, failed);
            }
            is_new
        });
        if is_new {
            self.tasks.spawn_until_stop("check-broker", self.clone().check(node_id, failed));
        }
    }

    async fn check(self: Arc<Self>, node_id: i32, failed: Failed) {
        let set_until = |until: Instant| {
            self.by_node_id.send_modify(|all| {
                all.insert(node_id, Failed { until, ..failed });
            });
        };
        let probed = match self.cluster.peer(node_id) {
            Some(peer) => {
                probe_until_certain(node_id, PROBE_PAUSE, PROBE_TIMEOUT, || self.cluster.peers.probe(&peer))
                    .await
            }
            None => Ok(()),
        };
        let outcome = match probed {
            // The connection was closed for another reason.
            Ok(()) => None,
            Err(TransportError::ConnectionRefused { .. }) => Some(NEW_LEADERS_TIMEOUT),
            // The machine may be down or cut off. The controller waits until the session expires, which is too long
            // here.
            Err(TransportError::Unreachable { .. }) => Some(Duration::ZERO),
        };
        if let Some(wait) = outcome {
            set_until(self.env.now() + wait);
            let mut images = self.cluster.controller.watch();
            let reflected = images.wait_for(|image| !failed.is_pending(node_id, image));
            // Forget the failure once the metadata reflects it, or after the timeout.
            let _ = tokio::time::timeout(FORGET_AFTER, reflected).await;
        }
        self.by_node_id.send_modify(|all| {
            if all.get(&node_id).is_some_and(|known| known.incarnation == failed.incarnation) {
                all.remove(&node_id);
            }
        });
    }

    /// Waits until the metadata reflects the failures that this broker knows about, for a limited time. Returns
    /// immediately if there are no other brokers.
    pub(crate) async fn wait_for_new_leaders(&self) {
        if self.cluster.controller.image().brokers.len() <= 1 {
            return;
        }
        tokio::time::sleep(DETECTION_TIME).await;
        if self.by_node_id.borrow().is_empty() {
            return;
        }
        let mut changes = self.by_node_id.subscribe();
        let mut images = self.cluster.controller.watch();
        loop {
            let image = images.borrow_and_update().clone();
            let pending = |(node_id, failed): (&i32, &Failed)| {
                failed.is_pending(*node_id, &image).then_some(failed.until)
            };
            let until = changes.borrow_and_update().iter().filter_map(pending).max();
            let Some(until) = until.filter(|until| *until > self.env.now()) else { return };
            tokio::select! { biased;
                changed = images.changed() => if changed.is_err() { return },
                changed = changes.changed() => if changed.is_err() { return },
                () = tokio::time::sleep_until(until) => {}
                () = self.tasks.stop.cancelled() => return,
            }
        }
    }
}
