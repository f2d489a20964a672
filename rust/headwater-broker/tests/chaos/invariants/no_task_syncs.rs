//! A broker syncs files only on the blocking pool. Elsewhere, a slow disk would stall other tasks, which the simulation
//! cannot show: disk calls take no simulated time there. Directories are exempt, because a log that rolls twice between
//! two flushes syncs its folder during the append.

use super::{Invariant, Nodes};

pub(super) struct NoTaskSyncs;

impl Invariant for NoTaskSyncs {
    fn on_step(&mut self, nodes: &Nodes) {
        for node in &nodes.all {
            let synced = node.env.disk().counters().synced_by_task;
            assert_eq!(synced, None, "node {} has synced a file in an async task", node.id);
        }
    }
}
