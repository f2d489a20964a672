//! The interface of all sources.

use std::ops::Range;
use std::sync::Arc;

use headwater_client::Origin;
use headwater_record::{RecordId, Uuid};

use super::batches::Stored;
use super::error::{PartitionError, SourceError};
use super::topic_state::Cluster;
use crate::interrupt::Interrupt;

/// A source of any kind.
pub type Source = Box<dyn TopicSource>;

/// The topic of a source, as it was when the source was opened.
#[derive(Clone, Debug)]
pub struct Topic {
    /// Its name.
    pub name: Arc<str>,
    /// Its id, which changes if it is recreated; zero if it is unknown.
    pub id: Uuid,
    /// The numbers of its partitions, sorted.
    pub partitions: Vec<i32>,
}

/// The range of offsets that can be read in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The first retained offset.
    pub start: i64,
    /// The offset after the last visible record: the high watermark or the last stable offset.
    pub end: i64,
    /// The offset after the last record. It lies after `end` only if an open transaction hides records.
    pub high_watermark: i64,
}

/// The reads of one pass over a topic.
#[derive(Clone, Debug, Default)]
pub struct Reading {
    /// The partitions and their offsets, in the order of the reads.
    pub ranges: Vec<(i32, Range<i64>)>,
    /// Records with a later timestamp than this one, in ms, may be left out.
    pub time_max: Option<i64>,
    /// Whether the result points into the bytes, so that mapping a file saves a copy.
    pub maps_files: bool,
}

/// The partitions of one topic. It serves any number of passes, one after the other.
///
/// All methods block, so call them from a thread outside the runtime. They only accept partitions of [`Topic`].
pub trait TopicSource: Send {
    /// Returns the topic.
    fn topic(&self) -> &Topic;

    /// Returns the offsets that can be read now in each of these partitions.
    ///
    /// # Errors
    /// [`PartitionError`].
    fn bounds(
        &mut self,
        partitions: &[i32],
        interrupt: &dyn Interrupt,
    ) -> Result<Vec<Bounds>, PartitionError>;

    /// Returns for each of these partitions the first offset whose record has a timestamp of at least `time_ms`.
    ///
    /// # Errors
    /// [`PartitionError`].
    fn offsets_for_time(
        &mut self,
        partitions: &[i32],
        time_ms: i64,
        interrupt: &dyn Interrupt,
    ) -> Result<Vec<Option<i64>>, PartitionError>;

    /// Begins a pass, so that the source can read ahead.
    fn announce(&mut self, reading: &Reading) {
        let _ = reading;
    }

    /// Returns false if a read from this offset would wait for the network.
    fn has_arrived(&mut self, partition: i32, offset: i64) -> bool {
        let _ = (partition, offset);
        true
    }

    /// Returns at least one whole batch, beginning with the one that contains or follows the start of `offsets`. That
    /// start is below the end of the [`Bounds`]. A source that reads a file stops after about `bytes_max` bytes. One that
    /// fetches ahead asks for at least as many from now on.
    ///
    /// # Errors
    /// [`SourceError`].
    fn read(
        &mut self,
        partition: i32,
        offsets: Range<i64>,
        bytes_max: usize,
        interrupt: &dyn Interrupt,
    ) -> Result<Stored, SourceError>;

    /// Notes that this source has just returned `record`, for [`TopicSource::is_confirmed`] of later sources.
    fn confirm(&self, partition: i32, record: RecordId) {
        let _ = (partition, record);
    }

    /// Returns true if the partition has had `record`, and nothing suggests that it was rolled back since. `bounds` are
    /// its current ones.
    fn is_confirmed(&self, partition: i32, record: RecordId, bounds: Bounds) -> bool {
        let _ = (partition, record, bounds);
        false
    }

    /// Returns the running cluster that has the topic.
    fn cluster(&self) -> Option<Cluster> {
        None
    }

    /// Returns true if it is certain that compaction does not remove records of the topic.
    ///
    /// # Errors
    /// [`SourceError`].
    fn is_append_only(&self, interrupt: &dyn Interrupt) -> Result<bool, SourceError> {
        self.cluster().map_or(Ok(false), |cluster| cluster.is_append_only(&self.topic().name, interrupt))
    }

    /// Returns the topics that this topic is a copy of.
    ///
    /// # Errors
    /// [`SourceError`].
    fn origins(&self, interrupt: &dyn Interrupt) -> Result<Vec<Origin>, SourceError> {
        self.cluster().map_or(Ok(Vec::new()), |cluster| cluster.origins(&self.topic().name, interrupt))
    }

    /// Returns whether the topic is in a backup.
    fn is_backup(&self) -> bool {
        false
    }

    /// Returns why a partition may end earlier than the one that it was copied from.
    fn shortfall(&self, partition: i32) -> Option<&'static str> {
        let _ = partition;
        None
    }
}
