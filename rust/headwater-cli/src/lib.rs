//! The `headwater` command: arguments in, tables and records out.
//!
//! ```text
//!  run(arguments) ─ arguments.rs (clap) ─ dispatch.rs ─ session.rs (runtime, signals) ─ commands/<name>.rs
//!                                                       │
//!           stdin ─ input.rs ─► records ─► client       └─ failure.rs ─► `error: …`, `hint: …`, exit code
//!           client ─► record_text/ ─► output.rs ─► stdout
//! ```
//!
//! Data goes to stdout, everything else to stderr. The binary and the Python wheel share this library, so nothing here
//! exits the process, and all threads have ended when [`run`] returns (except one that waits for a terminal or a full
//! pipe).
//!
//! Deliberately absent: the actual work. Commands call the client, the broker, the log and the exporter.

mod address_file;
mod arguments;
mod client_flags;
mod commands;
mod copying;
mod dispatch;
mod environment;
mod escape;
mod failure;
mod http;
mod input;
mod logging;
mod options;
mod output;
mod progress;
mod python;
mod record_text;
mod secrets;
mod session;
mod table;
mod timestamp;
mod values;

use std::ffi::OsString;

use clap::{CommandFactory, FromArgMatches};
pub use copying::copy_bound;
pub use http::{HttpError, HttpOptions, NodeServer};
pub use logging::log_to_stderr;
pub use options::parse_rate;
pub use python::{Outcome, PythonCommand};
pub use secrets::Secrets;

pub use crate::address_file::{address_of, write_address};

/// Runs the command with `arguments` (without the program's name) and returns its exit code: 0 success, 1 failure,
/// 2 invalid usage, 130 interrupted by Ctrl-C or SIGTERM. `start` returns 0 after one signal, even before it is ready, and
/// `cluster status` 3 or 4 for a cluster that is not healthy.
///
/// Creates a tokio runtime and shuts it down before returning, so it must not be called from inside another runtime.
/// Installs handlers for SIGINT and SIGTERM; existing handlers are still called. A host with its own handler, like
/// Python's for SIGINT, should restore the default first.
pub fn run(arguments: Vec<OsString>) -> i32 {
    match run_or_hand_over(arguments) {
        Outcome::Exit(code) => code,
        Outcome::Python(command) => {
            command.unavailable().print();
            failure::FAILED
        }
    }
}

/// Like [`run`], but returns a command that is implemented in Python instead of failing.
pub fn run_or_hand_over(arguments: Vec<OsString>) -> Outcome {
    failure::choose_error_format(&arguments);
    let arguments = std::iter::once(OsString::from("headwater")).chain(arguments);
    let matches = command().try_get_matches_from(arguments);
    match matches.and_then(|mut matches| arguments::Arguments::from_arg_matches_mut(&mut matches)) {
        Ok(arguments) => dispatch::run(arguments),
        Err(error) => {
            failure::print_usage_error(&error);
            Outcome::Exit(error.exit_code())
        }
    }
}

/// Returns the clap command tree, for shell completions and reference pages.
pub fn command() -> clap::Command {
    arguments::with_subjects(arguments::Arguments::command())
}
