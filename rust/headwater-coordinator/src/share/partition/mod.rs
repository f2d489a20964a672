//! The state machine of a leader. It tracks runs of records with the same state, so a fetch of 500 records and their
//! acceptance each change one entry.

mod dead_letters;

use std::collections::BTreeMap;
use std::ops::Range;

pub use dead_letters::{DeadLetter, Letter, Redriven};

use super::Rules;
use super::acknowledgement::{AcknowledgeError, AcknowledgeType, Acknowledgements};
use super::progress::{Cause, GivenUp, Pending, Progress, UNFINISHED_MAX, Unfinished};
use crate::shard::Partition;

/// Identifies the share session that holds a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Holder {
    /// Unique on this broker.
    pub session: u64,
    /// Identifies the member on all brokers. Only set for a member that keeps its locks when the leader changes.
    pub member: Option<u32>,
}

/// A batch of the log.
#[derive(Debug, Clone)]
pub struct Batch {
    /// The offsets that it covers.
    pub offsets: Range<i64>,
    /// Its size.
    pub bytes: u64,
    /// What it contains.
    pub content: Content,
}

/// What a batch contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// Records to deliver.
    Records,
    /// A marker, or aborted records that the group does not read.
    Hidden,
    /// No records, because retention or compaction has removed them.
    Removed,
}

/// What a fetch can still take, from all its partitions together.
#[derive(Debug, Clone)]
pub struct Demand {
    /// Who gets the locks.
    pub holder: Holder,
    /// The number of records.
    pub records: i64,
    /// The size of their batches. The first batch of a fetch may exceed it.
    pub bytes: u64,
    /// Whether `records` is exact (KIP-1206). Otherwise it is rounded up to the end of a batch.
    pub is_record_limit: bool,
    /// Records with more failed deliveries are left to other fetches.
    pub failures_max: i16,
    /// Whether the consumer holds other records, so that it takes none that must be alone.
    pub is_busy: bool,
    /// Whether the fetch has acquired anything.
    pub has_records: bool,
    /// Whether that is one record which must be alone in its consumer.
    pub is_alone: bool,
}

/// Consecutive records that a fetch has acquired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acquired {
    /// Their offsets.
    pub offsets: Range<i64>,
    /// 1 for the first delivery.
    pub delivery_count: i16,
}

/// One pass of a fetch over the log of one partition.
#[derive(Debug, Default)]
pub struct Acquisition {
    /// In ascending order.
    pub acquired: Vec<Acquired>,
    /// The end of the last batch that was offered.
    position: i64,
    /// The end of a range of records whose consumers have crashed. The fetch takes nothing else.
    isolated_end: Option<i64>,
    is_over: bool,
}

/// Numbers of records, for metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Accepted by members.
    pub accepted: u64,
    /// Released by members, or when their sessions closed.
    pub released: u64,
    /// Rejected by members.
    pub rejected: u64,
    /// With an expired lock.
    pub expired: u64,
    /// Archived at the delivery limit.
    pub exhausted: u64,
    /// Removed by retention or compaction before they were finished.
    pub removed: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Available,
    Acquired {
        holder: Holder,
        until_ms: i64,
    },
    /// Locked by an earlier leader, or in a session that the broker has ended, and not renewed since.
    Inherited {
        member: u32,
        until_ms: i64,
    },
    BackingOff {
        until_ms: i64,
    },
    Archiving(Cause),
}

/// Consecutive unfinished records with the same state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Run {
    start: i64,
    end: i64,
    /// Failed deliveries. A delivery in progress is not included.
    failures: i16,
    /// Whether the last one has ended with a lost session or an expired lock.
    has_crashed: bool,
    /// The number of records that the run had before it was first halved; 0 until then. It is not stored.
    full_count: i32,
    state: State,
}

impl Run {
    fn count(&self) -> i64 {
        self.end - self.start
    }

    fn count_backing_off(&self) -> i64 {
        if matches!(self.state, State::BackingOff { .. }) { self.count() } else { 0 }
    }

