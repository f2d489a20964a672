//! The metadata quorum. The only module that depends on openraft.
//!
//! ```text
//!   propose ──▶ openraft ──▶ LogStore ──▶ Wal ──▶ frames on disk, synced by the flusher
//!                  │  ▲
//!                  │  └─ Network ◀──▶ other members, through the crate's `Transport`
//!                  └─ committed ──▶ StateMachine ──▶ image ──▶ Published (what the rest of the program sees)
//!                                        └─ snapshot file, when the log has grown; then the old log is deleted
//! ```
//!
//! A single voter needs no clock: it elects itself when it starts, and nothing can take its leadership away. So
//! openraft's tick, which drives elections and heartbeats, is off until the membership has a second node.
//!
//! Only this module triggers snapshots and purges. openraft's own policy is off, because the two cannot be combined.
//!
//! | task | started by | ends | waits for |
//! |---|---|---|---|
//! | `metadata-decider` | `Controller::open` | shutdown, or the last controller dropped | a bounded queue of commands |
//! | `metadata-monitor` | `Controller::open` | shutdown, or the last controller dropped | leadership, sessions, images |
//! | `metadata-flusher` | `Quorum::open` | shutdown, or the quorum dropped | `Wal::write` |
//! | `metadata-snapshots` | `Quorum::open` | shutdown, or the quorum dropped | a commit that found the log long |
//! | `metadata-raft`: openraft's core, state machine, tick, one per member | openraft | `Raft::shutdown`, or the last `Raft` dropped | openraft's channels |

mod frame;
mod identity;
mod log_store;
mod members;
mod message;
mod network;
mod receive;
mod recovery;
mod runtime;
mod scan;
mod snapshot;
mod state_machine;
#[cfg(test)]
mod tests;
mod timeouts;
mod types;
mod vote_guard;
mod wal;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use headwater_env::sync::Mutex;
use headwater_env::{Env, LockError, crashsafe, is_full};
use headwater_record::Uuid;
use identity::Origin;
pub(crate) use identity::{Identity, random_uuid, read as read_identity};
use log_store::LogStore;
pub(crate) use members::MemberStatus;
use network::Network;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal, RaftError};
use openraft::{Config, Raft, ReadPolicy, ServerState, SnapshotPolicy};
use receive::IncomingSnapshot;
pub use recovery::{Standing, Survivor, metadata_before_recovery};
pub(crate) use recovery::{create_rejoined, finish_replacement};
use snapshot::SnapshotStore;
#[cfg(fuzzing)]
pub(crate) use snapshot::decode_twice;
pub(crate) use state_machine::Published;
use state_machine::StateMachine;
use timeouts::{ELECTION_MAX_MS, ELECTION_MIN_MS, HEARTBEAT_MS};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use types::{Applied, LeaderId, Proposal, TypeConfig, Voter};
use vote_guard::VoteGuard;
use wal::Wal;

use crate::decide::members::Membership;
use crate::error::{OpenError, ProposeError};
use crate::image::MetadataImage;
use crate::records::{MetadataRecord, RecordError};
use crate::transport::{Peer, Transport};

/// The maximum size of records in one entry.
const PROPOSAL_SIZE_MAX: usize = 64 << 20;
/// Upper limit for what a frame adds to its records.
const PROPOSAL_OVERHEAD: usize = 128;
/// How long the start may take, even on a very slow disk.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a snapshot may take, and how long to wait after a failed one.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);
const SNAPSHOT_RETRY: Duration = Duration::from_secs(30);
/// The maximum number of entries that stay in the log although a snapshot covers them, for members that were briefly
/// unavailable.
const TAIL_ENTRIES_MAX: u64 = 1_000;
const LOCK_FILE: &str = ".lock";
/// How often a leader with a full disk tries to hand over.
const FULL_DISK_HANDOVER_INTERVAL: Duration = Duration::from_secs(60);

type MetadataRaft = Raft<TypeConfig, StateMachine>;

/// Options for opening the quorum; see `ControllerOptions`.
#[derive(Clone)]
pub(crate) struct QuorumOptions {
    pub(crate) node_id: i32,
    pub(crate) cluster_id: Option<Uuid>,
    pub(crate) snapshot_bytes: u64,
    pub(crate) snapshot_entries: u64,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) guards_vote: bool,
    pub(crate) make_room: Arc<dyn Fn() + Send + Sync>,
}

