//! Connects running work with its caller: progress, warnings, outages, and requests to catch up or to stop.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use headwater_env::Env;
use headwater_env::sync::Mutex;
use headwater_error::{Explain, Explanation};
use serde::Serialize;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};

/// How long a job that does not follow its source retries an outage.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
/// Shorter outages, such as a change of leader, are not reported.
const SILENT_OUTAGE_MAX: Duration = Duration::from_secs(2);
const WARNINGS_MAX: usize = 10_000;

/// The progress of a job. Counts are those of the current run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Progress {
    /// `starting`, `running`, `retrying`, `degraded` if partitions have stopped, or `promoting`.
    pub state: &'static str,
    /// Copied records, including aborted ones but no transaction markers.
    pub records: u64,
    /// Copied bytes, as they are stored.
    pub bytes: u64,
    /// Offsets that remain to be copied.
    pub lag: Option<u64>,
    /// The error that is being retried.
    pub blocked_by: Option<Explanation>,
    /// The reason for each partition that has stopped.
    pub stopped: Vec<Explanation>,
    /// What a backup holds, once it has opened its store.
    #[serde(skip)]
    pub backup: Option<BackupStatus>,
}

/// A backup at its last manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupStatus {
    /// When the last recovery point was taken, in ms since 1970.
    pub recovery_point_ms: Option<i64>,
    /// The size of all topics.
    pub size_bytes: u64,
}

/// A handle to one run of a copy, a backup or a restore. Cheap to clone.
#[derive(Clone)]
pub struct Job(Arc<Shared>);

struct Shared {
    env: Env,
    follows: bool,
    stopping: CancellationToken,
    woken: Notify,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    progress: Progress,
    warnings: BTreeSet<Explanation>,
    unread: Vec<Explanation>,
    /// The start and the last error of each outage, by the activity that it blocks.
    outages: BTreeMap<String, (Instant, Explanation)>,
    /// Numbers of requests to catch up; `reached <= requested`.
    requested: u64,
    reached: u64,
}

impl Job {
    /// The goal with which every job starts: to catch up for the first time.
    pub const FIRST_GOAL: u64 = 1;

    /// Creates a handle. A job that `follows` runs until it is stopped, and retries outages without a limit.
    pub fn new(env: &Env, follows: bool) -> Self {
        let progress = Progress { state: "starting", ..Progress::default() };
        Self(Arc::new(Shared {
            env: env.clone(),
            follows,
            stopping: CancellationToken::new(),
            woken: Notify::new(),
            state: Mutex::new(State { progress, requested: Self::FIRST_GOAL, ..State::default() }),
        }))
    }

    /// Returns whether the job runs until it is stopped.
    pub fn follows(&self) -> bool {
        self.0.follows
    }

    /// Returns the current progress.
    pub fn progress(&self) -> Progress {
        let state = self.0.state.lock();
        let mut progress = state.progress.clone();
        let oldest =
            state.outages.values().min().filter(|(since, _)| self.env().now() - *since >= SILENT_OUTAGE_MAX);
        if let Some((_, error)) = oldest {
            progress.state = "retrying";
            progress.blocked_by = Some(error.clone());
        } else if !progress.stopped.is_empty() {
            progress.state = "degraded";
        }
        progress
    }

    /// Returns the warnings since the last call.
    pub fn take_warnings(&self) -> Vec<Explanation> {
        std::mem::take(&mut self.0.state.lock().unread)
    }

    /// Asks the work to end soon.
    pub fn stop(&self) {
        self.0.stopping.cancel();
    }

    /// Asks a following job to catch up with what its source has now. Returns the argument for `has_reached`.
    pub fn request_goal(&self) -> u64 {
        let mut state = self.0.state.lock();
        state.requested += 1;
        self.wake();
        state.requested
    }

    /// Returns whether the job has caught up in all partitions that have not stopped.
    pub fn has_reached(&self, goal: u64) -> bool {
        self.0.state.lock().reached >= goal
    }

    pub(crate) fn env(&self) -> &Env {
        &self.0.env
    }

    pub(crate) fn stopping(&self) -> &CancellationToken {
        &self.0.stopping
    }

    /// Returns the newest open request to catch up. Call this before looking up the ends of the source.
    pub(crate) fn open_goal(&self) -> Option<u64> {
        let state = self.0.state.lock();
        (state.requested > state.reached).then_some(state.requested)
    }

    pub(crate) fn reach(&self, goal: u64) {
        self.0.state.lock().reached = goal;
    }

    /// Sleeps, but wakes up for a new goal, `wake` and `stop`.
    pub(crate) async fn pause(&self, duration: Duration) {
        self.stopping().run_until_cancelled(tokio::time::timeout(duration, self.0.woken.notified())).await;
    }

    pub(crate) fn wake(&self) {
        self.0.woken.notify_one();
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut self.0.state.lock().progress);
    }

    /// Reports something that was left out or guessed, unless it was already reported.
    pub(crate) fn warn(&self, warning: impl Explain) {
        self.add_warning(warning.explain());
    }

    /// Calls `warn` for each warning.
    pub(crate) fn warn_all(&self, warnings: impl IntoIterator<Item = Explanation>) {
        for warning in warnings {
            self.add_warning(warning);
        }
    }

    fn add_warning(&self, text: Explanation) {
        let mut state = self.0.state.lock();
        if state.warnings.len() >= WARNINGS_MAX {
            state.warnings.clear();
        }
        if state.unread.len() < WARNINGS_MAX && state.warnings.insert(text.clone()) {
            state.unread.push(text);
        }
    }

    /// Records that `activity` has failed. Returns `Ok` if the caller should try again, and otherwise the error.
    pub(crate) fn blocked(&self, activity: &str, error: Error) -> Result<()> {
        if !error.is_temporary() {
            return Err(error);
        }
        let duration = self.retrying(activity, error.explain());
        if self.follows() || duration < OUTAGE_MAX { Ok(()) } else { Err(error) }
    }

    /// Records that `activity` has failed and will be tried again. Returns for how long it has been failing.
    pub(crate) fn retrying(&self, activity: &str, reason: Explanation) -> Duration {
        let now = self.env().now();
        let mut state = self.0.state.lock();
        let (since, text) = state.outages.entry(activity.to_owned()).or_insert((now, Explanation::default()));
        *text = reason;
        now - *since
    }

    /// Records that `activity` has succeeded, or is no longer needed.
    pub(crate) fn unblocked(&self, activity: &str) {
        self.0.state.lock().outages.remove(activity);
    }

    /// Calls `blocked` or `unblocked`. Returns `None` if the caller should try again.
    pub(crate) fn attempted<T>(&self, activity: &str, outcome: Result<T>) -> Result<Option<T>> {
        match outcome {
            Ok(value) => {
                self.unblocked(activity);
                Ok(Some(value))
            }
            Err(error) => {
                self.blocked(activity, error)?;
                Ok(None)
            }
        }
    }
}