    fn is_held_by(&self, session: Holder) -> bool {
        matches!(self.state, State::Acquired { holder, .. } if holder == session)
    }

    fn deadline(&self) -> Option<i64> {
        match self.state {
            State::Acquired { until_ms, .. }
            | State::Inherited { until_ms, .. }
            | State::BackingOff { until_ms } => Some(until_ms),
            State::Available | State::Archiving(_) => None,
        }
    }

    fn belongs_to(&self, holder: Holder) -> bool {
        self.is_held_by(holder)
            || matches!(self.state, State::Inherited { member, .. } if Some(member) == holder.member)
    }

    fn is_waiting(&self) -> bool {
        matches!(self.state, State::Available | State::BackingOff { .. })
    }
}

/// The unfinished records of one partition in one share group. Times are milliseconds since 1970, and never fall.
#[derive(Debug, Clone)]
pub struct SharePartition {
    /// The current settings. They may change at any time.
    pub rules: Rules,
    /// What has happened since the caller last reset it.
    pub counts: Counts,
    next_offset: i64,
    /// The runs by their end offset, so the first entry after an offset is the only one that may contain it.
    runs: BTreeMap<i64, Run>,
    /// The number of records in `runs`.
    unfinished: i64,
    /// The number of those that wait for the end of a back-off.
    backing_off: i64,
    given_up: GivenUp,
    redriven: Vec<(Partition, i64)>,
    version: u64,
}

impl SharePartition {
    /// Continues from stored progress, which must be valid. Its locks start again.
    pub fn new(now_ms: i64, progress: &Progress, rules: Rules) -> Self {
        let mut partition = SharePartition {
            rules,
            counts: Counts::default(),
            next_offset: progress.next_offset,
            runs: BTreeMap::new(),
            unfinished: 0,
            backing_off: 0,
            given_up: progress.given_up,
            redriven: progress.redriven.clone(),
            version: 0,
        };
        for Unfinished { offsets, failures, has_crashed, pending } in &progress.unfinished {
            let state = match *pending {
                // The clock of the earlier leader may have been ahead.
                Pending::Backoff(until_ms) if until_ms > now_ms => {
                    State::BackingOff { until_ms: until_ms.min(now_ms + rules.backoff_after(*failures)) }
                }
                Pending::Delivery | Pending::Backoff(_) => State::Available,
                Pending::Member(member) => State::Inherited { member, until_ms: now_ms + rules.lock_ms },
                Pending::Letter(cause) => State::Archiving(cause),
            };
            partition.put(Run {
                start: offsets.start,
                end: offsets.end,
                failures: *failures,
                has_crashed: *has_crashed,
                full_count: 0,
                state,
            });
        }
        partition
    }

    /// Returns a number that rises with each change that must be stored before a member learns of it.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Raises the version without a change.
    pub fn touch(&mut self) {
        self.version += 1;
    }

    /// Returns the number of entries, which determines the memory.
    pub fn run_count(&self) -> usize {
        self.runs.len()
    }

    /// Returns what to store, except for [`Progress::last_epoch`].
    pub fn progress(&self) -> Progress {
        let mut unfinished: Vec<Unfinished> = Vec::new();
        for &Run { start, end, failures, has_crashed, state, .. } in self.runs.values() {
            let pending = match state {
                State::Available => Pending::Delivery,
                State::Acquired { holder, .. } => holder.member.map_or(Pending::Delivery, Pending::Member),
                State::Inherited { member, .. } => Pending::Member(member),
                State::BackingOff { until_ms } => Pending::Backoff(until_ms),
                State::Archiving(cause) => Pending::Letter(cause),
            };
            match unfinished.last_mut() {
                Some(last)
                    if (last.offsets.end, last.failures, last.has_crashed, last.pending)
                        == (start, failures, has_crashed, pending) =>
                {
                    last.offsets.end = end;
                }
                _ => unfinished.push(Unfinished { offsets: start..end, failures, has_crashed, pending }),
            }
        }
        Progress {
            unfinished,
            given_up: self.given_up,
            redriven: self.redriven.clone(),
            ..Progress::at(self.next_offset)
        }
    }

