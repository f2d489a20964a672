//! The role of this broker for a partition in a leader epoch, and the transition to the next epoch.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use headwater_controller::Demotion;
use headwater_controller::{MetadataImage, NO_LEADER, PartitionImage, TopicImage};
use headwater_env::sync::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use headwater_log::{EpochEnd, Log};
use tokio::sync::Notify;

use super::replica::{Event, FollowerPosition, FollowerReport, IsrProposal, LeaderOffsets, ReplicaState};
use super::{Members, Partition, WriteError, durability};
use crate::peers::FlushedReplica;

/// What the metadata says about a partition.
#[derive(Debug, Clone)]
pub(crate) struct Assignment {
    pub(crate) leader: i32,
    pub(crate) leader_epoch: i32,
    pub(crate) members: Members,
}

impl Assignment {
    /// Returns the assignment of a partition of `topic`.
    pub(crate) fn of(image: &MetadataImage, topic: &TopicImage, partition: &PartitionImage) -> Assignment {
        let is_active = |id: &i32| image.brokers.is_active(*id);
        let members = Members {
            replicas: partition.replicas.clone(),
            isr: partition.isr.clone(),
            active: partition.replicas.iter().copied().filter(is_active).collect(),
            needed: partition.needed_in_sync(topic.min_insync_replicas),
            partition_epoch: partition.partition_epoch,
            image_index: image.index,
        };
        Assignment { leader: partition.leader, leader_epoch: partition.leader_epoch, members }
    }
}

/// A replica of a broker, and its role at one moment.
pub struct LocalReplica {
    /// The replica's log, which continues to change.
    pub log: Log,
    /// The latest leader epoch that the broker knows; -1 before the replica has a role.
    pub leader_epoch: i32,
    /// Whether the broker leads the partition in that epoch.
    pub is_leader: bool,
}

/// The role of this broker in a leader epoch.
pub(super) struct Role {
    pub(super) epoch: i32,
    pub(super) kind: RoleKind,
}

pub(super) enum RoleKind {
    /// The partition has no leader that this broker knows of.
    Idle,
    Leader(Box<LeaderState>),
    Follower {
        leader: i32,
        /// Notified when the log was flushed.
        flushed: Arc<Notify>,
        /// Whether the leader has accepted the log as a prefix of its own. Until then, its flushes prove nothing.
        is_matched: AtomicBool,
    },
}

/// The state of this broker's leadership in one epoch.
pub(super) struct LeaderState(Mutex<Term>);

struct Term {
    replicas: ReplicaState,
    /// Whether another epoch has begun. Late events are then ignored.
    is_over: bool,
}

impl Role {
    pub(super) fn idle() -> Role {
        Role { epoch: -1, kind: RoleKind::Idle }
    }

    /// Ignores all later events of this epoch, so that nothing more is committed in it.
    pub(super) fn end_term(&self) {
        if let RoleKind::Leader(lead) = &self.kind {
            lead.term().is_over = true;
        }
    }

    /// Returns the leadership state, if this broker leads in `epoch`.
    pub(super) fn lead(&self, epoch: i32) -> Option<&LeaderState> {
        match &self.kind {
            RoleKind::Leader(lead) if self.epoch == epoch => Some(lead),
            _ => None,
        }
    }
}

impl LeaderState {
    fn term(&self) -> MutexGuard<'_, Term> {
        self.0.lock()
    }

    /// Fails if too few replicas are in sync for `acks=all`.
    pub(super) fn check_in_sync(&self) -> Result<(), WriteError> {
        let term = self.term();
        let members = term.replicas.members();
        let in_sync = members.isr.len();
        let needed = members.needed;
        if in_sync < needed { Err(WriteError::NotEnoughReplicas { in_sync, needed }) } else { Ok(()) }
    }
}

/// Prevents role changes until the guard is dropped. Blocks only briefly, while a role change is in progress.
pub(super) fn hold_role(role_lock: &RwLock<()>) -> RwLockReadGuard<'_, ()> {
    role_lock.read()
}

