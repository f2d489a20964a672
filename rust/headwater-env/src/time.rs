//! Pauses between retries, and optional deadlines. Both use tokio's timers, so they also work with the virtual clock.

use std::time::Duration;

use tokio::time::Instant;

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_limit() {
        let millis = Duration::from_millis;
        let mut backoff = Backoff::new(millis(20), millis(100));
        assert_eq!([(); 5].map(|()| backoff.next_pause()), [20, 40, 80, 100, 100].map(millis));
        assert!(backoff.is_at_max());
        backoff.reset();
        assert_eq!(backoff.next_pause(), millis(20));
        let mut constant = Backoff::new(millis(20), millis(5));
        assert_eq!([(); 2].map(|()| constant.next_pause()), [millis(20); 2]);
    }
}
