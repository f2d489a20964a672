//! [`BatchId`]: recognizes a batch again, so that a reader notices a log that was rolled back and has grown since.

use std::fmt;
use std::str::FromStr;

use crate::header::BatchHeader;

/// The first offset and the checksum of a batch. Its text is `OFFSET-CHECKSUM`, such as `12-9f3a01bc`.
///
/// A log only changes at its end. So if it still has the last batch that a reader has read, it has the same history up to
/// there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchId {
    /// The first offset.
    pub base_offset: i64,
    /// A hash of the fields that compaction keeps, and then 20 bits of the checksum in the header. Those are
    /// zero if compaction has rewritten the batch, which each replica does at another time.
    pub checksum: u32,
}

const CONTENT_BITS: u32 = 20;
const CONTENT: u32 = (1 << CONTENT_BITS) - 1;

impl BatchId {
    /// Identifies a batch. Returns `None` for one without records, which may only fill a gap.
    pub fn of(header: &BatchHeader) -> Option<BatchId> {
        let kept = [
            header.last_offset_delta.into(),
            header.producer_id,
            header.producer_epoch.into(),
            header.base_sequence.into(),
        ];
        let mix = |hash: u64, field: i64| (hash ^ field.cast_unsigned()).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let shape = (kept.into_iter().fold(0, mix) >> 32) as u32 & !CONTENT;
        let is_original =
            header.record_count > header.last_offset_delta && header.delete_horizon_ms().is_none();
        let checksum = shape | if is_original { (header.crc & CONTENT).max(1) } else { 0 };
        (header.record_count > 0).then_some(BatchId { base_offset: header.base_offset, checksum })
    }

    /// Returns whether the batch has all its records.
    pub fn is_original(self) -> bool {
        self.checksum & CONTENT != 0
    }

    /// Returns whether another batch has taken its place. `found` is what a read at `base_offset` returns. A batch that
    /// retention or compaction has removed does not count as replaced.
    pub fn is_replaced_by(self, found: BatchId) -> bool {
        let compared = if self.is_original() && found.is_original() { u32::MAX } else { !CONTENT };
        found.base_offset < self.base_offset
            || found.base_offset == self.base_offset && (self.checksum ^ found.checksum) & compared != 0
    }
}

impl fmt::Display for BatchId {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{}-{:08x}", self.base_offset, self.checksum)
    }
}

impl FromStr for BatchId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<BatchId, Self::Err> {
        let parsed = text.split_once('-').and_then(|(offset, checksum)| {
            Some(BatchId {
                base_offset: offset.parse().ok()?,
                checksum: u32::from_str_radix(checksum, 16).ok()?,
            })
        });
        parsed.ok_or("expected a batch in the form OFFSET-CHECKSUM")
    }
}

#[cfg(feature = "serde")]
impl serde::Serialize for BatchId {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for BatchId {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<BatchId, D::Error> {
        String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
    }
}
