//! The offsets that a scan reads: its bounds, compared with what each partition holds when it begins.
//!
//! ```text
//!             first retained          open transaction     high watermark
//!  ─ deleted ──────┼──────── visible ────────┼─── not yet visible ──┼── never written ─
//! ```
//!
//! A bound with offsets is a checkpoint, so [`resume`] decides about it. A start time gives the first offset through the
//! time index. An end time gives no last offset, because the index only knows the largest timestamps: an older record
//! can follow anywhere.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use headwater_client::checkpoint::{Checkpoint, Compaction, Resumed, TopicState, resume};
use headwater_client::checkpoint::{Loss, LossKind, OnDataLoss};
use headwater_record::Uuid;

use super::bound::OffsetBound::BeforeEnd;
use super::bound::ScanBound;
use super::error::ScanError;
use super::plan::ScanPlan;
use crate::interrupt::Interrupt;
use crate::sources::error::SourceError;
use crate::sources::{Bounds, PartitionSource};
use crate::types::warnings::listed;

/// The offsets of a scan, fixed when it begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The topic.
    pub topic: Arc<str>,
    /// Its id; zero if it is unknown.
    pub topic_id: Uuid,
    /// The partitions, in the order of reading.
    pub partitions: Vec<PartitionExtent>,
    /// The losses that the plan has accepted.
    pub losses: Vec<Loss>,
    /// Why the extent ends earlier than the bounds ask for, as sentences for the user.
    pub shortfalls: Vec<String>,
    /// Whether records that are deleted during the scan only cause a warning, whatever the plan accepts.
    pub skips_deleted: bool,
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

/// Returns the warning about `losses`, if there are any.
///
/// # Errors
/// [`ScanError::DataLoss`] with those that `on_data_loss` does not accept.
pub fn accept(losses: &[Loss], on_data_loss: OnDataLoss) -> Result<Option<String>, ScanError> {
    let fatal = Vec::from_iter(losses.iter().filter(|loss| !on_data_loss.accepts(loss.kind)).cloned());
    if !fatal.is_empty() {
        let accepted_by = fatal.iter().fold(on_data_loss, |option, loss| option.and(loss.kind));
        return Err(ScanError::DataLoss { losses: fatal, accepted_by });
    }
    Ok(warning(losses))
}

fn warning(losses: &[Loss]) -> Option<String> {
    (!losses.is_empty()).then(|| listed(losses, "; "))
}

impl Extent {
    /// Looks up the bounds of the plan's partitions together, so that all of them end at the same moment. Blocking.
    ///
    /// # Errors
    /// [`ScanError`], in particular [`ScanError::DataLoss`].
    pub fn of(plan: &ScanPlan, sources: &mut [Box<dyn PartitionSource>]) -> Result<Extent, ScanError> {
        let chosen = choose(plan, sources)?;
        check_order(plan, chosen.iter().map(|index| sources[*index].partition()))?;
        let found = look_up(sources, chosen, &*plan.interrupt)?;
        let mut planner = Planner::new(plan, sources, &found);
        let Resumed { offsets: firsts, losses } = planner.resume_start(sources, &found)?;
        planner.losses = losses;
        let lasts = planner.resume_end(sources, &firsts)?;
        let mut partitions = Vec::with_capacity(found.len());
        for (index, bounds) in found {
            let source = &mut *sources[index];
            let [first, last] = [&firsts, &lasts].map(|offsets| offsets.get(&source.partition()).copied());
            let offsets = planner.offsets(source, bounds, first, last);
            let extent = apply_times(plan, source, offsets);
            partitions.push(extent.map_err(|error| ScanError::source(source, error))?);
        }
        accept(&planner.losses, plan.on_data_loss)?;
        // A moment later, a scan without a particular start would not have had the deleted records either.
        let skips_deleted = plan.start == ScanBound::default() || plan.start == ScanBound::EARLIEST;
        let (shortfalls, Planner { topic, losses, .. }) = (planner.shortfalls(), planner);
        Ok(Extent { topic: topic.name, topic_id: topic.id, partitions, losses, shortfalls, skips_deleted })
    }

