//! The recovery of a metadata quorum that is lost for good, and how the other survivors find out about it.
//!
//! ```text
//!   one survivor     stopped ─▶ Recovery::run ─▶ starts as the only voter of a new quorum
//!   another node     starts ─▶ asks the others for their Standing ─▶ joins the new quorum ─▶ replaces its metadata
//!                    runs   ─▶ asks fenced nodes, or all if it is cut off ─▶ stops, and joins at its next start
//! ```
//!
//! Old voters can still form their own quorum while they cannot reach a node of the new one. They stop as soon as they
//! reach such a node.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_controller::{
    BrokerImage, Endpoint, JoinError, JoiningNode, METADATA_DIRECTORY, METADATA_LEVEL_MAX, Membership,
    MetadataImage, OpenError, Owner, Standing, Survivor,
};
use headwater_env::{DirLock, Env, LockError};
use headwater_error::{Explain, Explanation};
use headwater_log::{LOCK_FILE, OpenDirError};
use headwater_macros::boxed;
use headwater_record::Uuid;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::cluster::Cluster;
use crate::cluster::addresses::{self, Address};
use crate::cluster::isolation::SessionExpiry;
use crate::config::{BrokerConfig, ConfigError};
use crate::peers::{Hello, Kind, Peers, Sender, decode, encode};
use crate::security::{BetweenNodes, Security};
use crate::start_error::{JoinFailure, StartError};
use crate::tasks::{BrokerFailure, Tasks};

/// How long the first round of questions may delay a start. A machine that is down does not answer at all.
const FIRST_ASK_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a node may take to answer in other cases.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two rounds of questions.
const ASK_INTERVAL: Duration = Duration::from_secs(2);
/// How long the new quorum may take to accept a node.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(20);

/// Why a quorum is not recovered. Nothing was changed, unless the disk has failed.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The node is running.
    #[error("cannot lock the data directory: {0}")]
    Lock(#[from] LockError),
    /// The directory has no metadata, or its node is not registered in it.
    #[error("{} is not the data directory of a member of a cluster", .0.display())]
    NoMember(PathBuf),
    /// The metadata cannot be read or written.
    #[error(transparent)]
    Metadata(#[from] OpenError),
    /// The security settings of the node are unusable.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Another node may be running, but does not accept the credentials of this one.
    #[error("the node at {address} may be running, but this one cannot ask it: {reason}")]
    Rejected {
        /// The address of the other node.
        address: String,
        /// Why the connection has failed.
        reason: String,
    },
    /// Enough voters are left.
    #[error(
        "the metadata quorum is not lost: more than half of its voters are running, or are once node {0} starts"
    )]
    NotLost(i32),
    /// The quorum was recovered on another node.
    #[error("the metadata quorum was already recovered, and node {0} belongs to the new one")]
    AlreadyRecovered(i32),
    /// Another survivor is the better choice.
    #[error("node {0} has newer metadata than this node")]
    Outdated(i32),
}

impl Explain for RecoveryError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Config(error) => error.explain(),
            _ => self.to_string().into(),
        }
    }
}

/// A stopped node from which a lost metadata quorum can be recovered. Its data directory is locked.
pub struct Recovery {
    env: Env,
    survivor: Survivor,
    security: Arc<BetweenNodes>,
    _lock: DirLock,
}

impl Recovery {
    /// Reads the metadata in the data directory of `config`, whose security settings are used to ask the other nodes.
    ///
    /// # Errors
    /// Returns a [`RecoveryError`] if the node is running, or has no usable metadata.
    #[boxed]
    pub async fn open(env: Env, config: &BrokerConfig) -> Result<Recovery, RecoveryError> {
        let data_dir = config.data_dir();
        let security = Security::load(&env, config).await?.between_nodes;
        let no_member = || RecoveryError::NoMember(data_dir.to_owned());
        let lock = match lock(&env, data_dir).await {
            Err(LockError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                return Err(no_member());
            }
            lock => lock?,
        };
        let survivor = Survivor::read(&env, data_dir.join(METADATA_DIRECTORY)).await?;
        let is_member = |survivor: &Survivor| survivor.image.brokers.get(survivor.standing.node_id).is_some();
        Ok(Recovery {
            env,
            survivor: survivor.filter(is_member).ok_or_else(no_member)?,
            security,
            _lock: lock,
        })
    }

    /// Returns the node's place in the lost quorum.
    pub fn standing(&self) -> &Standing {
        &self.survivor.standing
    }

    /// Returns the node's metadata.
    pub fn metadata(&self) -> &MetadataImage {
        &self.survivor.image
    }

