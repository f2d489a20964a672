//! Runs seeds on all cores, and reports those that fail.

use std::fmt;
use std::panic::{self, AssertUnwindSafe};

use headwater_env::sim;
use headwater_env::sync::Mutex;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;

/// Calls `test` for every seed, even after one has failed.
pub(super) fn for_each(seeds: impl Iterator<Item = u64> + Send, test: impl Fn(u64) + Sync) {
    let seeds = Mutex::new(seeds);
    let failed = Mutex::new(Vec::new());
    let next = || seeds.lock().next();
    let work = || {
        let _logging = log_if_requested();
        while let Some(seed) = next() {
            if panic::catch_unwind(AssertUnwindSafe(|| test(seed))).is_err() {
                failed.lock().push(seed);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    let failed = failed.into_inner();
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
}

/// Returns those of `all` that an environment variable lists, if it is set. They replace the choice of the seed.
pub(super) fn selected<T: Copy + fmt::Debug>(variable: &str, all: &[T]) -> Option<Vec<T>> {
    let find = |name: &str| {
        let found = all.iter().find(|item| format!("{item:?}") == name);
        *found.unwrap_or_else(|| panic!("unknown `{name}` in {variable}; use some of {all:?}"))
    };
    Some(std::env::var(variable).ok()?.split(',').map(find).collect())
}

/// Prints the log lines of this thread that `RUST_LOG` selects, with the simulated time and machine.
fn log_if_requested() -> Option<impl Drop> {
    let prefix: fn(&mut Writer<'_>) -> fmt::Result = |writer| match sim::current_machine() {
        Some(machine) => write!(writer, "{:8.3} {:9}", machine.elapsed().as_secs_f64(), machine.ip()),
        None => Ok(()),
    };
    let subscriber = tracing_subscriber::fmt().with_timer(prefix).with_ansi(false).with_test_writer();
    let subscriber = subscriber.with_env_filter(EnvFilter::try_from_default_env().ok()?).finish();
    Some(tracing::subscriber::set_default(subscriber))
}
