//! Explains the health of a cluster: whether this client reaches it, and the state of its nodes.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use headwater_client::admin::{ClusterHealth, NodeHealth, NodeState, PartitionHealth, Verdict};
use headwater_client::{Admin, ClientError};

use crate::Severity::{Error, Warning};
use crate::{Finding, Findings, counted, is_headwater, named, serving};

/// How long to wait for a server that the check of the health has not reached.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks that this client can log in, and reaches the nodes that the cluster considers active.
pub(crate) async fn connection(admin: &Admin, health: &ClusterHealth) -> Findings {
    if health.nodes.is_empty() {
        return vec![match admin.client().refresh_metadata(&[], LOGIN_TIMEOUT).await {
            Err(error @ ClientError::Authentication { .. }) => Error.finding(
                "login",
                error.to_string(),
                "use the `client.properties` of this cluster, and the port of the listener that it is meant for",
            ),
            _ => Error.finding(
                "no_server",
                health.reasons.join("; "),
                "check the address, and that a server runs there. A server that listens on 127.0.0.1 is not reachable \
                 from other machines or containers, and a container must publish its port",
            ),
        }];
    }
    if let Some(finding) = address_of_another_cluster(health).or_else(|| shared_address(health)) {
        return vec![finding];
    }
    let mut unreachable: Vec<_> =
        health.nodes.iter().filter(|node| node.state == NodeState::Unreachable).collect();
    // Without a quorum, failed nodes remain active in the metadata.
    if unreachable.is_empty() || health.controller.is_none() {
        return Vec::new();
    }
    let Ok(cluster) = admin.describe_cluster_with_fenced().await else { return Vec::new() };
    let is_active = |id| cluster.nodes.iter().any(|node| node.id == id) && !cluster.fenced.contains(&id);
    unreachable.retain(|node| node.id.is_some_and(is_active));
    unreachable.into_iter().map(advertised_address).collect()
}

/// Finds a node that sends its clients to another cluster, as behind a tunnel or with a remapped port of a container.
fn address_of_another_cluster(health: &ClusterHealth) -> Option<Finding> {
    // A bootstrap server of another cluster has no node id.
    let node = health.nodes.iter().find(|node| node.state == NodeState::Foreign && node.id.is_some())?;
    Some(Error.finding(
        "advertised_address",
        format!("the cluster advertises {}, but a node of another cluster answers there", node.address),
        "Headwater's clients refuse it, but other clients read and write that cluster. Set `advertised.listeners` to the \
         address at which clients reach this node; for a container or a tunnel, with its published port",
    ))
}

/// Finds nodes that advertise the same address, as containers with copied settings do.
fn shared_address(health: &ClusterHealth) -> Option<Finding> {
    let active = || health.nodes.iter().filter(|node| node.state == NodeState::Active);
    let mut seen = BTreeSet::new();
    let address = &active().find(|node| !seen.insert(&node.address))?.address;
    let nodes = named(active().filter(|node| node.address == *address).map(NodeHealth::name));
    Some(Error.finding(
        "advertised_address",
        format!("several nodes advertise {address}, so clients reach only one of them ({nodes})"),
        "give each node its own address in `advertised.listeners`, and restart it",
    ))
}

fn advertised_address(node: &NodeHealth) -> Finding {
    let NodeHealth { address, detail, .. } = node;
    let host = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
    let cause = match host.parse::<IpAddr>() {
        Ok(ip) if !ip.is_loopback() => {
            "it may be private to the network of the cluster, or behind a firewall"
        }
        Err(_) if host != "localhost" => {
            "the name may only be known inside the network of the cluster, as in Docker"
        }
        _ => "it only works on the node's own machine, and with the port that a container publishes",
    };
    Error.finding(
        "advertised_address",
        format!(
            "the cluster reports {} as active at {address}, but this client cannot connect there: {}",
            node.name(),
            detail.as_deref().unwrap_or("no answer")
        ),
        format!(
            "clients use the bootstrap address only to learn this one, and {cause}. Set `advertised.listeners` of the \
             node to an address that clients can reach, or map it to the end of a tunnel with the client setting \
             `headwater.address.map`. If the node has only just failed, check again in 15 seconds"
        ),
    )
}

