//! The role of a follower: it keeps its log a prefix of the leader's log.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use headwater_log::{AppendError, EpochEnd, Progress, StorageError, Writer};
use headwater_protocol::messages::fetch::PartitionData;
use headwater_record::{BatchHeader, batches};

use super::role::{RoleKind, hold_role};
use super::{Partition, PendingPartitions};
use crate::config::is_internal;
use crate::peers::FlushedReplica;

/// How long a leader that resigned because its disk was full stays outside the ISR. Otherwise, if the disks of all
/// replicas were full, leadership would move with every rejected batch.
const FULL_PAUSE: Duration = Duration::from_secs(10);

/// A follower fetches no more records of a partition while this many bytes wait for a flush.
const UNFLUSHED_BYTES_MAX: u64 = 8 << 20;

/// When a follower fetches the next records of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flow {
    /// After it has flushed the last ones. That fetch tells the leader of the flush.
    AfterFlush,
    /// While it flushes the last ones, up to [`UNFLUSHED_BYTES_MAX`]. It reports the flush separately.
    WhileFlushing,
}

/// The position from which a follower fetches next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position {
    /// The epoch of the leader that is followed.
    pub(crate) epoch: i32,
    /// The next offset.
    pub(crate) offset: i64,
    /// Whether everything below is on stable storage.
    pub(crate) is_flushed: bool,
    /// Whether the log can take more records. It cannot while the disk is too full to flush the last ones.
    pub(crate) can_write: bool,
    /// The epoch of the last record, -1 if there is none. The leader uses it to detect diverging logs.
    pub(crate) last_epoch: i32,
    /// The high watermark, if consumers read from this replica.
    pub(crate) high_watermark: Option<i64>,
}

/// An error that prevents a fetch response from being applied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FollowError {
    /// The log or its leader has changed since the request.
    #[error("the fetch response is outdated")]
    Outdated,
    /// The log rejected the records.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// The log could not be truncated or restarted.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl FollowError {
    /// Returns whether the same records can be written once there is space on the disk.
    pub(crate) fn is_disk_full(&self) -> bool {
        let (FollowError::Append(AppendError::Storage(error)) | FollowError::Storage(error)) = self else {
            return false;
        };
        matches!(error, StorageError::Temporary { .. })
    }
}

impl Partition {
    /// Returns the position to fetch from, if this broker follows `leader` and does not wait for a flush.
    pub(crate) fn position(&self, leader: i32, flow: Flow) -> Option<Position> {
        let role = self.role.load();
        let is_followed =
            matches!(role.kind, RoleKind::Follower { leader: followed, .. } if followed == leader);
        if !is_followed
            || self.is_gone()
            || self.waits_for_flush(flow)
            || self.is_paused.load(Ordering::Acquire)
        {
            return None;
        }
        let progress = self.log.progress();
        Some(Position {
            epoch: role.epoch,
            offset: progress.log_end,
            is_flushed: progress.flushed >= progress.log_end,
            can_write: !self.log.is_waiting_for_space() && !self.was_full_recently(),
            last_epoch: self.log.leader_epoch().unwrap_or(-1),
            high_watermark: self.has_follower_reads.load(Ordering::SeqCst).then_some(progress.high_watermark),
        })
    }

    /// If records wait for a flush, marks this partition in `pending` after the next one, and returns `true`. Call this
    /// before reading what is flushed, so that no flush is missed.
    pub(crate) fn mark_next_flush(&self, pending: &Arc<PendingPartitions>) -> bool {
        let is_flushing = self.is_flushing();
        if is_flushing {
            self.flush_watchers.add(pending);
        }
        is_flushing
    }

    /// Returns how much of the log of `leader` this replica has flushed, if that is known.
    pub(crate) fn flushed_replica(&self, leader: i32) -> Option<FlushedReplica> {
        let role = self.role.load();
        let RoleKind::Follower { leader: followed, is_matched, .. } = &role.kind else { return None };
        if *followed != leader || !is_matched.load(Ordering::SeqCst) {
            return None;
        }
        let replica = FlushedReplica {
            topic_id: self.topic_id,
            partition: self.id.partition,
            leader_epoch: role.epoch,
            flushed: self.log.flushed(),
            last_epoch: self.log.leader_epoch()?,
        };
        // The offset only belongs to this epoch if the epoch is still current afterwards.
        let is_current = self.leader_epoch() == role.epoch && !self.is_gone();
        (is_current && !self.is_paused.load(Ordering::Acquire)).then_some(replica)
    }

    /// Notes whether the log is known to be a prefix of the leader's. The caller holds the role.
    fn set_matched(&self, matches: bool) {
        if let RoleKind::Follower { is_matched, .. } = &self.role.load().kind {
            is_matched.store(matches, Ordering::SeqCst);
        }
    }

