//! Cuts the ranges of a pass into pieces, which any thread can decode.
//!
//! The first piece is small, so that a reader who only wants a few rows gets them at once. Later ones stay small if the
//! threads find that their records expand much, through compression or thousands of empty columns. Otherwise those of a
//! wide table are larger, because each piece costs some time for each column.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use arrow_schema::{Fields, Schema};
use headwater_client::checkpoint::{Loss, LossKind};
use headwater_record::{BatchHeader, BatchView, Compression};

use super::error::ScanError;
use super::plan::ScanPlan;
use super::progress::Progress;
use super::read_cache::{Content, Part};
use crate::interrupt::Interrupt;
use crate::sources::error::SourceError;
use crate::sources::{RawBatches, Reading, Stored, TopicSource};
use crate::tables::decoder::Decoder;
use crate::tables::projection::BytesLayout;
use crate::tables::selection::CachedRows;

/// The size of the first piece. Each of the next ones is twice as large, up to [`ScanPlan::piece_bytes`].
const FIRST_PIECE_BYTES: usize = 256 << 10;
/// The smallest piece, however much its records expand.
const PIECE_BYTES_MIN: usize = 16 << 10;
/// The bytes of a piece for each column, with which decoding takes most of its time. They give it some hundred rows.
const COLUMN_BYTES: usize = 6 << 10;
/// For that, a piece can be this many times [`ScanPlan::piece_bytes`].
const WIDE_FACTOR_MAX: usize = 4;
/// How many times smaller a piece of compressed batches is.
const COMPRESSION_RATIO: usize = 4;

/// Whole batches of one partition.
pub(super) struct Piece {
    pub(super) topic: Arc<str>,
    pub(super) partition: i32,
    /// The offsets to decode. The batches may have others too.
    pub(super) offsets: Range<i64>,
    pub(super) stored: Stored,
}

impl Piece {
    /// Reads the batches if necessary, gives them to `decoder`, and returns them.
    pub(super) fn open(&self, decoder: &mut Decoder) -> Result<RawBatches, ScanError> {
        let raw =
            self.stored.load().map_err(|error| ScanError::source(&self.topic, (self.partition, error)))?;
        decoder.begin_whole(&self.topic, self.partition, raw.clone(), self.offsets.clone());
        Ok(raw)
    }
}

/// The next unit of work in a pass.
pub(super) enum Step {
    Piece(Arc<Piece>),
    /// Rows that an earlier pass has decoded.
    Rows(Vec<CachedRows>),
    /// The source no longer has these records.
    Lost(Loss),
}

/// The unread part of a pass.
pub(super) struct Pieces {
    topic: Arc<str>,
    parts: VecDeque<Part>,
    bytes: usize,
    bytes_max: usize,
    /// The size that the columns need.
    bytes_min: usize,
    is_compressed: bool,
    /// The largest piece whose result is expected to stay within the memory budget of a worker.
    fitting_bytes: usize,
    /// Announced at the first step, so that nothing is fetched for a pass that never begins.
    reading: Option<Reading>,
    progress: Progress,
}

impl Pieces {
    pub(super) fn new(topic: &Arc<str>, parts: VecDeque<Part>, plan: &ScanPlan) -> Pieces {
        let unread = parts.iter().filter(|part| matches!(part.content, Content::Unread));
        let reading = Reading {
            ranges: unread.map(|part| (part.partition, part.offsets.clone())).collect(),
            time_max: plan.end.time_ms.map(|_| *plan.times().end()),
            maps_files: plan.projection.layout() == BytesLayout::View,
        };
        let topic = topic.clone();
        let bytes_max = plan.piece_bytes;
        for part in &parts {
            plan.progress.expect(part.offsets.end.abs_diff(part.offsets.start));
        }
        Pieces {
            topic,
            parts,
            bytes: FIRST_PIECE_BYTES.min(bytes_max),
            bytes_max,
            bytes_min: 0,
            is_compressed: false,
            fitting_bytes: usize::MAX,
            reading: Some(reading),
            progress: plan.progress.clone(),
        }
    }

    pub(super) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Adjusts the size of the next pieces, so that their results take about `target_bytes`. `piece` produced
    /// `result_bytes`.
    pub(super) fn adapt(&mut self, piece: &Piece, result_bytes: usize, target_bytes: usize) {
        if result_bytes == 0 {
            return;
        }
        let fitting = piece.stored.bytes() as u64 * target_bytes as u64 / result_bytes as u64;
        let fitting = usize::try_from(fitting).unwrap_or(usize::MAX).max(PIECE_BYTES_MIN);
        // A small result may be mostly spare capacity, so it is no reason for smaller pieces.
        self.fitting_bytes =
            if result_bytes > target_bytes { fitting } else { fitting.max(self.fitting_bytes) };
    }

