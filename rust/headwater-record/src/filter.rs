//! Removes records from a batch, for compaction.
//!
//! The batch keeps its offset range, sequence numbers and producer, so readers continue at the right offset and
//! repeated batches are still recognized. If the batch has tombstones or markers, its base timestamp is replaced by
//! the delete horizon: the time from which compaction may remove them (KIP-534).

use std::io::{self, Read};

use crate::attributes::DELETE_HORIZON_BIT;
use crate::compression::{compress_into, compress_stream};
use crate::header::{ATTRIBUTES_AT, CRC_AT};
use crate::varint::{VARLONG_SIZE_MAX, varint_size, varlong_size, write_varlong};
use crate::{
    BATCH_OVERHEAD, BatchError, BatchHeader, BatchView, BuildError, CompressError, DecompressBuffer,
    LOG_OVERHEAD, RecordView, TimestampType,
};

/// Records of more bytes are compressed as a stream, so that they are in memory only once.
const COPIED_BYTES_MAX: usize = 16 << 20;

/// The result of filtering a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Filtered {
    /// The batch does not change.
    Whole,
    /// A batch with fewer records, or with a delete horizon.
    Part(Vec<u8>),
    /// No records remain. Use [`without_records`] to keep the rest of the batch.
    Nothing,
}

/// Why a batch could not be filtered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    /// The batch cannot be read.
    #[error(transparent)]
    Read(#[from] BatchError),
    /// The result cannot be written.
    #[error(transparent)]
    Build(#[from] BuildError),
}

/// Keeps the records for which `keep` returns `true`, with their offsets and timestamps. If tombstones or markers
/// remain and the batch has no delete horizon yet, it is set to `horizon_ms`. `limit` is the largest decompressed size
/// in bytes.
///
/// # Errors
/// [`FilterError`]. The CRC is not checked, so verify it before.
pub fn filter_records(
    view: &BatchView<'_>,
    buffer: &mut DecompressBuffer,
    limit: usize,
    horizon_ms: i64,
    mut keep: impl FnMut(&RecordView<'_>) -> bool,
) -> Result<Filtered, FilterError> {
    let header = view.header();
    let all = view.records(buffer, limit)?;
    // One flag for each record, because a view can be ten times as large as its record.
    let mut flags = Vec::new();
    let (mut count, mut max_timestamp, mut has_deletions) = (0_usize, i64::MIN, header.is_control());
    for record in all.clone() {
        let record = record?;
        let is_kept = keep(&record);
        flags.push(is_kept);
        if is_kept {
            count += 1;
            max_timestamp = max_timestamp.max(record.timestamp);
            has_deletions |= record.value.is_none();
        }
    }
    if count == 0 {
        return Ok(Filtered::Nothing);
    }
    let horizon = (has_deletions && header.delete_horizon_ms().is_none()).then_some(horizon_ms);
    if count == flags.len() && horizon.is_none() {
        return Ok(Filtered::Whole);
    }
    let mut header = BatchHeader { record_count: count as i32, ..*header };
    if let Some(horizon_ms) = horizon {
        header.base_timestamp = horizon_ms;
        header.attributes |= DELETE_HORIZON_BIT;
    }
    if header.timestamp_type() == TimestampType::CreateTime {
        header.max_timestamp = max_timestamp;
    }
    let kept = all.zip(flags).filter_map(|(record, is_kept)| record.ok().filter(|_| is_kept));
    let mut rest =
        Encoded { pieces: kept.flat_map(|record| pieces(record, &header)), current: Piece::default() };
    let codec = header.compression()?;
    let failed = |error: io::Error| BuildError::Compress(CompressError { codec, reason: error.to_string() });
    let (mut first, mut batch) = (Vec::new(), vec![0; BATCH_OVERHEAD]);
    if rest.by_ref().take(COPIED_BYTES_MAX as u64).read_to_end(&mut first).map_err(failed)? < COPIED_BYTES_MAX
    {
        compress_into(codec, None, &first, &mut batch).map_err(BuildError::from)?;
    } else {
        compress_stream(codec, None, &mut Read::chain(&first[..], rest), &mut batch).map_err(failed)?;
    }
    Ok(Filtered::Part(finish(header, batch)?))
}

/// Returns an empty batch with the offset range, sequence numbers and producer of `header`.
pub fn without_records(header: &BatchHeader) -> Vec<u8> {
    let header = BatchHeader {
        record_count: 0,
        // An empty batch has no codec and no delete horizon.
        attributes: header.attributes & !(crate::attributes::CODEC_MASK | DELETE_HORIZON_BIT),
        ..*header
    };
    // The size of a header always fits.
    finish(header, vec![0; BATCH_OVERHEAD]).unwrap_or_default()
}

/// Writes `header` to the start of `batch`, with the correct length and checksum.
pub(crate) fn finish(header: BatchHeader, mut batch: Vec<u8>) -> Result<Vec<u8>, BuildError> {
    let batch_length = i32::try_from(batch.len() - LOG_OVERHEAD)
        .map_err(|_| BuildError::TooLarge { size: batch.len() as u64 })?;
    batch[..BATCH_OVERHEAD].copy_from_slice(&BatchHeader { batch_length, ..header }.to_bytes());
    let crc = crate::crc32c(&batch[ATTRIBUTES_AT..]);
    batch[CRC_AT..CRC_AT + 4].copy_from_slice(&crc.to_be_bytes());
    Ok(batch)
}

/// A part of an encoded record: a varint, and the bytes that follow it.
#[derive(Default)]
struct Piece<'a> {
    number: [u8; VARLONG_SIZE_MAX],
    /// What is left of `number`.
    unread: std::ops::Range<usize>,
    bytes: &'a [u8],
}

fn piece(value: i64, bytes: Option<&[u8]>) -> Piece<'_> {
    let mut number = [0; VARLONG_SIZE_MAX];
    let length = write_varlong(&mut number, value);
    Piece { number, unread: 0..length, bytes: bytes.unwrap_or_default() }
}

