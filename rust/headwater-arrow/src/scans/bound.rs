//! The positions `start` and `end`, and their text form, which Python, the command line and REST share.

use std::collections::BTreeMap;
use std::ops::Range;
use std::str::FromStr;

use headwater_client::checkpoint::{Checkpoint, LastRecords};
use headwater_record::Uuid;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::values::times::parse_time;

/// One end of a scan: a limit on the offsets, on the timestamps, or on both. The default has no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanBound {
    /// The limit on the offsets.
    pub offsets: Option<OffsetBound>,
    /// The limit on the timestamps, in ms. It applies to each record, because timestamps can be out of order.
    pub time_ms: Option<i64>,
    /// The id of the topic that the offsets belong to, if it is known.
    pub topic_id: Option<Uuid>,
    /// The last records that a reader has read before the offsets.
    pub last_records: LastRecords,
}

/// A limit on offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OffsetBound {
    /// The first retained offset of each partition.
    Earliest,
    /// This many offsets before the end of each partition, or its first offset. Zero is `latest`.
    BeforeEnd(u64),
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
        "expected an offset, earliest, latest, -COUNT, offsets by partition like 0:17,1:4, \
         a time like 2013-07-01T00:00:00Z, or @MILLISECONDS"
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
    /// The first retained record.
    pub const EARLIEST: ScanBound = ScanBound::at(OffsetBound::Earliest);
    /// After the last visible record.
    pub const LATEST: ScanBound = ScanBound::at(OffsetBound::BeforeEnd(0));

    const fn at(offsets: OffsetBound) -> ScanBound {
        ScanBound { offsets: Some(offsets), time_ms: None, topic_id: None, last_records: LastRecords::new() }
    }

    /// Creates a bound at this offset in every partition. A negative one counts from the end.
    pub fn offset(offset: i64) -> ScanBound {
        ScanBound::at(if offset < 0 {
            OffsetBound::BeforeEnd(offset.unsigned_abs())
        } else {
            OffsetBound::All(offset)
        })
    }

    /// Creates the bound at which a reader continues. `topic_id` is zero if it is unknown.
    pub fn continuing(offsets: BTreeMap<i32, i64>, topic_id: Uuid) -> ScanBound {
        ScanBound {
            topic_id: (!topic_id.is_zero()).then_some(topic_id),
            ..ScanBound::at(OffsetBound::Each(offsets))
        }
    }

    /// Creates a bound with an offset for each of these partitions.
    ///
    /// # Errors
    /// [`BoundError::Negative`].
    pub fn offsets(offsets: BTreeMap<i32, i64>) -> Result<ScanBound, BoundError> {
        if offsets.iter().any(|(partition, offset)| *partition < 0 || *offset < 0) {
            return Err(BoundError::Negative);
        }
        Ok(ScanBound::at(OffsetBound::Each(offsets)))
    }

    /// Creates a bound at this time, in ms since 1970.
    pub fn time(time_ms: i64) -> ScanBound {
        ScanBound { time_ms: Some(time_ms), ..ScanBound::default() }
    }

    /// Returns the bound at which both this one and `other` apply.
    ///
    /// # Errors
    /// [`BoundError::Twice`].
    pub fn and(self, other: ScanBound) -> Result<ScanBound, BoundError> {
        if self.offsets.is_some() && other.offsets.is_some() || self.time_ms.and(other.time_ms).is_some() {
            return Err(BoundError::Twice);
        }
        Ok(ScanBound {
            offsets: self.offsets.or(other.offsets),
            time_ms: self.time_ms.or(other.time_ms),
            topic_id: self.topic_id.or(other.topic_id),
            last_records: self.last_records.into_iter().chain(other.last_records).collect(),
        })
    }

    /// Returns the offsets that are given as numbers, as a checkpoint. `held` is the offset range of each partition.
    ///
    /// An offset for all partitions only has to exist in the longest one.
    pub fn checkpoint(&self, held: &BTreeMap<i32, Range<i64>>) -> Option<Checkpoint> {
        let offsets = match self.offsets.as_ref()? {
            OffsetBound::Each(offsets) => offsets.clone(),
            OffsetBound::All(offset) => {
                let longest = held.values().map(|held| held.end).max();
                let clamped = |end: i64| if Some(end) == longest { *offset } else { end.min(*offset) };
                held.iter().map(|(partition, held)| (*partition, clamped(held.end))).collect()
            }
            OffsetBound::Earliest | OffsetBound::BeforeEnd(_) => return None,
        };
        Some(Checkpoint {
            topic_id: self.topic_id.unwrap_or_default(),
            offsets,
            last_records: self.last_records.clone(),
        })
    }

    /// Returns the limit on the offsets as text that [`FromStr`] accepts.
    pub fn offsets_text(&self) -> Option<String> {
        let offsets = match self.offsets.as_ref()? {
            OffsetBound::Earliest => "earliest".to_owned(),
            OffsetBound::BeforeEnd(0) => "latest".to_owned(),
            OffsetBound::BeforeEnd(count) => format!("-{count}"),
            OffsetBound::All(offset) => offset.to_string(),
            OffsetBound::Each(offsets) if offsets.is_empty() => "{}".to_owned(),
            OffsetBound::Each(offsets) => {
                let pair = |(partition, offset)| match self.last_records.get(partition) {
                    Some(last) => format!("{partition}:{offset}/{last}"),
                    None => format!("{partition}:{offset}"),
                };
                Vec::from_iter(offsets.iter().map(pair)).join(",")
            }
        };
        Some(offsets + &self.topic_id.map(|id| format!("@{id}")).unwrap_or_default())
    }

    /// Returns offsets together with their time, as one text that [`FromStr`] accepts.
    pub fn cursor_text(&self) -> String {
        let time = self.time_ms.map(|time_ms| format!("~{time_ms}"));
        self.offsets_text().unwrap_or_default() + &time.unwrap_or_default()
    }

    /// Returns the limit on the offsets of a partition that holds the offsets `visible`.
    pub fn offset_in(&self, partition: i32, visible: &Range<i64>) -> Option<i64> {
        match self.offsets.as_ref()? {
            OffsetBound::Earliest => Some(visible.start),
            OffsetBound::BeforeEnd(count) => {
                Some(visible.end.saturating_sub_unsigned(*count).max(visible.start))
            }
            _ => self.offset_of(partition),
        }
    }

    /// Returns the offset of `partition` if it is given as a number. Only an explicit offset can refer to records that
    /// no longer exist.
    pub fn offset_of(&self, partition: i32) -> Option<i64> {
        match self.offsets.as_ref()? {
            OffsetBound::All(offset) => Some(*offset),
            OffsetBound::Each(offsets) => offsets.get(&partition).copied(),
            OffsetBound::Earliest | OffsetBound::BeforeEnd(_) => None,
        }
    }

    /// Returns the offsets if they are given by partition.
    pub fn by_partition(&self) -> Option<&BTreeMap<i32, i64>> {
        if let Some(OffsetBound::Each(offsets)) = &self.offsets { Some(offsets) } else { None }
    }

    /// Returns the partitions that the bound names.
    pub fn partitions(&self) -> Vec<i32> {
        self.by_partition().into_iter().flat_map(BTreeMap::keys).copied().collect()
    }

    /// Returns whether one offset applies to all partitions.
    pub fn is_shared(&self) -> bool {
        matches!(self.offsets, Some(OffsetBound::All(_)))
    }
}

