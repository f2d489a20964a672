//! The health of this node: one state, on which the cluster acts and which every monitor shows.
//!
//! ```text
//!   flush times of all nodes ──▶ disk_speed ──┬▶ controller ──▶ demoted nodes ──▶ placement, elections and ISRs
//!   nodes that do not answer ─────────────────┤
//!   progress of replication ───▶ stalls ──────┘
//!   clocks of all nodes ───────▶ clock ───────▶ `Env::time_range` ──▶ what may expire
//!   all, space, budgets, replicas ──▶ conditions ──▶ status, doctor, console, metrics, readiness, the log
//! ```
//!
//! Nodes ask each other directly. So the measurements also work without a metadata quorum, and on a node whose disk
//! hangs.

mod clock;
mod conditions;
mod disk_speed;
mod monitor;
mod seen_time;
mod stalls;
mod timekeeper;

use std::sync::Arc;
use std::time::Duration;

use clock::ClockFault;
pub(crate) use conditions::{Condition, Problem};
use disk_speed::DiskSpeed;
use headwater_client::admin::RetentionHold;
use headwater_controller::{Demotion, NO_LEADER};
use headwater_env::sync::Mutex;
use headwater_env::{Env, TimeRange};

use crate::budgets::Budget;
use crate::cluster::Cluster;
use crate::partition::{LocalPartitions, Slot};
use crate::peers::{Stall, Vitals};

/// How long [`Health::measure_space`] waits for the disk.
const DISK_TIMEOUT: Duration = Duration::from_millis(400);
/// How long a write that lacked space is reported. Quotas and limits of the process do not show in the free space.
const LACK_OF_SPACE_LASTS: Duration = Duration::from_secs(10);

/// The health of this node.
pub(crate) struct Health {
    env: Env,
    cluster: Arc<Cluster>,
    partitions: Arc<LocalPartitions>,
    state_budget: Budget,
    measured: Mutex<Measured>,
}

#[derive(Default)]
struct Measured {
    speed: DiskSpeed,
    clock: Option<ClockFault>,
    /// The offset of the time that this node has seen to pass.
    seen: Option<i64>,
    /// The nodes that have not answered for a few seconds.
    unreached: Vec<i32>,
    /// The nodes that answer, but say that this one does not answer them.
    unheard: Vec<i32>,
    /// The nodes that answer, but with which replication makes no progress.
    stalled: Vec<(i32, Stall)>,
    /// Whether all replicas have been in sync since the node was last started, fenced or demoted.
    has_caught_up: bool,
}

impl Health {
    pub(crate) fn new(
        env: Env,
        cluster: Arc<Cluster>,
        partitions: Arc<LocalPartitions>,
        state_budget: Budget,
    ) -> Self {
        Self { env, cluster, partitions, state_budget, measured: Mutex::default() }
    }

    /// Returns what the other nodes compare themselves with.
    pub(crate) fn vitals(&self) -> Vitals {
        let Measured { speed, seen, unreached, stalled, .. } = &*self.measured.lock();
        Vitals {
            seen_ms: seen.map(|offset| offset.saturating_add(self.env.uptime_ms())),
            wall_ms: self.env.machine_wall_ms(),
            flush_time: speed.worst(),
            has_slow_disk: speed.is_demoted,
            unreached: unreached.clone(),
            stalled: stalled.clone(),
        }
    }

    /// Returns the bounds of the true time.
    pub(crate) fn time(&self) -> TimeRange {
        self.env.time_range()
    }

    /// Updates the free space, unless the disk does not answer promptly.
    pub(crate) async fn measure_space(&self) {
        let log_dir = self.partitions.log_dir.clone();
        let _ = tokio::time::timeout(DISK_TIMEOUT, self.env.blocking(move || log_dir.measure_space())).await;
    }

