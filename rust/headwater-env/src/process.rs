//! This process: requests to stop it, forks, its terminal, and what it has loaded.

pub use crate::os::{
    HiddenInput, StopSignals, after_fork, before_termination, enable_escape_sequences, exported_symbol,
    survive_file_size_limit,
};
