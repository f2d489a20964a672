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
    /// The checksum in the header.
    pub crc: u32,
}

impl BatchId {
    /// Identifies a batch. Returns `None` if compaction has rewritten it, which each replica does at another time.
    pub fn of(header: &BatchHeader) -> Option<BatchId> {
        let is_original =
            header.record_count > header.last_offset_delta && header.delete_horizon_ms().is_none();
        is_original.then_some(BatchId { base_offset: header.base_offset, crc: header.crc })
    }

    /// Returns whether another batch has taken its place. `found` is what a read at `base_offset` returns. A batch that
    /// retention or compaction has removed does not count as replaced.
    pub fn is_replaced_by(self, found: BatchId) -> bool {
        found.base_offset <= self.base_offset && found != self
    }
}

impl fmt::Display for BatchId {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{}-{:08x}", self.base_offset, self.crc)
    }
}

impl FromStr for BatchId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<BatchId, Self::Err> {
        let parsed = text.split_once('-').and_then(|(offset, crc)| {
            Some(BatchId { base_offset: offset.parse().ok()?, crc: u32::from_str_radix(crc, 16).ok()? })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_batch_at_the_same_offset_replaces_one() {
        let read: BatchId = "12-9f3a01bc".parse().unwrap();
        assert_eq!(read.to_string(), "12-9f3a01bc");
        let is_replaced = |found: &str| read.is_replaced_by(found.parse().unwrap());
        assert_eq!(
            ["12-9f3a01bc", "12-1", "10-9f3a01bc", "13-1"].map(is_replaced),
            [false, true, true, false]
        );
        assert!(["", "12", "-1-0", "12-x"].iter().all(|text| text.parse::<BatchId>().is_err()));
    }
}
