//! Turns the parameters `partitions`, `start` and `end` into offsets.
//!
//! Timestamps can be out of order, and the time index also counts transaction markers. So a time only rules out the
//! offsets before a start. As in a scan, readers compare the timestamp of each record with [`Selection::times`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use headwater_arrow::{Loss, LossKind, OffsetBound, ScanBound, ScanPlan};
use headwater_client::admin::{OffsetSpec, TopicDescription};
use headwater_client::checkpoint::{TopicState, resume};
use headwater_client::{Admin, ErrorCode, IsolationLevel};
use headwater_record::{TopicPartition, Uuid};
use serde::Deserialize;

use crate::callers::{Caller, LogRanges, log_ranges};
use crate::error::{Error, Result, Warnings};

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
    /// The timestamps of the records to read.
    pub(crate) times: RangeInclusive<i64>,
    /// The other partitions.
    pub(crate) unavailable: BTreeSet<i32>,
    pub(crate) warnings: Warnings,
}

impl Selection {
    /// Looks up the offsets. Fails if `start` names one that was deleted or never written, or a time that has expired,
    /// or if it is after the end.
    pub(crate) async fn find(
        caller: &Caller,
        topic: &str,
        partitions: Option<&Partitions>,
        places: (&ScanBound, &ScanBound),
        isolation: IsolationLevel,
    ) -> Result<Self> {
        let (start, end) = places;
        // A cursor has offsets by partition, and may have passed the other position. Otherwise all partitions agree.
        if start.by_partition().is_none() && end.by_partition().is_none() {
            let plan = ScanPlan { start: start.clone(), end: end.clone(), ..ScanPlan::default() };
            plan.check_order(&[0])
                .map_err(|error| Error::from(error).hint("choose an earlier start, or a later end"))?;
        }
        let admin = caller.briefly();
        let selection =
            Self::in_topic(&admin, &caller.topic(topic).await?, partitions, places, isolation).await?;
        if let Some(loss) = selection.expired(&admin, start).await?.first() {
            return Err(Error::kafka(ErrorCode::OffsetOutOfRange, loss.to_string())
                .hint("choose a later `start`, or `earliest` to read the records that are left"));
        }
        Ok(selection)
    }

    /// Returns what a read from the time in `start` has lost in the available partitions.
    async fn expired(&self, admin: &Admin, start: &ScanBound) -> Result<Vec<Loss>> {
        if start.time_ms.is_none() || start.offsets.is_some() {
            return Ok(Vec::new());
        }
        let mut warnings = Warnings::default();
        let names = self.ranges.keys().map(|partition| self.name(*partition)).collect();
        let held = log_ranges(admin, names, &mut warnings).await?;
        let logs = held.iter().map(|(name, log)| (name.partition, log.clone()));
        let Some(expiry) = start.expiry(logs) else { return Ok(Vec::new()) };
        let Some(expiry) = expiry.outside(admin.retention(&self.topic).await?) else {
            return Ok(Vec::new());
        };

        let mut lookup = Lookup { admin, held, isolation: IsolationLevel::ReadUncommitted, warnings };
        let [any, later] = expiry.times_ms().map(ScanBound::time);
        let oldest = lookup.offsets(&any, |held| held.start).await?;
        let later = lookup.offsets(&later, |held| held.start).await?;
        Ok(expiry.losses(&self.topic, |partition| oldest.get(&partition) == later.get(&partition)))
    }

    /// Like [`find`](Self::find), for a topic that is already described. A time that has expired is no error.
    pub(crate) async fn in_topic(
        admin: &Admin,
        described: &TopicDescription,
        partitions: Option<&Partitions>,
        (start, end): (&ScanBound, &ScanBound),
        isolation: IsolationLevel,
    ) -> Result<Self> {
        let times = ScanPlan { start: start.clone(), end: end.clone(), ..ScanPlan::default() }.times();
        let end = &if end.offsets.is_some() { end.clone() } else { ScanBound::LATEST };
        let topic = described.name.as_str();
        let all = 0..described.partitions.len() as i32;
        let chosen = partitions.map_or_else(|| all.clone().collect(), |partitions| partitions.0.clone());
        let starts = start.partitions();
        let ends = end.partitions();
        if let Some(unknown) = chosen.iter().chain(&starts).chain(&ends).find(|index| !all.contains(index)) {
            return Err(Error::unknown_partition(topic, *unknown));
        }
        let topic = Arc::<str>::from(topic);
        let mut warnings = Warnings::default();
        let names = chosen.iter().map(|index| TopicPartition::new(Arc::clone(&topic), *index)).collect();
        let held = log_ranges(admin, names, &mut warnings).await?;
        for loss in losses(admin, described, start, &held).await? {
            if loss.kind != LossKind::Deleted || !start.is_shared() {
                return Err(Error::kafka(ErrorCode::OffsetOutOfRange, loss.to_string()));
            }
            warnings.add(loss);
        }
        if end.topic_id.is_some()
            && let Some(loss) =
                losses(admin, described, end, &held).await?.iter().find(|loss| loss.deleted.is_none())
        {
            return Err(Error::kafka(ErrorCode::OffsetOutOfRange, loss.to_string()));
        }
        let mut lookup = Lookup { admin, held, isolation, warnings };
        let visible = lookup.offsets(&ScanBound::LATEST, |held| held.end).await?;
        let starts = lookup.offsets(start, |held| held.start).await?;
        let ends = if *end == ScanBound::LATEST {
            visible.clone()
        } else {
            lookup.offsets(end, |held| held.end).await?
        };
        let range = |(index, start): (i32, Option<i64>)| {
            let visible = (*visible.get(&index)?)?;
            let start = start.unwrap_or(visible);
            let end = ends.get(&index)?.unwrap_or(visible);
            Some((index, start..end.min(visible).max(start)))
        };
        let ranges: BTreeMap<_, _> = starts.into_iter().filter_map(range).collect();
        let Lookup { held, mut warnings, .. } = lookup;
        if ranges.is_empty() {
            return Err(Error::kafka(ErrorCode::LeaderNotAvailable, warnings.first().unwrap_or_default()));
        }
        if *end == ScanBound::LATEST {
            for (name, held) in &held {
                if let Some(&Some(offset)) = visible.get(&name.partition)
                    && offset < held.end
                {
                    warnings.add(format_args!("an open transaction holds back {name} from offset {offset}"));
                }
            }
        }
        Ok(Self {
            topic,
            topic_id: described.topic_id,
            unavailable: chosen.into_iter().filter(|index| !ranges.contains_key(index)).collect(),
            ranges,
            times,
            warnings,
        })
    }

