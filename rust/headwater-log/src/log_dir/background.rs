//! The background work of a data directory: flushing, checkpoints, retention, compaction, and trimming preallocated
//! zeros.
//!
//! The number of permanent tasks does not depend on the number of logs. They hold weak references, so that dropping the
//! directory ends them. Simulated crashes rely on this.

use std::sync::{Arc, Weak};
use std::time::Duration;

use headwater_env::{Env, TimeRange};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, sleep_until};

use super::{Shared, scrubbing};
use crate::error::StorageError;
use crate::log::TRIM_DELAY;
use crate::reserve::Reserve;

/// The longest time between two retention checks while the disk is full.
const FULL_RETENTION_INTERVAL: Duration = Duration::from_secs(5);

/// Starts the tasks.
pub(super) fn start(shared: &Arc<Shared>) {
    let flusher = Arc::clone(&shared.flusher);
    let flushing = shared.env.spawn("log-flusher", flusher.run(shared.env.clone()));
    let housekeeping = shared.env.spawn("log-housekeeping", housekeeping(Housekeeping::of(shared)));
    let compacting = shared.options.compaction_check_interval.map(|_| {
        let (closing, interval) = (shared.closing.subscribe(), shared.compaction_interval.subscribe());
        shared.env.spawn(
            "log-compaction",
            compaction(Arc::downgrade(shared), shared.env.clone(), closing, interval),
        )
    });
    let trimming =
        trimming(Arc::downgrade(shared), shared.closing.subscribe(), Arc::clone(&shared.preallocated));
    let trimming = shared.env.spawn("log-trimming", trimming);
    let rate = shared.options.scrub_bytes_per_second;
    let scrubbing = (rate > 0).then(|| {
        let task =
            scrubbing::run(Arc::downgrade(shared), shared.env.clone(), shared.closing.subscribe(), rate);
        shared.env.spawn("log-scrubbing", task)
    });
    let tasks = [flushing, housekeeping, trimming].into_iter().chain(compacting).chain(scrubbing);
    shared.tasks.lock().extend(tasks);
}

/// Why the housekeeping woke up.
enum WakeReason {
    Checkpoint,
    Retention,
    Full,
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
            checkpoint_interval: shared.options.checkpoint_interval,
            retention_interval: shared.options.retention_check_interval,
        }
    }
}

async fn housekeeping(mut task: Housekeeping) {
    let env = task.env;
    let mut failure_reported = false;
    let (mut checkpoint_at, mut retention_at) =
        (env.now() + task.checkpoint_interval, env.now() + task.retention_interval);
    loop {
        let woken = tokio::select! {
            biased;
            _ = task.closing.wait_for(|closing| *closing) => WakeReason::Stop,
            Ok(_) = task.failed.wait_for(|failed| *failed), if !failure_reported => WakeReason::Failed,
            () = sleep_until(checkpoint_at) => WakeReason::Checkpoint,
            () = sleep_until(retention_at) => WakeReason::Retention,
            () = task.reserve.found_full.notified() => WakeReason::Full,
        };
        let Some(shared) = task.shared.upgrade() else { return };
        match woken {
            WakeReason::Stop => return,
            WakeReason::Full => retention_at = retention_at.min(env.now() + FULL_RETENTION_INTERVAL),
            WakeReason::Failed => {
                failure_reported = true;
                let logs: Vec<_> = shared.logs().values().cloned().collect();
                logs.iter().for_each(|log| log.notify_failed());
            }
            WakeReason::Checkpoint => {
                env.blocking(move || {
                    // Not at the start, so that short-lived brokers never write the spare file.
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
        let untrimmed = shared.env.blocking(move || logs.iter().filter(|log| log.trim_if_idle()).count());
        if untrimmed.await > 0 {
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

    pub(super) fn apply_retention(&self, now: TimeRange) {
        let logs: Vec<_> = self.logs().values().cloned().collect();
        if self.reserve.measure_space().is_full() {
            logs.iter().for_each(|log| log_failure("roll", log.roll_to_free_space()));
        }
        for log in logs {
            match log.apply_retention(now) {
                Ok(retired) if retired.segments > 0 => tracing::info!(
                    partition = %log.identity().topic_partition(), retired.segments, retired.bytes, "segments deleted"
                ),
                other => log_failure("retention", other.map(|_| ())),
            }
        }
    }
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