impl Partition {
    /// Returns the latest leader epoch that this broker knows.
    pub(crate) fn leader_epoch(&self) -> i32 {
        self.role.load().epoch
    }

    /// Returns whether this broker leads the partition.
    pub(crate) fn is_leader(&self) -> bool {
        matches!(self.role.load().kind, RoleKind::Leader(_))
    }

    /// Returns the log and the current role.
    pub(crate) fn describe(&self) -> LocalReplica {
        let role = self.role.load();
        let is_leader = matches!(role.kind, RoleKind::Leader(_));
        LocalReplica { log: self.log.clone(), leader_epoch: role.epoch, is_leader }
    }

    /// Returns the leader that this broker follows.
    pub(crate) fn leader_followed(&self) -> Option<i32> {
        match self.role.load().kind {
            RoleKind::Follower { leader, .. } if !self.is_gone() => Some(leader),
            _ => None,
        }
    }

    /// Returns the start offset of the current epoch if this broker leads. Earlier leaders wrote the records below it.
    pub(crate) fn epoch_start(&self) -> i64 {
        match &self.role.load().kind {
            RoleKind::Leader(lead) => lead.term().replicas.epoch_start(),
            _ => 0,
        }
    }

    /// Takes the role that the metadata assigns, unless the replica has a newer one. `flushed` returns what to notify
    /// about flushes while a leader is followed.
    ///
    /// Returns `false` if the log is in use, for example because it is being truncated. Nothing more is committed in
    /// the old epoch then, but the replica only takes its new role in [`Partition::wait_to_take_role`].
    pub(crate) fn take_role(
        &self,
        assignment: &Assignment,
        flushed: impl FnOnce(i32) -> Arc<Notify>,
    ) -> bool {
        let role = self.role.load();
        if role.epoch < assignment.leader_epoch {
            let Some(role_guard) = self.role_lock.try_write() else {
                role.end_term();
                return false;
            };
            self.change_role(role_guard, assignment, flushed);
        }
        self.apply(|_| Event::MembersChanged(assignment.members.clone()));
        true
    }

    /// Like [`Partition::take_role`], but waits until the log is not in use, and then takes the role that `assigned`
    /// returns. Blocking.
    pub(crate) fn wait_to_take_role(
        &self,
        assigned: impl FnOnce() -> Option<Assignment>,
        flushed: impl FnOnce(i32) -> Arc<Notify>,
    ) {
        let role_guard = self.role_lock.write();
        let Some(assignment) = assigned() else { return };
        self.change_role(role_guard, &assignment, flushed);
        self.apply(|_| Event::MembersChanged(assignment.members.clone()));
    }

    /// Ends all waits because the replica is removed, and rejects everything from now on. Returns `false` if the
    /// replica has a role in a later epoch than `epoch`. Its leader may then count the records of this log, so it must
    /// be kept.
    pub(crate) fn leave_in(&self, epoch: i32) -> bool {
        {
            let _role_guard = self.role_lock.write();
            if self.leader_epoch() > epoch {
                return false;
            }
            self.gone.store(true, Ordering::Release);
        }
        self.leave();
        true
    }

