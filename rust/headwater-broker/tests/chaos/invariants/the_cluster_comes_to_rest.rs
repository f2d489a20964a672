//! After a quiet period, nodes only exchange heartbeats and long polls. More traffic means that a request is repeated
//! in a loop.

use std::collections::BTreeMap;

use headwater_env::sim::SimEnv;

use super::{Invariant, NodeState, Nodes, Violation};

/// The time over which packets are counted.
const WINDOW_SECONDS: u64 = 3;
/// Packets per node and second, including those of the waiting consumers.
const RATE_MAX: u64 = 50;
/// The same in a secured run, whose repeated logins add about 16.
const SECURED_RATE_MAX: u64 = 70;

pub(super) struct TheClusterComesToRest {
    env: SimEnv,
    /// The total number of packets at the start of each second.
    packets: BTreeMap<u64, u64>,
}

impl TheClusterComesToRest {
    pub(super) fn new(env: &SimEnv) -> TheClusterComesToRest {
        TheClusterComesToRest { env: env.clone(), packets: BTreeMap::new() }
    }
}

impl Invariant for TheClusterComesToRest {
    fn on_node(&mut self, _node: &NodeState) {
        self.packets.entry(self.env.elapsed().as_secs()).or_insert_with(|| self.env.network().packets());
    }

    fn at_end(&self, nodes: &Nodes) -> Result<(), Violation> {
        let before = self.packets.values().nth_back(WINDOW_SECONDS as usize).unwrap_or(&0);
        let rate = (self.packets.values().last().unwrap() - before) / WINDOW_SECONDS / nodes.all.len() as u64;
        tracing::info!(rate, "packets per node and second");
        let rate_max = if nodes.login.is_empty() { RATE_MAX } else { SECURED_RATE_MAX };
        if rate <= rate_max {
            Ok(())
        } else {
            Err(format!("each node still sends {rate} packets per second"))
        }
    }
}
