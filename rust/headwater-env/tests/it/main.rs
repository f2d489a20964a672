//! Tests of the real and the simulated environment.

#![allow(clippy::disallowed_methods, reason = "tests access the system directly")]

mod crash;
mod disks;
mod faults;
#[cfg(unix)]
mod fork;
mod held;
mod listeners;
mod liveness_mark;
#[cfg(target_os = "linux")]
mod local;
mod lock;
mod memory;
#[allow(dead_code, reason = "compiled here for its tests, which use private items")]
#[path = "../../src/real/memory.rs"]
mod memory_limit;
mod network;
mod processes;
#[cfg(target_os = "linux")]
mod sendfile;
mod staggered;
mod sync;
mod tasks;
mod time;
