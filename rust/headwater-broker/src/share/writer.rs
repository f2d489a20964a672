//! The task of a queue: claims the stored state, stores its changes, and expires locks.
//!
//! A write that fails may still commit, so nothing is undone. The next write contains the whole state again.

use std::sync::Arc;
use std::time::Duration;

use headwater_coordinator::groups::{StateChange, StateReply};
use headwater_coordinator::share::{GivenUp, Progress, SharePartition};
use headwater_env::time::Backoff;
use headwater_log::EpochStart;
use headwater_protocol::ErrorCode;
use tokio::sync::Notify;

use super::starts::{Starts, with_epoch};
use super::{Queue, Shares, dead_letters};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
/// After this time without a write, a queue ends if it is unused, and otherwise checks that its claim still holds.
const IDLE: Duration = Duration::from_secs(10);

/// Runs until the leader epoch or the claim ends, or no session uses the queue.
pub(super) async fn run(shares: Arc<Shares>, queue: Arc<Queue>) {
    let log = queue.partition.log();
    let writer = Writer { shares: &shares, queue: &queue, epochs: log.leader_epochs() };
    let has_letters = Notify::new();
    let work = async {
        let claim = Box::pin(writer.claim()).await?;
        writer.store(claim, &has_letters).await
    };
    tokio::select! { biased;
        // This offset is never reached, so the wait ends with the epoch.
        _ = queue.partition.committed(queue.leader_epoch, i64::MAX) => {}
        _ = work => {}
        () = dead_letters::write(&shares, &queue, &has_letters) => {}
    }
    queue.end();
    shares.forget(&queue);
}

struct Writer<'a> {
    shares: &'a Shares,
    queue: &'a Arc<Queue>,
    /// The leader epochs of the log. No other is added while the queue exists.
    epochs: Vec<EpochStart>,
}

impl Writer<'_> {
    /// Claims the state and starts the queue. Returns the id of the claim; `None` if the queue is no longer needed.
    async fn claim(&self) -> Option<u64> {
        let shares = self.shares;
        let queue = self.queue;
        let mut found = Starts::new();
        let mut is_complete = false;
        let mut backoff = BACKOFF;
        let start_lock = shares.start_lock(queue);
        let mut turn = None;
        while !shares.end_if_unused(queue) {
            // Each attempt has its own id. Otherwise a delayed one could make delayed writes valid again.
            let claim = shares.context.env.random_u64();
            let starts = if std::mem::take(&mut is_complete) { found.clone() } else { Starts::new() };
            let change = StateChange::Claim { leader_epoch: queue.leader_epoch, starts };
            match shares.change_state(queue, claim, change).await {
                Ok(StateReply::Claimed(progress)) if progress.is_valid() => {
                    self.start(progress);
                    return Some(claim);
                }
                Ok(StateReply::NeedsStarts(partitions)) => {
                    if turn.is_none() {
                        turn = start_lock.try_lock().ok();
                    }
                    if turn.is_none() {
                        // Another queue of the group is finding the starts for all. Wait for it, and then claim again.
                        drop(partitions);
                        drop(start_lock.lock().await);
                        continue;
                    }
                    is_complete = shares.find_starts(queue, partitions, &mut found).await;
                    if !is_complete {
                        self.report(&backoff, ErrorCode::LeaderNotAvailable);
                    }
                }
                Ok(StateReply::NotSubscribed) => {
                    let message = "no member of this share group has subscribed to the topic".to_owned();
                    queue.set_problem(Some((ErrorCode::UnknownTopicOrPartition, Some(message))));
                }
                Ok(_) => queue.set_problem(Some((ErrorCode::FencedLeaderEpoch, None))),
                Err(error @ (ErrorCode::PolicyViolation, _)) => queue.set_problem(Some(error)),
                Err(error) => self.report(&backoff, error.0),
            }
            if !is_complete {
                backoff.sleep().await;
            }
        }
        None
    }

    /// Starts the queue from stored progress. If the log has lost records since, their offsets are delivered again.
    fn start(&self, mut progress: Progress) {
        let Queue { group_id, partition, .. } = &**self.queue;
        let later_epoch = self.epochs.iter().find(|start| (0..start.epoch).contains(&progress.last_epoch));
        let end = later_epoch.map_or_else(|| partition.log().log_end(), |start| start.start_offset);
        let is_beyond_end = progress.next_offset > end;
        if is_beyond_end {
            let group = &**group_id;
            let from = progress.next_offset;
            tracing::warn!(group, partition = %partition.id(), from, to = end, "moving share group back: the log does not have the records before its offset");
            progress.truncate(end);
        }
        let mut records =
            SharePartition::new(self.queue.now_ms(), &progress, self.shares.settings(group_id).rules());
        if is_beyond_end {
            records.touch();
        }
        self.queue.start(records);
    }

    /// Stores changes and expires locks until the claim ends or the queue is unused.
    async fn store(&self, claim: u64, has_letters: &Notify) -> Option<()> {
        let shares = self.shares;
        let queue = self.queue;
        let env = &self.shares.context.env;
        let mut stored = 0;
        let mut backoff = BACKOFF;
        let mut idle_at = env.now() + IDLE;
        let mut logged_ms = queue.change(|records, _| records.progress().given_up.last_at_ms)?;
        let mut log_at = env.now();
        loop {
            let is_idle = env.now() >= idle_at;
            if is_idle {
                *queue.kept_batch.lock() = None;
            }
            if is_idle && shares.end_if_unused(queue) {
                return None;
            }
            let (version, progress, expiry_ms) = queue.free(|records, now_ms| {
                if records.next_deadline().is_some_and(|deadline| deadline <= now_ms) {
                    records.rules = shares.settings(&queue.group_id).rules();
                    records.expire(now_ms);
                }
                if records.dead_letters().next().is_some() {
                    has_letters.notify_one();
                }
                let progress = (is_idle || records.version() > stored).then(|| records.progress());
                (records.version(), progress, records.next_deadline())
            })?;
            let Some(progress) = progress else {
                let until = expiry_ms.map_or(idle_at, |expiry_ms| queue.instant(expiry_ms).min(idle_at));
                let _ = tokio::time::timeout_at(until, queue.changed.notified()).await;
                continue;
            };
            // Check the leadership after copying the progress. Everything in the copy was then read from the log of this epoch.
            if !queue.is_led() {
                return None;
            }
            let GivenUp { dead_letters, dropped, removed, last_at_ms } = progress.given_up;
            if last_at_ms != logged_ms && env.now() >= log_at {
                logged_ms = last_at_ms;
                log_at = env.now() + IDLE;
                let group = &*queue.group_id;
                let partition = queue.partition.id();
                tracing::warn!(group, %partition, dead_letters, dropped, removed, "a share group has given up records");
            }
            let change =
                StateChange::Write { sequence: version, progress: with_epoch(&self.epochs, progress) };
            match shares.change_state(queue, claim, change).await {
                Ok(StateReply::Written) => {
                    stored = version;
                    backoff = BACKOFF;
                    idle_at = env.now() + IDLE;
                    queue.set_stored(version);
                }
                Ok(_) => return None,
                Err(error) => {
                    self.report(&backoff, error.0);
                    backoff.sleep().await;
                }
            }
        }
    }

    /// Logs a failure that lasts longer than a change of the coordinator.
    fn report(&self, backoff: &Backoff, code: ErrorCode) {
        if backoff.is_at_max() {
            let group = &*self.queue.group_id;
            let error = code.message();
            tracing::warn!(group, error, "cannot store the state of a share group, retrying");
        }
    }
}
