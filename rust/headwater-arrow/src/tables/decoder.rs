//! Decodes raw Kafka batches into Arrow batches.
//!
//! The decoder gets a range of whole Kafka batches and fills columns until they are full or the range is used up. It
//! can pause between any two records. It skips records outside the requested offsets, times and keys, those that
//! a selector rejects, control batches, and records of aborted transactions.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_buffer::Buffer;
use bytes::Bytes;
use headwater_client::TooLarge;
use headwater_record::{
    AbortedFilter, BatchError, BatchHeader, BatchView, Compression, DECOMPRESSED_BYTES_MAX, DecompressBuffer,
    DecompressError, RecordIter, RecordPosition, RecordView, TimestampType, TopicPartition,
};

use super::error::DecodeError;
use super::key_set::KeySet;
use super::projection::Projection;
use super::records::{Block, Columns};
use super::selector::{Matcher, Selector};
use super::survey::Survey;
use super::value_decoder::Version;
use crate::formats::csv::Csv;
use crate::sources::RawBatches;

/// Views point into a copy of a decompressed batch up to this size. A larger one gets its own buffer.
const COPIED_BYTES_MAX: usize = 16 << 10;

/// The maximum size of an Arrow batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchLimits {
    /// Maximum number of rows; at least 1.
    pub rows: usize,
    /// Maximum size of keys, values and headers in bytes, unless a single record is larger.
    pub bytes: usize,
    /// Maximum decompressed size of one Kafka batch in bytes: `headwater.decoded.bytes.max`. A quarter of it also
    /// limits `bytes`.
    pub decompressed: usize,
}

impl Default for BatchLimits {
    /// 64 Ki rows, 64 MiB, 256 MiB.
    fn default() -> BatchLimits {
        BatchLimits { rows: 65_536, bytes: 64 << 20, decompressed: DECOMPRESSED_BYTES_MAX }
    }
}

/// The versions of the decoders of keys and values.
pub(crate) type DecoderVersion = [Option<Version>; 2];

/// Why filling stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Filled {
    /// A limit is reached: take the batch, which may be empty, then continue.
    Full,
    /// The range is used up: pass the next one to [`Decoder::begin`], or take the batch.
    UsedUp,
}

/// Turns raw batches into Arrow batches.
pub struct Decoder {
    limits: BatchLimits,
    times: RangeInclusive<i64>,
    keys: Option<KeySet>,
    matcher: Option<Box<Matcher>>,
    csv: Option<Arc<Csv>>,
    columns: Columns,
    buffer: DecompressBuffer,
    input: Option<Input>,
    position: i64,
    /// The bytes that were decompressed, or that views keep in memory, since the last Arrow batch. Columns that are not
    /// selected and records that are skipped count too.
    expanded: usize,
}

/// The range of Kafka batches being decoded.
struct Input {
    topic: Arc<str>,
    partition: i32,
    raw: RawBatches,
    /// Whether the bytes must end with a whole batch.
    is_whole: bool,
    range: Range<i64>,
    at: usize,
    open: Option<OpenBatch>,
    aborted: AbortedFilter,
    // Only valid for the Arrow batch under construction.
    block: Option<Block>,
}

/// A partially decoded Kafka batch.
struct OpenBatch {
    header: BatchHeader,
    records: Records,
    /// The next record and its offset, after a pause.
    position: Option<(RecordPosition, i64)>,
}

enum Records {
    /// In the raw bytes.
    Plain(Range<usize>),
    /// In the decoder's buffer.
    Decompressed,
    /// In a separate buffer, because columns point into it.
    Shared(Bytes),
}

impl Decoder {
    /// Creates a decoder for the columns of `projection`.
    pub fn new(projection: Projection, limits: BatchLimits) -> Decoder {
        Decoder {
            limits: BatchLimits {
                rows: limits.rows.max(1),
                bytes: limits.bytes.min(limits.decompressed / 4),
                ..limits
            },
            times: i64::MIN..=i64::MAX,
            keys: None,
            matcher: None,
            csv: projection.csv.clone(),
            columns: Columns::new(projection),
            buffer: DecompressBuffer::new(),
            input: None,
            position: 0,
            expanded: 0,
        }
    }