    /// Returns everything that is wrong with this node.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let mut problems = self.resource_problems();
        let replicas = if rejects_writes(&problems) { None } else { self.replica_problem() };
        let metadata = self.cluster.controller.defect().map(|defect| {
            format!("this node can no longer apply metadata: {defect}; fix the cause, then restart the node")
        });
        let others = self.cluster.problems.messages().into_iter().chain(replicas).chain(metadata);
        problems.extend(others.map(|message| Condition::Other.because(message)));
        problems.extend(self.catching_up());
        problems
    }

    /// Reports the replicas that have not been in sync since this node was last started, fenced or demoted.
    ///
    /// Replicas that fall behind later do not count. That can happen to all nodes of an overloaded cluster at once, and
    /// a readiness probe would then take all of them out of service.
    pub(crate) fn catching_up(&self) -> Option<Problem> {
        let image = self.cluster.controller.image();
        let node_id = self.cluster.node_id;
        let is_active = image.brokers.is_active(node_id);
        let mut measured = self.measured.lock();
        if !is_active || measured.speed.is_demoted || image.brokers.is_demoted(node_id) {
            measured.has_caught_up = false;
        }
        if measured.has_caught_up || !is_active {
            return None;
        }
        let behind = image.topics.iter().flat_map(|topic| &topic.partitions).filter(|partition| {
            partition.leader != NO_LEADER
                && partition.replicas.contains(&node_id)
                && !partition.adding.contains(&node_id)
                && !partition.isr.contains(&node_id)
        });
        let behind = behind.count();
        // Until this process has registered, the metadata describes its predecessor.
        measured.has_caught_up = behind == 0 && self.cluster.broker_epoch() >= 0;
        conditions::catching_up(behind)
    }

    /// Returns the names of the partitions whose log cannot be opened.
    pub(crate) fn offline_replicas(&self) -> Vec<String> {
        let table = self.partitions.table();
        let mut offline = Vec::new();
        for topic in table.topics() {
            for (index, slot) in topic.slots.iter().enumerate() {
                if matches!(slot, Slot::Offline) {
                    offline.push(format!("{}-{index}", topic.name));
                }
            }
        }
        offline
    }

    /// Returns the problems of the disk, the clock, the memory and the network.
    fn resource_problems(&self) -> Vec<Problem> {
        let storage = self.storage_problem();
        let memory = conditions::memory(self.state_budget.used(), self.state_budget.capacity());
        let measured = self.measured.lock();
        let speed = conditions::disk_speed(&measured.speed);
        let clock = measured.clock.map(conditions::clock);
        let image = self.cluster.controller.image();
        // Only report a link if one of its ends is demoted for it. Otherwise the other node is more likely down, which the
        // status shows anyway.
        let is_demoted = |id: i32| image.brokers.demoted().contains(&(id, Demotion::BrokenLink));
        let unreached = measured.unreached.iter().copied();
        let unreached =
            Vec::from_iter(unreached.filter(|id| is_demoted(*id) || is_demoted(self.cluster.node_id)));
        let stalled = measured.stalled.first().map(|(id, _)| conditions::stalled_link(*id));
        let links = stalled.or_else(|| conditions::links(&unreached, &measured.unheard));
        [storage, speed, clock, memory, links].into_iter().flatten().collect()
    }

    fn storage_problem(&self) -> Option<Problem> {
        let log_dir = &self.partitions.log_dir;
        if let Some(failure) = log_dir.failure() {
            let message = format!("{failure}; repair or replace the disk, then restart the node");
            return Some(Condition::DiskFailed.because(message));
        }
        let mut problem = self.space_problem()?;
        if let Some(hold) = &self.partitions.holds().largest {
            problem.message = format!("{}; {hold} there: {}", problem.message, RetentionHold::REMEDY);
        }
        Some(problem)
    }

    fn space_problem(&self) -> Option<Problem> {
        let log_dir = &self.partitions.log_dir;
        if let Some(error) = log_dir.lack_of_space_within(LACK_OF_SPACE_LASTS) {
            let message = format!("the data directory is full: {error}; free some space, or raise the limit");
            return Some(Condition::DiskFull.because(message));
        }
        let table = self.partitions.table();
        let stored = table.topics().flat_map(|topic| topic.online()).map(|replica| replica.log().size());
        conditions::disk_space(log_dir.path(), log_dir.space(), stored.sum())
    }

    /// Describes the replicas that have no usable log, if there are any.
    fn replica_problem(&self) -> Option<String> {
        let offline = self.offline_replicas();
        let Some((first, others)) = offline.split_first() else {
            return self.partitions.table().creation_failure().map(|reason| reason.to_string());
        };
        let others = match others.len() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let path = self.partitions.log_dir.path().display();
        Some(format!("cannot open the log of {first}{others} in {path}; the log of the node has the reason"))
    }
}

/// Returns whether a node with these problems rejects new records.
pub(crate) fn rejects_writes(problems: &[Problem]) -> bool {
    problems.iter().any(|problem| matches!(problem.condition, Condition::DiskFailed | Condition::DiskFull))
}