    fn change_role(
        &self,
        role_guard: RwLockWriteGuard<'_, ()>,
        assignment: &Assignment,
        flushed: impl FnOnce(i32) -> Arc<Notify>,
    ) {
        let before = self.role.load_full();
        let epoch = assignment.leader_epoch;
        // Another task may have changed the role while this one waited for the lock.
        if before.epoch >= epoch {
            return;
        }
        before.end_term();
        let kind = match assignment.leader {
            NO_LEADER => RoleKind::Idle,
            leader if leader == self.node_id => {
                let progress = self.log.progress();
                // The epoch starts at the log end. Divergence of followers is detected with this entry.
                self.log.assign_leader_epoch(epoch, progress.log_end);
                let offsets = LeaderOffsets {
                    log_end: progress.log_end,
                    flushed: progress.flushed,
                    high_watermark: progress.high_watermark,
                };
                let durability = durability(&self.settings.load());
                let mut replicas = ReplicaState::new(self.node_id, durability, self.lag_max, offsets);
                let members = Event::MembersChanged(assignment.members.clone());
                if let Some(offset) = replicas.apply(members, self.env.awake_now()) {
                    self.log.set_high_watermark(offset);
                }
                self.leader_durable.store(replicas.leader_durable(), Ordering::Release);
                RoleKind::Leader(Box::new(LeaderState(Mutex::new(Term { replicas, is_over: false }))))
            }
            leader => {
                RoleKind::Follower { leader, flushed: flushed(leader), is_matched: AtomicBool::new(false) }
            }
        };
        self.has_follower_reads.store(false, Ordering::SeqCst);
        self.role.store(Arc::new(Role { epoch, kind }));
        // The settings may have changed since they were read above, when there was no leader's state to update.
        self.apply_durability();
        if let RoleKind::Follower { flushed, .. } = &before.kind {
            // The fetcher of the previous leader no longer waits for this partition.
            flushed.notify_one();
        }
        drop(role_guard);
        // Waiting requests check again and notice that the epoch is over.
        self.end_waits();
        self.advance();
    }

    /// Applies an event to the state of the replicas, if this broker leads.
    pub(super) fn apply(&self, event: impl FnOnce(&Log) -> Event) {
        if let RoleKind::Leader(lead) = &self.role.load().kind {
            self.apply_to(lead, event);
        }
    }

    fn apply_to(&self, lead: &LeaderState, event: impl FnOnce(&Log) -> Event) {
        let now = self.env.awake_now();
        let (high_watermark, leader_durable, is_isr_outdated) = {
            // Set the high watermark under the lock. Otherwise a concurrent event could set it back.
            let mut term = lead.term();
            if term.is_over {
                return;
            }
            let mut moved = None;
            if let Some(committed) = term.replicas.apply(event(&self.log), now) {
                moved = Some(self.log.set_high_watermark(committed));
            }
            self.log.set_replicated_offset(term.replicas.replicated());
            // Update this after the high watermark, so that a producer with acks=1 can read its record as soon as it
            // gets the response.
            let durable = term.replicas.leader_durable();
            let advanced = self.leader_durable.swap(durable, Ordering::AcqRel) < durable;
            (moved, advanced.then_some(durable), term.replicas.is_isr_outdated(now))
        };
        if let Some(offset) = high_watermark {
            self.waiters.reached(offset);
            if self.has_follower_reads.load(Ordering::SeqCst) {
                self.notify_followers();
            }
        }
        if let Some(offset) = leader_durable {
            self.leader_waiters.reached(offset);
        }
        if is_isr_outdated {
            self.caught_up.mark(self.topic_id, self.id.partition);
        }
    }

    /// Checks whether a follower's log diverges from this one, given its end offset and the epoch of its last record.
    /// Returns the end of the last epoch that both logs share, or `None` if they agree or `last_epoch` is unknown (-1).
    pub(crate) fn diverging_epoch(&self, last_epoch: i32, offset: i64) -> Option<EpochEnd> {
        let end = self.log.end_offset_for_epoch(last_epoch);
        (last_epoch >= 0 && (end.epoch < last_epoch || end.end_offset < offset)).then_some(end)
    }

    /// Returns whether this broker leads the partition and `node_id` has a replica of it.
    pub(crate) fn is_followed_by(&self, node_id: i32) -> bool {
        match &self.role.load().kind {
            RoleKind::Leader(lead) => lead.term().replicas.members().replicas.contains(&node_id),
            _ => false,
        }
    }

    /// Returns the followers from which a consumer can read at `offset`, if this broker leads.
    pub(crate) fn followers_with(&self, offset: i64) -> Vec<i32> {
        match &self.role.load().kind {
            RoleKind::Leader(lead) => lead.term().replicas.followers_with(offset).collect(),
            _ => Vec::new(),
        }
    }

