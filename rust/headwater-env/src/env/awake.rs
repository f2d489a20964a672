//! A monotonic clock that stands still while this process does not run.
//!
//! A process that is stopped, swapped out or starved of processor time receives no messages. If it measured the silence
//! of others with [`Env::now`], it would blame them for its own pause. So one task sleeps in a loop, and the time by
//! which it wakes late counts as a pause. The clock already stands still while that task is overdue, so the order in
//! which tasks run after a pause does not matter.
//!
//! A lease that this process holds must use [`Env::now`], because the others keep counting during its pause.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Env;
use crate::sync::Mutex;

/// How late a timer may fire in a process that runs normally.
const LATENESS_MAX: Duration = Duration::from_millis(50);

/// The pauses that the clones of an [`Env`] share.
pub(crate) type SharedPauses = Option<Arc<Mutex<Pauses>>>;

#[derive(Debug, Default)]
pub(crate) struct Pauses {
    total: Duration,
    /// From then on, time counts as a pause until the watching task wakes.
    overdue_at: Option<Instant>,
}

impl Pauses {
    fn total(&mut self, now: Instant) -> Duration {
        if let Some(overdue_at) = self.overdue_at
            && overdue_at < now
        {
            self.total += now - overdue_at;
            self.overdue_at = Some(now);
        }
        self.total
    }
}

/// Ends the watch, also if its future is dropped.
struct Watch<'a>(&'a Env);

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        self.0.set_overdue_at(None);
    }
}

impl Env {
    /// Returns an environment whose [`Env::awake_now`] leaves out the pauses that [`Env::watch_for_pause`] finds.
    pub fn with_awake_clock(mut self) -> Self {
        self.pauses = Some(Arc::default());
        self
    }

    /// Returns the monotonic time without the pauses of this process. Use it to measure how long others have been
    /// silent. Compare it only with other results of this function.
    pub fn awake_now(&self) -> Instant {
        let Some(pauses) = &self.pauses else { return self.now() };
        // Read the time under the lock, so that the result never decreases.
        let mut pauses = pauses.lock();
        let now = self.now();
        now - pauses.total(now)
    }

    /// Sleeps for `interval`, and counts a late end as a pause. One task calls this in a loop. Up to `interval` of each
    /// pause goes unnoticed.
    pub async fn watch_for_pause(&self, interval: Duration) {
        let _watch = Watch(self);
        self.set_overdue_at(Some(self.now() + interval + LATENESS_MAX));
        tokio::time::sleep(interval).await;
    }

    fn set_overdue_at(&self, at: Option<Instant>) {
        if let Some(pauses) = &self.pauses {
            let mut pauses = pauses.lock();
            pauses.total(self.now());
            pauses.overdue_at = at;
        }
    }
}
