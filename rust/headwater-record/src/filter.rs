//! Removes records from a batch, for compaction and for copies.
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
    LOG_OVERHEAD, NO_TIMESTAMP, RecordView, TimestampType,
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
    // Store a flag for each record instead of its view, which can be ten times as large as the record.
    let mut flags = Vec::new();
    let mut count = 0_usize;
    let mut max_timestamp = i64::MIN;
    let mut has_deletions = header.is_control();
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
    let mut kept = all.zip(flags).filter_map(|(record, is_kept)| if is_kept { record.ok() } else { None });
    encode(header, &mut kept).map(Filtered::Part)
}

/// Returns a batch that begins at `offset`, which lies inside `view`, and has the records from there on.
///
/// # Errors
/// [`FilterError`]. The CRC is not checked, so verify it before.
pub fn records_from(view: &BatchView<'_>, offset: i64, limit: usize) -> Result<Vec<u8>, FilterError> {
    let whole = *view.header();
    let mut buffer = DecompressBuffer::new();
    // Fits, because both offsets are from the same batch.
    let skipped = offset.wrapping_sub(whole.base_offset) as i32;
    let mut header = BatchHeader {
        base_offset: offset,
        last_offset_delta: whole.last_offset_delta.wrapping_sub(skipped),
        base_sequence: BatchHeader { last_offset_delta: skipped, ..whole }.last_sequence(),
        record_count: 0,
        max_timestamp: NO_TIMESTAMP,
        ..whole
    };
    let all = view.records(&mut buffer, limit)?;
    for record in all.clone() {
        let record = record?;
        if record.offset >= offset {
            header.record_count += 1;
            header.max_timestamp = header.max_timestamp.max(record.timestamp);
        }
    }
    match header.record_count {
        0 => Ok(without_records(&header)),
        _ => encode(header, &mut all.flatten().filter(|record| record.offset >= offset)),
    }
}

fn encode(
    header: BatchHeader,
    records: &mut dyn Iterator<Item = RecordView<'_>>,
) -> Result<Vec<u8>, FilterError> {
    let mut rest =
        Encoded { pieces: records.flat_map(|record| pieces(record, &header)), current: Piece::default() };
    let codec = header.compression()?;
    let failed = |error: io::Error| BuildError::Compress(CompressError { codec, reason: error.to_string() });
    let mut first = Vec::new();
    let mut batch = vec![0; BATCH_OVERHEAD];
    rest.by_ref().take(COPIED_BYTES_MAX as u64).read_to_end(&mut first).map_err(failed)?;
    if first.len() < COPIED_BYTES_MAX {
        compress_into(codec, None, &first, &mut batch).map_err(BuildError::from)?;
    } else {
        compress_stream(codec, None, &mut Read::chain(&first[..], rest), &mut batch).map_err(failed)?;
    }
    Ok(finish(header, batch)?)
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
    let headers = record.headers.encoded();
    let header_count = record.headers.len() as i32;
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