    /// Returns whether this broker leads, and what it sends to the follower `node_id` is throttled.
    pub(crate) fn is_throttled_for(&self, node_id: i32) -> bool {
        match &self.role.load().kind {
            RoleKind::Leader(lead)
                if self.settings.load().throttled_as_leader.contains(self.id.partition) =>
            {
                !lead.term().replicas.members().isr.contains(&node_id)
            }
            _ => false,
        }
    }

    /// Records that a follower fetches from a position in leader epoch `epoch`. In a later epoch, its log may have been
    /// truncated.
    pub(crate) fn follower_fetches(&self, epoch: i32, report: FollowerReport, position: FollowerPosition) {
        if let Some(lead) = self.role.load().lead(epoch) {
            self.apply_to(lead, |_| Event::Fetched(report, position));
        }
    }

    /// Records that a follower has flushed records, unless they are not those of this leader.
    pub(crate) fn follower_flushed(&self, report: FollowerReport, replica: &FlushedReplica) {
        if let Some(lead) = self.role.load().lead(replica.leader_epoch)
            && self.diverging_epoch(replica.last_epoch, replica.flushed).is_none()
        {
            self.apply_to(lead, |_| Event::Flushed(report, replica.flushed));
        }
    }

    /// Returns the offset below which all live followers have deleted their records. Returns `None` if this broker does
    /// not lead in `epoch`.
    pub(crate) fn followers_start(&self, epoch: i32) -> Option<i64> {
        let role = self.role.load();
        let lead = role.lead(epoch)?;
        if self.is_gone() {
            return None;
        }
        let start = lead.term().replicas.followers_start();
        Some(start)
    }

    /// Returns the ISR to propose to the controller, with the leader epoch. Returns `None` if it should not change.
    pub(crate) fn propose_isr(&self, demoted: &[(i32, Demotion)]) -> Option<(i32, IsrProposal)> {
        self.apply(|_| Event::Demoted(demoted.to_vec()));
        // The high watermark no longer waits for followers outside the ISR that have stopped fetching.
        self.advance();
        let role = self.role.load();
        let RoleKind::Leader(lead) = &role.kind else { return None };
        let proposal = lead.term().replicas.propose(self.env.awake_now())?;
        Some((role.epoch, proposal))
    }

