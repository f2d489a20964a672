//! State shared by the polling thread, the fetch task and the group task of one consumer.
//!
//! One lock protects it. It is held briefly and never across an `await`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use headwater_record::{TopicPartition, Uuid};
use regex::Regex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::buffer::{Checksums, PollBudget};
use super::fetched::FetchedPartition;
use super::partition::{OffsetAndEpoch, PartitionState, Position};
use super::{EndOffsets, PollLimits, Polled, RebalanceEvent, RebalanceKind};
use crate::config::AutoOffsetReset;
use crate::error::ClientError;
use crate::metadata::ClusterMetadata;
use crate::offsets::{self, Committer, OffsetAndMetadata, TopicIds};
use crate::wording::{counted, listed};

/// Maximum number of errors queued for the polling thread; further ones are dropped.
const ERRORS_MAX: usize = 16;

/// What the consumer reads.
#[derive(Debug, Clone, Default)]
pub(super) enum Subscription {
    #[default]
    None,
    /// These topics, as a member of the group.
    Topics(BTreeSet<Arc<str>>),
    /// All matching topics, as a member of the group.
    Pattern(Pattern),
    /// Partitions that the caller assigned.
    Partitions,
    /// All partitions of these topics, without membership.
    AllOf(BTreeSet<Arc<str>>),
}

#[derive(Debug, Clone)]
pub(super) struct Pattern {
    pub(super) regex: Regex,
    pub(super) matching: BTreeSet<Arc<str>>,
}

impl Subscription {
    /// Returns whether the group assigns the partitions.
    pub(super) fn is_membership(&self) -> bool {
        matches!(self, Self::Topics(_) | Self::Pattern(_))
    }

    pub(super) fn topics(&self) -> BTreeSet<Arc<str>> {
        match self {
            Self::Topics(topics) | Self::AllOf(topics) => topics.clone(),
            Self::Pattern(pattern) => pattern.matching.clone(),
            Self::None | Self::Partitions => BTreeSet::new(),
        }
    }
}

/// Which records a poll may return.
#[derive(Clone, Copy)]
pub(super) enum Selection<'a> {
    All,
    Partition(&'a TopicPartition),
    /// Those before these offsets, and none of other partitions.
    Before(&'a EndOffsets),
}

/// A membership that was lost while the polling thread may still process records of it.
///
/// Until it has handled the loss, it sees the old partitions and commits as the old member, which the coordinator
/// rejects. As in Kafka's consumer, the assignment only changes inside a poll.
struct FormerMembership {
    member: Committer,
    partitions: BTreeMap<TopicPartition, Option<OffsetAndEpoch>>,
    notice: LossEventState,
}

/// How far the polling thread has been notified of a loss.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LossEventState {
    Pending,
    /// A poll has returned the event; the thread may be handling it, and committing.
    Delivered,
    /// The thread has handled the event.
    Handled,
}

/// The offsets that the polling thread would commit, and the identity under which it does.
pub(super) struct CommitView {
    pub(super) committer: Committer,
    pub(super) positions: BTreeMap<TopicPartition, OffsetAndMetadata>,
    pub(super) topic_ids: TopicIds,
    /// Whether the consumer commits on its own, and not for a call of the application.
    pub(super) is_automatic: bool,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) subscription: Subscription,
    /// Counts changes of the subscription.
    pub(super) subscription_version: u64,
    /// Whether a commit has shown that the group has moved on, so that the next heartbeat must not wait for its time.
    pub(super) is_heartbeat_due: bool,
    pub(super) partitions: BTreeMap<TopicPartition, PartitionState>,
    /// Whether a partition may have [`PartitionState::deleted`].
    pub(super) has_deleted: bool,
    events: VecDeque<RebalanceEvent>,
    /// Notified when the queued events are handled; one sender per event in `events`.
    acknowledge: Vec<oneshot::Sender<()>>,
    /// The same for events that a poll has returned.
    acknowledge_returned: Vec<oneshot::Sender<()>>,
    errors: VecDeque<ClientError>,
    /// Index of the partition where the next poll starts, so that no partition starves.
    turn: usize,
    pub(super) last_poll: Option<Instant>,
    /// Number of polls in progress.
    pub(super) polling: usize,
    /// Counts assigned partitions; gives each assignment a distinct range of versions.
    assignments: u64,
    former: Option<FormerMembership>,
    /// Whether the caller identifies the last records of its polls.
    pub(super) keeps_last_batches: bool,
}

