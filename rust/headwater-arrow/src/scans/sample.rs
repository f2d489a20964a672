//! The bounded sample whose types a read has besides those of its own rows.

use super::error::ScanError;
use super::extent::Ranges;
use super::peek::{self, Peek};
use super::progress::Activity;
use super::records::Records;

/// The sample has all records if they have at most about this size.
const SMALL_BYTES: usize = 16 << 20;
/// Otherwise it has this much of the first and the last records.
const SAMPLE_BYTES: usize = 2 << 20;
/// The assumed size of a record without its value.
const RECORD_BYTES: usize = 20;

/// Chooses the sample of some records.
pub(super) struct Sample {
    records: Records,
    /// The same records with a cache of their own, so that reading the sample drops no decoded rows.
    separate: Records,
    offsets: u64,
    record_bytes: usize,
}

impl Sample {
    /// Reads a few records to learn their size.
    pub(super) fn of(records: &Records) -> Result<Sample, ScanError> {
        let value_bytes = records.pass(Activity::Searching, Peek::read)?.value_bytes();
        let lengths =
            records.extent()?.partitions.iter().map(|part| part.range.end.abs_diff(part.range.start));
        Ok(Sample {
            records: records.clone(),
            separate: records.with_copied_cache(),
            offsets: lengths.fold(0, u64::saturating_add),
            record_bytes: RECORD_BYTES + value_bytes,
        })
    }

    /// Returns the records that it is taken from.
    pub(super) fn records(&self) -> &Records {
        &self.records
    }

    /// Returns the number of their offsets.
    pub(super) fn offsets(&self) -> u64 {
        self.offsets
    }

    /// Returns whether the records are so few that all belong to the sample.
    pub(super) fn has_all(&self) -> bool {
        self.offsets <= (SMALL_BYTES / self.record_bytes) as u64
    }

    /// Returns the first and the last offsets of the longest `ranges`.
    pub(super) fn ends(&self, ranges: Ranges) -> [Ranges; 2] {
        peek::ends(ranges, |partitions| 1 + (SAMPLE_BYTES / self.record_bytes / (2 * partitions)) as i64)
    }

    /// Returns the records at [`Sample::ends`].
    pub(super) fn parts(&self, ranges: Ranges) -> Result<[Records; 2], ScanError> {
        let [first, last] = self.ends(ranges);
        Ok([self.separate.within(first)?, self.separate.within(last)?])
    }
}
