//! Runs the comparison of clocks: applies its result, and stores the seen time for the next run.
//!
//! It also starts a retention check that is overdue. Otherwise a node that never runs for a whole interval between two
//! checks would never delete anything.

use std::path::PathBuf;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use headwater_client::admin::CONFIRMED_TIME_SETTING;
use headwater_controller::ConfigResourceKind;
use headwater_env::{CLOCK_TOLERANCE_MS, ClockEstimate};
use serde::{Deserialize, Serialize};

use super::Health;
use super::clock::{ClockCheck, ClockFault, Readings};
use super::seen_time::{LARGE_JUMP_MS, SeenTime, Times};
use crate::peers::Vitals;
use crate::stored;

const FILE_NAME: &str = "headwater-time";
/// How often the seen time is stored. The rest of a run counts as time in which the node was off.
const STORE_INTERVAL_MS: i64 = 600_000;
/// An operator's confirmation applies while the clock is this close to it.
const CONFIRMATION_LASTS_MS: u64 = 600_000;

/// The content of the file.
#[derive(Serialize, Deserialize)]
struct Stored {
    times: Times,
    /// The clock at the first start, or at the last one that has checked retention.
    retention_checked_ms: i64,
}

pub(super) struct Timekeeper {
    check: ClockCheck,
    path: PathBuf,
    retention_checked_ms: Option<i64>,
    /// The uptime when the file was last written, and the offset of the clock at that time.
    stored: Option<(i64, i64)>,
    /// The write in progress. Nothing waits for it, because the disk may hang.
    writing: Option<BoxFuture<'static, ()>>,
}

impl Timekeeper {
    pub(super) async fn start(health: &Health) -> Self {
        let env = health.env.clone();
        let path = health.partitions.log_dir.path().join(FILE_NAME);
        let file = path.clone();
        let stored = health.env.blocking(move || stored::read(env.disk(), &file)).await;
        let stored: Option<Stored> = match stored {
            Ok(stored) => stored,
            Err(error) => {
                tracing::warn!(%error, "cannot read the time of the last run");
                None
            }
        };
        let retention_checked_ms = stored.as_ref().map(|stored| stored.retention_checked_ms);
        let seen = SeenTime::restore(stored.map(|stored| stored.times), health.env.uptime_ms());
        Self { check: ClockCheck::new(seen), path, retention_checked_ms, stored: None, writing: None }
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
        let reported = fault.filter(|fault| is_worth_reporting(*fault, &self.check.seen, health));
        let mut measured = health.measured.lock();
        measured.clock = reported;
        measured.seen = self.check.seen.offset();
        drop(measured);
        if self.stored.is_none() && estimate != ClockEstimate::Unknown {
            self.check_overdue_retention(health);
        }
        self.store(health, uptime_ms, own);
    }

    fn check_overdue_retention(&mut self, health: &Health) {
        let log_dir = &health.partitions.log_dir;
        let now_ms = health.env.wall_ms();
        let checked_ms = self.retention_checked_ms.get_or_insert(now_ms);
        if u128::from(now_ms.abs_diff(*checked_ms)) >= log_dir.retention_check_interval().as_millis() {
            *checked_ms = now_ms;
            log_dir.start_retention_check();
        }
    }

    /// Writes the file regularly, and after each jump: the next run must not take that for time in which the node was off.
    fn store(&mut self, health: &Health, uptime_ms: i64, clock: i64) {
        if let Some(writing) = &mut self.writing
            && writing.now_or_never().is_some()
        {
            self.writing = None;
        }
        let is_current = self.stored.is_some_and(|(at_ms, stored_clock)| {
            uptime_ms - at_ms < STORE_INTERVAL_MS && clock.abs_diff(stored_clock) <= CLOCK_TOLERANCE_MS
        });
        if is_current || self.writing.is_some() {
            return;
        }
        let (Some(times), Some(retention_checked_ms)) =
            (self.check.seen.to_store(), self.retention_checked_ms)
        else {
            return;
        };
        let env = health.env.clone();
        let path = self.path.clone();
        let write = move || {
            // An older time only delays expiry. The logs report a disk that is full or has failed.
            if let Err(error) = stored::write(env.disk(), &path, &Stored { times, retention_checked_ms }) {
                tracing::debug!(%error, "cannot store the time");
            }
        };
        self.stored = Some((uptime_ms, clock));
        self.writing = Some(health.env.blocking(write).boxed());
    }
}

fn confirmed_ms(health: &Health) -> Option<i64> {
    let image = health.cluster.controller.image();
    image.configs.of(ConfigResourceKind::Broker, "")?.get(CONFIRMED_TIME_SETTING)?.trim().parse().ok()
}

/// Returns whether the fault is what an ordinary pause of the machine causes, which deserves no warning.
pub(super) fn is_ordinary(fault: ClockFault) -> bool {
    matches!(fault, ClockFault::Unconfirmed(..=LARGE_JUMP_MS))
}

/// A usual lag is not reported, and an ordinary pause only while records wait because of it.
fn is_worth_reporting(fault: ClockFault, seen: &SeenTime, health: &Health) -> bool {
    let has_waiting_records = || {
        let table = health.partitions.table();
        let now = health.env.time_range();
        table.topics().flat_map(|topic| topic.online()).any(|replica| replica.log().awaits_expiry(now))
    };
    match fault {
        ClockFault::Unconfirmed(lag_ms) if lag_ms <= seen.usual_lag_ms() => false,
        _ => !is_ordinary(fault) || has_waiting_records(),
    }
}
