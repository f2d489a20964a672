//! Finds the extent of a scan: compares its bounds with what each partition holds.
//!
//! ```text
//!             first retained          open transaction     high watermark
//!  ─ deleted ──────┼──────── visible ────────┼─── not yet visible ──┼── never written ─
//! ```
//!
//! A bound with offsets is a checkpoint, so [`resume`] decides about it. A start time gives the first offset through the
//! time index, and [`expiry`] finds what it has lost. An end time gives no last offset, because the index only knows the
//! largest timestamps: an older record can follow anywhere, unless the plan has a grace period.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use headwater_client::checkpoint::{
    Checkpoint, Compaction, LastRecords, Loss, LossKind, Outcome, Resumed, TopicState, resume,
};
use headwater_client::held_back_warning;
use headwater_record::TopicPartition;

use super::bound::OffsetBound::BeforeEnd;
use super::bound::ScanBound;
use super::error::ScanError;
use super::extent::{Extent, PartitionExtent, accept, check_partitions, first_offsets_at_time};
use super::history::{records_at, search_for_rollbacks};
use super::plan::ScanPlan;
use super::{compaction, expiry};
use crate::interrupt::Interrupt;
use crate::sources::error::PartitionError;
use crate::sources::{Bounds, Topic, TopicSource};
use crate::types::warnings::listed;

impl ScanPlan {
    /// Compares the start with the end in these partitions, as far as that needs no lookup.
    ///
    /// # Errors
    /// [`ScanError::Reversed`].
    pub fn check_order(&self, partitions: &[i32]) -> Result<(), ScanError> {
        let ScanPlan { start, end, .. } = self;
        let offsets = partitions
            .iter()
            .filter_map(|&partition| start.offset_of(partition).zip(end.offset_of(partition)));
        let is_reversed = offsets.chain(start.time_ms.zip(end.time_ms)).any(|(start, end)| start > end);
        let counts_are_reversed = match (&start.offsets, &end.offsets) {
            (Some(BeforeEnd(start)), Some(BeforeEnd(end))) => start < end,
            _ => false,
        };
        if is_reversed || counts_are_reversed { Err(ScanError::Reversed) } else { Ok(()) }
    }

    /// Returns the extent that the plan already has, after checking that the topic is the same, or else looks it up.
    pub(super) fn extent_in(&self, source: &mut dyn TopicSource) -> Result<Arc<Extent>, ScanError> {
        match &self.extent {
            Some(extent) => extent.check(source).map(|()| extent.clone()),
            None => Extent::of(self, source).map(Arc::new),
        }
    }
}

impl Extent {
    /// Looks up the bounds of the plan's partitions together, so that all of them end at the same moment. Blocking.
    ///
    /// # Errors
    /// [`ScanError`], in particular [`ScanError::DataLoss`].
    pub fn of(plan: &ScanPlan, source: &mut dyn TopicSource) -> Result<Extent, ScanError> {
        let chosen = partitions_to_read(plan, source.topic())?;
        let name = source.topic().name.clone();
        let failed = |error| ScanError::source(&name, error);
        plan.check_order(&chosen)?;
        plan.interrupt.check()?;
        let bounds = source.bounds(&chosen, &*plan.interrupt).map_err(failed)?;
        let found = Vec::from_iter(chosen.into_iter().zip(bounds));
        let mut planner = Planner::new(plan, source, &found);
        let Resumed { offsets: start_offsets, last_records: earlier_records, losses } =
            planner.resume_start(source, &found)?;
        planner.losses = losses;
        let end_offsets = planner.resume_end(source, &found, &start_offsets)?;
        planner.losses.extend(expiry::losses(&plan.start, source, &found, &*plan.interrupt).map_err(failed)?);
        let range = |(partition, bounds)| {
            let [first, last] =
                [&start_offsets, &end_offsets].map(|offsets| offsets.get(&partition).copied());
            (partition, planner.offsets(source, partition, bounds, first, last))
        };
        let ranges = found.into_iter().map(range).collect();
        let partitions = apply_times(plan, source, ranges).map_err(failed)?;
        accept(&planner.losses, plan.on_data_loss)?;
        // Without an explicit start, deleted records are no loss: a slightly later scan would not have seen them
        // either.
        let skips_deleted = plan.start == ScanBound::default() || plan.start == ScanBound::EARLIEST;
        let shortfalls = planner.shortfalls();
        let Planner { topic, losses, assumption, .. } = planner;
        let mut extent = Extent {
            topic: topic.name,
            topic_id: topic.id,
            partitions,
            earlier_records,
            losses,
            assumption,
            shortfalls,
            skips_deleted,
        };
        extent.stop_after_grace(plan, source)?;
        Ok(extent)
    }
}

