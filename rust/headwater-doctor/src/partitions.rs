//! Explains why partitions are unavailable or under-replicated, and reports records that they may have lost.

use std::collections::{BTreeMap, BTreeSet};

use headwater_client::admin::{ClusterHealth, NodeState, PartitionHealth};

use crate::Severity::{Error, Warning};
use crate::{Finding, Findings, counted, is_headwater, named};

/// Checks that every partition has a leader, and that its replicas are in sync.
pub(crate) fn check(health: &ClusterHealth) -> Findings {
    let replicas = Replicas::new(health);
    Findings::from_iter(
        [replicas.leaderless(), replicas.below_min_isr(), replicas.under_replicated()].into_iter().flatten(),
    )
}

/// Finds the replicas that keep partitions from working.
struct Replicas<'a> {
    health: &'a ClusterHealth,
    running: BTreeSet<i32>,
}

impl<'a> Replicas<'a> {
    fn new(health: &'a ClusterHealth) -> Self {
        // Without a quorum, every node that runs is isolated.
        let usual = if health.controller.is_some() { NodeState::Active } else { NodeState::Isolated };
        let running = health.nodes.iter().filter(|node| [NodeState::Active, usual].contains(&node.state));
        Replicas { health, running: running.filter_map(|node| node.id).collect() }
    }

    fn leaderless(&self) -> Option<Finding> {
        let partitions = Vec::from_iter(&self.health.leaderless);
        let problem =
            format!("clients cannot read or write {}, for lack of a leader", describe(&partitions)?);
        let mut remedy = self
            .repair(&partitions)
            .unwrap_or("check again in 15 seconds, in case an election is due".into());
        let has_stopped = nodes(&partitions, |_, id| !self.running.contains(id)).is_some();
        if has_stopped && self.health.controller.is_some() && is_headwater(self.health) {
            remedy += ". If the disk of a node is lost for good, give up its records: start it with an empty data \
                       directory, and add `-c headwater.accept.data.loss=true` to its usual command for that start";
        }
        let has_candidate = |one: &PartitionHealth| {
            one.replicas.iter().any(|id| self.is_usable(one, id) && !one.isr.contains(id))
        };
        if let Some(one) = partitions.iter().find(|one| has_candidate(one)) {
            remedy += &format!(
                ". To continue with a running replica, which can lose records, run `headwater config alter --topic {} \
                 -c unclean.leader.election.enable=true`, and reset that setting afterwards",
                one.topic
            );
        }
        Some(Error.finding("offline_partitions", problem, remedy))
    }

    fn below_min_isr(&self) -> Option<Finding> {
        let partitions = Vec::from_iter(&self.health.below_min_isr);
        let problem = format!(
            "writes with `acks=all` fail in {}, for lack of in-sync replicas",
            describe(&partitions)?
        );
        let mut remedy = self.repair(&partitions).unwrap_or_else(|| self.catch_up(&partitions));
        let copies = |one: &PartitionHealth| one.isr.iter().filter(|id| self.is_usable(one, id)).count();
        if let Some(one) = partitions.iter().filter(|one| copies(one) > 0).min_by_key(|one| copies(one)) {
            remedy += &format!(
                ". To allow writes with fewer copies, run `headwater config alter --topic {} -c min.insync.replicas={}`",
                one.topic,
                copies(one)
            );
        }
        Some(Error.finding("below_min_isr", problem, remedy))
    }

    fn under_replicated(&self) -> Option<Finding> {
        let ClusterHealth { below_min_isr, under_replicated, .. } = self.health;
        let rejecting = BTreeSet::from_iter(below_min_isr.iter().map(|one| (&one.topic, one.partition)));
        let is_writable = |one: &&PartitionHealth| !rejecting.contains(&(&one.topic, one.partition));
        let partitions = Vec::from_iter(under_replicated.iter().filter(is_writable));
        let problem = format!("a replica is out of sync in {}", describe(&partitions)?);
        let remedy = self.repair(&partitions).unwrap_or_else(|| self.catch_up(&partitions));
        Some(Warning.finding("under_replicated", problem, remedy))
    }

    /// Returns whether an election or a changed setting can make use of a replica. Both need the quorum.
    fn is_usable(&self, partition: &PartitionHealth, id: &i32) -> bool {
        self.health.controller.is_some() && self.running.contains(id) && !partition.unwritable.contains(id)
    }

    /// Says what to do about the replicas that do not work; `None` if all work.
    fn repair(&self, partitions: &[&PartitionHealth]) -> Option<String> {
        let stopped = nodes(partitions, |_, id| !self.running.contains(id));
        let failing = nodes(partitions, |one, id| one.unwritable.contains(id));
        match (stopped, failing) {
            (Some(stopped), Some(failing)) => {
                Some(format!("bring back {stopped}, and solve the problems of {failing}"))
            }
            (Some(stopped), None) => Some(format!("bring back {stopped}")),
            (None, Some(failing)) => Some(format!("solve the problems of {failing}")),
            (None, None) => None,
        }
    }

    /// Says what to do about replicas that work, but are out of sync.
    fn catch_up(&self, partitions: &[&PartitionHealth]) -> String {
        let behind = nodes(partitions, |one, id| self.running.contains(id) && !one.isr.contains(id));
        format!(
            "check {}. A node catches up after its start, unless its disk or network is too slow",
            behind.as_deref().unwrap_or("the nodes that report problems")
        )
    }
}

/// Counts and names the partitions; `None` if there are none.
fn describe(partitions: &[&PartitionHealth]) -> Option<String> {
    let names = named(partitions.iter().map(|one| format!("{}-{}", one.topic, one.partition)));
    (!partitions.is_empty()).then(|| format!("{} ({names})", counted(partitions.len(), "partition")))
}

/// Names the nodes with a replica that `select` accepts; `None` if there are none.
fn nodes(partitions: &[&PartitionHealth], select: impl Fn(&PartitionHealth, &i32) -> bool) -> Option<String> {
    let mut ids = BTreeSet::<i32>::new();
    for partition in partitions {
        ids.extend(partition.replicas.iter().filter(|id| select(partition, id)));
    }
    (!ids.is_empty()).then(|| named(ids.iter().map(|id| format!("node {id}"))))
}

/// Reports the recent decisions that can have discarded acknowledged records. Several nodes may know the same one.
pub(crate) fn losses(health: &ClusterHealth) -> Findings {
    let losses = health.nodes.iter().flat_map(|node| &node.losses);
    let ages = BTreeMap::from_iter(losses.map(|loss| (&loss.description, loss.age_seconds)));
    let finding = |(description, age_seconds): (&String, u64)| {
        let age = match age_seconds {
            0..120 => counted(age_seconds, "second"),
            120..7200 => counted(age_seconds / 60, "minute"),
            _ => counted(age_seconds / 3600, "hour"),
        };
        Warning.finding(
            "data_loss",
            format!("acknowledged records may be lost: {age} ago, {description}"),
            "search the logs of the nodes for `data_loss` to see all partitions, and send the missing records again if \
             you can. This warning ends after a day",
        )
    };
    ages.into_iter().map(finding).collect()
}