impl FromStr for ScanBound {
    type Err = BoundError;

    /// Parses `earliest`, `latest`, `17`, `-5`, `0:17,1:4`, `{"0": 17, "1": 4}`, or a time as [`parse_time`] does.
    /// Offsets by partition may end with `@TOPIC_ID`, and each may be followed by `/LAST_RECORD`. `~MILLISECONDS` after
    /// offsets adds a time.
    fn from_str(text: &str) -> Result<ScanBound, BoundError> {
        let text = text.trim();
        if let Some((offsets, time_ms)) = text.split_once('~') {
            let time = ScanBound::time(time_ms.parse().map_err(|_| BoundError::Syntax)?);
            return offsets.parse::<ScanBound>()?.and(time);
        }
        match (text, text.parse()) {
            ("earliest", _) => return Ok(ScanBound::EARLIEST),
            ("latest" | "-0", _) => return Ok(ScanBound::LATEST),
            (_, Ok(offset)) => return Ok(ScanBound::offset(offset)),
            _ => {}
        }
        let (pairs, id) = text.split_once('@').map_or((text, None), |(pairs, id)| (pairs, Some(id)));
        let from_json = serde_json::from_str(pairs).ok().map(|offsets| (offsets, LastRecords::new()));
        if let Some((offsets, last_records)) = from_json.or_else(|| parse_offsets(pairs)) {
            let topic_id = id.map(str::parse).transpose().map_err(|_| BoundError::Syntax)?;
            return Ok(ScanBound { topic_id, last_records, ..ScanBound::offsets(offsets)? });
        }
        // Rounded up: the records of the millisecond in which the bound lies are older than the bound.
        let time_ms = parse_time(text).map(|time| -(-time.as_nanos()).div_euclid(1_000_000));
        time_ms.and_then(|time_ms| time_ms.try_into().ok()).map(ScanBound::time).ok_or(BoundError::Syntax)
    }
}

