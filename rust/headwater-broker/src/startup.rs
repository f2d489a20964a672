//! What a starting node waits for. The log repeats it, and `headwater cluster status` shows it.

use std::convert::Infallible;
use std::time::Duration;

use headwater_env::Env;
use headwater_env::sync::Mutex;

/// How often the wait is checked. A start that is faster logs nothing.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How often an unchanged wait is logged again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);
/// After this time, a wait is logged as a warning. The nodes of a healthy cluster may start some seconds apart.
const WARN_AFTER: Duration = Duration::from_secs(30);

/// The progress of a start.
pub(crate) struct Startup {
    /// `None` once the node has started.
    wait: Mutex<Option<Wait>>,
}

struct Wait {
    goal: String,
    obstacle: Option<String>,
}

impl Startup {
    /// Begins a start with its first step; see [`wait_for`](Self::wait_for).
    pub(crate) fn new(goal: String) -> Self {
        Startup { wait: Mutex::new(Some(Wait { goal, obstacle: None })) }
    }

    /// Begins the next step. `goal` completes the sentence "waiting for …".
    pub(crate) fn wait_for(&self, goal: impl Into<String>) {
        *self.wait.lock() = Some(Wait { goal: goal.into(), obstacle: None });
    }

    /// Records why the current step cannot finish, if that is known.
    pub(crate) fn set_obstacle(&self, obstacle: Option<String>) {
        if let Some(wait) = self.wait.lock().as_mut() {
            wait.obstacle = obstacle;
        }
    }

    /// Records that the node has started.
    pub(crate) fn finish(&self) {
        *self.wait.lock() = None;
    }

    /// Returns the rest of the sentence "waiting for …"; `None` once the node has started.
    pub(crate) fn waiting_for(&self) -> Option<String> {
        self.wait.lock().as_ref().map(|Wait { goal, obstacle }| match obstacle {
            Some(obstacle) => format!("{goal}: {obstacle}"),
            None => goal.clone(),
        })
    }

    /// Logs the wait when it changes and at intervals, until the future is dropped.
    pub(crate) async fn log_waits(&self, env: &Env) -> Infallible {
        let began = env.now();
        let mut logged = None;
        let mut logged_at = began;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let current = self.waiting_for();
            let now = env.now();
            let is_due = current != logged || now - logged_at >= REPEAT_INTERVAL;
            if !is_due {
                continue;
            }
            let Some(wait) = &current else { continue };
            let waited_s = (now - began).as_secs();
            if now - began < WARN_AFTER {
                tracing::info!(waited_s, "waiting for {wait}");
            } else {
                tracing::warn!(waited_s, "waiting for {wait}");
            }
            logged = current;
            logged_at = now;
        }
    }
}
