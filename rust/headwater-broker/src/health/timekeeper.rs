//! Runs the comparison of clocks: applies its result, and stores the seen time for the next run.

use std::path::PathBuf;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use headwater_client::admin::CONFIRMED_TIME_SETTING;
use headwater_controller::ConfigResourceKind;

use super::Health;
use super::clock::{ClockCheck, ClockFault, Readings};
use super::seen_time::{DAY_MS, ORDINARY_PAUSE_MS_MAX, SeenTime};
use crate::peers::Vitals;
use crate::stored;

const FILE_NAME: &str = "headwater-time";
/// How often the seen time is stored. The rest of a run counts as time in which the node was off.
const STORE_INTERVAL_MS: i64 = 600_000;
/// An operator's confirmation applies while the clock is this close to it.
const CONFIRMATION_LASTS_MS: u64 = 600_000;

pub(super) struct Timekeeper {
    check: ClockCheck,
    path: PathBuf,
    /// The uptime when the seen time was last stored, and whether there was a fault.
    stored: Option<(i64, bool)>,
    /// The write in progress. Nothing waits for it, because the disk may hang.
    writing: Option<BoxFuture<'static, ()>>,
}

impl Timekeeper {
    pub(super) async fn start(health: &Health) -> Self {
        let (env, path) = (health.env.clone(), health.partitions.log_dir.path().join(FILE_NAME));
        let file = path.clone();
        let stored = health.env.blocking(move || stored::read(env.disk(), &file)).await;
        let stored =
            stored.inspect_err(|error| tracing::warn!(%error, "cannot read the time of the last run"));
        let seen = SeenTime::restore(stored.ok().flatten(), health.env.uptime_ms());
        Self { check: ClockCheck::new(seen), path, stored: None, writing: None }
    }

    /// Compares the clocks, and sets the time of the node.
    pub(super) fn compare(&mut self, health: &Health, others: &[(i32, Vitals)]) {
        let uptime_ms = health.env.uptime_ms();
        let offset = |time_ms: i64| time_ms.saturating_sub(uptime_ms);
        let own = offset(health.env.machine_wall_ms());
        let seen = others.iter().filter_map(|(_, one)| one.seen_ms).map(offset);
        let is_confirmed = confirmed_ms(health)
            .is_some_and(|time_ms| offset(time_ms).abs_diff(own) <= CONFIRMATION_LASTS_MS);
        let (estimate, fault) = self.check.compare(&Readings {
            uptime_ms,
            own,
            others: &Vec::from_iter(others.iter().map(|(_, one)| offset(one.wall_ms))),
            witnesses: &Vec::from_iter(seen.chain(is_confirmed.then_some(own))),
            is_only_voter: health.cluster.voters() == [health.cluster.node_id],
        });
        health.env.set_clock_estimate(estimate);
        let reported = fault.filter(|fault| is_worth_reporting(*fault, health));
        let mut measured = health.measured.lock();
        (measured.clock, measured.seen) = (reported, self.check.seen.offset());
        drop(measured);
        self.store(health, uptime_ms, fault.is_some());
    }

    fn store(&mut self, health: &Health, uptime_ms: i64, has_fault: bool) {
        self.writing.take_if(|writing| writing.now_or_never().is_some());
        let is_recent = |(at_ms, had_fault)| uptime_ms - at_ms < STORE_INTERVAL_MS && had_fault == has_fault;
        let is_due = self.writing.is_none() && !self.stored.is_some_and(is_recent);
        let Some(times) = self.check.seen.to_store().filter(|_| is_due) else { return };
        let (env, path) = (health.env.clone(), self.path.clone());
        let write = move || {
            // An older time only delays expiry. The logs report a disk that is full or has failed.
            if let Err(error) = stored::write(env.disk(), &path, &times) {
                tracing::debug!(%error, "cannot store the time");
            }
        };
        self.stored = Some((uptime_ms, has_fault));
        self.writing = Some(health.env.blocking(write).boxed());
    }
}

fn confirmed_ms(health: &Health) -> Option<i64> {
    let image = health.cluster.controller.image();
    image.configs.of(ConfigResourceKind::Broker, "")?.get(CONFIRMED_TIME_SETTING)?.trim().parse().ok()
}

/// Returns whether the fault is what an ordinary pause of the machine causes, which deserves no warning.
pub(super) fn is_ordinary(fault: ClockFault) -> bool {
    matches!(fault, ClockFault::Unconfirmed(..=ORDINARY_PAUSE_MS_MAX))
}

/// An ordinary pause is only reported if it was longer than the wait that it causes, and records are waiting.
fn is_worth_reporting(fault: ClockFault, health: &Health) -> bool {
    let has_waiting_records = || {
        let (table, now) = (health.partitions.table(), health.env.time_range());
        table.topics().flat_map(|topic| topic.online()).any(|replica| replica.log().awaits_expiry(now))
    };
    !is_ordinary(fault) || (matches!(fault, ClockFault::Unconfirmed(DAY_MS..)) && has_waiting_records())
}
