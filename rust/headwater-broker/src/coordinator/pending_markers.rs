//! The markers that this broker writes for the transaction coordinators of other brokers.
//!
//! Responses on a connection are sent in order, so a marker that cannot be committed would delay those of all other
//! partitions. Instead, its request is answered with a timeout while the write continues. The coordinator repeats the
//! request at once, which then waits for the same write.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_env::sync::Mutex;
use headwater_protocol::ErrorCode;
use headwater_record::TopicPartition;
use tokio::sync::watch;

use super::Marker;
use crate::tasks::Tasks;

/// The longest time for which one marker delays the responses behind it.
const WAIT_MAX: Duration = Duration::from_millis(250);

type Writes = HashMap<(Marker, TopicPartition), watch::Receiver<Option<ErrorCode>>>;

/// The writes in progress. Each ends when its marker is committed, or with the leader epoch.
pub(crate) struct PendingMarkers {
    tasks: Arc<Tasks>,
    writes: Arc<Mutex<Writes>>,
}

impl PendingMarkers {
    /// Starts without writes.
    pub(crate) fn new(tasks: Arc<Tasks>) -> Self {
        PendingMarkers { tasks, writes: Arc::default() }
    }

    /// Starts `write` unless the same marker is already being written. Returns the outcome, or
    /// [`ErrorCode::RequestTimedOut`] after [`WAIT_MAX`].
    pub(crate) async fn wait(
        &self,
        key: (Marker, TopicPartition),
        write: impl Future<Output = ErrorCode> + Send + 'static,
    ) -> ErrorCode {
        let (sender, receiver) = watch::channel(None);
        let mut outcome = self.writes.lock().entry(key.clone()).or_insert_with(|| receiver.clone()).clone();
        if outcome.same_channel(&receiver) {
            let writes = self.writes.clone();
            self.tasks.spawn_until_stop("write-marker", async move {
                let code = write.await;
                // Forget the write before responding. The producer's next transaction may have an identical marker,
                // which must be written again.
                writes.lock().remove(&key);
                sender.send_replace(Some(code));
            });
        }
        match tokio::time::timeout(WAIT_MAX, outcome.wait_for(Option::is_some)).await {
            Ok(code) => code.ok().and_then(|code| *code).unwrap_or(ErrorCode::NotLeaderOrFollower),
            Err(_) => ErrorCode::RequestTimedOut,
        }
    }
}
