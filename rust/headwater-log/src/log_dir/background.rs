//! The background work of a data directory: flushing, checkpoints, retention, compaction, and trimming preallocated
//! zeros.
//!
//! The number of permanent tasks does not depend on the number of logs. They hold weak references, so that dropping the
//! directory ends them. Simulated crashes rely on this.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use headwater_env::{Env, TimeRange};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, sleep_until};

use super::{LogDir, Shared, scrubbing};
use crate::error::StorageError;
use crate::log::{Limits, Log, TRIM_DELAY};
use crate::reserve::{FULL_RETENTION_INTERVAL, Reserve};
use crate::types::Retired;

/// Starts the tasks.
pub(super) fn start(shared: &Arc<Shared>) {
    let env = &shared.env;
    let weak = || Arc::downgrade(shared);
    let closing = || shared.closing.subscribe();
    let flusher = Arc::clone(&shared.flusher);
    let flushing = env.spawn("log-flusher", flusher.run(env.clone()));
    let housekeeping = env.spawn("log-housekeeping", housekeeping(Housekeeping::of(shared)));
    let mut compacting = None;
    if shared.options.compaction_check_interval.is_some() {
        let task = compaction(weak(), env.clone(), closing(), shared.compaction_interval.subscribe());
        compacting = Some(env.spawn("log-compaction", task));
    }
    let trimming = env.spawn("log-trimming", trimming(weak(), closing(), Arc::clone(&shared.preallocated)));
    let mut tasks = vec![flushing, housekeeping, trimming];
    tasks.extend(compacting);
    let rate = shared.options.scrub_bytes_per_second;
    if rate > 0 {
        tasks.push(env.spawn("log-scrubbing", scrubbing::run(weak(), env.clone(), closing(), rate)));
    }
    shared.tasks.lock().extend(tasks);
}

/// Why the housekeeping woke up.
enum WakeReason {
    Checkpoint,
    Retention,
    Full,
    NeedsRoom,
    Failed,
    Stop,
}

/// The state of the housekeeping task. It does not keep the directory alive.
struct Housekeeping {
    shared: Weak<Shared>,
    env: Env,
    closing: watch::Receiver<bool>,
    failed: watch::Receiver<bool>,
    reserve: Arc<Reserve>,
    retention_due: Arc<Notify>,
    checkpoint_interval: Duration,
    retention_interval: Duration,
}

impl Housekeeping {
    fn of(shared: &Arc<Shared>) -> Housekeeping {
        Housekeeping {
            shared: Arc::downgrade(shared),
            env: shared.env.clone(),
            closing: shared.closing.subscribe(),
            failed: shared.health.watch(),
            reserve: Arc::clone(&shared.reserve),
            retention_due: Arc::clone(&shared.retention_due),
            checkpoint_interval: shared.options.checkpoint_interval,
            retention_interval: shared.options.retention_check_interval,
        }
    }
}

async fn housekeeping(mut task: Housekeeping) {
    let env = task.env;
    let mut failure_reported = false;
    let mut checkpoint_at = env.now() + task.checkpoint_interval;
    let mut retention_at = env.now() + task.retention_interval;
    loop {
        let woken = tokio::select! {
            biased;
            // This comes before the stop, so that even a very short run makes a check that was overdue at its start.
            () = task.retention_due.notified() => WakeReason::Retention,
            _ = task.closing.wait_for(|closing| *closing) => WakeReason::Stop,
            Ok(_) = task.failed.wait_for(|failed| *failed), if !failure_reported => WakeReason::Failed,
            () = sleep_until(checkpoint_at) => WakeReason::Checkpoint,
            () = sleep_until(retention_at) => WakeReason::Retention,
            () = task.reserve.needs_room.notified() => WakeReason::NeedsRoom,
            () = task.reserve.found_full.notified() => WakeReason::Full,
        };
        let Some(shared) = task.shared.upgrade() else { return };
        match woken {
            WakeReason::Stop => return,
            WakeReason::Full => retention_at = retention_at.min(env.now() + FULL_RETENTION_INTERVAL),
            WakeReason::NeedsRoom => env.blocking(move || shared.free_space_for_records()).await,
            WakeReason::Failed => {
                failure_reported = true;
                let logs: Vec<_> = shared.logs().values().cloned().collect();
                for log in &logs {
                    log.notify_failed();
                }
            }
            WakeReason::Checkpoint => {
                env.blocking(move || {
                    // Flushes notice a deleted or replaced directory, but topics without `headwater.flush` have none.
                    if shared.own_context().check_in_place().is_err() {
                        return;
                    }
                    // Write the spare file here and not at the start, so that short-lived brokers never write it.
                    if let Err(error) = shared.reserve.refill() {
                        tracing::warn!(%error, "cannot write the spare file, retrying later");
                    }
                    shared.checkpoint_logs();
                    log_failure("checkpoint", shared.update_checkpoints(true));
                })
                .await;
                checkpoint_at = env.now() + task.checkpoint_interval;
            }
            WakeReason::Retention => {
                let now = env.time_range();
                env.blocking(move || shared.apply_retention(now)).await;
                retention_at = env.now() + task.retention_interval;
            }
        }
    }
}

/// Compacts logs periodically. This is a separate task, because a pass over large logs takes long.
async fn compaction(
    shared: Weak<Shared>,
    env: Env,
    mut closing: watch::Receiver<bool>,
    mut interval: watch::Receiver<Duration>,
) {
    let mut last_check = env.now();
    loop {
        let next_check = last_check + *interval.borrow_and_update();
        tokio::select! {
            biased;
            _ = closing.wait_for(|closing| *closing) => return,
            Ok(()) = interval.changed() => continue,
            () = sleep_until(next_check) => {}
        }
        let Some(shared) = shared.upgrade() else { return };
        let now = env.time_range();
        env.blocking(move || shared.compact(now)).await;
        last_check = env.now();
    }
}