impl State {
    /// Converts the reset policy to a position; `None` if the policy is to fail.
    pub(super) fn reset_position(policy: AutoOffsetReset, now_ms: i64) -> Option<Position> {
        match policy {
            AutoOffsetReset::Earliest => Some(Position::Reset(offsets::EARLIEST)),
            AutoOffsetReset::Latest => Some(Position::Reset(offsets::LATEST)),
            AutoOffsetReset::ByDuration(ms) => Some(Position::Reset(now_ms.saturating_sub(ms).max(0))),
            AutoOffsetReset::None => None,
        }
    }

    pub(super) fn subscribe(&mut self, subscription: Subscription) {
        if !(self.subscription.is_membership() && subscription.is_membership()) {
            self.former = None;
            // A rebalance in progress no longer applies, also to partitions that stay assigned.
            self.events.clear();
            self.acknowledge.clear();
            for partition in self.partitions.values_mut() {
                partition.revoking = false;
                partition.is_withdrawn = false;
            }
        }
        // Drop queued authorization errors. They are reported again if they also apply to the new subscription.
        self.errors.retain(|error| !error.is_authorization());
        self.subscription = subscription;
        self.subscription_version += 1;
    }

    pub(super) fn assigned(&self) -> BTreeSet<TopicPartition> {
        self.partitions.keys().cloned().collect()
    }

    /// Replaces the assignment; partitions in both keep their positions.
    pub(super) fn assign(&mut self, target: &BTreeSet<TopicPartition>, start: Position) {
        self.partitions.retain(|partition, _| target.contains(partition));
        for partition in target {
            if !self.partitions.contains_key(partition) {
                self.assignments += 1;
                self.partitions.insert(partition.clone(), PartitionState::new(start, self.assignments << 32));
            }
        }
    }

    /// Moves partitions of recreated topics to the beginning, because all records of the new topic are unread. With the
    /// policy `none`, they need a seek.
    pub(super) fn restart_recreated(&mut self, image: &ClusterMetadata, policy: AutoOffsetReset) {
        let mut without_offset = Vec::new();
        for (name, partition) in &mut self.partitions {
            let id = image.topic(&name.topic).map(|topic| topic.id).filter(|id| !id.is_zero());
            let Some(id) = id else { continue };
            let Some(former) = partition.topic_id.replace(id) else { continue };
            if former == id {
                continue;
            }
            partition.deleted_topic_id.get_or_insert(former);
            tracing::debug!(%name, "the topic was recreated");
            if policy == AutoOffsetReset::None {
                // No lookup until a seek.
                partition.go_to(Position::Unknown);
                partition.resolving = true;
                without_offset.push(name.clone());
            } else {
                partition.go_to(Position::Reset(offsets::EARLIEST));
            }
        }
        for name in without_offset {
            self.fail(ClientError::NoOffset { topic: name.topic, partition: name.partition });
        }
    }

    /// Removes all partitions.
    pub(super) fn clear(&mut self) {
        self.partitions.clear();
        self.former = None;
    }

    // The application can unsubscribe or assign partitions itself at any point of a rebalance. So `revoke`, `remove` and
    // `take_over` do nothing unless the group still decides the assignment.

    /// Removes partitions that the group has given to other members.
    pub(super) fn remove(&mut self, gone: &BTreeSet<TopicPartition>) {
        if self.subscription.is_membership() {
            self.partitions.retain(|partition, _| !gone.contains(partition));
        }
    }

