//! Reads a few records of a topic or of a poll: to recognize their format, or to learn their size.

use std::cmp::Reverse;
use std::ops::Range;

use arrow_array::RecordBatch;
use arrow_array::cast::AsArray;
use headwater_client::FetchedPartition;

use super::error::ScanError;
use super::extent::{Extent, Ranges};
use super::pieces::{Pieces, Step};
use super::plan::ScanPlan;
use super::read_cache::ReadCache;
use crate::formats::decoding::Decoding;
use crate::formats::framing::SchemaHeader;
use crate::formats::options::Part;
use crate::formats::reader::Reader;
use crate::formats::recognize::Recognizer;
use crate::sources::{Stored, TopicSource};
use crate::tables::decoder::BatchLimits;
use crate::tables::error::DecodeError;
use crate::tables::poll::decode_fetched;
use crate::tables::projection::{Column, Projection};
use crate::tables::value_decoder::schema_header;

/// How many partitions [`read_ends`] samples, and how many offsets at the start and at the end of each.
const PARTITIONS_MAX: usize = 8;
const OFFSETS_PER_END: i64 = 10;
/// If the first and last records differ in format, [`sample_topic`] also reads this many evenly spaced windows of this
/// size.
const WINDOWS: i64 = 16;
const OFFSETS_PER_WINDOW: i64 = 64;
/// With a selector, it reads this many of the selected records instead.
const SELECTED_VALUES: usize = 1000;
/// How many values [`first_record_type`] examines. Plain JSON has no type, and must not be read twice.
const TYPE_SEARCH_VALUES: usize = 100;
/// The most fetched bytes that are cached for the next pass.
const CACHED_BYTES_MAX: usize = 16 << 20;

/// The first and the last records of the longest partitions.
pub(super) struct Peek(Vec<RecordBatch>);

impl Peek {
    /// Reads the records within the offsets of `plan`, and adds what it fetches to `read_cache`. Blocking.
    pub(super) fn read(
        plan: &ScanPlan,
        source: &mut dyn TopicSource,
        read_cache: &mut ReadCache,
    ) -> Result<Peek, ScanError> {
        let mut batches = Vec::new();
        read_ends(plan, source, read_cache, &mut |_, batch| {
            batches.push(batch);
            Ok(true)
        })?;
        Ok(Peek(batches))
    }

    /// Returns the average size of their values.
    pub(super) fn value_bytes(&self) -> usize {
        let bytes: usize = self.0.iter().flat_map(values).map(|(value, _)| value.len()).sum();
        bytes / self.0.iter().map(RecordBatch::num_rows).sum::<usize>().max(1)
    }
}

/// Passes the first and the last records of the longest partitions to `visit`.
fn read_ends(
    plan: &ScanPlan,
    source: &mut dyn TopicSource,
    read_cache: &mut ReadCache,
    visit: &mut dyn FnMut(i32, RecordBatch) -> Result<bool, DecodeError>,
) -> Result<(), ScanError> {
    let extent = plan.extent_in(source)?;
    // The fetch of the first records often brings the last ones too.
    for ranges in ends(extent.ranges(), |_| OFFSETS_PER_END) {
        let result = read(&all_values(plan), &extent, &ranges, source, read_cache, visit);
        // A query may not need the damaged part of a backup. If it does, its own read reports the damage.
        if !matches!(result, Err(ScanError::Backup(_))) {
            result?;
        }
    }
    Ok(())
}

/// Returns the first and the last offsets of the longest ranges. `length` maps the number of these ranges to the number
/// of offsets to take at each end.
pub(super) fn ends(mut ranges: Ranges, length: impl Fn(usize) -> i64) -> [Ranges; 2] {
    ranges.retain(|(_, range)| !range.is_empty());
    ranges.sort_by_key(|(_, range)| Reverse(range.end - range.start));
    ranges.truncate(PARTITIONS_MAX);
    ranges.sort_by_key(|(partition, _)| *partition);
    let length = length(ranges.len().max(1));
    let ends = ranges.into_iter().map(|(partition, Range { start, end })| {
        let middle = end.min(start.saturating_add(length));
        ((partition, start..middle), (partition, middle.max(end - length)..end))
    });
    ends.unzip::<_, _, Vec<_>, Vec<_>>().into()
}

/// Passes the first and the last values within the offsets of `plan` to `recognizer`. Blocking.
///
/// Test messages are usually at the ends of a topic. So if those values disagree, a sample of all offsets decides.
///
/// # Errors
/// [`ScanError`].
pub fn sample_topic(
    recognizer: &mut Recognizer,
    plan: &ScanPlan,
    source: &mut dyn TopicSource,
    read_cache: &mut ReadCache,
) -> Result<(), ScanError> {
    if !recognizer.needs_values() {
        return Ok(());
    }
    read_ends(plan, source, read_cache, &mut |_, batch| add_values(recognizer, &batch).map(|()| true))?;
    if !recognizer.needs_larger_sample() {
        return Ok(());
    }
    let extent = plan.extent_in(source)?;
    // A separate cache, because the next pass gains more from the first batches than from these.
    let mut fetched = ReadCache::default();
    if let Some(selector) = &plan.selector {
        // The records that are left out must not make the format of the others ambiguous.
        let limits = BatchLimits { rows: SELECTED_VALUES, ..plan.limits };
        let selector = Some(selector.matching());
        let selected = ScanPlan { limits, selector, projection: value_columns(), ..plan.clone() };
        let mut count = 0;
        recognizer.forget_counts();
        return read(&selected, &extent, &extent.ranges(), source, &mut fetched, &mut |_, batch| {
            count += batch.num_rows();
            add_values(recognizer, &batch).map(|()| count < SELECTED_VALUES)
        });
    }
    recognizer.count_again(|recognizer| {
        for window in windows(&extent.ranges()) {
            let mut visit = |_, batch: RecordBatch| add_values(recognizer, &batch).map(|()| true);
            read(&all_values(plan), &extent, &[window], source, &mut fetched, &mut visit)?;
        }
        Ok(())
    })
}

