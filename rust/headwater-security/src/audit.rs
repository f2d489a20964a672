//! The limits of the audit log: every denial and failed login is either logged or counted.
//!
//! Each actor has its own allowance, so the noise of one cannot hide the entries of another. The counts are logged when
//! the interval ends or the server stops, and not with the next entry, which may never come.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, Hash, RandomState};
use std::time::Duration;

use headwater_env::sync::Mutex;
use tokio::sync::Notify;

/// The target of the audit log's lines. The general suppression of repeated warnings does not apply to it.
pub const AUDIT: &str = "headwater::audit";

const INTERVAL: Duration = Duration::from_secs(10);
/// How many different entries of one actor are logged in an interval.
const ENTRIES_MAX: usize = 100;
/// How many actors of each kind have their own allowance in an interval.
const ACTORS_MAX: usize = 1000;
/// The actor that stands for all further ones.
const OTHERS: &str = "others";

/// Whose allowance an entry uses.
#[derive(Clone, Copy)]
pub enum Actor<'a> {
    /// A principal that has logged in.
    Principal(&'a str),
    /// An existing user in whose name a login has failed.
    Login(&'a str),
    /// The address of a client that is not known otherwise.
    Address(&'a str),
}

/// The allowances of one server.
#[derive(Default)]
pub struct Audit {
    /// One map for each kind of [`Actor`], so that unknown clients cannot use up the places of principals.
    actors: Mutex<[BTreeMap<String, Usage>; 3]>,
    hasher: RandomState,
    has_entries: Notify,
}

#[derive(Default)]
struct Usage {
    logged: BTreeSet<u64>,
    repeated: u64,
    dropped: u64,
}

impl Audit {
    /// Returns whether the caller must log an entry with the target [`AUDIT`]. If not, it is counted.
    pub fn admits(&self, actor: Actor<'_>, entry: impl Hash) -> bool {
        self.admits_hash(actor, self.hasher.hash_one(entry))
    }

    fn admits_hash(&self, actor: Actor<'_>, entry: u64) -> bool {
        let [principals, logins, addresses] = &mut *self.actors.lock();
        let (actors, name) = match actor {
            Actor::Principal(name) => (principals, name),
            Actor::Login(name) => (logins, name),
            Actor::Address(name) => (addresses, name),
        };
        let name = if actors.len() < ACTORS_MAX || actors.contains_key(name) { name } else { OTHERS };
        let usage = actors.entry(name.to_owned()).or_default();
        if usage.logged.contains(&entry) {
            usage.repeated += 1;
        } else if usage.logged.len() >= ENTRIES_MAX {
            usage.dropped += 1;
        } else {
            self.has_entries.notify_one();
            usage.logged.insert(entry);
            return true;
        }
        false
    }

    /// Ends an interval after another, until the future is dropped. It has no timer while there are no entries.
    pub async fn run(&self) {
        loop {
            self.has_entries.notified().await;
            tokio::time::sleep(INTERVAL).await;
            self.end_interval();
        }
    }

    /// Logs the counts, and renews the allowances. Call it when the server has stopped.
    pub fn end_interval(&self) {
        let actors = std::mem::take(&mut *self.actors.lock());
        for (actor, Usage { repeated, dropped, .. }) in actors.into_iter().flatten() {
            if repeated + dropped > 0 {
                tracing::warn!(target: AUDIT, actor, repeated, dropped, "audit entries left out");
            }
        }
    }
}
