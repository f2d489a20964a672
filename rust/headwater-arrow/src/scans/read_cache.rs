//! Caches the fetched batches and decoded rows of one pass for the next, so that records are not fetched or decoded
//! twice.
//!
//! A scan only decodes a piece again if its types have widened meanwhile, or if it did not fit into memory.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use arrow_schema::ArrowError;
use headwater_record::Uuid;

use super::plan::RecordFilter;
use crate::sources::RawBatches;
use crate::tables::decoder::BatchLimits;
use crate::tables::projection::Projection;
use crate::tables::selection::CachedRows;

/// Rows that are joined need their memory twice for a moment.
const JOINED_BYTES_MAX: usize = 32 << 20;

/// Fetched batches and decoded rows of one topic. The next pass must have the same `isolation.level`.
#[derive(Clone, Debug, Default)]
pub struct ReadCache {
    topic_id: Uuid,
    /// The time range and the keys that selected the cached rows.
    filter: Option<RecordFilter>,
    parts: BTreeMap<i32, Vec<(Range<i64>, Content)>>,
    pub(super) fetched_bytes: usize,
    pub(super) row_bytes: usize,
}

/// What the cache holds for a range of offsets.
#[derive(Clone, Debug)]
pub(super) enum Content {
    /// Nothing: the records must be read from the source.
    Unread,
    Fetched(RawBatches),
    Rows(Vec<CachedRows>),
}

/// Consecutive offsets of a partition.
pub(super) struct Part {
    pub(super) partition: i32,
    pub(super) offsets: Range<i64>,
    pub(super) content: Content,
}

impl ReadCache {
    /// Prepares for the results of a new pass. Drops the decoded rows, and also the fetched batches if the topic has
    /// changed.
    pub(super) fn begin(&mut self, topic_id: Uuid, filter: RecordFilter) {
        if self.topic_id != topic_id {
            *self = ReadCache { topic_id, ..ReadCache::default() };
        }
        for parts in self.parts.values_mut() {
            parts.retain(|(_, content)| matches!(content, Content::Fetched(_)));
        }
        self.filter = Some(filter);
        self.row_bytes = 0;
    }

    /// Adds whole batches, which contain all records from `start` up to their `end_offset`.
    pub(super) fn add_fetched(&mut self, partition: i32, start: i64, raw: &RawBatches) {
        let parts = self.parts.entry(partition).or_default();
        let end = raw.end_offset.unwrap_or(start);
        let covers = |(cached, content): &(Range<i64>, Content)| {
            matches!(content, Content::Fetched(_)) && cached.start <= start && end <= cached.end
        };
        if !parts.iter().any(covers) {
            self.fetched_bytes += raw.bytes.len();
            parts.push((start..end, Content::Fetched(raw.clone())));
        }
    }

    pub(super) fn add_rows(&mut self, partition: i32, offsets: Range<i64>, rows: Vec<CachedRows>) {
        self.row_bytes += rows.iter().map(CachedRows::bytes).sum::<usize>();
        self.parts.entry(partition).or_default().push((offsets, Content::Rows(rows)));
    }

    /// Joins consecutive parts with [thin](CachedRows::are_thin) rows into batches within `limits`.
    pub(super) fn join_thin_rows(&mut self, limits: BatchLimits) -> Result<(), ArrowError> {
        let bytes_max = limits.bytes.min(limits.decompressed / 8).min(JOINED_BYTES_MAX);
        for parts in self.parts.values_mut() {
            let is_thin = |(_, content): &mut (_, Content)| matches!(content, Content::Rows(rows) if matches!(&rows[..], [rows] if rows.are_thin()));
            let thin = Vec::from_iter(parts.extract_if(.., is_thin));
            let mut run: Vec<(Range<i64>, CachedRows)> = Vec::new();
            let mut row_count = 0;
            let mut bytes = 0;
            for (offsets, content) in thin {
                let Content::Rows(mut batches) = content else { continue };
                let rows = batches.remove(0);
                let own_bytes = rows.bytes();
                let follows = run
                    .last()
                    .is_some_and(|(before, last)| before.end == offsets.start && last.are_like(&rows));
                if !follows || row_count + rows.rows > limits.rows || bytes + own_bytes > bytes_max {
                    parts.extend(joined(std::mem::take(&mut run))?);
                    row_count = 0;
                    bytes = 0;
                }
                row_count += rows.rows;
                bytes += own_bytes;
                run.push((offsets, rows));
            }
            parts.extend(joined(run)?);
        }
        Ok(())
    }

    /// Splits `ranges` into cached and unread parts. Decoded rows are only used if they match the columns and the
    /// filter in `wanted`.
    pub(super) fn parts(
        &self,
        topic_id: Uuid,
        ranges: &[(i32, Range<i64>)],
        wanted: Option<(&Projection, RecordFilter)>,
    ) -> VecDeque<Part> {
        let projection = wanted
            .filter(|(_, filter)| self.filter.as_ref() == Some(filter))
            .map(|(projection, _)| projection);
        let mut parts = VecDeque::new();
        for (partition, range) in ranges {
            let mut add = |offsets: Range<i64>, content| {
                if !offsets.is_empty() {
                    parts.push_back(Part { partition: *partition, offsets, content });
                }
            };
            let cached = self.parts.get(partition).filter(|_| self.topic_id == topic_id);
            let mut cached = Vec::from_iter(cached.into_iter().flatten());
            // Among parts with the same start, decoded rows come before fetched batches.
            cached.sort_by_key(|(offsets, content)| (offsets.start, matches!(content, Content::Fetched(_))));
            let mut next = range.start;
            for (offsets, content) in cached {
                let usable = offsets.start.max(next)..offsets.end.min(range.end);
                let is_usable = match content {
                    Content::Rows(rows) => {
                        usable == *offsets
                            && projection.is_some_and(|columns| rows.iter().all(|rows| rows.fit(columns)))
                    }
                    _ => !usable.is_empty(),
                };
                if is_usable {
                    add(next..usable.start, Content::Unread);
                    next = usable.end;
                    add(usable, content.clone());
                }
            }
            add(next..range.end, Content::Unread);
        }
        parts
    }
}

/// Returns one part for consecutive rows; `None` if there are none.
fn joined(run: Vec<(Range<i64>, CachedRows)>) -> Result<Option<(Range<i64>, Content)>, ArrowError> {
    let Some(((first, _), (last, _))) = run.first().zip(run.last()) else { return Ok(None) };
    let rows = CachedRows::concat(&Vec::from_iter(run.iter().map(|(_, rows)| rows)))?;
    Ok(Some((first.start..last.end, Content::Rows(vec![rows]))))
}