    /// Limits the decoder to records whose timestamp (in ms) lies in `times`.
    pub fn with_times(self, times: RangeInclusive<i64>) -> Decoder {
        Decoder { times, ..self }
    }

    /// Limits the decoder to records with these keys.
    pub(crate) fn with_keys(self, keys: Option<KeySet>) -> Decoder {
        Decoder { keys, ..self }
    }

    /// Limits the decoder to the records that `selector` accepts.
    pub(crate) fn with_selector(self, selector: Option<&Selector>) -> Decoder {
        Decoder { matcher: selector.map(|selector| Box::new(selector.matcher())), ..self }
    }

    /// Makes the decoder add all its records to `survey`.
    pub(crate) fn surveying(mut self, survey: Survey) -> Decoder {
        self.columns.survey = Some(survey);
        self
    }

    /// Returns the survey of the records so far.
    pub(crate) fn survey(&self) -> Survey {
        self.columns.survey.unwrap_or_default()
    }

    /// Returns a decoder for another thread. It fails at a schema that this one has not seen, and has its own warnings.
    /// If its [version](Decoder::version) stays the same, it has decoded exactly what this one would have.
    pub(crate) fn fork(&self) -> Decoder {
        let times = self.times.clone();
        let columns = self.columns.fork();
        Decoder {
            limits: self.limits,
            times,
            keys: self.keys.clone(),
            matcher: self.matcher.as_ref().map(|own| Box::new(own.selector.matcher())),
            csv: self.csv.clone(),
            columns,
            buffer: DecompressBuffer::new(),
            input: None,
            position: 0,
            expanded: 0,
        }
    }

    /// Returns a value that changes whenever the decoder learns a schema or adds a warning.
    pub(crate) fn version(&self) -> DecoderVersion {
        self.columns.version()
    }

    /// Like [`Decoder::begin`], for bytes that end with a whole batch. An incomplete one is damaged.
    pub(crate) fn begin_whole(
        &mut self,
        topic: &Arc<str>,
        partition: i32,
        raw: RawBatches,
        range: Range<i64>,
    ) {
        self.begin(topic, partition, raw, range);
        if let Some(input) = &mut self.input {
            input.is_whole = true;
        }
    }

    /// Returns the next rows of the range; `None` once it is used up. Fails like [`Decoder::fill`] and [`Decoder::take`].
    pub(crate) fn next_rows(&mut self) -> Result<Option<RecordBatch>, DecodeError> {
        loop {
            let filled = self.fill()?;
            if self.rows() > 0 {
                return self.take().map(Some);
            }
            if self.expanded > 0 || filled == Filled::Full {
                // Frees the buffers of the records that were left out.
                self.take()?;
            }
            if filled == Filled::UsedUp {
                return Ok(None);
            }
        }
    }

    /// Returns the columns it fills.
    pub fn projection(&self) -> &Projection {
        self.columns.projection()
    }

    /// Sets the next range of batches; only records with offsets in `range` are decoded. The rest of the previous range
    /// is dropped.
    pub fn begin(&mut self, topic: &Arc<str>, partition: i32, raw: RawBatches, range: Range<i64>) {
        self.position = range.start;
        self.input = Some(Input {
            topic: topic.clone(),
            partition,
            aborted: AbortedFilter::new(raw.aborted.clone()),
            raw,
            is_whole: false,
            range,
            at: 0,
            open: None,
            block: None,
        });
    }

    /// Returns the offset after the last record decoded or skipped, where reading continues.
    pub fn position(&self) -> i64 {
        self.position
    }

    /// Returns the number of rows collected so far.
    pub fn rows(&self) -> usize {
        self.columns.rows()
    }

    /// Returns the bytes that were decompressed or kept for the collected rows.
    pub(crate) fn expanded(&self) -> usize {
        self.expanded
    }

    /// Returns the first record that is not in the batch just taken; `None` if the range is used up.
    pub(crate) fn first_untaken(&self) -> Option<(TopicPartition, i64)> {
        self.columns.first_of_rest().or_else(|| {
            let input = self.input.as_ref()?;
            let paused = input.open.as_ref().and_then(|open| open.position);
            let offset = paused.map_or(self.position, |(_, offset)| offset).min(input.range.end);
            Some((TopicPartition::new(input.topic.clone(), input.partition), offset))
        })
    }

