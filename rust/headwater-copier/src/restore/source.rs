//! A backup as the source of a copy.
//!
//! Each queue finishes one partition before it begins the next. So only a few readers fetch ahead at a time, however
//! many partitions there are.

use std::collections::BTreeMap;
use std::future::ready;
use std::ops::Range;

use bytes::Bytes;
use headwater_bucket::{Backup, Error as BucketError, LogReader, StoredLog};
use headwater_client::mirror::{PointPartition, PointTopics, RecoveryPoint};
use headwater_env::sync::Mutex;
use headwater_error::Explain;
use headwater_record::{TopicPartition, batches, crc32c};
use headwater_registry::Registry;

use super::cut::Cut;
use crate::error::{Cause, Error, Result};
use crate::selection::Selection;
use crate::source::{Answer, Each, Fetched, Origins, Position, ReadRequest, Source, SourceTopic};

const QUEUES: u32 = 4;
/// A smaller piece counts as this size, which limits the number of requests for one read.
const PIECE_BYTES_MIN: usize = 32 << 10;

pub(super) struct BackupSource {
    backup: Backup,
    cluster_id: String,
    pub(super) cut: Cut,
    registry: Registry,
    /// The reader of the partition that each queue is at.
    readers: Mutex<BTreeMap<i32, LogReader>>,
}

impl BackupSource {
    pub(super) fn new(backup: Backup, cluster_id: String, cut: Cut) -> Self {
        let registry = Registry::from_records(
            cut.state.schemas.iter().map(|(key, value)| (key.clone(), Some(value.to_string()))),
        );
        Self { backup, cluster_id, cut, registry, readers: Mutex::default() }
    }

    fn log(&self, partition: &TopicPartition) -> Result<&StoredLog> {
        let topic = self.cut.topics.get(&*partition.topic);
        let found = topic.and_then(|(_, logs)| logs.get(partition.partition as usize));
        found.ok_or_else(|| {
            Error::Conflict(
                format!("the backup has no partition {partition}").with_hint("restore under another name"),
            )
        })
    }
}

impl Source for BackupSource {
    fn cluster_id(&self) -> Answer<'_, String> {
        Box::pin(ready(Ok(self.cluster_id.clone())))
    }

    fn topics<'a>(&'a self, selection: &'a Selection) -> Answer<'a, Vec<SourceTopic>> {
        let topics =
            self.cut.topics.iter().filter(|(name, _)| selection.matches(name)).map(|(name, (id, logs))| {
                let topic = &self.cut.state.topics[id];
                SourceTopic {
                    name: name.clone(),
                    id: *id,
                    partitions: logs.len() as i32,
                    replication_factor: topic.replication_factor,
                    settings: topic.settings.clone(),
                }
            });
        Box::pin(ready(Ok(topics.collect())))
    }

    fn origins<'a>(&'a self, topics: &'a [&'a str]) -> Answer<'a, Origins> {
        let found = topics.iter().filter_map(|name| self.cut.topics.get(*name));
        let origins: Origins =
            found.map(|(id, _)| (*id, self.cut.state.topics[id].origins.clone())).collect();
        Box::pin(ready(Ok(origins)))
    }

    fn ranges<'a>(&'a self, partitions: &'a [TopicPartition]) -> Answer<'a, Each<Range<i64>>> {
        let ranges = partitions
            .iter()
            .map(|one| (one.clone(), self.log(one).map(|log| log.state.start..log.state.end)));
        Box::pin(ready(Ok(ranges.collect())))
    }

    fn offsets_at<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
        time_ms: i64,
    ) -> Answer<'a, Each<Option<i64>>> {
        Box::pin(async move {
            let mut offsets = Each::new();
            for partition in partitions {
                let log = self.log(partition)?;
                let offset = self.backup.reader(log.clone()).offset_for_timestamp(time_ms).await?;
                offsets.insert(partition.clone(), Ok(offset));
            }
            Ok(offsets)
        })
    }

    fn queue(&self, partition: &TopicPartition) -> i32 {
        (crc32c(partition.topic.as_bytes()).wrapping_add_signed(partition.partition) % QUEUES) as i32
    }

    fn lanes(&self) -> i32 {
        QUEUES as i32
    }

    fn read<'a>(&'a self, request: &'a ReadRequest) -> Answer<'a, Each<Fetched>> {
        Box::pin(async move {
            let mut current = self.readers.lock().remove(&request.queue);
            let mut positions = Vec::from_iter(&request.positions);
            // The partition of the current reader comes first.
            positions.sort_by_key(|(partition, _)| {
                current.as_ref().is_none_or(|reader| reader.log().partition != *partition)
            });
            let mut results = Each::new();
            let mut room = request.bytes_max.max(1);
            for (partition, position) in positions {
                let log = self.log(partition)?;
                current.take_if(|reader| reader.log().partition != *partition);
                let reader = current.get_or_insert_with(|| self.backup.reader(log.clone()));
                let fetched = read(reader, position, &mut room).await.map(|bytes| Fetched {
                    bytes,
                    log: log.state.start..log.state.end,
                    is_exhausted: false,
                    forgotten: Some(log.state.full_copy_end),
                });
                results.insert(partition.clone(), fetched);
                if room == 0 {
                    break;
                }
            }
            if let Some(reader) = current {
                self.readers.lock().insert(request.queue, reader);
            }
            Ok(results)
        })
    }

    fn recovery_point<'a>(
        &'a self,
        _: &'a Selection,
        groups: &'a Selection,
    ) -> Answer<'a, Option<PointTopics>> {
        let Cut { state, topics, parts, point, keeps, records_beyond } = &self.cut;
        let mut found = PointTopics::new();
        for (name, (id, logs)) in topics {
            let stored = parts.get(id).into_iter().flat_map(|part| &part.point.groups);
            let groups =
                stored.filter(|group| group.name.as_ref().is_some_and(|name| groups.matches(name))).cloned();
            let part = RecoveryPoint {
                time_ms: point.map_or(state.time_ms, |point| point.time_ms),
                is_exact: point.is_some_and(|point| point.exact) && !(*keeps && *records_beyond > 0),
                // The ends can differ from those of the point, so compaction waits for the promotion.
                partitions: logs.iter().map(|log| PointPartition { end: log.state.end, stable: 0 }).collect(),
                groups: groups.collect(),
            };
            found.insert(name.clone(), (*id, part));
        }
        Box::pin(ready(Ok(Some(found))))
    }

    fn registry(&self) -> Registry {
        self.registry.clone()
    }
}

