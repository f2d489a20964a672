//! No replica deletes by time what a named group has not passed. After a quiet period, no replica has what all groups
//! have passed long ago.

use std::collections::BTreeMap;

use headwater_log::Log;
use headwater_record::TopicPartition;

use super::{Event, Invariant, NodeState, Nodes, Violation, name_of};
use crate::clients::{HELD, HOLDING_GROUPS};

#[derive(Default)]
pub(super) struct RetentionWaitsForGroups {
    /// The highest offset that each group may have committed.
    passed: BTreeMap<(&'static str, TopicPartition), i64>,
}

impl RetentionWaitsForGroups {
    fn passed_by_all(&self, log: &Log) -> i64 {
        let passed =
            |group| self.passed.get(&(group, log.identity().topic_partition())).copied().unwrap_or(0);
        HOLDING_GROUPS.into_iter().map(passed).min().unwrap()
    }
}

fn held_logs(node: &NodeState) -> impl Iterator<Item = &Log> {
    node.replicas.iter().map(|replica| &replica.log).filter(|log| &*log.identity().topic == HELD)
}

impl Invariant for RetentionWaitsForGroups {
    fn on_event(&mut self, event: &Event) {
        if let Event::Passing { group, partition, offset } = event {
            let highest = self.passed.entry((*group, partition.clone())).or_default();
            *highest = (*highest).max(*offset);
        }
    }

    fn on_node(&mut self, node: &NodeState) {
        for log in held_logs(node) {
            let start = log.log_start();
            let passed = self.passed_by_all(log);
            assert!(start <= passed, "{} starts at {start}, but a group is at {passed}", name_of(node, log));
        }
    }

    fn at_end(&self, nodes: &Nodes) -> Result<(), Violation> {
        for node in nodes.observe() {
            // A repeated request can add a record after the last one that the groups know.
            let mut passed = held_logs(&node).filter(|log| self.passed_by_all(log) == log.log_end());
            if let Some(log) = passed.find(|log| log.size() > 0) {
                return Err(format!("{} keeps records that all groups have passed", name_of(&node, log)));
            }
        }
        Ok(())
    }
}
