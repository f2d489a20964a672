//! The pauses between retries.

use std::time::Duration;

use headwater_env::Env;

/// Exponential backoff with 20 % jitter, as in Kafka's clients.
#[derive(Debug, Clone)]
pub(crate) struct Backoff(headwater_env::time::Backoff);

impl Backoff {
    pub(crate) fn new(first_ms: u64, max_ms: u64) -> Self {
        Self(headwater_env::time::Backoff::new(
            Duration::from_millis(first_ms),
            Duration::from_millis(max_ms),
        ))
    }

    pub(crate) fn next(&mut self, env: &Env) -> Duration {
        let base_ms = self.0.next_pause().as_millis() as u64;
        let spread = base_ms * 2 / 5;
        Duration::from_millis(base_ms - spread / 2 + env.random_below(spread + 1))
    }

    pub(crate) fn reset(&mut self) {
        self.0.reset();
    }
}
