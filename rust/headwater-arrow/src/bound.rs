//! The two ends of a scan, and their text form, which the command line and Python share.

use std::collections::BTreeMap;
use std::str::FromStr;

use jiff::SignedDuration;
use jiff::civil::{DateTime, Time};
use jiff::fmt::temporal::Pieces;

/// One end of a scan: a limit on the offsets, on the timestamps, or on both. The default has no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanBound {
    /// The limit on the offsets.
    pub offsets: Option<OffsetBound>,
    /// The limit on the timestamps, in ms. It applies to each record, because timestamps can be out of order.
    pub time_ms: Option<i64>,
}

/// A limit on offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OffsetBound {
    /// The same offset in every partition.
    All(i64),
    /// An offset for each of these partitions; the others have no limit.
    Each(BTreeMap<i32, i64>),
}

/// Why a bound is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BoundError {
    /// The text has none of the known forms.
    #[error(
        "expected an offset, offsets by partition like 0:17,1:4, a time like 2013-07-01T00:00:00Z, or @MILLISECONDS"
    )]
    Syntax,
    /// An offset or a partition is negative.
    #[error("offsets and partitions cannot be negative")]
    Negative,
    /// Two bounds limit the same thing.
    #[error("only offsets and a time can be combined")]
    Twice,
}

impl ScanBound {
    /// Creates a bound at this offset in every partition.
    ///
    /// # Errors
    /// [`BoundError::Negative`].
    pub fn offset(offset: i64) -> Result<ScanBound, BoundError> {
        if offset < 0 {
            return Err(BoundError::Negative);
        }
        Ok(ScanBound { offsets: Some(OffsetBound::All(offset)), time_ms: None })
    }

    /// Creates a bound with an offset for each of these partitions.
    ///
    /// # Errors
    /// [`BoundError::Negative`].
    pub fn offsets(offsets: BTreeMap<i32, i64>) -> Result<ScanBound, BoundError> {
        if offsets.iter().any(|(partition, offset)| *partition < 0 || *offset < 0) {
            return Err(BoundError::Negative);
        }
        Ok(ScanBound { offsets: Some(OffsetBound::Each(offsets)), time_ms: None })
    }

    /// Creates a bound at this time, in ms since 1970.
    pub fn time(time_ms: i64) -> ScanBound {
        ScanBound { offsets: None, time_ms: Some(time_ms) }
    }

    /// Returns the bound at which both this one and `other` apply.
    ///
    /// # Errors
    /// [`BoundError::Twice`].
    pub fn and(self, other: ScanBound) -> Result<ScanBound, BoundError> {
        if self.offsets.is_some() && other.offsets.is_some() || self.time_ms.and(other.time_ms).is_some() {
            return Err(BoundError::Twice);
        }
        Ok(ScanBound { offsets: self.offsets.or(other.offsets), time_ms: self.time_ms.or(other.time_ms) })
    }

    /// Returns the limit on the offsets of `partition`.
    pub(crate) fn offset_of(&self, partition: i32) -> Option<i64> {
        match self.offsets.as_ref()? {
            OffsetBound::All(offset) => Some(*offset),
            OffsetBound::Each(offsets) => offsets.get(&partition).copied(),
        }
    }

    /// Returns the partitions that the bound names.
    pub(crate) fn partitions(&self) -> Vec<i32> {
        match &self.offsets {
            Some(OffsetBound::Each(offsets)) => offsets.keys().copied().collect(),
            _ => Vec::new(),
        }
    }

    /// Returns whether one offset applies to all partitions.
    pub(crate) fn is_shared(&self) -> bool {
        matches!(self.offsets, Some(OffsetBound::All(_)))
    }
}

impl FromStr for ScanBound {
    type Err = BoundError;

    /// Parses `17`, `0:17,1:4`, `{"0": 17, "1": 4}`, or a time as [`parse_time`] does.
    fn from_str(text: &str) -> Result<ScanBound, BoundError> {
        let text = text.trim();
        if let Ok(offset) = text.parse() {
            return ScanBound::offset(offset);
        }
        if let Some(offsets) = serde_json::from_str(text).ok().or_else(|| parse_offsets(text)) {
            return ScanBound::offsets(offsets);
        }
        // Rounded up: the records of the millisecond in which the bound lies are older than the bound.
        let time_ms = parse_time(text).map(|time| -(-time.as_nanos()).div_euclid(1_000_000));
        time_ms.and_then(|time_ms| time_ms.try_into().ok()).map(ScanBound::time).ok_or(BoundError::Syntax)
    }
}

fn parse_offsets(text: &str) -> Option<BTreeMap<i32, i64>> {
    let mut offsets = BTreeMap::new();
    for pair in text.split(',') {
        let (partition, offset) = pair.split_once(':')?;
        if offsets.insert(partition.trim().parse().ok()?, offset.trim().parse().ok()?).is_some() {
            return None;
        }
    }
    Some(offsets)
}

/// Parses `@MILLISECONDS`, a date, or a date with a time and an optional UTC offset (default `Z`). Returns the time
/// since 1970.
pub fn parse_time(text: &str) -> Option<SignedDuration> {
    const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
    if let Some(ms) = text.strip_prefix('@') {
        return ms.parse().ok().map(SignedDuration::from_millis);
    }
    // Not `jiff::Timestamp`, which ends before the last day of 9999.
    let pieces = Pieces::parse(text).ok().filter(|pieces| pieces.time_zone_annotation().is_none())?;
    let local = pieces.date().to_datetime(pieces.time().unwrap_or(Time::midnight()));
    let offset_seconds = pieces.to_numeric_offset().map_or(0, |offset| offset.seconds());
    Some(local.duration_since(EPOCH) - SignedDuration::from_secs(offset_seconds.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_offsets_or_times() {
        let each = ScanBound::offsets(BTreeMap::from([(0, 17), (1, 4)]));
        assert_eq!("17".parse(), ScanBound::offset(17));
        assert_eq!("0:17, 1:4".parse(), each);
        assert_eq!(r#"{"0": 17, "1": 4}"#.parse(), each);
        assert_eq!("@17".parse(), Ok(ScanBound::time(17)));
        assert_eq!("1970-01-02".parse(), Ok(ScanBound::time(86_400_000)));
        assert_eq!("1970-01-01T00:00:00.0001".parse(), Ok(ScanBound::time(1)));
        assert_eq!("1969-12-31T23:59:59.9985Z".parse(), Ok(ScanBound::time(-1)));
        for negative in ["-1", "0:-1", "-1:0"] {
            assert_eq!(negative.parse::<ScanBound>(), Err(BoundError::Negative), "{negative}");
        }
        for invalid in ["", "later", "0:1,0:2", "0:1,", "1.5"] {
            assert_eq!(invalid.parse::<ScanBound>(), Err(BoundError::Syntax), "{invalid}");
        }
    }
}
