//! The background duties of the metadata quorum's leader: it fences brokers that have failed, adds new nodes to the
//! quorum, chooses the voters, and moves leadership back to preferred leaders.
//!
//! A broker is fenced in two cases:
//!
//! * **Its process is dead:** its connections have closed *and* its address rejects new ones. This takes milliseconds.
//!   Neither is sufficient alone: a firewall also rejects connections, and connections break for many reasons.
//! * **Its session expires:** it is silent (paused, cut off, without power), or it no longer applies new metadata, for
//!   example because its disk is full.
//!
//! The leader also demotes brokers, and gives up its own role if it is slow or cut off; see [`unfit_nodes`].
//!
//! All times here are those of [`Env::awake_now`], so a pause of the leader is not taken for the silence of the others.
//!
//! In a cluster of one there is nothing to monitor, so the task sleeps.

mod unfit_nodes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use headwater_env::Env;
use headwater_env::sync::{Mutex, MutexGuard};
use headwater_env::time::sleep_until_some;
use headwater_record::Uuid;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
pub use unfit_nodes::lease_of_leaders;

use crate::command::{Command, Reply, Submission};
use crate::decide::demotions::{self, Reports};
use crate::decide::reassign::{Reassignment, ReplicaTarget};
use crate::decide::recovery::Generation;
use crate::decide::topics::COORDINATOR_TOPICS;
use crate::decide::voters::{self, Candidate, Outlook};
use crate::error::ProposeError;
use crate::image::{BrokerImage, MetadataImage};
use crate::peer::{PROBE_MESSAGE, REGISTERED};
use crate::quorum::{MemberStatus, Quorum, QuorumLeader};
use crate::records::BrokerState;
use crate::transport::{Lane, Peer, Transport, TransportError, probe_until_certain};

/// How long a process may take to answer a probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// The pause between two attempts of a probe. Longer than the first pause of the transport after a failed connect.
const PROBE_PAUSE: Duration = Duration::from_millis(60);
/// The pause before the next attempt to fence a broker.
const FENCE_RETRY: Duration = Duration::from_secs(1);
/// How long brokers have for their first heartbeat after a majority of the voters has returned.
const RETURN_TIME: Duration = Duration::from_secs(2);
/// The maximum number of missing entries with which a learner can become a voter.
const LAG_MAX: u64 = 100;
/// The interval at which the progress of new members is checked.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(1);
/// How long a voter must be fenced before a learner replaces it.
const REPLACE_AFTER: Duration = Duration::from_secs(5 * 60);
/// The interval at which leadership moves back to preferred leaders.
const BALANCE_INTERVAL: Duration = Duration::from_secs(30);
/// The number of replicas that the topics of the coordinators get when the cluster grows.
const COORDINATOR_REPLICAS: usize = 3;

/// Heartbeats, closed connections and unanswered probes. Only meaningful while this node leads.
#[derive(Debug)]
pub(crate) struct BrokerLiveness {
    own_id: i32,
    session_timeout: Duration,
    /// Whether this process has registered its broker.
    is_registered: AtomicBool,
    state: Mutex<Observations>,
    changed: Notify,
    /// Notified when there are new reports.
    reported: Notify,
}

#[derive(Debug, Default)]
struct Observations {
    /// Incarnations whose connections have closed, by node id.
    lost: BTreeMap<i32, Uuid>,
    sessions: BTreeMap<i32, Session>,
    /// When the last heartbeat of each broker arrived, even if it did not extend the session.
    heard_at: BTreeMap<i32, Instant>,
    /// Brokers that had failed, or were only starting, when they were last probed.
    silent: BTreeSet<i32>,
    /// The last report of each node.
    reports: Reports,
}

/// What the leader knows about the session of a broker.
#[derive(Debug, Clone, Copy)]
struct Session {
    /// When it was last extended.
    extended_at: Instant,
    /// The index of the leader's metadata at that time. The broker must reach it before the session is extended again.
    metadata_index: u64,
    /// Whether the broker had not reached that index when it sent its last heartbeat.
    is_outdated: bool,
}

