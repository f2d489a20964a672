//! The public API of the crate: operations on the metadata, on any node.
//!
//! ```text
//!   operation ──▶ Command ──▶ this node leads?  ──▶ decider ──▶ quorum ──▶ image ──▶ answer
//!                                 └─ no ──▶ Transport ──▶ the leader's decider ──▶ wait for the image here ──▶ answer
//! ```

mod mirrors;
mod recovery;
mod restore;
mod submit;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_access::{AccessRequest, Acl};
use headwater_env::{Disk, Env, TaskHandle};
use headwater_macros::boxed;
use headwater_record::Uuid;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::cluster_monitor::{BrokerLiveness, ClusterMonitor};
use crate::command::{self, Command, Reply, Submission};
use crate::decide::brokers::BrokerRegistration;
use crate::decide::configs::{AcceptAnyConfig, ConfigChange, ConfigPolicy};
use crate::decide::demotions::NodeReport;
use crate::decide::election::Election;
use crate::decide::isr::{AlterPartition, LostReplica};
use crate::decide::members::{JoiningNode, Membership};
use crate::decide::reassign::Reassignment;
use crate::decide::recovery::Generation;
use crate::decide::topics::{NewPartitions, NewTopic, TopicRef, TopicSummary};
use crate::decide::{access, features};
use crate::decider::{Decider, OnDecision};
use crate::draft::IdSource;
use crate::error::{
    AccessError, BrokerError, ConfigError, ElectionError, FeatureError, JoinError, OpenError, PartitionError,
    ProducerIdError, ProposeError, TopicError,
};
use crate::image::MetadataImage;
use crate::peer::{self, Message, PeerError, QuorumView, Session, SessionReply};
use crate::quorum::{Quorum, QuorumLeader, QuorumOptions, Status};
use crate::records::{BrokerState, RecordError};
use crate::transport::{Lane, NoTransport, Transport};

/// The metadata folder in a data directory. It cannot conflict with a topic partition, whose folder name ends with `-`
/// and a number.
pub const METADATA_DIRECTORY: &str = "__cluster_metadata";

/// Capacity of the decider's queue; further callers wait until there is space.
const QUEUED_COMMANDS_MAX: usize = 1024;
/// How long a node may take to execute a command that was forwarded to it.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(5);

/// Options for opening a controller.
#[derive(Clone)]
pub struct ControllerOptions {
    /// The configured node id. A metadata directory always belongs to the same node.
    pub node_id: i32,
    /// The cluster's id; `None` takes the one on disk, or a random one for a new cluster.
    pub cluster_id: Option<Uuid>,
    /// Validates configurations. [`AcceptAnyConfig`] by default.
    pub config_policy: Arc<dyn ConfigPolicy>,
    /// Bytes of log after which a snapshot is taken and the log before it is deleted. 8 MiB by default.
    pub snapshot_bytes: u64,
    /// Log entries after which a snapshot is taken and the log before it is deleted. 10 000 by default.
    pub snapshot_entries: u64,
    /// The connection to other controllers. [`NoTransport`] by default.
    pub transport: Arc<dyn Transport>,
    /// How long after its last heartbeat a broker is fenced. 9 seconds by default, as in Kafka.
    pub session_timeout: Duration,
    /// Whether leadership moves back to preferred leaders while this node leads the quorum. True by default.
    pub prefers_leaders: bool,
    /// The number of voters, 3 or 5, unless [`VOTERS_SETTING`](crate::VOTERS_SETTING) is set for the whole cluster.
    pub voters: usize,
    /// Whether this node only takes part in elections as far as [`Controller::guard_vote`] allows, until its broker
    /// has registered. False by default.
    pub guards_vote: bool,
    /// Tries to free disk space when the metadata log cannot grow. Does nothing by default.
    pub make_room: Arc<dyn Fn() + Send + Sync>,
    /// Is called for each change that this node has committed as the leader. Does nothing by default.
    pub on_decision: OnDecision,
}

