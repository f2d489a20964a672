//! Caches the fetched batches and decoded rows of one pass for the next, so that records are not fetched or decoded
//! twice.
//!
//! A scan only decodes a piece again if its types have widened meanwhile, or if it did not fit into memory.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use headwater_record::Uuid;

use super::plan::RecordFilter;
use crate::sources::RawBatches;
use crate::tables::projection::Projection;
use crate::tables::selection::CachedRows;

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