impl BrokerLiveness {
    pub(crate) fn new(own_id: i32, session_timeout: Duration) -> BrokerLiveness {
        BrokerLiveness {
            own_id,
            session_timeout,
            is_registered: AtomicBool::new(false),
            state: Mutex::default(),
            changed: Notify::new(),
            reported: Notify::new(),
        }
    }

    /// Records that this node has registered the broker `node_id`. If that is its own broker, the node says so from now
    /// on when it answers a probe.
    pub(crate) fn registered(&self, node_id: i32) {
        if node_id == self.own_id {
            self.is_registered.store(true, Ordering::Release);
        }
    }

    /// Returns the answer to a probe of this node.
    pub(crate) fn answer_probe(&self) -> Bytes {
        if self.is_registered.load(Ordering::Acquire) { REGISTERED } else { Bytes::new() }
    }

    fn state(&self) -> MutexGuard<'_, Observations> {
        self.state.lock()
    }

    /// Returns whether a closed connection of this node has not been looked into yet.
    pub(crate) fn has_lost(&self, node_id: i32) -> bool {
        self.state().lost.contains_key(&node_id)
    }

    pub(crate) fn add(&self, node_id: i32, incarnation: Uuid) {
        self.state().lost.insert(node_id, incarnation);
        self.changed.notify_one();
    }

    /// Starts the session of a broker that changes its state.
    pub(crate) fn start_session(&self, node_id: i32, now: Instant) {
        let session = Session { extended_at: now, metadata_index: 0, is_outdated: false };
        self.state().sessions.insert(node_id, session);
        self.heard_from(node_id, now);
    }

    /// Records that a broker runs.
    pub(crate) fn heard_from(&self, node_id: i32, now: Instant) {
        self.state().heard_at.insert(node_id, now);
    }

    /// Extends the session of a broker whose metadata has reached `reached`. Returns false if the broker has not
    /// applied what the leader had applied when the session was last extended: it may not know which partitions it
    /// leads.
    pub(crate) fn extend_session(&self, node_id: i32, reached: u64, (now, newest): (Instant, u64)) -> bool {
        let extended = Session { extended_at: now, metadata_index: newest, is_outdated: false };
        let mut state = self.state();
        let session = state.sessions.entry(node_id).or_insert(extended);
        if reached >= session.metadata_index {
            *session = extended;
        } else {
            session.is_outdated = true;
        }
        !session.is_outdated
    }

    /// Finds out which brokers would remain when `leaving` is fenced or restarted: several may have failed at once.
    pub(crate) async fn probe_others(
        &self,
        (env, transport): (&Env, &dyn Transport),
        image: &MetadataImage,
        leaving: i32,
    ) {
        let others = image.brokers.unfenced().filter(|broker| broker.node_id != leaving);
        let probes = others.map(async |broker| match broker.node_id == self.own_id {
            true => (self.own_id, Ok(self.answer_probe() == REGISTERED)),
            false => (broker.node_id, probe(transport, broker).await),
        });
        for (node_id, answer) in futures_util::future::join_all(probes).await {
            let mut state = self.state();
            let was_heard =
                |session: &Session| env.awake_now() - session.extended_at < self.session_timeout / 2;
            let is_silent = match answer {
                Ok(is_registered) => !is_registered,
                Err(TransportError::ConnectionRefused { .. }) => true,
                // The broker may just be slow, so a recent heartbeat counts as proof that it is alive.
                Err(_) => !state.sessions.get(&node_id).is_some_and(was_heard),
            };
            if is_silent {
                state.silent.insert(node_id);
            } else {
                state.silent.remove(&node_id);
            }
        }
    }

    pub(crate) fn set_reports(&self, reports: Reports) {
        self.state().reports = reports;
        self.reported.notify_one();
        self.changed.notify_one();
    }

    /// Returns whether this node lacks working connections with a majority of the voters; see [`demotions::is_cut_off`].
    pub(crate) fn is_cut_off(&self, quorum: &Quorum) -> bool {
        let voters = quorum.members().into_values().filter(|member| member.is_voter);
        let voters = voters.map(|member| member.node_id).collect();
        demotions::is_cut_off(self.own_id, &self.state().reports, &voters)
    }

    /// Returns whether this node can connect to a broker, as far as it knows. The other brokers may have the same
    /// problem, and the broker gets no metadata.
    pub(crate) fn reaches(&self, node_id: i32, quorum: &Quorum) -> bool {
        let is_unreached =
            self.state().reports.get(&self.own_id).is_some_and(|own| own.unreached.contains(&node_id));
        !is_unreached || quorum.members().values().any(|member| member.node_id == node_id && member.answers)
    }

    /// Returns the brokers that had failed when they were last probed.
    pub(crate) fn silent(&self) -> BTreeSet<i32> {
        self.state().silent.clone()
    }

    fn take_lost(&self) -> BTreeMap<i32, Uuid> {
        std::mem::take(&mut self.state().lost)
    }
}

