//! Turns the parameters `partitions`, `start` and `end` into offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use headwater_arrow::{OffsetBound, ScanBound};
use headwater_client::admin::OffsetSpec;
use headwater_client::{ErrorCode, IsolationLevel};
use headwater_record::{TopicPartition, Uuid};
use serde::Deserialize;

use crate::callers::{Caller, LogRanges};
use crate::error::{Error, Result, Warnings};

/// A place in each partition of a topic.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) enum Place {
    Earliest,
    Latest,
    /// The same offset in every partition, or the nearest one that it has.
    Offset(i64),
    /// Exact offsets. Other partitions have no limit.
    Offsets(BTreeMap<i32, i64>),
    /// The first record at or after this time.
    Time(i64),
}

impl TryFrom<String> for Place {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Ok(match text.as_str() {
            "earliest" => Self::Earliest,
            "latest" => Self::Latest,
            _ => match text
                .parse::<ScanBound>()
                .map_err(|error| format!("{error}; or `earliest` or `latest`"))?
            {
                ScanBound { offsets: Some(OffsetBound::All(offset)), .. } => Self::Offset(offset),
                ScanBound { offsets: Some(OffsetBound::Each(offsets)), .. } => Self::Offsets(offsets),
                ScanBound { time_ms, .. } => Self::Time(time_ms.unwrap_or_default()),
            },
        })
    }
}

impl Place {
    /// Returns the offsets that are given by partition.
    fn named(&self) -> BTreeMap<i32, i64> {
        if let Self::Offsets(offsets) = self { offsets.clone() } else { BTreeMap::new() }
    }
}

/// Formats offsets as [`Place`] reads them.
pub(super) fn cursor(offsets: &BTreeMap<i32, i64>) -> String {
    offsets.iter().map(|(partition, offset)| format!("{partition}:{offset}")).collect::<Vec<_>>().join(",")
}

/// The value of `partitions`.
#[derive(Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Partitions(pub(crate) BTreeSet<i32>);

impl TryFrom<String> for Partitions {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let numbers: Result<_, _> = text.split(',').map(|number| number.trim().parse()).collect();
        numbers.map(Self).map_err(|_| "expected partitions like `0,2`")
    }
}

/// The offsets that a request selects.
pub(crate) struct Selection {
    pub(crate) topic: Arc<str>,
    pub(crate) topic_id: Uuid,
    /// The offsets to read in each partition whose leader has answered. At least one has.
    pub(crate) ranges: BTreeMap<i32, Range<i64>>,
    /// The other partitions.
    pub(crate) unavailable: BTreeSet<i32>,
    pub(crate) warnings: Warnings,
}

impl Selection {
    /// Looks up the offsets. Fails if `start` names one that was deleted or never written.
    pub(crate) async fn find(
        caller: &Caller,
        topic: &str,
        partitions: Option<&Partitions>,
        (start, end): (&Place, &Place),
        isolation: IsolationLevel,
    ) -> Result<Self> {
        let described = caller.topic(topic).await?;
        let all = 0..described.partitions.len() as i32;
        let chosen = partitions.map_or_else(|| all.clone().collect(), |partitions| partitions.0.clone());
        let (starts, ends) = (start.named(), end.named());
        if let Some(unknown) =
            chosen.iter().chain(starts.keys()).chain(ends.keys()).find(|index| !all.contains(index))
        {
            return Err(Error::unknown_partition(topic, *unknown));
        }
        let (topic, mut warnings) = (Arc::<str>::from(topic), Warnings::default());
        let names = chosen.iter().map(|index| TopicPartition::new(Arc::clone(&topic), *index)).collect();
        let held = caller.log_ranges(names, &mut warnings).await?;
        check_start(start, &held, &mut warnings)?;
        let mut lookup = Lookup { caller, held, isolation, warnings };
        let visible = lookup.offsets(&Place::Latest, |held| held.end).await?;
        let starts = lookup.offsets(start, |held| held.start).await?;
        let ends = if *end == Place::Latest {
            visible.clone()
        } else {
            lookup.offsets(end, |held| held.end).await?
        };
        let range = |(index, start): (i32, Option<i64>)| {
            let visible = (*visible.get(&index)?)?;
            let (start, end) = (start.unwrap_or(visible), ends.get(&index)?.unwrap_or(visible));
            Some((index, start..end.min(visible).max(start)))
        };
        let ranges: BTreeMap<_, _> = starts.into_iter().filter_map(range).collect();
        let Lookup { held, mut warnings, .. } = lookup;
        if ranges.is_empty() {
            return Err(Error::kafka(ErrorCode::LeaderNotAvailable, warnings.first().unwrap_or_default()));
        }
        for (name, held) in held.iter().filter(|_| *end == Place::Latest) {
            if let Some(offset) =
                visible.get(&name.partition).copied().flatten().filter(|offset| *offset < held.end)
            {
                warnings.add(format_args!("an open transaction holds back {name} from offset {offset}"));
            }
        }
        Ok(Self {
            topic,
            topic_id: described.topic_id,
            unavailable: chosen.into_iter().filter(|index| !ranges.contains_key(index)).collect(),
            ranges,
            warnings,
        })
    }