    /// Decodes until a limit is reached or the range is used up. Ignores an incomplete batch at the end of the range.
    ///
    /// # Errors
    /// [`DecodeError::Corrupt`]. Drop the collected rows then: they may contain records of the damaged batch.
    /// After [`DecodeError::TooLarge`], they are valid.
    pub fn fill(&mut self) -> Result<Filled, DecodeError> {
        if self.columns.has_rest() {
            return Ok(Filled::Full);
        }
        let Some(mut input) = self.input.take() else { return Ok(Filled::UsedUp) };
        let filled = self.fill_from(&mut input);
        if matches!(filled, Ok(Filled::Full)) {
            self.input = Some(input);
        } else if self.columns.wants_blocks() {
            self.expanded += input.raw.bytes.len();
        }
        filled
    }

    fn fill_from(&mut self, input: &mut Input) -> Result<Filled, DecodeError> {
        loop {
            if let Some(open) = &mut input.open {
                let before = self.columns.rows();
                let context =
                    FillContext { columns: &mut self.columns, limits: self.limits, buffer: &self.buffer };
                let mut filter = Filter {
                    offsets: input.range.clone(),
                    times: self.times.clone(),
                    keys: self.keys.as_ref(),
                    matcher: self.matcher.as_deref_mut(),
                    topic: &input.topic,
                    partition: input.partition,
                    csv: self.csv.as_deref(),
                };
                let filled = context.fill(&input.raw.bytes, &mut input.block, &mut filter, open);
                let rows = self.columns.rows() - before;
                let timestamp_type = open.header.timestamp_type() as i32;
                self.columns.note_run(&input.topic, input.partition, timestamp_type, rows);
                match filled.map_err(|error| input.corrupt(error, self.position))? {
                    StopReason::Limit(..) => return Ok(Filled::Full),
                    StopReason::TooLarge(offset) => {
                        return Err(input.too_large(offset..offset + 1, self.limits));
                    }
                    StopReason::Undecided(error) => return Err(*error),
                    StopReason::BatchEnd | StopReason::RunFull => input.close_batch(&mut self.position),
                }
            }
            if self.expanded > self.limits.decompressed / 2 {
                return Ok(Filled::Full);
            }
            if !self.open_next(input)? {
                return Ok(Filled::UsedUp);
            }
        }
    }

    /// Opens the next batch with requested records. Returns false at the end.
    fn open_next(&mut self, input: &mut Input) -> Result<bool, DecodeError> {
        while self.position < input.range.end {
            let batch = match BatchView::new(&input.raw.bytes[input.at..]) {
                Ok(batch) => batch,
                Err(BatchError::Incomplete { .. })
                    if !input.is_whole || input.at == input.raw.bytes.len() =>
                {
                    return Ok(false);
                }
                Err(error) => return Err(input.corrupt(error, self.position)),
            };
            let header = *batch.header();
            if header.base_offset.max(input.range.start) >= input.range.end {
                self.position = self.position.max(input.range.end);
                return Ok(false);
            }
            // Batches before the requested ones may contain the marker that ends an aborted transaction.
            let passed = header.last_offset() < self.position;
            if passed && input.aborted.is_exhausted() {
                input.at += header.size();
                continue;
            }
            if !input.raw.verified {
                batch.verify_crc().map_err(|error| input.corrupt(error, header.base_offset))?;
            }
            let hidden =
                input.aborted.hides(&batch).map_err(|error| input.corrupt(error, header.base_offset))?;
            if passed || hidden || self.is_outside_times(&header) {
                input.at += header.size();
                self.position = self.position.max(header.next_offset());
                continue;
            }
            let records = self.decompress(&batch, input.at).map_err(|error| match error {
                BatchError::Decompress(DecompressError::TooLarge { .. }) => {
                    input.too_large(header.base_offset..header.next_offset(), self.limits)
                }
                error => input.corrupt(error, header.base_offset),
            })?;
            self.reserve(&header, &records);
            input.open = Some(OpenBatch { header, records, position: None });
            return Ok(true);
        }
        Ok(false)
    }

