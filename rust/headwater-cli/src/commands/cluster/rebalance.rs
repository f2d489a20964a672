//! `headwater cluster rebalance`

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use headwater_client::admin::{ClusterDescription, TopicDescription};
use headwater_client::{Admin, Node};
use headwater_record::TopicPartition;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;

use super::layout::Layout;
use super::{all_topics, without_removed};
use crate::arguments::examples;
use crate::commands::all_or_failure;
use crate::connect::Connect;
use crate::failure::{Failure, print_to_stderr};
use crate::session::Session;
use crate::table::{self, Table, comma_separated, counted};

/// How often to check which partitions have moved.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Spread replicas and leaders evenly over the nodes
///
/// Use this after adding a node, which has no replicas of existing topics, or with `--drain` before removing one. Clients
/// continue without errors. Each partition keeps its old replicas until the new ones have copied the records. If you press
/// Ctrl-C, the cluster continues to move them.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater cluster rebalance --dry-run",
    "headwater cluster rebalance",
    "headwater cluster rebalance --drain 3",
))]
pub(crate) struct Rebalance {
    /// Move all replicas away from this node; repeat for several
    #[arg(long, value_name = "NODE")]
    drain: Vec<i32>,
    /// Only show which partitions would move
    #[arg(long)]
    dry_run: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: Connect,
}

/// A partition that gets other replicas, or another preferred leader.
#[derive(Serialize)]
struct Change {
    topic: String,
    partition: i32,
    /// Node ids, the preferred leader first.
    from: Vec<i32>,
    to: Vec<i32>,
}

impl Rebalance {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.connect.admin(session).await?;
        let cluster = admin.describe_cluster_with_fenced().await?;
        let moving = admin.list_partition_reassignments().await?;
        let mut topics = all_topics(&admin).await?;
        without_removed(&mut topics, &moving);
        self.check_drained(&cluster, &topics)?;
        self.leave_out_immovable(&cluster, &mut topics);
        let targets = self.plan(cluster, &topics)?;
        let changes = changes(&topics, &targets);
        session.print(if self.json { table::json(&changes) } else { show(&changes) }).await?;
        if self.dry_run {
            return Ok(());
        }
        if targets.is_empty() && moving.is_empty() {
            print_to_stderr("the cluster is balanced");
            return Ok(());
        }
        if !targets.is_empty() {
            let outcomes = admin.alter_partition_reassignments(&targets).await?.into_values();
            all_or_failure(outcomes.map(|outcome| outcome.map_err(Failure::from)).collect())?;
        }
        let partitions = targets.into_keys().chain(moving.into_keys()).collect();
        wait(&admin, &partitions).await?;
        print_to_stderr(&format!("moved {}", counted(partitions.len(), "partition")));
        Ok(())
    }

    fn check_drained(
        &self,
        cluster: &ClusterDescription,
        topics: &[TopicDescription],
    ) -> Result<(), Failure> {
        // A node that was unregistered can still have replicas.
        let replicas = topics.iter().flat_map(|topic| &topic.partitions).flat_map(|one| &one.replicas);
        let known: BTreeSet<i32> =
            cluster.nodes.iter().map(|node| node.id).chain(replicas.copied()).collect();
        match self.drain.iter().find(|id| !known.contains(id)) {
            None => Ok(()),
            Some(id) => Err(Failure::new(format!("there is no node {id}"))
                .hint("`headwater cluster status` lists all nodes")),
        }
    }

    /// Removes the partitions that cannot be moved, and prints why.
    fn leave_out_immovable(&self, cluster: &ClusterDescription, topics: &mut [TopicDescription]) {
        let known: BTreeSet<i32> =
            cluster.nodes.iter().map(|node| node.id).chain(self.drain.clone()).collect();
        let (mut leaderless, mut missing, mut incomplete) = (0_usize, BTreeSet::new(), 0_usize);
        for topic in topics {
            topic.partitions.retain(|partition| {
                let unknown: Vec<i32> =
                    partition.replicas.iter().copied().filter(|id| !known.contains(id)).collect();
                leaderless += usize::from(partition.leader.is_none());
                incomplete += usize::from(!unknown.is_empty());
                missing.extend(unknown.iter().copied());
                partition.leader.is_some() && unknown.is_empty()
            });
        }
        if leaderless > 0 {
            print_to_stderr(&format!("skipping {} without a leader", counted(leaderless, "partition")));
        }
        if let Some(id) = missing.first() {
            let partitions = counted(incomplete, "partition");
            print_to_stderr(&format!(
                "skipping {partitions} with replicas on missing nodes; try `--drain {id}`"
            ));
        }
    }

    fn plan(
        &self,
        cluster: ClusterDescription,
        topics: &[TopicDescription],
    ) -> Result<BTreeMap<TopicPartition, Vec<i32>>, Failure> {
        let drained: BTreeSet<i32> = self.drain.iter().copied().collect();
        let is_target = |node: &Node| !cluster.fenced.contains(&node.id) && !drained.contains(&node.id);
        let nodes: Vec<Node> = cluster.nodes.into_iter().filter(is_target).collect();
        let mut layout = Layout::new(&nodes, topics);
        layout.drain(&drained).map_err(|partition| {
            let message = format!(
                "partition {partition} needs more nodes than the {} that would remain",
                counted(nodes.len(), "active node")
            );
            Failure::new(message).hint("start another node first")
        })?;
        layout.even_out();
        Ok(layout.changes(topics))
    }
}

fn changes(topics: &[TopicDescription], targets: &BTreeMap<TopicPartition, Vec<i32>>) -> Vec<Change> {
    let mut changes = Vec::new();
    for topic in topics {
        for partition in &topic.partitions {
            if let Some(to) = targets.get(&TopicPartition::new(topic.name.as_str(), partition.partition)) {
                changes.push(Change {
                    topic: topic.name.clone(),
                    partition: partition.partition,
                    from: partition.replicas.clone(),
                    to: to.clone(),
                });
            }
        }
    }
    changes
}

fn show(changes: &[Change]) -> String {
    if changes.is_empty() {
        return String::new();
    }
    let mut rows = Table::new(&["TOPIC", "PARTITION", "REPLICAS", "NEW REPLICAS"]);
    for change in changes {
        rows.row([
            change.topic.clone(),
            change.partition.to_string(),
            comma_separated(&change.from),
            comma_separated(&change.to),
        ]);
    }
    rows.render()
}

/// Shows the progress until all partitions have moved.
async fn wait(admin: &Admin, partitions: &BTreeSet<TopicPartition>) -> Result<(), Failure> {
    let template = "{bar:30} {human_pos} of {human_len} partitions moved";
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    let bar = ProgressBar::new(partitions.len() as u64).with_style(style);
    loop {
        let moving = admin.list_partition_reassignments().await?;
        let left = partitions.iter().filter(|partition| moving.contains_key(partition)).count();
        bar.set_position((partitions.len() - left) as u64);
        if left == 0 {
            bar.finish_and_clear();
            return Ok(());
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
