//! Reading the records of a batch without copying.
//!
//! The iterator checks each record completely, including its headers, so that accessing the record cannot fail.

use std::iter::FusedIterator;
use std::str::Utf8Error;

use crate::TimestampType;
use crate::error::{BatchError, RecordDefect};
use crate::header::BatchHeader;
use crate::varint::{VarintError, read_varint, read_varlong};

/// Size of the smallest record: length, attributes, two deltas, two absent fields, no headers.
pub(crate) const RECORD_SIZE_MIN: usize = 7;
/// Size of the smallest header: an empty key without a value.
const HEADER_SIZE_MIN: usize = 2;

/// One record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordView<'a> {
    /// Its offset in the partition.
    pub offset: i64,
    /// The timestamp in ms since 1970; -1 if there is none.
    pub timestamp: i64,
    /// The key. `None` is different from an empty key.
    pub key: Option<&'a [u8]>,
    /// The value. `None` marks a tombstone.
    pub value: Option<&'a [u8]>,
    /// The headers in order, including duplicates.
    pub headers: HeadersView<'a>,
}

/// The headers of one record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeadersView<'a> {
    count: u32,
    // Begins with the encoded count. Only empty in the default value.
    bytes: &'a [u8],
}

impl<'a> HeadersView<'a> {
    /// Returns the number of headers.
    #[inline]
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Returns whether there are no headers.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Iterates over the headers in the order in which they were written.
    #[inline]
    pub fn iter(&self) -> HeadersIter<'a> {
        HeadersIter { left: self.count, bytes: self.encoded() }
    }

    /// Returns the encoded headers without their count.
    pub(crate) fn encoded(&self) -> &'a [u8] {
        let mut rest = self.bytes;
        // The count is valid, because it was read before. An error means that there are no headers.
        let _ = read_varint(&mut rest);
        rest
    }
}

/// Checks that `bytes` is a header count followed by exactly these headers, and returns the count.
#[inline(always)]
fn check_headers(bytes: &[u8]) -> Result<u32, RecordDefect> {
    if let [0] = bytes { Ok(0) } else { check_all_headers(bytes) }
}

#[inline(never)]
fn check_all_headers(bytes: &[u8]) -> Result<u32, RecordDefect> {
    let mut rest = bytes;
    let count = read_varint(&mut rest)?;
    if count < 0 || count as usize > rest.len() / HEADER_SIZE_MIN {
        return Err(RecordDefect::HeaderCount);
    }
    for _ in 0..count {
        take_field(&mut rest)?.ok_or(RecordDefect::HeaderKey)?;
        take_field(&mut rest)?;
    }
    if rest.is_empty() { Ok(count as u32) } else { Err(RecordDefect::Length) }
}

impl<'a> IntoIterator for HeadersView<'a> {
    type Item = HeaderView<'a>;
    type IntoIter = HeadersIter<'a>;

    fn into_iter(self) -> HeadersIter<'a> {
        self.iter()
    }
}

/// One header of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeaderView<'a> {
    /// The key, UTF-8 by convention.
    pub key: &'a [u8],
    /// The value.
    pub value: Option<&'a [u8]>,
}

impl<'a> HeaderView<'a> {
    /// Returns the key as text.
    ///
    /// # Errors
    /// If the key is not UTF-8.
    pub fn key_str(&self) -> Result<&'a str, Utf8Error> {
        std::str::from_utf8(self.key)
    }
}

/// Iterates over the headers of a record.
#[derive(Clone, Debug)]
pub struct HeadersIter<'a> {
    left: u32,
    bytes: &'a [u8],
}

impl<'a> Iterator for HeadersIter<'a> {
    type Item = HeaderView<'a>;

    fn next(&mut self) -> Option<HeaderView<'a>> {
        self.left = self.left.checked_sub(1)?;
        // Cannot fail, because the headers were checked before.
        let key = take_field(&mut self.bytes).ok()??;
        let value = take_field(&mut self.bytes).ok()?;
        Some(HeaderView { key, value })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left as usize, Some(self.left as usize))
    }
}

impl ExactSizeIterator for HeadersIter<'_> {}
impl FusedIterator for HeadersIter<'_> {}

/// A record with offset and timestamp relative to its batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RawRecord<'a> {
    pub(crate) timestamp_delta: i64,
    pub(crate) offset_delta: i32,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
    headers: HeadersView<'a>,
}

/// Reads one record from the start of `source` and advances it.
///
/// This is the hot path of all readers. Inlined, a record takes 8 ns, otherwise twice as long.
#[inline(always)]
pub(crate) fn take_record<'a>(source: &mut &'a [u8]) -> Result<RawRecord<'a>, RecordDefect> {
    let length = read_varint(source)?;
    let length = usize::try_from(length).map_err(|_| RecordDefect::Length)?;
    let (mut body, rest) = source.split_at_checked(length).ok_or(RecordDefect::Length)?;
    // The record's own attributes are unused.
    body = body.get(1..).ok_or(RecordDefect::Length)?;
    let timestamp_delta = read_varlong(&mut body)?;
    let offset_delta = read_varint(&mut body)?;
    let key = take_field(&mut body)?;
    let value = take_field(&mut body)?;
    let headers = HeadersView { count: check_headers(body)?, bytes: body };
    *source = rest;
    Ok(RawRecord { timestamp_delta, offset_delta, key, value, headers })
}

