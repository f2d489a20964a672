//! The machines that the suite runs on. On the real one, a crash is a stop without closing the log. On the simulated
//! one, it is a power failure that loses data that was not synced, or the end of the process, after which a later power
//! failure can still lose it.

use headwater_env::Env;
use headwater_env::sim::SimEnv;

/// A machine that can crash.
pub trait World {
    /// Returns the environment, which changes with each crash.
    fn env(&self) -> Env;

    /// Schedules a power failure at the `changes`th change to the disk from now on; 0 cancels it. May do nothing.
    fn crash_after(&self, changes: u64);

    /// Whether the power is on.
    fn is_powered(&self) -> bool;

    /// Crashes and restarts the machine.
    fn crash(&mut self) -> impl Future<Output = ()>;
}

/// The real machine. Written data survives its crashes, synced or not.
pub struct RealWorld(Env);

impl RealWorld {
    /// Creates the real machine.
    pub fn new() -> RealWorld {
        RealWorld(Env::real())
    }
}

impl Default for RealWorld {
    fn default() -> RealWorld {
        RealWorld::new()
    }
}

impl World for RealWorld {
    fn env(&self) -> Env {
        self.0.clone()
    }

    fn crash_after(&self, _changes: u64) {}

    fn is_powered(&self) -> bool {
        true
    }

    async fn crash(&mut self) {
        // Unlike in a process that died, work on other threads continues. Give it time to finish.
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
}

/// A simulated machine.
pub struct SimWorld(SimEnv);

impl SimWorld {
    /// Wraps a simulated machine.
    pub fn new(env: SimEnv) -> SimWorld {
        SimWorld(env)
    }
}

impl World for SimWorld {
    fn env(&self) -> Env {
        self.0.clone().into()
    }

    fn crash_after(&self, changes: u64) {
        self.0.disk().crash_at_op(changes);
    }

    fn is_powered(&self) -> bool {
        self.0.disk().is_powered()
    }

    async fn crash(&mut self) {
        self.0 = if self.0.random_below(3) == 0 { self.0.kill().await } else { self.0.power_cut().await };
        self.0.disk().crash_at_op(0);
    }
}
