//! Decides which partitions a fetcher may fetch while they are flushed.

use std::collections::BTreeSet;
use std::sync::Arc;

use headwater_controller::METADATA_LEVEL_FLUSH_REPORTS;

use super::flush_reports::FlushReports;
use super::session::Key;
use super::{Followed, ReplicationContext};
use crate::partition::{Flow, Partition};

/// Chooses the [`Flow`] for the partitions of one leader.
pub(super) struct Flows {
    context: Arc<ReplicationContext>,
    /// Whether the leader gets flush reports, as of the last [`Flows::refresh`].
    can_report: bool,
    /// Partitions whose flush took too long to wait for. They are left out until it ends, because each response with
    /// their records would delay the other partitions again.
    overdue: BTreeSet<Key>,
}

impl Flows {
    pub(super) fn new(context: Arc<ReplicationContext>) -> Self {
        Flows { context, can_report: false, overdue: BTreeSet::new() }
    }

    /// Returns how early a partition may be fetched.
    pub(super) fn allowed(&self, key: &Key, partition: &Partition) -> Flow {
        // A follower outside the ISR has caught up when it has flushed what the leader had at its previous fetch. If it
        // fetched during its flushes, it would always be behind.
        if self.can_report && self.context.cluster.is_in_sync(partition.id()) && !self.overdue.contains(key) {
            Flow::WhileFlushing
        } else {
            Flow::AfterFlush
        }
    }

    /// Leaves a partition out until it is flushed.
    pub(super) fn mark_overdue(&mut self, key: Key) {
        self.overdue.insert(key);
    }

    /// Prepares the next request. Forgets the overdue partitions that were flushed since, or are no longer followed.
    pub(super) fn refresh(&mut self, followed: &Followed, reports: &FlushReports) {
        self.can_report = self.context.cluster.controller.image().level() >= METADATA_LEVEL_FLUSH_REPORTS
            && !reports.has_failed_recently(self.context.env.now());
        let is_flushing = |partition: &Arc<Partition>| partition.waits_for_flush(Flow::AfterFlush);
        self.overdue.retain(|key| followed.get(key).is_some_and(is_flushing));
    }
}