    /// Makes the next pieces large enough for the columns of these fields.
    pub(super) fn set_columns(&mut self, fields: &Fields) {
        let columns = Schema::new(fields.clone()).flattened_fields().len();
        self.bytes_min = (columns * COLUMN_BYTES).min(WIDE_FACTOR_MAX * self.bytes_max);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Returns whether the next step can be taken without waiting for the network.
    pub(super) fn has_arrived(&self, source: &mut dyn TopicSource) -> bool {
        let unread = self.parts.front().filter(|part| matches!(part.content, Content::Unread));
        unread.is_none_or(|part| source.has_arrived(part.partition, part.offsets.start))
    }

    /// Returns the next step. There is none after an error.
    pub(super) fn next(
        &mut self,
        source: &mut dyn TopicSource,
        interrupt: &dyn Interrupt,
    ) -> Result<Option<Step>, ScanError> {
        if let Some(reading) = self.reading.take() {
            source.announce(&reading);
        }
        while let Some(Part { partition, offsets, content }) = self.parts.pop_front() {
            let step = match content {
                Content::Rows(rows) => {
                    self.progress.advance(offsets.end.abs_diff(offsets.start), 0);
                    Some(Step::Rows(rows))
                }
                Content::Fetched(raw) => self.cut(partition, offsets, raw),
                Content::Unread => self.read(source, partition, offsets, interrupt).map_err(|error| {
                    self.parts.clear();
                    ScanError::source(&self.topic, (partition, error))
                })?,
            };
            if step.is_some() {
                return Ok(step);
            }
        }
        Ok(None)
    }

    fn piece_bytes(&self) -> usize {
        let bytes = self.bytes.max(self.bytes_min);
        let bytes = if self.is_compressed { bytes / COMPRESSION_RATIO } else { bytes };
        bytes.min(self.fitting_bytes)
    }

    /// Makes these offsets the next part, unless there are none.
    fn continue_with(&mut self, partition: i32, offsets: Range<i64>, content: Content) {
        if !offsets.is_empty() {
            self.parts.push_front(Part { partition, offsets, content });
        }
    }

    fn read(
        &mut self,
        source: &mut dyn TopicSource,
        partition: i32,
        offsets: Range<i64>,
        interrupt: &dyn Interrupt,
    ) -> Result<Option<Step>, SourceError> {
        interrupt.check()?;
        let Range { start, end } = offsets;
        let (next, step) = match source.read(partition, offsets, self.piece_bytes(), interrupt) {
            Err(SourceError::OffsetOutOfRange { start: first, .. }) if first > start => {
                (first, Step::Lost(Loss::deleted(&self.topic, partition, start..first)))
            }
            Err(SourceError::Gap(gap)) => {
                let reason = "deleted before the backup";
                let loss = Loss::of_offsets(LossKind::NotCopied, &self.topic, partition, &gap, reason);
                (gap.end, Step::Lost(loss))
            }
            Err(error) => return Err(error),
            Ok(Stored::InLog(batches)) if batches.last.next_offset() > start => {
                let last = batches.last;
                (last.next_offset(), self.piece(partition, start..end, Stored::InLog(batches), Some(last)))
            }
            Ok(stored) => {
                let mut raw = stored.load()?;
                let end_of_whole_batches = || {
                    let last = headwater_record::batches(&raw.bytes).map_while(Result::ok).last()?;
                    Some(last.header().next_offset())
                };
                match raw.end_offset.or_else(end_of_whole_batches).filter(|next| *next > start) {
                    Some(next) => {
                        raw.end_offset = Some(next);
                        self.continue_with(partition, next..end, Content::Unread);
                        self.continue_with(partition, start..next.min(end), Content::Fetched(raw));
                        return Ok(None);
                    }
                    // The decoder reports the damage.
                    None if !raw.bytes.is_empty() && BatchView::new(&raw.bytes).is_err() => {
                        (end, self.piece(partition, start..end, Stored::Loaded(raw), None))
                    }
                    None => return Err(SourceError::Missing { offset: start, end }),
                }
            }
        };
        self.continue_with(partition, next..end, Content::Unread);
        Ok(Some(step))
    }

    /// Cuts the first piece off `raw`. Returns `None` if that has none of these offsets.
    fn cut(&mut self, partition: i32, offsets: Range<i64>, mut raw: RawBatches) -> Option<Step> {
        let (first, last) = raw.split_off(self.piece_bytes())?;
        let next = last.next_offset().max(offsets.start);
        self.continue_with(partition, next..offsets.end, Content::Fetched(raw));
        (next > offsets.start).then(|| self.piece(partition, offsets, Stored::Loaded(first), Some(last)))
    }

    /// Returns the piece for the start of `offsets`, which ends with the batch `last`.
    fn piece(
        &mut self,
        partition: i32,
        offsets: Range<i64>,
        stored: Stored,
        last: Option<BatchHeader>,
    ) -> Step {
        let end = last.map_or(offsets.end, |last| last.next_offset().min(offsets.end));
        self.is_compressed =
            last.is_some_and(|last| last.compression().is_ok_and(|codec| codec != Compression::None));
        self.progress.advance(end.abs_diff(offsets.start), stored.bytes());
        // Pieces only grow within a long range. With many short ranges, most of a large read would be wasted.
        if end < offsets.end {
            self.bytes = (2 * self.bytes).min(self.bytes_max);
        }
        Step::Piece(Arc::new(Piece {
            topic: self.topic.clone(),
            partition,
            offsets: offsets.start..end,
            stored,
        }))
    }
}