    /// Stops or continues fetching from the leader.
    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::Release);
        self.notify_fetcher();
    }

    /// Returns whether this broker has recently resigned as the leader because its disk was full.
    fn was_full_recently(&self) -> bool {
        let full_at = *self.full_at.lock();
        full_at.is_some_and(|at| self.env.now() - at < FULL_PAUSE)
    }

    /// Applies the leader's response to a fetch at `position`. Blocking if
    /// [`restarts_for`](Self::restarts_for) its records, or their offsets jump very far.
    pub(crate) fn apply_fetched(&self, position: &Position, data: &PartitionData) -> Result<(), FollowError> {
        let _guard = hold_role(&self.role_lock);
        self.check(position)?;
        let records = data.records.as_deref().unwrap_or_default();
        if let Some(base_offset) = self.restarts_for(records) {
            self.log.restart_at(base_offset)?;
        }
        self.set_matched(true);
        if !records.is_empty() {
            let is_internal = is_internal(&self.id.topic)
                || batches(records).flatten().all(|batch| batch.header().is_control());
            let writer = if is_internal { Writer::Internal } else { Writer::Follower };
            self.log.claim_space(writer, records.len())?;
            self.log.append_as_follower(records)?;
        }
        self.log.inherit_forgotten(data.forgotten_offset);
        self.log.set_replicated_offset(data.replicated_offset);
        let high_watermark = self.log.set_high_watermark(data.high_watermark);
        self.waiters.reached(high_watermark);
        Ok(())
    }

    /// Returns whether this log may have records whose tombstones or markers the leader has removed, below `forgotten`.
    /// The leader waits for all replicas before it removes any, so this only happens to an outdated copy, such as a
    /// restored backup. A new replica is not affected: it has copied its records after the removal, as its own
    /// `forgotten` offset shows.
    pub(crate) fn has_missed_deletions(&self, forgotten: i64) -> bool {
        let Progress { log_start, log_end, .. } = self.log.progress();
        log_end < forgotten && log_start.max(self.log.forgotten()) < log_end
    }

    /// Returns the offset to which the log start should move, given that of the leader; `None` if it stays.
    pub(crate) fn next_log_start(&self, leader_log_start: i64) -> Option<i64> {
        let next = leader_log_start.min(self.log.high_watermark());
        (next > self.log.log_start()).then_some(next)
    }

    /// Returns the offset at which the log must restart before it can take these records. If the leader's log starts in
    /// the middle of a batch, an empty log restarts at the first offset of that batch.
    pub(crate) fn restarts_for(&self, records: &[u8]) -> Option<i64> {
        let Progress { log_start, log_end, .. } = self.log.progress();
        if log_start != log_end {
            return None;
        }
        let base_offset = BatchHeader::parse(records).ok()?.base_offset;
        (base_offset < log_end).then_some(base_offset)
    }

    /// Returns the offset up to which this log agrees with the leader's, given the `end` of an epoch in that log.
    pub(crate) fn common_end(&self, end: EpochEnd) -> i64 {
        end.end_offset.min(self.log.end_offset_for_epoch(end.epoch).end_offset).max(0)
    }

    /// Removes records that the leader does not have, given the `end` of an epoch in its log. Blocking.
    pub(crate) fn truncate(&self, position: &Position, end: EpochEnd) -> Result<(), FollowError> {
        let _guard = hold_role(&self.role_lock);
        self.check(position)?;
        self.set_matched(false);
        let target = self.common_end(end);
        let high_watermark = self.log.high_watermark();
        if target < high_watermark {
            tracing::warn!(partition = %self.id, target, high_watermark, "truncating committed records");
        }
        let log_end = self.log.truncate_to(target)?;
        tracing::info!(partition = %self.id, from = position.offset, to = log_end, "truncated to the leader's log");
        Ok(())
    }

    /// Restarts the log empty at the leader's log start, because the leader no longer has the next records. Blocking.
    pub(crate) fn restart(&self, position: &Position, log_start: i64) -> Result<(), FollowError> {
        let _guard = hold_role(&self.role_lock);
        self.check(position)?;
        self.set_matched(false);
        self.log.restart_at(log_start)?;
        tracing::info!(partition = %self.id, from = position.offset, to = log_start, "restarted at the leader's log start");
        Ok(())
    }

    /// Returns whether the next fetch of this partition has to wait for a flush.
    pub(crate) fn waits_for_flush(&self, flow: Flow) -> bool {
        if !self.is_flushing() {
            return false;
        }
        match flow {
            Flow::AfterFlush => true,
            Flow::WhileFlushing => self.log.unflushed_bytes() >= UNFLUSHED_BYTES_MAX,
        }
    }

    /// Returns whether records wait for a flush that will come soon. While the disk is full, that can take any time.
    fn is_flushing(&self) -> bool {
        let progress = self.log.progress();
        progress.flushed < progress.log_end
            && self.settings.load().log.flush
            && !self.log.is_waiting_for_space()
    }

    /// Notifies the fetcher that the log was flushed, if this broker follows a leader.
    pub(super) fn notify_fetcher(&self) {
        if let RoleKind::Follower { flushed, .. } = &self.role.load().kind {
            flushed.notify_one();
        }
    }

    fn check(&self, position: &Position) -> Result<(), FollowError> {
        let role = self.role.load();
        let is_current = role.epoch == position.epoch
            && matches!(role.kind, RoleKind::Follower { .. })
            && self.log.log_end() == position.offset;
        if is_current { Ok(()) } else { Err(FollowError::Outdated) }
    }
}
