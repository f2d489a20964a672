//! The leader's view of a partition's replicas, as a pure state machine: events in, a new high watermark out.
//!
//! ```text
//!   Local   (the leader's log: appended, flushed) ─┐
//!   Fetched (a follower has everything below) ─────┼──▶ durable offset of each in-sync replica ──▶ HW = the lowest
//!   Flushed (a follower has flushed more of it) ───┤
//!   MembersChanged, DurabilityChanged ─────────────┘
//! ```
//!
//! A record is committed once it is durable on every in-sync replica. The topic config `headwater.flush` defines
//! "durable": on stable storage, or in the page cache as in Kafka. The rules:
//!
//! * The high watermark never decreases, and does not advance while fewer than `min.insync.replicas` replicas are in
//!   sync (KIP-966). A replica that leaves the ISR in that time therefore still has all committed records.
//! * While an ISR change is pending, records must be durable on both the last confirmed and the proposed ISR, because
//!   either may be the current one.
//! * A follower joins the ISR once it has all committed records and has reached the start of the leader's epoch.
//! * The high watermark also waits for followers that have caught up and are about to join. Otherwise, under continuous
//!   writes, it would always be ahead of a follower that is slower than the leader, and the follower could never join.
//! * A follower leaves the ISR if it has lagged for longer than `replica.lag.time.max.ms`, or cannot write.
//! * A leader leaves the ISR, too, if its disk is full or has flushed nothing for `replica.lag.time.max.ms`, and if
//!   enough followers remain. One of them then leads.
//! * A replica on a demoted node is only in the ISR while `min.insync.replicas` needs it. A slow disk does not matter to
//!   topics that do not wait for the disk.

use std::collections::BTreeMap;
use std::time::Duration;

use headwater_controller::{Demotion, IsrMember};
use tokio::time::Instant;

/// When a record counts as durable on a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Durability {
    /// When it is flushed.
    Fsync,
    /// When it is appended.
    PageCache,
}

/// The replicas of a partition, from the metadata.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Members {
    /// All replicas.
    pub(crate) replicas: Vec<i32>,
    /// The replicas in sync, including the leader.
    pub(crate) isr: Vec<i32>,
    /// The replicas on active brokers. Only these can join the ISR.
    pub(crate) active: Vec<i32>,
    /// The number of replicas that must be in sync to commit records.
    pub(crate) needed: usize,
    /// Incremented by every change of the replicas or the ISR.
    pub(crate) partition_epoch: i32,
    /// The index of the metadata image. `active` and `needed` can change within a partition epoch.
    pub(crate) image_index: u64,
}

/// The sender and time of a follower's report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FollowerReport {
    /// The follower.
    pub(crate) node_id: i32,
    /// The epoch of its registration.
    pub(crate) broker_epoch: i64,
    /// When the report arrived. All times in this module leave out the pauses of this process.
    pub(crate) at: Instant,
}

/// What a fetch says about the follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FollowerPosition {
    /// The follower has everything below this offset.
    pub(crate) offset: i64,
    /// The start of its log.
    pub(crate) log_start: i64,
    /// Whether all of it is on stable storage. A follower may fetch while it flushes. It also flushes according to its
    /// own configuration, which can differ from the leader's while it is being changed.
    pub(crate) is_flushed: bool,
    /// Whether its disk accepts records.
    pub(crate) can_write: bool,
}

/// An input of the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Event {
    /// The log end or the flushed offset of the leader has advanced.
    Local {
        /// The offset after the last record.
        log_end: i64,
        /// Everything below this offset is on stable storage.
        flushed: i64,
    },
    /// The leader's disk has no space for more records.
    DiskFull,
    /// A follower fetches from this position.
    Fetched(FollowerReport, FollowerPosition),
    /// A follower has flushed everything below this offset since it fetched it.
    Flushed(FollowerReport, i64),
    /// These nodes are demoted, and no others.
    Demoted(Vec<(i32, Demotion)>),
    /// The metadata has changed.
    MembersChanged(Members),
    /// The topic's durability was changed.
    DurabilityChanged(Durability),
}

/// An ISR to propose to the controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct IsrProposal {
    /// The members. The leader's own broker epoch is -1.
    pub(crate) isr: Vec<IsrMember>,
    /// The partition epoch that the proposal is based on.
    pub(crate) partition_epoch: i32,
}

