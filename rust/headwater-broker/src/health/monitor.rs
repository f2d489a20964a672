//! The task that measures this node, and compares it with the others.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use headwater_controller::NodeReport;
use headwater_env::{Disk, OpenMode};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::stalls::Stalls;
use super::timekeeper::{Timekeeper, is_ordinary};
use super::{Condition, Health};
use crate::peers::{Kind, Progress, Purpose, Stall, Vitals, decode};

/// How often a node of a cluster checks itself, and how long it waits for the others.
const INTERVAL: Duration = Duration::from_secs(1);
/// How often a single node checks itself while its disk is fast.
const SINGLE_INTERVAL: Duration = Duration::from_secs(5);
/// Older answers are discarded. This process was paused while it waited for them, so their clocks are outdated.
const ANSWER_AGE_MS_MAX: i64 = 5_000;
/// After this many questions in a row without an answer, a node counts as unreached.
const MISSES_MIN: u32 = 3;
/// After this many answers in a row from a node, the others have had time to connect to it again, and to report that.
const ANSWERS_MIN: u32 = 5;
/// After this many answers in a row, a node has answered for the whole time in which a call to it has stalled.
const ANSWERS_DURING_STALL: u32 = 7;
/// If a node needs this long for a flush, its disk explains a stalled call.
const STALLING_FLUSH: Duration = Duration::from_secs(1);
/// The file in the data directory that is flushed to time the disk.
const PROBE_FILE: &str = ".headwater-probe";

/// A running measurement of the disk.
struct Probe {
    started: Instant,
    /// When it has ended.
    ended: BoxFuture<'static, Instant>,
}

/// By node, how many rounds in a row have had the same result.
#[derive(Default)]
struct Streaks {
    /// It has answered.
    answered: BTreeMap<i32, u32>,
    /// It has sent nothing.
    unreached: BTreeMap<i32, u32>,
    /// It has said that this node does not answer.
    unheard: BTreeMap<i32, u32>,
}

/// Counts one more round for the nodes in `found`, and forgets the others. Returns those with `min` rounds or more.
fn count_in_a_row(counts: &mut BTreeMap<i32, u32>, found: impl Iterator<Item = i32>, min: u32) -> Vec<i32> {
    *counts = found.map(|id| (id, counts.get(&id).map_or(1, |count| count.saturating_add(1)))).collect();
    counts.iter().filter(|(_, count)| **count >= min).map(|(id, _)| *id).collect()
}

