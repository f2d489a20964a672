//! Finding the logs of a directory and opening them, several at once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use headwater_env::Env;
use headwater_env::sync::Mutex;
use headwater_record::TopicPartition;

use super::folders::{FoundLog, candidates};
use super::offsets::{self, Offsets};
use super::{LogDir, OpenDirError, Shared, background};
use crate::config::{LogConfig, LogIdentity};
use crate::context::{Context, FAILED_FSYNC_FILE, read_failed};
use crate::error::{OpenError, StorageError};
use crate::journal::{Restore, SegmentPatch};
use crate::log::Log;
use crate::types::RecoveryReport;

/// What to do with a partition's folder. One that is not [the directory's own](FoundLog::is_own) is never renamed or
/// deleted.
#[derive(Clone, Debug)]
pub enum Placement {
    /// Open it as a log of this partition.
    Open(LogIdentity, LogConfig),
    /// Rename it to `….<uuid>-stray`, because its topic does not exist.
    Stray,
    /// Delete it, because its topic was deleted or other brokers have the partition now.
    Delete,
    /// Ignore it.
    Ignore,
}

/// A log that could not be opened: the partition is offline.
#[derive(Debug)]
pub struct LoadFailure {
    /// The partition.
    pub topic_partition: TopicPartition,
    /// Why.
    pub error: OpenError,
}

/// The result of loading a directory.
pub struct LoadedLogs {
    /// The opened logs, with their recovery reports.
    pub logs: Vec<(Log, RecoveryReport)>,
    /// The logs that could not be opened.
    pub failed: Vec<LoadFailure>,
    /// The new names of folders that were set aside.
    pub stray: Vec<PathBuf>,
}

impl LogDir {
    /// Opens the logs that `place` selects, several in parallel, and starts the directory's tasks. Recovered records
    /// are flushed, unless the disk is full. Call this only once.
    ///
    /// # Errors
    /// Errors that affect the whole directory, and held files. Other logs that cannot be opened are in [`LoadedLogs::failed`].
    pub async fn load(
        &self,
        place: impl Fn(&FoundLog) -> Placement + Send + 'static,
    ) -> Result<LoadedLogs, OpenDirError> {
        let shared = &self.0;
        let (mut unrestored, is_journal_damaged) = self.restore_journal().await?;
        let this = self.clone();
        let (placed, stray) = shared.env.blocking(move || this.place_folders(place)).await?;
        let mut to_open = Vec::new();
        let mut failed = Vec::new();
        for (found, identity, config) in placed {
            match unrestored.remove_entry(&found.topic_partition) {
                Some((topic_partition, error)) => {
                    failed.push(Err(LoadFailure { topic_partition, error: error.into() }))
                }
                None => to_open.push((found, identity, config)),
            }
        }
        let context = shared.context();
        let hints = shared.checkpoints().carried.clone();
        let marker = shared.directory.join(FAILED_FSYNC_FILE);
        let has_failed = shared.env.disk().exists(&marker).map_err(|error| read_failed(&marker, error))?;
        let opened = in_parallel(&shared.env, shared.options.parallel_opens_max, to_open, move |found| {
            open_one(&context, &hints, found, has_failed)
        })
        .await;
        let mut loaded = LoadedLogs { logs: Vec::new(), failed: Vec::new(), stray };
        for outcome in opened.into_iter().chain(failed) {
            match outcome {
                Ok((log, mut report)) => {
                    report.is_incomplete |= is_journal_damaged;
                    shared.add_opened(&log);
                    loaded.logs.push((log, report));
                }
                Err(failure) => {
                    shared.note_failure(failure.topic_partition.clone(), &failure.error);
                    loaded.failed.push(failure);
                }
            }
        }
        // A held file is no reason to take a partition offline, or to copy it again.
        for failure in &loaded.failed {
            if let OpenError::Storage(error) = &failure.error
                && error.is_held()
            {
                return Err(error.clone().into());
            }
        }
        if has_failed && loaded.failed.is_empty() {
            shared.env.disk().remove_file(&marker).map_err(|error| read_failed(&marker, error))?;
        }
        let this = self.clone();
        shared.env.blocking(move || this.finish_loading()).await?;
        // The flusher retries flushes that failed in `open_one` because the disk was full.
        for (log, _) in &loaded.logs {
            if log.is_flush_due() {
                shared.flusher.mark(log);
            }
        }
        background::start(shared);
        Ok(loaded)
    }

    /// Copies the journaled records to their segments, and removes the journal. Returns the logs for which this has
    /// failed, and whether the journal was damaged.
    async fn restore_journal(&self) -> Result<(BTreeMap<TopicPartition, StorageError>, bool), StorageError> {
        let shared = Arc::clone(&self.0);
        let env = &self.0.env;
        // After a clean shutdown, a journal can only come from another copy of the directory.
        let read = move || {
            if shared.was_closed {
                Ok(Restore::default())
            } else {
                Restore::read(shared.env.disk(), &shared.directory)
            }
        };
        let mut restore = env.blocking(read).await.map_err(|error| read_failed(&self.0.directory, error))?;
        let disk = env.disk().clone();
        let patches = std::mem::take(&mut restore.patches);
        let apply = move |patch: SegmentPatch| patch.apply(&disk).err().map(|error| (patch, error));
        let failed = in_parallel(env, self.0.options.parallel_opens_max, patches, apply).await;
        let journal = Arc::clone(&self.0.journal);
        let is_damaged = restore.damage.is_some();
        let finish = move || journal.finish_restore(&restore, failed.into_iter().flatten().collect());
        Ok((env.blocking(finish).await?, is_damaged))
    }

