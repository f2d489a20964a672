//! The offsets that a scan reads: its bounds, compared with what each partition holds when it begins.
//!
//! ```text
//!             first retained          open transaction     high watermark
//!  ─ deleted ──────┼──────── visible ────────┼─── not yet visible ──┼── never written ─
//! ```
//!
//! A bound in the deleted or the never written part is a [`Gap`]. A start time gives the first offset through the time
//! index. An end time gives no last offset, because the index only knows the largest timestamps: an older record can
//! follow anywhere.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use headwater_record::Uuid;

use crate::OffsetBound::BeforeEnd;
use crate::source::{Bounds, PartitionSource};
use crate::{OnDataLoss, ScanBound, ScanError, ScanPlan, SourceError};

/// Maximum number of partitions that one message describes.
const LISTED_MAX: usize = 4;
/// A missing offset of this size is more likely a time in milliseconds.
const TIME_LIKE_MIN: i64 = 100_000_000_000;
const TIME_HINT: &str = "a time in milliseconds is written `@MILLISECONDS`";

/// The offsets of a scan, fixed when it begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The topic.
    pub topic: Arc<str>,
    /// Its id; zero if it is unknown.
    pub topic_id: Uuid,
    /// The partitions, in the order of reading.
    pub partitions: Vec<PartitionExtent>,
    /// How the extent differs from what the bounds ask for, as sentences for the user.
    pub warnings: Vec<String>,
}

/// The offsets of a scan in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionExtent {
    /// The partition.
    pub partition: i32,
    /// The offsets to read.
    pub range: Range<i64>,
    /// Where a next scan starts so that it misses nothing: the end of `range`, or the first record that an end time
    /// leaves out.
    pub end_offset: i64,
}

/// Describes offsets in the bounds of a scan that the topic does not hold.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Gap(String);

impl Gap {
    fn at(topic: &str, partition: i32, offset: i64, Bounds { start, high_watermark, .. }: Bounds) -> Gap {
        let problem = if offset >= start {
            let cause = if offset < TIME_LIKE_MIN { "the topic may have been recreated" } else { TIME_HINT };
            format!("there is no offset {offset}, the partition ends at {high_watermark} ({cause})")
        } else if offset + 1 == start {
            format!("offset {offset} was deleted, the partition starts at {start}")
        } else {
            format!("offsets {offset} to {} were deleted, the partition starts at {start}", start - 1)
        };
        Gap(format!("{topic}-{partition}: {problem}"))
    }

    pub(crate) fn inside(source: &dyn PartitionSource, offsets: Range<i64>) -> Gap {
        Gap(format!("{}-{}: {}", source.topic(), source.partition(), SourceError::Gap(offsets)))
    }

    /// Creates the gap for offsets that carry another topic id.
    pub fn of_other_topic(topic: &str) -> Gap {
        Gap(format!("topic {topic} was recreated, or the offsets belong to another topic"))
    }
}

/// Joins the first few items, and counts the others.
pub(crate) fn listed(items: &[impl fmt::Display], between: &str) -> String {
    let mut shown: Vec<String> = items.iter().take(LISTED_MAX).map(ToString::to_string).collect();
    if items.len() > LISTED_MAX {
        shown.push(format!("and {} more", items.len() - LISTED_MAX));
    }
    shown.join(between)
}

impl Extent {
    /// Looks up the bounds of the plan's partitions together, so that all of them end at the same moment. Blocking.
    ///
    /// # Errors
    /// [`ScanError`], in particular [`ScanError::DataLoss`].
    pub fn of(plan: &ScanPlan, sources: &mut [Box<dyn PartitionSource>]) -> Result<Extent, ScanError> {
        let topic = sources.first().map(|source| source.topic().clone()).unwrap_or_default();
        let topic_id = sources.first().map_or(Uuid::ZERO, |source| source.topic_id());
        if plan.start.is_of_other_topic(topic_id) || plan.end.is_of_other_topic(topic_id) {
            return Extent::without_foreign_offsets(plan.clone(), sources, &topic, topic_id);
        }
        let chosen = choose(plan, sources)?;
        check_order(plan, chosen.iter().map(|index| sources[*index].partition()))?;
        chosen.iter().for_each(|index| sources[*index].expect_bounds());
        let mut found = Vec::with_capacity(chosen.len());
        for index in chosen {
            plan.interrupt.check()?;
            let source = &mut *sources[index];
            let bounds = source.bounds(&*plan.interrupt).map_err(|error| ScanError::source(source, error))?;
            found.push((index, bounds));
        }
        let last = found.iter().map(|(_, bounds)| bounds.high_watermark).max().unwrap_or_default();
        let starts_after_end = |(index, bounds): &(usize, Bounds)| {
            let end = if plan.start.is_shared() { last } else { bounds.high_watermark };
            plan.start.offset_of(sources[*index].partition()) > Some(end)
        };
        let is_recreated = found.iter().any(starts_after_end);
        let (gaps, unnamed, held_back, shortfalls) = Default::default();
        let mut planner = Planner { plan, last, is_recreated, gaps, unnamed, held_back, shortfalls };
        let mut partitions = Vec::with_capacity(found.len());
        for (index, bounds) in found {
            let source = &mut *sources[index];
            let offsets = planner.offsets(source, bounds);
            let extent = apply_times(plan, source, offsets);
            let extent = extent.map_err(|error| ScanError::source(source, error))?;
            planner.warn_of_gaps(source, &extent.range);
            partitions.push(extent);
        }
        Ok(Extent { topic, topic_id, partitions, warnings: planner.finish()? })
    }