    /// Returns whether the header proves that no record of the batch has a requested timestamp.
    fn is_outside_times(&self, header: &BatchHeader) -> bool {
        match header.timestamp_type() {
            TimestampType::LogAppendTime => !self.times.contains(&header.max_timestamp),
            // The header has no smallest timestamp, and some producers leave the largest one at -1.
            TimestampType::CreateTime => (0..*self.times.start()).contains(&header.max_timestamp),
        }
    }

    fn decompress(&mut self, batch: &BatchView<'_>, at: usize) -> Result<Records, BatchError> {
        let codec = batch.header().compression()?;
        if codec == Compression::None {
            if batch.encoded_records().len() > self.limits.decompressed {
                return Err(DecompressError::TooLarge { codec, limit: self.limits.decompressed }.into());
            }
            let size = batch.header().size();
            return Ok(Records::Plain(at + size - batch.encoded_records().len()..at + size));
        }
        let length = self.buffer.decompress(codec, batch.encoded_records(), self.limits.decompressed)?.len();
        if self.columns.wants_blocks() && length > COPIED_BYTES_MAX {
            let bytes = std::mem::take(&mut self.buffer).into_vec();
            self.expanded += bytes.capacity();
            return Ok(Records::Shared(Bytes::from(bytes)));
        }
        self.expanded += length;
        Ok(Records::Decompressed)
    }

    /// Reserves space for the batch's records, up to the limits of the Arrow batch.
    fn reserve(&mut self, header: &BatchHeader, records: &Records) {
        let size = match records {
            Records::Plain(range) => range.len(),
            Records::Decompressed => self.buffer.bytes().len(),
            Records::Shared(bytes) => bytes.len(),
        };
        // A record takes at least 7 bytes, so a wrong count in the header cannot allocate more than that allows.
        let count = usize::try_from(header.record_count).unwrap_or_default().min(size / 7);
        let rows = count.min(self.limits.rows - self.columns.rows().min(self.limits.rows));
        self.columns.reserve(rows, size.min(self.limits.bytes.saturating_sub(self.columns.bytes())));
    }

    /// Returns the collected rows as a batch, which may be empty. If their typed columns are large, some
    /// [rows](Decoder::rows) stay for the next call.
    ///
    /// # Errors
    /// [`DecodeError::BadValue`]. [`DecodeError::Arrow`] would be a bug in this crate.
    pub fn take(&mut self) -> Result<RecordBatch, DecodeError> {
        if let Some(input) = &mut self.input {
            input.block = None;
        }
        self.expanded = 0;
        self.columns.take()
    }
}

impl Input {
    fn close_batch(&mut self, position: &mut i64) {
        if let Some(open) = self.open.take() {
            self.at += open.header.size();
            *position = open.header.next_offset().min(self.range.end).max(*position);
        }
    }

    fn too_large(&self, offsets: Range<i64>, limits: BatchLimits) -> DecodeError {
        let offsets = offsets.start.max(self.range.start)..offsets.end;
        TooLarge {
            topic: self.topic.clone(),
            partition: self.partition,
            offsets,
            bytes_max: limits.decompressed,
        }
        .into()
    }

    fn corrupt(&self, source: BatchError, offset: i64) -> DecodeError {
        let file = self.raw.file.as_ref().map(|file| crate::sources::error::FilePosition {
            path: file.path.clone(),
            position: file.position + self.at as u64,
        });
        let offset = self.open.as_ref().map_or(offset, |open| open.header.base_offset);
        DecodeError::Corrupt { topic: self.topic.clone(), partition: self.partition, offset, file, source }
    }
}

/// The records to decode.
struct Filter<'a> {
    offsets: Range<i64>,
    times: RangeInclusive<i64>,
    keys: Option<&'a KeySet>,
    matcher: Option<&'a mut Matcher>,
    topic: &'a Arc<str>,
    partition: i32,
    /// The format whose header is left out.
    csv: Option<&'a Csv>,
}

/// The state that the inner loop uses.
struct FillContext<'a> {
    columns: &'a mut Columns,
    limits: BatchLimits,
    buffer: &'a DecompressBuffer,
}

