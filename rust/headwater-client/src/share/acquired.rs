//! Finds the acquired records in a response, whose batches also hold the records of other members.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use headwater_protocol::messages::share_fetch::{AcquiredRecords, PartitionData};
use headwater_record::{BatchHeader, RecordIter, RecordView, TopicPartition, batches};
use tokio::time::Instant;

use super::RecordLock;
use crate::config::ShareConsumerConfig;
use crate::consumer::FetchedPartition;
use crate::error::ClientError;

/// One delivery of a record.
pub struct ShareRecord {
    /// The topic and the partition.
    pub source: TopicPartition,
    /// The offset.
    pub offset: i64,
    /// How often the group has delivered the record, this time included.
    pub delivery_count: i16,
    /// The header of its batch.
    pub header: BatchHeader,
    /// The encoded record, of which the fields of [`view`](Self::view) are slices.
    pub encoded: Bytes,
    /// Acknowledges the record.
    pub lock: RecordLock,
    pub(super) requested_at: Instant,
    pub(super) acquired_at: Instant,
    /// Whether its broker takes it back without counting the delivery.
    pub(super) can_withdraw: bool,
}

impl ShareRecord {
    /// Returns the timestamp, the key, the value and the headers.
    pub fn view(&self) -> Result<RecordView<'_>, ClientError> {
        let header = BatchHeader { record_count: 1, ..self.header };
        let record =
            RecordIter::new(&header, &self.encoded).ok().and_then(|mut records| records.next()?.ok());
        record.ok_or_else(|| corrupt(&self.source, self.offset, "invalid record".into()))
    }
}

/// What is behind consecutive acquired offsets.
pub(super) enum Content {
    /// One record, with the header of its batch and its delivery count.
    Record(BatchHeader, Bytes, i16),
    /// Transaction markers, or records that compaction has removed.
    Gap,
    /// Possibly records, so they must not be acknowledged as a gap.
    Unread,
}

/// Reads the partitions of one response.
pub(super) struct Reader<'a> {
    config: &'a ShareConsumerConfig,
    bytes_left: usize,
    /// Why a batch was unreadable.
    pub(super) error: Option<ClientError>,
}

type Records = BTreeMap<i64, (BatchHeader, Bytes)>;

impl<'a> Reader<'a> {
    pub(super) fn new(config: &'a ShareConsumerConfig) -> Self {
        Self { config, bytes_left: config.client.headwater_decoded_bytes_max, error: None }
    }

    /// Splits the acquired offsets of a partition into parts, each with its first and its last offset.
    pub(super) fn read(&mut self, source: &TopicPartition, data: &PartitionData) -> Vec<(i64, i64, Content)> {
        let is_valid = |range: &&AcquiredRecords| (range.first_offset..i64::MAX).contains(&range.last_offset);
        let mut ranges: Vec<_> = data.acquired_records.iter().filter(is_valid).collect();
        ranges.sort_by_key(|range| range.first_offset);
        let mut records = Records::new();
        let mut unread_from = i64::MAX;
        let mut end = 0;
        let mut size_read = 0;
        for batch in batches(&data.records).map_while(Result::ok) {
            let outcome = if self.config.check_crcs
                && let Err(error) = batch.verify_crc()
            {
                Err(corrupt(source, batch.header().base_offset, error.to_string()))
            } else {
                self.read_batch(source, data.records.slice_ref(batch.bytes()), &ranges, &mut records)
            };
            if outcome.is_err() || self.bytes_left == 0 {
                unread_from = unread_from.min(end);
            }
            if let Err(error) = outcome {
                self.error.get_or_insert(error);
            }
            end = batch.header().next_offset();
            size_read += batch.bytes().len();
        }
        if size_read < data.records.len() {
            unread_from = unread_from.min(end);
        }
        let empty = |first: i64, last: i64| {
            let content = if last < unread_from { Content::Gap } else { Content::Unread };
            (first <= last).then_some((first, last, content))
        };
        let mut parts = Vec::new();
        let mut next = 0;
        for range in ranges {
            next = range.first_offset.max(next);
            while let Some(entry) = records.first_entry().filter(|entry| *entry.key() <= range.last_offset) {
                let (offset, (header, encoded)) = entry.remove_entry();
                parts.extend(empty(next, offset.saturating_sub(1)));
                parts.push((offset, offset, Content::Record(header, encoded, range.delivery_count)));
                next = offset + 1;
            }
            parts.extend(empty(next, range.last_offset));
            next = next.max(range.last_offset + 1);
        }
        parts
    }

