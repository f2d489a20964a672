//! Pauses between retries, and optional deadlines. Both use tokio's timers, so they also work with the virtual clock.

use std::time::Duration;

use tokio::time::Instant;

pub use crate::os::coarse_time;

/// Exponential backoff: each pause is twice as long as the last one, up to a limit.
///
/// There is no jitter. Callers that need it draw from their [`Env`](crate::Env), so that a simulation repeats exactly.
#[derive(Debug, Clone)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// Creates a backoff whose pauses grow from `first` to `max`. If `max` is shorter, all pauses last `first`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        let max = if max.as_nanos() < first.as_nanos() { first } else { max };
        Self { first, max, next: first }
    }

    /// Returns the pause before the next attempt.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.next;
        self.next = pause.saturating_mul(2).min(self.max);
        pause
    }

    /// Sleeps for the next pause.
    pub async fn sleep(&mut self) {
        tokio::time::sleep(self.next_pause()).await;
    }

    /// Returns whether the pauses have stopped growing.
    pub fn is_at_max(&self) -> bool {
        self.next == self.max
    }

    /// Starts again with the first pause.
    pub fn reset(&mut self) {
        self.next = self.first;
    }
}

/// Sleeps until `deadline`, or forever if there is none.
pub async fn sleep_until_some(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
