//! Detects that this broker is cut off from the metadata quorum.
//!
//! A broker that is cut off is fenced when its session expires, and others take over its partitions. It cannot learn this
//! from its metadata.
//!
//! * No follower confirms its writes, and consumers find no new records. Clients that can still reach this broker would
//!   wait here, because many request metadata from the broker that they use most. So their connections are closed.
//! * A group coordinator could still answer heartbeats, and two consumers would process the same partitions. So
//!   coordinators stop as soon as the session may have expired.

use std::time::Duration;

use headwater_env::Env;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::node::Node;

/// When the session of this broker expires, as far as it knows; `None` in a cluster of one, which needs no sessions.
#[derive(Default)]
pub(crate) struct SessionExpiry(watch::Sender<Option<Instant>>);

impl<E: Env> Node<E> {
    /// Returns whether other brokers may have taken over the partitions of this broker.
    pub(crate) fn is_isolated(&self) -> bool {
        self.session_expiry.0.borrow().is_some_and(|expires_at| expires_at <= self.env.now())
    }

    /// Returns whether this broker leads partitions that others could lead.
    pub(crate) fn shares_led_partitions(&self) -> bool {
        let image = self.controller.image();
        let mut partitions = image.topics.iter().flat_map(|topic| topic.partitions.iter());
        partitions.any(|partition| partition.leader == self.node_id && partition.isr.len() > 1)
    }

    /// Waits until [`is_isolated`](Self::is_isolated) no longer returns `known`.
    pub(crate) async fn isolation_changed(&self, known: bool) {
        let mut expiry = self.session_expiry.0.subscribe();
        loop {
            let expires_at = *expiry.borrow_and_update();
            if self.is_isolated() != known {
                return;
            }
            // Cannot fail: `self` owns the sender.
            let renewed = expiry.changed();
            match expires_at {
                Some(expires_at) if !known => drop(tokio::time::timeout_at(expires_at, renewed).await),
                _ => drop(renewed.await),
            }
        }
    }

    /// Records that the leader of the metadata quorum has answered a heartbeat that was sent at `sent_at`.
    pub(crate) async fn session_renewed(&self, sent_at: Instant) {
        if self.is_isolated() && !self.has_current_metadata().await {
            return;
        }
        let timeout_ms = self.config.count("broker.session.timeout.ms") as u64;
        self.session_expiry.0.send_replace(Some(sent_at + Duration::from_millis(timeout_ms)));
    }

    /// Records that this is the only broker of the cluster.
    pub(crate) fn session_not_needed(&self) {
        self.session_expiry.0.send_replace(None);
    }

    /// Brings the metadata up to date after an interruption, so that no coordinator is loaded again that another broker
    /// has taken over. Returns false if the quorum cannot be reached.
    async fn has_current_metadata(&self) -> bool {
        let image = self.controller.image();
        let Some(broker) = image.brokers.get(self.node_id) else { return false };
        // Every operation waits for the metadata on which it was decided, even if it changes nothing.
        self.controller.set_broker_state(self.node_id, self.broker_epoch(), broker.state).await.is_ok()
    }
}