    /// Returns how the extent differs from what the bounds ask for, as sentences for the user.
    pub fn warnings(&self) -> Vec<String> {
        warning(&self.losses).into_iter().chain(self.shortfalls.clone()).collect()
    }

    /// Returns the part of the extent within these offsets of these partitions.
    #[must_use]
    pub fn within(&self, ranges: &BTreeMap<i32, Range<i64>>) -> Extent {
        let partitions = self.partitions.iter().filter_map(|whole| {
            let wanted = ranges.get(&whole.partition)?;
            let end = whole.range.end.min(wanted.end);
            let range = whole.range.start.max(wanted.start).min(end)..end;
            Some(PartitionExtent { range, end_offset: whole.end_offset.min(end), ..*whole })
        });
        let (topic, partitions) = (self.topic.clone(), partitions.collect());
        Extent { topic, partitions, losses: Vec::new(), shortfalls: Vec::new(), ..*self }
    }

    /// Skips the offsets whose records are older than `time_ms`. Blocking.
    ///
    /// # Errors
    /// [`ScanError`].
    pub fn skip_before(
        &mut self,
        time_ms: i64,
        sources: &mut [Box<dyn PartitionSource>],
        interrupt: &dyn Interrupt,
    ) -> Result<(), ScanError> {
        let indexes = self.indexes_in(sources)?;
        let mut firsts = Vec::with_capacity(indexes.len());
        for (part, index) in self.partitions.iter().zip(&indexes) {
            let source = &mut *sources[*index];
            let first = first_at(source, time_ms, &part.range, interrupt);
            firsts.push(first.map_err(|error| ScanError::source(source, error))?);
        }
        let found = firsts.into_iter().zip(look_up(sources, indexes, interrupt)?);
        for (part, (first, (_, bounds))) in self.partitions.iter_mut().zip(found) {
            // The time index has forgotten deleted records. They stay in the range, so that the read reports them.
            if first > bounds.start {
                part.range.start = first;
            }
        }
        Ok(())
    }