    fn without_foreign_offsets(
        mut plan: ScanPlan,
        sources: &mut [Box<dyn PartitionSource>],
        topic: &str,
        topic_id: Uuid,
    ) -> Result<Extent, ScanError> {
        let gap = Gap::of_other_topic(topic);
        if plan.on_data_loss == OnDataLoss::Fail {
            return Err(ScanError::DataLoss { gaps: vec![gap] });
        }
        for bound in [&mut plan.start, &mut plan.end] {
            if bound.is_of_other_topic(topic_id) {
                (bound.offsets, bound.topic_id) = (None, None);
            }
        }
        let mut extent = Extent::of(&plan, sources)?;
        extent.warnings.push(format!("{gap}; reading without these offsets"));
        Ok(extent)
    }

    /// Returns where a next scan starts, by partition.
    pub fn end_offsets(&self) -> BTreeMap<i32, i64> {
        self.partitions.iter().map(|extent| (extent.partition, extent.end_offset)).collect()
    }
}

/// Returns the index of the source of each partition that the plan reads, in its order.
fn choose(plan: &ScanPlan, sources: &[Box<dyn PartitionSource>]) -> Result<Vec<usize>, ScanError> {
    let mut indexes: BTreeMap<i32, usize> =
        sources.iter().map(|source| source.partition()).zip(0..).collect();
    let named = [plan.partitions.clone().unwrap_or_default(), plan.start.partitions(), plan.end.partitions()];
    let mut unknown: Vec<i32> = named.concat().into_iter().filter(|at| !indexes.contains_key(at)).collect();
    if !unknown.is_empty() {
        unknown.sort_unstable();
        unknown.dedup();
        return Err(ScanError::UnknownPartitions { partitions: unknown });
    }
    Ok(match &plan.partitions {
        Some(partitions) => partitions.iter().filter_map(|partition| indexes.remove(partition)).collect(),
        None => (0..sources.len()).collect(),
    })
}

fn check_order(plan: &ScanPlan, partitions: impl Iterator<Item = i32>) -> Result<(), ScanError> {
    let ScanPlan { start, end, .. } = plan;
    let offsets = partitions.filter_map(|partition| start.offset_of(partition).zip(end.offset_of(partition)));
    let is_reversed = offsets.chain(start.time_ms.zip(end.time_ms)).any(|(start, end)| start > end);
    let counts_are_reversed = matches!((&start.offsets, &end.offsets), (Some(BeforeEnd(start)), Some(BeforeEnd(end))) if start < end);
    if is_reversed || counts_are_reversed { Err(ScanError::Reversed) } else { Ok(()) }
}

/// Compares the offsets of a plan with the partitions, and collects the differences.
struct Planner<'a> {
    plan: &'a ScanPlan,
    /// The largest high watermark. An offset for all partitions only has to exist in the longest one.
    last: i64,
    /// Whether a start lies after the end, so that the starts of the other partitions mean nothing either.
    is_recreated: bool,
    gaps: Vec<Gap>,
    /// The deleted records of partitions that the start leaves out. They may have been added since the last run.
    unnamed: Vec<Gap>,
    held_back: Vec<String>,
    /// The partitions that may end early, by reason.
    shortfalls: BTreeMap<&'static str, Vec<String>>,
}

