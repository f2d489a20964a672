//! The background check: reads all segments again and again at a limited rate, to find damage before a client does.
//!
//! Logs take turns, one segment at a time. After a pass, a log rests for a time that grows with its size. So a small
//! log is checked often, and a single large log uses only a part of the rate.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use headwater_env::Env;
use headwater_record::TopicPartition;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::Shared;
use crate::log::Scrub;

/// The time between two steps while there is work.
const STEP_INTERVAL: Duration = Duration::from_millis(250);
/// The shortest rest of a log.
const REST_MIN: Duration = Duration::from_secs(10);
/// A log rests this many times as long as it takes to read it.
const REST_FACTOR: u32 = 4;
/// Opening the files of a segment counts as reading this many bytes.
const SEGMENT_COST_BYTES: u64 = 256 << 10;

/// Checks the logs until the directory closes.
pub(super) async fn run(
    shared: Weak<Shared>,
    env: Env,
    mut closing: watch::Receiver<bool>,
    bytes_per_second: u64,
) {
    let mut scrubber = Scrubber { bytes_per_second, turns: BTreeMap::new(), listed_at: None, running: None };
    let mut wake_at = env.now() + REST_MIN;
    loop {
        tokio::select! { biased;
            _ = closing.wait_for(|closing| *closing) => return,
            () = sleep_until(wake_at) => {}
        }
        let Some(shared) = shared.upgrade() else { return };
        let step = move || {
            let pause = scrubber.step(&shared);
            (scrubber, pause)
        };
        let pause;
        (scrubber, pause) = env.blocking(step).await;
        wake_at = env.now() + pause;
    }
}

struct Scrubber {
    bytes_per_second: u64,
    /// Each log by the time of its next turn, with the offset at which it continues.
    turns: BTreeMap<(Instant, TopicPartition), i64>,
    /// When new logs were last added.
    listed_at: Option<Instant>,
    running: Option<(TopicPartition, Scrub)>,
}

impl Scrubber {
    /// Does the work of one interval, and returns the pause before the next step.
    fn step(&mut self, shared: &Shared) -> Duration {
        let now = shared.env.now();
        self.add_new_logs(shared, now);
        let budget = ((self.bytes_per_second as f64 * STEP_INTERVAL.as_secs_f64()) as u64).max(1);
        let mut used = 0;
        while used < budget && !shared.is_closing() {
            let Some((partition, mut scrub)) = self.running.take().or_else(|| self.next_segment(shared, now))
            else {
                let next = self.turns.first_key_value().map_or(REST_MIN, |((at, _), _)| *at - now);
                return next.clamp(STEP_INTERVAL, REST_MIN);
            };
            let (bytes, is_finished) = scrub.step(budget - used);
            used += bytes;
            if is_finished {
                used += SEGMENT_COST_BYTES;
                self.turns.insert((now, partition), scrub.next_offset());
            } else {
                self.running = Some((partition, scrub));
            }
        }
        self.time_to_read(used)
    }

    fn add_new_logs(&mut self, shared: &Shared, now: Instant) {
        if self.listed_at.is_some_and(|at| now < at + REST_MIN) {
            return;
        }
        self.listed_at = Some(now);
        let mut new: BTreeMap<_, _> = shared.logs().clone();
        for (_, partition) in self.turns.keys() {
            new.remove(partition);
        }
        if let Some((partition, _)) = &self.running {
            new.remove(partition);
        }
        self.turns.extend(new.into_keys().map(|partition| ((now, partition), 0)));
    }

    /// Begins the next segment of the log that has waited longest. Returns `None` if all logs rest.
    fn next_segment(&mut self, shared: &Shared, now: Instant) -> Option<(TopicPartition, Scrub)> {
        loop {
            let turn = self.turns.first_entry()?;
            let (due_at, _) = turn.key();
            if *due_at > now {
                return None;
            }
            let ((_, partition), offset) = turn.remove_entry();
            let Some(log) = shared.logs().get(&partition).cloned() else { continue };
            match log.scrub(offset) {
                Some(scrub) => return Some((partition, scrub)),
                None => {
                    let rest = REST_MIN.max(self.time_to_read(log.size()) * REST_FACTOR);
                    self.turns.insert((now + rest, partition), 0);
                }
            }
        }
    }

    fn time_to_read(&self, bytes: u64) -> Duration {
        Duration::from_millis(bytes.saturating_mul(1000) / self.bytes_per_second)
    }
}
