//! Tests of the real and the simulated environment.

#![allow(clippy::disallowed_methods, reason = "tests access the system directly")]

mod crash;
mod disks;
mod faults;
mod fork;
mod liveness_mark;
#[cfg(target_os = "linux")]
mod local;
mod lock;
mod memory;
mod network;
mod processes;
mod sendfile;
mod staggered;
mod tasks;