    /// Applies the group's assignment, and queues the event for the partitions that it adds.
    pub(super) fn take_over(&mut self, assignment: &BTreeSet<TopicPartition>) {
        if self.subscription.is_membership() {
            let added = assignment.difference(&self.assigned()).cloned().collect();
            self.assign(assignment, Position::Unknown);
            // No need to wait for this event: polls return it before any record, so a seek in its handler takes effect
            // first.
            drop(self.push_event(RebalanceKind::Assigned, &added));
        }
    }

    /// Returns the lost membership that the polling thread has not handled yet.
    fn unhandled_loss(&self) -> Option<&FormerMembership> {
        self.former.as_ref().filter(|former| former.notice != LossEventState::Handled)
    }

    pub(super) fn has_unhandled_loss(&self) -> bool {
        self.unhandled_loss().is_some()
    }

    /// Returns the assigned partitions as the polling thread sees them.
    pub(super) fn partitions_seen(&self) -> Vec<TopicPartition> {
        match self.unhandled_loss() {
            Some(former) => former.partitions.keys().cloned().collect(),
            None if !self.subscription.is_membership() => self.partitions.keys().cloned().collect(),
            None => {
                // New partitions appear together with their event.
                let is_new = |name: &TopicPartition| {
                    let mut assigned =
                        self.events.iter().filter(|event| event.kind == RebalanceKind::Assigned);
                    assigned.any(|event| event.partitions.binary_search(name).is_ok())
                };
                let seen = self
                    .partitions
                    .iter()
                    .filter(|(name, partition)| !partition.is_withdrawn && !is_new(name));
                seen.map(|(name, _)| name.clone()).collect()
            }
        }
    }

    /// Returns the position of a partition as the polling thread sees it.
    pub(super) fn position_seen(&self, name: &TopicPartition) -> Option<OffsetAndEpoch> {
        let lost = self.unhandled_loss().and_then(|former| *former.partitions.get(name)?);
        lost.or_else(|| self.partitions.get(name)?.reached())
    }

    /// Returns what the polling thread would commit; `member` is the current membership.
    pub(super) fn view(&self, member: Option<Committer>) -> CommitView {
        let topic_ids = self.topic_ids(|partition| partition.deleted_topic_id.or(partition.topic_id));
        let Some(former) = self.unhandled_loss() else {
            // Commit as the former member until the consumer has rejoined. A commit without a member id could overwrite
            // offsets of the new owners.
            let former = || self.former.as_ref().map(|former| former.member.clone());
            let committer = member.or_else(former).unwrap_or_else(Committer::standalone);
            // After a topic was recreated, commits still name the deleted one. So only offset 0 is committed, which
            // means the same in both topics.
            let positions = self.reached(|partition| {
                partition.reached().filter(|at| at.offset == 0 || partition.deleted_topic_id.is_none())
            });
            return CommitView { committer, positions, topic_ids, is_automatic: false };
        };
        let reached =
            former.partitions.iter().filter_map(|(name, reached)| Some((name.clone(), (*reached)?.into())));
        CommitView {
            committer: former.member.clone(),
            positions: reached.collect(),
            topic_ids,
            is_automatic: false,
        }
    }

    pub(super) fn topic_ids(&self, of: fn(&PartitionState) -> Option<Uuid>) -> TopicIds {
        self.partitions.iter().filter_map(|(name, partition)| Some((name.clone(), of(partition)?))).collect()
    }

    /// Returns the positions of all assigned partitions that have one, ready to commit.
    pub(super) fn reached(
        &self,
        of: impl Fn(&PartitionState) -> Option<OffsetAndEpoch>,
    ) -> BTreeMap<TopicPartition, OffsetAndMetadata> {
        let known = self.partitions.iter().filter_map(|(name, p)| Some((name.clone(), of(p)?.into())));
        known.collect()
    }