/// Checks the metadata quorum and each node.
pub(crate) fn states(health: &ClusterHealth) -> Findings {
    let mut findings = Findings::new();
    if health.controller.is_none() {
        findings.push(no_quorum(health));
    }
    for node in &health.nodes {
        let name = node.name();
        let address = &node.address;
        let detail = node.detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default();
        let explained = match node.state {
            NodeState::Active => None,
            NodeState::Isolated if health.controller.is_none() => None,
            NodeState::Unreachable => {
                Some(("node_down", format!("does not answer at {address}"), remedy_for_down(health, node)))
            }
            NodeState::Starting => {
                Some(("node_starting", "is starting".into(), "wait, or provide what it is waiting for"))
            }
            NodeState::Fenced => Some((
                "node_fenced",
                "runs, but the cluster lets it lead no partitions".into(),
                "after a pause, it returns by itself; otherwise read its log",
            )),
            NodeState::Isolated => Some((
                "node_isolated",
                "runs, but is cut off from the metadata quorum".into(),
                "repair the network between the nodes, and check the addresses that they advertise to each other",
            )),
            NodeState::Foreign => Some((
                "other_cluster",
                "is not part of this cluster".into(),
                "remove it from the bootstrap servers, or clients will use either cluster at random",
            )),
        };
        if let Some((kind, state, remedy)) = explained {
            findings.push(Warning.finding(kind, format!("{name} {state}{detail}"), remedy));
        }
        findings.extend(node.problems.iter().map(|problem| {
            Warning.finding(
                "node_problem",
                format!("{name}: {problem}"),
                "the log of the node has the details",
            )
        }));
    }
    findings
}

/// Returns what to do about a node that is down. Its replicas can only move with a quorum, from a leader, and to a node
/// that has no replica of that partition yet.
fn remedy_for_down(health: &ClusterHealth, node: &NodeHealth) -> &'static str {
    let is_own = |one: &&PartitionHealth| node.id.is_some_and(|id| one.replicas.contains(&id));
    if health.controller.is_none() || health.leaderless.iter().any(|one| is_own(&one)) {
        "start it; its log says why it has stopped"
    } else if health
        .under_replicated
        .iter()
        .filter(is_own)
        .any(|one| one.replicas.len() > serving(health).count())
    {
        "start it; its log says why it has stopped. If it is gone for good, start a new machine with its `--node-id`"
    } else {
        "start it; its log says why it has stopped. If it is gone for good, move its replicas to other nodes and \
         unregister it"
    }
}

fn no_quorum(health: &ClusterHealth) -> Finding {
    let needs = match health.voters.len() {
        0 => String::new(),
        count => format!("; it needs {} of its {}", count / 2 + 1, counted(count, "voter")),
    };
    let recovery = if is_headwater(health) {
        ". If most are lost for good, see `headwater cluster recover`"
    } else {
        ""
    };
    Error.finding(
        "no_quorum",
        format!(
            "the metadata quorum has no leader, so no topic can change and no partition can fail over{needs}"
        ),
        format!("start the missing voters, or reconnect them{recovery}"),
    )
}

/// Passes on the reasons of a verdict that no other finding explains.
pub(crate) fn other_reasons(health: &ClusterHealth) -> Option<Finding> {
    let (kind, remedy) = match health.verdict {
        Verdict::Healthy => return None,
        Verdict::Unknown => ("incomplete", "log in as a user who has that permission"),
        _ => ("degraded", "`headwater cluster status` shows each node and topic"),
    };
    Some(Warning.finding(kind, health.reasons.join("; "), remedy))
}
