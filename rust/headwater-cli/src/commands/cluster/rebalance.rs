//! `headwater cluster rebalance`

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use headwater_client::admin::{ClusterDescription, TopicDescription};
use headwater_client::{Admin, ErrorCode};
use headwater_record::TopicPartition;
use serde::Serialize;

use super::layout::Layout;
use super::settings::{self, NodeSettings};
use super::{all_topics, progress, without_removed};
use crate::client_flags::ClientFlags;
use crate::failure::{Failure, all_or_failure, print_to_stderr};
use crate::options::{examples, parse_rate};
use crate::session::Session;
use crate::table::{self, Table, comma_separated, counted};

/// Spread replicas and leaders evenly over the nodes and racks
///
/// Use this after adding a node, which has no replicas of existing topics, or with `--drain` before removing one. Clients
/// continue without errors. Each partition keeps its old replicas until the new ones have copied the records.
///
/// Ctrl-C only ends the wait: the cluster continues to move the partitions, and keeps the throttle. Run the command
/// again to wait for them and remove the throttle, or with `--cancel` to stop them.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater cluster rebalance --dry-run",
    "headwater cluster rebalance --throttle 50MB",
    "headwater cluster rebalance --drain 3",
    "headwater cluster rebalance --cancel",
))]
pub(crate) struct Rebalance {
    /// Move all replicas and the vote away from this node, and give it no new ones; repeat for several
    #[arg(long, value_name = "NODE")]
    drain: Vec<i32>,
    /// Use a drained node again; repeat for several
    #[arg(long, value_name = "NODE")]
    undrain: Vec<i32>,
    /// Limit the bytes per second that each node sends and receives for the moves, for example `50MB`
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    throttle: Option<u64>,
    /// Cancel all moves in progress; these partitions keep their old replicas
    #[arg(long, conflicts_with_all = ["drain", "undrain", "throttle", "dry_run", "json"])]
    cancel: bool,
    /// Only show which partitions would move
    #[arg(long)]
    dry_run: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientFlags,
}

/// Says what happens next if a signal ends the command while this exists.
struct InterruptNote<'a>(&'a Session);