    /// Queues an event; the returned receiver completes when the event is handled.
    pub(super) fn push_event(
        &mut self,
        kind: RebalanceKind,
        partitions: &BTreeSet<TopicPartition>,
    ) -> oneshot::Receiver<()> {
        let (done, acknowledged) = oneshot::channel();
        self.events.push_back(RebalanceEvent { kind, partitions: partitions.iter().cloned().collect() });
        self.acknowledge.push(done);
        acknowledged
    }

    /// Stops returning records of these partitions, and queues the event that they are being revoked.
    ///
    /// If no poll has announced them yet, the application hears of neither event. The group must not wait for it,
    /// because it may be waiting for another member that it has created at the same time.
    pub(super) fn revoke(&mut self, partitions: &BTreeSet<TopicPartition>) -> oneshot::Receiver<()> {
        if !self.subscription.is_membership() {
            // A receiver without a sender completes at once.
            return oneshot::channel().1;
        }
        let is_withdrawn = self.withdraw_announcement(partitions);
        for name in partitions {
            if let Some(partition) = self.partitions.get_mut(name) {
                partition.revoking = true;
                partition.is_withdrawn = is_withdrawn;
            }
        }
        if is_withdrawn { oneshot::channel().1 } else { self.push_event(RebalanceKind::Revoked, partitions) }
    }

    /// Removes these partitions from the last queued event, if that assigns all of them. Returns whether it does.
    fn withdraw_announcement(&mut self, partitions: &BTreeSet<TopicPartition>) -> bool {
        let Some(last) = self.events.back_mut().filter(|last| {
            last.kind == RebalanceKind::Assigned
                && partitions.iter().all(|name| last.partitions.binary_search(name).is_ok())
        }) else {
            return false;
        };
        last.partitions.retain(|name| !partitions.contains(name));
        if last.partitions.is_empty() {
            self.events.pop_back();
            self.acknowledge.pop();
        }
        true
    }

    /// Queues an error for the polling thread. A denial is repeated until its cause is gone, so it is queued only once.
    pub(super) fn fail(&mut self, error: ClientError) {
        let queued_max = if error.is_denial() { 1 } else { ERRORS_MAX };
        if self.errors.len() < queued_max {
            self.errors.push_back(error);
        }
    }

    /// Like [`State::fail`], for an error that is repeated until its cause is gone. A poll should not return old copies.
    pub(super) fn fail_once(&mut self, error: ClientError) {
        if self.errors.is_empty() {
            self.fail(error);
        }
    }

    /// Removes and returns a queued error about why a partition gets no position: a refused connection, a permission,
    /// or the reset policy `none`.
    pub(super) fn take_position_error(&mut self, name: &TopicPartition) -> Option<ClientError> {
        let index = self.errors.iter().position(|error| match error {
            ClientError::NoOffset { topic, partition } => {
                *topic == name.topic && *partition == name.partition
            }
            error => error.is_denial(),
        })?;
        self.errors.remove(index)
    }

    /// Sets the position of a partition, and drops queued errors about its old position. Returns false if it is not
    /// assigned.
    ///
    /// Both happen under one lock: in between, the fetch task could queue an error about the new position, which must
    /// be kept.
    pub(super) fn seek(&mut self, name: &TopicPartition, position: Position, fetch_end: Option<i64>) -> bool {
        if let Some(former) = &mut self.former
            && former.notice != LossEventState::Handled
            && let Some(lost) = former.partitions.get_mut(name)
        {
            // The partition is lost, so only its former position changes. If it is assigned again, it starts at the
            // committed offset.
            *lost = match position {
                Position::At(offset) => Some(OffsetAndEpoch { offset, leader_epoch: None }),
                Position::Unknown | Position::Reset(_) => None,
            };
            return true;
        }
        let Some(partition) = self.partitions.get_mut(name) else { return false };
        partition.seek(position);
        partition.fetch_end = fetch_end;
        self.errors.retain(|error| match error {
            ClientError::NoOffset { topic, partition }
            | ClientError::CorruptBatch { topic, partition, .. }
            | ClientError::OffsetOutOfRange { topic, partition, .. } => {
                *topic != name.topic || *partition != name.partition
            }
            _ => true,
        });
        true
    }

