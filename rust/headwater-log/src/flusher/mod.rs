//! The task that makes appended records durable. There is one per data directory; it sleeps while nothing is appended.
//!
//! ```text
//!   append ──► mark ──► dirty logs ──► rounds: the new bytes of all of them go to the journal ──► waiters notified
//!                          ▲             │      └── one fsync per round
//!                          │             └──► parallel syncs of files, if the journal does not help
//!                          └── appended meanwhile
//! ```
//!
//! Rounds never overlap. Records appended during a round are covered by the next one, which all their waiters share. On
//! a slow disk, a round first waits for the writers that are about to arrive ([`gathering`]).

mod gathering;
mod times;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use headwater_env::Env;
use headwater_env::sync::{Mutex, MutexGuard};
use headwater_env::time::sleep_until_some;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::gathering::Gathering;
use self::times::FlushTimes;
use crate::context::Counters;
use crate::error::StorageError;
use crate::journal::{Journal, JournalWrite};
use crate::log::{FlushPlan, Inner, Log, Moved, Tail};
use crate::pacing::{Pacer, completed_pieces};

/// Maximum number of jobs on the blocking pool: files of a directory are synced in parallel. Syncing 16 files took
/// 4.7 ms one by one and 1.7 ms eight at a time.
const JOBS_MAX: usize = 10;
/// A round stops adding logs once it has this many bytes.
const ROUND_BYTES_MAX: u64 = 4 << 20;
/// A log with more new bytes syncs its own file, because writing them to the journal, too, would take longer.
const JOURNALED_BYTES_MAX: u64 = 256 << 10;
/// How long to wait before retrying a flush that failed, for example because the disk was full.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The state of a log in the flusher. It keeps a log from being queued twice.
///
/// ```text
///   Idle ── append ──► Queued ── start ──► Flushing ── end ──► Idle
///                        ▲                    │ append
///                        └────── end ─── FlushingAndDirty
/// ```
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FlushState {
    #[default]
    Idle,
    Queued,
    Flushing,
    /// The running flush may lack the newest records.
    FlushingAndDirty,
}

impl FlushState {
    /// Notes an append. Returns whether the log must be queued.
    fn mark_dirty(&mut self) -> bool {
        let was_idle = *self == FlushState::Idle;
        *self = match self {
            FlushState::Idle | FlushState::Queued => FlushState::Queued,
            FlushState::Flushing | FlushState::FlushingAndDirty => FlushState::FlushingAndDirty,
        };
        was_idle
    }

    /// Notes the start of a flush. A log starts again if a round passes it on to sync its files, or after an error.
    fn flush_started(&mut self) {
        debug_assert_ne!(*self, FlushState::Idle, "a log is flushed without being queued");
        *self = FlushState::Flushing;
    }

    /// Notes the end of a flush. Returns whether the log must be queued again.
    fn flush_ended(&mut self) -> bool {
        debug_assert!(matches!(self, FlushState::Flushing | FlushState::FlushingAndDirty), "{self:?}");
        let is_dirty = *self == FlushState::FlushingAndDirty;
        *self = if is_dirty { FlushState::Queued } else { FlushState::Idle };
        is_dirty
    }
}

/// The logs to flush, and how.
pub(crate) struct Flusher {
    queue: Mutex<Queue>,
    /// Logs to queue at a later time, because of `flush.ms`.
    scheduled: Mutex<BTreeMap<Instant, Vec<Weak<Inner>>>>,
    wake: Notify,
    stopping: AtomicBool,
    pub(crate) pacer: Arc<Pacer>,
    pub(crate) gathering: Gathering,
    times: Mutex<FlushTimes>,
    journal: Arc<Journal>,
    counters: Arc<Counters>,
}