impl Drop for InterruptNote<'_> {
    fn drop(&mut self) {
        if self.0.interrupt.is_cancelled() {
            print_to_stderr(
                "the moves continue: run this command again to wait for them, or with `--cancel` to stop them",
            );
        }
    }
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
        let admin = self.client.admin(session).await?;
        let cluster = admin.describe_cluster_with_fenced().await?;
        let nodes = NodeSettings::read(&admin, &cluster).await?;
        if self.cancel {
            return cancel(&admin, &nodes).await;
        }
        let moving = admin.list_partition_reassignments().await?;
        let current = all_topics(&admin).await?;
        let mut topics = current.clone();
        without_removed(&mut topics, &moving);
        self.check_drained(&cluster, &topics)?;
        let mut targets = Layout::new(&[], &topics).into_partitions();
        targets.retain(|partition, _| moving.contains_key(partition));
        self.leave_out_immovable(&cluster, &mut topics);
        let planned = self.plan(&cluster, &nodes, &topics)?;
        let changes = changes(&topics, &planned);
        session.print(if self.json { table::json(&changes) } else { show(&changes) }).await?;
        if self.dry_run {
            if planned.is_empty() {
                print_to_stderr("no further partitions would move");
            }
            return Ok(());
        }
        targets.extend(planned.clone());
        settings::set_drained(&admin, &cluster, &self.undrain, false).await?;
        settings::set_drained(&admin, &cluster, &self.drain, true).await?;
        if let Some(rate) = self.throttle {
            settings::throttle(&admin, &cluster, &current, &targets, rate).await?;
        }
        let _note = InterruptNote(session);
        if !planned.is_empty() {
            let outcomes = admin.alter_partition_reassignments(&planned).await?.into_values();
            all_or_failure(outcomes.map(|outcome| outcome.map_err(Failure::from)).collect())?;
        }
        self.finish(&admin, &cluster, &nodes, &targets).await
    }

    /// Waits until the partitions have their `targets`, and the drained nodes have no vote.
    async fn finish(
        &self,
        admin: &Admin,
        cluster: &ClusterDescription,
        nodes: &NodeSettings,
        targets: &BTreeMap<TopicPartition, Vec<i32>>,
    ) -> Result<(), Failure> {
        progress::wait_for_replicas(admin, targets).await?;
        remove_throttle(admin).await?;
        progress::check_outcome(admin, targets, &self.drain).await?;
        // Brokers elect preferred leaders only periodically, and not at all without `auto.leader.rebalance.enable`.
        if let count @ 1.. = admin.elect_preferred_leaders().await? {
            print_to_stderr(&format!("changed the leader of {}", counted(count, "partition")));
        }
        print_to_stderr(&match targets.len() {
            0 => "the cluster is balanced".to_owned(),
            count => format!("moved {}", counted(count, "partition")),
        });
        if nodes.moves_votes && !self.drain.is_empty() {
            progress::wait_for_votes(admin, &self.drain).await?;
        }
        for id in &self.drain {
            let is_running = cluster.nodes.iter().any(|node| node.id == *id) && !cluster.fenced.contains(id);
            let first = if is_running { "stop it, then " } else { "" };
            print_to_stderr(&format!("node {id} is drained: {first}run `headwater cluster unregister {id}`"));
        }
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
        if let Some(id) = self.drain.iter().find(|id| self.undrain.contains(id)) {
            return Err(Failure::usage(format!("node {id} is given for both `--drain` and `--undrain`")));
        }
        match self.drain.iter().chain(&self.undrain).find(|id| !known.contains(id)) {
            None => Ok(()),
            Some(id) => Err(Failure::new(format!("there is no node {id}"))
                .hint("`headwater cluster status` lists all nodes")),
        }
    }

    /// Removes the partitions that cannot be moved, and prints why.
    fn leave_out_immovable(&self, cluster: &ClusterDescription, topics: &mut [TopicDescription]) {
        let known: BTreeSet<i32> =
            cluster.nodes.iter().map(|node| node.id).chain(self.drain.clone()).collect();
        let mut leaderless = 0_usize;
        let mut missing = BTreeSet::new();
        let mut incomplete = 0_usize;
        for topic in topics {
            topic.partitions.retain(|partition| {
                let unknown: Vec<i32> =
                    partition.replicas.iter().copied().filter(|id| !known.contains(id)).collect();
                if partition.leader.is_none() {
                    leaderless += 1;
                }
                if !unknown.is_empty() {
                    incomplete += 1;
                }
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

    /// Returns the partitions that should get other replicas, or another preferred leader.
    fn plan(
        &self,
        cluster: &ClusterDescription,
        nodes: &NodeSettings,
        topics: &[TopicDescription],
    ) -> Result<BTreeMap<TopicPartition, Vec<i32>>, Failure> {
        let earlier =
            nodes.drained.iter().filter(|id| !self.undrain.contains(id) && !self.drain.contains(id));
        let earlier: Vec<i32> = earlier.copied().collect();
        for id in &earlier {
            print_to_stderr(&format!(
                "node {id} is drained and gets no replicas; `--undrain {id}` uses it again"
            ));
        }
        let mut layout = Layout::new(&cluster.nodes, topics);
        layout.exclude(&[&cluster.fenced[..], &self.drain, &earlier].concat());
        let racks_before = layout.rack_counts();
        layout.drain(&self.drain).map_err(|partition| {
            let message = format!(
                "partition {partition} needs more nodes than the {} that would remain",
                counted(layout.usable_nodes(), "active node")
            );
            Failure::new(message).hint("start another node first")
        })?;
        layout.spread_over_racks();
        layout.even_out();
        let fewer =
            layout.rack_counts().into_iter().zip(racks_before).filter(|(after, before)| after < before);
        if let count @ 1.. = fewer.count() {
            let partitions = counted(count, "partition");
            print_to_stderr(&format!("warning: {partitions} will be in fewer racks than before"));
        }
        Ok(layout.changes(topics))
    }
}

/// Cancels all reassignments.
async fn cancel(admin: &Admin, nodes: &NodeSettings) -> Result<(), Failure> {
    let moving: Vec<TopicPartition> = admin.list_partition_reassignments().await?.into_keys().collect();
    let mut outcomes = admin.cancel_partition_reassignments(&moving).await?;
    // These have been completed in the meantime.
    outcomes.retain(|_, outcome| {
        !outcome.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::NoReassignmentInProgress))
    });
    print_to_stderr(&match outcomes.values().filter(|outcome| outcome.is_ok()).count() {
        0 if outcomes.is_empty() => "no partition is being moved".to_owned(),
        count => format!("cancelled the moves of {}", counted(count, "partition")),
    });
    remove_throttle(admin).await?;
    for id in &nodes.drained {
        print_to_stderr(&format!("node {id} stays drained; `--undrain {id}` uses it again"));
    }
    all_or_failure(outcomes.into_values().map(|outcome| outcome.map_err(Failure::from)).collect()).map(drop)
}

async fn remove_throttle(admin: &Admin) -> Result<(), Failure> {
    if settings::unthrottle(admin).await? {
        print_to_stderr("removed the throttle");
    }
    Ok(())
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
