//! Limits the rate at which replicas outside the ISR copy records (KIP-73), for example while partitions move.
//!
//! A topic names its throttled replicas, and a broker has one rate for sending to them and one for receiving. Replicas
//! in the ISR are never throttled, because producers wait for them.

use std::sync::Arc;

use headwater_env::Env;
use headwater_env::sync::Mutex;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::config::BrokerConfig;

/// A token bucket that holds the bytes of one second. A batch cannot be split, so the balance can become negative.
pub(crate) struct Throttle {
    env: Env,
    config: Arc<BrokerConfig>,
    cluster: Arc<Cluster>,
    /// The name of the setting with the rate.
    setting: &'static str,
    /// The bytes that may be copied, and when that number was computed.
    balance: Mutex<(f64, Instant)>,
}

impl Throttle {
    /// Creates a throttle that follows the broker setting with this name, in bytes per second.
    pub(crate) fn new(
        env: Env,
        config: Arc<BrokerConfig>,
        cluster: Arc<Cluster>,
        setting: &'static str,
    ) -> Self {
        Throttle { balance: Mutex::new((0.0, env.now())), env, config, cluster, setting }
    }

    /// Returns how many bytes may be copied now.
    pub(crate) fn allowance(&self) -> u64 {
        let image = self.cluster.controller.image();
        let rate = self.config.layers_in(&image).broker_number(self.setting) as f64;
        let mut balance = self.balance.lock();
        let (bytes, at) = *balance;
        let now = self.env.now();
        let earned = rate * now.duration_since(at).as_secs_f64();
        let allowed = (bytes + earned).min(rate);
        *balance = (allowed, now);
        allowed as u64
    }

    /// Records that bytes were copied.
    pub(crate) fn charge(&self, bytes: u64) {
        self.balance.lock().0 -= bytes as f64;
    }
}
