//! Searches the unread offsets of a partition for gaps that compaction has left.

use std::ops::Range;

use headwater_record::batches;

use crate::interrupt::Interrupt;
use crate::sources::error::SourceError;
use crate::sources::{Reading, TopicSource};

/// The bytes of one read in a search.
pub(super) const READ_BYTES: usize = 1 << 20;
/// The search begins this many offsets before the checkpoint, because the record before a gap bounds the age of the
/// gap.
const OFFSETS_BEFORE: i64 = 8;
/// The age that is assumed if compaction has removed all of these records too.
const UNKNOWN_AGE_MS: i64 = 365 * 86_400_000;

/// Announces the first reads of [`gap_age_ms`] for these unread offsets.
pub(super) fn announce<'a>(
    source: &mut dyn TopicSource,
    unread: impl Iterator<Item = (i32, &'a Range<i64>)>,
) {
    let ranges = unread.map(|(partition, unread)| (partition, search_start(unread)..unread.start + 1));
    source.announce(&Reading { ranges: ranges.collect(), ..Reading::default() });
}

fn search_start(unread: &Range<i64>) -> i64 {
    (unread.start - OFFSETS_BEFORE).max(0)
}

/// Returns the highest possible age of the first record that is missing in `unread`.
///
/// The search ends at the first batch that is younger than `retention_ms`, so it is short for a reader that keeps up.
pub(super) fn gap_age_ms(
    source: &mut dyn TopicSource,
    (partition, unread): (i32, Range<i64>),
    retention_ms: i64,
    now_ms: i64,
    interrupt: &dyn Interrupt,
) -> Result<Option<i64>, SourceError> {
    let mut next = search_start(&unread);
    let mut age_ms = UNKNOWN_AGE_MS;
    while next < unread.end {
        interrupt.check()?;
        let before = next;
        let raw = match source.read(partition, next..unread.end, READ_BYTES, interrupt) {
            Err(SourceError::OffsetOutOfRange { start, .. }) if start > next => {
                next = start;
                continue;
            }
            stored => stored?.load()?,
        };
        for batch in batches(&raw.bytes).map_while(Result::ok) {
            let header = batch.header();
            if header.base_offset > next.max(unread.start) {
                return Ok(Some(age_ms));
            }
            next = header.last_offset() + 1;
            age_ms = now_ms.saturating_sub(header.max_timestamp);
            if age_ms <= retention_ms {
                return Ok(None);
            }
            if next > unread.start && header.record_count <= header.last_offset_delta {
                return Ok(Some(age_ms));
            }
        }
        next = next.max(raw.end_offset.unwrap_or(next));
        if next <= before {
            // The log is damaged or truncated, which the read itself reports.
            break;
        }
    }
    Ok(None)
}
