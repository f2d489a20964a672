//! Tells the calls that wait why batches are not delivered.
//!
//! Most retriable errors end by themselves. A full or failed disk usually needs a person, so a call that waits for memory
//! fails with that error long before `max.block.ms`. The buffered records are still retried, in case the program
//! continues. If it flushes or closes instead, they fail too, so that the error is not hidden by another wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use tokio::sync::watch;

use crate::error::ClientError;

/// How long a partition may report storage errors before they count as lasting. In this time, another replica takes
/// over, or retention frees space.
pub(crate) const STORAGE_WAIT: Duration = Duration::from_secs(8);
/// A shorter wait for memory is normal, also while only another partition has no space.
const MEMORY_WAIT: Duration = Duration::from_secs(1);

/// What the sender knows about its retries.
#[derive(Default)]
pub(crate) struct Obstacles {
    last_error: ArcSwapOption<ClientError>,
    /// Changes with each lasting storage error.
    storage_error: watch::Sender<Option<ClientError>>,
    /// Whether a call has failed with one.
    is_reported: AtomicBool,
}

impl Obstacles {
    /// Notes why a batch is retried.
    pub(crate) fn retried(&self, error: &ClientError, is_lasting_storage_error: bool) {
        self.last_error.store(Some(Arc::new(error.clone())));
        if is_lasting_storage_error {
            self.storage_error.send_replace(Some(error.clone()));
        }
    }

    /// Notes that a partition accepts batches again.
    pub(crate) fn recovered(&self) {
        self.last_error.store(None);
        self.is_reported.store(false, Ordering::Release);
    }

    /// Waits for a storage error that explains why no memory is freed.
    pub(crate) async fn storage_error(&self) -> ClientError {
        tokio::time::sleep(MEMORY_WAIT).await;
        let mut errors = self.storage_error.subscribe();
        loop {
            // The sender is a field of `self`, so the channel stays open.
            errors.changed().await.ok();
            let error = errors.borrow().clone();
            if let Some(error) = error {
                self.is_reported.store(true, Ordering::Release);
                return error;
            }
        }
    }

    /// Returns whether the program has received a storage error that still applies.
    pub(crate) fn is_reported(&self) -> bool {
        self.is_reported.load(Ordering::Acquire)
    }

    /// Returns the error of an `operation` that has waited in vain for deliveries.
    pub(crate) fn timed_out(&self, operation: &str, after: Duration) -> ClientError {
        let cause = self.last_error.load_full().map(|error| format!(" (last: {error})")).unwrap_or_default();
        ClientError::TimedOut { operation: format!("{operation}{cause}"), after }
    }
}