/// Returns whether the process of a broker has registered. A process that was restarted first opens its logs.
pub(crate) async fn probe(transport: &dyn Transport, broker: &BrokerImage) -> Result<bool, TransportError> {
    let peer = Peer { node_id: broker.node_id, endpoints: broker.endpoints.clone() };
    let attempt = || transport.call(&peer, Lane::Command, PROBE_MESSAGE, PROBE_TIMEOUT);
    Ok(probe_until_certain(peer.node_id, PROBE_PAUSE, PROBE_TIMEOUT, attempt).await? == REGISTERED)
}

/// The task that monitors brokers and quorum members while this node leads.
pub(crate) struct ClusterMonitor {
    pub(crate) env: Env,
    pub(crate) quorum: Arc<Quorum>,
    /// The decider's queue; closed once the last controller was dropped.
    pub(crate) commands: mpsc::WeakSender<Submission>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) liveness: Arc<BrokerLiveness>,
    pub(crate) session_timeout: Duration,
    pub(crate) prefers_leaders: bool,
    /// The number of voters that this node was started with.
    pub(crate) voters: usize,
}

/// The monitor's state while this node leads.
struct MonitorState {
    began: Instant,
    /// Since when a majority of the voters has answered without interruption.
    majority_since: Instant,
    balance_at: Instant,
    /// When each fenced voter was fenced.
    fenced_since: BTreeMap<i32, Instant>,
    /// When the demotion of each broker was last confirmed.
    demoted_at: BTreeMap<i32, Instant>,
    /// Since when this node has had a broken link with a node that answers it.
    broken_since: Option<Instant>,
}