#[derive(Default)]
struct Queue {
    /// Logs with new records.
    dirty: Vec<Log>,
    /// Whether a job is running that takes all dirty logs, so that the task need not be woken.
    is_writing: bool,
    /// Logs whose files must be synced to make their records durable.
    files: VecDeque<Log>,
    /// Logs whose records are durable, but only in the journal, which needs the space.
    journaled: Vec<Log>,
    /// Logs that have a complete piece to write back, by the id of its segment.
    unwritten: BTreeMap<u64, Log>,
    /// Whether a job is writing pieces back.
    is_writing_back: bool,
}

/// Work for the blocking pool.
enum Job {
    /// Runs flush rounds until no log is dirty.
    Rounds,
    SyncOne(Log),
    SyncJournaled(Vec<Log>),
    WriteBack(BTreeMap<u64, Log>),
}

/// The logs of one round, by how they are flushed.
#[derive(Default)]
struct Round<'a> {
    /// What goes to the journal.
    tails: Vec<Tail>,
    /// The flush locks of the logs in `tails`.
    guards: Vec<MutexGuard<'a, ()>>,
    /// The size of `tails`.
    bytes: u64,
    /// Logs that sync their own files.
    files: Vec<Log>,
    /// Logs that need no flush.
    ended: Vec<Log>,
}

/// How a job ended. Only syncs that make records durable have a result.
type Ended = Option<(Log, Result<i64, StorageError>)>;

impl Flusher {
    pub(crate) fn new(journal: Arc<Journal>, pacer: Pacer, counters: Arc<Counters>) -> Flusher {
        Flusher {
            queue: Mutex::default(),
            pacer: Arc::new(pacer),
            gathering: Gathering::default(),
            times: Mutex::default(),
            scheduled: Mutex::default(),
            wake: Notify::new(),
            stopping: AtomicBool::new(false),
            journal,
            counters,
        }
    }

    /// Returns how long a flush takes at the current load.
    pub(crate) fn flush_time(&self) -> Duration {
        self.times.lock().flush_time()
    }

    /// Queues the log for a flush.
    pub(crate) fn mark(&self, log: &Log) {
        let was_idle = log.0.queue_state().mark_dirty();
        if was_idle {
            self.push_dirty(log.clone());
        }
    }

    /// Queues the log for a flush at a later time.
    pub(crate) fn mark_at(&self, log: &Log, at: Instant) {
        self.scheduled.lock().entry(at).or_default().push(Arc::downgrade(&log.0));
        self.wake.notify_one();
    }

    /// Queues the logs whose time has come, and returns the next such time.
    fn mark_scheduled(&self, env: &Env) -> Option<Instant> {
        let mut scheduled = self.scheduled.lock();
        while let Some(first) = scheduled.first_entry() {
            if *first.key() > env.now() {
                return Some(*first.key());
            }
            for log in first.remove().iter().filter_map(Weak::upgrade) {
                self.mark(&Log(log));
            }
        }
        None
    }

    fn push_dirty(&self, log: Log) {
        let mut queue = self.queue();
        queue.dirty.push(log);
        if !queue.is_writing {
            self.wake.notify_one();
        }
    }

    /// Makes [`Flusher::run`] return as soon as the running jobs are done.
    pub(crate) fn stop(&self) {
        self.pacer.stop();
        self.stopping.store(true, Ordering::Release);
        self.wake.notify_one();
    }

    fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    /// Runs the flush task.
    pub(crate) async fn run(self: Arc<Self>, env: Env) {
        let mut running = FuturesUnordered::new();
        let mut to_retry: Vec<Log> = Vec::new();
        // Keep the deadline across iterations, or frequent appends to other logs would postpone the retry forever.
        let mut retry_at = env.now();
        loop {
            if self.is_stopping() && running.is_empty() {
                *self.queue() = Queue::default();
                return;
            }
            let next_scheduled = self.mark_scheduled(&env);
            for job in self.take_jobs(JOBS_MAX - running.len()) {
                let this = Arc::clone(&self);
                let own_env = env.clone();
                let queued_at = env.now();
                running.push(env.blocking(move || this.work(&own_env, job, queued_at)));
            }
            tokio::select! {
                biased;
                Some(ended) = running.next(), if !running.is_empty() => match ended {
                    // A closed log needs nothing; an offline directory was reported when it failed.
                    Some((log, Ok(_) | Err(StorageError::Closed | StorageError::Offline(_)))) => self.flush_ended(log),
                    Some((log, Err(error))) => {
                        tracing::warn!(%error, "flush failed, retrying");
                        if to_retry.is_empty() {
                            retry_at = env.now() + RETRY_INTERVAL;
                        }
                        to_retry.push(log);
                    }
                    None => {}
                },
                () = self.wake.notified() => {}
                () = sleep_until_some(next_scheduled) => {}
                () = tokio::time::sleep_until(retry_at), if !to_retry.is_empty() => {
                    self.queue().files.extend(to_retry.drain(..));
                }
            }
        }
    }