    /// Returns the other nodes that are running.
    ///
    /// # Errors
    /// If a node rejects the connection or the login. It would otherwise count as lost.
    #[boxed]
    pub async fn ask_others(&self) -> Result<Vec<Standing>, RecoveryError> {
        let asker = Asker::new(&self.env, self.metadata().cluster_id, self.security.clone());
        let others =
            || self.metadata().brokers.iter().filter(|broker| broker.node_id != self.standing().node_id);
        let answers = asker.ask(asker.addresses_of(others()), ASK_TIMEOUT).await;
        let standings: Vec<Standing> = answers.into_iter().map(|(_, standing)| standing).collect();
        let silent =
            others().filter(|broker| standings.iter().all(|standing| standing.node_id != broker.node_id));
        // Without a cluster id, so that nodes with an empty disk or of another cluster answer too.
        let stranger = Asker::new(&self.env, Uuid::ZERO, self.security.clone());
        let addresses = asker.addresses_of(silent);
        let checks = addresses.iter().map(|address| stranger.check_accepted(address));
        for outcome in join_all(checks).await {
            outcome?;
        }
        Ok(standings)
    }

    /// Checks that the quorum should be recovered from this node, given the `others` that are running.
    ///
    /// # Errors
    /// Returns a [`RecoveryError`] if the quorum is not lost, or another node is the better choice.
    pub fn check(&self, others: &[Standing]) -> Result<(), RecoveryError> {
        let own = self.standing();
        if let Some(other) = others.iter().find(|other| other.supersedes(own)) {
            return Err(RecoveryError::AlreadyRecovered(other.node_id));
        }
        let members: Vec<&Standing> =
            others.iter().filter(|other| other.is_in_quorum_of(own)).chain([own]).collect();
        let newest = members.iter().copied().max_by_key(|member| member.position).unwrap_or(own);
        if newest.has_majority_in(&members) {
            return Err(RecoveryError::NotLost(own.node_id));
        }
        if newest.position > own.position { Err(RecoveryError::Outdated(newest.node_id)) } else { Ok(()) }
    }

    /// Makes this node the only voter of a new quorum, if [`check`](Self::check) still passes.
    ///
    /// # Errors
    /// Returns a [`RecoveryError`] if the check fails or the metadata cannot be written.
    #[boxed]
    pub async fn run(self) -> Result<(), RecoveryError> {
        self.check(&self.ask_others().await?)?;
        Ok(self.survivor.recover(&self.env).await?)
    }
}

async fn lock(env: &Env, data_dir: &Path) -> Result<DirLock, LockError> {
    let owned_env = env.clone();
    let path = data_dir.join(LOCK_FILE);
    env.blocking(move || owned_env.disk().lock(&path)).await
}

/// Asks other nodes for their `Standing` in the metadata quorum. The requests omit this node's id, or the others would
/// probe this node whenever a connection closes.
struct Asker {
    peers: Peers,
    _disconnect_on_drop: DropGuard,
}

impl Asker {
    fn new(env: &Env, cluster_id: Uuid, security: Arc<BetweenNodes>) -> Asker {
        let sender = Sender { cluster_id, node_id: -1, incarnation: Uuid::ZERO };
        let stop = CancellationToken::new();
        Asker {
            peers: Peers::new(env.clone(), sender, security, stop.clone()),
            _disconnect_on_drop: stop.drop_guard(),
        }
    }

    fn addresses_of<'a>(&self, brokers: impl Iterator<Item = &'a Arc<BrokerImage>>) -> Vec<Address> {
        let endpoints = brokers.flat_map(|broker| self.peers.endpoints(&broker.endpoints));
        endpoints.map(|Endpoint { host, port, .. }| Address { host: host.clone(), port: *port }).collect()
    }

    /// Fails if something accepts a connection at the address, but then rejects this node.
    async fn check_accepted(&self, address: &Address) -> Result<(), RecoveryError> {
        let hello = Hello {
            incarnation: Uuid::ZERO,
            cluster_id: Some(Uuid::ZERO),
            node_id: None,
            addresses: Vec::new(),
        };
        let message = (Kind::Hello, encode(&hello));
        match self.peers.send_to_address((&address.host, address.port), message, ASK_TIMEOUT).await {
            // `Other` means that the node has rejected the connection; network errors have more specific kinds.
            Err(error) if error.kind() == io::ErrorKind::Other => {
                Err(RecoveryError::Rejected { address: address.to_string(), reason: error.to_string() })
            }
            _ => Ok(()),
        }
    }

    /// Returns the nodes that answer in time.
    async fn ask(&self, addresses: Vec<Address>, timeout: Duration) -> Vec<(Address, Standing)> {
        let calls = addresses.into_iter().map(|address| async move {
            let message = (Kind::Standing, encode(&()));
            let answer = self.peers.send_to_address((&address.host, address.port), message, timeout).await;
            Some((address, decode::<Standing>(&answer.ok()?)?))
        });
        join_all(calls).await.into_iter().flatten().collect()
    }
}

