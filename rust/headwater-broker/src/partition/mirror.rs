//! What the leader of a mirror does with its log. The caller takes `epoch` from the same metadata as the mirror's
//! state. A transition that takes away a right to write raises the epoch, so a late call fails.

use std::sync::Arc;

use headwater_env::sync::Mutex;
use headwater_log::{CheckedCopy, CopyEnd, StorageError, Writer};
use headwater_mirror::{MirrorPartition, Report};

use super::role::{Role, RoleKind, hold_role};
use super::{Partition, WriteError};

/// The state that only the leader of a mirror uses.
#[derive(Default)]
pub(super) struct MirrorLeader {
    /// Held from comparing the log end until the append is complete.
    appending: Mutex<()>,
    /// The last report of a copier to this broker. Reports are too frequent for the metadata.
    report: Mutex<Option<Report>>,
}

impl Partition {
    /// Appends copied batches and returns true, if the log ends at `expected_end`. For `lost`, see
    /// [`Log::append_copy`](headwater_log::Log::append_copy). Blocking.
    pub(crate) fn append_copy(
        &self,
        epoch: i32,
        expected_end: i64,
        copy: &CheckedCopy,
        lost: bool,
    ) -> Result<bool, WriteError> {
        let _guards = (self.mirror.appending.lock(), hold_role(&self.role_lock));
        self.role.load().lead(epoch).ok_or(WriteError::NotLeader)?.check_in_sync()?;
        if self.log.log_end() != expected_end {
            return Ok(false);
        }
        if copy.size() > 0 {
            self.claim_space(Writer::Producer, copy.size())?;
        }
        self.log.append_copy(copy, lost).inspect_err(|error| self.note_failed_append(error))?;
        Ok(true)
    }

    /// Aborts open transactions and appends the barrier, unless the log has it already. The barrier is not below
    /// `point_end`, which groups may have as their offset. Blocking.
    pub(crate) fn end_copy(
        &self,
        epoch: i32,
        state: &MirrorPartition,
        point_end: i64,
    ) -> Result<CopyEnd, WriteError> {
        let _guards = (self.mirror.appending.lock(), hold_role(&self.role_lock));
        self.role.load().lead(epoch).ok_or(WriteError::NotLeader)?;
        let barrier_min = state.promotion.as_ref().map_or(point_end, |promotion| promotion.barrier);
        let ended = self.log.end_copy(state.promotion_epoch, epoch, barrier_min);
        Ok(ended.inspect_err(|error| self.note_failed_append(error))?)
    }

    /// Returns whether the log has lost its committed barrier, which takes an unclean election or a disk failure.
    pub(crate) fn lacks_barrier(&self, state: &MirrorPartition) -> bool {
        state.promotion.as_ref().is_some_and(|promotion| self.log.log_end() <= promotion.barrier)
    }

    /// Deletes the records from `offset` on and returns true, if the replica is in `epoch`. Blocking.
    ///
    /// The replica then has no role until the next epoch, because the log of a leader must never shrink.
    pub(crate) fn truncate_copy(&self, epoch: i32, offset: i64) -> Result<bool, StorageError> {
        let _guard = self.role_lock.write();
        let role = self.role.load_full();
        if role.epoch != epoch {
            return Ok(false);
        }
        role.end_term();
        self.role.store(Arc::new(Role { epoch, kind: RoleKind::Idle }));
        self.end_waits();
        if offset == 0 {
            self.log.restart_at(0)?;
        } else {
            self.log.truncate_to(offset.max(self.log.log_start()))?;
        }
        Ok(true)
    }

    /// Records what a copier has seen at the source.
    pub(crate) fn set_report(&self, report: Report) {
        *self.mirror.report.lock() = Some(report);
    }

    /// Returns the newer one of this broker's report and the stored one.
    pub(crate) fn report(&self, state: &MirrorPartition) -> Option<Report> {
        let own = *self.mirror.report.lock();
        state.report.into_iter().chain(own).max_by_key(|report| report.time_ms)
    }
}
