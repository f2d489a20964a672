//! How a node finds its cluster when it starts, and hands over its partitions when it stops.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_controller::{
    BrokerError, BrokerRegistration, BrokerState, METADATA_DIRECTORY, MetadataImage, Owner, ProposeError,
};
use headwater_env::{Disk, Env, crashsafe};
use headwater_error::Explain;
use headwater_log::{LogDir, find_logs};
use headwater_record::Uuid;
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::cluster::addresses;
use crate::config::{BrokerConfig, ConfigError, Listener};
use crate::lifecycle::joining::{Search, SearchOutcome, check_cluster};
use crate::network::StartupGate;
use crate::partition::LocalPartitions;
use crate::peers::{Kind, Peers, Sender, decode, encode};
use crate::start_error::StartError;

/// The setting for the default retention of a new cluster.
pub(crate) const UNLIMITED_RETENTION: &str = "headwater.initial.retention.unlimited";
/// Contains the boot id of the machine when the broker last started.
const BOOT_FILE: &str = ".headwater-boot-id";
const BOOT_ID_BYTES_MAX: usize = 1024;
/// The interval between attempts to register through other nodes.
const INTRODUCTION_INTERVAL: Duration = Duration::from_secs(1);
/// How long a starting or stopping broker waits for the controller. If all nodes stop at once, none answers.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a stopping broker waits for other brokers to take over its partitions.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(10);

/// The number of voters in the metadata quorum of a cluster with three or more nodes.
const VOTERS: usize = 3;
const VOTERS_PAUSE: Duration = Duration::from_millis(50);
/// How long a start waits for the voters. Other nodes may have failed.
const VOTERS_TIMEOUT: Duration = Duration::from_secs(20);

/// The identity of a node and its cluster, determined before the data directory is opened.
pub(crate) struct NodeIdentity {
    /// The configuration, including the node id that the node has in the cluster.
    pub(crate) config: BrokerConfig,
    /// The cluster id; `None` if the data directory decides it.
    pub(crate) cluster_id: Option<Uuid>,
    /// A random id of this process.
    pub(crate) incarnation: Uuid,
    /// Whether the node has just created or joined its cluster.
    pub(crate) is_new: bool,
}

/// Determines the node id and the cluster. An existing data directory decides both. A new node searches for a cluster
/// at the configured addresses, or creates one if there are none.
pub(crate) async fn find(
    gate: &StartupGate,
    mut config: BrokerConfig,
    bound: &[(Listener, SocketAddr)],
) -> Result<NodeIdentity, StartError> {
    let env = gate.tasks.env();
    let incarnation = Uuid::random(|bytes| env.fill_random(bytes));
    let addresses = addresses::configured(&config)?;
    let (owner, node_id) = {
        let disk = env.clone();
        let path = config.data_dir().to_owned();
        let read = move || -> Result<_, StartError> {
            let node_id = LogDir::node_id_of(disk.disk(), &path)?;
            let owner = Owner::of(disk.disk(), &path.join(METADATA_DIRECTORY))?;
            if owner.is_none() && node_id.is_some() {
                check_no_partitions(disk.disk(), path)?;
            }
            Ok((owner, node_id))
        };
        env.blocking(read).await?
    };
    let stored_id = owner.map(|owner| owner.node_id).or(node_id);
    if let Some(node_id) = stored_id
        && !names_node(&config)
    {
        config.set("node.id", &node_id.to_string())?;
    }
    let cluster_id = owner.map(|owner| owner.cluster_id);
    if addresses.is_empty() {
        return Ok(NodeIdentity { config, cluster_id, incarnation, is_new: false });
    }
    let sender = Sender { cluster_id: Uuid::ZERO, node_id: -1, incarnation };
    let searching = CancellationToken::new();
    let _end_on_drop = searching.clone().drop_guard();
    let security = gate.security.between_nodes.clone();
    security.credentials().map_err(|error| ConfigError::Contradiction(error.explain()))?;
    let peers = Peers::new(env.clone(), sender, security, searching);
    if let Some(own) = cluster_id {
        check_cluster(&peers, own, &addresses).await?;
        return Ok(NodeIdentity { config, cluster_id, incarnation, is_new: false });
    }
    let metadata = config.data_dir().join(METADATA_DIRECTORY);
    let search = Search {
        env,
        metadata: metadata.clone(),
        peers: &peers,
        gate,
        incarnation,
        node_id: names_node(&config).then(|| config.node_id()),
        accepts_data_loss: config.flag("headwater.accept.data.loss"),
        endpoints: addresses::endpoints(&config, bound),
        addresses,
    };
    match search.run().await? {
        SearchOutcome::Founder => Ok(NodeIdentity { config, cluster_id, incarnation, is_new: true }),
        SearchOutcome::Joined { directory, membership, has_unlimited_retention } => {
            // An earlier version only has it if it was configured, which then applies to this node, too.
            let is_configured = config.values().get(UNLIMITED_RETENTION).is_some_and(|value| value == "true");
            if has_unlimited_retention.unwrap_or(is_configured) {
                let disk = env.disk().clone();
                let path = config.data_dir().to_owned();
                let stored = env.blocking(move || LogDir::store_unlimited_retention(&disk, &path)).await;
                stored.map_err(|source| StartError::File { path: config.data_dir().to_owned(), source })?;
            }
            config.set("node.id", &membership.node_id.to_string())?;
            // Store the membership before the directory is opened, so that a restarted node knows that it belongs to
            // this cluster. It then searches no more, so the retention must already be stored.
            let env = env.clone();
            env.clone().blocking(move || Owner::join(&env, &metadata, directory, membership)).await?;
            Ok(NodeIdentity { config, cluster_id: Some(membership.cluster_id), incarnation, is_new: true })
        }
    }
}