impl Planner<'_> {
    fn offsets(&mut self, source: &dyn PartitionSource, bounds: Bounds) -> Range<i64> {
        let ScanPlan { start, end, .. } = self.plan;
        let (topic, partition) = (source.topic(), source.partition());
        let (first, last) = (start.offset_of(partition), end.offset_of(partition));
        let start_max = if start.is_shared() { self.last } else { bounds.high_watermark };
        let end_max = if end.is_shared() { i64::MAX } else { bounds.high_watermark };
        // An empty range of deleted offsets loses nothing.
        let start_min = if first == last { 0 } else { bounds.start };
        let missing_start = first.filter(|offset| !(start_min..=start_max).contains(offset));
        let missing_end = last.filter(|offset| !(start_min..=end_max).contains(offset));
        if let Some(offset) = missing_start.or(missing_end) {
            self.gaps.push(Gap::at(topic, partition, offset, bounds));
        }
        if first.is_none() && start.by_partition().is_some() && bounds.start > 0 {
            self.unnamed.push(Gap::at(topic, partition, 0, bounds));
        }
        let visible = bounds.start..bounds.end;
        let first =
            start.offset_in(partition, &visible).filter(|_| missing_start.is_none() && !self.is_recreated);
        // `latest` is the default end, so it also warns of an open transaction.
        let last = end.offset_in(partition, &visible).filter(|_| *end != ScanBound::LATEST);
        if let Some(reason) =
            source.shortfall().filter(|_| last.is_none_or(|last| last > bounds.high_watermark))
        {
            let place = format!("{topic}-{partition} from offset {}", bounds.high_watermark);
            self.shortfalls.entry(reason).or_default().push(place);
        }
        let first = first.unwrap_or(bounds.start).min(bounds.high_watermark);
        let last = last.unwrap_or(i64::MAX).min(bounds.high_watermark);
        if last > bounds.end.max(first) {
            self.held_back.push(format!("{topic}-{partition} at offset {} of {last}", bounds.end));
        }
        first..last.min(bounds.end).max(first)
    }

    /// A scan that accepts no loss only fails when it reaches a gap, because a query may read just a part of it.
    fn warn_of_gaps(&mut self, source: &dyn PartitionSource, range: &Range<i64>) {
        if self.plan.on_data_loss == OnDataLoss::Warn {
            let inside =
                source.gaps().into_iter().filter(|gap| gap.start.max(range.start) < gap.end.min(range.end));
            self.gaps.extend(inside.map(|gap| Gap::inside(source, gap)));
        }
    }

    /// Returns the warnings.
    fn finish(self) -> Result<Vec<String>, ScanError> {
        let mut warnings = Vec::new();
        if !self.gaps.is_empty() {
            if self.plan.on_data_loss == OnDataLoss::Fail {
                return Err(ScanError::DataLoss { gaps: self.gaps });
            }
            let from =
                if self.is_recreated { "all partitions from their start" } else { "the records that exist" };
            warnings.push(format!("{}; reading {from}", listed(&self.gaps, "; ")));
        }
        if !self.unnamed.is_empty() {
            warnings.push(format!("the start has no offset for {}", listed(&self.unnamed, "; ")));
        }
        let shared_end = self.plan.end.offset_of(0).filter(|_| self.plan.end.is_shared());
        if let Some(end) = shared_end.filter(|end| *end > self.last) {
            warnings.push(format!(
                "no partition reaches the end offset {end}; the longest ends at {}",
                self.last
            ));
        }
        if !self.held_back.is_empty() {
            let places = listed(&self.held_back, ", ");
            warnings
                .push(format!("later records are left out because a transaction is still open: {places}"));
        }
        for (reason, places) in &self.shortfalls {
            warnings.push(format!("later records may be missing because {reason}: {}", listed(places, ", ")));
        }
        Ok(warnings)
    }
}

/// Skips the offsets that are older than the start time, and finds where a next scan continues.
fn apply_times(
    plan: &ScanPlan,
    source: &mut dyn PartitionSource,
    mut range: Range<i64>,
) -> Result<PartitionExtent, SourceError> {
    let mut first_at = |time_ms: i64, range: &Range<i64>| {
        // ListOffsets gives negative times another meaning.
        if time_ms < 0 || range.is_empty() {
            return Ok(range.start);
        }
        let found = source.offset_for_timestamp(time_ms, &*plan.interrupt);
        found.map(|offset| offset.unwrap_or(range.end).clamp(range.start, range.end))
    };
    if let Some(time_ms) = plan.start.time_ms {
        range.start = first_at(time_ms, &range)?;
    }
    let end_offset = plan.end.time_ms.map_or(Ok(range.end), |time_ms| first_at(time_ms, &range))?;
    Ok(PartitionExtent { partition: source.partition(), range, end_offset })
}