    /// Returns the lowest offset that can be acquired once the log has it.
    pub fn first_available(&self) -> Option<i64> {
        self.available_from(0, None).map(|run| run.start)
    }

    /// Returns the offset whose batch to [`offer`](Self::offer) next; `None` if the acquisition is complete.
    pub fn wanted(&self, demand: &Demand, acquisition: &Acquisition) -> Option<i64> {
        let is_open = (demand.records > 0 || acquisition.isolated_end.is_some()) && !acquisition.is_over;
        if !is_open {
            return None;
        }
        Some(self.available_from(acquisition.position, Some(demand))?.start)
    }

    /// Acquires the available records of a batch, and returns whether the response needs the batch.
    ///
    /// The log must have no records between the [`wanted`](Self::wanted) offset and the batch: they count as removed.
    pub fn offer(
        &mut self,
        now_ms: i64,
        batch: &Batch,
        demand: &mut Demand,
        acquisition: &mut Acquisition,
    ) -> bool {
        let Range { start, end } = batch.offsets;
        if let Some(wanted) = self.available_from(acquisition.position, Some(demand)) {
            self.remove(now_ms, wanted.start..start);
        }
        acquisition.position = end;
        if batch.content != Content::Records {
            let skipped = self.skip(start..end);
            if batch.content == Content::Removed {
                self.count_removed(now_ms, skipped);
            }
            return false;
        }
        let fits = !demand.has_records || batch.bytes <= demand.bytes;
        let mut position = start;
        while !acquisition.is_over
            && let Some(mut run) = self.available_from(position, Some(demand)).filter(|run| run.start < end)
        {
            if !demand.has_records
                && let Some(count) = self.halve(&mut run)
            {
                let rest_of_batch = if demand.is_record_limit { 0 } else { end - run.start };
                acquisition.isolated_end = Some(run.start + count.min(demand.records.max(rest_of_batch)));
            }
            let allowed = match acquisition.isolated_end {
                Some(isolated_end) => isolated_end - run.start,
                None => self.allowance(&run, demand),
            };
            let count = if fits { allowed.min(run.end.min(end) - run.start) } else { 0 };
            if count <= 0 {
                break;
            }
            position = run.start + count;
            self.lock(now_ms, Run { end: position, ..run }, demand, acquisition);
        }
        // Later batches must not overtake what is left of this one.
        acquisition.is_over |= self.next_offset < end
            || self.available_from(position, Some(demand)).is_some_and(|run| run.start < end);
        let is_needed = position > start;
        if is_needed {
            demand.bytes = demand.bytes.saturating_sub(batch.bytes);
        }
        is_needed
    }

    /// Returns how many records of an available run a fetch may take together with others.
    fn allowance(&self, run: &Run, demand: &Demand) -> i64 {
        let allowed = match self.halvings(run) {
            Some(_) => 0,
            None if run.start < self.next_offset => run.count(),
            None if demand.is_record_limit => self.room(),
            None => UNFINISHED_MAX - self.unfinished,
        };
        if demand.is_record_limit { allowed.min(demand.records) } else { allowed }
    }

    /// A record that crashes its consumer must not use up the deliveries of its neighbours. So after a crash, and from
    /// half the delivery limit on, records go out in ever smaller ranges. Returns how often to halve such a run.
    fn halvings(&self, run: &Run) -> Option<i16> {
        let threshold = (self.rules.deliveries_max - self.rules.deliveries_max / 2).max(2);
        (run.has_crashed && run.failures >= threshold).then(|| (run.failures - threshold + 1).min(32))
    }

    /// Returns whether the next delivery of a run is the last one after a crash. A first retry never counts.
    fn must_be_alone(&self, run: &Run) -> bool {
        run.has_crashed && run.failures >= (self.rules.deliveries_max - 1).max(2)
    }

    /// Returns how many records of an available run go out together, if they have failed often enough to be limited.
    fn halve(&mut self, run: &mut Run) -> Option<i64> {
        let halvings = self.halvings(run)?;
        if run.full_count == 0 {
            run.full_count = run.count() as i32;
            self.runs.get_mut(&run.end)?.full_count = run.full_count;
        }
        Some(if self.must_be_alone(run) {
            1
        } else {
            (i64::from(run.full_count) >> halvings).clamp(1, run.count())
        })
    }