/// Finds out whether the quorum was recovered without this node.
pub(crate) struct RecoveryWatch {
    config: Arc<BrokerConfig>,
    cluster: Arc<Cluster>,
    asker: Asker,
}

impl RecoveryWatch {
    pub(crate) fn new(env: &Env, config: Arc<BrokerConfig>, cluster: Arc<Cluster>) -> RecoveryWatch {
        let asker = Asker::new(env, cluster.cluster_id, cluster.peers.security());
        RecoveryWatch { config, cluster, asker }
    }

    /// Asks all other nodes once, before this one registers.
    ///
    /// # Errors
    /// [`StartError::Recovered`] if this node has joined a new quorum, or why it cannot.
    pub(crate) async fn check_at_start(&self, endpoints: &[Endpoint]) -> Result<(), StartError> {
        self.rejoin(endpoints, FIRST_ASK_TIMEOUT).await
    }

    /// Repeats [`check_at_start`](Self::check_at_start) until it fails, while this node waits for its quorum.
    pub(crate) async fn while_starting(&self, endpoints: &[Endpoint]) -> StartError {
        loop {
            tokio::time::sleep(ASK_INTERVAL).await;
            if let Err(error) = self.rejoin(endpoints, ASK_TIMEOUT).await {
                return error;
            }
        }
    }

    /// Stops the broker if the quorum was recovered. Sends nothing while the cluster is healthy.
    pub(crate) async fn while_running(self, tasks: Arc<Tasks>, session_expiry: Arc<SessionExpiry>) {
        let mut images = self.cluster.controller.watch();
        while images.wait_for(|image| image.brokers.len() > 1).await.is_ok() {
            tokio::time::sleep(ASK_INTERVAL).await;
            let image = self.cluster.controller.image();
            let addresses = match session_expiry.is_isolated() {
                true => addresses::of_others(&self.config, &self.cluster),
                false => self.asker.addresses_of(image.brokers.iter().filter(|broker| broker.is_fenced())),
            };
            if let Some((_, other)) = self.find_successor(addresses, ASK_TIMEOUT).await {
                return tasks.fail(BrokerFailure::Recovered(other.node_id));
            }
        }
    }

    async fn find_successor(
        &self,
        addresses: Vec<Address>,
        timeout: Duration,
    ) -> Option<(Address, Standing)> {
        let answers = self.asker.ask(addresses, timeout).await;
        answers.into_iter().find(|(_, other)| other.supersedes(&self.cluster.controller.standing()))
    }

    /// Returns `Ok` if no node of a new quorum answers.
    async fn rejoin(&self, endpoints: &[Endpoint], timeout: Duration) -> Result<(), StartError> {
        let request = JoiningNode {
            directory: self.cluster.controller.directory_id(),
            node_id: Some(self.cluster.node_id),
            accepts_data_loss: false,
            endpoints: endpoints.to_vec(),
            metadata_level_max: METADATA_LEVEL_MAX,
        };
        let others = || addresses::of_others(&self.config, &self.cluster);
        while let Some((address, _)) = self.find_successor(others(), timeout).await {
            tracing::info!(%address, "the metadata quorum was recovered, joining the new one");
            let message = (Kind::Rejoin, encode(&request));
            let answer = self
                .asker
                .peers
                .send_to_address((&address.host, address.port), message, REJOIN_TIMEOUT)
                .await;
            match answer.ok().and_then(|answer| decode::<Result<Membership, JoinError>>(&answer)) {
                Some(Ok(membership)) => return Err(StartError::Recovered(membership)),
                Some(Err(JoinError::Propose(_))) | None => tokio::time::sleep(ASK_INTERVAL).await,
                Some(Err(error)) => return Err(JoinFailure::from(error).into()),
            }
        }
        Ok(())
    }
}

/// Replaces the metadata of a stopped node that has joined a new quorum.
pub(crate) async fn replace_metadata(
    env: &Env,
    data_dir: &Path,
    membership: Membership,
) -> Result<(), StartError> {
    let _lock = lock(env, data_dir).await.map_err(OpenDirError::Lock)?;
    let owned_env = env.clone();
    let path = data_dir.join(METADATA_DIRECTORY);
    Ok(env.blocking(move || Owner::rejoin(&owned_env, &path, membership)).await?)
}
