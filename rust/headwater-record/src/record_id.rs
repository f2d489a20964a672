//! [`RecordId`]: recognizes a record again, so that a reader notices a log that was rolled back and has grown since.
//!
//! The id uses no field of the batch, because some servers build their batches for each fetch, and compaction rewrites
//! them.

use std::fmt;
use std::io::{BufRead, BufReader, Read};
use std::ops::Range;
use std::str::FromStr;

use crate::compression::with_stream;
use crate::record::record_timestamp;
use crate::varint::{VARLONG_SIZE_MAX, unzigzag};
use crate::{BatchHeader, BatchView, Crc32c, DECOMPRESSED_BYTES_MAX, TimestampType, batches};

/// The sizes of the parts of a [`Trace`]. With its flag, they fit into a positive `i64`, which Delta tables store.
const TIMESTAMP_BITS: u32 = 42;
const KEY_BITS: u32 = 20;

/// Identifies a record. Its text is `OFFSET-CHECKSUM-TRACE`, such as `16-9f3a01bc-3479c1e0a4b5d6f1`.
///
/// A log only changes at its end. So if it still has the last record that a reader has read, it has the same history up
/// to there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordId {
    /// Its offset.
    pub offset: i64,
    /// The CRC-32C of its timestamp in 8 bytes, and then of its key, value and headers as a batch encodes them.
    pub checksum: u32,
    /// What remains to be compared after compaction has removed it.
    pub trace: Trace,
}

/// The timestamp of a record, a hash of its key, and whether it needs a successor. The default means unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Trace(u64);

impl Trace {
    fn new(timestamp: i64, key_checksum: u32, needs_successor: bool) -> Trace {
        let timestamp = u64::try_from(timestamp).ok().filter(|ms| ms >> TIMESTAMP_BITS == 0).unwrap_or(0);
        let key = u64::from(key_checksum) % (1 << KEY_BITS);
        Trace((timestamp << (KEY_BITS + 1)) | (key << 1) | u64::from(needs_successor))
    }

    /// Returns the timestamp, unless the record has none or it is after the year 2109.
    pub fn timestamp(self) -> Option<i64> {
        let timestamp = (self.0 >> (KEY_BITS + 1)).cast_signed();
        (timestamp > 0).then_some(timestamp)
    }

    /// Returns whether both records may have the same key.
    pub fn has_key_of(self, other: Trace) -> bool {
        ((self.0 ^ other.0) >> 1).trailing_zeros() >= KEY_BITS
    }

    /// Returns whether compaction only removes the record for a later one with its key. That is not so for a
    /// tombstone, for a record without a key, or in a transaction, which may be aborted.
    pub fn needs_successor(self) -> bool {
        self.0 & 1 == 1
    }
}

impl RecordId {
    /// Identifies the last record before `end` in these batches. A transaction marker counts as a record. Returns
    /// `None` if there is none, or if its batch is damaged.
    pub fn last_before(bytes: &[u8], end: i64) -> Option<RecordId> {
        let earlier =
            batches(bytes).map_while(Result::ok).take_while(|batch| batch.header().base_offset < end);
        let batch = earlier.filter(|batch| batch.header().record_count > 0).last()?;
        let header = batch.header();
        // Without gaps, the offset is known in advance, and only one record needs a checksum.
        let has_gaps = header.record_count <= header.last_offset_delta;
        let first_candidate = if has_gaps { i64::MIN } else { header.last_offset().min(end - 1) };
        let mut last = None;
        RecordId::for_each(&batch, first_candidate..end, &mut |record| last = Some(record))?;
        last
    }

    /// Identifies the records of a batch that have these offsets. Returns `None` if the batch is damaged.
    pub fn for_each(
        batch: &BatchView<'_>,
        offsets: Range<i64>,
        visit: &mut dyn FnMut(RecordId),
    ) -> Option<()> {
        batch.verify_crc().ok()?;
        if batch.header().record_count == 0 {
            return Some(());
        }
        // A stream needs little memory, however large the records are.
        let read = |records: &mut dyn Read| {
            let mut records = BufReader::new(records.take(DECOMPRESSED_BYTES_MAX as u64));
            Ok(visit_records(batch.header(), &mut records, offsets.clone(), &mut *visit))
        };
        let codec = batch.header().compression().ok()?;
        with_stream(codec, batch.encoded_records(), DECOMPRESSED_BYTES_MAX, read).ok()?
    }

