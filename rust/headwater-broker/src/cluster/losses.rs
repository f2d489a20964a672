//! Decisions that can discard acknowledged records. Each is logged, counted, and shown by `headwater doctor` for a day.
//!
//! They are not [problems](super::problems): nothing is left to repair, so the cluster stays healthy. They are only kept
//! in memory, and the log is their lasting record.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headwater_env::Env;
use headwater_env::sync::Mutex;
use tokio::time::Instant;

/// The log target of these decisions. Its lines must never be suppressed as repeats.
pub const DATA_LOSS: &str = "headwater::data_loss";
/// How long a decision is remembered.
const REMEMBERED: Duration = Duration::from_secs(24 * 60 * 60);
/// How many partitions are remembered for one description.
const PARTITIONS_MAX: usize = 100_000;
/// How many partitions one line of the log names.
const PARTITIONS_PER_LINE: usize = 100;
/// How many partitions a summary names.
const NAMED_MAX: usize = 5;

/// Why acknowledged records may be gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    /// A replica leads that was not known to have all committed records.
    UncleanElection,
    /// A follower deletes committed records that its leader lacks.
    Truncation,
    /// The node with the only complete copy has started with `headwater.accept.data.loss`.
    Accepted,
    /// The only complete copy continues without its damaged end.
    DamagedLog,
    /// The metadata quorum was recovered from one node.
    QuorumRecovery,
}

impl Cause {
    pub(crate) const ALL: [Cause; 5] = [
        Cause::UncleanElection,
        Cause::Truncation,
        Cause::Accepted,
        Cause::DamagedLog,
        Cause::QuorumRecovery,
    ];

    /// Returns its name in the log and the metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Cause::UncleanElection => "unclean_election",
            Cause::Truncation => "truncation",
            Cause::Accepted => "accepted",
            Cause::DamagedLog => "damaged_log",
            Cause::QuorumRecovery => "quorum_recovery",
        }
    }
}

/// The decisions that one node knows.
pub(crate) struct Losses {
    env: Env,
    /// The number of partitions that the decisions of this node have affected.
    counts: Mutex<BTreeMap<Cause, usize>>,
    /// By description. Descriptions only differ in node ids, which limits their number.
    recent: Mutex<BTreeMap<String, Affected>>,
}

struct Affected {
    partitions: BTreeSet<String>,
    last_at: Instant,
}

/// The decisions of the last day that have the same description.
pub(crate) struct RecentLoss {
    /// What was decided, and for which partitions.
    pub(crate) description: String,
    /// The time since the last of them.
    pub(crate) age: Duration,
}

impl Losses {
    pub(crate) fn new(env: Env) -> Losses {
        Losses { env, counts: Mutex::default(), recent: Mutex::default() }
    }

    /// Records a decision of this node. `description` says what was decided, without partitions or offsets.
    pub(crate) fn report(&self, cause: Cause, description: String, partitions: &[String]) {
        self.add_to_count(cause, partitions.len());
        self.witness(cause, description, partitions);
    }

    /// Counts the partitions of a decision. Only the node that has made it does so, so that sums over all nodes are right.
    pub(crate) fn add_to_count(&self, cause: Cause, partitions: usize) {
        *self.counts.lock().entry(cause).or_default() += partitions;
    }

    /// Logs and remembers a decision of any node, without counting it.
    pub(crate) fn witness(&self, cause: Cause, description: String, partitions: &[String]) {
        if partitions.is_empty() {
            return;
        }
        for names in partitions.chunks(PARTITIONS_PER_LINE) {
            tracing::warn!(
                target: DATA_LOSS,
                cause = %cause.name(),
                partitions = %names.join(","),
                "acknowledged records may be lost: {description}"
            );
        }
        let now = self.env.now();
        let mut recent = self.recent.lock();
        recent.retain(|_, affected| now - affected.last_at < REMEMBERED);
        let affected =
            recent.entry(description).or_insert(Affected { partitions: BTreeSet::new(), last_at: now });
        let room = PARTITIONS_MAX - affected.partitions.len();
        affected.partitions.extend(partitions.iter().take(room).cloned());
        affected.last_at = now;
    }

    /// Returns how many partitions the decisions of this node have affected since its start.
    pub(crate) fn count(&self, cause: Cause) -> usize {
        self.counts.lock().get(&cause).copied().unwrap_or(0)
    }

    /// Returns the decisions of the last day.
    pub(crate) fn recent(&self) -> Vec<RecentLoss> {
        let recent = self.recent.lock();
        let now = self.env.now();
        let losses = recent.iter().map(|(description, affected)| RecentLoss {
            description: format!("{description} ({})", summary(affected.partitions.iter())),
            age: now - affected.last_at,
        });
        losses.filter(|loss| loss.age < REMEMBERED).collect()
    }
}

/// Names the first partitions, and counts the others.
pub(super) fn summary<'a>(partitions: impl ExactSizeIterator<Item = &'a String>) -> String {
    let others = partitions.len().saturating_sub(NAMED_MAX);
    let named = Vec::from_iter(partitions.take(NAMED_MAX).map(String::as_str)).join(", ");
    if others == 0 { named } else { format!("{named} and {others} more") }
}
