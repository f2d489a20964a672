//! `consume --from`: where to start reading.

use std::collections::{BTreeMap, HashMap};

use headwater_client::Consumer;
use headwater_record::TopicPartition;

use crate::failure::Failure;
use crate::timestamp;

/// The parsed value of `--from`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum From {
    /// The first retained record.
    Beginning,
    /// After the last record.
    End,
    /// This offset, in every partition.
    Offset(i64),
    /// This many offsets before the end of each partition.
    BeforeEnd(i64),
    /// The first record with this timestamp or a later one.
    Time(i64),
}

impl From {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        match text {
            "beginning" | "earliest" => return Ok(Self::Beginning),
            "end" | "latest" => return Ok(Self::End),
            _ => {}
        }
        let (number, from): (&str, fn(i64) -> Self) = match text.strip_prefix('-') {
            Some(count) => (count, Self::BeforeEnd),
            None => (text, Self::Offset),
        };
        if let Some(number) = number.parse().ok().filter(|number| *number >= 0) {
            return Ok(from(number));
        }
        timestamp::parse(text).map(Self::Time).ok_or_else(|| {
            "expected beginning, end, an offset, -COUNT, a time like 2013-01-01T10:15:00Z, or @MILLISECONDS".to_owned()
        })
    }

    /// Returns the first offset to read of each partition, clamped to the offsets that exist.
    pub(super) async fn offsets(
        self,
        consumer: &Consumer,
        partitions: &[TopicPartition],
        ends: &BTreeMap<TopicPartition, i64>,
    ) -> Result<BTreeMap<TopicPartition, i64>, Failure> {
        let firsts = consumer.beginning_offsets(partitions).await?;
        let times = match self {
            Self::Time(ms) => {
                let lookup: HashMap<_, _> =
                    partitions.iter().map(|partition| (partition.clone(), ms)).collect();
                consumer.offsets_for_times(&lookup).await?
            }
            _ => BTreeMap::new(),
        };
        let mut starts = BTreeMap::new();
        for partition in partitions {
            let end = ends.get(partition).copied().unwrap_or(0);
            let first = firsts.get(partition).copied().unwrap_or(0).min(end);
            let lookup = match self {
                Self::Beginning => first,
                Self::End => end,
                Self::Offset(offset) => offset,
                Self::BeforeEnd(count) => end.saturating_sub(count).max(first),
                Self::Time(_) => times.get(partition).copied().flatten().map_or(end, |found| found.offset),
            };
            if lookup < first {
                tracing::warn!(%partition, lookup, first, "offset is no longer retained, starting at the first one");
            }
            if lookup > end {
                tracing::warn!(%partition, lookup, end, "offset does not exist yet, starting at the end");
            }
            starts.insert(partition.clone(), lookup.clamp(first, end));
        }
        Ok(starts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_every_form_of_from() {
        for (text, from) in [
            ("beginning", From::Beginning),
            ("latest", From::End),
            ("0", From::Offset(0)),
            ("9000000000", From::Offset(9_000_000_000)),
            ("-10", From::BeforeEnd(10)),
            ("@10", From::Time(10)),
            ("1970-01-02", From::Time(86_400_000)),
        ] {
            assert_eq!(From::parse(text), Ok(from), "{text}");
        }
        for bad in ["", "start", "-", "--1", "1.5", "2013-02-31"] {
            assert!(From::parse(bad).is_err(), "{bad}");
        }
    }
}