    /// Marks all returned events as handled.
    pub(super) fn acknowledge(&mut self) {
        if let Some(former) = &mut self.former
            && (former.notice == LossEventState::Delivered || self.events.is_empty())
        {
            former.notice = LossEventState::Handled;
        }
        for waiting in self.acknowledge_returned.drain(..) {
            // The group task may have stopped waiting.
            waiting.send(()).ok();
        }
    }

    /// Starts a poll: all records returned earlier count as processed.
    pub(super) fn begin_poll(&mut self, now: Instant) {
        self.last_poll = Some(now);
        self.acknowledge();
        self.mark_processed();
    }

    /// Makes all records that polls have returned committable.
    pub(super) fn mark_processed(&mut self) {
        for partition in self.partitions.values_mut() {
            partition.committable = partition.reached();
        }
    }

    /// Records that these offsets were committed.
    pub(super) fn mark_committed(&mut self, offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>) {
        for (name, &OffsetAndMetadata { offset, leader_epoch, .. }) in offsets {
            if let Some(partition) = self.partitions.get_mut(name) {
                partition.mark_committed(OffsetAndEpoch { offset, leader_epoch });
            }
        }
    }

    /// Remembers the membership, because the polling thread may still process records of partitions that go to other
    /// members.
    pub(super) fn remember_membership(&mut self, member: Option<Committer>) {
        if !self.subscription.is_membership() || self.unhandled_loss().is_some() {
            return;
        }
        if let Some(member) = member {
            let partitions =
                self.partitions.iter().map(|(name, partition)| (name.clone(), partition.reached()));
            self.former = Some(FormerMembership {
                member,
                partitions: partitions.collect(),
                notice: LossEventState::Pending,
            });
        }
    }

    /// Removes all partitions, because they belong to other members now.
    pub(super) fn lose(&mut self, member: Option<Committer>) {
        self.remember_membership(member);
        let owned = self.assigned();
        if self.subscription.is_membership() && !owned.is_empty() {
            self.partitions.clear();
            drop(self.push_event(RebalanceKind::Lost, &owned));
        }
    }

    /// Returns the events that one poll may deliver. While a loss is being handled, the polling thread commits as the
    /// former member, so later events wait until it has handled the loss.
    fn take_events(&mut self) -> Vec<RebalanceEvent> {
        let is_loss = |event: &RebalanceEvent| event.kind != RebalanceKind::Assigned;
        let mut count = self.events.len();
        if self.unhandled_loss().is_some() {
            let first = self.events.iter().position(is_loss);
            if let Some(first) = first {
                count = first + self.events.iter().skip(first).take_while(|event| is_loss(event)).count();
            }
            // Without a loss event in the queue, an earlier poll has delivered it.
            let notice = if first.is_some() { LossEventState::Delivered } else { LossEventState::Handled };
            if let Some(former) = &mut self.former {
                former.notice = notice;
            }
        }
        self.acknowledge_returned.extend(self.acknowledge.drain(..count));
        self.events.drain(..count).collect()
    }

    /// Returns the fetched bytes of all partitions that wait to be polled.
    pub(super) fn queued_bytes(&self) -> usize {
        self.partitions.values().map(|partition| partition.queued_bytes).sum()
    }

    /// Returns when `max.poll.interval.ms` expires; `None` during a poll.
    pub(super) fn poll_deadline(&self, interval: std::time::Duration) -> Option<Instant> {
        if self.polling > 0 { None } else { Some(self.last_poll? + interval) }
    }