/// Reads batches until `room` bytes are used up.
async fn read(reader: &mut LogReader, position: &Position, room: &mut usize) -> Result<Bytes> {
    check_position(reader.log(), position)?;
    let mut offset = position.offset;
    let end = reader.log().state.end.min(position.end);
    let mut parts = Vec::new();
    while offset < end && *room > 0 {
        let piece = match reader.read(offset..end).await {
            Ok(piece) => piece.bytes,
            // The next read reports it.
            Err(BucketError::Records { .. } | BucketError::Gap { .. }) if !parts.is_empty() => break,
            Err(BucketError::Records { partition, offsets, cause }) => {
                return Err(Error::stopped(
                    &partition,
                    offset..offsets.end.min(end),
                    Cause::Unreadable(cause.to_string()),
                ));
            }
            Err(BucketError::Gap { partition, offsets }) => {
                let cause = Cause::Unreadable("the backup has a gap there".into());
                return Err(Error::stopped(&partition, offset..offsets.end.min(end), cause));
            }
            Err(error) => return Err(error.into()),
        };
        let mut size = 0_usize;
        for batch in batches(&piece).flatten() {
            size += batch.bytes().len();
            offset = batch.header().next_offset();
            if offset >= end || (size >= *room && parts.is_empty()) {
                break;
            }
        }
        *room = room.saturating_sub(size.max(PIECE_BYTES_MIN));
        parts.push(piece.slice(..size));
    }
    Ok(if parts.len() == 1 { parts.remove(0) } else { parts.concat().into() })
}

/// Checks that what an earlier run has restored is a beginning of this log.
fn check_position(log: &StoredLog, position: &Position) -> Result<()> {
    let partition = &log.partition;
    let state = &log.state;
    let offset = position.offset;
    if offset < state.start {
        return Err(Error::stopped(partition, offset..state.start, Cause::Removed));
    }
    if offset > state.end {
        return Err(super::other_end(partition, offset, state.end));
    }
    let stored = state.epochs.iter().rfind(|(_, first)| *first < offset);
    match stored.zip(position.epoch) {
        Some((&(stored, first), restored)) if stored >= 0 && stored != restored => {
            Err(Error::stopped(partition, first..offset, Cause::Truncated))
        }
        _ => Ok(()),
    }
}