/// Reads pieces as one stream.
struct Encoded<'a, I> {
    pieces: I,
    current: Piece<'a>,
}

impl<'a, I: Iterator<Item = Piece<'a>>> Read for Encoded<'a, I> {
    fn read(&mut self, target: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        loop {
            let mut number = &self.current.number[self.current.unread.clone()];
            let count = number.read(&mut target[filled..])?;
            self.current.unread.start += count;
            filled += count;
            filled += self.current.bytes.read(&mut target[filled..])?;
            if filled == target.len() {
                return Ok(filled);
            }
            let Some(next) = self.pieces.next() else { return Ok(filled) };
            self.current = next;
        }
    }
}

fn pieces<'a>(record: RecordView<'a>, header: &BatchHeader) -> [Piece<'a>; 7] {
    let timestamp_delta = record.timestamp.wrapping_sub(header.base_timestamp);
    // Fits, because both offsets are from the same batch.
    let offset_delta = record.offset.wrapping_sub(header.base_offset) as i32;
    let (headers, header_count) = (record.headers.encoded(), record.headers.len() as i32);
    let field_size = |field: Option<&[u8]>| varint_size(length_of(field)) + field.map_or(0, <[u8]>::len);
    let size = 1
        + varlong_size(timestamp_delta)
        + varint_size(offset_delta)
        + field_size(record.key)
        + field_size(record.value)
        + varint_size(header_count)
        + headers.len();
    [
        piece(size as i64, None),
        piece(0, None), // The record's attributes are unused.
        piece(timestamp_delta, None),
        piece(i64::from(offset_delta), None),
        piece(i64::from(length_of(record.key)), record.key),
        piece(i64::from(length_of(record.value)), record.value),
        piece(i64::from(header_count), Some(headers)),
    ]
}