/// Returns the partitions that the plan reads, in its order.
fn partitions_to_read(plan: &ScanPlan, topic: &Topic) -> Result<Vec<i32>, ScanError> {
    // A bound with a topic id is a checkpoint, so a missing partition is not a typo, and `resume` reports it.
    let named_partitions =
        |bound: &ScanBound| if bound.topic_id.is_none() { bound.partitions() } else { Vec::new() };
    let mut chosen = plan.partitions.as_ref().unwrap_or(&topic.partitions).clone();
    let mut seen = BTreeSet::new();
    check_partitions(
        topic,
        chosen.iter().copied().chain(named_partitions(&plan.start)).chain(named_partitions(&plan.end)),
    )?;
    chosen.retain(|partition| seen.insert(*partition));
    Ok(chosen)
}

/// Compares the offsets of a plan with the partitions, and collects the differences.
struct Planner<'a> {
    plan: &'a ScanPlan,
    topic: TopicState,
    losses: Vec<Loss>,
    assumption: Option<String>,
    /// The offsets that open transactions hide.
    held_back: Vec<(TopicPartition, Range<i64>)>,
    /// The partitions that may end early, by reason.
    shortfalls: BTreeMap<&'static str, Vec<String>>,
}

impl<'a> Planner<'a> {
    fn new(plan: &'a ScanPlan, source: &dyn TopicSource, found: &[(i32, Bounds)]) -> Self {
        let topic = TopicState {
            name: source.topic().name.clone(),
            id: source.topic().id,
            is_backup: source.is_backup(),
            partitions: found
                .iter()
                .map(|(partition, bounds)| (*partition, bounds.start..bounds.high_watermark))
                .collect(),
            ..TopicState::default()
        };
        Planner {
            plan,
            topic,
            losses: Vec::new(),
            assumption: None,
            held_back: Vec::new(),
            shortfalls: BTreeMap::new(),
        }
    }

    /// Returns the checkpoint of a bound in the plan's partitions. Looks up the records to compare it with, and the
    /// origins if it has another topic id.
    fn checkpoint(
        &mut self,
        bound: &ScanBound,
        source: &mut dyn TopicSource,
        found: &[(i32, Bounds)],
    ) -> Result<Option<Checkpoint>, ScanError> {
        let Some(mut checkpoint) = bound.checkpoint(&self.topic.partitions) else { return Ok(None) };
        if self.plan.partitions.is_some() {
            checkpoint.offsets.retain(|partition, _| self.topic.partitions.contains_key(partition));
        }
        if checkpoint.is_of_other_topic(self.topic.id) {
            let origins = source.origins(&*self.plan.interrupt);
            let first = source.topic().partitions.first();
            let failed =
                |error| ScanError::source(&self.topic.name, (first.copied().unwrap_or_default(), error));
            self.topic.origins = origins.map_err(failed)?;
        }
        self.topic.records = records_to_compare(&checkpoint, source, found, &*self.plan.interrupt)?;
        Ok(Some(checkpoint))
    }

