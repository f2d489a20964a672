//! How a node without a cluster finds or creates one.
//!
//! All nodes of a new cluster are started with the same addresses (`--join`, `controller.quorum.bootstrap.servers` or
//! `controller.quorum.voters`). A node sends a `Hello` to each of them, including itself, until one of these is true:
//!
//! * One of them belongs to a cluster: this node joins it.
//! * All have answered, none belongs to a cluster, and this node has the first address: it creates the cluster, and the
//!   others join. Addresses are sorted by host, as text, and then by port, so `10.0.0.10:9092` comes before
//!   `10.0.0.9:9092`.
//!
//! Only the first node can create a cluster, and only if no other node belongs to one. If the first node loses its
//! disk, it therefore rejoins the existing cluster.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use headwater_controller::{Endpoint, JoinError, JoiningNode, METADATA_LEVEL_MAX, Membership};
use headwater_env::{Env, crashsafe};
use headwater_record::Uuid;

use crate::cluster::addresses::{Address, own_address};
use crate::network::StartupGate;
use crate::peers::{Hello, Kind, Peers, decode, encode};
use crate::start_error::{JoinFailure, StartError};

/// How long to wait for the `Hello` of a node.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a start checks whether the configured addresses belong to another cluster.
const CHECK_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the cluster may take to accept a node.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);
/// The pause between two rounds.
const PAUSE: Duration = Duration::from_millis(200);

/// Contains the id with which a metadata directory joins a cluster.
const JOINING_FILE: &str = "joining.id";
const JOINING_FILE_BYTES_MAX: usize = 64;

/// Whether the node creates a cluster or has joined one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SearchOutcome {
    /// The node creates the cluster.
    Founder,
    /// The node joined, with this id for its metadata directory. Nodes of earlier versions do not tell whether their
    /// cluster has unlimited retention.
    Joined { directory: Uuid, membership: Membership, has_unlimited_retention: Option<bool> },
}

/// The search of a node for its cluster.
pub(crate) struct Search<'a> {
    pub(crate) env: &'a Env,
    /// The new metadata directory.
    pub(crate) metadata: PathBuf,
    pub(crate) peers: &'a Peers,
    pub(crate) gate: &'a StartupGate,
    /// A random id of this process.
    pub(crate) incarnation: Uuid,
    /// The configured node id, if any.
    pub(crate) node_id: Option<i32>,
    /// `headwater.accept.data.loss`.
    pub(crate) accepts_data_loss: bool,
    /// The endpoints of this node. Hosts that are not configured are empty.
    pub(crate) endpoints: Vec<Endpoint>,
    /// The configured addresses, sorted.
    pub(crate) addresses: Vec<Address>,
}

