//! The health of a cluster: one verdict for commands, monitors and probes.
//!
//! ```text
//!   survey    asks every node, all at once                    ─┐
//!   details   partitions and moves, from the best-informed one ─┴─▶ judge ─▶ ClusterHealth
//! ```
//!
//! The metadata alone is not enough: without a quorum it cannot change, so it still lists failed nodes as active and in
//! sync. All steps share one time limit, so nodes that do not answer cannot delay the verdict.

mod details;
mod judge;
mod survey;

use std::fmt;
use std::time::Duration;

use headwater_macros::boxed;
use serde::Serialize;
use survey::Survey;

use super::Admin;
use crate::wording::counted;

/// How long a check takes at most.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);
/// The number of reasons in a headline.
const HEADLINE_REASONS_MAX: usize = 3;

/// How well a cluster works, from best to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// All nodes serve without problems, and all replicas are in sync.
    #[default]
    Healthy,
    /// The check has found no failure, but lacks a permission that it needs to rule one out.
    Unknown,
    /// Something has failed, but clients can use every partition, at the latest after a failover.
    Degraded,
    /// No node serves, the metadata quorum has no leader, or a partition cannot be read or written.
    Unavailable,
}

/// What a node does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// It serves clients.
    Active,
    /// It runs, but has not finished its start.
    Starting,
    /// It runs, but the cluster lets it lead no partitions.
    Fenced,
    /// It runs, but reaches no leader of the metadata quorum.
    Isolated,
    /// It does not answer at its advertised address.
    Unreachable,
    /// A broker of another cluster answers at its advertised address, or it is a bootstrap server of another cluster.
    Foreign,
}

/// The result of [`Admin::cluster_health`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct ClusterHealth {
    /// The verdict.
    pub verdict: Verdict,
    /// Why the cluster is not healthy, the most serious reason first.
    pub reasons: Vec<String>,
    /// A permission without which the check may have missed a problem. It is also the last of the `reasons`.
    pub missing_permission: Option<&'static str>,
    /// The id of the cluster, if a node has reported it.
    pub cluster_id: Option<String>,
    /// The leader of the metadata quorum.
    pub controller: Option<i32>,
    /// The voters of the metadata quorum; empty if the cluster does not report them.
    pub voters: Vec<i32>,
    /// The registered nodes by id, then the bootstrap servers that are not registered.
    pub nodes: Vec<NodeHealth>,
    /// The number of partitions.
    pub partitions: usize,
    /// All topics, by name.
    pub topics: Vec<TopicHealth>,
    /// The partitions without a leader that answers, and without a replica that is about to take over.
    pub leaderless: Vec<PartitionHealth>,
    /// The other partitions that reject writes with `acks=all`, because too few in-sync replicas work.
    pub below_min_isr: Vec<PartitionHealth>,
    /// The partitions with a leader and a replica that is out of sync or does not work. Replicas that a move adds do
    /// not count.
    pub under_replicated: Vec<PartitionHealth>,
    /// The partitions whose replicas are being changed.
    pub moves: Vec<Move>,
}

/// The health of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NodeHealth {
    /// Its id; `None` if it is not registered in this cluster.
    pub id: Option<i32>,
    /// `host:port`.
    pub address: String,
    /// What it does.
    pub state: NodeState,
    /// Its rack.
    pub rack: Option<String>,
    /// Whether it leads the metadata quorum.
    pub controller: bool,
    /// Whether it votes in the metadata quorum.
    pub voter: bool,
    /// Whether it is drained, and gets no new replicas.
    pub drained: bool,
    /// Why it is unreachable or foreign, or what its start waits for.
    pub detail: Option<String>,
    /// Lasting conditions that it reports, such as a full disk. Apache Kafka reports none.
    pub problems: Vec<String>,
    /// The decisions of the last day that can have discarded acknowledged records, as far as it knows them. They do
    /// not affect the verdict. Apache Kafka reports none.
    pub losses: Vec<Loss>,
    /// What it has served since its start. Apache Kafka does not report this.
    pub traffic: Option<Traffic>,
    /// How long it took to answer a request of the check, without connecting and logging in.
    pub response_micros: Option<u64>,
}

/// A decision that can have discarded acknowledged records, such as an unclean election.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Loss {
    /// What was decided, and for which partitions.
    pub description: String,
    /// How long ago it was last decided.
    pub age_seconds: u64,
}

/// Totals since the start of a node. Records and bytes are those of clients, without replication.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Traffic {
    /// The records that producers have appended.
    pub records_in: u64,
    /// The size of their batches.
    pub bytes_in: u64,
    /// The size of the batches that consumers have fetched.
    pub bytes_out: u64,
    /// The number of Produce requests.
    pub produce_requests: u64,
    /// The time that they took, including the waits for the disk and for replicas.
    pub produce_micros: u64,
    /// The number of flushes, also those of replicated records.
    pub flushes: u64,
    /// The time that they took.
    pub flush_micros: u64,
}