    fn take_jobs(&self, count_max: usize) -> Vec<Job> {
        if self.is_stopping() {
            return Vec::new();
        }
        let mut guard = self.queue();
        let queue = &mut *guard;
        let mut jobs = Vec::new();
        if !queue.dirty.is_empty() && !queue.is_writing && count_max > 0 {
            queue.is_writing = true;
            jobs.push(Job::Rounds);
        }
        if !queue.journaled.is_empty() && jobs.len() < count_max {
            jobs.push(Job::SyncJournaled(std::mem::take(&mut queue.journaled)));
        }
        let count = queue.files.len().min(count_max - jobs.len());
        jobs.extend(queue.files.drain(..count).map(Job::SyncOne));
        if !queue.unwritten.is_empty() && !queue.is_writing_back && jobs.len() < count_max {
            queue.is_writing_back = true;
            jobs.push(Job::WriteBack(std::mem::take(&mut queue.unwritten)));
        }
        jobs
    }

    /// Runs a job. The time since `queued_at` counts towards the duration of its first flush, because writers wait for
    /// that time too. A simulated disk adds all of its delay there.
    fn work(&self, env: &Env, job: Job, queued_at: Instant) -> Ended {
        let started = env.now();
        match job {
            Job::Rounds => self.write_rounds(env, started - queued_at),
            Job::SyncOne(log) => {
                log.0.queue_state().flush_started();
                let outcome = log.flush_as_configured();
                self.counters.latencies.record(env.now() - started);
                if log.config().flush {
                    self.times.lock().add_file_sync(env.now() - queued_at);
                }
                return Some((log, outcome));
            }
            Job::WriteBack(logs) => {
                // A closed log needs nothing; an offline directory was reported when it failed.
                for log in logs.into_values() {
                    log.write_back().ok();
                }
                self.queue().is_writing_back = false;
            }
            Job::SyncJournaled(logs) => {
                for log in logs {
                    if self.is_stopping() {
                        break;
                    }
                    if let Err(error @ StorageError::Temporary { .. }) = log.sync_files() {
                        // The periodic checkpoint repeats this. Until then, flushes may bypass the journal.
                        tracing::warn!(%error, "failed to sync journaled records");
                    }
                }
            }
        }
        None
    }

    /// Notes the end of a flush, and queues the log again if it has newer records.
    fn flush_ended(&self, log: Log) {
        let is_dirty = log.0.queue_state().flush_ended();
        if is_dirty {
            self.push_dirty(log);
        }
    }

    /// Flushes dirty logs until there are none. `queue_time` is how long this job has waited for a thread.
    fn write_rounds(&self, env: &Env, mut queue_time: Duration) {
        while self.continues_writing() {
            let sync_time = self.times.lock().sync_time();
            self.gathering.wait(env, sync_time);
            let logs = std::mem::take(&mut self.queue().dirty);
            // Check that the directory still exists, because a flush to deleted files would succeed. If it does not, it
            // goes offline, and the round flushes nothing.
            if let Some(log) = logs.first() {
                log.0.context.check_in_place().ok();
            }
            Counters::add(&self.counters.rounds, 1);
            for log in &logs {
                log.0.queue_state().flush_started();
            }
            if logs.iter().any(|log| log.config().flush) {
                self.pacer.note_flush(env.now());
            }
            self.write_round(env, &logs, queue_time);
            queue_time = Duration::ZERO;
        }
    }

