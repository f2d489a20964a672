//! Tasks and random numbers for libraries that cannot use an `Env`, such as openraft.
//!
//! While a simulated machine polls one of its tasks, tasks that such a library spawns belong to this machine, and are
//! scheduled, paused and dropped with it. Code of this project uses its `Env` instead.

use rand::TryRng;
use rand::rngs::SysRng;

use crate::env::Env;
#[cfg(feature = "sim")]
use crate::sim::current_machine;
use crate::task::TaskHandle;

/// Spawns on the simulated machine whose task is being polled, otherwise on the current tokio runtime.
///
/// # Panics
/// If there is neither a simulated machine nor a runtime.
pub fn spawn<F>(name: &'static str, future: F) -> TaskHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    #[cfg(feature = "sim")]
    if let Some(machine) = current_machine() {
        return machine.spawn(name, future);
    }
    Env::real().spawn(name, future)
}

/// Returns a random number: from the seed of the simulated machine whose task is being polled, otherwise from the
/// system.
///
/// # Panics
/// If the operating system cannot provide random bytes.
pub fn random_u64() -> u64 {
    #[cfg(feature = "sim")]
    if let Some(machine) = current_machine() {
        return machine.random_u64();
    }
    SysRng.try_next_u64().expect("the operating system gives random bytes")
}