    fn lock(&mut self, now_ms: i64, run: Run, demand: &mut Demand, acquisition: &mut Acquisition) {
        if run.start < self.next_offset {
            self.take(run.start..run.end, &|_| true);
        }
        self.put(Run { state: self.lock_of(demand.holder, now_ms), ..run });
        self.next_offset = self.next_offset.max(run.end);
        self.version += 1;
        acquisition.is_over = acquisition.isolated_end == Some(run.end);
        demand.is_alone = self.must_be_alone(&run);
        demand.records = if acquisition.isolated_end.is_some() { 0 } else { demand.records - run.count() };
        demand.has_records = true;
        let delivery_count = run.failures.saturating_add(1);
        match acquisition.acquired.last_mut() {
            Some(last) if (last.offsets.end, last.delivery_count) == (run.start, delivery_count) => {
                last.offsets.end = run.end;
            }
            _ => acquisition.acquired.push(Acquired { offsets: run.start..run.end, delivery_count }),
        }
    }

    /// Restarts the locks of an acquisition just before it is sent. Returns false if the holder has lost any of them.
    pub fn deliver(&mut self, now_ms: i64, holder: Holder, acquired: &[Acquired]) -> bool {
        let renewals = acquired.iter().map(|range| (range.offsets.clone(), AcknowledgeType::Renew));
        self.acknowledge(now_ms, holder, &Acknowledgements(renewals.collect())).is_ok()
    }

    /// Undoes an acquisition that was never sent, so it does not count as a delivery.
    pub fn withdraw(&mut self, holder: Holder, acquired: &[Acquired]) {
        for range in acquired {
            for run in self.take(range.offsets.clone(), &|run| run.is_held_by(holder)) {
                self.put(Run { state: State::Available, ..run });
                self.version += 1;
            }
        }
    }

    /// Applies all acknowledgements, or none.
    ///
    /// # Errors
    /// If `holder` does not hold one of the records.
    pub fn acknowledge(
        &mut self,
        now_ms: i64,
        holder: Holder,
        acknowledgements: &Acknowledgements,
    ) -> Result<(), AcknowledgeError> {
        for (offsets, _) in &acknowledgements.0 {
            let mut offset = offsets.start;
            while offset < offsets.end {
                let run = self.run_at(offset).filter(|run| run.belongs_to(holder));
                offset = run.ok_or(AcknowledgeError::NotHeld(offset))?.end;
            }
        }
        for (offsets, kind) in &acknowledgements.0 {
            for run in self.take(offsets.clone(), &|run| run.belongs_to(holder)) {
                let count = run.count() as u64;
                match kind {
                    AcknowledgeType::Gap => self.count_removed(now_ms, count),
                    AcknowledgeType::Accept => self.counts.accepted += count,
                    AcknowledgeType::Release => {
                        self.counts.released += count;
                        self.fail(now_ms, Run { has_crashed: false, ..run });
                    }
                    AcknowledgeType::Reject => {
                        self.counts.rejected += count;
                        self.archive(now_ms, run, Cause::Rejected);
                    }
                    AcknowledgeType::Renew => self.put(Run { state: self.lock_of(holder, now_ms), ..run }),
                    AcknowledgeType::Withdraw => self.put(Run { state: State::Available, ..run }),
                }
                // A renewal only moves a deadline, which is not stored.
                if *kind != AcknowledgeType::Renew {
                    self.version += 1;
                }
            }
        }
        Ok(())
    }

    /// Releases all records of a session that has closed.
    pub fn release_all(&mut self, now_ms: i64, holder: Holder) {
        for run in self.take(0..i64::MAX, &|run| run.is_held_by(holder)) {
            self.counts.released += run.count() as u64;
            self.fail(now_ms, Run { has_crashed: true, ..run });
        }
    }