    fn resume_start(
        &mut self,
        source: &mut dyn TopicSource,
        found: &[(i32, Bounds)],
    ) -> Result<Resumed, ScanError> {
        let Some(checkpoint) = self.checkpoint(&self.plan.start, source, found)? else {
            return Ok(Resumed::default());
        };
        let compaction = self.compaction(&checkpoint, source, found)?.unwrap_or_default();
        let mut resumed = resume(&checkpoint, &TopicState { compaction, ..self.topic.clone() })?;
        let missing = BTreeMap::from_iter(found.iter().filter_map(|(partition, bounds)| {
            let last = *resumed.last_records.get(partition)?;
            let log = bounds.start..bounds.end;
            let is_present =
                self.topic.records.get(partition).is_some_and(|found| found.offset == last.offset);
            (log.contains(&last.offset) && !is_present).then_some((*partition, (last, log)))
        }));
        for outcome in search_for_rollbacks(source, &missing, &*self.plan.interrupt)? {
            match outcome {
                Outcome::Assumption(text) => self.assumption = Some(text),
                Outcome::Warning(loss) => resumed.losses.push(loss),
            }
        }
        // The next plan of this reader need not search again.
        resumed.last_records.retain(|partition, _| !missing.contains_key(partition));
        Ok(resumed)
    }

    /// Searches the unread offsets for gaps left by compaction, if the plan asks for that.
    fn compaction(
        &self,
        checkpoint: &Checkpoint,
        source: &mut dyn TopicSource,
        found: &[(i32, Bounds)],
    ) -> Result<Option<Compaction>, ScanError> {
        let Some(needs) = self.plan.needs.filter(|_| !checkpoint.topic_id.is_zero()) else { return Ok(None) };
        let unread =
            found.iter().map(|(partition, bounds)| (*partition, checkpoint.offset(*partition)..bounds.end));
        let unread = Vec::from_iter(unread.filter(|(_, range)| !range.is_empty()));
        let interrupt = &*self.plan.interrupt;
        let Some(((first, _), cluster)) = unread.first().zip(source.cluster()) else { return Ok(None) };
        let failed = |partition, error| ScanError::source(&self.topic.name, (partition, error));
        let settings = cluster.compaction(&self.topic.name, needs, interrupt);
        let Some(mut compaction) = settings.map_err(|error| failed(*first, error))? else { return Ok(None) };
        let searched = unread
            .into_iter()
            .filter_map(|(partition, range)| Some((compaction.kept_ms(range.start)?, partition, range)));
        let searched = Vec::from_iter(searched);
        let now_ms = cluster.admin.client().env().wall_ms();
        compaction::announce(source, searched.iter().map(|(_, partition, range)| (*partition, range)));
        for (kept_ms, partition, range) in searched {
            let age_ms = compaction::gap_age_ms(source, (partition, range), kept_ms, now_ms, interrupt);
            let age_ms = age_ms.map_err(|error| failed(partition, error))?;
            if let Some(age_ms) = age_ms {
                compaction.gap_ages_ms.insert(partition, age_ms);
            }
        }
        Ok(Some(compaction))
    }

    /// Translates the end bound into offsets of this topic, and drops the losses that lie after them.
    fn resume_end(
        &mut self,
        source: &mut dyn TopicSource,
        found: &[(i32, Bounds)],
        start_offsets: &BTreeMap<i32, i64>,
    ) -> Result<BTreeMap<i32, i64>, ScanError> {
        let Some(mut end) = self.checkpoint(&self.plan.end, source, found)? else {
            return Ok(BTreeMap::new());
        };
        let mut topic = self.topic.clone();
        topic.partitions.retain(|partition, _| end.offsets.contains_key(partition));
        for origin in &mut topic.origins {
            origin.gaps.clear();
        }
        if self.plan.end.is_shared() {
            for (partition, offset) in &mut end.offsets {
                *offset = topic.partitions[partition].end.min(*offset);
            }
        }
        let Resumed { offsets, mut losses, .. } = resume(&end, &topic)?;
        if !losses.iter().any(|loss| loss.kind == LossKind::Recreated) {
            for (partition, offset) in &mut end.offsets {
                let resumed = offsets.get(partition).copied().unwrap_or(0);
                *offset = resumed.min(*offset);
            }
        } else if end.is_of_other_topic(topic.id) {
            end.offsets.clear();
        }
        // If the start has offsets, they decide which deleted records are lost.
        losses.retain(|loss| {
            !self.losses.contains(loss) && (loss.deleted.is_none() || start_offsets.is_empty())
        });
        let is_after_end = |(partition, deleted): &(i32, Range<i64>)| {
            end.offsets.get(partition).is_some_and(|end| *end <= deleted.start)
        };
        self.losses.retain(|loss| !loss.deleted.as_ref().is_some_and(is_after_end));
        self.losses.extend(losses);
        Ok(end.offsets)
    }

