//! The records that a poll returns: whole batches of one partition as bytes, and a cursor over their records.
//!
//! ```text
//!  bytes:   | batch 10..19 | batch 20..29 | control 30 | batch 31..40 |
//!  valid:         start_offset = 15 ──────────────────────▶ end_offset = 36
//! ```
//!
//! The bounds may lie inside a batch, so a poll of 500 records needs no copy. Decompressed records are kept with the
//! response, so the next poll continues where this one stopped.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use headwater_env::sync::Mutex;
use headwater_record::varint::read_varint;
use headwater_record::{
    AbortedFilter, AbortedTransaction, BatchError, BatchHeader, BatchView, Compression,
    DECOMPRESSED_BYTES_MAX, DecompressBuffer, DecompressError, RecordIter, RecordView, TopicPartition,
    batches,
};

use crate::error::{ClientError, TooLarge};

/// The offset of a record, the header of its batch, and its bytes.
pub(crate) type EncodedRecord<'a> = (i64, BatchHeader, &'a [u8]);

/// Consecutive whole batches of one partition. Only the records in `start_offset..end_offset` are part of the poll.
#[derive(Debug, Clone)]
pub struct FetchedPartition {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: i32,
    /// Whole batches.
    pub bytes: Bytes,
    /// Whether the caller must verify the checksums. False if they are verified, or `check.crcs` is off.
    pub checksums_due: bool,
    /// Records below this offset are skipped.
    pub start_offset: i64,
    /// Records at or after this offset are left for later polls; this is the position after this poll.
    pub end_offset: i64,
    /// Aborted transactions to skip, by first offset; empty unless `read_committed`.
    pub aborted: Vec<AbortedTransaction>,
    /// The high watermark when this was fetched.
    pub high_watermark: i64,
    /// The last stable offset when this was fetched, -1 if unknown.
    pub last_stable_offset: i64,
    /// The first offset still retained when this was fetched, -1 if unknown.
    pub log_start_offset: i64,
    /// The most bytes that one batch may expand to: `headwater.decoded.bytes.max`.
    pub decoded_bytes_max: usize,
    pub(super) decoded: Arc<Decoded>,
}

/// Where reading stopped inside a batch, with its decompressed records.
#[derive(Debug, Default)]
pub(super) struct Decoded(Mutex<Option<Block>>);

#[derive(Debug, Clone)]
struct Block {
    header: BatchHeader,
    /// All records of the batch, decompressed.
    records: Bytes,
    /// The next record begins here, after `done` others.
    position: usize,
    done: i32,
    /// No record before `position` has this offset or a later one.
    next_offset: i64,
}

impl Decoded {
    fn take(&self, base_offset: i64, from: i64) -> Option<Block> {
        let mut kept = self.0.lock();
        let block = kept.take_if(|block| block.header.base_offset == base_offset)?;
        Some(if block.next_offset > from {
            Block { position: 0, done: 0, next_offset: base_offset, ..block }
        } else {
            block
        })
    }

    fn store(&self, block: Option<Block>) {
        *self.0.lock() = block;
    }
}

impl FetchedPartition {
    /// What a header counts towards `decoded_bytes_max`. It can take two bytes in a batch, and this many as an object.
    pub const HEADER_BYTES: usize = 128;

    /// Creates a result from whole batches that were not fetched but read in another way, with verified checksums.
    pub fn from_batches(
        topic: Arc<str>,
        partition: i32,
        bytes: Bytes,
        start_offset: i64,
        end_offset: i64,
    ) -> Self {
        Self {
            topic,
            partition,
            bytes,
            checksums_due: false,
            start_offset,
            end_offset,
            aborted: Vec::new(),
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            decoded_bytes_max: DECOMPRESSED_BYTES_MAX,
            decoded: Arc::default(),
        }
    }

    /// Returns the topic and the partition.
    pub fn topic_partition(&self) -> TopicPartition {
        TopicPartition { topic: Arc::clone(&self.topic), partition: self.partition }
    }