    /// Treats the locks of a session that the broker has ended as a new leader would: their deliveries do not count as
    /// failed, and a member that keeps its locks can renew them in its next session.
    pub fn detach_all(&mut self, holder: Holder) {
        for run in self.take(0..i64::MAX, &|run| run.is_held_by(holder)) {
            let state = match (holder.member, run.deadline()) {
                (Some(member), Some(until_ms)) => State::Inherited { member, until_ms },
                _ => State::Available,
            };
            self.put(Run { state, ..run });
        }
    }

    /// Returns when the next lock or back-off ends.
    pub fn next_deadline(&self) -> Option<i64> {
        self.runs.values().filter_map(Run::deadline).min()
    }

    /// Returns whether no record is locked or waits for its dead letter.
    pub fn is_at_rest(&self) -> bool {
        self.runs.values().all(Run::is_waiting)
    }

    /// Returns whether a record is available that must be alone in its consumer.
    pub fn has_last_delivery(&self) -> bool {
        self.runs.values().any(|run| run.state == State::Available && self.must_be_alone(run))
    }

    /// Returns whether a record is available that has more than this many failed deliveries.
    pub fn has_retry_above(&self, failures: i16) -> bool {
        self.runs.values().any(|run| run.state == State::Available && run.failures > failures)
    }

    /// Ends the locks and back-offs whose time is over.
    pub fn expire(&mut self, now_ms: i64) {
        for run in self.take(0..i64::MAX, &|run| run.deadline().is_some_and(|until_ms| until_ms <= now_ms)) {
            if let State::Acquired { .. } = run.state {
                self.counts.expired += run.count() as u64;
                self.fail(now_ms, Run { has_crashed: true, ..run });
            } else {
                // An inherited lock costs no delivery: the member may never have got the record.
                self.put(Run { state: State::Available, ..run });
                self.version += 1;
            }
        }
    }

    /// Finishes the records below the start of the log. Members keep those that they hold.
    pub fn remove_below(&mut self, now_ms: i64, log_start: i64) {
        self.remove(now_ms, 0..log_start);
    }

    fn remove(&mut self, now_ms: i64, offsets: Range<i64>) {
        let count = self.skip(offsets);
        self.count_removed(now_ms, count);
    }

    fn count_removed(&mut self, now_ms: i64, count: u64) {
        self.counts.removed += count;
        self.given_up.add_removed(now_ms, count);
    }

    /// Ends a delivery that has failed.
    fn fail(&mut self, now_ms: i64, run: Run) {
        self.version += 1;
        if run.failures >= self.rules.deliveries_max - 1 {
            self.counts.exhausted += run.count() as u64;
            return self.archive(now_ms, run, Cause::DeliveryLimit);
        }
        let failures = run.failures + 1;
        let state = match self.rules.backoff_after(failures) {
            0 => State::Available,
            wait_ms => {
                // Rounded up, so that records that fail one after the other form one run.
                let step_ms = (wait_ms / 10).max(1);
                State::BackingOff { until_ms: (now_ms + wait_ms + step_ms - 1) / step_ms * step_ms }
            }
        };
        self.put(Run { failures, state, ..run });
    }

    fn archive(&mut self, now_ms: i64, run: Run, cause: Cause) {
        if self.rules.has_dead_letters {
            self.put(Run { failures: run.failures.saturating_add(1), state: State::Archiving(cause), ..run });
        } else {
            self.given_up.dropped += run.count() as u64;
            self.given_up.last_at_ms = now_ms;
        }
    }

    /// Finishes the waiting records at `offsets` without a delivery, and returns their number.
    fn skip(&mut self, offsets: Range<i64>) -> u64 {
        let mut count = self.take(offsets.clone(), &Run::is_waiting).iter().map(Run::count).sum::<i64>();
        if offsets.contains(&self.next_offset) {
            count += offsets.end - self.next_offset;
            self.next_offset = offsets.end;
        }
        if count > 0 {
            self.version += 1;
        }
        count as u64
    }

    fn lock_of(&self, holder: Holder, now_ms: i64) -> State {
        State::Acquired { holder, until_ms: now_ms.saturating_add(self.rules.lock_ms) }
    }

