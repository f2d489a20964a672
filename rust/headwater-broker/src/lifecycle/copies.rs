//! Stops a copy of a data directory that is started while the original is running.
//!
//! The copy has the identity of the original. So before a node votes or registers, it checks whether the original
//! answers at the address of the last registration. The leader of the metadata quorum checks this again, in case the
//! copy has an old address or cannot reach the original.

use std::time::Duration;

use futures_util::future::join_all;
use headwater_controller::{BrokerError, Endpoint};
use headwater_env::Env;
use tokio::time::timeout;

use crate::cluster::Cluster;
use crate::peers::{Hello, Kind, decode, encode};

/// How long one attempt waits for a connection and an answer.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long to wait for a process that accepts connections but does not answer: the original, if it is paused, or
/// another program that has the address now.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Checks that no other process runs as this node. `own` are the endpoints of this process.
pub(super) async fn check_not_running(
    env: &Env,
    cluster: &Cluster,
    own: &[Endpoint],
) -> Result<(), BrokerError> {
    let image = cluster.controller.image();
    // The copy of a single node is a separate cluster.
    if image.brokers.len() <= 1 {
        return Ok(());
    }
    let Some(last) = image.brokers.get(cluster.node_id) else { return Ok(()) };
    let endpoints = cluster.peers.endpoints(&last.endpoints).into_iter();
    let checks = endpoints.map(|endpoint| check_endpoint(env, cluster, endpoint, own.contains(endpoint)));
    join_all(checks).await.into_iter().collect()
}

async fn check_endpoint(
    env: &Env,
    cluster: &Cluster,
    Endpoint { host, port, .. }: &Endpoint,
    is_own: bool,
) -> Result<(), BrokerError> {
    let Cluster { cluster_id, node_id, incarnation, .. } = *cluster;
    let hello =
        Hello { incarnation, cluster_id: Some(cluster_id), node_id: Some(node_id), addresses: Vec::new() };
    let address = format!("{host}:{port}");
    let deadline = env.now() + SILENCE_MAX;
    let mut has_warned = false;
    while env.now() < deadline {
        let greeting =
            cluster.peers.send_to_address((host, *port), (Kind::Hello, encode(&hello)), SILENCE_MAX);
        let accepts = async {
            !is_own && matches!(timeout(ATTEMPT_TIMEOUT, env.connect(host, *port)).await, Ok(Ok(_)))
        };
        match tokio::join!(timeout(ATTEMPT_TIMEOUT, greeting), accepts) {
            (Ok(answer), _) => {
                let found = answer.ok().and_then(|answer| decode::<Hello>(&answer));
                if let Some(found) = found
                    && found.node_id == Some(node_id)
                    && found.incarnation != incarnation
                {
                    return Err(BrokerError::Running { node_id, address });
                }
                return Ok(());
            }
            (Err(_), false) => break,
            (Err(_), true) if has_warned => {}
            (Err(_), true) => {
                tracing::warn!(
                    address,
                    "waiting for the process at the last address of this node, which may still be this node"
                );
                has_warned = true;
            }
        }
    }
    Ok(())
}