    /// Returns a cursor over the records.
    pub fn records(&self) -> RecordCursor<'_> {
        RecordCursor {
            fetched: self,
            filter: AbortedFilter::new(self.aborted.clone()),
            position: 0,
            block: None,
        }
    }

    /// Returns the maximum number of records; the actual number is lower after compaction and with hidden batches.
    pub fn records_max(&self) -> usize {
        let counts = batches(&self.bytes).map_while(Result::ok).filter(|view| !view.header().is_control());
        counts.map(|view| count_between(view.header(), self.start_offset, self.end_offset)).sum()
    }

    #[cold]
    fn too_large(&self, offsets: Range<i64>) -> ClientError {
        let offsets = offsets.start.max(self.start_offset)..offsets.end;
        TooLarge {
            topic: Arc::clone(&self.topic),
            partition: self.partition,
            offsets,
            bytes_max: self.decoded_bytes_max,
        }
        .into()
    }

    fn corrupt(&self, offset: i64, error: &dyn std::fmt::Display) -> ClientError {
        ClientError::CorruptBatch {
            topic: Arc::clone(&self.topic),
            partition: self.partition,
            offset,
            reason: error.to_string(),
        }
    }
}

/// Returns the maximum number of records of a batch with offsets in `from..to`.
pub(super) fn count_between(header: &BatchHeader, from: i64, to: i64) -> usize {
    let range = header.next_offset().min(to).saturating_sub(header.base_offset.max(from)).max(0);
    usize::try_from(range.min(i64::from(header.record_count.max(0)))).unwrap_or_default()
}

/// Iterates over the records of a [`FetchedPartition`]. Skips records outside the bounds, control batches and aborted
/// records.
///
/// ```no_run
/// # fn show(fetched: &headwater_client::FetchedPartition) -> Result<(), headwater_client::ClientError> {
/// let mut cursor = fetched.records();
/// while let Some(record) = cursor.next_record()? {
///     println!("{} {:?}", record.offset, record.value);
/// }
/// # Ok(())
/// # }
/// ```
pub struct RecordCursor<'a> {
    fetched: &'a FetchedPartition,
    filter: AbortedFilter,
    position: usize,
    block: Option<Block>,
}

