//! Peer: Headwater's own API for messages between nodes that Kafka's protocol does not have. Not advertised to
//! clients.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use headwater_controller::{
    BrokerError, BrokerRegistration, Endpoint, JoinError, JoiningNode, Membership, PeerError, ProposeError,
};
use headwater_env::Env;
use headwater_log::CopiedBatches;
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::peer::{PeerRequest, PeerResponse};
use headwater_record::{TopicPartition, Uuid};
use headwater_security::Chain;

use super::HandlerResult;
use crate::cluster::Cluster;
use crate::cluster::addresses;
use crate::config::BrokerConfig;
use crate::coordinator::{GroupCoordinator, RecoveryPoints, TransactionCoordinator};
use crate::health::Health;
use crate::partition::{FollowerReport, LocalPartitions};
use crate::peers::{FlushReport, Hello, Kind, RecordsRequest, RecordsResponse, decode, denial, encode};
use crate::replication::{log_ends, receive_flush_report};
use crate::request::call::Call;
use crate::request::reply::HandlerError;
use crate::retention;
use crate::share::Shares;

/// How long a new node may take to answer at its advertised address.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);

/// The parts of the broker that Peer uses.
pub(crate) struct Parts<'a> {
    pub(super) env: &'a Env,
    pub(super) config: &'a BrokerConfig,
    pub(super) cluster: &'a Cluster,
    pub(super) partitions: &'a LocalPartitions,
    pub(super) groups: &'a GroupCoordinator,
    pub(super) transactions: &'a TransactionCoordinator,
    pub(super) shares: &'a Shares,
    pub(super) health: &'a Health,
    pub(super) recovery_points: &'a RecoveryPoints,
}

/// Handles a message from another node.
pub(crate) async fn handle(call: Call, request: PeerRequest, parts: &Parts<'_>) -> HandlerResult {
    let &Parts { env, config, cluster, partitions, groups, transactions, shares, health, recovery_points } =
        parts;
    if let Err(remedy) = call.context.connection.authorize_node(&call.context.access) {
        return call.reply(&denial(remedy));
    }
    let own_cluster = cluster.cluster_id;
    let kind =
        Kind::from_code(request.kind).ok_or(HandlerError::Disconnect("unknown kind of peer message"))?;
    // A node that is looking for a cluster sends no cluster id.
    let is_searching = request.cluster_id == Uuid::ZERO && matches!(kind, Kind::Hello | Kind::Join);
    if request.cluster_id != own_cluster && !is_searching {
        return reject(&call, ErrorCode::InconsistentClusterId);
    }
    call.context.connection.set_peer_node(request.node_id, request.incarnation);
    let body = match kind {
        Kind::Controller => match cluster.controller.handle(request.body).await {
            Ok(answer) => answer,
            Err(PeerError::Stopped(_)) => return Err(HandlerError::NotRunning),
            // Normal while a new disk replaces the old one in the quorum. The connection must stay open, because it
            // also carries the messages for the new member.
            Err(PeerError::WrongMember { .. }) => return reject(&call, ErrorCode::InvalidVoterKey),
            Err(error) => {
                tracing::warn!(from = request.node_id, %error, "cannot handle message from another controller");
                return Err(HandlerError::Disconnect("malformed controller message"));
            }
        },
        Kind::Hello => encode(&hello(cluster)),
        Kind::Transaction => {
            let check =
                decode(&request.body).ok_or(HandlerError::Disconnect("malformed transaction request"))?;
            let answer = transactions.handle_check(check).await;
            encode(&answer.map_err(ErrorCode::code))
        }
        Kind::Share => {
            let message = decode(&request.body).ok_or(HandlerError::Disconnect("malformed share request"))?;
            encode(&shares.answer(message).await)
        }
        Kind::Positions => {
            let request =
                decode(&request.body).ok_or(HandlerError::Disconnect("malformed request for positions"))?;
            encode(&retention::positions(cluster, groups, &request).await)
        }
        Kind::RecoveryPoint => {
            let steps = decode(&request.body).ok_or(HandlerError::Disconnect("malformed recovery point"))?;
            encode(&recovery_points.answer(steps).await)
        }
        Kind::Records => {
            let request =
                decode(&request.body).ok_or(HandlerError::Disconnect("malformed request for records"))?;
            encode(&copy_records(env, partitions, request).await)
        }
        Kind::Join => {
            let joining_node =
                decode(&request.body).ok_or(HandlerError::Disconnect("malformed join request"))?;
            let outcome = add_node(&call, config, cluster, joining_node, request.incarnation).await;
            // Earlier versions neither send nor read the second part.
            encode(&(outcome, partitions.log_dir.has_unlimited_retention()))
        }
        Kind::Certificate => {
            let chain =
                Chain(decode(&request.body).ok_or(HandlerError::Disconnect("malformed certificate"))?);
            let trusted = match &call.context.connection.tls {
                Some(tls) => tls.current().check_trusts(&chain).map_err(String::from),
                None => Ok(()),
            };
            encode(&trusted)
        }
        Kind::Flushed => {
            let FlushReport { broker_epoch, replicas } =
                decode(&request.body).ok_or(HandlerError::Disconnect("malformed flush report"))?;
            let sender = FollowerReport { node_id: request.node_id, broker_epoch, at: env.awake_now() };
            receive_flush_report(partitions, sender, &replicas);
            Bytes::new()
        }
        Kind::Echo => request.body,
        Kind::Vitals => encode(&health.vitals()),
        Kind::Standing => encode(&cluster.controller.standing()),
        Kind::Rejoin => {
            let node = decode(&request.body).ok_or(HandlerError::Disconnect("malformed join request"))?;
            encode(&cluster.controller.rejoin(node).await)
        }
        Kind::Register => {
            let registration =
                decode(&request.body).ok_or(HandlerError::Disconnect("malformed registration"))?;
            encode(&register(cluster, registration).await)
        }
        Kind::LogEnds => {
            let (requested, candidates): (Vec<_>, _) =
                decode(&request.body).ok_or(HandlerError::Disconnect("malformed request for log ends"))?;
            encode(&log_ends(cluster, partitions, &requested, candidates))
        }
    };
    call.reply(&PeerResponse { error_code: ErrorCode::None.code(), body })
}