    /// Calls `place` for each folder, deletes or sets aside those that are not needed, and returns the logs to open.
    #[expect(clippy::type_complexity, reason = "two lists, used once")]
    fn place_folders(
        &self,
        place: impl Fn(&FoundLog) -> Placement,
    ) -> Result<(Vec<(FoundLog, LogIdentity, LogConfig)>, Vec<PathBuf>), OpenDirError> {
        let Shared { env, directory, .. } = &*self.0;
        let failed = |error| read_failed(directory, error);
        let listed = self.0.checkpoints().carried.clone();
        let found = candidates(env.disk(), directory, Some(self.0.id()), &listed).map_err(failed)?;
        self.0.continue_deletions().map_err(failed)?;
        let mut placed = Vec::from_iter(found.into_iter().map(|found| (place(&found), found)));
        placed.retain(|(placement, found)| found.is_own || matches!(placement, Placement::Open(..)));
        {
            // Drop the checkpointed offsets of missing folders. A new partition with the same name must not inherit
            // them.
            let there: BTreeSet<_> = placed.iter().map(|(_, found)| &found.topic_partition).collect();
            let carried = &mut self.0.checkpoints().carried;
            carried.retain(|partition, _| there.contains(partition));
            // Note the clean shutdown also for logs without a checkpoint, so that recovery does not mistake their
            // damage for an incomplete write.
            for (placement, found) in &placed {
                if self.0.was_closed && matches!(placement, Placement::Open(..)) {
                    carried.entry(found.topic_partition.clone()).or_default().clean_shutdown = true;
                }
            }
        }
        let mut to_open = Vec::new();
        let mut stray = Vec::new();
        let mut deleted = Vec::new();
        for (placement, found) in placed {
            match placement {
                Placement::Open(identity, config) => to_open.push((found, identity, config)),
                Placement::Stray => stray.extend(self.set_aside(&found.topic_partition)?),
                Placement::Delete => deleted.push(found.topic_partition),
                Placement::Ignore => {}
            }
        }
        if !deleted.is_empty() {
            self.delete_logs(&deleted)?;
        }
        Ok((to_open, stray))
    }

    /// Removes the clean-shutdown marker before anything can be appended.
    fn finish_loading(&self) -> Result<(), StorageError> {
        offsets::unmark_clean(&self.0.own_context(), &self.0.directory)?;
        self.0.is_loaded.store(true, Ordering::Release);
        match self.0.update_checkpoints(true) {
            Err(error @ StorageError::Temporary { .. }) => {
                // The old checkpoints are still valid, and retention may free space.
                tracing::warn!(%error, "failed to write checkpoints");
                Ok(())
            }
            outcome => outcome,
        }
    }
}

fn open_one(
    context: &Context,
    hints: &Offsets,
    (found, identity, config): (FoundLog, LogIdentity, LogConfig),
    has_failed_fsync: bool,
) -> Result<(Log, RecoveryReport), LoadFailure> {
    let hints = hints.get(&found.topic_partition).copied().unwrap_or_default();
    let mut opened = Log::open_in(context.clone(), &found.folder, identity, config, hints);
    if has_failed_fsync
        && let Ok((log, _)) = &opened
        && let Err(error) = log.rewrite_unsynced()
    {
        opened = Err(error.into());
    }
    match &opened {
        Ok((log, report)) => {
            if log.is_flush_due()
                && let Err(error) = log.flush_as_configured()
            {
                tracing::warn!(partition = %found.topic_partition, %error, "failed to flush recovered records");
            }
            if let Some(cut) = &report.cut {
                let file = cut.at.file.display();
                let position = cut.at.position;
                let reason = &cut.at.reason;
                tracing::warn!(%file, position, reason, bytes = cut.bytes, segments = cut.segments, "truncated incomplete log tail");
            }
            for warning in &report.warnings {
                tracing::warn!(partition = %found.topic_partition, %warning, "opened the log with a warning");
            }
        }
        Err(error) => tracing::error!(partition = %found.topic_partition, %error, "partition is offline"),
    }
    opened.map_err(|error| LoadFailure { topic_partition: found.topic_partition, error })
}

/// Runs `work` on every item on the blocking pool, at most `parallel_max` at once. Results are in the order of the
/// items.
pub(super) async fn in_parallel<T: Send + 'static, R: Send + 'static>(
    env: &Env,
    parallel_max: usize,
    items: Vec<T>,
    work: impl Fn(T) -> R + Send + Sync + 'static,
) -> Vec<R> {
    let workers = parallel_max.clamp(1, items.len().max(1));
    let queue: Arc<Mutex<VecDeque<(usize, T)>>> =
        Arc::new(Mutex::new(items.into_iter().enumerate().collect()));
    let work = Arc::new(work);
    let mut started = Vec::with_capacity(workers);
    for _ in 0..workers {
        let queue = Arc::clone(&queue);
        let work = Arc::clone(&work);
        started.push(env.blocking(move || {
            let mut results = Vec::new();
            // A closure, so that the lock is released before the work begins.
            let next = || queue.lock().pop_front();
            while let Some((index, item)) = next() {
                results.push((index, work(item)));
            }
            results
        }));
    }
    let mut results = Vec::new();
    for worker in started {
        results.extend(worker.await);
    }
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}
