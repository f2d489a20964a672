//! Faults with copies of data directories: a backup that is restored, and a copy that is started beside the original.

use std::time::Duration;

use headwater_broker::{Broker, BrokerHandle, Listener, StartError};
use headwater_env::TaskHandle;
use headwater_env::sim::SimEnv;
use tokio::time::Instant;

use super::backup::Backup;
use super::millis_below;
use super::nodes::{DATA, Node, Nodes, PORT};

/// How long a copy may run. It waits only a little longer for an original that is paused.
const COPY_LIFETIME: Duration = Duration::from_secs(25);

/// The copies of one run.
#[derive(Default)]
pub(super) struct Copies {
    /// A backup that waits to be restored, and the id of its node.
    backup: Option<(Backup, i32)>,
    /// An index of the metadata that includes the node's first registration after the backup; 0 until there is one.
    backup_index: u64,
    started: Vec<Started>,
}

/// A process that was started with a copy.
struct Started {
    machine: SimEnv,
    /// The id of the original, and how often it was started.
    original: (i32, u32),
    until: Instant,
    start: TaskHandle<Result<BrokerHandle, StartError>>,
}

impl Copies {
    /// Kills a node and takes a backup, which [`step`](Self::step) restores later.
    pub(super) async fn back_up(&mut self, node: &mut Node, downtime: Duration) {
        node.kill(downtime).await;
        self.backup = Backup::take(&node.env, DATA).ok().map(|backup| (backup, node.id));
        self.backup_index = 0;
    }

    /// Starts a copy of a running node's directory on a new machine.
    pub(super) fn start_beside(&mut self, node: &Node) {
        let Some(backup) = Backup::take(&node.env, DATA).ok().filter(|_| node.is_running()) else { return };
        let machine = node.env.new_machine();
        backup.restore(&machine);
        let mut config = node.config.clone();
        config.listen(vec![Listener::plaintext(machine.ip().to_string(), PORT)]);
        let start = machine.spawn("start", Broker::start(machine.clone().into(), config, None));
        let until = machine.now() + COPY_LIFETIME;
        self.started.push(Started { machine, original: (node.id, node.starts), until, start });
    }

    /// Checks the started copies, and restores the backup if that is due. `has_fault` returns whether a fault affects
    /// the node with an id. Returns whether there is more to do.
    pub(super) async fn step(
        &mut self,
        env: &SimEnv,
        nodes: &mut Nodes,
        has_fault: impl Fn(i32) -> bool,
    ) -> bool {
        for copy in std::mem::take(&mut self.started) {
            let original_runs =
                nodes.all.iter().any(|node| (node.id, node.starts) == copy.original && node.is_running());
            if copy.start.is_finished() {
                let error = copy.start.await.unwrap().err().expect("the copy of a running node has started");
                assert!(error.to_string().contains("is already running"), "{error}");
            } else if original_runs && env.now() < copy.until {
                self.started.push(copy);
                continue;
            }
            // Without the original, the copy would rightly take its place.
            copy.machine.kill().await;
        }
        self.backup.take_if(|(_, id)| nodes.by_id(*id).is_removed);
        if let Some((_, id)) = self.backup
            && self.is_known_to_be_outdated(nodes, id)
            && !has_fault(id)
            && env.random_below(100) == 0
            && let Some((backup, _)) = self.backup.take()
        {
            let after_outage = env.random_below(2) == 0;
            tracing::info!(node = id, after_outage, "restoring a backup");
            for node in &mut nodes.all {
                if node.id == id {
                    node.cut_power(Duration::ZERO).await;
                    backup.restore(&node.env);
                } else if after_outage {
                    node.kill(millis_below(env, 10_000)).await;
                }
            }
        }
        self.backup.is_some() || !self.started.is_empty()
    }

    /// Returns whether all nodes know that the node has run since the backup. Only then does the cluster promise to
    /// notice the restore, whichever nodes are running.
    fn is_known_to_be_outdated(&mut self, nodes: &Nodes, id: i32) -> bool {
        if self.backup_index == 0 {
            // The node's first image after the backup includes its new registration.
            self.backup_index = nodes.observe().find(|node| node.id == id).map_or(0, |node| node.image.index);
        }
        let informed = nodes.observe().filter(|node| node.image.index >= self.backup_index);
        self.backup_index > 0 && informed.count() == nodes.all.iter().filter(|node| !node.is_removed).count()
    }
}
