//! The state machine of a leader. It tracks runs of records with the same state, so a fetch of 500 records and their
//! acceptance each change one entry.

use std::collections::BTreeMap;
use std::ops::Range;

use super::acknowledgement::{AcknowledgeError, AcknowledgeType, Acknowledgements};
use super::progress::{Cause, Progress, UNFINISHED_MAX, Unfinished};

/// The settings of the group that apply to its records.
#[derive(Debug, Clone, Copy)]
pub struct Rules {
    /// `share.record.lock.duration.ms`.
    pub lock_ms: i64,
    /// `share.delivery.count.limit`.
    pub deliveries_max: i16,
    /// `share.partition.max.record.locks`: with this many unfinished records, no new ones are acquired.
    pub unfinished_max: i64,
    /// Whether the group has a dead-letter topic.
    pub has_dead_letters: bool,
}

/// Identifies the share session that holds a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Holder(pub u64);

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
    /// Nothing, because retention or compaction has removed its records.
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
    /// Whether the fetch has acquired anything.
    pub has_records: bool,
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
    /// The end of a range of records that have failed often. The fetch takes nothing else.
    isolated_end: Option<i64>,
    is_over: bool,
}

/// A record that waits for its dead letter (KIP-1191).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeadLetter {
    /// Its offset.
    pub offset: i64,
    /// How often it was delivered.
    pub delivery_count: i16,
    /// Why it is not delivered again.
    pub cause: Cause,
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
    Acquired { holder: Holder, until_ms: i64 },
    Archiving(Cause),
}

/// Consecutive unfinished records with the same state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Run {
    start: i64,
    end: i64,
    /// Failed deliveries. A delivery in progress is not included.
    failures: i16,
    /// The number of records that the run had before it was first halved; 0 until then. It is not stored.
    full_count: i32,
    state: State,
}

impl Run {
    fn count(&self) -> i64 {
        self.end - self.start
    }

    fn is_held_by(&self, session: Holder) -> bool {
        matches!(self.state, State::Acquired { holder, .. } if holder == session)
    }

    fn deadline(&self) -> Option<i64> {
        if let State::Acquired { until_ms, .. } = self.state { Some(until_ms) } else { None }
    }
}

/// The unfinished records of one partition in one share group. Times are milliseconds of any monotonic clock.
#[derive(Debug, Clone)]
pub struct SharePartition {
    /// The current settings. They may change at any time.
    pub rules: Rules,
    /// What has happened since the caller last reset it.
    pub counts: Counts,
    next_offset: i64,
    /// By their end, so that the first entry after an offset is the one that may contain it.
    runs: BTreeMap<i64, Run>,
    /// The number of records in `runs`.
    unfinished: i64,
    version: u64,
}