    /// Records that the controller rejected the ISR that was proposed in `epoch`, based on `partition_epoch`.
    pub(crate) fn isr_rejected(&self, epoch: i32, partition_epoch: i32) {
        if let Some(lead) = self.role.load().lead(epoch) {
            lead.term().replicas.drop_proposal(partition_epoch);
        }
        // The high watermark no longer waits for the replicas that were proposed.
        self.advance();
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use headwater_env::sim::SimEnv;
    use headwater_log::{Isolation, LogIdentity, OpenHints, Origin};
    use headwater_protocol::messages::fetch::PartitionData;
    use headwater_record::{BatchBuilder, Compression, Uuid};

    use super::*;
    use crate::config::{BrokerConfig, Layers, TopicSettings};
    use crate::partition::Flow;

    const NODE: i32 = 1;

    fn partition() -> Arc<Partition> {
        let env = SimEnv::new(0);
        let config = BrokerConfig::new("/data");
        let layers = Layers { broker: None, cluster: None, fixed: config.values() };
        let settings = TopicSettings::resolve(&config, &layers, None);
        let identity = LogIdentity::new("t", Uuid::ZERO, 0);
        let hints = OpenHints::default();
        let (log, _) =
            Log::open(env.clone().into(), Path::new("/data/t-0"), identity, settings.log.clone(), hints)
                .unwrap();
        let settings = Arc::new(settings);
        Partition::new(
            env.into(),
            NODE,
            (Uuid::ZERO, Arc::default()),
            log,
            settings,
            Arc::default(),
            Duration::from_secs(30),
        )
    }

    fn assignment(leader: i32, leader_epoch: i32) -> Assignment {
        let replicas = vec![NODE, 2];
        let members = Members {
            isr: replicas.clone(),
            active: replicas.clone(),
            replicas,
            needed: 1,
            partition_epoch: leader_epoch,
            image_index: 0,
        };
        Assignment { leader, leader_epoch, members }
    }

    fn no_flushes(_leader: i32) -> Arc<Notify> {
        Arc::default()
    }

    #[tokio::test]
    async fn a_role_never_waits_for_the_log_unless_it_may_block() {
        let partition = partition();
        assert!(partition.take_role(&assignment(2, 5), no_flushes));
        let truncating = hold_role(&partition.role_lock);
        assert!(!partition.take_role(&assignment(NODE, 6), no_flushes));
        assert_eq!(partition.leader_followed(), Some(2));
        drop(truncating);
        partition.wait_to_take_role(|| Some(assignment(NODE, 6)), no_flushes);
        assert!(partition.is_leader());
    }

    #[tokio::test]
    async fn a_follower_only_reports_what_it_has_flushed_of_its_leaders_log() {
        let source = partition();
        let follower = partition();
        let mut batch = BatchBuilder::new(Compression::None);
        batch.append(0, None, Some(b"a"), &[]).unwrap();
        source.log.append_as_leader(batch.finish().unwrap().to_vec(), 5, Origin::Client, 0).unwrap();
        let mut records = Vec::new();
        source.log.read(0, 1 << 20, true, Isolation::LogEnd).unwrap().read_into(&mut records).unwrap();
        let data = PartitionData { records: Some(records.into()), ..PartitionData::default() };
        let reported = |leader| follower.flushed_replica(leader).map(|replica| replica.flushed);

        assert!(follower.take_role(&assignment(2, 5), no_flushes));
        follower.apply_fetched(&follower.position(2, Flow::AfterFlush).unwrap(), &data).unwrap();
        assert_eq!(follower.position(2, Flow::AfterFlush), None);
        assert!(!follower.position(2, Flow::WhileFlushing).unwrap().is_flushed);
        assert_eq!(reported(2), Some(0));
        follower.log.flush().unwrap();
        assert_eq!((reported(2), reported(3)), (Some(1), None));
        assert!(follower.take_role(&assignment(2, 6), no_flushes));
        assert_eq!(reported(2), None, "the logs have not been compared in this epoch");
    }

    #[tokio::test]
    async fn a_role_that_had_to_wait_does_not_replace_a_newer_one() {
        let partition = partition();
        assert!(partition.take_role(&assignment(NODE, 6), no_flushes));
        partition.wait_to_take_role(|| Some(assignment(2, 5)), no_flushes);
        assert!(partition.is_leader());
        assert_eq!(partition.leader_epoch(), 6);
    }

    #[tokio::test]
    async fn a_replica_that_was_assigned_again_is_not_removed() {
        let partition = partition();
        assert!(partition.take_role(&assignment(2, 5), no_flushes));
        assert!(!partition.leave_in(4) && !partition.is_gone());
        assert!(partition.leave_in(5) && partition.is_gone());
        assert!(partition.take_role(&assignment(2, 6), no_flushes));
        assert_eq!(partition.leader_followed(), None, "its records no longer count");
    }

    #[tokio::test]
    async fn a_leader_commits_nothing_more_once_its_epoch_is_over() {
        let partition = partition();
        let members = Members { isr: vec![NODE], active: vec![NODE], ..assignment(NODE, 5).members };
        assert!(partition.take_role(&Assignment { members, ..assignment(NODE, 5) }, no_flushes));
        let appending = hold_role(&partition.role_lock);
        assert!(!partition.take_role(&assignment(2, 6), no_flushes));
        drop(appending);
        let role = partition.role.load();
        assert!(role.lead(5).unwrap().term().is_over);
    }
}