/// Checks that a data directory without metadata has no partitions. The node would otherwise create a second cluster
/// with the id of its old one, and move all partitions aside. Blocking.
fn check_no_partitions(disk: &Disk, path: PathBuf) -> Result<(), StartError> {
    match find_logs(disk, &path) {
        Ok(logs) if logs.is_empty() => Ok(()),
        Ok(_) => Err(StartError::NoMetadata { path }),
        Err(source) => Err(StartError::File { path, source }),
    }
}

/// Returns whether the node id is configured.
fn names_node(config: &BrokerConfig) -> bool {
    ["node.id", "broker.id"].iter().any(|key| config.values().contains_key(*key))
}

/// Regularly asks the other nodes to register this one, until the future is dropped. If this node has a new address,
/// the leader of the metadata quorum cannot reach it, so it does not know the leader. Returns an error if the
/// cluster rejects this data directory.
pub(crate) async fn send_hellos(
    config: &BrokerConfig,
    cluster: &Cluster,
    registration: &BrokerRegistration,
) -> BrokerError {
    let mut reported = BTreeSet::new();
    loop {
        tokio::time::sleep(INTRODUCTION_INTERVAL).await;
        let addresses = addresses::of_others(config, cluster);
        let calls = addresses.iter().map(|address| {
            let message = (Kind::Register, encode(registration));
            cluster.peers.send_to_address((&address.host, address.port), message, CONTROLLER_TIMEOUT)
        });
        for answer in join_all(calls).await.into_iter().flatten() {
            match decode::<Result<i64, BrokerError>>(&answer) {
                Some(Err(error)) if error.rejects_directory() => return error,
                Some(Err(error @ (BrokerError::Invalid(_) | BrokerError::CannotFollow(_))))
                    if reported.insert(error.to_string()) =>
                {
                    tracing::warn!(%error, "another node cannot register this one");
                }
                _ => {}
            }
        }
    }
}

/// Waits until a new cluster survives the loss of its first node. At first that node is the only voter; the others
/// become voters once they have copied its log.
pub(crate) async fn wait_for_voters(config: &BrokerConfig, cluster: &Cluster) {
    let addresses = addresses::configured(config).unwrap_or_default();
    let voters_needed = if addresses.len() >= VOTERS { VOTERS } else { 1 };
    let voters = || cluster.controller.members().iter().filter(|member| member.is_voter).count();
    let complete = async {
        while voters() < voters_needed {
            tokio::time::sleep(VOTERS_PAUSE).await;
        }
    };
    if tokio::time::timeout(VOTERS_TIMEOUT, complete).await.is_err() {
        tracing::warn!(
            "the metadata quorum has only one voter: metadata cannot change while that node is down"
        );
    }
}

