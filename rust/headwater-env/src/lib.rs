//! All access to the outside: clock, tasks, blocking work, files, sockets and randomness.
//!
//! There are two implementations. [`real`] uses the operating system. `sim` simulates machines from a seed: disks
//! lose data that was not synced, the clock is virtual, tasks are scheduled randomly, and the network has faults.
//! Other crates must not call `std::fs`, `SystemTime::now`, `tokio::spawn` and similar functions directly; clippy
//! enforces this. The simulation is behind the feature `sim`, which release builds do not enable.
//!
//! ```text
//!            Env ── disk() ──► Disk ── open() ──► DiskFile ── map() ──► FileMap
//!             │                 └── lock() ──► DirLock
//!             ├── spawn(), blocking() ──► TaskHandle
//!             ├── listen() ──► Listener ── accept() ──► Connection ◄── connect()
//!             └── wall_ms(), now(), fill_random(), boot_id()
//! ```
//!
//! Timers and `tokio::sync` are used directly, because they also work with the virtual clock. Libraries that cannot
//! use an `Env` get tasks and randomness from [`ambient`]. This crate also hides the differences between Linux,
//! macOS and Windows. [`sync`] has the locks of all crates, and [`time`] their backoff.
//! Deliberately absent: anything about logs, messages or brokers.

pub mod ambient;
#[cfg(feature = "sim")]
pub mod conformance;
pub mod crashsafe;
pub mod descriptors;
mod disk;
mod env;
mod io_error;
mod latencies;
pub mod net;
mod os;
pub mod process;
pub mod real;
#[cfg(feature = "sim")]
pub mod sim;
pub mod sync;
mod task;
pub mod time;

pub use disk::held::{Claim, LONG_PATIENCE};
pub use disk::{
    DIRECT_BLOCK_BYTES, DirEntry, DirLock, Disk, DiskFile, DiskSpace, FileMap, LockError, LockHolder,
    OpenMode, Volume, path_of_file_url,
};
pub use env::{CLOCK_TOLERANCE_MS, ClockEstimate, Env, TimeRange};
pub use io_error::{is_device_error, is_full, is_held, is_out_of_descriptors, is_temporary, is_unsupported};
pub use latencies::Latencies;
pub use os::is_linux;
pub use task::{TaskError, TaskHandle, panic_message};

/// Calls a method of the real or the simulated implementation. Without the feature `sim`, the enum has one variant, so
/// this compiles to a direct call.
macro_rules! dispatch {
    ($kind:ident, $this:ident . $($call:tt)+) => {
        match $this.kind() {
            $kind::Real(real) => real.$($call)+,
            #[cfg(feature = "sim")]
            $kind::Simulated(simulated) => simulated.$($call)+,
        }
    };
}
use dispatch;
