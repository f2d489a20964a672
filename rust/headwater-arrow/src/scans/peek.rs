//! Reads a few records of a topic, to recognize its format.

use std::cmp::Reverse;
use std::ops::Range;

use arrow_array::RecordBatch;
use arrow_array::cast::AsArray;

use super::error::ScanError;
use super::extent::Extent;
use super::kept::Kept;
use super::pieces::{Pieces, Step};
use super::plan::ScanPlan;
use crate::formats::options::{Decoding, Part};
use crate::formats::reader::Reader;
use crate::formats::recognize::Recognizer;
use crate::sources::{Stored, TopicSource};
use crate::tables::decoder::{BatchLimits, Decoder};
use crate::tables::error::DecodeError;
use crate::tables::projection::{Column, Projection};
use crate::tables::value_decoder::schema_header;

/// How many partitions [`Peek::read`] looks at, and how many offsets at each of their ends.
const PARTITIONS_MAX: usize = 8;
const OFFSETS_PER_END: i64 = 10;
/// How many values [`first_record_type`] examines. Plain JSON has no type, and must not be read twice.
const TYPE_SEARCH_VALUES: usize = 100;
/// The most fetched bytes that are kept for the next pass.
const KEPT_BYTES_MAX: usize = 16 << 20;

/// The first and the last records of the longest partitions.
pub struct Peek(Vec<RecordBatch>);

impl Peek {
    /// Reads the records within the offsets of `plan`, and adds what it fetches to `kept`. Blocking.
    ///
    /// # Errors
    /// [`ScanError`].
    pub fn read(plan: &ScanPlan, source: &mut dyn TopicSource, kept: &mut Kept) -> Result<Peek, ScanError> {
        let (extent, mut batches) = (plan.extent_in(source)?, Vec::new());
        let mut ranges = extent.ranges();
        ranges.sort_by_key(|(_, range)| Reverse(range.end - range.start));
        ranges.truncate(PARTITIONS_MAX);
        ranges.sort_by_key(|(partition, _)| *partition);
        let ends = ranges.into_iter().map(|(partition, Range { start, end })| {
            let middle = end.min(start + OFFSETS_PER_END);
            ((partition, start..middle), (partition, middle.max(end - OFFSETS_PER_END)..end))
        });
        let any_time =
            ScanPlan { interrupt: plan.interrupt.clone(), limits: plan.limits, ..ScanPlan::default() };
        // The fetch of the first records often brings the last ones too.
        for ranges in <[Vec<_>; 2]>::from(ends.unzip::<_, _, Vec<_>, Vec<_>>()) {
            read(&any_time, &extent, &ranges, source, kept, &mut |batch| {
                batches.push(batch);
                Ok(true)
            })?;
        }
        Ok(Peek(batches))
    }

    /// Shows the values to `recognizer`. Blocking.
    ///
    /// # Errors
    /// The schema registry has failed.
    pub fn show_to(&self, recognizer: &mut Recognizer) -> Result<(), DecodeError> {
        let mut values = self.0.iter().flat_map(values);
        values.try_for_each(|(value, header)| recognizer.add(value, header)).map_err(DecodeError::Registry)
    }

    /// Returns the average size of their values.
    pub fn value_bytes(&self) -> usize {
        let bytes: usize = self.0.iter().flat_map(values).map(|(value, _)| value.len()).sum();
        bytes / self.0.iter().map(RecordBatch::num_rows).sum::<usize>().max(1)
    }
}

/// Returns the record type of the first values that `plan` reads, without inferring their fields. Blocking.
///
/// # Errors
/// [`ScanError`].
pub fn first_record_type(
    decoding: &Decoding,
    plan: &ScanPlan,
    source: &mut dyn TopicSource,
    kept: &mut Kept,
) -> Result<Option<String>, ScanError> {
    let (extent, mut reader) = (plan.extent_in(source)?, Reader::skimming(decoding, Part::Value));
    let plan = ScanPlan { limits: BatchLimits { rows: TYPE_SEARCH_VALUES, ..plan.limits }, ..plan.clone() };
    let (mut found, mut count) = (None, 0);
    read(&plan, &extent, &extent.ranges(), source, kept, &mut |batch| {
        for (value, header) in values(&batch) {
            reader.prepare(value, header).map_err(DecodeError::Registry)?;
            found = reader.read(value, header).ok().and_then(|(_, writer)| writer?.only_type());
            count += 1;
            if found.is_some() || count == TYPE_SEARCH_VALUES {
                return Ok(false);
            }
        }
        Ok(true)
    })?;
    Ok(found)
}

/// Passes the values and headers in `ranges` to `visit`, until it returns false. Skips records that were deleted.
fn read(
    plan: &ScanPlan,
    extent: &Extent,
    ranges: &[(i32, Range<i64>)],
    source: &mut dyn TopicSource,
    kept: &mut Kept,
    visit: &mut dyn FnMut(RecordBatch) -> Result<bool, DecodeError>,
) -> Result<(), ScanError> {
    kept.begin(extent.topic_id, plan.times());
    let mut pieces = Pieces::new(&extent.topic, kept.parts(extent.topic_id, ranges, None), plan);
    // Copies, because a view would keep a whole decompressed batch in memory.
    let columns = Projection::of_records(&[Column::Value, Column::Headers], Default::default());
    let mut decoder = Decoder::new(columns, plan.limits).with_times(plan.times());
    while let Some(step) = pieces.next(source, &*plan.interrupt)? {
        let Step::Piece(piece) = step else { continue };
        let raw = piece.open(&mut decoder)?;
        while let Some(batch) = decoder.next_rows()? {
            if !visit(batch)? {
                return Ok(());
            }
        }
        if matches!(piece.stored, Stored::Loaded(_)) && kept.fetched_bytes < KEPT_BYTES_MAX {
            kept.add_fetched(piece.partition, piece.offsets.start, &raw);
        }
    }
    Ok(())
}

/// Returns each value that is not null, with the header that has its schema id.
fn values(batch: &RecordBatch) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
    let (values, headers) = (batch.column(0).as_binary::<i32>(), batch.column(1).as_list());
    values
        .iter()
        .enumerate()
        .filter_map(|(row, value)| Some((value?, schema_header(headers, row, Part::Value))))
}