/// The offsets of the log when this broker becomes its leader.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LeaderOffsets {
    pub(crate) log_end: i64,
    pub(crate) flushed: i64,
    pub(crate) high_watermark: i64,
}

/// The leader's view of its partition. [`ReplicaState::validate`] lists the invariants of its fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReplicaState {
    node_id: i32,
    durability: Durability,
    /// `replica.lag.time.max.ms`.
    lag_max: Duration,
    log_end: i64,
    flushed: i64,
    /// Whether the last append or flush failed because the leader's disk is full.
    is_full: bool,
    /// Since when records wait for the leader's flush without any progress; `None` if none are waiting.
    flush_awaited_since: Option<Instant>,
    high_watermark: i64,
    /// The start offset of the leader's epoch.
    epoch_start: i64,
    members: Members,
    /// The nodes that are only in the ISR while it needs them.
    demoted: Vec<(i32, Demotion)>,
    /// The proposed ISR that the controller has not answered yet.
    pending_isr: Option<IsrProposal>,
    followers: BTreeMap<i32, Follower>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Follower {
    broker_epoch: i64,
    durable: i64,
    log_start: i64,
    can_write: bool,
    /// When the follower was last known to be caught up with the leader. `None` if it has not caught up since it left
    /// the ISR.
    caught_up_at: Option<Instant>,
    /// The leader's log end at `mark_at`, the time of an earlier fetch. A follower that reaches it was caught up at
    /// that time.
    mark: i64,
    mark_at: Instant,
}

impl ReplicaState {
    /// Creates the state of a new leader. Followers have `replica.lag.time.max.ms` from now to catch up.
    pub(crate) fn new(
        node_id: i32,
        durability: Durability,
        lag_max: Duration,
        offsets: LeaderOffsets,
    ) -> ReplicaState {
        let LeaderOffsets { log_end, flushed, high_watermark } = offsets;
        let state = ReplicaState {
            node_id,
            durability,
            lag_max,
            log_end,
            flushed,
            is_full: false,
            flush_awaited_since: None,
            high_watermark,
            epoch_start: log_end,
            members: Members {
                replicas: vec![node_id],
                isr: vec![node_id],
                active: vec![node_id],
                needed: 1,
                partition_epoch: 0,
                image_index: 0,
            },
            demoted: Vec::new(),
            pending_isr: None,
            followers: BTreeMap::new(),
        };
        state.validate();
        state
    }

    /// Applies an event. Returns the new high watermark if it has advanced.
    pub(crate) fn apply(&mut self, event: Event, now: Instant) -> Option<i64> {
        match event {
            // Reports can arrive out of order. Since a leader's log only grows, the larger value is the newer one.
            Event::Local { log_end, flushed } => {
                if log_end > self.log_end || flushed > self.flushed {
                    self.is_full = false;
                }
                if flushed > self.flushed {
                    self.flush_awaited_since = None;
                }
                self.log_end = self.log_end.max(log_end);
                self.flushed = self.flushed.max(flushed);
            }
            Event::DiskFull => self.is_full = true,
            Event::Demoted(nodes) => self.demoted = nodes,
            Event::Fetched(report, position) => self.update(report, position),
            Event::Flushed(report, offset) => self.update_flushed(report, offset),
            Event::MembersChanged(members) => self.set_members(members, now),
            Event::DurabilityChanged(durability) => {
                if self.durability == Durability::PageCache && durability == Durability::Fsync {
                    // What the followers have reported so far may only be in their page caches.
                    for follower in self.followers.values_mut() {
                        follower.durable = 0;
                    }
                }
                self.durability = durability;
            }
        }
        if self.leader_durable() < self.log_end {
            self.flush_awaited_since.get_or_insert(now);
        } else {
            self.flush_awaited_since = None;
        }
        let committed = self.committed(now);
        let moved = committed.filter(|committed| *committed > self.high_watermark);
        if let Some(committed) = moved {
            self.high_watermark = committed;
            self.validate_commit();
        }
        self.validate();
        moved
    }

