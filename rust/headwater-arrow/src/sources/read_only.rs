//! Reads the data directory of a stopped broker: locks it, and writes nothing except the lock.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use headwater_client::IsolationLevel;
use headwater_env::Env;
use headwater_log::{OpenDirError, ReadOnlyDir, ReadOnlyLog};
use headwater_record::{TopicPartition, Uuid};

use super::batches::{SegmentReader, Stored};
use super::error::{PartitionError, SourceError, for_each};
use super::log::{bounds_of, log_isolation};
use super::source::{Bounds, Reading, Source, Topic, TopicSource};
use crate::interrupt::Interrupt;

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

    /// Returns the source of `topic`. The end of each log is validated when it is first used.
    ///
    /// # Errors
    /// [`StoppedDirError::UnknownTopic`].
    pub fn of_topic(&self, topic: &str, isolation: IsolationLevel) -> Result<Source, StoppedDirError> {
        let mut found = self.directory.partitions()?;
        found.retain(|found| &*found.topic_partition.topic == topic);
        found.sort_unstable_by_key(|found| found.topic_partition.partition);
        let Some(first) = found.first() else {
            return Err(StoppedDirError::UnknownTopic {
                topic: topic.to_owned(),
                directory: self.path.clone(),
            });
        };
        let partitions = found.iter().map(|found| found.topic_partition.partition).collect();
        Ok(Box::new(ReadOnlySource {
            directory: self.directory.clone(),
            topic: Topic { name: topic.into(), id: first.topic_id.unwrap_or(Uuid::ZERO), partitions },
            logs: BTreeMap::new(),
            isolation,
            reader: SegmentReader::default(),
        }))
    }
}

struct ReadOnlySource {
    directory: Arc<ReadOnlyDir>,
    topic: Topic,
    /// Those that were used so far.
    logs: BTreeMap<i32, ReadOnlyLog>,
    isolation: IsolationLevel,
    reader: SegmentReader,
}

impl ReadOnlySource {
    fn log(&mut self, partition: i32) -> Result<&ReadOnlyLog, SourceError> {
        Ok(match self.logs.entry(partition) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(place) => place
                .insert(self.directory.open_log(&TopicPartition::new(self.topic.name.clone(), partition))?),
        })
    }
}

impl TopicSource for ReadOnlySource {
    fn topic(&self) -> &Topic {
        &self.topic
    }

    fn bounds(
        &mut self,
        partitions: &[i32],
        interrupt: &dyn Interrupt,
    ) -> Result<Vec<Bounds>, PartitionError> {
        for_each(partitions, |partition| {
            interrupt.check()?;
            Ok(bounds_of(self.log(partition)?.progress(), self.isolation))
        })
    }

    fn offsets_for_time(
        &mut self,
        partitions: &[i32],
        time_ms: i64,
        interrupt: &dyn Interrupt,
    ) -> Result<Vec<Option<i64>>, PartitionError> {
        for_each(partitions, |partition| {
            interrupt.check()?;
            Ok(self.log(partition)?.offset_for_timestamp(time_ms)?.map(|found| found.offset))
        })
    }

    fn announce(&mut self, reading: &Reading) {
        self.reader.maps_files = reading.maps_files;
    }

    fn read(
        &mut self,
        partition: i32,
        offsets: Range<i64>,
        bytes_max: usize,
        _: &dyn Interrupt,
    ) -> Result<Stored, SourceError> {
        let isolation = log_isolation(self.isolation);
        let found = self.log(partition)?.read_whole_batches(offsets.start, bytes_max as u64, isolation)?;
        self.reader.read(found)
    }
}