/// The state of the metadata quorum, for metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Status {
    /// This member's raft id.
    pub raft_id: u64,
    /// The term in which it last voted: Kafka's controller epoch.
    pub term: u64,
    /// Index of the last entry of the log, in memory or on disk.
    pub last_index: u64,
    /// Index up to which the log has been replaced by the last snapshot.
    pub purged_index: u64,
    /// Bytes of log files on disk.
    pub log_bytes: u64,
    /// Number of log syncs since the start.
    pub syncs: u64,
}

/// This node's member of the metadata quorum.
pub(crate) struct Quorum {
    env: Env,
    /// When this node last handed over because its disk was full.
    full_disk_handover_at: Mutex<Option<Instant>>,
    make_room: Arc<dyn Fn() + Send + Sync>,
    raft: MetadataRaft,
    wal: Wal,
    snapshots: SnapshotStore,
    published: Arc<Published>,
    identity: Identity,
    limits: Limits,
    grown: Arc<Notify>,
    incoming: IncomingSnapshot,
    /// `None` once this node votes without restrictions.
    vote_guard: Mutex<Option<VoteGuard>>,
    stop: CancellationToken,
    _stop_on_drop: DropGuard,
}

/// The leader of the quorum, as far as this node knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum QuorumLeader {
    /// This node, in this term.
    Here { term: u64 },
    /// Another node.
    At(Peer),
    /// There is none, or it is unknown.
    Unknown,
}

/// When to take a snapshot.
#[derive(Debug, Clone, Copy)]
struct Limits {
    bytes: u64,
    entries: u64,
}

impl Limits {
    fn reached(&self, wal: &Wal) -> bool {
        let status = wal.status();
        status.live_bytes >= self.bytes || status.live_entries >= self.entries
    }
}

impl Quorum {
    pub(crate) async fn open(
        env: Env,
        directory: PathBuf,
        options: QuorumOptions,
    ) -> Result<Quorum, OpenError> {
        let stored = {
            let env = env.clone();
            let options = options.clone();
            let directory = directory.clone();
            env.clone()
                .blocking(move || {
                    let new = identity::first(&env, options.node_id, options.cluster_id);
                    Stored::open(&env, &directory, options.cluster_id, new)
                })
                .await?
        };
        let Stored { identity, wal, snapshots } = stored;
        let stop = CancellationToken::new();
        let stop_on_drop = stop.clone().drop_guard();
        wal.start(stop.clone());
        let published = Arc::new(Published::new(MetadataImage::empty(identity.cluster_id)));
        let machine = StateMachine::new(snapshots.clone(), published.clone());
        let transport = options.transport.clone();
        let election_pause = wal.election_pause().clone();
        let network = Network { transport, published: published.clone(), election_pause };
        let raft = match start(&identity, &wal, machine, network, options.guards_vote).await {
            Ok(raft) => raft,
            Err(reason) => {
                wal.close().await;
                return Err(start_error(&published, directory, reason));
            }
        };
        let limits = Limits { bytes: options.snapshot_bytes, entries: options.snapshot_entries };
        let quorum = Quorum {
            env: env.clone(),
            full_disk_handover_at: Mutex::default(),
            make_room: options.make_room,
            raft,
            wal,
            snapshots,
            published,
            identity,
            limits,
            grown: Arc::new(Notify::new()),
            incoming: IncomingSnapshot::default(),
            vote_guard: Mutex::new(options.guards_vote.then(VoteGuard::default)),
            stop,
            _stop_on_drop: stop_on_drop,
        };
        quorum.start_housekeeping(&env);
        Ok(quorum)
    }