    /// Returns the offsets to read. `first` and `last` are the resumed offsets of the bounds.
    fn offsets(
        &mut self,
        source: &dyn TopicSource,
        partition: i32,
        bounds: Bounds,
        first: Option<i64>,
        last: Option<i64>,
    ) -> Range<i64> {
        let ScanPlan { start, end, .. } = self.plan;
        let topic = &source.topic().name;
        let visible = bounds.start..bounds.end;
        // A next scan must still notice the deleted records after the end.
        let first =
            first.map(|first| first.min(last.unwrap_or(first))).or(start.offset_in(partition, &visible));
        // `latest` is the default end, so it also warns of an open transaction.
        let last = match end.by_partition() {
            Some(_) => last,
            None => end.offset_in(partition, &visible).filter(|_| *end != ScanBound::LATEST),
        };
        if let Some(reason) =
            source.shortfall(partition).filter(|_| last.is_none_or(|last| last > bounds.high_watermark))
        {
            let place = format!("{topic}-{partition} from offset {}", bounds.high_watermark);
            self.shortfalls.entry(reason).or_default().push(place);
        }
        let first = first.unwrap_or(bounds.start).min(bounds.high_watermark);
        let last = last.unwrap_or(i64::MAX).min(bounds.high_watermark);
        if last > bounds.end.max(first) {
            self.held_back.push((TopicPartition::new(Arc::clone(topic), partition), bounds.end..last));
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
        warnings.extend(held_back_warning(&self.held_back));
        for (reason, places) in &self.shortfalls {
            warnings.push(format!("later records may be missing because {reason}: {}", listed(places, ", ")));
        }
        warnings
    }
}

/// Returns what the partitions have at the offsets of a checkpoint's last records. Only fetches those that the source
/// has not confirmed.
fn records_to_compare(
    checkpoint: &Checkpoint,
    source: &mut dyn TopicSource,
    found: &[(i32, Bounds)],
    interrupt: &dyn Interrupt,
) -> Result<LastRecords, ScanError> {
    let mut records = LastRecords::new();
    let mut unconfirmed = BTreeMap::new();
    for &(partition, bounds) in found {
        let Some(&last) = checkpoint.last_records.get(&partition) else { continue };
        // Asked first, so that the source also sees an end that has moved back to before the record.
        let is_confirmed = source.is_confirmed(partition, last, bounds);
        let read = bounds.start..bounds.end.min(checkpoint.offset(partition));
        if !read.contains(&last.offset) {
            continue;
        }
        if is_confirmed {
            records.insert(partition, last);
        } else {
            unconfirmed.insert(partition, last.offset);
        }
    }
    records.extend(records_at(source, &unconfirmed, interrupt)?);
    Ok(records)
}

/// Skips the offsets that are older than the start time, and finds where a next scan continues.
fn apply_times(
    plan: &ScanPlan,
    source: &mut dyn TopicSource,
    mut ranges: Vec<(i32, Range<i64>)>,
) -> Result<Vec<PartitionExtent>, PartitionError> {
    if let Some(time_ms) = plan.start.time_ms {
        let start_offsets = first_offsets_at_time(source, time_ms, &ranges, &*plan.interrupt)?;
        for ((_, range), first) in ranges.iter_mut().zip(start_offsets) {
            range.start = first;
        }
    }
    let end_offsets = match plan.end.time_ms {
        Some(time_ms) => first_offsets_at_time(source, time_ms, &ranges, &*plan.interrupt)?,
        None => ranges.iter().map(|(_, range)| range.end).collect(),
    };
    let extent = |((partition, range), end_offset)| PartitionExtent { partition, range, end_offset };
    Ok(ranges.into_iter().zip(end_offsets).map(extent).collect())
}
