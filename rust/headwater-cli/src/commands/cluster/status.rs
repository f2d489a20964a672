//! `headwater cluster status`

use clap::Args;
use headwater_client::admin::{ClusterDescription, TopicDescription};
use serde::Serialize;

use super::all_topics;
use crate::arguments::examples;
use crate::connect::Connect;
use crate::failure::{Failure, print_to_stderr};
use crate::session::Session;
use crate::table::{self, Table, comma_separated, counted, or_dash, text_or_dash};

/// Show nodes, and partitions without a leader or with replicas out of sync
///
/// The controller is the node that leads the metadata quorum; Apache Kafka reports an arbitrary broker instead.
/// `fenced` nodes are registered but not serving. The exit code is 0 even if partitions have problems.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater cluster status",
    "headwater cluster status --json | jq '.under_replicated[]'",
))]
pub(crate) struct Status {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Serialize)]
struct Report {
    cluster_id: String,
    controller: Option<i32>,
    nodes: Vec<NodeRow>,
    partitions: usize,
    /// Partitions without a leader.
    leaderless: Vec<PartitionRow>,
    /// Partitions with a leader and fewer in-sync replicas than assigned ones.
    under_replicated: Vec<PartitionRow>,
}

#[derive(Serialize)]
struct NodeRow {
    id: i32,
    address: String,
    state: &'static str,
    rack: Option<String>,
    controller: bool,
}

#[derive(Serialize)]
struct PartitionRow {
    topic: String,
    partition: i32,
    leader: Option<i32>,
    replicas: Vec<i32>,
    isr: Vec<i32>,
}

impl Status {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.connect.admin(session).await?;
        let cluster = admin.describe_cluster_with_fenced().await?;
        let report = Report::new(cluster, &all_topics(&admin).await?);
        session.print(if self.json { table::json(&report) } else { show(&report) }).await?;
        if !self.json {
            print_to_stderr(&summary(&report));
        }
        Ok(())
    }
}

impl Report {
    fn new(cluster: ClusterDescription, topics: &[TopicDescription]) -> Report {
        let (mut leaderless, mut under_replicated) = (Vec::new(), Vec::new());
        for topic in topics {
            for partition in &topic.partitions {
                let rows = match partition.leader {
                    None => &mut leaderless,
                    Some(_) if partition.isr.len() < partition.replicas.len() => &mut under_replicated,
                    Some(_) => continue,
                };
                rows.push(PartitionRow {
                    topic: topic.name.clone(),
                    partition: partition.partition,
                    leader: partition.leader,
                    replicas: partition.replicas.clone(),
                    isr: partition.isr.clone(),
                });
            }
        }
        let controller = Some(cluster.controller_id).filter(|id| *id >= 0);
        let nodes = cluster.nodes.into_iter().map(|node| NodeRow {
            id: node.id,
            address: format!("{}:{}", node.host, node.port),
            state: if cluster.fenced.contains(&node.id) { "fenced" } else { "active" },
            rack: node.rack,
            controller: Some(node.id) == controller,
        });
        Report {
            cluster_id: cluster.cluster_id,
            controller,
            nodes: nodes.collect(),
            partitions: topics.iter().map(|topic| topic.partitions.len()).sum(),
            leaderless,
            under_replicated,
        }
    }
}

fn show(report: &Report) -> String {
    let mut nodes = Table::new(&["NODE", "ADDRESS", "STATE", "RACK", "CONTROLLER"]);
    for node in &report.nodes {
        nodes.row([
            node.id.to_string(),
            node.address.clone(),
            node.state.to_owned(),
            text_or_dash(node.rack.as_deref().unwrap_or_default()),
            if node.controller { "yes" } else { "-" }.to_owned(),
        ]);
    }
    let mut text = nodes.render();
    if !report.leaderless.is_empty() || !report.under_replicated.is_empty() {
        let mut partitions = Table::new(&["TOPIC", "PARTITION", "LEADER", "REPLICAS", "ISR"]);
        for row in report.leaderless.iter().chain(&report.under_replicated) {
            partitions.row([
                row.topic.clone(),
                row.partition.to_string(),
                or_dash(row.leader),
                comma_separated(&row.replicas),
                comma_separated(&row.isr),
            ]);
        }
        text.push('\n');
        text.push_str(&partitions.render());
    }
    text
}

fn summary(report: &Report) -> String {
    let (leaderless, under_replicated) = (report.leaderless.len(), report.under_replicated.len());
    let verdict = match leaderless + under_replicated {
        0 => "all replicas are in sync".to_owned(),
        _ => format!("without a leader: {leaderless}, with replicas out of sync: {under_replicated}"),
    };
    format!("cluster {}, {}; {verdict}", report.cluster_id, counted(report.partitions, "partition"))
}