    pub(crate) fn name(&self, partition: i32) -> TopicPartition {
        TopicPartition::new(Arc::clone(&self.topic), partition)
    }

    /// Returns the `start` or `end` with which a later request continues at these offsets. It keeps the time of the
    /// position that it replaces.
    pub(super) fn cursor(&self, offsets: &BTreeMap<i32, i64>, time_ms: Option<i64>) -> String {
        ScanBound { time_ms, ..ScanBound::continuing(offsets.clone(), self.topic_id) }.cursor_text()
    }

    pub(crate) fn starts(&self) -> BTreeMap<i32, i64> {
        self.ranges.iter().map(|(partition, range)| (*partition, range.start)).collect()
    }

    /// Returns the offsets with which a later request continues at `place` in the unavailable partitions. `unnamed` is
    /// the place of a partition that it leaves out. Fails if only their leaders know these offsets.
    pub(crate) fn unread(&self, place: &ScanBound, unnamed: &ScanBound) -> Result<BTreeMap<i32, i64>> {
        if self.unavailable.is_empty() || place == unnamed || place.by_partition().is_some() {
            return Ok(place.by_partition().cloned().unwrap_or_default());
        }
        Err(Error::kafka(ErrorCode::LeaderNotAvailable, self.warnings.first().unwrap_or_default())
            .hint("try again, or choose other partitions"))
    }

    /// Fails unless all partitions are available.
    pub(crate) fn complete(self) -> Result<Self> {
        if self.unavailable.is_empty() {
            return Ok(self);
        }
        Err(Error::kafka(ErrorCode::LeaderNotAvailable, self.warnings.first().unwrap_or_default()))
    }
}

/// Returns what a reader at `bound` has lost in the available partitions that it names.
async fn losses(
    admin: &Admin,
    topic: &TopicDescription,
    bound: &ScanBound,
    held: &LogRanges,
) -> Result<Vec<Loss>> {
    let mut state =
        TopicState { name: topic.name.as_str().into(), id: topic.topic_id, ..TopicState::default() };
    let named = held.iter().filter(|(name, _)| bound.offset_of(name.partition).is_some());
    state.partitions.extend(named.map(|(name, held)| (name.partition, held.clone())));
    let Some(mut checkpoint) = bound.checkpoint(&state.partitions) else { return Ok(Vec::new()) };
    checkpoint.offsets.retain(|partition, _| state.partitions.contains_key(partition));
    if checkpoint.is_of_other_topic(state.id) {
        state.origins = admin.origins(&topic.name).await?;
    }
    match resume(&checkpoint, &state) {
        Ok(resumed) => Ok(resumed.losses),
        Err(error) => {
            Err(Error::kafka(ErrorCode::OffsetOutOfRange, error.to_string()).hint(error.place.remedy()))
        }
    }
}

struct Lookup<'a> {
    admin: &'a Admin,
    held: LogRanges,
    isolation: IsolationLevel,
    warnings: Warnings,
}

impl Lookup<'_> {
    /// Returns the offset of `place` in each partition that answers; `None` for a time after its last record.
    async fn offsets(
        &mut self,
        place: &ScanBound,
        unnamed: fn(&Range<i64>) -> i64,
    ) -> Result<BTreeMap<i32, Option<i64>>> {
        let mut offsets = BTreeMap::new();
        let mut specs = BTreeMap::new();
        for (name, held) in &self.held {
            let known = match (&place.offsets, place.time_ms) {
                _ if held.is_empty() => Ok(held.end),
                (Some(OffsetBound::BeforeEnd(_)), _) => Err(OffsetSpec::Latest),
                (None, Some(time_ms)) => Err(OffsetSpec::AtTime(time_ms)),
                _ => Ok(place.offset_in(name.partition, held).unwrap_or(unnamed(held))),
            };
            match known {
                Ok(offset) => {
                    offsets.insert(name.partition, Some(offset.clamp(held.start, held.end)));
                }
                Err(spec) => {
                    specs.insert(name.clone(), spec);
                }
            }
        }
        for (name, outcome) in self.admin.list_offsets(&specs, self.isolation).await? {
            let Some(found) = self.warnings.known("offsets", outcome) else { continue };
            let first = self.held.get(&name).map_or(0, |held| held.start);
            let counted_back = |end| place.offset_in(name.partition, &(first..end)).unwrap_or(end);
            offsets.insert(name.partition, found.map(|found| counted_back(found.offset)));
        }
        Ok(offsets)
    }
}