impl ControllerOptions {
    /// Returns the defaults for node `node_id`.
    pub fn new(node_id: i32) -> ControllerOptions {
        ControllerOptions {
            node_id,
            cluster_id: None,
            config_policy: Arc::new(AcceptAnyConfig),
            snapshot_bytes: 8 << 20,
            snapshot_entries: 10_000,
            transport: Arc::new(NoTransport),
            session_timeout: Duration::from_secs(9),
            prefers_leaders: true,
            voters: crate::decide::voters::VOTERS,
            guards_vote: false,
            make_room: Arc::new(|| ()),
            on_decision: Arc::new(|_, _| ()),
        }
    }
}

/// A member of the quorum, for cluster status reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberView {
    /// Its raft id.
    pub raft_id: u64,
    /// Its node id.
    pub node_id: i32,
    /// Whether it votes; otherwise it only receives the log.
    pub is_voter: bool,
    /// Number of entries that it does not have yet; only known to the leader.
    pub lag: Option<u64>,
}

/// The cluster's metadata. Clones share the same controller.
///
/// Every operation works on every node. It returns after its records are committed *and* replayed here, so
/// [`Controller::image`] contains the result by then. If the last clone is dropped without [`Controller::shutdown`],
/// acknowledged changes are still safe, but tasks and locks end a little later.
#[derive(Clone)]
pub struct Controller {
    inner: Arc<Inner>,
}

struct Inner {
    env: Env,
    commands: mpsc::Sender<Submission>,
    quorum: Arc<Quorum>,
    transport: Arc<dyn Transport>,
    liveness: Arc<BrokerLiveness>,
    stop: CancellationToken,
    tasks: tokio::sync::Mutex<Vec<TaskHandle<()>>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// The owner of a metadata directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner {
    /// The cluster.
    pub cluster_id: Uuid,
    /// The node.
    pub node_id: i32,
}

impl Owner {
    /// Returns the owner of `directory`; `None` if it belongs to no cluster yet. Blocking.
    ///
    /// # Errors
    /// [`OpenError`] as from [`Controller::open`].
    pub fn of(disk: &Disk, directory: &Path) -> Result<Option<Owner>, OpenError> {
        crate::quorum::finish_replacement(disk, directory)?;
        let identity = crate::quorum::read_identity(disk, directory)?;
        Ok(identity.map(|identity| Owner { cluster_id: identity.cluster_id, node_id: identity.node_id }))
    }

    /// Creates the metadata `directory` of a node that has joined a cluster, with the id that it joined with. Once this
    /// returns, the node belongs to the cluster even if the power fails. Blocking.
    ///
    /// # Errors
    /// [`OpenError`] as from [`Controller::open`], also if the directory belongs to a cluster already.
    pub fn join(
        env: &Env,
        directory: &Path,
        directory_id: Uuid,
        membership: Membership,
    ) -> Result<(), OpenError> {
        crate::quorum::create_joined(env, directory, directory_id, membership)
    }
}

