//! Finding records by time, for ListOffsets by timestamp and by largest timestamp.
//!
//! The time index finds the batch. Its records are then read one by one, so the result is an exact record.

use std::sync::Arc;

use headwater_record::{BatchView, TimestampType};

use super::{Inner, Log};
use crate::context::read_failed;
use crate::descriptors::FileKind;
use crate::error::{Damage, ReadError, StorageError};
use crate::scan::{Found, Walk, check_batch, read_batch};
use crate::segment::Segment;
use crate::types::TimestampOffset;

impl Log {
    /// Returns the first record at or above the log start whose timestamp is `timestamp` (ms) or later. Blocking,
    /// because it may decompress a batch.
    ///
    /// # Errors
    /// [`ReadError::Storage`].
    pub fn offset_for_timestamp(&self, timestamp: i64) -> Result<Option<TimestampOffset>, ReadError> {
        self.0.check_open()?;
        let generation = self.0.generation();
        let outcome = self.0.offset_for_timestamp(timestamp);
        if let Err(error) = &outcome {
            self.0.note_damage(error, generation);
        }
        Ok(outcome?)
    }

    /// Returns the first record that has the largest timestamp of the log. Blocking.
    ///
    /// # Errors
    /// [`ReadError::Storage`].
    pub fn max_timestamp_offset(&self) -> Result<Option<TimestampOffset>, ReadError> {
        self.0.check_open()?;
        let generation = self.0.generation();
        let outcome = self.newest_record();
        if let Err(error) = &outcome {
            self.0.note_damage(error, generation);
        }
        Ok(outcome?)
    }

    fn newest_record(&self) -> Result<Option<TimestampOffset>, StorageError> {
        let segments = self.0.view.segments.load();
        // `max_by_key` returns the last maximum, which is the oldest segment in reverse order.
        let newest = segments.iter().rev().max_by_key(|segment| segment.indexes().max_timestamp);
        let Some(segment) = newest.filter(|segment| segment.indexes().max_timestamp >= 0) else {
            return Ok(None);
        };
        let (timestamp, offset) = {
            let indexes = segment.indexes();
            (indexes.max_timestamp, indexes.max_timestamp_offset)
        };
        let limit = self.0.readable(segment);
        let Some(found) = segment.locate(&self.0.context, offset, limit)? else { return Ok(None) };
        first_record(&self.0, segment, &found, timestamp, 0)
    }
}

impl Inner {
    fn readable(&self, segment: &Segment) -> u64 {
        let published = self.published();
        if segment.base_offset() == published.active_base { published.active_size } else { segment.size() }
    }

    fn offset_for_timestamp(&self, timestamp: i64) -> Result<Option<TimestampOffset>, StorageError> {
        let segments = self.view.segments.load();
        let log_start = self.published().log_start;
        for segment in segments.iter() {
            if segment.indexes().max_timestamp < timestamp {
                continue;
            }
            if let Some(found) = self.search_segment(segment, timestamp, log_start)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    fn search_segment(
        &self,
        segment: &Arc<Segment>,
        timestamp: i64,
        log_start: i64,
    ) -> Result<Option<TimestampOffset>, StorageError> {
        // No batch up to the offset of an entry below `timestamp` reaches `timestamp`.
        let entry = segment.floor_time(&self.context, timestamp.saturating_sub(1))?;
        let from = entry
            .map_or(segment.base_offset(), |entry| segment.base_offset() + i64::from(entry.relative_offset));
        let limit = self.readable(segment);
        let Some(start) = segment.locate(&self.context, from.max(log_start), limit)? else { return Ok(None) };
        let file = segment.log_file(&self.context)?;
        let mut walk = Walk::new(&*file, start.position, limit);
        while let Some(found) = walk.next().map_err(|error| segment.walk_failed(error))? {
            if found.header.max_timestamp >= timestamp
                && let Some(record) = first_record(self, segment, &found, timestamp, log_start)?
            {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }
}

/// Returns the first record of a batch that reaches both `timestamp` and `offset`.
fn first_record(
    log: &Inner,
    segment: &Segment,
    found: &Found,
    timestamp: i64,
    offset: i64,
) -> Result<Option<TimestampOffset>, StorageError> {
    let header = &found.header;
    let leader_epoch = header.partition_leader_epoch;
    let file = segment.log_file(&log.context)?;
    let offsets = segment.base_offset()..log.published().log_end;
    let mut bytes = Vec::new();
    check_batch(&*file, found, segment.size(), offsets, Some(&log.epochs()), &mut bytes)
        .map_err(|error| segment.walk_failed(error))?;
    if header.timestamp_type() == TimestampType::LogAppendTime {
        let offset = header.base_offset.max(offset);
        return Ok(Some(TimestampOffset { timestamp: header.max_timestamp, offset, leader_epoch }));
    }
    let path = segment.path(FileKind::Log);
    read_batch(&*file, found, &mut bytes).map_err(|error| read_failed(&path, error))?;
    let damaged = |error: headwater_record::BatchError| {
        StorageError::Damaged(Damage {
            file: path.clone(),
            position: found.position,
            reason: error.to_string(),
        })
    };
    let view = BatchView::new(&bytes).map_err(damaged)?;
    // If the records are invalid although the checksum is correct, they were already invalid when they were copied here.
    // That is not damage that a repair could fix, so answer with the values of the header.
    let whole_batch = Some((header.max_timestamp, header.base_offset.max(offset)));
    let size_max = log.config.load().decompressed_size_max;
    let first = view.first_reaching(timestamp, offset, size_max).unwrap_or(whole_batch);
    Ok(first.map(|(timestamp, offset)| TimestampOffset { timestamp, offset, leader_epoch }))
}
