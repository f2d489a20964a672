//! [`ReadOnlyDir`] and [`ReadOnlyLog`]: read the files of a stopped broker without changing them.
//!
//! There are two exceptions. After a crash, records that are only in the journal are first written to their segments,
//! and a committed compaction is finished, as the next start would do. And [`ReadOnlyDir::skip_damage`] rewrites
//! damaged segments.
//!
//! The directory is locked, so that no broker can start meanwhile. Repairs are only made in memory: the log ends
//! before an incomplete tail, and missing indexes are rebuilt.

use std::path::{Path, PathBuf};

use headwater_env::{DirLock, Env};
use headwater_record::{TopicPartition, Uuid};

use super::folders::{FoundLog, find_logs};
use super::metadata::Metadata;
use super::offsets::{Offsets, StoredOffsets};
use super::{OpenDirError, temporary};
use crate::config::{LogConfig, LogIdentity, OpenHints};
use crate::context::{Context, read_failed};
use crate::error::{OpenError, ReadError, StorageError};
use crate::journal::{Journal, Restore, restore_for_reading};
use crate::log::{Log, load};
use crate::rebuild::{LogFiles, SegmentRebuild};
use crate::replacement::finish_interrupted;
use crate::types::{Isolation, Progress, RecoveryReport, Slice, TimestampOffset};

/// The data directory of a stopped broker.
pub struct ReadOnlyDir {
    context: Context,
    directory: PathBuf,
    metadata: Option<Metadata>,
    offsets: Offsets,
    clean_shutdown: bool,
    _lock: DirLock,
}

impl ReadOnlyDir {
    /// Locks the directory and reads the checkpoints. Blocking.
    ///
    /// # Errors
    /// [`OpenDirError::Lock`] while a broker is running, and [`OpenDirError::Missing`].
    pub fn open(env: Env, directory: &Path) -> Result<ReadOnlyDir, OpenDirError> {
        if !env.disk().exists(directory).map_err(|error| read_failed(directory, error))? {
            return Err(OpenDirError::Missing { directory: directory.to_owned() });
        }
        let lock = temporary::lock_to_keep(env.disk(), directory)?;
        let metadata = Metadata::read(env.disk(), directory)?;
        let StoredOffsets { offsets, clean_shutdown, .. } =
            StoredOffsets::read_and_warn(env.disk(), directory)?;
        if !clean_shutdown {
            restore_for_reading(env.disk(), directory).map_err(|error| read_failed(directory, error))?;
        }
        let context = Context::standalone(env, directory, true);
        Ok(ReadOnlyDir {
            context,
            directory: directory.to_owned(),
            metadata,
            offsets,
            clean_shutdown,
            _lock: lock,
        })
    }

    /// Returns `directory.id`, if there is a `meta.properties`.
    pub fn directory_id(&self) -> Option<Uuid> {
        self.metadata.as_ref().map(|metadata| metadata.directory_id)
    }

    /// Returns whether the broker stopped cleanly.
    pub fn clean_shutdown(&self) -> bool {
        self.clean_shutdown
    }

    /// Returns the partitions in the directory, sorted by topic and partition.
    ///
    /// # Errors
    /// [`OpenDirError::Storage`].
    pub fn partitions(&self) -> Result<Vec<FoundLog>, OpenDirError> {
        let found = find_logs(self.context.env.disk(), &self.directory);
        let mut found = found.map_err(|error| read_failed(&self.directory, error))?;
        found.sort_by(|one, other| one.topic_partition.cmp(&other.topic_partition));
        Ok(found)
    }

    /// Opens one partition. Blocking.
    ///
    /// # Errors
    /// [`OpenError::Missing`], or damage below the recovery point.
    pub fn open_log(&self, partition: &TopicPartition) -> Result<ReadOnlyLog, OpenError> {
        let folder = self.directory.join(partition.to_string());
        let identity = LogIdentity::new(partition.topic.as_ref(), Uuid::ZERO, partition.partition);
        ReadOnlyLog::open_in(self.context.clone(), &folder, identity, self.hints(partition))
    }