impl Controller {
    /// Opens the metadata in `directory`; an empty directory creates a new cluster. When this returns, a single node
    /// leads and has replayed everything; a member of a larger quorum has replayed the entries that it knows to be
    /// committed, and finds the leader in the background.
    ///
    /// # Errors
    /// See [`OpenError`]; a directory that cannot be opened is not changed.
    #[boxed]
    pub async fn open(
        env: Env,
        directory: PathBuf,
        options: ControllerOptions,
    ) -> Result<Controller, OpenError> {
        let quorum_options = QuorumOptions {
            node_id: options.node_id,
            cluster_id: options.cluster_id,
            snapshot_bytes: options.snapshot_bytes,
            snapshot_entries: options.snapshot_entries,
            transport: options.transport.clone(),
            guards_vote: options.guards_vote,
            make_room: options.make_room.clone(),
        };
        let quorum = Arc::new(Quorum::open(env.clone(), directory, quorum_options).await?);
        let (commands, queue) = mpsc::channel(QUEUED_COMMANDS_MAX);
        let stop = CancellationToken::new();
        let new_id: IdSource = {
            let env = env.clone();
            Arc::new(move || crate::quorum::random_uuid(&env))
        };
        let liveness = Arc::new(BrokerLiveness::new(quorum.identity().node_id, options.session_timeout));
        let decider = Decider {
            quorum: quorum.clone(),
            policy: options.config_policy.clone(),
            new_id,
            liveness: liveness.clone(),
            on_decision: options.on_decision,
        };
        let monitor = ClusterMonitor {
            env: env.clone(),
            quorum: quorum.clone(),
            commands: commands.downgrade(),
            transport: options.transport.clone(),
            liveness: liveness.clone(),
            session_timeout: options.session_timeout,
            prefers_leaders: options.prefers_leaders,
            voters: options.voters,
        };
        let tasks = vec![
            env.spawn("metadata-decider", decider.run(queue, stop.clone())),
            env.spawn("metadata-monitor", monitor.run(stop.clone())),
        ];
        let transport = options.transport;
        let inner = Inner { env, commands, quorum, transport, liveness, stop, tasks: tasks.into() };
        Ok(Controller { inner: Arc::new(inner) })
    }

