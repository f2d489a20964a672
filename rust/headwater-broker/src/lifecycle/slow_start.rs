//! Runs during a slow start: reports a missing quorum, and sends waiting clients to other brokers.

use std::convert::Infallible;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::network::StartupGate;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Explains a missing quorum, and stops holding clients that other brokers can serve. Runs until the future is dropped.
///
/// The recovery of the logs can take minutes. A registered node has current metadata, in which it is fenced, so its
/// answers send clients to the other brokers. A node that `is_new` keeps holding them: they would create topics before
/// the cluster is complete.
pub(super) async fn assist(cluster: &Cluster, gate: &StartupGate, is_new: bool) -> Infallible {
    let mut was_registered = false;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let has_quorum = cluster.confirmed_leader().await.is_some();
        gate.startup.set_obstacle((!has_quorum).then(|| missing_quorum(cluster)));
        let image = cluster.controller.image();
        let others_serve = image.brokers.unfenced().any(|broker| broker.node_id != cluster.node_id);
        if was_registered && has_quorum && others_serve && !is_new {
            gate.open_to_clients();
        }
        was_registered = cluster.broker_epoch() >= 0;
    }
}

fn missing_quorum(cluster: &Cluster) -> String {
    let voters: Vec<String> = cluster.voters().iter().map(i32::to_string).collect();
    if voters.is_empty() {
        return "the leader of the metadata quorum has not contacted this node, and must be able to reach its \
                advertised address"
            .to_owned();
    }
    let cause = format!(
        "the metadata quorum has no leader; more than half of its voters ({}) must run and reach each other \
         (if their disks are lost, see `headwater cluster recover`)",
        voters.join(", ")
    );
    [cause].into_iter().chain(cluster.peers.failures()).collect::<Vec<_>>().join("; ")
}
