//! How long the members of the quorum wait for each other.

use std::sync::Arc;
use std::time::Duration;

use headwater_env::Env;
use headwater_env::sync::Mutex;
use tokio::time::Instant;

/// The heartbeat interval, and the election timeouts. A member votes for no other candidate until `ELECTION_MAX_MS`
/// after the leader's last heartbeat, so a new leader is elected 1.5 to 2 seconds after the old one failed. With
/// shorter times, a busy two-core machine has unnecessary elections.
pub(super) const HEARTBEAT_MS: u64 = 250;
pub(super) const ELECTION_MIN_MS: u64 = 500;
pub(super) const ELECTION_MAX_MS: u64 = 1000;

/// How long a member may take to answer a message for which it writes nothing. On a link that is slower than the
/// interval of heartbeats, each one follows the answer to the last.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_millis(ELECTION_MAX_MS);
/// How long a member may take to write a vote, entries or a snapshot chunk to its disk.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps a member from starting an election while the one in which it has voted may still succeed.
///
/// The winner needs two more syncs before it can act. On slow disks that takes longer than the election timeout, and
/// each election would cancel the one before. Clones share the pause.
#[derive(Clone)]
pub(super) struct ElectionPause {
    env: Env,
    until: Arc<Mutex<Instant>>,
}

impl ElectionPause {
    pub(super) fn new(env: &Env) -> Self {
        Self { env: env.clone(), until: Arc::new(Mutex::new(env.now())) }
    }

    /// Waits until a vote is saved, and then pauses elections for three times as long as that has taken.
    pub(super) async fn after<T>(&self, saving: impl Future<Output = T>) -> T {
        let started = self.env.now();
        let outcome = saving.await;
        let now = self.env.now();
        *self.until.lock() = now + 3 * (now - started).min(WRITE_TIMEOUT);
        outcome
    }

    pub(super) fn is_over(&self) -> bool {
        *self.until.lock() <= self.env.now()
    }
}