impl ClusterMonitor {
    /// Runs until the controller stops.
    pub(crate) async fn run(self, stop: CancellationToken) {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = self.work() => {}
        }
    }

    async fn work(&self) {
        loop {
            let leader = self.quorum.leader();
            if let QuorumLeader::Here { term } = leader
                && self.quorum.image_of_leader(term).await.is_ok()
            {
                tokio::select! {
                    biased;
                    () = self.quorum.leader_changed(&leader) => {}
                    // This is not part of `monitor_cluster`, which waits for commits: an unfit leader may be unable to commit.
                    () = self.hand_over_when_unfit() => {}
                    () = self.monitor_cluster() => {}
                }
            }
            self.quorum.leader_changed(&leader).await;
        }
    }

    /// Runs while this node leads.
    async fn monitor_cluster(&self) {
        let now = self.env.awake_now();
        let mut watch = MonitorState {
            began: now,
            majority_since: now,
            balance_at: now + BALANCE_INTERVAL / 6,
            fenced_since: BTreeMap::new(),
            demoted_at: BTreeMap::new(),
            broken_since: None,
        };
        let mut images = self.quorum.published().subscribe();
        loop {
            let image = images.borrow_and_update().clone();
            self.fence_dead_processes(&image).await;
            if !self.hears_majority() {
                watch.majority_since = self.env.awake_now();
            }
            // A leader that is cut off receives no heartbeats, so it would fence healthy brokers.
            let next_session = match self.liveness.is_cut_off(&self.quorum) {
                true => Some(self.env.awake_now() + FENCE_RETRY),
                false => self.fence_silent_brokers(&image, &watch).await,
            };
            let next_silence = self.demote(&image, &mut watch).await;
            let is_growing = self.adjust_quorum(&image, &mut watch).await;
            let has_others = image.brokers.len() > 1;
            if has_others && self.env.awake_now() >= watch.balance_at {
                self.balance(&image).await;
                watch.balance_at = self.env.awake_now() + BALANCE_INTERVAL;
            }
            let wake_at = [
                next_session,
                next_silence,
                is_growing.then(|| self.env.awake_now() + MEMBERS_INTERVAL),
                has_others.then_some(watch.balance_at),
            ];
            let wait = wake_at.into_iter().flatten().min().map(|at| at - self.env.awake_now());
            tokio::select! {
                biased;
                () = self.liveness.changed.notified() => {}
                changed = images.changed() => if changed.is_err() { return },
                () = sleep_until_some(wait.map(|wait| self.env.now() + wait)) => {}
            }
        }
    }

    /// Returns whether a majority of the voters has answered lately.
    fn hears_majority(&self) -> bool {
        let members = self.quorum.members();
        let voters = || members.values().filter(|member| member.is_voter);
        voters().filter(|member| member.answers).count() > voters().count() / 2
    }

    /// Submits a command to the decider and waits for the reply.
    async fn submit(&self, command: Command) -> Result<Reply, ProposeError> {
        let (answer, answered) = oneshot::channel();
        let request_id = crate::quorum::random_uuid(&self.env);
        let submission = Submission { request_id, command: Arc::new(command), answer };
        let commands = self.commands.upgrade().ok_or(ProposeError::Stopped)?;
        commands.send(submission).await.map_err(|_| ProposeError::Stopped)?;
        answered.await.map_err(|_| ProposeError::Stopped)?.map(|decided| decided.reply)
    }

    async fn fence(&self, node_id: i32, epoch: i64, reason: &str) {
        let image = self.quorum.published().load();
        self.liveness.probe_others((&self.env, &*self.transport), &image, node_id).await;
        let command = Command::SetBrokerState { node_id, epoch, state: BrokerState::Fenced };
        match self.submit(command).await {
            Ok(_) => {
                match image.brokers.get(node_id).map(|broker| broker.state) {
                    Some(BrokerState::Active) => tracing::warn!(node_id, reason, "broker fenced"),
                    _ => tracing::info!(node_id, reason, "broker fenced during its stop"),
                }
                // The broker must apply this change before its heartbeats count again.
                if let Some(session) = self.liveness.state().sessions.get_mut(&node_id) {
                    session.metadata_index = self.quorum.published().load().index;
                }
            }
            Err(error) => log_failure(Err(error)),
        }
    }

    /// Fences brokers whose connections have closed and whose addresses refuse new ones.
    async fn fence_dead_processes(&self, image: &MetadataImage) {
        let mut probes = Vec::new();
        for (node_id, incarnation) in self.liveness.take_lost() {
            let Some(broker) = image.brokers.get(node_id) else { continue };
            if broker.is_fenced() || broker.incarnation != incarnation {
                continue;
            }
            probes.push(async move { (broker, probe(&*self.transport, broker).await) });
        }
        let began = self.env.awake_now();
        for (broker, answer) in futures_util::future::join_all(probes).await {
            let node_id = broker.node_id;
            let was_heard = self
                .liveness
                .state()
                .sessions
                .get(&node_id)
                .is_some_and(|session| session.extended_at >= began);
            match answer {
                Err(TransportError::ConnectionRefused { .. }) => {
                    self.fence(node_id, broker.epoch, "its process has ended").await;
                }
                // Try again, or a probe that comes at a bad moment would delay the failover until the session expires.
                Err(_) if !was_heard => self.liveness.add(node_id, broker.incarnation),
                Ok(_) | Err(_) => {}
            }
        }
    }

    /// Fences brokers whose session has expired; returns when the next session expires.
    async fn fence_silent_brokers(&self, image: &MetadataImage, watch: &MonitorState) -> Option<Instant> {
        let own_id = self.quorum.identity().node_id;
        let mut next: Option<Instant> = None;
        for broker in image.brokers.unfenced().filter(|broker| broker.node_id != own_id) {
            // A new leader has not seen earlier heartbeats, so it restarts every session.
            let session = self.liveness.state().sessions.get(&broker.node_id).copied();
            let last = session.map_or(watch.began, |session| watch.began.max(session.extended_at));
            // Fence only while a majority answers. Otherwise the change would wait in the log, and take effect just when
            // the broker has returned.
            let mut expires_at = (last + self.session_timeout).max(watch.majority_since + RETURN_TIME);
            if expires_at <= self.env.awake_now() {
                let reason = match session.is_some_and(|session| session.is_outdated) {
                    true => "it does not apply new metadata",
                    false => "its session has expired",
                };
                self.fence(broker.node_id, broker.epoch, reason).await;
                expires_at = self.env.awake_now() + FENCE_RETRY;
            }
            next = Some(next.map_or(expires_at, |next| next.min(expires_at)));
        }
        next
    }

    /// Adjusts the quorum to the registered nodes, one change at a time. Returns true while more changes are needed.
    async fn adjust_quorum(&self, image: &MetadataImage, watch: &mut MonitorState) -> bool {
        if let Some(voters) = self.quorum.unfinished_change() {
            tracing::info!(?voters, "completing a change of the voters of the metadata quorum");
            log_failure(self.quorum.set_voters(voters).await);
            return true;
        }
        let members = self.quorum.members();
        let (current, newest) = current_members(image);
        for raft_id in current.union(&newest) {
            if !members.contains_key(raft_id)
                && let Some(owner) = image.raft_ids.get(raft_id)
            {
                tracing::info!(node_id = owner.node_id, raft_id, "adding node to the metadata quorum");
                log_failure(self.quorum.add_learner(*raft_id, owner).await);
                return true;
            }
        }
        let now = self.env.awake_now();
        let is_fenced = |id: &i32| !image.brokers.is_unfenced(*id);
        watch.fenced_since.retain(|id, _| is_fenced(id));
        for member in members.values().filter(|member| is_fenced(&member.node_id)) {
            watch.fenced_since.entry(member.node_id).or_insert(now);
        }
        let is_lost =
            |id: i32| watch.fenced_since.get(&id).is_some_and(|since| now - *since >= REPLACE_AFTER);
        let own_id = self.quorum.identity().raft_id;
        let candidates = candidates(image, &members, &current, own_id, is_lost);
        let count = members.values().filter(|member| member.is_voter).count();
        if let Some(target) = voters::choose(&candidates, voters::configured(image, self.voters, count)) {
            let nodes: Vec<i32> = target.iter().filter_map(|id| Some(members.get(id)?.node_id)).collect();
            tracing::info!(?nodes, "changing the voters of the metadata quorum");
            log_failure(self.quorum.set_voters(target).await);
            return true;
        }
        // A leader that is no longer a voter hands over. If it was removed from the cluster, it steps down below
        // instead, because its successor would never contact it.
        if current.contains(&own_id) && members.get(&own_id).is_some_and(|own| !own.is_voter) {
            self.quorum.hand_over_leadership().await;
            return true;
        }
        let obsolete = members
            .iter()
            .find(|(id, member)| !member.is_voter && !current.contains(id) && !newest.contains(id));
        if let Some((raft_id, _)) = obsolete {
            log_failure(self.quorum.remove_learner(*raft_id).await);
            return true;
        }
        // Ask to be called again while a member is behind, because no new image announces that it has caught up.
        let is_behind = |member: &MemberStatus| image.brokers.is_active(member.node_id) && !has_log(member);
        members.values().any(is_behind)
    }

    /// Moves leadership back to preferred leaders, and adds replicas to internal topics when the cluster has grown.
    async fn balance(&self, image: &MetadataImage) {
        let active = image.undrained_brokers().filter(|broker| broker.state == BrokerState::Active).count();
        let factor = active.min(COORDINATOR_REPLICAS);
        let has_fewer = |name: &&str| {
            let partition = image.topics.partition(name, 0);
            partition.is_some_and(|partition| partition.target().len() < factor)
        };
        let target = ReplicaTarget::Factor(factor as i16);
        let request = |name: &str| Reassignment { topic: name.to_owned(), target: target.clone() };
        let more: Vec<Reassignment> = COORDINATOR_TOPICS.into_iter().filter(has_fewer).map(request).collect();
        if !more.is_empty() {
            log_failure(self.submit(Command::Reassign(more)).await.map(drop));
        }
        if !self.prefers_leaders {
            return log_failure(self.submit(Command::ElectMissingLeaders).await.map(drop));
        }
        match self.submit(Command::PreferLeaders).await {
            Ok(Reply::Preferred(count)) if count > 0 => {
                tracing::info!(partitions = count, "elected preferred leaders");
            }
            outcome => log_failure(outcome.map(drop)),
        }
    }
}

