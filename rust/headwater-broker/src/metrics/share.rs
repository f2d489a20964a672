//! The metrics of share groups, for the partitions that this broker leads.

use headwater_coordinator::share::Counts;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Names and descriptions, in the order of the fields of [`Counts`].
const OUTCOMES: [(&str, &str); 6] = [
    ("share_accepted_records", "Records that members of share groups accepted"),
    ("share_released_records", "Records that were released by members, or when their sessions closed"),
    ("share_rejected_records", "Records that members of share groups rejected"),
    ("share_expired_records", "Records whose locks expired"),
    ("share_exhausted_records", "Records that were archived at the delivery limit"),
    (
        "share_removed_records",
        "Offsets that retention or compaction removed before a share group finished them",
    ),
];

/// Clones share the same values.
#[derive(Clone, Default)]
pub(crate) struct ShareMetrics {
    pub(crate) sessions: Gauge,
    pub(crate) dead_letters: Counter,
    pub(crate) dead_letter_failures: Counter,
    outcomes: [Counter; 6],
}

impl ShareMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register("share_sessions", "Open share sessions", self.sessions.clone());
        registry.register(
            "share_dead_letters",
            "Dead letters written for share groups",
            self.dead_letters.clone(),
        );
        let failures = self.dead_letter_failures.clone();
        registry.register("share_dead_letter_failures", "Failed attempts to write dead letters", failures);
        for ((name, help), counter) in OUTCOMES.into_iter().zip(&self.outcomes) {
            registry.register(name, help, counter.clone());
        }
    }

    /// Adds what has happened to the records of a partition.
    pub(crate) fn count(&self, Counts { accepted, released, rejected, expired, exhausted, removed }: Counts) {
        for (counter, count) in
            self.outcomes.iter().zip([accepted, released, rejected, expired, exhausted, removed])
        {
            if count > 0 {
                counter.inc_by(count);
            }
        }
    }
}