    pub(crate) fn name(&self, partition: i32) -> TopicPartition {
        TopicPartition::new(Arc::clone(&self.topic), partition)
    }

    pub(crate) fn starts(&self) -> BTreeMap<i32, i64> {
        self.ranges.iter().map(|(partition, range)| (*partition, range.start)).collect()
    }

    /// Returns the offsets with which a later request continues at `place` in the unavailable partitions. `unnamed` is
    /// the place of a partition that it leaves out. Fails if only their leaders know these offsets.
    pub(crate) fn unread(&self, place: &Place, unnamed: &Place) -> Result<BTreeMap<i32, i64>> {
        if self.unavailable.is_empty() || place == unnamed || matches!(place, Place::Offsets(_)) {
            return Ok(place.named());
        }
        Err(Error::kafka(ErrorCode::LeaderNotAvailable, self.warnings.first().unwrap_or_default())
            .hint("try again, or choose other partitions"))
    }

    /// Fails unless all partitions are available.
    pub(crate) fn complete(self) -> Result<Self> {
        match self.unavailable.is_empty() {
            true => Ok(self),
            false => {
                Err(Error::kafka(ErrorCode::LeaderNotAvailable, self.warnings.first().unwrap_or_default()))
            }
        }
    }
}

fn check_start(start: &Place, held: &LogRanges, warnings: &mut Warnings) -> Result<()> {
    let longest = held.values().map(|range| range.end).max().unwrap_or_default();
    for (name, Range { start: first, end }) in held {
        let missing = match start {
            Place::Offsets(offsets) => {
                offsets.get(&name.partition).filter(|offset| !(first..=end).contains(offset))
            }
            Place::Offset(offset) if offset < first => {
                warnings.add(format_args!("the records of {name} before offset {first} were deleted"));
                None
            }
            Place::Offset(offset) => Some(offset).filter(|offset| **offset > longest && *end == longest),
            _ => None,
        };
        if let Some(offset) = missing {
            let message = format!("{name} has no offset {offset}: it starts at {first} and ends at {end}");
            return Err(Error::kafka(ErrorCode::OffsetOutOfRange, message));
        }
    }
    Ok(())
}

struct Lookup<'a> {
    caller: &'a Caller,
    held: LogRanges,
    isolation: IsolationLevel,
    warnings: Warnings,
}

impl Lookup<'_> {
    /// Returns the offset of `place` in each partition that answers; `None` for a time after its last record.
    async fn offsets(
        &mut self,
        place: &Place,
        unnamed: fn(&Range<i64>) -> i64,
    ) -> Result<BTreeMap<i32, Option<i64>>> {
        let (mut offsets, mut specs) = (BTreeMap::new(), BTreeMap::new());
        for (name, held) in &self.held {
            let known = match place {
                Place::Earliest => Ok(held.start),
                Place::Offset(offset) => Ok(*offset),
                Place::Offsets(named) => Ok(named.get(&name.partition).copied().unwrap_or(unnamed(held))),
                _ if held.is_empty() => Ok(held.end),
                Place::Latest => Err(OffsetSpec::Latest),
                Place::Time(time_ms) => Err(OffsetSpec::AtTime(*time_ms)),
            };
            match known {
                Ok(offset) => offsets.extend([(name.partition, Some(offset.clamp(held.start, held.end)))]),
                Err(spec) => specs.extend([(name.clone(), spec)]),
            }
        }
        for (name, outcome) in self.caller.briefly().list_offsets(&specs, self.isolation).await? {
            let found = self.warnings.known("offsets", outcome);
            offsets.extend(found.map(|found| (name.partition, found.map(|found| found.offset))));
        }
        Ok(offsets)
    }
}