/// Returns the raft ids of the directories with which the cluster's nodes have registered, and those of their newest
/// directories. They differ while a machine is replaced: the new one receives the log, but cannot vote yet.
fn current_members(image: &MetadataImage) -> (BTreeSet<u64>, BTreeSet<u64>) {
    let mut newest = BTreeMap::new();
    // Members from before a recovery of the quorum must join again.
    let first = Generation::current(image).first_raft_id();
    for (raft_id, owner) in image.raft_ids.range(first..).filter(|(_, owner)| !owner.retired) {
        newest.insert(owner.node_id, *raft_id);
    }
    let registered = |(node_id, newest): (&i32, &u64)| match image.brokers.get(*node_id) {
        Some(broker) if broker.raft_id >= first => broker.raft_id,
        _ => *newest,
    };
    (newest.iter().map(registered).collect(), newest.into_values().collect())
}

/// Returns whether a member answers and has nearly all of the log.
fn has_log(member: &MemberStatus) -> bool {
    member.answers && member.lag.is_some_and(|lag| lag <= LAG_MAX)
}

/// Describes the members for the choice of the voters. `own_id` is the quorum's leader.
fn candidates<'a>(
    image: &'a MetadataImage,
    members: &BTreeMap<u64, MemberStatus>,
    current: &BTreeSet<u64>,
    own_id: u64,
    is_lost: impl Fn(i32) -> bool,
) -> Vec<Candidate<'a>> {
    let candidate = |(raft_id, member): (&u64, &MemberStatus)| {
        let is_active = image.brokers.is_active(member.node_id);
        let is_leader = *raft_id == own_id;
        let outlook = match image.is_drained(member.node_id) {
            _ if !current.contains(raft_id) => Outlook::Removed,
            _ if is_lost(member.node_id) => Outlook::Lost,
            true if is_active => Outlook::Drained,
            true => Outlook::Lost,
            false => Outlook::Stays,
        };
        Candidate {
            raft_id: *raft_id,
            rack: image.brokers.get(member.node_id).and_then(|broker| broker.rack.as_deref()),
            outlook,
            is_voter: member.is_voter,
            is_leader,
            // Only active brokers count as running, because a fenced one may be about to stop.
            is_up: is_leader || (is_active && has_log(member)),
        }
    };
    members.iter().map(candidate).collect()
}

/// Logs a failed change. It is only a debug message, because every change is retried.
fn log_failure(outcome: Result<(), ProposeError>) {
    if let Err(error) = outcome {
        tracing::debug!(%error, "the cluster could not be changed yet");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decide::testing::{broker, cluster, replay, uuid};
    use crate::image::RaftIdOwner;
    use crate::records::MetadataRecord;

    #[test]
    fn a_new_directory_replaces_the_old_one_when_it_has_registered() {
        let mut image = cluster(3, &[]);
        for (raft_id, node_id) in [(1, 1), (2, 2), (3, 3), (4, 3)] {
            let directory = uuid(raft_id as u8);
            image.replay_member(
                raft_id,
                RaftIdOwner { node_id, directory, endpoints: vec![], retired: false },
            );
        }
        assert_eq!(current_members(&image), (BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 4])));
        replay(&mut image, &[MetadataRecord::Broker(broker(3, 4))]);
        assert_eq!(current_members(&image).0, BTreeSet::from([1, 2, 4]));
    }
}