impl RecordCursor<'_> {
    /// Returns the next record, `None` at the end. It borrows from the cursor; see [`block`](Self::block) to keep it.
    ///
    /// After [`ClientError::TooLarge`], the next call continues behind the offsets of the error.
    #[inline]
    pub fn next_record(&mut self) -> Result<Option<RecordView<'_>>, ClientError> {
        loop {
            if self.block.is_none() && !self.next_block()? {
                return Ok(None);
            }
            let Some(RecordPlace { offset, start, done }) = self.step()? else { continue };
            if offset < self.fetched.start_offset {
                continue;
            }
            if offset >= self.fetched.end_offset {
                // Keep the decompressed records for the next poll.
                if let Some(mut block) = self.block.take() {
                    block.position = start;
                    block.done = done;
                    block.next_offset = offset;
                    self.fetched.decoded.store(Some(block));
                }
                self.position = self.fetched.bytes.len();
                return Ok(None);
            }
            return self.view(start, done).map(Some);
        }
    }

    /// Checks the next record, and returns it without decoding it.
    pub(crate) fn next_encoded(&mut self) -> Result<Option<EncodedRecord<'_>>, ClientError> {
        while self.block.is_some() || self.next_block()? {
            let Some(RecordPlace { offset, start, done }) = self.step()? else { continue };
            if offset >= self.fetched.end_offset {
                break;
            }
            if offset >= self.fetched.start_offset {
                self.view(start, done)?;
                return Ok(self
                    .block
                    .as_ref()
                    .map(|block| (offset, block.header, &block.records[start..block.position])));
            }
        }
        Ok(None)
    }

    /// Returns the decompressed records of the last record's batch; its key and value are slices of this.
    pub fn block(&self) -> Option<&Bytes> {
        self.block.as_ref().map(|block| &block.records)
    }

    /// Returns the header of the last record's batch.
    pub fn batch_header(&self) -> Option<&BatchHeader> {
        self.block.as_ref().map(|block| &block.header)
    }

    /// Advances past one record. Returns its place, or `None` at the end of the block.
    #[inline]
    fn step(&mut self) -> Result<Option<RecordPlace>, ClientError> {
        let Some(block) = self.block.as_mut() else { return Ok(None) };
        let rest = block.records.get(block.position..).unwrap_or_default();
        if block.done >= block.header.record_count {
            let base = block.header.base_offset;
            let trailing = rest.len();
            self.block = None;
            return match trailing {
                0 => Ok(None),
                _ => Err(self.fetched.corrupt(base, &format!("{trailing} bytes after the last record"))),
            };
        }
        let base = block.header.base_offset;
        let RecordExtent { offset, size } =
            record_extent(rest, base).ok_or_else(|| self.fetched.corrupt(base, &"a record is cut off"))?;
        let passed = RecordPlace { offset, start: block.position, done: block.done };
        block.position += size;
        block.done += 1;
        block.next_offset = offset.saturating_add(1);
        Ok(Some(passed))
    }

    #[inline]
    fn view(&self, start: usize, done: i32) -> Result<RecordView<'_>, ClientError> {
        let missing = || self.fetched.corrupt(self.fetched.start_offset, &"a record is missing");
        let block = self.block.as_ref().ok_or_else(missing)?;
        let header = BatchHeader { record_count: block.header.record_count - done, ..block.header };
        let corrupt = |error: BatchError| self.fetched.corrupt(block.header.base_offset, &error);
        let mut records = RecordIter::new(&header, &block.records[start..]).map_err(corrupt)?;
        let record = records.next().ok_or_else(missing)?.map_err(corrupt)?;
        if record.headers.len() > self.fetched.decoded_bytes_max / FetchedPartition::HEADER_BYTES {
            return Err(self.fetched.too_large(record.offset..record.offset.saturating_add(1)));
        }
        Ok(record)
    }

    /// Moves to the next batch with visible records; false at the end.
    fn next_block(&mut self) -> Result<bool, ClientError> {
        while let Some(rest) = self.fetched.bytes.get(self.position..).filter(|rest| !rest.is_empty()) {
            let view = BatchView::new(rest)
                .map_err(|error| self.fetched.corrupt(self.fetched.start_offset, &error))?;
            let header = *view.header();
            let start = self.position;
            self.position += header.size();
            let hidden =
                self.filter.hides(&view).map_err(|error| self.fetched.corrupt(header.base_offset, &error))?;
            if hidden || count_between(&header, self.fetched.start_offset, self.fetched.end_offset) == 0 {
                continue;
            }
            let block = match self.fetched.decoded.take(header.base_offset, self.fetched.start_offset) {
                Some(block) => block,
                None => Block {
                    header,
                    records: self.decompress(&view, start)?,
                    position: 0,
                    done: 0,
                    next_offset: header.base_offset,
                },
            };
            self.block = Some(block);
            return Ok(true);
        }
        Ok(false)
    }

    fn decompress(&self, view: &BatchView<'_>, start: usize) -> Result<Bytes, ClientError> {
        let corrupt = |error: &dyn std::fmt::Display| self.fetched.corrupt(view.header().base_offset, error);
        let too_large = || self.fetched.too_large(view.header().base_offset..view.header().next_offset());
        let encoded = view.encoded_records();
        let bytes_max = self.fetched.decoded_bytes_max;
        match view.header().compression().map_err(|error| corrupt(&error))? {
            Compression::None if encoded.len() > bytes_max => Err(too_large()),
            Compression::None => {
                let end = start + view.bytes().len();
                Ok(self.fetched.bytes.slice(end - encoded.len()..end))
            }
            codec => {
                let mut buffer = DecompressBuffer::new();
                match buffer.decompress(codec, encoded, bytes_max) {
                    Ok(_) => Ok(Bytes::from(buffer.into_vec())),
                    Err(DecompressError::TooLarge { .. }) => Err(too_large()),
                    Err(error) => Err(corrupt(&error)),
                }
            }
        }
    }
}

/// The place of a record in its block.
struct RecordPlace {
    offset: i64,
    /// The position of its first byte.
    start: usize,
    /// The number of records before it.
    done: i32,
}

/// The offset of a record, and its encoded size in bytes.
struct RecordExtent {
    offset: i64,
    size: usize,
}

/// Returns the extent of the record at the start of `bytes`.
#[inline]
fn record_extent(bytes: &[u8], base_offset: i64) -> Option<RecordExtent> {
    let mut rest = bytes;
    let length = usize::try_from(read_varint(&mut rest).ok()?).ok()?;
    let prefix = bytes.len() - rest.len();
    // Attributes, timestamp delta, offset delta.
    let mut body = rest.get(1..length)?;
    headwater_record::varint::read_varlong(&mut body).ok()?;
    let delta = read_varint(&mut body).ok()?;
    Some(RecordExtent { offset: base_offset.wrapping_add(i64::from(delta)), size: prefix + length })
}
