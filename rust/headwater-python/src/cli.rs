//! The `headwater` command inside the wheel.

use std::ffi::OsString;

use pyo3::prelude::*;

use crate::wait::without_gil;

/// Runs the `headwater` command with `arguments` (without the program's name) and returns its exit code.
#[pyfunction]
pub(crate) fn run_cli(py: Python<'_>, arguments: Vec<OsString>) -> i32 {
    // The command has its own runtime and signal handlers: Ctrl-C works although Python's handler cannot run.
    without_gil(py, || headwater_cli::run(arguments))
}