impl FillContext<'_> {
    fn fill(
        self,
        raw: &Bytes,
        raw_block: &mut Option<Block>,
        filter: &mut Filter<'_>,
        open: &mut OpenBatch,
    ) -> Result<StopReason, BatchError> {
        let FillContext { columns, limits, buffer } = self;
        let block = block_of(columns, raw, raw_block, buffer, &open.records);
        let bytes = match &open.records {
            Records::Plain(range) => &raw[range.clone()],
            Records::Decompressed => buffer.bytes(),
            Records::Shared(bytes) => bytes,
        };
        let mut records = match open.position {
            None => RecordIter::new(&open.header, bytes)?,
            Some((position, _)) => RecordIter::resume(&open.header, bytes, position)?,
        };
        let mut run = Vec::with_capacity(RUN_LENGTH.min(open.header.record_count.max(0) as usize));
        loop {
            let taken = take_run(columns, limits, filter, &mut records, &mut run)?;
            columns.append(&run, taken.size, block);
            match taken.stopped {
                StopReason::RunFull => {}
                StopReason::Limit(position, offset) => {
                    open.position = Some((position, offset));
                    return Ok(taken.stopped);
                }
                end => return Ok(end),
            }
        }
    }
}

/// Records appended to the columns at once: as many 100-byte records as fit into the L1 cache.
const RUN_LENGTH: usize = 64;

struct TakenRun {
    size: usize,
    stopped: StopReason,
}

enum StopReason {
    RunFull,
    BatchEnd,
    /// The record at this position and offset must wait for the next Arrow batch.
    Limit(RecordPosition, i64),
    /// The headers of the record at this offset make it too large for any batch.
    TooLarge(i64),
    /// The selector cannot tell whether a record matches.
    Undecided(Box<DecodeError>),
}

/// Replaces `run` with the next requested records.
fn take_run<'a>(
    columns: &Columns,
    limits: BatchLimits,
    filter: &mut Filter<'_>,
    records: &mut RecordIter<'a>,
    run: &mut Vec<RecordView<'a>>,
) -> Result<TakenRun, BatchError> {
    run.clear();
    let rows = columns.rows();
    let bytes = columns.bytes();
    let mut size = 0;
    while run.len() < RUN_LENGTH {
        let before = records.mark();
        let Some(record) = records.next_record() else {
            records.finish()?;
            return Ok(TakenRun { size, stopped: StopReason::BatchEnd });
        };
        if !filter.offsets.contains(&record.offset)
            || !filter.times.contains(&record.timestamp)
            || filter.keys.is_some_and(|keys| !keys.contains(record.key))
            || filter
                .csv
                .is_some_and(|csv| record.value.is_some_and(|value| csv.is_header(value, record.offset)))
        {
            continue;
        }
        if let Some(matcher) = &mut filter.matcher {
            let place = (filter.topic, filter.partition, record.offset);
            let headers = || record.headers.iter().map(|header| (header.key, header.value));
            match matcher.matches(place, [record.key, record.value], headers) {
                Ok(true) => {}
                Ok(false) => continue,
                Err(error) => return Ok(TakenRun { size, stopped: StopReason::Undecided(Box::new(error)) }),
            }
        }
        let grown = size + columns.size_of(&record);
        let row = rows + run.len();
        if row >= limits.rows || bytes + grown > limits.bytes {
            if row > 0 {
                return Ok(TakenRun { size, stopped: StopReason::Limit(before, record.offset) });
            }
            if grown > limits.decompressed {
                return Ok(TakenRun { size, stopped: StopReason::TooLarge(record.offset) });
            }
        }
        size = grown;
        run.push(record);
    }
    Ok(TakenRun { size, stopped: StopReason::RunFull })
}

/// Returns the block that views of these records point into.
fn block_of(
    columns: &mut Columns,
    raw: &Bytes,
    raw_block: &mut Option<Block>,
    buffer: &DecompressBuffer,
    records: &Records,
) -> Option<Block> {
    if !columns.wants_blocks() {
        return None;
    }
    match records {
        Records::Shared(bytes) => Some(columns.add_block(Buffer::from(bytes.clone()))),
        Records::Decompressed => Some(columns.add_copy(buffer.bytes())),
        Records::Plain(_) => {
            Some(*raw_block.get_or_insert_with(|| columns.add_block(Buffer::from(raw.clone()))))
        }
    }
}