    /// Returns how many new records can be acquired.
    fn room(&self) -> i64 {
        (self.rules.unfinished_max + self.backing_off).min(UNFINISHED_MAX) - self.unfinished
    }

    /// Returns the first records from `offset` on that are available to a fetch. Those that were never acquired form an
    /// endless run.
    fn available_from(&self, offset: i64, demand: Option<&Demand>) -> Option<Run> {
        let is_wanted = |run: &Run| {
            demand.is_none_or(|demand| {
                run.failures <= demand.failures_max && !(demand.is_busy && self.must_be_alone(run))
            })
        };
        let known = self.runs_from(offset).find(|run| run.state == State::Available && is_wanted(run));
        if let Some(run) = known {
            return Some(Run { start: run.start.max(offset), ..*run });
        }
        if self.room() <= 0 {
            return None;
        }
        Some(Run {
            start: self.next_offset,
            end: i64::MAX,
            failures: 0,
            has_crashed: false,
            full_count: 0,
            state: State::Available,
        })
    }

    fn run_at(&self, offset: i64) -> Option<&Run> {
        self.runs_from(offset).next().filter(|run| run.start <= offset)
    }

    /// Returns the runs that end after `offset`.
    fn runs_from(&self, offset: i64) -> impl Iterator<Item = &Run> {
        self.runs.range(offset.saturating_add(1)..).map(|(_, run)| run)
    }

    /// Removes and returns the parts of the chosen runs that lie within `offsets`.
    fn take(&mut self, offsets: Range<i64>, is_chosen: &dyn Fn(&Run) -> bool) -> Vec<Run> {
        if offsets.is_empty() {
            return Vec::new();
        }
        let overlapping = self.runs_from(offsets.start).take_while(|run| run.start < offsets.end);
        let mut taken: Vec<Run> = overlapping.copied().filter(is_chosen).collect();
        for run in &mut taken {
            self.runs.remove(&run.end);
            for rest in [Run { end: offsets.start, ..*run }, Run { start: offsets.end, ..*run }] {
                if rest.start < rest.end {
                    self.runs.insert(rest.end, rest);
                }
            }
            run.start = run.start.max(offsets.start);
            run.end = run.end.min(offsets.end);
            self.unfinished -= run.count();
            self.backing_off -= run.count_backing_off();
        }
        debug_assert!((0..=self.unfinished).contains(&self.backing_off));
        taken
    }

    /// Adds a run that overlaps no other, and joins it with an equal one before it.
    fn put(&mut self, mut run: Run) {
        debug_assert!(run.start < run.end, "{run:?} is empty");
        debug_assert!(
            self.runs_from(run.start).next().is_none_or(|next| next.start >= run.end),
            "{run:?} overlaps another run"
        );
        self.unfinished += run.count();
        self.backing_off += run.count_backing_off();
        debug_assert!(self.unfinished <= UNFINISHED_MAX);
        if let Some(&before) = self.runs.get(&run.start)
            && (before.failures, before.has_crashed, before.state)
                == (run.failures, run.has_crashed, run.state)
        {
            self.runs.remove(&before.end);
            run.start = before.start;
            run.full_count = run.full_count.max(before.full_count);
        }
        self.runs.insert(run.end, run);
    }

    /// Checks the invariants of the state.
    ///
    /// # Errors
    /// The first broken invariant. Always a bug.
    pub fn validate(&self) -> Result<(), String> {
        let progress = self.progress();
        if !progress.is_valid() || self.runs.iter().any(|(end, run)| *end != run.end) {
            return Err(format!("the runs are out of order: {:?}", self.runs));
        }
        if self.runs.values().map(Run::count_backing_off).sum::<i64>() != self.backing_off {
            return Err(format!("the count of waiting records is {}: {:?}", self.backing_off, self.runs));
        }
        match progress.unfinished_count() {
            count if count == self.unfinished => Ok(()),
            count => Err(format!("{count} records are unfinished, but the count is {}", self.unfinished)),
        }
    }
}