    /// Returns the index of each partition's source, after checking that the topic is still the same.
    pub(crate) fn indexes_in(&self, sources: &[Box<dyn PartitionSource>]) -> Result<Vec<usize>, ScanError> {
        if sources.first().is_some_and(|source| source.topic_id() != self.topic_id) {
            return Err(ScanError::Recreated { topic: self.topic.clone() });
        }
        let partitions = Some(self.partitions.iter().map(|part| part.partition).collect());
        choose(&ScanPlan { partitions, ..ScanPlan::default() }, sources)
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
    // With a topic id, a missing partition is no typing error, and `resume` explains it.
    let typed = |bound: &ScanBound| if bound.topic_id.is_none() { bound.partitions() } else { Vec::new() };
    let named = [plan.partitions.clone().unwrap_or_default(), typed(&plan.start), typed(&plan.end)];
    let mut unknown: Vec<i32> = named.concat().into_iter().filter(|at| !indexes.contains_key(at)).collect();
    if !unknown.is_empty() {
        unknown.sort_unstable();
        unknown.dedup();
        let topic = sources.first().map(|source| source.topic().clone()).unwrap_or_default();
        return Err(ScanError::UnknownPartitions { topic, partitions: unknown });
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

/// Returns the bounds of the sources with these indexes.
fn look_up(
    sources: &mut [Box<dyn PartitionSource>],
    indexes: Vec<usize>,
    interrupt: &dyn Interrupt,
) -> Result<Vec<(usize, Bounds)>, ScanError> {
    indexes.iter().for_each(|index| sources[*index].expect_bounds());
    let bounds = |index: usize| {
        interrupt.check()?;
        let source = &mut *sources[index];
        Ok((index, source.bounds(interrupt).map_err(|error| ScanError::source(source, error))?))
    };
    indexes.into_iter().map(bounds).collect()
}

/// Compares the offsets of a plan with the partitions, and collects the differences.
struct Planner<'a> {
    plan: &'a ScanPlan,
    topic: TopicState,
    losses: Vec<Loss>,
    held_back: Vec<String>,
    /// The partitions that may end early, by reason.
    shortfalls: BTreeMap<&'static str, Vec<String>>,
}

impl<'a> Planner<'a> {
    fn new(plan: &'a ScanPlan, sources: &[Box<dyn PartitionSource>], found: &[(usize, Bounds)]) -> Self {
        let mut topic = TopicState::default();
        if let Some(source) = sources.first() {
            (topic.name, topic.id, topic.is_backup) =
                (source.topic().clone(), source.topic_id(), source.is_backup());
        }
        for (index, bounds) in found {
            topic.partitions.insert(sources[*index].partition(), bounds.start..bounds.high_watermark);
        }
        let (losses, held_back, shortfalls) = Default::default();
        Planner { plan, topic, losses, held_back, shortfalls }
    }

    /// Returns the checkpoint of a bound in the plan's partitions. Looks up the origins if it has another topic id.
    fn checkpoint(
        &mut self,
        bound: &ScanBound,
        sources: &[Box<dyn PartitionSource>],
    ) -> Result<Option<Checkpoint>, ScanError> {
        let Some(mut checkpoint) = bound.checkpoint(&self.topic.partitions) else { return Ok(None) };
        if self.plan.partitions.is_some() {
            checkpoint.offsets.retain(|partition, _| self.topic.partitions.contains_key(partition));
        }
        if let Some(source) = sources.first().filter(|_| checkpoint.is_of_other_topic(self.topic.id)) {
            let origins = source.origins(&*self.plan.interrupt);
            self.topic.origins = origins.map_err(|error| ScanError::source(&**source, error))?;
        }
        Ok(Some(checkpoint))
    }

    fn resume_start(
        &mut self,
        sources: &mut [Box<dyn PartitionSource>],
        found: &[(usize, Bounds)],
    ) -> Result<Resumed, ScanError> {
        let Some(checkpoint) = self.checkpoint(&self.plan.start, sources)? else {
            return Ok(Resumed::default());
        };
        let compaction = self.compaction(&checkpoint, sources, found)?.unwrap_or_default();
        Ok(resume(&checkpoint, &TopicState { compaction, ..self.topic.clone() })?)
    }

    /// Searches the unread offsets for the traces of compaction, if the plan asks for that.
    fn compaction(
        &self,
        checkpoint: &Checkpoint,
        sources: &mut [Box<dyn PartitionSource>],
        found: &[(usize, Bounds)],
    ) -> Result<Option<Compaction>, ScanError> {
        let Some(needs) = self.plan.needs.filter(|_| !checkpoint.topic_id.is_zero()) else { return Ok(None) };
        let unread = found
            .iter()
            .map(|(index, bounds)| (*index, checkpoint.offset(sources[*index].partition())..bounds.end));
        let (unread, interrupt) =
            (Vec::from_iter(unread.filter(|(_, range)| !range.is_empty())), &*self.plan.interrupt);
        let Some(cluster) = unread.first().and_then(|(index, _)| sources[*index].cluster()) else {
            return Ok(None);
        };
        let settings = cluster.compaction(&self.topic.name, needs, interrupt);
        let Some(mut compaction) = settings.map_err(|error| ScanError::source(&*sources[0], error))? else {
            return Ok(None);
        };
        for (index, range) in unread {
            let Some(kept_ms) = compaction.kept_ms(range.start) else { continue };
            let source = &mut *sources[index];
            let age_ms = cluster.gap_age_ms(source, range, kept_ms, interrupt);
            let age_ms = age_ms.map_err(|error| ScanError::source(source, error))?;
            compaction.gap_ages_ms.extend(age_ms.map(|age_ms| (source.partition(), age_ms)));
        }
        Ok(Some(compaction))
    }

    /// Returns the offsets of the end in this topic, and leaves only the losses that affect a read up to there.
    fn resume_end(
        &mut self,
        sources: &[Box<dyn PartitionSource>],
        firsts: &BTreeMap<i32, i64>,
    ) -> Result<BTreeMap<i32, i64>, ScanError> {
        let Some(mut end) = self.checkpoint(&self.plan.end, sources)? else { return Ok(BTreeMap::new()) };
        let mut named = self.topic.clone();
        named.partitions.retain(|partition, _| end.offsets.contains_key(partition));
        named.origins.iter_mut().for_each(|origin| origin.gaps.clear());
        if self.plan.end.is_shared() {
            end.offsets.iter_mut().for_each(|(at, offset)| *offset = named.partitions[at].end.min(*offset));
        }
        let Resumed { offsets, mut losses } = resume(&end, &named)?;
        if !losses.iter().any(|loss| loss.kind == LossKind::Recreated) {
            end.offsets
                .iter_mut()
                .for_each(|(at, offset)| *offset = *offsets.get(at).unwrap_or(&0).min(offset));
        } else if end.is_of_other_topic(named.id) {
            end.offsets.clear();
        }
        // If the start has offsets, they decide which deleted records are lost.
        losses.retain(|loss| !self.losses.contains(loss) && (loss.deleted.is_none() || firsts.is_empty()));
        let is_after_end =
            |(at, deleted): &(i32, Range<i64>)| end.offsets.get(at).is_some_and(|end| *end <= deleted.start);
        self.losses.retain(|loss| !loss.deleted.as_ref().is_some_and(is_after_end));
        self.losses.extend(losses);
        Ok(end.offsets)
    }

    /// Returns the offsets to read. `first` and `last` are the resumed offsets of the bounds.
    fn offsets(
        &mut self,
        source: &dyn PartitionSource,
        bounds: Bounds,
        first: Option<i64>,
        last: Option<i64>,
    ) -> Range<i64> {
        let ScanPlan { start, end, .. } = self.plan;
        let (topic, partition, visible) = (source.topic(), source.partition(), bounds.start..bounds.end);
        // A next scan must still notice the deleted records after the end.
        let first =
            first.map(|first| first.min(last.unwrap_or(first))).or(start.offset_in(partition, &visible));
        // `latest` is the default end, so it also warns of an open transaction.
        let last = match end.by_partition() {
            Some(_) => last,
            None => end.offset_in(partition, &visible).filter(|_| *end != ScanBound::LATEST),
        };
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

    fn shortfalls(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let longest = self.topic.partitions.values().map(|held| held.end).max().unwrap_or_default();
        let shared_end = self.plan.end.offset_of(0).filter(|_| self.plan.end.is_shared());
        if let Some(end) = shared_end.filter(|end| *end > longest) {
            warnings
                .push(format!("no partition reaches the end offset {end}; the longest ends at {longest}"));
        }
        if !self.held_back.is_empty() {
            let places = listed(&self.held_back, ", ");
            warnings
                .push(format!("later records are left out because a transaction is still open: {places}"));
        }
        for (reason, places) in &self.shortfalls {
            warnings.push(format!("later records may be missing because {reason}: {}", listed(places, ", ")));
        }
        warnings
    }
}

/// Skips the offsets that are older than the start time, and finds where a next scan continues.
fn apply_times(
    plan: &ScanPlan,
    source: &mut dyn PartitionSource,
    mut range: Range<i64>,
) -> Result<PartitionExtent, SourceError> {
    if let Some(time_ms) = plan.start.time_ms {
        range.start = first_at(source, time_ms, &range, &*plan.interrupt)?;
    }
    let end_offset = plan
        .end
        .time_ms
        .map_or(Ok(range.end), |time_ms| first_at(source, time_ms, &range, &*plan.interrupt))?;
    Ok(PartitionExtent { partition: source.partition(), range, end_offset })
}

/// Returns the first offset in `range` whose record has at least this time, or the end of the range.
fn first_at(
    source: &mut dyn PartitionSource,
    time_ms: i64,
    range: &Range<i64>,
    interrupt: &dyn Interrupt,
) -> Result<i64, SourceError> {
    // ListOffsets gives negative times another meaning.
    if time_ms < 0 || range.is_empty() {
        return Ok(range.start);
    }
    Ok(source.offset_for_timestamp(time_ms, interrupt)?.unwrap_or(range.end).clamp(range.start, range.end))
}