    /// Reads all segments of a partition, and returns those with holes. Blocking.
    ///
    /// # Errors
    /// [`StorageError::Read`].
    pub fn inspect(&self, partition: &TopicPartition) -> Result<Vec<SegmentRebuild>, StorageError> {
        let folder = self.directory.join(partition.to_string());
        LogFiles::of_closed(self.context.clone(), &folder, self.hints(partition))?.inspect_all()
    }

    /// Rewrites damaged segments without their holes. The records in the holes are lost; all others keep their offsets.
    /// Blocking.
    ///
    /// # Errors
    /// [`StorageError`]. Each segment is either unchanged or repaired.
    pub fn skip_damage(self, segments: Vec<SegmentRebuild>) -> Result<(), StorageError> {
        if !self.clean_shutdown {
            // The entries of the journal refer to positions in the old files.
            let disk = self.context.env.disk();
            let mut restore =
                Restore::read(disk, &self.directory).map_err(|error| read_failed(&self.directory, error))?;
            let mut failed = Vec::new();
            for patch in std::mem::take(&mut restore.patches) {
                if let Err(error) = patch.apply(disk) {
                    failed.push((patch, error));
                }
            }
            let journal = Journal::new(self.context.clone(), &self.directory, 0);
            let errors = journal.finish_restore(&restore, failed)?;
            if let Some(error) = errors.into_values().next() {
                return Err(error);
            }
        }
        for mut segment in segments {
            segment.skip_holes()?;
            segment.finish()?;
            segment.install()?;
        }
        Ok(())
    }

    fn hints(&self, partition: &TopicPartition) -> OpenHints {
        OpenHints {
            clean_shutdown: self.clean_shutdown,
            ..self.offsets.get(partition).copied().unwrap_or_default()
        }
    }
}

/// The log of one partition of a stopped broker. Everything up to its valid end counts as committed.
pub struct ReadOnlyLog {
    log: Log,
    report: RecoveryReport,
}

impl ReadOnlyLog {
    /// Opens a partition's folder directly, without a lock. Blocking.
    ///
    /// # Errors
    /// [`OpenError`].
    pub fn open(
        env: Env,
        folder: &Path,
        identity: LogIdentity,
        hints: OpenHints,
    ) -> Result<ReadOnlyLog, OpenError> {
        let directory = headwater_env::crashsafe::parent(folder).to_owned();
        ReadOnlyLog::open_in(Context::standalone(env, &directory, true), folder, identity, hints)
    }

    fn open_in(
        context: Context,
        folder: &Path,
        identity: LogIdentity,
        hints: OpenHints,
    ) -> Result<ReadOnlyLog, OpenError> {
        let config = LogConfig::default();
        finish_interrupted(context.env.disk(), folder).map_err(|error| read_failed(folder, error))?;
        let mut loaded = load(&context, folder, &config, hints)?;
        let report = std::mem::take(&mut loaded.report);
        let hints = OpenHints { high_watermark: loaded.log_end, ..hints };
        let log = Log::from_loaded(context, identity, config, hints, loaded);
        Ok(ReadOnlyLog { log, report })
    }

    /// Returns the partition, without a topic id.
    pub fn identity(&self) -> &LogIdentity {
        self.log.identity()
    }

    /// Returns the recovery report. No repairs were written to disk.
    pub fn report(&self) -> &RecoveryReport {
        &self.report
    }

    /// Returns the offsets of the log.
    pub fn progress(&self) -> Progress {
        self.log.progress()
    }

    /// Returns the number of valid bytes in all segments.
    pub fn size(&self) -> u64 {
        self.log.size()
    }

    /// Like [`Log::read`].
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn read(
        &self,
        offset: i64,
        max_bytes: u64,
        at_least_one: bool,
        isolation: Isolation,
    ) -> Result<Slice, ReadError> {
        self.log.read(offset, max_bytes, at_least_one, isolation)
    }

    /// Like [`Log::read_whole_batches`].
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn read_whole_batches(
        &self,
        offset: i64,
        max_bytes: u64,
        isolation: Isolation,
    ) -> Result<(Slice, Option<headwater_record::BatchHeader>), ReadError> {
        self.log.read_whole_batches(offset, max_bytes, isolation)
    }

    /// Like [`Log::offset_for_timestamp`].
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn offset_for_timestamp(&self, timestamp: i64) -> Result<Option<TimestampOffset>, ReadError> {
        self.log.offset_for_timestamp(timestamp)
    }
}