    /// Takes what is available: events, an error, a loss, or the selected records. `Ok(None)` if there is nothing
    /// yet.
    pub(super) fn take(
        &mut self,
        limits: PollLimits,
        selection: Selection<'_>,
        checksums: Checksums,
    ) -> Result<Option<Polled>, ClientError> {
        if !self.events.is_empty() {
            return Ok(Some(Polled { events: self.take_events(), ..Polled::default() }));
        }
        if let Some(error) = self.errors.pop_front() {
            return Err(error);
        }
        if std::mem::take(&mut self.has_deleted)
            && let Some(loss) = self.skip_deleted()
        {
            return Ok(Some(Polled { loss: Some(loss), ..Polled::default() }));
        }
        let partitions = match selection {
            Selection::All => self.take_records(limits, None, checksums)?,
            Selection::Partition(name) => self.take_records_of(name, limits, checksums)?,
            Selection::Before(ends) => self.take_records(limits, Some(ends), checksums)?,
        };
        let is_finished = || {
            matches!(selection, Selection::Before(ends) if self.has_reached(ends))
                && self.partitions.values().any(|partition| !partition.paused)
        };
        Ok((!partitions.is_empty() || is_finished()).then_some(Polled { partitions, ..Polled::default() }))
    }

    /// Returns whether each partition that is not paused has an end in `ends`, and has been read up to it.
    pub(super) fn has_reached(&self, ends: &EndOffsets) -> bool {
        self.partitions.iter().all(|(name, partition)| {
            partition.paused || ends.get(name).is_some_and(|end| partition.offset() >= Some(*end))
        })
    }

    /// Moves the partitions whose next records were deleted to their oldest record, and describes the loss.
    fn skip_deleted(&mut self) -> Option<String> {
        let mut count = 0_i64;
        let mut places = Vec::new();
        for (name, partition) in &mut self.partitions {
            let Some(deleted) = partition.deleted.take() else { continue };
            partition.found(OffsetAndEpoch { offset: deleted.end, leader_epoch: None });
            count = count.saturating_add(deleted.end.saturating_sub(deleted.start));
            places.push(format!("{name} continues at offset {} instead of {}", deleted.end, deleted.start));
        }
        let verb = if count == 1 { "was" } else { "were" };
        (count > 0)
            .then(|| format!("{} {verb} deleted unread: {}", counted(count, "record"), listed(&places, ", ")))
    }

    fn take_records_of(
        &mut self,
        name: &TopicPartition,
        limits: PollLimits,
        checksums: Checksums,
    ) -> Result<Vec<FetchedPartition>, ClientError> {
        let mut left = PollBudget::of(limits);
        match self.partitions.get_mut(name) {
            Some(partition) if partition.should_fetch() => {
                partition.take(name, &mut left, checksums, self.keeps_last_batches)
            }
            _ => Ok(Vec::new()),
        }
    }

    fn take_records(
        &mut self,
        limits: PollLimits,
        ends: Option<&EndOffsets>,
        checksums: Checksums,
    ) -> Result<Vec<FetchedPartition>, ClientError> {
        let mut left = PollBudget::of(limits);
        let mut taken = Vec::new();
        let count = self.partitions.len();
        let first = if count == 0 { 0 } else { self.turn % count };
        for step in 0..count {
            let index = (first + step) % count;
            let Some((name, partition)) = self.partitions.iter_mut().nth(index) else { break };
            if !partition.should_fetch() || partition.answers.is_empty() {
                continue;
            }
            if let Some(ends) = ends {
                let Some(end) = ends.get(name).filter(|end| partition.offset() < Some(**end)) else {
                    continue;
                };
                left.end = *end;
            }
            match partition.take(name, &mut left, checksums, self.keeps_last_batches) {
                Ok(fetched) => taken.extend(fetched),
                // Return the records before the damaged batch first; the next poll reports the error.
                Err(error) if taken.is_empty() => return Err(error),
                Err(_) => break,
            }
            // A partition with more data keeps its turn, so that its response is consumed before the next one.
            self.turn = if partition.answers.is_empty() { index + 1 } else { index };
            if left.records == 0 || left.bytes == 0 {
                break;
            }
        }
        Ok(taken)
    }
}
