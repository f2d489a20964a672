//! Runs the `headwater` binary as a child process and checks its pipes, exit codes and signals.

#![allow(clippy::disallowed_methods, reason = "tests use real files and time")]

mod arguments;
mod cluster;
mod groups;
mod help;
mod offline;
mod operations;
mod pipes;
mod process;
mod round_trips;
mod support;
mod topics;