impl Search<'_> {
    /// Searches until the node has a cluster. Meanwhile it answers other nodes.
    pub(crate) async fn run(self) -> Result<SearchOutcome, StartError> {
        let addresses = self.addresses.iter().map(ToString::to_string).collect();
        let hello = Hello { incarnation: self.incarnation, cluster_id: None, node_id: None, addresses };
        self.gate.startup.wait_for(format!("other nodes to answer at {}", hello.addresses.join(", ")));
        self.gate.set_hello(Some(hello.clone()));
        let found = self.search(&hello).await;
        self.gate.set_hello(None);
        found
    }

    async fn search(&self, hello: &Hello) -> Result<SearchOutcome, StartError> {
        let startup = &self.gate.startup;
        // Why the last attempt to join has failed.
        let mut obstacle = None;
        loop {
            let answers =
                join_all(self.addresses.iter().map(|address| greet(self.peers, address, hello))).await;
            let mut answered = Vec::new();
            let mut missing = Vec::new();
            for (address, answer) in self.addresses.iter().zip(answers) {
                match answer {
                    Ok(other) => answered.push((address, other)),
                    Err(reason) => missing.push(format!("{address} ({reason})")),
                }
            }
            for (address, _) in answered.iter().filter(|(_, other)| other.cluster_id.is_some()) {
                startup.wait_for("the cluster to accept this node");
                let reason = obstacle.take().unwrap_or_else(|| {
                    format!(
                        "{address} has not accepted it yet, which takes a metadata quorum; if most voters have lost their \
                         disks, see `headwater cluster recover`"
                    )
                });
                startup.set_obstacle(Some(reason));
                match self.join(address).await? {
                    Ok(outcome) => return Ok(outcome),
                    Err(reason) => obstacle = Some(reason),
                }
                startup.set_obstacle(obstacle.clone());
            }
            check_lists(hello, &answered)?;
            match answered.first() {
                _ if answered.iter().any(|(_, other)| other.cluster_id.is_some()) => {}
                Some((_, first)) if missing.is_empty() && first.incarnation == self.incarnation => {
                    tracing::info!(nodes = %hello.addresses.join(", "), "creating a cluster");
                    return Ok(SearchOutcome::Founder);
                }
                Some((first, _)) if missing.is_empty() => {
                    startup.wait_for(format!(
                        "the node at {first} to create the cluster; its log says what it lacks"
                    ));
                }
                _ => startup.wait_for(format!(
                    "other nodes: start them, or correct the `--join` list; missing={}",
                    missing.join(", ")
                )),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Joins the cluster of the node at `address`. The inner error says why the search must continue.
    async fn join(&self, address: &Address) -> Result<Result<SearchOutcome, String>, StartError> {
        let directory = self.joining_id().await?;
        let own = own_address(self.env, std::slice::from_ref(address)).await;
        let mut endpoints = self.endpoints.clone();
        for endpoint in endpoints.iter_mut().filter(|endpoint| endpoint.host.is_empty()) {
            endpoint.host = own.map(|own| own.to_string()).unwrap_or_default();
        }
        let joining_node = JoiningNode {
            directory,
            node_id: self.node_id,
            accepts_data_loss: self.accepts_data_loss,
            endpoints,
            metadata_level_max: METADATA_LEVEL_MAX,
        };
        let message = (Kind::Join, encode(&joining_node));
        let answer = self.peers.send_to_address((&address.host, address.port), message, JOIN_TIMEOUT).await;
        type Outcome = Result<Membership, JoinError>;
        let extended = answer.as_ref().ok().and_then(|answer| decode::<(Outcome, bool)>(answer));
        let has_unlimited_retention = extended.map(|(_, is_unlimited)| is_unlimited);
        match answer.map(|answer| decode::<Outcome>(&answer)) {
            Ok(Some(Ok(membership))) => {
                tracing::info!(cluster_id = %membership.cluster_id, node_id = membership.node_id, "joined the cluster");
                Ok(Ok(SearchOutcome::Joined { directory, membership, has_unlimited_retention }))
            }
            Ok(Some(Err(error @ (JoinError::Propose(_) | JoinError::NotFencedYet { .. })))) => {
                Ok(Err(error.to_string()))
            }
            Ok(Some(Err(error))) => Err(JoinFailure::from(error).into()),
            Ok(None) => {
                Ok(Err(format!("cannot decode the answer of {address}, which may run another version")))
            }
            Err(error) => Ok(Err(format!("{address} has not answered: {error}"))),
        }
    }

    /// Returns the id with which the metadata directory joins a cluster, the same in every attempt. If a response is
    /// lost, or the process dies before it has stored its membership, the next attempt finds the same member again.
    async fn joining_id(&self) -> Result<Uuid, StartError> {
        let env = self.env.clone();
        let metadata = self.metadata.clone();
        let stored = self.env.blocking(move || stored_id(&env, &metadata)).await;
        stored.map_err(|source| StartError::File { path: self.metadata.join(JOINING_FILE), source })
    }
}

/// Reads the id of a metadata directory, or creates it. Blocking.
fn stored_id(env: &Env, metadata: &Path) -> io::Result<Uuid> {
    let disk = env.disk();
    let path = metadata.join(JOINING_FILE);
    if disk.exists(&path)? {
        let bytes = crashsafe::read_file(disk, &path, JOINING_FILE_BYTES_MAX)?;
        let id = String::from_utf8(bytes).ok().and_then(|text| text.parse().ok());
        return id.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "it contains no valid id"));
    }
    let id = Uuid::random(|bytes| env.fill_random(bytes));
    crashsafe::create_private_dir(disk, crashsafe::parent(metadata))?;
    crashsafe::create_dir_all(disk, metadata)?;
    crashsafe::write_file(disk, &path, id.to_string().as_bytes())?;
    Ok(id)
}

/// Checks that all nodes without a cluster have the same list of addresses.
fn check_lists(own: &Hello, answered: &[(&Address, Hello)]) -> Result<(), JoinFailure> {
    let differs = |other: &Hello| other.cluster_id.is_none() && other.addresses != own.addresses;
    match answered.iter().find(|(_, other)| differs(other)) {
        None => Ok(()),
        Some((address, other)) => Err(JoinFailure::ListsDiffer {
            own: own.addresses.join(","),
            address: address.to_string(),
            other: other.addresses.join(","),
        }),
    }
}

async fn greet(peers: &Peers, address: &Address, hello: &Hello) -> Result<Hello, String> {
    let message = (Kind::Hello, encode(hello));
    match peers.send_to_address((&address.host, address.port), message, HELLO_TIMEOUT).await {
        Ok(answer) => decode(&answer).ok_or_else(|| "it may run another version".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

/// Checks that the nodes at `addresses` belong to the cluster `own`. Nodes that do not answer quickly are ignored.
pub(crate) async fn check_cluster(
    peers: &Peers,
    own: Uuid,
    addresses: &[Address],
) -> Result<(), JoinFailure> {
    let hello =
        Hello { incarnation: Uuid::ZERO, cluster_id: Some(own), node_id: None, addresses: Vec::new() };
    let calls =
        addresses.iter().map(|address| tokio::time::timeout(CHECK_TIMEOUT, greet(peers, address, &hello)));
    for (address, answer) in addresses.iter().zip(join_all(calls).await) {
        if let Ok(Ok(Hello { cluster_id: Some(other), .. })) = answer
            && other != own
        {
            return Err(JoinFailure::OtherCluster { own, address: address.to_string(), other });
        }
    }
    Ok(())
}
