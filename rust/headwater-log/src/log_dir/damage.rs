//! The damaged logs of a directory, and the steps of their repair; see [`crate::rebuild`].

use std::sync::atomic::Ordering;
use std::time::Duration;

use headwater_record::TopicPartition;
use tokio::time::Instant;

use super::{LogDir, Shared};
use crate::config::{LogConfig, LogIdentity, OpenHints};
use crate::error::{Damage, OpenError, StorageError};
use crate::log::Log;
use crate::rebuild::{LogFiles, SegmentRebuild};
use crate::types::RecoveryReport;

/// The rate at which reads check the CRCs of trusted data, which was checked before or written by this process. A
/// reader that retries because of a wrong CRC therefore soon reveals the damage, and a fast reader loses no measurable
/// time.
const RECHECKED_BYTES_PER_SECOND: u64 = 8 << 20;
/// Smaller reads count as this many bytes.
const RECHECK_COST_BYTES_MIN: u64 = 32 << 10;

/// The bytes that were checked again in the current second.
pub(super) struct Rechecks {
    pub(super) since: Instant,
    pub(super) bytes: u64,
}

impl Shared {
    /// Returns whether a read of `bytes` should check them again.
    pub(crate) fn may_recheck(&self, bytes: u64) -> bool {
        let now = self.env.now();
        let mut rechecks = self.rechecks.lock();
        if now >= rechecks.since + Duration::from_secs(1) {
            *rechecks = Rechecks { since: now, bytes: 0 };
        }
        let has_room = rechecks.bytes < RECHECKED_BYTES_PER_SECOND;
        rechecks.bytes += bytes.max(RECHECK_COST_BYTES_MIN);
        has_room
    }

    /// Records that a log could not be opened.
    pub(super) fn note_failure(&self, partition: TopicPartition, error: &OpenError) {
        let damage = match error {
            OpenError::Storage(error) => error.as_damage(),
            _ => None,
        };
        self.unopened.lock().insert(partition, damage);
        self.damage_found.notify_one();
    }
}

impl LogDir {
    /// Declares, before [`LogDir::load`], that the machine has not restarted since the last process ended. An invalid
    /// tail is then probably damage, and makes a log [incomplete](RecoveryReport::is_incomplete).
    pub fn assume_page_cache_survived(&self) {
        self.0.page_cache_survived.store(true, Ordering::Relaxed);
    }

    /// Waits until damage is found. Only one task may wait.
    pub async fn damage_found(&self) {
        self.0.damage_found.notified().await;
    }

    /// Returns the partitions with known damage, whether their logs are open or not.
    pub fn damaged(&self) -> Vec<TopicPartition> {
        let mut partitions: Vec<_> = self.0.unopened.lock().keys().cloned().collect();
        partitions.extend(self.0.logs().keys().cloned());
        partitions.retain(|partition| !self.damage(partition).is_empty());
        partitions
    }

    /// Returns the known damage of a partition.
    pub fn damage(&self, partition: &TopicPartition) -> Vec<Damage> {
        match self.log(partition) {
            Some(log) => log.damage(),
            None => self.0.unopened.lock().get(partition).into_iter().flatten().cloned().collect(),
        }
    }

    /// Returns whether the log of a partition is or was compacted.
    pub fn is_compacted(&self, partition: &TopicPartition) -> bool {
        match self.log(partition) {
            Some(log) => log.cleaned() > 0 || log.config().cleanup_policy.compact,
            None => self.0.checkpoints().carried.get(partition).is_some_and(|hints| hints.cleaned > 0),
        }
    }

    /// Returns the files of a log that is open or damaged. Blocking.
    ///
    /// # Errors
    /// [`StorageError::Closed`] if there is no such log.
    pub fn files(&self, partition: &TopicPartition) -> Result<LogFiles, StorageError> {
        if let Some(log) = self.log(partition) {
            return Ok(LogFiles::of_open(&log));
        }
        let hints = {
            let checkpoints = self.0.checkpoints();
            let is_damaged = matches!(self.0.unopened.lock().get(partition), Some(Some(_)));
            if !is_damaged {
                return Err(StorageError::Closed);
            }
            checkpoints.carried.get(partition).copied().unwrap_or_default()
        };
        LogFiles::of_closed(self.0.own_context(), &self.0.directory.join(partition.to_string()), hints)
    }

    /// Finds the holes in the damaged segments of a partition. An open log stays usable. Blocking.
    ///
    /// # Errors
    /// [`StorageError`].
    pub fn inspect(&self, partition: &TopicPartition) -> Result<Vec<SegmentRebuild>, StorageError> {
        match self.log(partition) {
            Some(log) => log.inspect(),
            None => self.files(partition)?.inspect(&self.damage(partition)),
        }
    }

    /// Closes a log if it is open, puts the finished segments in place, and opens it again. Blocking.
    ///
    /// # Errors
    /// [`OpenError`], for example if more damage is found. The log is closed then.
    pub fn reopen(
        &self,
        identity: LogIdentity,
        config: LogConfig,
        mut rebuilt: Vec<SegmentRebuild>,
    ) -> Result<(Log, RecoveryReport), OpenError> {
        let shared = &self.0;
        let partition = identity.topic_partition();
        if let Some(log) = self.log(&partition) {
            let closed = log.close().and_then(|()| shared.journal.discard(&partition, i64::MAX));
            // A truncation since the inspection makes the new files useless.
            rebuilt.retain(|rebuild| closed.is_ok() && rebuild.generation == Some(log.0.generation()));
            if let Err(error) = &closed {
                tracing::warn!(%partition, %error, "cannot close the log for its repair");
                // The journal must keep its entries until the segments are synced.
                log.sync_segments()?;
            }
            let hints = OpenHints { clean_shutdown: closed.is_ok(), ..log.checkpointed() };
            let mut checkpoints = shared.checkpoints();
            checkpoints.carried.insert(partition.clone(), hints);
            shared.unopened.lock().insert(partition.clone(), None);
            shared.logs().remove(&partition);
            drop(checkpoints);
            log.abandon();
        }
        if let Err(error) = rebuilt.into_iter().try_for_each(SegmentRebuild::install) {
            tracing::warn!(%partition, %error, "cannot replace a damaged segment");
        }
        let hints = shared.checkpoints().carried.get(&partition).copied().unwrap_or_default();
        let folder = shared.directory.join(partition.to_string());
        let opened = Log::open_in(shared.context(), &folder, identity, config, hints);
        if let Err(error) = &opened {
            shared.note_failure(partition, error);
        }
        let (log, report) = opened?;
        shared.add_opened(&log);
        shared.flusher.mark(&log);
        Ok((log, report))
    }
}
