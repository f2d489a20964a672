//! The task that measures this node, and compares it with the others.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use headwater_env::{Disk, OpenMode};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::clock::{ClockCheck, Readings};
use super::{Condition, Health};
use crate::peers::{Kind, Purpose, Vitals, decode};

/// How often a node of a cluster checks itself, and how long it waits for the others.
const INTERVAL: Duration = Duration::from_secs(1);
/// How often a single node checks itself while its disk is fast.
const SINGLE_INTERVAL: Duration = Duration::from_secs(5);
/// Older answers are discarded. This process was paused while it waited for them, so their clocks are outdated.
const ANSWER_AGE_MS_MAX: i64 = 5_000;
/// The file in the data directory that is flushed to time the disk.
const PROBE_FILE: &str = ".headwater-probe";

/// A running measurement of the disk.
struct Probe {
    started: Instant,
    /// When it has ended.
    ended: BoxFuture<'static, Instant>,
}

impl Health {
    /// Keeps the state up to date, until the future is dropped.
    pub(crate) async fn monitor(self: Arc<Self>) {
        let (mut clock, mut logged) = (ClockCheck::default(), BTreeSet::new());
        let (mut probe, mut images) = (None, self.cluster.controller.watch());
        let flush_rounds = || self.partitions.log_dir.flush_counters().rounds;
        let mut rounds = flush_rounds();
        loop {
            let others = self.ask_others().await;
            self.compare_clocks(&mut clock, &others);
            self.compare_disks(&others);
            self.catching_up();
            self.log_changes(&mut logged);
            let started = self.env.now();
            let is_watchful = images.borrow().brokers.len() > 1 || self.measured.lock().speed.is_suspect();
            // A single node leaves an idle disk alone.
            let has_flushed = std::mem::replace(&mut rounds, flush_rounds()) != rounds;
            if is_watchful || has_flushed {
                probe = self.await_probe(probe.unwrap_or_else(|| self.start_probe())).await;
            }
            if is_watchful {
                sleep_until(started + INTERVAL).await;
            } else {
                let has_others = images.wait_for(|image| image.brokers.len() > 1);
                let _ = timeout_at(started + SINGLE_INTERVAL, has_others).await;
            }
        }
    }

    /// Returns the vitals of the nodes that answer promptly.
    async fn ask_others(&self) -> Vec<(i32, Vitals)> {
        let (cluster, asked_ms) = (&self.cluster, self.env.uptime_ms());
        let ask = |node_id: i32| async move {
            let (peer, message) = (cluster.peer(node_id)?, (Kind::Vitals, Bytes::new()));
            let answer =
                timeout(INTERVAL, cluster.peers.send_to_peer(&peer, Purpose::Health, message, INTERVAL));
            Some((node_id, decode(&answer.await.ok()?.ok()?)?))
        };
        let mut others: Vec<i32> =
            cluster.controller.image().brokers.unfenced().map(|one| one.node_id).collect();
        others.retain(|node_id| *node_id != cluster.node_id);
        let answers = join_all(others.into_iter().map(ask)).await;
        let is_recent = self.env.uptime_ms() - asked_ms <= ANSWER_AGE_MS_MAX;
        answers.into_iter().flatten().filter(|_| is_recent).collect()
    }

    fn compare_clocks(&self, clock: &mut ClockCheck, others: &[(i32, Vitals)]) {
        let uptime_ms = self.env.uptime_ms();
        let others: Vec<i64> = others.iter().map(|(_, one)| one.wall_ms.saturating_sub(uptime_ms)).collect();
        let (estimate, fault) = clock.compare(&Readings {
            uptime_ms,
            own: self.env.machine_wall_ms().saturating_sub(uptime_ms),
            others: &others,
            is_only_voter: self.cluster.voters() == [self.cluster.node_id],
        });
        self.env.set_clock_estimate(estimate);
        self.measured.lock().clock = fault;
    }

    fn compare_disks(&self, others: &[(i32, Vitals)]) {
        let times: Vec<Duration> = others.iter().filter_map(|(_, one)| one.flush_time).collect();
        self.measured.lock().speed.compare(&times, self.env.now());
        let own = self.vitals();
        self.partitions.set_demoted(own.is_demoted);
        let answers = [others, &[(self.cluster.node_id, own)]].concat();
        let image = self.cluster.controller.image();
        self.demoted.send_if_modified(|demoted| {
            let had_any = !demoted.is_empty();
            // A late answer does not end a demotion.
            demoted
                .retain(|id| image.brokers.is_unfenced(*id) && answers.iter().all(|(other, _)| other != id));
            demoted.extend(answers.iter().filter(|(_, one)| one.is_demoted).map(|(id, _)| id));
            had_any || !demoted.is_empty()
        });
    }

    fn start_probe(&self) -> Probe {
        let (env, directory) = (self.env.clone(), self.partitions.log_dir.path().to_owned());
        let measure = move || {
            // The file has no data, so an error loses nothing. The logs report a disk that is full or has failed.
            if let Err(error) = flush_probe_file(env.disk(), &directory) {
                tracing::debug!(%error, "cannot time a flush");
            }
            env.now()
        };
        Probe { started: self.env.now(), ended: Box::pin(self.env.blocking(measure)) }
    }

    /// Records how long a probe has taken. Returns it if it is still running, so that a hung disk blocks one thread.
    async fn await_probe(&self, mut probe: Probe) -> Option<Probe> {
        let ended = timeout(INTERVAL, &mut probe.ended).await.ok();
        self.measured.lock().speed.record(ended.unwrap_or_else(|| self.env.now()) - probe.started);
        ended.is_none().then_some(probe)
    }

    /// Logs the problems that have begun or ended. `logged` has the conditions that were logged as begun.
    fn log_changes(&self, logged: &mut BTreeSet<Condition>) {
        let problems = self.resource_problems();
        for (condition, name) in Condition::ALL {
            match problems.iter().find(|problem| problem.condition == condition) {
                Some(problem) if logged.insert(condition) => {
                    tracing::warn!(condition = name, "{}", problem.message)
                }
                None if logged.remove(&condition) => {
                    tracing::info!(condition = name, "a problem of this node has ended")
                }
                _ => {}
            }
        }
    }
}

fn flush_probe_file(disk: &Disk, directory: &Path) -> io::Result<()> {
    let file = disk.open(&directory.join(PROBE_FILE), OpenMode::Create)?;
    file.write_all_at(b"\n", 0)?;
    file.sync()
}
