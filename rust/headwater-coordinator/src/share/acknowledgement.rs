//! The acknowledgements of one request for one partition.

use std::ops::Range;

use headwater_protocol::ErrorCode;
use thiserror::Error;

use super::progress::UNFINISHED_MAX;

/// What a member says about a record. The values are those of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// There is no record at this offset, because compaction has removed it from its batch.
    Gap = 0,
    /// It was processed.
    Accept = 1,
    /// It should be delivered again.
    Release = 2,
    /// It cannot be processed.
    Reject = 3,
    /// The member needs more time (KIP-1222).
    Renew = 4,
    /// The application never got it, so the delivery does not count. Only Headwater has this type.
    Withdraw = 92,
}

/// Why none of the acknowledgements for a partition was applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum AcknowledgeError {
    /// The request is wrong.
    #[error("invalid acknowledgements: {0}")]
    Invalid(&'static str),
    /// The record at this offset may be delivered again.
    #[error("the member does not hold the record at offset {0}; its lock may have expired")]
    NotHeld(i64),
}

impl AcknowledgeError {
    /// Returns Kafka's error code.
    pub fn code(self) -> ErrorCode {
        match self {
            AcknowledgeError::Invalid(_) => ErrorCode::InvalidRequest,
            AcknowledgeError::NotHeld(_) => ErrorCode::InvalidRecordState,
        }
    }
}

/// Ranges of offsets with their types, in ascending order and without overlaps.
#[derive(Debug, Clone, Default)]
pub struct Acknowledgements(pub(super) Vec<(Range<i64>, AcknowledgeType)>);

impl Acknowledgements {
    /// Adds a batch of a request: the offsets `first..=last`, with one type for all or one for each.
    ///
    /// # Errors
    /// If the batch is malformed, or does not follow the earlier ones.
    pub fn push(&mut self, first: i64, last: i64, types: &[i8]) -> Result<(), AcknowledgeError> {
        use AcknowledgeType::*;
        let invalid = |reason| Err(AcknowledgeError::Invalid(reason));
        if first < self.0.last().map_or(0, |(earlier, _)| earlier.end) || last < first || last == i64::MAX {
            return invalid("the offsets must ascend and must not overlap");
        }
        let count = last + 1 - first;
        if types.len() != 1 && types.len() as i64 != count {
            return invalid("a batch needs one type, or one for each offset");
        }
        let mut start = first;
        for equal in types.chunk_by(|a, b| a == b) {
            let known = [Gap, Accept, Release, Reject, Renew, Withdraw]
                .into_iter()
                .find(|kind| *kind as i8 == equal[0]);
            let Some(kind) = known else { return invalid("unknown type") };
            let end = start + if types.len() == 1 { count } else { equal.len() as i64 };
            match self.0.last_mut() {
                Some((earlier, same)) if earlier.end == start && *same == kind => earlier.end = end,
                _ => self.0.push((start..end, kind)),
            }
            if self.0.len() as i64 > UNFINISHED_MAX {
                return invalid("more records than a member can hold");
            }
            start = end;
        }
        Ok(())
    }

    /// Returns the number of ranges.
    pub fn range_count(&self) -> usize {
        self.0.len()
    }

    /// Returns the number of records with this type.
    pub fn count(&self, kind: AcknowledgeType) -> i64 {
        self.0.iter().filter(|range| range.1 == kind).map(|(offsets, _)| offsets.end - offsets.start).sum()
    }

    /// Returns whether any lock is renewed.
    pub fn has_renewals(&self) -> bool {
        self.0.iter().any(|(_, kind)| *kind == AcknowledgeType::Renew)
    }
}