fn reject(call: &Call, code: ErrorCode) -> HandlerResult {
    call.reply(&PeerResponse { error_code: code.code(), body: Bytes::new() })
}

fn hello(cluster: &Cluster) -> Hello {
    let cluster_id = Some(cluster.cluster_id);
    let node_id = Some(cluster.node_id);
    Hello { incarnation: cluster.incarnation, cluster_id, node_id, addresses: Vec::new() }
}

/// Reads intact batches for the repair of another replica. Returns `None` if this node has no log of the partition.
async fn copy_records(
    env: &Env,
    partitions: &LocalPartitions,
    request: RecordsRequest,
) -> Option<RecordsResponse> {
    let RecordsRequest { topic_id, partition, offsets, cursor, wants_bytes } = request;
    let topic = partitions.table().topic_by_id(topic_id)?.clone();
    let is_open = topic.replica(partition).is_some_and(|replica| !replica.is_gone());
    let log_dir = partitions.log_dir.clone();
    let copy = move || {
        let files = log_dir.files(&TopicPartition::new(topic.name.clone(), partition)).ok()?;
        let CopiedBatches { bytes, next_offset, cursor } = files.copy(offsets, cursor).ok()?;
        let bytes = if wants_bytes { bytes } else { Vec::new() };
        Some(RecordsResponse { offsets: files.offsets(), is_open, next_offset, cursor, bytes })
    };
    let copied = env.blocking(copy).await?;
    // The topic may have been created again meanwhile, with the same name.
    partitions.table().topic_by_id(topic_id).is_some().then_some(copied)
}

/// Adds a node to the cluster, if both nodes can reach each other.
async fn add_node(
    call: &Call,
    config: &BrokerConfig,
    cluster: &Cluster,
    joining_node: JoiningNode,
    incarnation: Uuid,
) -> Result<Membership, JoinError> {
    check_endpoints(cluster, &joining_node.endpoints, incarnation).await?;
    if let Some(node_id) = joining_node.node_id {
        check_not_running(cluster, node_id).await?;
    }
    if let Some(reached) = call.context.connection.local
        && let Err(error) = addresses::register_reached(config, cluster, reached).await
    {
        tracing::debug!(%error, "cannot add a node to the cluster yet");
        return Err(ProposeError::NoQuorum.into());
    }
    cluster.controller.join(joining_node).await
}

/// Checks that no running node has this id. A node that is still starting is fenced, like one that has failed, but must
/// not be replaced.
async fn check_not_running(cluster: &Cluster, node_id: i32) -> Result<(), JoinError> {
    let image = cluster.controller.image();
    let Some(holder) = image.brokers.get(node_id) else { return Ok(()) };
    for endpoint in cluster.peers.endpoints(&holder.endpoints) {
        let found = greet(cluster, endpoint).await.ok().flatten();
        if found.is_some_and(|found| found.node_id == Some(node_id)) {
            return Err(JoinError::Taken {
                node_id,
                address: format!("{}:{}", endpoint.host, endpoint.port),
            });
        }
    }
    Ok(())
}

/// Asks which node listens at an endpoint; `None` if it sends another answer.
async fn greet(cluster: &Cluster, endpoint: &Endpoint) -> io::Result<Option<Hello>> {
    let message = (Kind::Hello, encode(&hello(cluster)));
    let answer =
        cluster.peers.send_to_address((&endpoint.host, endpoint.port), message, HELLO_TIMEOUT).await?;
    Ok(decode(&answer))
}

/// Registers a member of the cluster that does not know the leader, because its address has changed. It must be
/// running: an old request that arrives late must not replace the registration of its successor.
async fn register(cluster: &Cluster, registration: BrokerRegistration) -> Result<i64, BrokerError> {
    let checked = check_endpoints(cluster, &registration.listeners, registration.incarnation).await;
    checked.map_err(|error| BrokerError::Invalid(error.to_string()))?;
    cluster.controller.register_broker(registration).await
}

/// Checks that a node answers at the addresses that it advertises to other nodes. Its replicas could never get in sync
/// otherwise.
async fn check_endpoints(
    cluster: &Cluster,
    endpoints: &[Endpoint],
    incarnation: Uuid,
) -> Result<(), JoinError> {
    let unreachable =
        |address: String, reason| Err(JoinError::Unreachable { address, node_id: cluster.node_id, reason });
    let endpoints = cluster.peers.endpoints(endpoints);
    if endpoints.is_empty() {
        return unreachable("an unknown address".to_owned(), "it has no host".to_owned());
    }
    for endpoint in endpoints {
        let reason = match greet(cluster, endpoint).await {
            Ok(Some(found)) if found.incarnation == incarnation => continue,
            Ok(_) => "another node listens there".to_owned(),
            Err(error) => error.to_string(),
        };
        return unreachable(format!("{}:{}", endpoint.host, endpoint.port), reason);
    }
    Ok(())
}