    /// Returns whether `found` has taken its place. A record that retention or compaction has removed does not count as
    /// replaced.
    pub fn is_replaced_by(self, found: RecordId) -> bool {
        found.offset == self.offset && found.checksum != self.checksum
    }
}

fn visit_records(
    header: &BatchHeader,
    records: &mut impl BufRead,
    offsets: Range<i64>,
    visit: &mut dyn FnMut(RecordId),
) -> Option<()> {
    let append_time =
        (header.timestamp_type() == TimestampType::LogAppendTime).then_some(header.max_timestamp);
    for _ in 0..header.record_count {
        let length = u64::try_from(varlong(records, None)?).ok()?;
        let mut body = records.by_ref().take(length);
        let _attributes = byte(&mut body)?;
        let timestamp = record_timestamp(append_time, header.base_timestamp, varlong(&mut body, None)?);
        let offset = header.base_offset.wrapping_add(varlong(&mut body, None)?);
        if offset >= offsets.end {
            break;
        }
        if offset < offsets.start {
            let rest = body.limit();
            pass(&mut body, rest, &mut [])?;
            continue;
        }
        let mut all = Crc32c::default();
        let mut key = Crc32c::default();
        all.update(&timestamp.to_be_bytes());
        let key_length = varlong(&mut body, Some(&mut all))?;
        pass(&mut body, key_length.max(0).cast_unsigned(), &mut [&mut all, &mut key])?;
        let value_length = varlong(&mut body, Some(&mut all))?;
        let rest = body.limit();
        pass(&mut body, rest, &mut [&mut all])?;
        let needs_successor = key_length >= 0 && value_length >= 0 && !header.is_transactional();
        let trace = Trace::new(timestamp, key.value(), needs_successor);
        visit(RecordId { offset, checksum: all.value(), trace });
    }
    Some(())
}

/// Reads `length` bytes, and adds them to the checksums.
fn pass(source: &mut impl BufRead, mut length: u64, checksums: &mut [&mut Crc32c]) -> Option<()> {
    while length > 0 {
        let piece = source.fill_buf().ok().filter(|piece| !piece.is_empty())?;
        let size = length.min(piece.len() as u64) as usize;
        for checksum in checksums.iter_mut() {
            checksum.update(&piece[..size]);
        }
        source.consume(size);
        length -= size as u64;
    }
    Some(())
}

fn byte(source: &mut impl BufRead) -> Option<u8> {
    let byte = *source.fill_buf().ok()?.first()?;
    source.consume(1);
    Some(byte)
}

fn varlong(source: &mut impl BufRead, mut checksum: Option<&mut Crc32c>) -> Option<i64> {
    let mut value = 0;
    for index in 0..VARLONG_SIZE_MAX {
        let byte = byte(source)?;
        if let Some(checksum) = &mut checksum {
            checksum.update(&[byte]);
        }
        value |= u64::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            return Some(unzigzag(value));
        }
    }
    None
}

impl fmt::Display for RecordId {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{}-{:08x}", self.offset, self.checksum)?;
        if self.trace == Trace::default() { Ok(()) } else { write!(to, "-{:x}", self.trace.0) }
    }
}

impl FromStr for RecordId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<RecordId, Self::Err> {
        let parse = || {
            let (offset, rest) = text.split_once('-')?;
            let (checksum, trace) = rest.split_once('-').unwrap_or((rest, "0"));
            let checksum = u32::from_str_radix(checksum, 16).ok()?;
            let trace = i64::from_str_radix(trace, 16).ok()?;
            Some(RecordId { offset: offset.parse().ok()?, checksum, trace: Trace(trace.try_into().ok()?) })
        };
        parse().ok_or("expected a record in the form OFFSET-CHECKSUM-TRACE")
    }
}

#[cfg(feature = "serde")]
impl serde::Serialize for RecordId {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for RecordId {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<RecordId, D::Error> {
        String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
    }
}