/// Passes the values of a consumer's poll to `recognizer`. Blocking.
///
/// # Errors
/// [`DecodeError`].
pub fn sample_poll(
    recognizer: &mut Recognizer,
    limits: BatchLimits,
    fetched: impl Iterator<Item = FetchedPartition>,
) -> Result<(), DecodeError> {
    if !recognizer.needs_values() {
        return Ok(());
    }
    let (batches, _) = decode_fetched(&value_columns(), limits, fetched)?;
    batches.iter().try_for_each(|batch| add_values(recognizer, batch))
}

fn add_values(recognizer: &mut Recognizer, batch: &RecordBatch) -> Result<(), DecodeError> {
    values(batch).try_for_each(|(value, header)| recognizer.add(value, header)).map_err(DecodeError::Registry)
}

/// Returns a sample in which each offset has the same weight, whatever its partition is.
fn windows(ranges: &[(i32, Range<i64>)]) -> Vec<(i32, Range<i64>)> {
    let total = ranges.iter().fold(0, |sum: i64, (_, range)| sum.saturating_add(range.end - range.start));
    let step = (total / WINDOWS).max(OFFSETS_PER_WINDOW);
    // Each window lies in the middle of its step. In a small topic, they cover all offsets.
    let mut skipped = (step - OFFSETS_PER_WINDOW) / 2;
    let mut windows = Vec::new();
    for (partition, range) in ranges {
        let mut start = range.start.saturating_add(skipped);
        while start < range.end {
            windows.push((*partition, start..range.end.min(start.saturating_add(OFFSETS_PER_WINDOW))));
            start = start.saturating_add(step);
        }
        if step > OFFSETS_PER_WINDOW {
            skipped = start - range.end;
        }
    }
    windows
}

/// Returns a plan for the values and headers of all records, whatever their times and keys are.
fn all_values(plan: &ScanPlan) -> ScanPlan {
    ScanPlan { projection: value_columns(), ..plan.without_bounds() }
}

/// Selects values and headers. They are copied, because a view would keep a whole decompressed batch in memory.
pub(super) fn value_columns() -> Projection {
    Projection::of_records(&[Column::Value, Column::Headers], Default::default())
}

/// Returns the record type of the first values that `plan` reads, without inferring their fields. Blocking.
///
/// # Errors
/// [`ScanError`].
pub fn first_record_type(
    decoding: &Decoding,
    plan: &ScanPlan,
    source: &mut dyn TopicSource,
    read_cache: &mut ReadCache,
) -> Result<Option<String>, ScanError> {
    let extent = plan.extent_in(source)?;
    let mut reader = Reader::skimming(decoding, Part::Value).of_topic(&extent.topic);
    let limits = BatchLimits { rows: TYPE_SEARCH_VALUES, ..plan.limits };
    let plan = ScanPlan { limits, projection: value_columns(), ..plan.clone() };
    let mut found = None;
    let mut count = 0;
    read(&plan, &extent, &extent.ranges(), source, read_cache, &mut |_, batch| {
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

/// Passes the rows in `ranges` and their partition to `visit`, until it returns false. Skips records that were deleted.
pub(super) fn read(
    plan: &ScanPlan,
    extent: &Extent,
    ranges: &[(i32, Range<i64>)],
    source: &mut dyn TopicSource,
    read_cache: &mut ReadCache,
    visit: &mut dyn FnMut(i32, RecordBatch) -> Result<bool, DecodeError>,
) -> Result<(), ScanError> {
    read_cache.begin(extent.topic_id, plan.filter());
    let mut pieces = Pieces::new(&extent.topic, read_cache.parts(extent.topic_id, ranges, None), plan);
    let mut decoder = plan.decoder(plan.projection.clone(), plan.limits);
    while let Some(step) = pieces.next(source, &*plan.interrupt)? {
        let Step::Piece(piece) = step else { continue };
        let raw = piece.open(&mut decoder)?;
        while let Some(batch) = decoder.next_rows()? {
            if !visit(piece.partition, batch)? {
                return Ok(());
            }
        }
        if matches!(piece.stored, Stored::Loaded(_)) && read_cache.fetched_bytes < CACHED_BYTES_MAX {
            read_cache.add_fetched(piece.partition, piece.offsets.start, &raw);
        }
    }
    Ok(())
}

/// Returns each value that is not null, with the header that has its schema id.
fn values(batch: &RecordBatch) -> impl Iterator<Item = (&[u8], Option<SchemaHeader<'_>>)> {
    let values = batch.column(0).as_binary::<i32>();
    let headers = batch.column(1).as_list();
    values
        .iter()
        .enumerate()
        .filter_map(|(row, value)| Some((value?, schema_header(headers, row, Part::Value))))
}
