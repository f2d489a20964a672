//! Remembers when brokers were fenced, for two workarounds that keep librdkafka's transactions from hanging.
//!
//! A transactional producer of librdkafka caches the coordinator of the group whose offsets it commits. While that
//! broker is down, the producer looks for another one only when one of its connections changes state. It stops
//! connecting to a broker that Metadata no longer lists, so `send_offsets_to_transaction` then waits forever
//! (confluentinc/librdkafka#5511).
//!
//! * Metadata lists a fenced broker for one more session timeout. The failing attempts to connect wake the producer.
//! * A producer that was idle during that time hangs later, right after AddOffsetsToTxn. If it is silent between
//!   this request and EndTxn, the broker closes the connection, which wakes the producer too.
//!
//! Both only apply to librdkafka. Other clients ask every listed broker for its groups, or abandon their requests to a
//! paused broker when it is no longer listed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_controller::Controller;
use headwater_env::Env;
use headwater_env::sync::Mutex;
use tokio::time::Instant;

use crate::config::BrokerConfig;

/// How long librdkafka keeps a coordinator that it does not use: its default for `metadata.max.age.ms`.
const CACHE_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// How long a producer may be silent after AddOffsetsToTxn. librdkafka ignores events during the first second.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// The brokers that this one has seen leave.
pub(crate) struct Departures {
    env: Env,
    controller: Controller,
    session_timeout: Duration,
    by_node_id: Mutex<BTreeMap<i32, Presence>>,
}

/// What is known about a broker that was unfenced at some time.
#[derive(Default)]
struct Presence {
    is_present: bool,
    /// When it was last fenced or removed.
    left_at: Option<Instant>,
}

impl Departures {
    /// Starts without knowledge of any broker.
    pub(crate) fn new(env: Env, controller: Controller, config: &BrokerConfig) -> Self {
        let session_timeout = config.duration("broker.session.timeout.ms");
        Departures { env, controller, session_timeout, by_node_id: Mutex::default() }
    }

    /// Follows the metadata until the future is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut images = self.controller.watch();
        loop {
            let image = images.borrow_and_update().clone();
            {
                let mut by_node_id = self.by_node_id.lock();
                for broker in image.brokers.unfenced() {
                    by_node_id.entry(broker.node_id).or_default().is_present = true;
                }
                for (node_id, presence) in by_node_id.iter_mut() {
                    if presence.is_present && !image.brokers.is_unfenced(*node_id) {
                        *presence = Presence { is_present: false, left_at: Some(self.env.now()) };
                    }
                }
            }
            if images.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns whether Metadata still lists a fenced broker for librdkafka.
    pub(crate) fn is_still_listed(&self, node_id: i32) -> bool {
        // `is_present` covers a broker that was fenced so recently that `run` has not seen it yet.
        let is_listed =
            |known: &Presence| known.is_present || self.has_left_within(known, self.session_timeout);
        self.by_node_id.lock().get(&node_id).is_some_and(is_listed)
    }

    /// Returns how long librdkafka may be silent after AddOffsetsToTxn; `None` if it cannot have cached a broker that
    /// has left.
    pub(crate) fn silence_max(&self) -> Option<Duration> {
        let may_be_cached = |known: &Presence| self.has_left_within(known, CACHE_LIFETIME);
        self.by_node_id.lock().values().any(may_be_cached).then_some(SILENCE_MAX)
    }

    fn has_left_within(&self, presence: &Presence, duration: Duration) -> bool {
        presence.left_at.is_some_and(|left_at| self.env.now() - left_at < duration)
    }
}