/// Reads a length and its bytes from the start of `source` and advances it. A length of -1 is an absent field.
#[inline(always)]
fn take_field<'a>(source: &mut &'a [u8]) -> Result<Option<&'a [u8]>, RecordDefect> {
    let length = read_varint(source)?;
    if length < 0 {
        return if length == -1 { Ok(None) } else { Err(RecordDefect::Length) };
    }
    let (field, rest) = source.split_at_checked(length as usize).ok_or(RecordDefect::Length)?;
    *source = rest;
    Ok(Some(field))
}

/// A position between two records of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordPosition {
    index: u32,
    pub(crate) left: usize,
}

/// Iterates over the records of one batch.
///
/// Ends after the first error. Also checks that the number of records matches the header and that no data follows the
/// last one. Offsets may have gaps, because compaction leaves them.
#[derive(Clone, Debug)]
pub struct RecordIter<'a> {
    rest: &'a [u8],
    index: u32,
    count: u32,
    defect: Option<RecordDefect>,
    is_finished: bool,
    base_offset: i64,
    base_timestamp: i64,
    append_time: Option<i64>,
}

impl<'a> RecordIter<'a> {
    /// Iterates over the decompressed records `bytes` of a batch with `header`.
    ///
    /// # Errors
    /// [`BatchError::RecordCount`] if the count is negative or too large for the data.
    pub fn new(header: &BatchHeader, bytes: &'a [u8]) -> Result<RecordIter<'a>, BatchError> {
        let impossible = BatchError::RecordCount { record_count: header.record_count };
        let count = u32::try_from(header.record_count).map_err(|_| impossible.clone())?;
        if count as usize > bytes.len() / RECORD_SIZE_MIN {
            return Err(impossible);
        }
        let append_time =
            (header.timestamp_type() == TimestampType::LogAppendTime).then_some(header.max_timestamp);
        Ok(RecordIter {
            rest: bytes,
            index: 0,
            count,
            defect: None,
            is_finished: false,
            base_offset: header.base_offset,
            base_timestamp: header.base_timestamp,
            append_time,
        })
    }

    /// Returns the current position, for [`RecordIter::resume`].
    #[inline]
    pub fn mark(&self) -> RecordPosition {
        RecordPosition { index: self.index, left: self.rest.len() }
    }

    /// Continues at the position of another iterator over the same batch.
    ///
    /// # Errors
    /// Like [`RecordIter::new`]. A position of a different batch leads to invalid records, but never to a panic.
    pub fn resume(
        header: &BatchHeader,
        bytes: &'a [u8],
        position: RecordPosition,
    ) -> Result<RecordIter<'a>, BatchError> {
        let mut records = RecordIter::new(header, bytes)?;
        records.rest = &bytes[bytes.len() - position.left.min(bytes.len())..];
        records.index = position.index.min(records.count);
        Ok(records)
    }

    /// Returns the next record. `None` means the end or an invalid record; call [`RecordIter::finish`] to distinguish
    /// them.
    ///
    /// This is faster than [`Iterator::next`] in tight loops: a `Result` is returned through memory instead of
    /// registers, which takes longer than reading the record.
    #[inline(always)]
    pub fn next_record(&mut self) -> Option<RecordView<'a>> {
        if self.index == self.count || self.defect.is_some() {
            return None;
        }
        let raw = match take_record(&mut self.rest) {
            Ok(raw) => raw,
            Err(defect) => {
                self.fail(defect);
                return None;
            }
        };
        self.index += 1;
        Some(RecordView {
            offset: self.base_offset.wrapping_add(i64::from(raw.offset_delta)),
            timestamp: record_timestamp(self.append_time, self.base_timestamp, raw.timestamp_delta),
            key: raw.key,
            value: raw.value,
            headers: raw.headers,
        })
    }

    /// Checks whether [`RecordIter::next_record`] reached the end without an error.
    ///
    /// # Errors
    /// [`BatchError::Record`] for an invalid record, or for data after the last one.
    pub fn finish(&self) -> Result<(), BatchError> {
        let error = |defect| Err(BatchError::Record { index: self.index, defect });
        match self.defect {
            Some(defect) => error(defect),
            None if self.index == self.count && !self.rest.is_empty() => error(RecordDefect::TrailingBytes),
            None => Ok(()),
        }
    }

    #[cold]
    fn fail(&mut self, defect: RecordDefect) {
        let at_end = self.rest.is_empty() && defect == RecordDefect::Varint(VarintError::Truncated);
        self.defect = Some(if at_end { RecordDefect::Missing } else { defect });
    }
}

impl<'a> Iterator for RecordIter<'a> {
    type Item = Result<RecordView<'a>, BatchError>;

    #[inline]
    fn next(&mut self) -> Option<Result<RecordView<'a>, BatchError>> {
        if self.is_finished {
            return None;
        }
        if let Some(record) = self.next_record() {
            return Some(Ok(record));
        }
        self.is_finished = true;
        self.finish().err().map(Err)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        // An error can end the iteration early, or add one item for trailing data.
        (0, Some((self.count - self.index) as usize + 1))
    }
}

impl FusedIterator for RecordIter<'_> {}

/// Returns the timestamp of a record: the batch's append time if it has one, otherwise `base + delta`.
#[inline]
pub(crate) fn record_timestamp(append_time: Option<i64>, base: i64, delta: i64) -> i64 {
    match append_time {
        Some(time) => time,
        None => base.wrapping_add(delta),
    }
}