/// Returns whether unflushed records may be lost, because the machine restarted while the broker was running.
pub(crate) async fn has_lost_page_cache(
    env: &Env,
    config: &BrokerConfig,
    log_dir: &LogDir,
) -> Result<bool, StartError> {
    if log_dir.was_closed() {
        return Ok(false);
    }
    let owned_env = env.clone();
    let path = config.data_dir().join(BOOT_FILE);
    let read = move || match owned_env.disk().exists(&path)? {
        true => crashsafe::read_file(owned_env.disk(), &path, BOOT_ID_BYTES_MAX).map(Some),
        false => Ok(None),
    };
    let before = env.blocking(read).await.map_err(|source| file_error(config, source))?;
    // Assume the worst if the system has no boot id.
    Ok(before.is_some_and(|before| env.boot_id().is_none_or(|now| now.as_bytes() != before)))
}

/// Stores the boot id of the machine.
pub(crate) async fn remember_boot(env: &Env, config: &BrokerConfig) -> Result<(), StartError> {
    let owned_env = env.clone();
    let path = config.data_dir().join(BOOT_FILE);
    let boot_id = env.boot_id().unwrap_or_default();
    let write = move || {
        let is_known = owned_env.disk().exists(&path)?
            && crashsafe::read_file(owned_env.disk(), &path, BOOT_ID_BYTES_MAX)? == boot_id.as_bytes();
        if is_known { Ok(()) } else { crashsafe::write_file(owned_env.disk(), &path, boot_id.as_bytes()) }
    };
    env.blocking(write).await.map_err(|source| file_error(config, source))
}

fn file_error(config: &BrokerConfig, source: std::io::Error) -> StartError {
    StartError::File { path: config.data_dir().join(BOOT_FILE), source }
}

/// Transfers leadership to other brokers before a stop, where possible. A single broker skips this.
pub(crate) async fn hand_over(cluster: &Cluster, partitions: &LocalPartitions) {
    let leads_any = |image: &MetadataImage| {
        let mut partitions = image.topics.iter().flat_map(|topic| topic.partitions.iter());
        partitions.any(|partition| partition.leader == cluster.node_id && partition.isr.len() > 1)
    };
    let image = cluster.controller.image();
    if image.brokers.unfenced().count() <= 1 || !image.brokers.is_unfenced(cluster.node_id) {
        return;
    }
    let epoch = cluster.broker_epoch();
    let handing_over = async {
        let stopping = cluster.controller.set_broker_state(cluster.node_id, epoch, BrokerState::Stopping);
        tokio::time::timeout(CONTROLLER_TIMEOUT, stopping)
            .await
            .unwrap_or(Err(ProposeError::NoQuorum.into()))?;
        let mut images = cluster.controller.watch();
        // The image already reflects the controller's answer. This only waits if a follower was just joining the ISR.
        let _ = images.wait_for(|image| !leads_any(image)).await;
        partitions.caught_up().await;
        let fenced = cluster.controller.set_broker_state(cluster.node_id, epoch, BrokerState::Fenced);
        tokio::time::timeout(CONTROLLER_TIMEOUT, fenced).await.unwrap_or(Err(ProposeError::NoQuorum.into()))
    };
    match tokio::time::timeout(HAND_OVER_TIMEOUT, handing_over).await {
        Ok(Ok(())) => {}
        // Normal when all nodes stop at once.
        Ok(Err(BrokerError::Propose(ProposeError::NoQuorum))) => {
            tracing::info!(
                "stopping without a handover of leadership, because the metadata quorum has no leader"
            );
        }
        Ok(Err(error)) => tracing::warn!(%error, "stopping without a handover of leadership"),
        Err(_) => tracing::warn!("stopping before other brokers have taken over leadership"),
    }
}
