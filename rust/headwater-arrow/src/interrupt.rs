//! Interruption of long scans: checked between batches and while waiting for the network.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use headwater_env::Env;
use tokio::time::Instant;

/// How often a wait checks its interrupt.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Why a scan was stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Interruption {
    /// Cancelled, for example with Ctrl-C.
    #[error("the scan was cancelled")]
    Cancelled,
    /// It took longer than allowed.
    #[error("the scan timed out")]
    DeadlinePassed,
}

/// Checked between batches, and at least every 100 ms while waiting. Closures implement it.
pub trait Interrupt: Send + Sync {
    /// Returns an error to end the scan.
    ///
    /// # Errors
    /// The reason to stop.
    fn check(&self) -> Result<(), Interruption>;
}

impl<F: Fn() -> Result<(), Interruption> + Send + Sync> Interrupt for F {
    fn check(&self) -> Result<(), Interruption> {
        self()
    }
}

/// Never stops.
#[derive(Clone, Copy, Debug, Default)]
pub struct Uninterrupted;

impl Interrupt for Uninterrupted {
    fn check(&self) -> Result<(), Interruption> {
        Ok(())
    }
}

/// A flag that another thread can set. Clones share the flag.
#[derive(Clone, Debug, Default)]
pub struct CancelFlag(Arc<AtomicBool>);

impl CancelFlag {
    /// Creates a flag that is not set.
    pub fn new() -> CancelFlag {
        CancelFlag::default()
    }

    /// Permanently interrupts every scan that uses the flag.
    pub fn cancel(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Interrupt for CancelFlag {
    fn check(&self) -> Result<(), Interruption> {
        if self.0.load(Ordering::Relaxed) { Err(Interruption::Cancelled) } else { Ok(()) }
    }
}

/// Interrupts at a given time of the environment's monotonic clock.
pub struct Deadline {
    env: Env,
    at: Instant,
}

impl Deadline {
    /// Creates an interrupt for the time `at`.
    pub fn new(env: Env, at: Instant) -> Deadline {
        Deadline { env, at }
    }
}

impl Interrupt for Deadline {
    fn check(&self) -> Result<(), Interruption> {
        if self.env.now() < self.at { Ok(()) } else { Err(Interruption::DeadlinePassed) }
    }
}
