//! Waits until replicas and votes have moved, and says which nodes that depends on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headwater_client::Admin;
use headwater_record::TopicPartition;

use super::all_topics;
use super::settings::NodeSettings;
use crate::failure::{Failure, print_to_stderr};
use crate::table::{comma_separated, counted};

/// How often to check which partitions have moved.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Number of checks after which the nodes that are waited for are looked up. Quick moves end before that.
const CHECKS_PER_REPORT: u32 = 4;

/// Prints each reason for a wait once, and again if it returns.
#[derive(Default)]
struct Reasons(BTreeSet<String>);

impl Reasons {
    fn report(&mut self, reasons: BTreeSet<String>) {
        for reason in reasons.difference(&self.0) {
            print_to_stderr(reason);
        }
        self.0 = reasons;
    }
}

/// Shows the progress until none of the partitions is being moved.
pub(super) async fn wait_for_replicas(
    admin: &Admin,
    targets: &BTreeMap<TopicPartition, Vec<i32>>,
) -> Result<(), Failure> {
    let template = "{bar:30} {human_pos} of {human_len} partitions moved";
    let bar = crate::progress::bar(template, targets.len() as u64);
    let mut reasons = Reasons::default();
    for check in 1_u32.. {
        let mut moving = admin.list_partition_reassignments().await?;
        moving.retain(|partition, _| targets.contains_key(partition));
        bar.set_position((targets.len() - moving.len()) as u64);
        if moving.is_empty() {
            break;
        }
        if check.is_multiple_of(CHECKS_PER_REPORT) {
            let awaited = awaited_nodes(admin, &moving).await?;
            bar.suspend(|| reasons.report(awaited));
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    bar.finish_and_clear();
    Ok(())
}

/// Returns one line for each node that must catch up before the `moving` partitions have moved.
async fn awaited_nodes(
    admin: &Admin,
    moving: &BTreeMap<TopicPartition, Vec<i32>>,
) -> Result<BTreeSet<String>, Failure> {
    let running = admin.describe_cluster_with_fenced().await?;
    let is_running =
        |id: i32| running.nodes.iter().any(|node| node.id == id) && !running.fenced.contains(&id);
    let mut awaited = BTreeSet::new();
    for topic in all_topics(admin).await? {
        for partition in &topic.partitions {
            let name = TopicPartition::new(topic.name.as_str(), partition.partition);
            let Some(removed) = moving.get(&name) else { continue };
            // Without a leader, there is nothing to copy from until an old replica returns.
            let is_awaited = |id: &&i32| match partition.leader {
                Some(_) => !removed.contains(id) && !partition.isr.contains(id),
                None => !is_running(**id),
            };
            awaited.extend(partition.replicas.iter().filter(is_awaited).copied());
        }
    }
    let line = |id| {
        if is_running(id) {
            format!("waiting for node {id} to copy records")
        } else {
            format!(
                "waiting for node {id}, which is not running: start it, or run this command with `--drain {id}` or `--cancel`"
            )
        }
    };
    Ok(awaited.into_iter().map(line).collect())
}

/// Checks that the partitions have their `targets`, and that the `drained` nodes have no replicas.
pub(super) async fn check_outcome(
    admin: &Admin,
    targets: &BTreeMap<TopicPartition, Vec<i32>>,
    drained: &[i32],
) -> Result<(), Failure> {
    // The node that describes the topics may not have applied the last change yet.
    for _ in 1..CHECKS_PER_REPORT {
        if compare(admin, targets, drained).await.is_ok() {
            return Ok(());
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    compare(admin, targets, drained).await
}

async fn compare(
    admin: &Admin,
    targets: &BTreeMap<TopicPartition, Vec<i32>>,
    drained: &[i32],
) -> Result<(), Failure> {
    let topics = all_topics(admin).await?;
    let sorted = |ids: &[i32]| ids.iter().copied().collect::<BTreeSet<i32>>();
    let mut unmoved = 0_usize;
    let mut remaining = None;
    for topic in &topics {
        for partition in &topic.partitions {
            let name = TopicPartition::new(topic.name.as_str(), partition.partition);
            if targets.get(&name).is_some_and(|to| sorted(to) != sorted(&partition.replicas)) {
                unmoved += 1;
            }
            if remaining.is_none()
                && let Some(id) = partition.replicas.iter().find(|id| drained.contains(id))
            {
                remaining = Some((*id, name));
            }
        }
    }
    match remaining {
        _ if unmoved > 0 => Err(Failure::new(format!(
            "{} did not move as planned: another command has cancelled or changed the moves",
            counted(unmoved, "partition")
        ))),
        Some((id, name)) => Err(Failure::new(format!("node {id} still has replicas, for example of {name}"))
            .hint(
                "run this command again when `headwater cluster status` shows a leader for every partition",
            )),
        None => Ok(()),
    }
}

/// Waits until other nodes have the votes of the `drained` ones. Prints a warning if there are no such nodes.
pub(super) async fn wait_for_votes(admin: &Admin, drained: &[i32]) -> Result<(), Failure> {
    let mut reasons = Reasons::default();
    for check in 1_u32.. {
        let members = admin.quorum_members().await?;
        let Some(id) = drained.iter().find(|id| members.voters.contains(id)) else { break };
        if check.is_multiple_of(CHECKS_PER_REPORT) {
            let cluster = admin.describe_cluster_with_fenced().await?;
            let settings = NodeSettings::read(admin, &cluster).await?;
            let is_spare = |id: &i32| !drained.contains(id) && !settings.drained.contains(id);
            let spare: Vec<i32> = members.observers.into_iter().filter(is_spare).collect();
            if spare.is_empty() {
                for id in drained.iter().filter(|id| members.voters.contains(id)) {
                    print_to_stderr(&format!(
                        "warning: node {id} keeps its vote in the metadata quorum, because no other node can take it: \
                         without node {id}, the quorum survives fewer failures until you add a node"
                    ));
                }
                break;
            }
            let are_stopped = spare.iter().all(|id| cluster.fenced.contains(id));
            let stopped = if are_stopped { ", which is not running," } else { "" };
            let nodes = comma_separated(&spare).replace(',', " or ");
            reasons.report(
                [format!("waiting for node {nodes}{stopped} to take over the vote of node {id}")].into(),
            );
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    Ok(())
}
