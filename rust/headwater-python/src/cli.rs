//! The `headwater` command inside the wheel.

use std::ffi::OsString;

use headwater_cli::Outcome;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;

use crate::wait::without_gil;

/// Runs the `headwater` command with `arguments` (without the program's name) and returns its exit code, or the name
/// and the arguments of a command that is implemented in Python.
#[pyfunction]
pub(crate) fn run_cli(py: Python<'_>, arguments: Vec<OsString>) -> PyResult<Py<PyAny>> {
    // The command has its own runtime and signal handlers: Ctrl-C works although Python's handler cannot run.
    match without_gil(py, || headwater_cli::run_or_hand_over(arguments)) {
        Outcome::Exit(code) => code.into_py_any(py),
        // Not called from here: PyO3 would assume that this thread holds the GIL, also when pyarrow has released it.
        Outcome::Python(command) => (command.name, command.arguments).into_py_any(py),
    }
}