fn length_of(field: Option<&[u8]>) -> i32 {
    field.map_or(-1, |bytes| bytes.len() as i32)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, Compression, RecordHeader};

    const HORIZON: i64 = 9_000;

    /// Builds a batch of ten records, whose keys are their numbers. Every third is a tombstone.
    fn batch(codec: Compression) -> Vec<u8> {
        let mut builder = BatchBuilder::new(codec);
        builder.set_producer(7, 1, 40);
        builder.set_base_offset(100);
        let headers =
            [RecordHeader { key: b"h", value: Some(b"1") }, RecordHeader { key: b"h", value: None }];
        for number in 0..10_u8 {
            let value = [number; 30];
            let value = (number % 3 != 0).then_some(&value[..]);
            builder.append(1_000 + i64::from(number), Some(&[number]), value, &headers).expect("it fits");
        }
        builder.finish().expect("a batch").to_vec()
    }

    /// Offset, timestamp, key, value and number of headers.
    type Record = (i64, i64, Vec<u8>, Option<Vec<u8>>, usize);

    fn records(bytes: &[u8]) -> Vec<Record> {
        let view = BatchView::new(bytes).expect("a batch");
        view.verify_crc().expect("intact");
        let mut buffer = DecompressBuffer::new();
        let records = view.records(&mut buffer, 1 << 20).expect("records").map(|record| {
            let record = record.expect("a record");
            let (key, value) = (record.key.expect("a key").to_vec(), record.value.map(<[u8]>::to_vec));
            (record.offset, record.timestamp, key, value, record.headers.iter().count())
        });
        records.collect()
    }

    #[test]
    fn kept_records_do_not_change() {
        for codec in Compression::ALL {
            let bytes = batch(codec);
            let view = BatchView::new(&bytes).expect("a batch");
            let mut buffer = DecompressBuffer::new();
            let odd = |record: &RecordView<'_>| record.offset % 2 == 1;
            let Filtered::Part(part) =
                filter_records(&view, &mut buffer, 1 << 20, HORIZON, odd).expect("filtered")
            else {
                panic!("half of the records are removed")
            };
            let expected: Vec<_> =
                records(&bytes).into_iter().filter(|(offset, ..)| offset % 2 == 1).collect();
            assert_eq!(records(&part), expected);
            let (before, after) = (view.header(), *BatchView::new(&part).expect("a batch").header());
            assert_eq!(after.delete_horizon_ms(), Some(HORIZON), "a tombstone remains");
            assert_eq!((after.base_offset, after.last_offset()), (before.base_offset, before.last_offset()));
            assert_eq!(
                (after.producer_id, after.last_sequence()),
                (before.producer_id, before.last_sequence())
            );
            assert_eq!((after.max_timestamp, after.compression()), (1_009, Ok(codec)));

            // The second time, the horizon is already set and nothing changes.
            let view = BatchView::new(&part).expect("a batch");
            assert_eq!(filter_records(&view, &mut buffer, 1 << 20, 1, |_| true), Ok(Filtered::Whole));
        }
    }

    #[test]
    fn a_batch_is_unchanged_if_it_has_no_tombstones_and_loses_no_records() {
        let bytes = batch(Compression::None);
        let view = BatchView::new(&bytes).expect("a batch");
        let mut buffer = DecompressBuffer::new();
        let mut filtered =
            |keep: fn(&RecordView<'_>) -> bool| filter_records(&view, &mut buffer, 1 << 20, HORIZON, keep);
        let Ok(Filtered::Part(values)) = filtered(|record| record.value.is_some()) else {
            panic!("some records are removed")
        };
        assert_eq!(BatchView::new(&values).expect("a batch").header().delete_horizon_ms(), None);
        assert_eq!(filtered(|_| false), Ok(Filtered::Nothing));
        let view = BatchView::new(&values).expect("a batch");
        assert_eq!(
            filter_records(&view, &mut DecompressBuffer::new(), 1 << 20, HORIZON, |_| true),
            Ok(Filtered::Whole)
        );
    }

    #[test]
    fn large_records_are_compressed_as_a_stream() {
        let (mut builder, large) = (BatchBuilder::new(Compression::Zstd), vec![7_u8; COPIED_BYTES_MAX]);
        let values = [Some(&large[..1]), Some(&large[..]), None];
        for value in values {
            builder.append(1_000, Some(b"k"), value, &[]).expect("it fits");
        }
        let (bytes, mut buffer) = (builder.finish().expect("a batch"), DecompressBuffer::new());
        let view = BatchView::new(&bytes).expect("a batch");
        let filtered = filter_records(&view, &mut buffer, 1 << 30, HORIZON, |record| record.offset > 0);
        let Ok(Filtered::Part(part)) = filtered else { panic!("a record is removed") };
        let view = BatchView::new(&part).expect("a batch");
        let kept = view.records(&mut buffer, 1 << 30).expect("records");
        assert!(kept.map(|record| record.expect("a record").value).eq(values.into_iter().skip(1)));
    }

    #[test]
    fn an_empty_batch_still_covers_its_offsets() {
        let bytes = batch(Compression::Zstd);
        let before = *BatchView::new(&bytes).expect("a batch").header();
        let empty = without_records(&before);
        let after = *BatchView::new(&empty).expect("a batch").header();
        assert_eq!((empty.len(), records(&empty).len()), (BATCH_OVERHEAD, 0));
        assert_eq!(
            (after.next_offset(), after.last_sequence()),
            (before.next_offset(), before.last_sequence())
        );
    }
}