    /// Returns the offset below which all records are durable on the leader. Producers with `acks=1` wait for it.
    pub(crate) fn leader_durable(&self) -> i64 {
        match self.durability {
            Durability::Fsync => self.flushed,
            Durability::PageCache => self.log_end,
        }
    }

    /// Returns the start offset of the leader's epoch.
    pub(crate) fn epoch_start(&self) -> i64 {
        self.epoch_start
    }

    /// Returns the replicas and the ISR.
    pub(crate) fn members(&self) -> &Members {
        &self.members
    }

    /// Returns the offset below which all live followers have deleted their records. A follower outside the ISR that
    /// has never fetched from this leader has no usable log.
    pub(crate) fn followers_start(&self) -> i64 {
        if self.members.isr.len() < self.members.needed {
            // A stopped replica is now eligible to lead, and would bring the records back. So no deletion counts yet.
            return -1;
        }
        let has_log = |id, one: &Follower| one.log_start >= 0 || self.members.isr.contains(id);
        let live =
            self.followers.iter().filter(|(id, one)| self.members.active.contains(id) && has_log(id, one));
        live.map(|(_, one)| one.log_start).min().unwrap_or(i64::MAX)
    }

    /// Returns the offset below which every replica has all records, also those that are not running.
    pub(crate) fn replicated(&self) -> i64 {
        self.followers.values().map(|one| one.durable).fold(self.high_watermark, i64::min)
    }

    /// Returns the followers in the ISR that are known to have the committed records from `offset` on.
    pub(crate) fn followers_with(&self, offset: i64) -> impl Iterator<Item = i32> {
        let has_offset = move |(id, one): &(&i32, &Follower)| {
            self.members.isr.contains(id)
                && self.is_eligible(**id, one)
                && (one.log_start..=one.durable.min(self.high_watermark)).contains(&offset)
        };
        self.followers.iter().filter(has_offset).map(|(id, _)| *id)
    }

    /// Returns a new ISR to propose, if it should change. There is only one proposal at a time, until
    /// [`Event::MembersChanged`] confirms it or [`ReplicaState::drop_proposal`] is called.
    pub(crate) fn propose(&mut self, now: Instant) -> Option<IsrProposal> {
        if self.pending_isr.is_some() {
            return None;
        }
        let proposal = self.next_isr(now);
        if let Some(proposal) = &proposal {
            self.validate_proposal(proposal);
        }
        self.pending_isr.clone_from(&proposal);
        proposal
    }

    /// Returns whether a follower can join the ISR, or a replica has to leave it because it cannot write. Lagging
    /// followers are found by [`ReplicaState::propose`].
    pub(crate) fn is_isr_outdated(&self, now: Instant) -> bool {
        let is_outdated = |(id, one): (&i32, &Follower)| match self.members.isr.contains(id) {
            true => !one.can_write,
            false => self.can_join(*id, one),
        };
        let has_to_resign = || !self.can_write(now) && self.next_isr(now).is_some();
        self.pending_isr.is_none() && (self.followers.iter().any(is_outdated) || has_to_resign())
    }

    /// Drops the proposal based on `partition_epoch`, because the controller rejected it.
    pub(crate) fn drop_proposal(&mut self, partition_epoch: i32) {
        self.pending_isr.take_if(|pending_isr| pending_isr.partition_epoch == partition_epoch);
    }

    fn next_isr(&self, now: Instant) -> Option<IsrProposal> {
        let stays = |id: &i32| match self.followers.get(id) {
            Some(one) => one.can_write && self.is_caught_up(one, now),
            None => *id == self.node_id,
        };
        let isr = &self.members.isr;
        let mut next: Vec<i32> = isr.iter().copied().filter(stays).collect();
        let staying = next.len();
        for (id, follower) in &self.followers {
            if !isr.contains(id) && self.can_join(*id, follower) {
                next.push(*id);
            }
        }
        // Postpone resignations and demotions while a follower joins the ISR, because a new member can change the
        // required number of replicas.
        if next.len() == staying {
            let mut remove_unless_needed = |leaving: i32| {
                if next.len() > self.members.needed {
                    next.retain(|id| *id != leaving);
                }
            };
            if !self.can_write(now) {
                remove_unless_needed(self.node_id);
            }
            for &id in isr {
                if self.is_demoted(id) {
                    remove_unless_needed(id);
                }
            }
        }
        if next == *isr {
            return None;
        }
        let epoch = |id: &i32| self.followers.get(id).map_or(-1, |one| one.broker_epoch);
        Some(IsrProposal {
            isr: next.iter().map(|id| IsrMember { node_id: *id, broker_epoch: epoch(id) }).collect(),
            partition_epoch: self.members.partition_epoch,
        })
    }