impl<'de> Deserialize<'de> for ScanBound {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<ScanBound, D::Error> {
        String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
    }
}

/// Writes the pair of offsets and time that Python's `start` and `end` accept.
impl Serialize for ScanBound {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        (self.offsets_text(), self.time_ms.map(|time_ms| format!("@{time_ms}"))).serialize(to)
    }
}

fn parse_offsets(text: &str) -> Option<(BTreeMap<i32, i64>, LastRecords)> {
    let mut offsets = BTreeMap::new();
    let mut last_records = LastRecords::new();
    for pair in text.split(',') {
        let (partition, offset) = pair.split_once(':')?;
        let partition = partition.trim().parse().ok()?;
        let mut offset = offset.trim();
        if let Some((before, last)) = offset.split_once('/') {
            last_records.insert(partition, last.parse().ok()?);
            offset = before;
        }
        if offsets.insert(partition, offset.parse().ok()?).is_some() {
            return None;
        }
    }
    Some((offsets, last_records))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_offsets_or_times() {
        let each = ScanBound::offsets(BTreeMap::from([(0, 17), (1, 4)]));
        assert_eq!("17".parse(), Ok(ScanBound::offset(17)));
        for text in
            ["earliest", "latest", "-5", "17", "{}", "0:17/12-9f3a01bc,1:4", "0:17@AAAAAAAAAAAAAAAAAAAAAQ"]
        {
            assert_eq!(text.parse::<ScanBound>().unwrap().offsets_text().unwrap(), text);
        }
        assert_eq!("0:17, 1:4".parse(), each);
        assert_eq!(r#"{"0": 17, "1": 4}"#.parse(), each);
        assert_eq!("@17".parse(), Ok(ScanBound::time(17)));
        assert_eq!("1970-01-02".parse(), Ok(ScanBound::time(86_400_000)));
        assert_eq!("1970-01-01T00:00:00.0001".parse(), Ok(ScanBound::time(1)));
        assert_eq!("1969-12-31T23:59:59.9985Z".parse(), Ok(ScanBound::time(-1)));
        for negative in ["0:-1", "-1:0"] {
            assert_eq!(negative.parse::<ScanBound>(), Err(BoundError::Negative), "{negative}");
        }
        for invalid in ["", "later", "0:1,0:2", "0:1,", "1.5", "--1", "0:1@", "0:1/x", "0:1@short"] {
            assert_eq!(invalid.parse::<ScanBound>(), Err(BoundError::Syntax), "{invalid}");
        }
    }
}
