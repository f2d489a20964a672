//! Detects that this broker is cut off from the metadata quorum.
//!
//! A broker that is cut off is fenced when its session expires, and others take over its partitions. It cannot learn
//! this from its metadata.
//!
//! * No follower confirms its writes, and consumers find no new records. Clients that can still reach this broker would
//!   wait here, because many request metadata from the broker that they use most. So their connections are closed.
//! * A group coordinator could still answer heartbeats, and two consumers would process the same partitions. So
//!   coordinators stop as soon as the session may have expired.
//! * Its logs may be outdated. If it said that an offset does not exist, or that a partition ends earlier than it does,
//!   consumers would repeat or skip records. So each such answer is checked with [`SessionExpiry::still_leads`]. A
//!   timer cannot do that: after a pause, requests that have waited in a socket can be handled before it fires.
//!
//! A silent broker is demoted, and loses most of its partitions, before its session expires. So the last check uses a
//! lease, which the same heartbeats renew for a shorter time.

use std::sync::Arc;
use std::time::Duration;

use headwater_controller::lease_of_leaders;
use headwater_env::Env;
use headwater_env::sync::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::cluster::Cluster;

/// How long a request waits for [`SessionExpiry::confirm_metadata`].
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

/// When the session of this broker expires, as far as it knows.
pub(crate) struct SessionExpiry {
    env: Env,
    cluster: Arc<Cluster>,
    timeout: Duration,
    /// `None` in a cluster of one, which needs no sessions.
    expires_at: watch::Sender<Option<Instant>>,
    /// Never later than `expires_at`, and `None` at the same times.
    lease_ends_at: Mutex<Option<Instant>>,
}

impl SessionExpiry {
    /// Starts without a session. Each heartbeat keeps the session for `timeout`.
    pub(crate) fn new(env: Env, cluster: Arc<Cluster>, timeout: Duration) -> Self {
        SessionExpiry {
            env,
            cluster,
            timeout,
            expires_at: watch::Sender::default(),
            lease_ends_at: Mutex::default(),
        }
    }

    /// Returns whether other brokers may have taken over the partitions of this broker.
    pub(crate) fn is_isolated(&self) -> bool {
        self.expires_at.borrow().is_some_and(|expires_at| expires_at <= self.env.now())
    }

    /// Brings this broker's metadata up to date. Returns false if the quorum does not answer promptly.
    ///
    /// A reassignment or a preferred election can replace a leader during its session, so [`Self::still_leads`] is only
    /// certain after this call. It costs two round trips, and is therefore reserved for answers that reset a consumer.
    pub(crate) async fn confirm_metadata(&self) -> bool {
        let controller = &self.cluster.controller;
        let node_id = self.cluster.node_id;
        let epoch = self.cluster.broker_epoch();
        // Only a leader that has a majority answers the heartbeat.
        let confirmed = async {
            controller.keep_session(node_id, epoch, CONFIRM_TIMEOUT).await.is_ok()
                && controller.catch_up().await.is_ok()
        };
        tokio::time::timeout(CONFIRM_TIMEOUT, confirmed).await.unwrap_or(false)
    }

    /// Returns whether this broker leads a partition, and cannot have lost it for its silence without learning it.
    pub(crate) fn still_leads(&self, topic: &str, index: i32) -> bool {
        self.leads(topic, index, self.has_lease_ended())
    }

    /// Returns whether this broker leads a partition, and cannot have been fenced without learning it. That is enough
    /// for work that fails by itself on a former leader.
    pub(crate) fn leads_in_session(&self, topic: &str, index: i32) -> bool {
        self.leads(topic, index, self.is_isolated())
    }

    /// The caller must compute `is_in_doubt` before this reads the image. A renewal updates the metadata first, so in the
    /// other order an outdated image could be combined with a renewed session or lease.
    fn leads(&self, topic: &str, index: i32, is_in_doubt: bool) -> bool {
        // Use the image instead of the replica's role, which is updated later.
        let image = self.cluster.controller.image();
        let node_id = self.cluster.node_id;
        let partition = image.topics.partition(topic, index);
        partition
            .is_some_and(|found| found.leader == node_id && (!is_in_doubt || found.replicas == [node_id]))
    }

    fn has_lease_ended(&self) -> bool {
        self.lease_ends_at.lock().is_some_and(|ends_at| ends_at <= self.env.now())
    }

    /// Waits until [`is_isolated`](Self::is_isolated) no longer returns `known`.
    pub(crate) async fn isolation_changed(&self, known: bool) {
        let mut expiry = self.expires_at.subscribe();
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
    pub(crate) async fn renew(&self, sent_at: Instant) {
        // After being cut off, update the metadata before renewing the session. Otherwise this broker could reload a
        // coordinator that another broker has taken over.
        let controller = &self.cluster.controller;
        let was_isolated = self.is_isolated();
        if was_isolated && controller.catch_up().await.is_err() {
            return;
        }
        self.expires_at.send_replace(Some(sent_at + self.timeout));
        // The same goes for the lease, but a slow disk must not hold up the heartbeats that keep the session.
        let is_current = was_isolated
            || !self.has_lease_ended()
            || matches!(tokio::time::timeout(self.timeout / 4, controller.catch_up()).await, Ok(Ok(())));
        if is_current {
            *self.lease_ends_at.lock() = Some(sent_at + lease_of_leaders(self.timeout));
        }
    }

    /// Starts the first session, unless there is one, so that it also expires if no heartbeat is ever answered.
    pub(crate) fn enable(&self) {
        if self.expires_at.borrow().is_none() {
            self.expires_at.send_replace(Some(self.env.now() + self.timeout));
            *self.lease_ends_at.lock() = Some(self.env.now() + lease_of_leaders(self.timeout));
        }
    }

    /// Records that this is the only broker of the cluster.
    pub(crate) fn disable(&self) {
        self.expires_at.send_replace(None);
        *self.lease_ends_at.lock() = None;
    }
}