    fn read_batch(
        &mut self,
        source: &TopicPartition,
        batch: Bytes,
        ranges: &[&AcquiredRecords],
        records: &mut Records,
    ) -> Result<(), ClientError> {
        let (Some(first), Some(last)) = (ranges.first(), ranges.last()) else { return Ok(()) };
        let start = first.first_offset;
        let end = last.last_offset + 1;
        let mut fetched =
            FetchedPartition::from_batches(Arc::clone(&source.topic), source.partition, batch, start, end);
        fetched.decoded_bytes_max = self.config.client.headwater_decoded_bytes_max;
        let mut cursor = fetched.records();
        while self.bytes_left > 0
            && let Some((offset, header, encoded)) = cursor.next_encoded()?
        {
            let range = ranges.get(ranges.partition_point(|range| range.last_offset < offset));
            if range.is_some_and(|range| range.first_offset <= offset) {
                self.bytes_left = self.bytes_left.saturating_sub(encoded.len() + size_of::<ShareRecord>());
                // A copy, so that a long task does not keep the whole response in memory.
                records.insert(offset, (header, Bytes::copy_from_slice(encoded)));
            }
        }
        Ok(())
    }
}

fn corrupt(source: &TopicPartition, offset: i64, reason: String) -> ClientError {
    ClientError::CorruptBatch {
        topic: Arc::clone(&source.topic),
        partition: source.partition,
        offset,
        reason,
    }
}

#[cfg(test)]
mod tests {
    use headwater_record::{BatchBuilder, Compression};

    use super::*;

    fn batch(base_offset: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.set_base_offset(base_offset);
        for _ in 0..3 {
            builder.append(0, None, Some(b"work"), &[]).unwrap();
        }
        builder.finish().unwrap().to_vec()
    }

    fn parts(bytes: Vec<u8>, ranges: &[(i64, i64)], bytes_left: usize) -> String {
        let range = |&(first_offset, last_offset): &(i64, i64)| AcquiredRecords {
            first_offset,
            last_offset,
            delivery_count: 1,
        };
        let acquired_records = ranges.iter().map(range).collect();
        let data = PartitionData { records: bytes.into(), acquired_records, ..Default::default() };
        let config = ShareConsumerConfig::default();
        let mut reader = Reader { bytes_left, ..Reader::new(&config) };
        let show = |(first, last, content): (i64, i64, Content)| match content {
            Content::Record(..) => first.to_string(),
            Content::Gap => format!("gap {first}-{last}"),
            Content::Unread => format!("unread {first}-{last}"),
        };
        Vec::from_iter(reader.read(&TopicPartition::new("t", 0), &data).into_iter().map(show)).join(", ")
    }

    #[test]
    fn only_acquired_records_are_returned_and_missing_offsets_are_gaps() {
        let found =
            parts([batch(0), batch(10)].concat(), &[(2, 10), (0, 0), (12, 1 << 40), (5, 4)], usize::MAX);
        assert_eq!(found, "0, 2, gap 3-9, 10, 12, gap 13-1099511627776");
    }

    #[test]
    fn records_that_were_not_read_are_never_gaps() {
        let mut bytes = [batch(0), batch(3)].concat();
        assert_eq!(parts(bytes.clone(), &[(1, 5)], 1), "1, unread 2-5");
        *bytes.last_mut().unwrap() ^= 1;
        assert_eq!(parts([bytes.clone(), batch(6)].concat(), &[(2, 6)], usize::MAX), "2, unread 3-5, 6");
        bytes.pop();
        assert_eq!(parts(bytes, &[(2, 5)], usize::MAX), "2, unread 3-5");
    }
}
