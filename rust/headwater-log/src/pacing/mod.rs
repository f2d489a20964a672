//! Paces background I/O, so that it does not delay the fsyncs that producers wait for.
//!
//! An fsync waits for everything that the disk was given before it. So background work runs in small steps, and pauses
//! after each one:
//!
//! ```text
//!   background   ██······██······██······     write 512 KiB, sync one log, or free 2 MiB
//!   journal        ▌ ▌ ▌   ▌ ▌ ▌   ▌ ▌ ▌      waits for one step, not for the whole work
//! ```
//!
//! A pause is a multiple of its step, so it suits any disk without a setting. Pauses shrink as producers write faster,
//! so the work keeps up. There are none while no producer waits for fsyncs, or while disk space is low.
//!
//! Deliberately not paced: the reads of consumers, and replicas that catch up. Someone is waiting for both.

mod deletion;

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use headwater_env::DiskFile;
use headwater_env::sync::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub(crate) use self::deletion::HeldSegments;
use crate::context::Context;

/// How often to try again to rename or remove a folder in which another program holds a file.
pub(crate) const HELD_RETRY: Duration = Duration::from_secs(1);
/// The bytes that one step writes to the disk.
const PIECE_BYTES: u64 = 512 << 10;
/// A pause is this many times as long as its step.
const PAUSE_FACTOR: u32 = 3;
/// Shorter pauses are skipped.
const PAUSE_MIN: Duration = Duration::from_micros(100);
/// The longest pause, which is also how long the work takes to notice a full disk or a shutdown.
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// Pauses are computed as if no step were faster than this. A step can return early, because a disk's cache or a file
/// system's journal accepts the work and does it later.
const STEP_BYTES_PER_SECOND_MAX: f64 = 2e9;
/// Pauses never slow work down to less than this multiple of the rate of appends.
const APPEND_RATE_FACTOR: f64 = 2.0;
/// The shortest time over which the rate of appends is measured.
const APPEND_RATE_WINDOW: Duration = Duration::from_millis(100);
/// Work is paced only if a flush has happened within this time, and no write has lacked space within it.
const RECENT: Duration = Duration::from_secs(5);

/// Paces the background work of one data directory.
pub(crate) struct Pacer {
    context: Context,
    flushed_at: Mutex<Option<Instant>>,
    appends: Mutex<AppendRate>,
    is_stopped: AtomicBool,
    /// Held by the running deletion. Several at a time would fill each other's pauses.
    deleting: tokio::sync::Mutex<()>,
    /// One permit for each deleted segment that is kept open.
    held_files: Arc<Semaphore>,
}

/// The last measurement of the appends to all logs.
struct AppendRate {
    at: Instant,
    total_bytes: u64,
    bytes_per_second: f64,
}

impl Pacer {
    pub(crate) fn new(context: Context) -> Pacer {
        Pacer {
            appends: Mutex::new(AppendRate { at: context.env.now(), total_bytes: 0, bytes_per_second: 0.0 }),
            context,
            flushed_at: Mutex::default(),
            is_stopped: AtomicBool::new(false),
            deleting: tokio::sync::Mutex::default(),
            held_files: Arc::new(Semaphore::new(deletion::HELD_FILES_MAX)),
        }
    }

    /// Notes a flush that producers wait for.
    pub(crate) fn note_flush(&self, now: Instant) {
        *self.flushed_at.lock() = Some(now);
    }

    /// Lets all work run at full speed from now on.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// Returns whether work should be paced now. Blocking.
    pub(crate) fn is_pacing(&self) -> bool {
        let Context { env, health, reserve, .. } = &self.context;
        let is_recent = |at: Instant| env.now() < at + RECENT;
        let is_flushing = self.flushed_at.lock().is_some_and(is_recent);
        let lacked_space = health.last_lack_of_space.lock().as_ref().is_some_and(|(at, _)| is_recent(*at));
        is_flushing
            && !lacked_space
            && !self.is_stopped.load(Ordering::Relaxed)
            && reserve.as_ref().is_some_and(|reserve| !reserve.measure_space().is_low())
    }

    /// Runs a step that handles `bytes`, and pauses if it succeeds. The caller must hold no lock that appends or flushes
    /// need. Blocking.
    pub(crate) fn step<E>(&self, bytes: u64, work: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        let started = self.context.env.now();
        work()?;
        self.context.env.pause(self.pause_after(bytes, started));
        Ok(())
    }

    /// Writes [`completed_pieces`] of a file from the page cache to the disk, one in each step. Blocking.
    pub(crate) fn write_back(&self, file: &DiskFile, pieces: Range<u64>) -> io::Result<()> {
        for start in pieces.step_by(PIECE_BYTES as usize) {
            self.step(PIECE_BYTES, || file.write_back(start, PIECE_BYTES))?;
        }
        Ok(())
    }

    /// Returns the pause after a step that ends now. Blocking.
    fn pause_after(&self, bytes: u64, started: Instant) -> Duration {
        let now = self.context.env.now();
        let pause = pause_length(bytes, now - started, self.append_rate(now));
        if pause >= PAUSE_MIN && self.is_pacing() { pause } else { Duration::ZERO }
    }

    fn append_rate(&self, now: Instant) -> f64 {
        let mut last = self.appends.lock();
        if now >= last.at + APPEND_RATE_WINDOW {
            let total_bytes = self.context.counters.appended_bytes.load(Ordering::Relaxed);
            let bytes_per_second = (total_bytes - last.total_bytes) as f64 / (now - last.at).as_secs_f64();
            *last = AppendRate { at: now, total_bytes, bytes_per_second };
        }
        last.bytes_per_second
    }
}

/// Returns the positions of the pieces of a file that became complete when `appended` was written.
pub(crate) fn completed_pieces(appended: &Range<u64>) -> Range<u64> {
    appended.start / PIECE_BYTES * PIECE_BYTES..appended.end / PIECE_BYTES * PIECE_BYTES
}

/// Returns the pause after a step that handled `bytes`, while producers append `append_rate` bytes per second.
fn pause_length(bytes: u64, step: Duration, append_rate: f64) -> Duration {
    let time_at = |rate: f64| Duration::try_from_secs_f64(bytes as f64 / rate).unwrap_or(Duration::MAX);
    let wanted = step.max(time_at(STEP_BYTES_PER_SECOND_MAX)) * PAUSE_FACTOR;
    let affordable = time_at(append_rate * APPEND_RATE_FACTOR).saturating_sub(step);
    wanted.min(affordable).min(PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_grows_with_its_step_and_shrinks_with_the_rate_of_appends() {
        let pause_ms =
            |step_ms, rate| pause_length(2_000_000, Duration::from_millis(step_ms), rate).as_millis();
        assert_eq!([0, 2, 10, 2000].map(|step_ms| pause_ms(step_ms, 0.0)), [3, 6, 30, 100]);
        assert_eq!([1e6, 50e6, 100e6, 1e9].map(|rate| pause_ms(10, rate)), [30, 10, 0, 0]);
    }
}
