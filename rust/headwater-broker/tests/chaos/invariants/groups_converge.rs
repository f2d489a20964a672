//! Once the faults stop, the members of a consumer group reach one epoch, and share all partitions evenly.

use std::collections::{BTreeMap, BTreeSet};

use headwater_env::sim::SimEnv;

use super::{Event, Invariant, Nodes, RunSettings, Violation};
use crate::clients::{MEMBER_TOPICS, Ownership};

pub(super) struct GroupsConverge {
    env: SimEnv,
    partitions: usize,
    members: BTreeMap<usize, Ownership>,
}

impl GroupsConverge {
    pub(super) fn new(env: &SimEnv, plan: RunSettings) -> Self {
        GroupsConverge {
            env: env.clone(),
            partitions: MEMBER_TOPICS.len() * plan.partitions as usize,
            members: BTreeMap::new(),
        }
    }
}

impl Invariant for GroupsConverge {
    fn on_event(&mut self, event: &Event) {
        if let Event::Owns(owned) = event {
            self.members.insert(owned.member, owned.clone());
        }
    }

    fn at_end(&self, _nodes: &Nodes) -> Result<(), Violation> {
        let epochs: BTreeSet<i32> = self.members.values().map(|one| one.epoch).collect();
        let has_share = |one: &Ownership| {
            one.until > self.env.elapsed() && one.partitions.len() * self.members.len() == self.partitions
        };
        if epochs.len() <= 1 && self.members.values().all(has_share) {
            return Ok(());
        }
        Err(format!("the consumer group has not converged: {:?}", self.members))
    }
}
