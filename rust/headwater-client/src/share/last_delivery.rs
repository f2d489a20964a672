//! Makes sure that a consumer holds no other record while it processes one whose last delivery follows a crash.
//! Otherwise another record could crash the process again, and this one would be archived although nothing is wrong
//! with it.
//!
//! The consumer fetches nothing while it holds such a record, and Headwater gives none to a consumer that is busy. A
//! consumer that is always busy would never get the record. So the broker reports that one is waiting, and the consumer
//! pauses its fetches until it is idle. The pause is limited, because one task that hangs must not keep the consumer's
//! other callers from getting records.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

/// Each pause that is too short for the running tasks doubles the next one.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// After such a pause, the consumer works this many times as long.
const WORK_PER_PAUSE: u32 = 3;

/// Counts the records that the application has not finished.
#[derive(Default)]
pub(super) struct Tasks {
    running: AtomicUsize,
    alone: AtomicUsize,
    /// Notified when the last one ends.
    pub(super) idle: Notify,
}

/// Counts one record until it is dropped.
pub(super) struct Task {
    tasks: Arc<Tasks>,
    is_alone: bool,
}

impl Tasks {
    pub(super) fn start(self: &Arc<Self>, is_alone: bool) -> Task {
        self.running.fetch_add(1, Ordering::SeqCst);
        self.alone.fetch_add(is_alone.into(), Ordering::SeqCst);
        Task { tasks: Arc::clone(self), is_alone }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.running.load(Ordering::SeqCst) > 0
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.tasks.alone.fetch_sub(self.is_alone.into(), Ordering::SeqCst);
        if self.tasks.running.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.tasks.idle.notify_one();
        }
    }
}

/// The end and the length of the latest pause since the consumer was last idle.
#[derive(Default)]
pub(super) struct Pause(Option<(Instant, Duration)>);

impl Pause {
    /// Starts a pause, unless the last one is too recent. Returns whether it has.
    pub(super) fn request(&mut self, now: Instant) -> bool {
        let length = match self.0 {
            None => PAUSE_MIN,
            Some((end, length)) if now < end + length * WORK_PER_PAUSE => return false,
            Some((_, length)) => PAUSE_MAX.min(2 * length),
        };
        self.0 = Some((now + length, length));
        true
    }

    pub(super) fn allows_fetch(&mut self, tasks: &Tasks, now: Instant) -> bool {
        if !tasks.is_busy() {
            self.0 = None;
        }
        tasks.alone.load(Ordering::SeqCst) == 0 && self.0.is_none_or(|(end, _)| now >= end)
    }
}