    pub(crate) fn published(&self) -> &Arc<Published> {
        &self.published
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Returns the leader, as far as this node knows.
    pub(crate) fn leader(&self) -> QuorumLeader {
        // Read only the metrics that `leader_changed` watches. `Raft::as_leader` reads others, which openraft publishes
        // later: a task that was just woken could see the old leader there, and would not be woken again.
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        if !metrics.vote.committed {
            return QuorumLeader::Unknown;
        }
        let LeaderId { term, voted_for } = metrics.vote.leader_id;
        if voted_for != self.identity.raft_id {
            let voter = metrics.membership_config.membership().get_node(&voted_for);
            return voter.map_or(QuorumLeader::Unknown, |voter| QuorumLeader::At(self.published.peer(voter)));
        }
        // Check the state too: raft's vote still names a leader that has stepped down, and stays so if that node was
        // removed, because no successor contacts it.
        match metrics.state {
            ServerState::Leader => QuorumLeader::Here { term },
            // Commands then fail with the error that stopped raft, instead of waiting for an election.
            ServerState::Shutdown => QuorumLeader::Here { term },
            _ => QuorumLeader::Unknown,
        }
    }

    /// Returns whether this node leads and a majority of the voters has just confirmed it. A leader that is cut off
    /// from the other voters does not notice that they have elected another one.
    pub(crate) async fn has_majority(&self) -> bool {
        self.raft.get_read_linearizer(ReadPolicy::LeaseRead).await.is_ok()
    }

    /// Returns when the result of [`Quorum::leader`] may have changed.
    pub(crate) async fn leader_changed(&self, known: &QuorumLeader) {
        let mut metrics = self.raft.server_metrics();
        while self.leader() == *known {
            if metrics.changed().await.is_err() {
                // openraft has stopped, so nothing changes any more.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns the image for decisions in `term`, which includes all entries of earlier terms.
    ///
    /// # Errors
    /// [`ProposeError::NotLeader`] when this node does not lead in that term.
    pub(crate) async fn image_of_leader(&self, term: u64) -> Result<Arc<MetadataImage>, ProposeError> {
        let image = self.published.load();
        if image.term == term {
            return Ok(image);
        }
        let leader = QuorumLeader::Here { term };
        let mut images = self.published.subscribe();
        let applied = async { images.wait_for(|image| image.term >= term).await.map(|image| image.clone()) };
        tokio::select! {
            biased;
            () = self.leader_changed(&leader) => Err(ProposeError::NotLeader { leader: None }),
            image = applied => image.map_err(|_| ProposeError::Stopped),
        }
    }

    /// Commits records as one entry of `term` and replays them. Returns the image right after it.
    pub(crate) async fn propose(
        &self,
        term: u64,
        records: &[MetadataRecord],
    ) -> Result<Arc<MetadataImage>, ProposeError> {
        let proposal = Proposal::new(term, records);
        let bytes = proposal.0.len();
        if bytes > PROPOSAL_SIZE_MAX {
            return Err(ProposeError::TooLarge { bytes, limit: PROPOSAL_SIZE_MAX });
        }
        // Check for disk space first: after an entry is proposed, a full disk would stop the quorum.
        match self.reserve(bytes + PROPOSAL_OVERHEAD) {
            Ok(()) => {}
            Err(error) if is_full(&error) => {
                self.hand_over_on_full_disk().await;
                return Err(match self.leader() {
                    QuorumLeader::Here { .. } => ProposeError::NoSpace(error.to_string()),
                    _ => ProposeError::NotLeader { leader: None },
                });
            }
            Err(error) => return Err(ProposeError::Storage(error.to_string())),
        }
        let applied = self.raft.client_write(proposal).await.map_err(propose_error)?.data;
        if self.limits.reached(&self.wal) {
            self.grown.notify_one();
        }
        match applied {
            Applied::Changed(image) => Ok(image),
            Applied::Stale => Err(ProposeError::NotLeader { leader: None }),
            Applied::Mismatch(reason) => Err(ProposeError::Defect(reason)),
        }
    }

    /// Allocates disk space for entries of this size.
    fn reserve(&self, size: usize) -> std::io::Result<()> {
        match self.wal.reserve(size) {
            Err(error) if is_full(&error) => {
                (self.make_room)();
                self.wal.reserve(size)
            }
            outcome => outcome,
        }
    }

    /// Hands over to another voter, which may have space: without a leader that can write, failed brokers could not be
    /// fenced. Does nothing if this was tried recently, because elections use space, too.
    async fn hand_over_on_full_disk(&self) {
        let now = self.env.now();
        let is_due = {
            let mut handed_over_at = self.full_disk_handover_at.lock();
            let is_due = handed_over_at
                .is_none_or(|handed_over_at| now - handed_over_at > FULL_DISK_HANDOVER_INTERVAL);
            if is_due {
                *handed_over_at = Some(now);
            }
            is_due
        };
        if is_due {
            self.hand_over_leadership().await;
        }
    }

    /// Returns the error that stopped raft, if any: usually a failed or full disk.
    pub(crate) fn failure(&self) -> Option<String> {
        let metrics = self.raft.metrics();
        metrics.borrow_watched().running_state.as_ref().err().map(ToString::to_string)
    }

    pub(crate) fn status(&self) -> Status {
        let status = self.wal.status();
        Status {
            raft_id: self.identity.raft_id,
            term: status.term,
            last_index: status.last.map_or(0, |id| id.index),
            purged_index: status.purged.map_or(0, |id| id.index),
            log_bytes: status.file_bytes,
            syncs: status.syncs,
        }
    }

    pub(crate) async fn shutdown(&self) {
        // This only fails if openraft has panicked, and then it is stopped as well.
        let _ = self.raft.shutdown().await;
        self.wal.close().await;
        self.stop.cancel();
    }

    /// Takes snapshots and deletes the log before them. Sleeps until the log has grown.
    fn start_housekeeping(&self, env: &Env) {
        let raft = self.raft.clone();
        let wal = self.wal.clone();
        let limits = self.limits;
        let grown = self.grown.clone();
        let stop = self.stop.clone();
        let mut images = self.published.subscribe();
        if limits.reached(&wal) {
            grown.notify_one();
        }
        env.spawn("metadata-snapshots", async move {
            let work = async {
                loop {
                    // On a follower, new images are the signal that the log has grown.
                    tokio::select! {
                        biased;
                        () = grown.notified() => {}
                        changed = images.changed() => if changed.is_err() { return },
                    }
                    if limits.reached(&wal) && !compact(&raft, &wal, limits).await {
                        tokio::time::sleep(SNAPSHOT_RETRY).await;
                    }
                }
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = work => {}
            }
        });
    }
}

/// The contents of a metadata directory.
struct Stored {
    identity: Identity,
    wal: Wal,
    snapshots: SnapshotStore,
}

impl Stored {
    /// Opens or creates the directory. The log is created first, so an identity without a log means that data was lost,
    /// while a log without an identity means that the creation was interrupted.
    ///
    /// A new directory gets the identity `new`. An existing one must belong to the same node, and to `cluster_id`.
    fn open(
        env: &Env,
        directory: &Path,
        cluster_id: Option<Uuid>,
        new: Identity,
    ) -> Result<Stored, OpenError> {
        let disk = env.disk();
        crashsafe::create_dir_all(disk, directory)
            .map_err(|source| scan::io_error("create", directory, source))?;
        let lock = disk.lock(&directory.join(LOCK_FILE)).map_err(|error| match error {
            LockError::Held { .. } => {
                OpenError::InUse { path: directory.to_owned(), reason: error.to_string() }
            }
            LockError::Io { path, source } => OpenError::Io { action: "lock", path, source },
        })?;
        let found = identity::read(disk, directory)?;
        if let Some(identity) = &found {
            check_identity(identity, directory, new.node_id, cluster_id)?;
            if scan::segment_numbers(disk, directory)?.is_empty() {
                return Err(scan::damaged(directory, 0, "the metadata log is missing"));
            }
        }
        let wal = wal::open(env, directory.to_owned(), lock)?;
        let snapshots = SnapshotStore::open(env, directory)?;
        let identity = match found {
            Some(identity) => identity,
            None if wal.status().last.is_some() => {
                return Err(scan::damaged(directory, 0, "`quorum.properties` is missing beside a log"));
            }
            None => {
                identity::write(disk, directory, &new)?;
                new
            }
        };
        Ok(Stored { identity, wal, snapshots })
    }
}

/// See `Owner::join`.
pub(crate) fn create_joined(
    env: &Env,
    path: &Path,
    directory: Uuid,
    Membership { cluster_id, node_id, raft_id }: Membership,
) -> Result<(), OpenError> {
    let new = Identity { cluster_id, node_id, directory, raft_id, origin: Origin::Joined };
    let stored = Stored::open(env, path, Some(cluster_id), new)?;
    if stored.identity == new {
        return Ok(());
    }
    let reason = "another process has joined the cluster with it".to_owned();
    Err(OpenError::InUse { path: path.to_owned(), reason })
}

fn check_identity(
    identity: &Identity,
    directory: &Path,
    node_id: i32,
    cluster_id: Option<Uuid>,
) -> Result<(), OpenError> {
    if identity.node_id != node_id {
        return Err(OpenError::WrongNode {
            path: directory.to_owned(),
            expected: node_id,
            found: identity.node_id,
        });
    }
    match cluster_id {
        Some(expected) if expected != identity.cluster_id => {
            Err(OpenError::WrongCluster { path: directory.to_owned(), expected, found: identity.cluster_id })
        }
        _ => Ok(()),
    }
}

fn config(identity: &Identity) -> Config {
    Config {
        cluster_name: identity.cluster_id.to_string(),
        heartbeat_interval: HEARTBEAT_MS,
        election_timeout_min: ELECTION_MIN_MS,
        election_timeout_max: ELECTION_MAX_MS,
        install_snapshot_timeout: SNAPSHOT_TIMEOUT.as_millis() as u64,
        enable_pre_vote: Some(true),
        // A former leader must not start an election when it restarts: its vote guard may have to ask the others first.
        enable_leader_restore: Some(false),
        enable_tick: false,
        // A member that was restored from a backup gets the entries again that it had acknowledged.
        allow_log_reversion: Some(true),
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    }
}

/// Starts raft. When this returns, a single voter has committed and replayed its whole log; a member of a larger quorum
/// has replayed the entries that it knows to be committed.
async fn start(
    identity: &Identity,
    wal: &Wal,
    machine: StateMachine,
    network: Network,
    guards_vote: bool,
) -> Result<MetadataRaft, String> {
    let config = Config { enable_elect: !guards_vote, ..config(identity) };
    let config = config.validate().map_err(|error| error.to_string())?;
    let log = LogStore::new(wal.clone());
    let raft = Raft::new(identity.raft_id, Arc::new(config), network, log, machine)
        .await
        .map_err(|error| error.to_string())?;
    let started = take_part(identity, wal, &raft, guards_vote).await;
    if started.is_err() {
        // Ignore errors of the shutdown: the first error is the one to report.
        let _ = raft.shutdown().await;
    }
    started.map(|()| raft)
}

async fn take_part(
    identity: &Identity,
    wal: &Wal,
    raft: &MetadataRaft,
    guards_vote: bool,
) -> Result<(), String> {
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let is_initialized = raft.is_initialized().await.map_err(|error| text(&error))?;
    let (votes_alone, has_others) = match is_initialized {
        true => (raft.voter_ids().eq([identity.raft_id]), raft.learner_ids().next().is_some()),
        false => (identity.origin == Origin::Founder, false),
    };
    raft.runtime_config().tick(!votes_alone || has_others);
    // A learner may have newer metadata, so even a single voter asks the others first.
    let leads_at_once = votes_alone && !(guards_vote && has_others);
    if !is_initialized && identity.origin == Origin::Founder {
        let own = Voter { node_id: identity.node_id, directory: identity.directory, endpoints: Vec::new() };
        raft.initialize(BTreeMap::from([(identity.raft_id, own)])).await.map_err(|error| text(&error))?;
    } else if leads_at_once {
        raft.trigger().elect(false).await.map_err(|error| text(&error))?;
    }
    if leads_at_once {
        raft.wait_for_recovery(Some(START_TIMEOUT)).await.map_err(|error| text(&error))?;
    } else {
        let committed = wal.committed().map(|id| id.index);
        let wait = raft.wait(Some(START_TIMEOUT));
        wait.applied_index_at_least(committed, "replay the log").await.map_err(|error| text(&error))?;
    }
    let live = raft.with_state_machine(|machine| {
        machine.go_live();
        Box::pin(std::future::ready(()))
    });
    live.await.map_err(|error| text(&error))
}

fn start_error(published: &Published, path: PathBuf, reason: String) -> OpenError {
    match published.defect() {
        Some(RecordError::Newer { record_type, version }) => {
            OpenError::NewerRecord { path, record_type, version }
        }
        _ => OpenError::Quorum { path, reason },
    }
}

/// Takes a snapshot and deletes most of the log before it. Returns false if that was not possible.
async fn compact(raft: &MetadataRaft, wal: &Wal, limits: Limits) -> bool {
    let Some(target) = raft.data_metrics().borrow_watched().last_applied.map(|id| id.index) else {
        return false;
    };
    if raft.trigger().snapshot().await.is_err() {
        return false;
    }
    let taken = raft
        .wait(Some(SNAPSHOT_TIMEOUT))
        .metrics(|metrics| metrics.snapshot.is_some_and(|id| id.index >= target), "snapshot")
        .await;
    if taken.is_err() {
        return false;
    }
    // Keep the newest entries for other members, but at most half of what makes the next snapshot necessary.
    let has_others = raft.voter_ids().count() + raft.learner_ids().count() > 1;
    let tail_entries = if has_others { TAIL_ENTRIES_MAX.min(limits.entries / 2) } else { 0 };
    let tail_start = wal.tail_start(tail_entries, limits.bytes / 2);
    // Entries after the snapshot stay in any case.
    raft.trigger().purge_log(tail_start.saturating_sub(1)).await.is_ok()
}

fn propose_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ProposeError {
    match error {
        RaftError::APIError(
            ClientWriteError::ForwardToLeader(leader) | ClientWriteError::LogEntryDiscarded(leader),
        ) => ProposeError::NotLeader { leader: leader.leader_node.map(|voter| voter.node_id) },
        RaftError::APIError(other) => ProposeError::Storage(other.to_string()),
        RaftError::Fatal(Fatal::Stopped) => ProposeError::Stopped,
        RaftError::Fatal(fatal) => ProposeError::Storage(fatal.to_string()),
    }
}