    /// Returns whether the leader's disk is neither full nor hung.
    fn can_write(&self, now: Instant) -> bool {
        !self.is_full
            && self.flush_awaited_since.is_none_or(|since| now.duration_since(since) <= self.lag_max)
    }

    fn is_demoted(&self, id: i32) -> bool {
        let matters = |reason| reason != Demotion::SlowDisk || self.durability == Durability::Fsync;
        self.demoted.iter().any(|(other, reason)| *other == id && matters(*reason))
    }

    /// Returns whether a follower is wanted in the ISR, and the controller would accept it.
    fn is_eligible(&self, id: i32, follower: &Follower) -> bool {
        // A leader with a full disk needs one more replica in sync, so that it can leave the ISR itself.
        let needed = self.members.needed + usize::from(self.is_full);
        let is_wanted = !self.is_demoted(id) || self.members.isr.len() < needed;
        is_wanted && follower.can_write && follower.broker_epoch >= 0 && self.members.active.contains(&id)
    }

    fn can_join(&self, id: i32, follower: &Follower) -> bool {
        self.is_eligible(id, follower) && follower.durable >= self.high_watermark.max(self.epoch_start)
    }

    fn is_caught_up(&self, follower: &Follower, now: Instant) -> bool {
        let is_recent = |at| now.duration_since(at) <= self.lag_max;
        follower.durable >= self.log_end || follower.caught_up_at.is_some_and(is_recent)
    }

    /// Returns the lowest durable offset of all replicas that are in sync or about to be, or `None` if too few are in
    /// sync.
    fn committed(&self, now: Instant) -> Option<i64> {
        if self.members.isr.len() < self.members.needed {
            return None;
        }
        let pending_isr = self
            .pending_isr
            .iter()
            .flat_map(|pending_isr| pending_isr.isr.iter().map(|member| &member.node_id));
        let is_joining =
            |(id, one): &(&i32, &Follower)| self.is_eligible(**id, one) && self.is_caught_up(one, now);
        let joining = self.followers.iter().filter(is_joining).map(|(id, _)| id);
        let others =
            self.members.isr.iter().chain(pending_isr).chain(joining).filter(|id| **id != self.node_id);
        let durable = |id: &i32| self.followers.get(id).map_or(0, |follower| follower.durable);
        Some(others.map(durable).fold(self.leader_durable(), i64::min))
    }

    fn update(&mut self, report: FollowerReport, position: FollowerPosition) {
        let Some(mut follower) = self.followers.get(&report.node_id).cloned() else { return };
        if report.broker_epoch < follower.broker_epoch {
            return;
        }
        if report.broker_epoch > follower.broker_epoch {
            // The follower has restarted and may have lost unflushed records.
            follower = Follower { broker_epoch: report.broker_epoch, durable: 0, ..follower };
        }
        // A follower whose disk was full counts as writable again once it makes progress, not with its next attempt.
        let makes_progress = position.offset > follower.durable || position.offset >= self.log_end;
        follower.can_write = position.can_write && (follower.can_write || makes_progress);
        follower.log_start = position.log_start;
        if position.is_flushed || self.durability == Durability::PageCache {
            follower.durable = follower.durable.max(position.offset.min(self.log_end));
        }
        if follower.durable >= self.log_end {
            follower.caught_up_at = Some(report.at);
        }
        let has_reached_mark = follower.durable >= follower.mark;
        if has_reached_mark {
            follower.caught_up_at = follower.caught_up_at.max(Some(follower.mark_at));
        }
        // Outside the ISR, the mark moves with every fetch, as in Kafka. The high watermark then only waits for a
        // follower that is at most one fetch behind.
        if has_reached_mark || !self.members.isr.contains(&report.node_id) {
            follower.mark = self.log_end;
            follower.mark_at = report.at;
        }
        self.followers.insert(report.node_id, follower);
    }

