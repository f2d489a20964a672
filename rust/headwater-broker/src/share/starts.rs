//! Applies `share.auto.offset.reset` to all partitions of a group at once.
//!
//! The first leader that gets a fetch asks all others, and stores their answers with its claim. So no record is
//! delivered before every partition has its start. If each leader decided at its own first fetch, as in Kafka, `latest`
//! would skip what arrives in one partition while the only worker is busy with a record of another.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use headwater_coordinator::share::Progress;
use headwater_log::{EpochStart, Isolation};
use serde::{Deserialize, Serialize};

use super::reading::readable_end;
use super::remote::{Answer, Message};
use super::{PartitionId, Queue, Shares};
use crate::config::OffsetReset;
use crate::peers::Purpose;

/// How long a group that starts at `earliest` waits for other leaders. It skips nothing if they decide later.
const EARLIEST_WAIT_MAX: Duration = Duration::from_millis(300);

pub(super) type Starts = BTreeMap<PartitionId, Progress>;

/// Where a group starts.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Start {
    Earliest,
    Latest,
    /// In milliseconds since 1970.
    Time(i64),
}

/// Sets [`Progress::last_epoch`] from the leader epochs of the log.
pub(super) fn with_epoch(epochs: &[EpochStart], progress: Progress) -> Progress {
    let last = epochs.iter().rfind(|start| start.start_offset < progress.next_offset);
    Progress { last_epoch: last.map_or(-1, |start| start.epoch), ..progress }
}

impl Shares {
    /// Returns the lock that lets one queue of a group find the starts for all.
    pub(super) fn start_lock(&self, queue: &Queue) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.start_locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(&queue.group_id).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(queue.group_id.clone(), Arc::downgrade(&lock));
        lock
    }

    /// Adds the starts of `partitions` to `found`. Returns whether the group can start with them.
    pub(super) async fn find_starts(
        &self,
        queue: &Queue,
        mut partitions: Vec<PartitionId>,
        found: &mut Starts,
    ) -> bool {
        // The setting may just have been changed through another broker. An outdated `latest` would skip records.
        if !self.context.session_expiry.confirm_metadata().await {
            return false;
        }
        let settings = self.settings(&queue.group_id);
        let start = match settings.offset_reset {
            OffsetReset::Earliest => Start::Earliest,
            OffsetReset::Latest => Start::Latest,
            OffsetReset::ByDuration(age) => {
                let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
                Start::Time(self.context.env.wall_ms().saturating_sub(age_ms).max(0))
            }
        };
        partitions.retain(|id| !found.contains_key(id));
        let by_leader = self.by_leader(partitions);
        let is_read_committed = settings.is_read_committed;
        let ask = |(leader, ids)| async move {
            let message =
                Message::Starts { group_id: queue.group_id.to_string(), ids, start, is_read_committed };
            let answer = self.send(leader, Purpose::LogEnds, message);
            match start {
                Start::Earliest => tokio::time::timeout(EARLIEST_WAIT_MAX, answer).await.ok(),
                _ => Some(answer.await),
            }
        };
        for answer in join_all(by_leader.clone().into_iter().map(ask)).await {
            if let Some(Answer::Starts(starts)) = answer {
                found.extend(starts);
            }
        }
        found.contains_key(&queue.id())
            && (start == Start::Earliest || by_leader.values().flatten().all(|id| found.contains_key(id)))
    }

    /// Returns the start of a group in a partition that this broker leads.
    pub(super) async fn start_in(
        &self,
        group_id: &str,
        id: PartitionId,
        start: Start,
        isolation: Isolation,
    ) -> Option<Progress> {
        let partition = self.context.partitions.table().topic_by_id(id.0)?.partition(id.1).ok()?.clone();
        let at_first_fetch = self.queues.lock().get(&(group_id.into(), id)).map(|queue| queue.at_first_fetch);
        let log = at_first_fetch.unwrap_or_else(|| partition.log().progress());
        let end = readable_end(&log, isolation);
        let epochs = partition.log().leader_epochs();
        let offset = match start {
            Start::Earliest => log.log_start,
            Start::Latest => end,
            Start::Time(time_ms) => {
                let search = move || partition.log().offset_for_timestamp(time_ms);
                let found = self.searches.share(group_id).run(&self.context.env, search).await.ok()?;
                found.map_or(end, |found| found.offset.min(end))
            }
        };
        Some(with_epoch(&epochs, Progress::at(offset)))
    }
}