    /// Returns whether there is another round. If not, the next dirty log wakes the task.
    fn continues_writing(&self) -> bool {
        let mut queue = self.queue();
        queue.is_writing = !queue.dirty.is_empty() && !self.is_stopping();
        queue.is_writing
    }

    /// Writes the new bytes of these logs to the journal. Logs that need more than that are queued to sync their files.
    fn write_round(&self, env: &Env, logs: &[Log], queue_time: Duration) {
        let Round { tails, guards, bytes, mut files, mut ended } = self.plan_round(logs);
        let (is_durable, to_sync) = match self.write_to_journal(env, &tails, bytes, queue_time) {
            Ok(JournalWrite::Durable { to_sync }) => (true, to_sync),
            // The logs sync their files instead, which reports the error if it persists.
            Ok(JournalWrite::Busy) | Err(_) => (false, Vec::new()),
        };
        if is_durable {
            for tail in &tails {
                tail.finish();
            }
        }
        drop(guards);
        for tail in tails {
            if is_durable {
                tail.log.0.notify(Moved::Flushed);
                if !completed_pieces(&tail.range).is_empty() {
                    self.queue().unwritten.insert(tail.segment.id(), tail.log.clone());
                    self.wake.notify_one();
                }
                ended.push(tail.log);
            } else {
                files.push(tail.log);
            }
        }
        if !files.is_empty() || !to_sync.is_empty() {
            let mut queue = self.queue();
            queue.files.extend(files);
            queue.journaled.extend(to_sync);
            self.wake.notify_one();
        }
        for log in ended {
            self.flush_ended(log);
        }
    }

    /// Writes `tails`, which have this many `bytes`, to the journal, and records how long that has taken.
    fn write_to_journal(
        &self,
        env: &Env,
        tails: &[Tail],
        bytes: u64,
        queue_time: Duration,
    ) -> Result<JournalWrite, StorageError> {
        if tails.is_empty() {
            return Ok(JournalWrite::Durable { to_sync: Vec::new() });
        }
        let started = env.now();
        let outcome = self.journal.write(tails)?;
        if let JournalWrite::Durable { .. } = outcome {
            let duration = env.now() - started;
            self.counters.latencies.record(duration);
            self.times.lock().add_journal_write(bytes, queue_time + duration);
            let batches = tails.iter().map(|tail| tail.batches).sum();
            self.gathering.note_flushed(batches, env.now());
        }
        Ok(outcome)
    }

    /// Decides how each log is flushed.
    fn plan_round<'a>(&self, logs: &'a [Log]) -> Round<'a> {
        // Bytes in the journal are written twice, but the logs of a round then share one sync. So with several logs, a
        // slower sync justifies longer tails.
        let tail_bytes_max = match logs {
            [_] => JOURNALED_BYTES_MAX,
            _ => self.times.lock().bytes_per_sync().clamp(JOURNALED_BYTES_MAX, ROUND_BYTES_MAX),
        };
        let mut round = Round::default();
        for log in logs {
            // If the lock is taken, the log is being truncated, checkpointed or closed. Other logs do not wait for it.
            let Some(guard) = log.try_lock_flushing() else {
                round.files.push(log.clone());
                continue;
            };
            match log.flush_plan(tail_bytes_max) {
                Ok(FlushPlan::Tail(tail)) if round.bytes < ROUND_BYTES_MAX => {
                    round.bytes += tail.range.end - tail.range.start;
                    round.tails.push(tail);
                    round.guards.push(guard);
                }
                Ok(FlushPlan::Tail(_) | FlushPlan::Files) => round.files.push(log.clone()),
                // A closed log needs nothing; an offline directory was reported when it failed.
                Ok(FlushPlan::Nothing) | Err(_) => round.ended.push(log.clone()),
            }
        }
        round
    }
}