    /// Counts a flush report like a flushed fetch from `offset`. Ignores it unless a fetch has already had this broker
    /// epoch, so that a late report cannot bring a removed follower back into the ISR.
    fn update_flushed(&mut self, report: FollowerReport, offset: i64) {
        let Some(&Follower { broker_epoch, log_start, can_write, .. }) = self.followers.get(&report.node_id)
        else {
            return;
        };
        if report.broker_epoch == broker_epoch && offset <= self.log_end {
            self.update(report, FollowerPosition { offset, log_start, is_flushed: true, can_write });
        }
    }

    fn set_members(&mut self, members: Members, now: Instant) {
        // Several tasks apply metadata, so an older image can arrive after a newer one.
        let version = |members: &Members| (members.partition_epoch, members.image_index);
        if version(&members) < version(&self.members) {
            return;
        }
        if members.partition_epoch > self.members.partition_epoch {
            self.pending_isr = None;
        }
        self.followers.retain(|id, _| members.replicas.contains(id));
        for id in members.replicas.iter().filter(|id| **id != self.node_id) {
            let follower = self.followers.entry(*id).or_insert(Follower {
                broker_epoch: -1,
                durable: 0,
                log_start: -1,
                can_write: true,
                caught_up_at: None,
                mark: i64::MAX,
                mark_at: now,
            });
            match (self.members.isr.contains(id), members.isr.contains(id)) {
                (false, true) => {
                    follower.caught_up_at = Some(now);
                    follower.mark = self.log_end;
                    follower.mark_at = now;
                }
                // It may have failed, so it can only join again after its next fetch.
                (true, false) => {
                    follower.broker_epoch = -1;
                    follower.caught_up_at = None;
                    follower.mark = i64::MAX;
                }
                _ => {}
            }
        }
        self.members = members;
    }

    /// Checks the invariants of the fields, in debug builds.
    fn validate(&self) {
        debug_assert!(self.high_watermark <= self.log_end, "{self:?}");
        debug_assert!(self.flushed <= self.log_end, "{self:?}");
        debug_assert!(self.epoch_start <= self.log_end, "{self:?}");
        debug_assert!(
            self.followers.values().all(|follower| follower.durable <= self.log_end),
            "a follower counts as having more records than the leader: {self:?}"
        );
        debug_assert!(
            self.pending_isr
                .as_ref()
                .is_none_or(|pending| pending.partition_epoch == self.members.partition_epoch),
            "the pending ISR belongs to another partition epoch: {self:?}"
        );
    }

    /// Checks that the high watermark was allowed to advance, in debug builds.
    fn validate_commit(&self) {
        let has_committed_records = |id: i32| match self.followers.get(&id) {
            Some(follower) => follower.durable >= self.high_watermark,
            None => self.leader_durable() >= self.high_watermark,
        };
        debug_assert!(
            self.members.isr.len() >= self.members.needed,
            "too few replicas are in sync: {self:?}"
        );
        debug_assert!(
            self.members.isr.iter().all(|id| has_committed_records(*id)),
            "a member of the ISR lacks committed records: {self:?}"
        );
        debug_assert!(
            self.pending_isr
                .iter()
                .flat_map(|pending| &pending.isr)
                .all(|member| has_committed_records(member.node_id)),
            "a member of the pending ISR lacks committed records: {self:?}"
        );
    }

    /// Checks the rules for joining and leaving the ISR, in debug builds.
    fn validate_proposal(&self, proposal: &IsrProposal) {
        let is_proposed = |id: i32| proposal.isr.iter().any(|member| member.node_id == id);
        let joins = |id: i32| is_proposed(id) && !self.members.isr.contains(&id);
        let leaves = |id: i32| !is_proposed(id) && self.members.isr.contains(&id);
        let required = self.high_watermark.max(self.epoch_start);
        debug_assert!(
            self.followers.iter().all(|(id, follower)| !joins(*id) || follower.durable >= required),
            "a follower joins the ISR before it has caught up: {self:?}"
        );
        debug_assert!(
            !leaves(self.node_id) || proposal.isr.len() >= self.members.needed,
            "the leader leaves an ISR that needs it: {self:?}"
        );
    }
}

#[cfg(test)]
#[path = "replica_tests.rs"]
mod tests;