    /// Returns the current metadata without waiting.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.inner.quorum.published().load()
    }

    /// Returns a channel with every new image; intermediate ones may be skipped.
    pub fn watch(&self) -> watch::Receiver<Arc<MetadataImage>> {
        self.inner.quorum.published().subscribe()
    }

    /// Returns the state of the quorum.
    pub fn status(&self) -> Status {
        self.inner.quorum.status()
    }

    /// Returns the members of the quorum, by raft id.
    pub fn members(&self) -> Vec<MemberView> {
        let members = self.inner.quorum.members().into_iter();
        let view = |(raft_id, member): (u64, crate::quorum::MemberStatus)| MemberView {
            raft_id,
            node_id: member.node_id,
            is_voter: member.is_voter,
            lag: member.lag,
        };
        members.map(view).collect()
    }

    /// Returns whether a node votes, as far as this one knows.
    pub fn is_voter(&self, node_id: i32) -> bool {
        self.inner.quorum.members().values().any(|member| member.is_voter && member.node_id == node_id)
    }

    /// Returns the state of the quorum, which only its leader knows.
    ///
    /// # Errors
    /// [`ProposeError::NoQuorum`] if no leader with a majority has answered.
    #[boxed]
    pub async fn describe_quorum(&self) -> Result<QuorumView, ProposeError> {
        let view: Option<QuorumView> = match self.inner.quorum.leader() {
            QuorumLeader::Here { .. } => self.confirmed_view().await,
            QuorumLeader::Unknown => None,
            QuorumLeader::At(peer) => {
                let message = peer::DESCRIBE_MESSAGE;
                let called = self.inner.transport.call(&peer, Lane::Command, message, FORWARD_TIMEOUT);
                let answer = called.await.map_err(|_| ProposeError::NoQuorum)?;
                command::decode(&answer).ok_or(ProposeError::UnknownCommand)?
            }
        };
        view.ok_or(ProposeError::NoQuorum)
    }

    /// Returns the state of the quorum if this node leads it. A leader that has lost its majority does not step down.
    async fn confirmed_view(&self) -> Option<QuorumView> {
        if self.inner.quorum.has_majority().await { self.inner.quorum.view() } else { None }
    }

    /// Returns the raft id of this node's metadata directory.
    pub fn raft_id(&self) -> u64 {
        self.inner.quorum.identity().raft_id
    }

    /// Returns the node id of the quorum's leader, if known.
    pub fn leader(&self) -> Option<i32> {
        match self.inner.quorum.leader() {
            QuorumLeader::Here { .. } => Some(self.inner.quorum.identity().node_id),
            QuorumLeader::At(peer) => Some(peer.node_id),
            QuorumLeader::Unknown => None,
        }
    }

    /// Returns the error that stopped this node from applying metadata, if any: the log contains records of a newer
    /// version, or the image differs from the leader's.
    pub fn defect(&self) -> Option<String> {
        let defect = self.inner.quorum.published().defect().map(|defect| defect.to_string());
        defect.or_else(|| self.inner.quorum.failure())
    }

    /// If this node leads the metadata quorum, lets another voter take over without an election. Call this before a
    /// stop, while the nodes can still reach each other.
    #[boxed]
    pub async fn hand_over_leadership(&self) {
        self.inner.quorum.hand_over_leadership().await;
    }

    /// Stops the controller. Waiting operations return [`ProposeError::Stopped`]. Can be called more than once.
    #[boxed]
    pub async fn shutdown(&self) {
        self.inner.stop.cancel();
        let mut tasks = self.inner.tasks.lock().await;
        if !tasks.is_empty() {
            for task in tasks.drain(..) {
                // A task that panicked has nothing left to stop.
                let _ = task.await;
            }
            self.inner.quorum.shutdown().await;
        }
    }

    /// Handles a message that another controller has sent through its [`Transport`], and returns the response.
    ///
    /// # Errors
    /// [`PeerError`]: the sender gets no response.
    #[boxed]
    pub async fn handle(&self, message: Bytes) -> Result<Bytes, PeerError> {
        let answer = match peer::decode(&message)? {
            Message::Quorum(message) => return self.inner.quorum.receive(message).await,
            Message::Command(forwarded) => command::encode(&self.execute_forwarded(forwarded).await),
            Message::Session(session) => command::encode(&self.heard_from(session).await),
            Message::History(node_id) => command::encode(&self.inner.quorum.history(node_id)),
            Message::Describe => command::encode(&self.confirmed_view().await),
            Message::Probe => return Ok(self.inner.liveness.answer_probe()),
        };
        answer.map(Bytes::from).map_err(|error| PeerError::Stopped(error.to_string()))
    }

    /// Reports that the last connection from an incarnation of a broker has closed. If its process is dead, the leader
    /// fences it at once instead of waiting for its session to expire.
    pub fn connection_lost(&self, node_id: i32, incarnation: Uuid) {
        // One lost incarnation is stored per node. Do not replace it with one that never registered, or the death of
        // the registered process would go unnoticed.
        let is_registered =
            self.image().brokers.get(node_id).is_some_and(|known| known.incarnation == incarnation);
        if is_registered || !self.inner.liveness.has_lost(node_id) {
            self.inner.liveness.add(node_id, incarnation);
        }
    }

    /// Passes on what the nodes that answer this one report, and its own report, by node id. Call it every second or
    /// so: while this node leads, it demotes brokers by these reports.
    pub fn set_reports(&self, reports: BTreeMap<i32, NodeReport>) {
        self.inner.liveness.set_reports(reports);
    }

    /// Sends a broker's heartbeat to the leader. Must be called several times per session timeout, unless this node
    /// leads.
    ///
    /// # Errors
    /// [`BrokerError::StaleEpoch`] or [`BrokerError::NotRegistered`] once another incarnation has registered or the
    /// broker was removed; [`BrokerError::Propose`] when no leader with a majority has answered, or when this node
    /// does not receive new metadata.
    #[boxed]
    pub async fn keep_session(&self, node_id: i32, epoch: i64, timeout: Duration) -> Result<(), BrokerError> {
        let session = Session { node_id, epoch, metadata_index: self.image().index };
        let reply = match self.inner.quorum.leader() {
            QuorumLeader::Here { .. } => self.heard_from(session).await,
            QuorumLeader::Unknown => return Err(ProposeError::NoQuorum.into()),
            QuorumLeader::At(peer) => {
                let called = self.inner.transport.call(&peer, Lane::Heartbeat, session.encode()?, timeout);
                let answer = called.await.map_err(|_| ProposeError::NoQuorum)?;
                command::decode(&answer).ok_or(ProposeError::UnknownCommand)?
            }
        };
        match reply {
            SessionReply::Alive => Ok(()),
            // A broker that receives no metadata is cut off, even if its heartbeats arrive.
            SessionReply::NotLeader | SessionReply::Outdated => Err(ProposeError::NoQuorum.into()),
            SessionReply::Replaced => match self.image().brokers.get(node_id) {
                Some(broker) => Err(BrokerError::StaleEpoch { node_id, current: broker.epoch, given: epoch }),
                None => Err(BrokerError::NotRegistered(node_id)),
            },
        }
    }

    async fn heard_from(&self, session: Session) -> SessionReply {
        if !matches!(self.inner.quorum.leader(), QuorumLeader::Here { .. }) {
            return SessionReply::NotLeader;
        }
        let image = self.image();
        let Inner { quorum, liveness, .. } = &*self.inner;
        let own_id = quorum.identity().node_id;
        let now = self.inner.env.awake_now();
        if image.brokers.get(session.node_id).is_some() {
            liveness.heard_from(session.node_id, now);
        }
        let reply = match image.brokers.get(session.node_id) {
            // The node has not noticed yet that its quorum was recovered.
            Some(broker) if Generation::of(broker.raft_id) != Generation::current(&image) => {
                SessionReply::NotLeader
            }
            // Only a higher epoch proves a replacement. A lower one means that this image lacks the registration.
            Some(broker) if broker.epoch > session.epoch => SessionReply::Replaced,
            // Do not stop a removed node yet: it must run until another node has taken over its vote.
            None if self.is_voter(session.node_id) => SessionReply::NotLeader,
            None if image.index >= session.epoch.cast_unsigned() => SessionReply::Replaced,
            // A leader that is cut off has fenced its own broker, which must stay fenced until another node leads.
            _ if session.node_id == own_id && liveness.is_cut_off(quorum) => SessionReply::NotLeader,
            _ if !liveness.reaches(session.node_id, quorum) => SessionReply::Outdated,
            _ => {
                // Extend the session even without a majority. Otherwise all sessions would have expired by the time the
                // majority is back.
                let leader = (now, image.index);
                match self.inner.liveness.extend_session(session.node_id, session.metadata_index, leader) {
                    true => SessionReply::Alive,
                    false => SessionReply::Outdated,
                }
            }
        };
        if self.inner.quorum.has_majority().await { reply } else { SessionReply::NotLeader }
    }

    /// Registers a node that joins the cluster.
    #[boxed]
    pub async fn join(&self, joining_node: JoiningNode) -> Result<Membership, JoinError> {
        match self.submit(Command::Join(joining_node)).await? {
            Reply::Joined(joined) => joined,
            other => Err(unexpected(&other).into()),
        }
    }

    /// Registers a broker, fenced, and returns its epoch. Partitions that it led in an earlier incarnation get other
    /// leaders. Any node can register another one, whose address may have changed. From then on this node uses the new
    /// address, even if the quorum has no leader yet.
    #[boxed]
    pub async fn register_broker(&self, request: BrokerRegistration) -> Result<i64, BrokerError> {
        let image = self.image();
        if image.brokers.get(request.node_id).is_some_and(|known| known.raft_id > request.raft_id) {
            return Err(BrokerError::Replaced(request.node_id));
        }
        self.inner.quorum.published().remember_request(request.node_id, &request.listeners);
        let node_id = request.node_id;
        let incarnation = request.incarnation;
        self.broker(Command::RegisterBroker(request)).await?;
        match self.image().brokers.get(node_id) {
            Some(broker) if broker.incarnation == incarnation => {
                self.inner.liveness.registered(node_id);
                if node_id == self.inner.quorum.identity().node_id {
                    self.inner.quorum.release_vote();
                }
                Ok(broker.epoch)
            }
            // The image was already past the index of the new registration, but has an older one. So the leader's log is
            // behind this node's.
            Some(broker) if broker.epoch <= image.index.cast_signed() => {
                Err(BrokerError::CannotFollow(RecordError::LeaderIsBehind(image.index).to_string()))
            }
            Some(broker) => Err(BrokerError::StaleEpoch { node_id, current: broker.epoch, given: -1 }),
            None => Err(BrokerError::NotRegistered(node_id)),
        }
    }

    /// Fences or unfences a broker, or starts its controlled shutdown. A fenced broker leads no partitions.
    #[boxed]
    pub async fn set_broker_state(
        &self,
        node_id: i32,
        epoch: i64,
        state: BrokerState,
    ) -> Result<(), BrokerError> {
        self.broker(Command::SetBrokerState { node_id, epoch, state }).await
    }

    /// Removes a broker from the cluster; its replicas stay assigned to it.
    #[boxed]
    pub async fn unregister_broker(&self, node_id: i32) -> Result<(), BrokerError> {
        self.broker(Command::UnregisterBroker { node_id }).await
    }

    async fn broker(&self, command: Command) -> Result<(), BrokerError> {
        match self.submit(command).await? {
            Reply::Broker(outcome) => outcome,
            other => Err(unexpected(&other).into()),
        }
    }

    /// Creates topics. Each topic succeeds or fails on its own; all of them are one raft entry. With `validate_only`
    /// the answers are the same, but nothing is created.
    #[boxed]
    pub async fn create_topics(
        &self,
        topics: Vec<NewTopic>,
        validate_only: bool,
    ) -> Vec<Result<TopicSummary, TopicError>> {
        self.topics(topics.len(), Command::CreateTopics { topics, validate_only }).await
    }

    /// Deletes topics and their configurations, and returns what was deleted.
    #[boxed]
    pub async fn delete_topics(&self, topics: Vec<TopicRef>) -> Vec<Result<TopicSummary, TopicError>> {
        self.topics(topics.len(), Command::DeleteTopics(topics)).await
    }

    /// Adds partitions to topics, and returns the updated topics.
    #[boxed]
    pub async fn create_partitions(
        &self,
        requests: Vec<NewPartitions>,
        validate_only: bool,
    ) -> Vec<Result<TopicSummary, TopicError>> {
        self.topics(requests.len(), Command::CreatePartitions { requests, validate_only }).await
    }

    /// Changes the replicas of partitions, and returns the updated topics. New replicas copy the log first; then those
    /// that are no longer needed are removed.
    #[boxed]
    pub async fn reassign(&self, requests: Vec<Reassignment>) -> Vec<Result<TopicSummary, TopicError>> {
        self.topics(requests.len(), Command::Reassign(requests)).await
    }

    async fn topics(&self, count: usize, command: Command) -> Vec<Result<TopicSummary, TopicError>> {
        match self.submit(command).await {
            Ok(Reply::Topics(outcomes)) if outcomes.len() == count => outcomes,
            Ok(other) => all_failed(count, &unexpected(&other)),
            Err(error) => all_failed(count, &error),
        }
    }

    /// Changes configurations incrementally, each resource independently of the others.
    #[boxed]
    pub async fn alter_configs(
        &self,
        changes: Vec<ConfigChange>,
        validate_only: bool,
    ) -> Vec<Result<(), ConfigError>> {
        let count = changes.len();
        match self.submit(Command::AlterConfigs { changes, validate_only }).await {
            Ok(Reply::Configs(outcomes)) if outcomes.len() == count => outcomes,
            Ok(other) => all_failed(count, &unexpected(&other)),
            Err(error) => all_failed(count, &error),
        }
    }

    /// Assigns a block of producer ids to a broker. No id is ever assigned twice.
    #[boxed]
    pub async fn allocate_producer_ids(
        &self,
        node_id: i32,
        broker_epoch: i64,
    ) -> Result<Range<i64>, ProducerIdError> {
        match self.submit(Command::AllocateProducerIds { node_id, broker_epoch }).await? {
            Reply::ProducerIds(outcome) => outcome,
            other => Err(unexpected(&other).into()),
        }
    }

    /// Waits until the image is as new as that of the node that leads the quorum, as far as this one knows.
    #[boxed]
    pub async fn catch_up(&self) -> Result<(), ProposeError> {
        // A command without effect writes nothing.
        self.submit(Command::AlterPartitions(Vec::new())).await.map(drop)
    }

    /// Changes the ISR of partitions. The image contains the result when this returns.
    #[boxed]
    pub async fn alter_partitions(&self, requests: Vec<AlterPartition>) -> Vec<Result<(), PartitionError>> {
        self.partitions(requests.len(), Command::AlterPartitions(requests)).await
    }

    /// Reports replicas of a broker whose logs are gone or damaged. They leave the ISR and are not elected.
    #[boxed]
    pub async fn report_lost(
        &self,
        node_id: i32,
        broker_epoch: i64,
        replicas: Vec<LostReplica>,
    ) -> Vec<Result<(), PartitionError>> {
        self.partitions(replicas.len(), Command::ReportLost { node_id, broker_epoch, replicas }).await
    }

    async fn partitions(&self, count: usize, command: Command) -> Vec<Result<(), PartitionError>> {
        match self.submit(command).await {
            Ok(Reply::Partitions(outcomes)) if outcomes.len() == count => outcomes,
            Ok(other) => all_failed(count, &unexpected(&other)),
            Err(error) => all_failed(count, &error),
        }
    }

    /// Moves leadership back to preferred leaders, for a few hundred partitions at a time; returns how many have
    /// changed.
    #[boxed]
    pub async fn prefer_leaders(&self) -> Result<usize, ProposeError> {
        match self.submit(Command::PreferLeaders).await? {
            Reply::Preferred(count) => Ok(count),
            other => Err(unexpected(&other)),
        }
    }

    /// Elects leaders of partitions, given by topic and index. Each election succeeds or fails on its own.
    #[boxed]
    pub async fn elect_leaders(
        &self,
        election: Election,
        partitions: Vec<(String, i32)>,
    ) -> Vec<Result<(), ElectionError>> {
        let count = partitions.len();
        match self.submit(Command::ElectLeaders { election, partitions }).await {
            Ok(Reply::Elections(outcomes)) if outcomes.len() == count => outcomes,
            Ok(other) => all_failed(count, &unexpected(&other)),
            Err(error) => all_failed(count, &error),
        }
    }

    /// Changes users, ACLs and quotas. Each request succeeds or fails on its own, and returns the ACLs that it removes.
    #[boxed]
    pub async fn alter_access(
        &self,
        requests: Vec<AccessRequest>,
        validate_only: bool,
    ) -> Vec<Result<Vec<Acl>, AccessError>> {
        let count = requests.len();
        if count == 0 || count > access::CHANGES_MAX {
            return vec![Err(access::too_many(count)); count];
        }
        match self.submit(Command::AlterAccess { requests, validate_only }).await {
            Ok(Reply::Access(outcomes)) if outcomes.len() == count => outcomes,
            Ok(other) => all_failed(count, &unexpected(&other)),
            Err(error) => all_failed(count, &error),
        }
    }

    /// Checks whether [`update_feature`](Self::update_feature) would succeed, as far as this node knows.
    pub fn check_feature(&self, name: &str, level: i16) -> Result<(), FeatureError> {
        features::update(&self.image(), name, level).map(drop)
    }

    /// Raises the level of a feature, once every registered node supports it.
    #[boxed]
    pub async fn update_feature(&self, name: String, level: i16) -> Result<(), FeatureError> {
        match self.submit(Command::UpdateFeature { name, level }).await? {
            Reply::Feature(outcome) => outcome,
            other => Err(unexpected(&other).into()),
        }
    }
}

fn unexpected(reply: &Reply) -> ProposeError {
    ProposeError::Defect(format!("a command got the reply of another: {reply:?}"))
}

fn all_failed<T, X: From<ProposeError>>(count: usize, error: &ProposeError) -> Vec<Result<T, X>> {
    (0..count).map(|_| Err(error.clone().into())).collect()
}
