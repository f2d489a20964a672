//! Reads the data directory of a stopped broker: locks it, and writes nothing except the lock.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use headwater_client::IsolationLevel;
use headwater_env::Env;
use headwater_log::{FoundLog, OpenDirError, ReadOnlyDir, ReadOnlyLog};
use headwater_record::{TopicPartition, Uuid};

use super::error::SourceError;
use super::log::{SegmentReader, bounds_of, log_isolation};
use super::{Bounds, PartitionSource, RawBatches, Sources};
use crate::interrupt::Interrupt;
use crate::tables::projection::BytesLayout;

/// The topics of a stopped broker. The directory stays locked as long as this, or a source created from it, exists.
pub struct ReadOnlySources {
    directory: Arc<ReadOnlyDir>,
    path: PathBuf,
}

/// Why a stopped broker's topic cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum StoppedDirError {
    /// The directory cannot be opened, for example because a running broker has locked it.
    #[error(transparent)]
    Directory(#[from] OpenDirError),
    /// The directory holds no partition of the topic.
    #[error("no partition of topic `{topic}` in {}", directory.display())]
    UnknownTopic {
        /// The topic.
        topic: String,
        /// The data directory.
        directory: PathBuf,
    },
}

impl ReadOnlySources {
    /// Locks and opens `directory`. Blocking.
    ///
    /// # Errors
    /// [`StoppedDirError::Directory`]; if the directory is locked, the error contains the process.
    pub fn open(env: Env, directory: &Path) -> Result<ReadOnlySources, StoppedDirError> {
        Ok(ReadOnlySources {
            directory: Arc::new(ReadOnlyDir::open(env, directory)?),
            path: directory.to_owned(),
        })
    }

    /// Returns the names of all topics, sorted.
    ///
    /// # Errors
    /// [`StoppedDirError::Directory`].
    pub fn topics(&self) -> Result<Vec<Arc<str>>, StoppedDirError> {
        let found = self.directory.partitions()?;
        let mut topics: Vec<_> = found.iter().map(|found| found.topic_partition.topic.clone()).collect();
        topics.sort_unstable();
        topics.dedup();
        Ok(topics)
    }

    /// Returns the partitions of `topic`, sorted by number. The end of each log is validated when it is first read.
    ///
    /// # Errors
    /// [`StoppedDirError::UnknownTopic`].
    pub fn of_topic(
        &self,
        topic: &str,
        isolation: IsolationLevel,
        layout: BytesLayout,
    ) -> Result<Sources, StoppedDirError> {
        let mut partitions = self.directory.partitions()?;
        partitions.retain(|found| &*found.topic_partition.topic == topic);
        partitions.sort_unstable_by_key(|found| found.topic_partition.partition);
        if partitions.is_empty() {
            return Err(StoppedDirError::UnknownTopic {
                topic: topic.to_owned(),
                directory: self.path.clone(),
            });
        }
        let source = |found: FoundLog| -> Box<dyn PartitionSource> {
            Box::new(ReadOnlySource {
                directory: self.directory.clone(),
                topic_id: found.topic_id.unwrap_or(Uuid::ZERO),
                partition: found.topic_partition,
                log: None,
                isolation,
                reader: SegmentReader::new(layout),
            })
        };
        Ok(partitions.into_iter().map(source).collect())
    }
}

struct ReadOnlySource {
    directory: Arc<ReadOnlyDir>,
    topic_id: Uuid,
    partition: TopicPartition,
    log: Option<ReadOnlyLog>,
    isolation: IsolationLevel,
    reader: SegmentReader,
}

impl ReadOnlySource {
    fn log(&mut self) -> Result<&ReadOnlyLog, SourceError> {
        if self.log.is_none() {
            self.log = Some(self.directory.open_log(&self.partition)?);
        }
        self.log.as_ref().ok_or(SourceError::Storage(headwater_log::StorageError::Closed))
    }
}

impl PartitionSource for ReadOnlySource {
    fn topic(&self) -> &Arc<str> {
        &self.partition.topic
    }

    fn topic_id(&self) -> Uuid {
        self.topic_id
    }

    fn partition(&self) -> i32 {
        self.partition.partition
    }

    fn bounds(&mut self, _: &dyn Interrupt) -> Result<Bounds, SourceError> {
        let isolation = self.isolation;
        Ok(bounds_of(self.log()?.progress(), isolation))
    }

    fn offset_for_timestamp(
        &mut self,
        timestamp: i64,
        _: &dyn Interrupt,
    ) -> Result<Option<i64>, SourceError> {
        Ok(self.log()?.offset_for_timestamp(timestamp)?.map(|found| found.offset))
    }

    fn read(&mut self, offset: i64, bytes_max: usize, _: &dyn Interrupt) -> Result<RawBatches, SourceError> {
        let isolation = log_isolation(self.isolation);
        let slice = self.log()?.read(offset, bytes_max as u64, true, isolation)?;
        self.reader.read(slice)
    }
}
