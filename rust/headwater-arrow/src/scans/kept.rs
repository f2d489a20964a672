//! What one pass over a topic leaves for the next, so that records are neither fetched nor decoded twice.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use headwater_record::Uuid;

use super::plan::RecordFilter;
use crate::sources::RawBatches;
use crate::tables::projection::Projection;
use crate::tables::selection::EarlyRows;

/// Fetched batches and decoded rows of one topic. The next pass must have the same `isolation.level`.
#[derive(Clone, Debug, Default)]
pub struct Kept {
    topic_id: Uuid,
    /// What the rows were selected by.
    filter: Option<RecordFilter>,
    parts: BTreeMap<i32, Vec<(Range<i64>, Content)>>,
    pub(super) fetched_bytes: usize,
    pub(super) row_bytes: usize,
}

/// Where the records of some offsets are.
#[derive(Clone, Debug)]
pub(super) enum Content {
    /// Only in the source.
    Unread,
    Fetched(RawBatches),
    Rows(Vec<EarlyRows>),
}

/// Consecutive offsets of a partition.
pub(super) struct Part {
    pub(super) partition: i32,
    pub(super) offsets: Range<i64>,
    pub(super) content: Content,
}

impl Kept {
    /// Prepares for the results of a new pass. Only the fetched batches of the same topic stay.
    pub(super) fn begin(&mut self, topic_id: Uuid, filter: RecordFilter) {
        if self.topic_id != topic_id {
            *self = Kept { topic_id, ..Kept::default() };
        }
        self.parts
            .values_mut()
            .for_each(|parts| parts.retain(|(_, content)| matches!(content, Content::Fetched(_))));
        (self.filter, self.row_bytes) = (Some(filter), 0);
    }

    /// Adds whole batches, which have all records from `start` up to their `end_offset`.
    pub(super) fn add_fetched(&mut self, partition: i32, start: i64, raw: &RawBatches) {
        let (parts, end) = (self.parts.entry(partition).or_default(), raw.end_offset.unwrap_or(start));
        let covers = |(known, content): &(Range<i64>, Content)| {
            matches!(content, Content::Fetched(_)) && known.start <= start && end <= known.end
        };
        if !parts.iter().any(covers) {
            self.fetched_bytes += raw.bytes.len();
            parts.push((start..end, Content::Fetched(raw.clone())));
        }
    }

    pub(super) fn add_rows(&mut self, partition: i32, offsets: Range<i64>, rows: Vec<EarlyRows>) {
        self.row_bytes += rows.iter().map(EarlyRows::bytes).sum::<usize>();
        self.parts.entry(partition).or_default().push((offsets, Content::Rows(rows)));
    }

    /// Divides the ranges of a pass by where their records are. Rows count if they fit the `wanted` columns and filter.
    pub(super) fn parts(
        &self,
        topic_id: Uuid,
        ranges: &[(i32, Range<i64>)],
        wanted: Option<(&Projection, RecordFilter)>,
    ) -> VecDeque<Part> {
        let projection = wanted
            .filter(|(_, filter)| self.filter.as_ref() == Some(filter))
            .map(|(projection, _)| projection);
        let mut found = VecDeque::new();
        for (partition, range) in ranges {
            let mut add = |offsets: Range<i64>, content| {
                found.extend((!offsets.is_empty()).then_some(Part {
                    partition: *partition,
                    offsets,
                    content,
                }));
            };
            let known = self.parts.get(partition).filter(|_| self.topic_id == topic_id);
            let mut known = Vec::from_iter(known.into_iter().flatten());
            known.sort_by_key(|(offsets, content)| (offsets.start, matches!(content, Content::Fetched(_))));
            let mut next = range.start;
            for (offsets, content) in known {
                let usable = offsets.start.max(next)..offsets.end.min(range.end);
                let fits = match content {
                    Content::Rows(rows) => {
                        usable == *offsets
                            && projection.is_some_and(|columns| rows.iter().all(|rows| rows.fit(columns)))
                    }
                    _ => !usable.is_empty(),
                };
                if fits {
                    add(next..usable.start, Content::Unread);
                    next = usable.end;
                    add(usable, content.clone());
                }
            }
            add(next..range.end, Content::Unread);
        }
        found
    }
}