impl SharePartition {
    /// Continues from stored progress, which must be valid. No record is locked.
    pub fn new(progress: &Progress, rules: Rules) -> Self {
        let (counts, next_offset, runs) = (Counts::default(), progress.next_offset, BTreeMap::new());
        let mut partition = SharePartition { rules, counts, next_offset, runs, unfinished: 0, version: 0 };
        for Unfinished { offsets, failures, archiving } in &progress.unfinished {
            let state = archiving.map_or(State::Available, State::Archiving);
            partition.put(Run {
                start: offsets.start,
                end: offsets.end,
                failures: *failures,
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
        for &Run { start, end, failures, state, .. } in self.runs.values() {
            let archiving = if let State::Archiving(cause) = state { Some(cause) } else { None };
            match unfinished.last_mut() {
                Some(last)
                    if (last.offsets.end, last.failures, last.archiving) == (start, failures, archiving) =>
                {
                    last.offsets.end = end;
                }
                _ => unfinished.push(Unfinished { offsets: start..end, failures, archiving }),
            }
        }
        Progress { unfinished, ..Progress::at(self.next_offset) }
    }

    /// Returns the lowest offset that can be acquired once the log has it.
    pub fn first_available(&self) -> Option<i64> {
        self.available_from(0).map(|run| run.start)
    }

    /// Returns the offset whose batch to [`offer`](Self::offer) next; `None` if the acquisition is complete.
    pub fn wanted(&self, demand: &Demand, acquisition: &Acquisition) -> Option<i64> {
        let is_open = (demand.records > 0 || acquisition.isolated_end.is_some()) && !acquisition.is_over;
        is_open.then(|| self.available_from(acquisition.position)).flatten().map(|run| run.start)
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
        self.counts.removed += self.skip(acquisition.position..start);
        acquisition.position = end;
        if batch.content != Content::Records {
            let skipped = self.skip(start..end);
            self.counts.removed += if batch.content == Content::Removed { skipped } else { 0 };
            return false;
        }
        let fits = !demand.has_records || batch.bytes <= demand.bytes;
        let mut position = start;
        while !acquisition.is_over
            && let Some(mut run) = self.available_from(position).filter(|run| run.start < end)
        {
            if !demand.has_records
                && let Some(count) = self.halve(&mut run)
            {
                let rest_of_batch = if demand.is_record_limit { 0 } else { end - run.start };
                acquisition.isolated_end = Some(run.start + count.min(demand.records.max(rest_of_batch)));
            }
            let allowed =
                acquisition.isolated_end.map_or_else(|| self.allowance(&run, demand), |end| end - run.start);
            let count = if fits { allowed.min(run.end.min(end) - run.start) } else { 0 };
            if count <= 0 {
                break;
            }
            position = run.start + count;
            self.lock(now_ms, Run { end: position, ..run }, demand, acquisition);
        }
        // Later batches must not overtake what is left of this one.
        acquisition.is_over |=
            self.next_offset < end || self.available_from(position).is_some_and(|run| run.start < end);
        let is_needed = position > start;
        demand.bytes = demand.bytes.saturating_sub(if is_needed { batch.bytes } else { 0 });
        is_needed
    }

    /// Returns how many records of an available run a fetch may take together with others.
    fn allowance(&self, run: &Run, demand: &Demand) -> i64 {
        let allowed = match self.halvings(run) {
            Some(_) => 0,
            None if run.start < self.next_offset => run.count(),
            None if demand.is_record_limit => self.unfinished_max() - self.unfinished,
            None => UNFINISHED_MAX - self.unfinished,
        };
        if demand.is_record_limit { allowed.min(demand.records) } else { allowed }
    }

    /// From half the delivery limit on, records go out in ever smaller ranges and without others, so that a record that
    /// crashes its consumer does not use up the deliveries of its neighbours. Returns how often to halve such a run.
    fn halvings(&self, run: &Run) -> Option<i16> {
        let threshold = (self.rules.deliveries_max - self.rules.deliveries_max / 2).max(2);
        (run.failures >= threshold).then(|| (run.failures - threshold + 1).min(32))
    }

    /// Returns how many records of an available run go out together, if they have failed often enough to be limited.
    fn halve(&mut self, run: &mut Run) -> Option<i64> {
        let halvings = self.halvings(run)?;
        if run.full_count == 0 {
            run.full_count = run.count() as i32;
            self.runs.get_mut(&run.end)?.full_count = run.full_count;
        }
        let is_last = run.failures >= self.rules.deliveries_max - 1;
        Some(if is_last { 1 } else { (i64::from(run.full_count) >> halvings).clamp(1, run.count()) })
    }

    fn lock(&mut self, now_ms: i64, run: Run, demand: &mut Demand, acquisition: &mut Acquisition) {
        if run.start < self.next_offset {
            self.take(run.start..run.end, &|_| true);
        }
        self.put(Run { state: self.lock_of(demand.holder, now_ms), ..run });
        self.next_offset = self.next_offset.max(run.end);
        self.version += 1;
        acquisition.is_over = acquisition.isolated_end == Some(run.end);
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
        self.acknowledge(now_ms, holder, &Acknowledgements(renewals.collect()), 0).is_ok()
    }

    /// Undoes an acquisition that was never sent, so it does not count as a delivery.
    pub fn withdraw(&mut self, holder: Holder, acquired: &[Acquired]) {
        for range in acquired {
            for run in self.take(range.offsets.clone(), &|run| run.is_held_by(holder)) {
                self.put(Run { state: State::Available, ..run });
            }
        }
    }

    /// Applies all acknowledgements, or none.
    ///
    /// # Errors
    /// If `holder` does not hold one of the records, unless it lies below `log_start`.
    pub fn acknowledge(
        &mut self,
        now_ms: i64,
        holder: Holder,
        acknowledgements: &Acknowledgements,
        log_start: i64,
    ) -> Result<(), AcknowledgeError> {
        for (offsets, _) in &acknowledgements.0 {
            let mut offset = offsets.start.max(log_start);
            while offset < offsets.end {
                let run =
                    self.runs_from(offset).next().filter(|run| run.start <= offset && run.is_held_by(holder));
                offset = run.ok_or(AcknowledgeError::NotHeld(offset))?.end;
            }
        }
        for (offsets, kind) in &acknowledgements.0 {
            for run in self.take(offsets.clone(), &|run| run.is_held_by(holder)) {
                let count = run.count() as u64;
                match kind {
                    AcknowledgeType::Gap => self.counts.removed += count,
                    AcknowledgeType::Accept => self.counts.accepted += count,
                    AcknowledgeType::Release => {
                        self.counts.released += count;
                        self.fail(run);
                    }
                    AcknowledgeType::Reject => {
                        self.counts.rejected += count;
                        self.archive(run, Cause::Rejected);
                    }
                    AcknowledgeType::Renew => self.put(Run { state: self.lock_of(holder, now_ms), ..run }),
                }
                self.version += u64::from(*kind != AcknowledgeType::Renew);
            }
        }
        Ok(())
    }

    /// Releases all records of a session that has closed.
    pub fn release_all(&mut self, holder: Holder) {
        for run in self.take(0..i64::MAX, &|run| run.is_held_by(holder)) {
            self.counts.released += run.count() as u64;
            self.fail(run);
        }
    }

    /// Returns when the next lock expires.
    pub fn next_deadline(&self) -> Option<i64> {
        self.runs.values().filter_map(Run::deadline).min()
    }

    /// Releases the records whose locks have expired.
    pub fn expire(&mut self, now_ms: i64) {
        for run in self.take(0..i64::MAX, &|run| run.deadline().is_some_and(|until_ms| until_ms <= now_ms)) {
            self.counts.expired += run.count() as u64;
            self.fail(run);
        }
    }

    /// Finishes the records below the start of the log. Members keep those that they hold.
    pub fn remove_below(&mut self, log_start: i64) {
        self.counts.removed += self.skip(0..log_start);
    }

    /// Returns the records that wait for their dead letters, in ascending order.
    pub fn dead_letters(&self) -> impl Iterator<Item = DeadLetter> {
        let letters = |&Run { start, end, failures, state, .. }: &Run| {
            let State::Archiving(cause) = state else { return None };
            Some((start..end).map(move |offset| DeadLetter { offset, delivery_count: failures, cause }))
        };
        self.runs.values().filter_map(letters).flatten()
    }

    /// Finishes the records of dead letters that are committed.
    pub fn dead_letters_written(&mut self, letters: &[DeadLetter]) {
        for letter in letters {
            self.take(letter.offset..letter.offset + 1, &|run| matches!(run.state, State::Archiving(_)));
        }
        self.version += 1;
    }

    /// Ends a delivery that has failed.
    fn fail(&mut self, run: Run) {
        self.version += 1;
        if run.failures < self.rules.deliveries_max - 1 {
            return self.put(Run { failures: run.failures + 1, state: State::Available, ..run });
        }
        self.counts.exhausted += run.count() as u64;
        self.archive(run, Cause::DeliveryLimit);
    }

    fn archive(&mut self, run: Run, cause: Cause) {
        if self.rules.has_dead_letters {
            self.put(Run { failures: run.failures.saturating_add(1), state: State::Archiving(cause), ..run });
        }
    }

    /// Finishes the available records at `offsets` without a delivery, and returns their number.
    fn skip(&mut self, offsets: Range<i64>) -> u64 {
        let mut count = self
            .take(offsets.clone(), &|run| run.state == State::Available)
            .iter()
            .map(Run::count)
            .sum::<i64>();
        if offsets.contains(&self.next_offset) {
            count += offsets.end - self.next_offset;
            self.next_offset = offsets.end;
        }
        self.version += u64::from(count > 0);
        count as u64
    }

    fn lock_of(&self, holder: Holder, now_ms: i64) -> State {
        State::Acquired { holder, until_ms: now_ms.saturating_add(self.rules.lock_ms) }
    }

    fn unfinished_max(&self) -> i64 {
        self.rules.unfinished_max.min(UNFINISHED_MAX)
    }

    /// Returns the first available records from `offset` on. Those that were never acquired form an endless run.
    fn available_from(&self, offset: i64) -> Option<Run> {
        let known = self.runs_from(offset).find(|run| run.state == State::Available);
        let new = Run {
            start: self.next_offset,
            end: i64::MAX,
            failures: 0,
            full_count: 0,
            state: State::Available,
        };
        let new = (self.unfinished < self.unfinished_max()).then_some(new);
        known.map(|run| Run { start: run.start.max(offset), ..*run }).or(new)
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
            (run.start, run.end) = (run.start.max(offsets.start), run.end.min(offsets.end));
            self.unfinished -= run.count();
        }
        taken
    }

    /// Adds a run that overlaps no other, and joins it with an equal one before it.
    fn put(&mut self, mut run: Run) {
        self.unfinished += run.count();
        if let Some(&before) = self.runs.get(&run.start)
            && (before.failures, before.state) == (run.failures, run.state)
        {
            self.runs.remove(&before.end);
            (run.start, run.full_count) = (before.start, run.full_count.max(before.full_count));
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
        match progress.unfinished_count() {
            count if count == self.unfinished => Ok(()),
            count => Err(format!("{count} records are unfinished, but the count is {}", self.unfinished)),
        }
    }
}