impl Health {
    /// Keeps the state up to date, until the future is dropped.
    pub(crate) async fn monitor(self: Arc<Self>) {
        let mut clock = Timekeeper::start(&self).await;
        let mut logged = BTreeSet::new();
        let mut probe = None;
        let mut images = self.cluster.controller.watch();
        let flush_rounds = || self.partitions.log_dir.flush_counters().rounds;
        let mut rounds = flush_rounds();
        let mut streaks = Streaks::default();
        let mut stalls = Stalls::default();
        loop {
            let started = self.env.now();
            let mut others = self.ask_others(&mut streaks, &mut stalls).await;
            let answers = others.clone();
            others.retain(|(node_id, _)| images.borrow().brokers.is_unfenced(*node_id));
            clock.compare(&self, &others);
            self.compare_disks(&others);
            self.report(answers, &mut streaks);
            self.catching_up();
            self.log_changes(&mut logged);
            let is_watchful = images.borrow().brokers.len() > 1 || self.measured.lock().speed.is_suspect();
            // A single node leaves an idle disk alone.
            let rounds_before = rounds;
            rounds = flush_rounds();
            let has_flushed = rounds != rounds_before;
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

    /// Returns the vitals of the nodes that answer promptly, and judges the links with all of them.
    async fn ask_others(&self, streaks: &mut Streaks, stalls: &mut Stalls) -> Vec<(i32, Vitals)> {
        let cluster = &self.cluster;
        let asked_ms = self.env.uptime_ms();
        let ask = |node_id: i32| async move {
            let peer = cluster.peer(node_id)?;
            let question = (Kind::Vitals, Bytes::new());
            let call = cluster.peers.send_to_peer(&peer, Purpose::Health, question, INTERVAL);
            let Ok(Ok(answer)) = timeout(INTERVAL, call).await else { return None };
            Some((node_id, decode::<Vitals>(&answer)?))
        };
        // The leader of the quorum must know whether it reaches a fenced node, and whether it is reached itself. A node
        // that answers is asked again, or it would look as if it had just returned when it is unfenced.
        let image = cluster.controller.image();
        let leader = cluster.controller.leader();
        let is_asked = |id: &i32| {
            image.brokers.is_unfenced(*id)
                || streaks.answered.contains_key(id)
                || [*id, cluster.node_id].map(Some).contains(&leader)
        };
        let others = image.brokers.iter().map(|one| one.node_id).filter(|id| *id != cluster.node_id);
        let others = Vec::from_iter(others.filter(is_asked));
        let answers = Vec::from_iter(join_all(others.iter().copied().map(ask)).await.into_iter().flatten());
        if self.env.uptime_ms() - asked_ms > ANSWER_AGE_MS_MAX {
            return Vec::new();
        }
        let vitals_of = |id: i32| answers.iter().find(|(other, _)| *other == id).map(|(_, vitals)| vitals);
        let Progress { sending, stalled } = cluster.peers.take_progress();
        for (id, stall) in stalled {
            let flush_time = vitals_of(id).and_then(|vitals| vitals.flush_time);
            if streaks.answered.get(&id).is_some_and(|count| *count >= ANSWERS_DURING_STALL)
                && flush_time.is_some_and(|time| time < STALLING_FLUSH)
            {
                stalls.add(id, stall, self.env.now());
            }
        }
        stalls.check(&self.env, cluster);
        // On a busy link, an answer can wait behind the records.
        let missed = others.into_iter().filter(|id| vitals_of(*id).is_none() && !sending.contains(id));
        let unheard =
            answers.iter().filter(|(_, one)| one.unreached.contains(&cluster.node_id)).map(|(id, _)| *id);
        let mut measured = self.measured.lock();
        measured.unreached = count_in_a_row(&mut streaks.unreached, missed, MISSES_MIN);
        // Wait for several rounds here too, because others report a node that has just started as unreached for a moment.
        measured.unheard = count_in_a_row(&mut streaks.unheard, unheard, MISSES_MIN);
        measured.stalled = stalls.iter().filter(|(id, _)| !measured.unreached.contains(id)).collect();
        answers
    }

    fn compare_disks(&self, others: &[(i32, Vitals)]) {
        let times: Vec<Duration> = others.iter().filter_map(|(_, one)| one.flush_time).collect();
        let speed = &mut self.measured.lock().speed;
        speed.compare(&times, self.env.now());
        self.partitions.set_demoted(speed.is_demoted);
    }

    fn report(&self, mut answers: Vec<(i32, Vitals)>, streaks: &mut Streaks) {
        answers.push((self.cluster.node_id, self.vitals()));
        let steady = count_in_a_row(&mut streaks.answered, answers.iter().map(|(id, _)| *id), ANSWERS_MIN);
        let report = |(node_id, Vitals { has_slow_disk, mut unreached, stalled, .. })| {
            unreached.extend(stalled.iter().map(|(id, _)| id));
            let cannot_fetch = stalled.iter().any(|(_, stall)| *stall == Stall::Fetch);
            let has_just_returned = !steady.contains(&node_id);
            (node_id, NodeReport { has_slow_disk, unreached, cannot_fetch, has_just_returned })
        };
        self.cluster.controller.set_reports(answers.into_iter().map(report).collect());
    }

    fn start_probe(&self) -> Probe {
        let env = self.env.clone();
        let directory = self.partitions.log_dir.path().to_owned();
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
        let mut problems = self.resource_problems();
        if self.measured.lock().clock.is_some_and(is_ordinary) {
            problems.retain(|problem| problem.condition != Condition::ClockWrong);
        }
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