/// The number of a topic's partitions in each list of [`ClusterHealth`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct TopicHealth {
    /// Its name.
    pub name: String,
    /// All partitions.
    pub partitions: usize,
    /// See [`ClusterHealth::leaderless`].
    pub leaderless: usize,
    /// See [`ClusterHealth::below_min_isr`].
    pub below_min_isr: usize,
    /// See [`ClusterHealth::under_replicated`].
    pub under_replicated: usize,
    /// See [`ClusterHealth::moves`].
    pub moving: usize,
}

/// A partition that is not healthy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PartitionHealth {
    /// Its topic.
    pub topic: String,
    /// Its index.
    pub partition: i32,
    /// Its leader according to the metadata.
    pub leader: Option<i32>,
    /// The assigned replicas.
    pub replicas: Vec<i32>,
    /// The in-sync replicas according to the metadata, which may include nodes that have failed since.
    pub isr: Vec<i32>,
    /// The replicas whose node serves clients, but cannot write their log.
    pub unwritable: Vec<i32>,
}

/// A running reassignment of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Move {
    /// The topic.
    pub topic: String,
    /// The index of the partition.
    pub partition: i32,
    /// The nodes that get a replica.
    pub adding: Vec<i32>,
    /// The nodes that lose theirs.
    pub removing: Vec<i32>,
}

impl Admin {
    /// Asks the metadata quorum and every node, and judges the cluster. Returns within 4 seconds, whichever nodes are
    /// down. If no node answers, the cluster is [`Verdict::Unavailable`].
    #[boxed]
    pub async fn cluster_health(&self) -> ClusterHealth {
        let deadline = self.client.env().now() + CHECK_TIMEOUT;
        let survey = self.survey(|_| false).await;
        // Remember the nodes, so that the next check finds the cluster even if the bootstrap servers have failed.
        let cluster = survey.source().and_then(|source| source.cluster.as_ref());
        if let Some(cluster) = cluster {
            *self.monitored.lock() = Some(cluster.clone());
        }
        let details = details::read(&self.client, &survey, deadline).await;
        judge::judge(&survey, details)
    }

    /// Returns why the metadata quorum has no leader, if the running nodes report that. A change of the metadata would
    /// then wait until it times out. Returns as soon as a majority has confirmed the leader, and `None` for Apache
    /// Kafka, whose brokers only reveal a lost quorum by timeouts.
    #[boxed]
    pub async fn missing_quorum(&self) -> Option<String> {
        let is_done = |survey: &Survey| {
            survey.answers().any(|answer| answer.status.is_none())
                || survey.leader().is_some() && survey.has_majority()
        };
        let survey = self.survey(is_done).await;
        let is_missing = survey.leader().is_none() && survey.answers().any(|answer| answer.is_isolated());
        is_missing.then(|| judge::missing_quorum(&survey))
    }

    async fn survey(&self, is_done: impl Fn(&Survey) -> bool) -> Survey<'_> {
        let monitored = self.monitored.lock().clone();
        let mut addresses = self.client.known_addresses();
        let nodes = monitored.iter().flat_map(|cluster| &cluster.nodes);
        addresses.extend(nodes.filter_map(|node| self.client.address_of(node)));
        let last_id = monitored.map(|cluster| cluster.cluster_id).or_else(|| self.client.cluster_id());
        Survey::take(&self.client, addresses, last_id, is_done).await
    }
}

impl ClusterHealth {
    /// Returns the verdict and its main reasons in one line.
    pub fn headline(&self) -> String {
        let why = match self.reasons.split_at_checked(HEADLINE_REASONS_MAX) {
            _ if self.reasons.is_empty() => {
                let nodes = counted(self.nodes.len(), "node");
                let partitions = counted(self.partitions, "partition");
                let moves = match self.moves.len() {
                    0 => "all replicas are in sync".to_owned(),
                    count => format!("{count} moving"),
                };
                format!("{nodes}, {partitions}, {moves}")
            }
            Some((main, others @ [_, ..])) => format!("{}; and {} more", main.join("; "), others.len()),
            _ => self.reasons.join("; "),
        };
        format!("{}: {why}", self.verdict)
    }
}

impl NodeHealth {
    /// Returns how messages refer to the node: by its id, or else by its address.
    pub fn name(&self) -> String {
        self.id.map_or_else(|| format!("the node at {}", self.address), |id| format!("node {id}"))
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&format!("{self:?}").to_lowercase())
    }
}

impl fmt::Display for NodeState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&format!("{self:?}").to_lowercase())
    }
}