/// Removes the preallocated zeros of logs that are no longer busy. Sleeps while no log has any.
async fn trimming(shared: Weak<Shared>, mut closing: watch::Receiver<bool>, preallocated: Arc<Notify>) {
    loop {
        let due = async {
            preallocated.notified().await;
            sleep(TRIM_DELAY).await;
        };
        tokio::select! {
            biased;
            _ = closing.wait_for(|closing| *closing) => return,
            () = due => {}
        }
        let Some(shared) = shared.upgrade() else { return };
        let logs: Vec<_> = shared.logs().values().cloned().collect();
        let trim_all = move || {
            let mut has_zeros = false;
            for log in &logs {
                has_zeros |= log.trim_if_idle();
            }
            has_zeros
        };
        if shared.env.blocking(trim_all).await {
            preallocated.notify_one();
        }
    }
}

impl Shared {
    pub(super) fn checkpoint_logs(&self) {
        let logs: Vec<_> = self.logs().values().cloned().collect();
        for log in logs {
            log_failure("index checkpoint", log.checkpoint());
        }
    }

    /// Returns the number of freed bytes.
    pub(super) fn apply_retention(&self, now: TimeRange) -> u64 {
        let logs: Vec<_> = self.logs().values().cloned().collect();
        if self.reserve.measure_space().is_full() {
            for log in &logs {
                log_failure("roll", log.roll_to_free_space());
            }
        }
        let mut freed = 0;
        for log in &logs {
            freed += log_retention(log, log.apply_retention(now));
        }
        freed
    }

    /// Deletes expired records because the disk is almost full. If that is not enough, it also deletes the oldest ones
    /// that only wait for the clock to be confirmed: rejecting new records is the greater harm if the clock is right.
    fn free_space_for_records(&self) {
        let shortage = self.reserve.measure_shortage();
        let now = self.env.time_range();
        let mut freed = self.apply_retention(now);
        // Until the clock has been compared with others, the earliest time is not above 0.
        if freed < shortage && now.earliest_ms > 0 && now.earliest_ms < now.latest_ms {
            freed += self.delete_oldest(shortage - freed, self.env.wall_ms());
        }
        self.reserve.note_freed(freed);
    }

    /// Deletes the oldest segments that have expired at `now_ms`, until `bytes` are free. Returns the freed bytes.
    fn delete_oldest(&self, bytes: u64, now_ms: i64) -> u64 {
        let logs: Vec<_> = self.logs().values().cloned().collect();
        let mut expiring = Vec::new();
        for (index, log) in logs.iter().enumerate() {
            for segment in log.expiring(now_ms.into(), Limits::REGULAR) {
                expiring.push((index, segment));
            }
        }
        expiring.sort_by_key(|(_, segment)| segment.newest_ms);
        let mut ends = BTreeMap::new();
        let mut chosen_bytes = 0;
        for (index, segment) in expiring {
            if chosen_bytes >= bytes {
                break;
            }
            chosen_bytes += segment.bytes;
            ends.insert(index, segment.end);
        }
        let mut freed = 0;
        for (index, end) in ends {
            let log = &logs[index];
            let limits = Limits { end, ..Limits::REGULAR };
            freed += log_retention(log, log.apply_retention_within(now_ms.into(), limits));
        }
        if freed > 0 {
            tracing::warn!(
                bytes = freed,
                "deleted expired records before the clock was confirmed, because the disk is almost full"
            );
        }
        freed
    }
}

impl LogDir {
    /// Applies retention to a log that waits for groups, all of which have passed the records below `passed`. Blocking.
    pub fn release(&self, log: &Log, now: TimeRange, passed: i64) {
        log_retention(log, log.apply_retention_within(now, Limits { passed, ..Limits::REGULAR }));
    }
}

/// Logs the outcome of a retention check, and returns the number of freed bytes.
fn log_retention(log: &Log, outcome: Result<Retired, StorageError>) -> u64 {
    let Retired { segments, bytes } = outcome.unwrap_or_else(|error| {
        log_failure("retention", Err(error));
        Retired::default()
    });
    if segments > 0 {
        tracing::info!(partition = %log.identity().topic_partition(), segments, bytes, "segments deleted");
    }
    bytes
}

impl Shared {
    pub(super) fn compact(&self, now: TimeRange) {
        let logs: Vec<_> = self.logs().values().cloned().collect();
        self.reserve.set_compaction_bytes(logs.iter().map(|log| log.space_to_compact()).max().unwrap_or(0));
        for log in logs {
            match log.compact(now, self.options.compaction_keys_max) {
                Ok(compacted) if compacted.segments + compacted.merged > 0 => tracing::info!(
                    partition = %log.identity().topic_partition(), compacted.segments, compacted.merged, compacted.bytes,
                    "log compacted"
                ),
                other => log_failure("compaction", other.map(|_| ())),
            }
        }
    }
}

/// Logs an error of periodic work, which the next pass retries. An offline directory was already reported when it
/// failed.
fn log_failure(task: &str, outcome: Result<(), StorageError>) {
    match outcome {
        Ok(()) | Err(StorageError::Closed | StorageError::Offline(_)) => {}
        Err(error) => tracing::warn!(task, %error, "log maintenance failed, retrying later"),
    }
}
