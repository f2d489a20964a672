//! Gives a process a failing exit status if it has lost records where no exception could say so.
//!
//! Python's exit handlers cannot change the status. Calling `os._exit` in one would skip the rest of the shutdown, which
//! flushes open files and stops brokers. So a handler of the C library changes the status after the interpreter has
//! ended.

use std::ffi::{c_int, c_void};
use std::io::{self, Write};
use std::sync::Once;

use headwater_env::process::exported_symbol;
use headwater_env::sync::Mutex;
use pyo3::prelude::*;

use crate::producer::open_producers::warn;
use crate::runtime::OwnerProcess;

const FAILURE: c_int = 1;

/// The process that has lost records; a forked child does not inherit the loss. Only locked with the GIL held, or at
/// the exit. So no other thread holds the lock during a fork.
static LOST_IN: Mutex<Option<OwnerProcess>> = Mutex::new(None);

/// Warns of lost records, and makes the exit status fail.
#[pyfunction]
pub(crate) fn report_loss(py: Python<'_>, message: String) {
    static HANDLER: Once = Once::new();
    HANDLER.call_once(install_handler);
    *LOST_IN.lock() = Some(OwnerProcess::current());
    // An exception may be leaving the function that owned a producer; Python code must not run with it set.
    let raised = PyErr::take(py);
    warn(py, message);
    if let Some(raised) = raised {
        raised.restore(py);
    }
}

/// Lets the losses so far leave the exit status alone.
#[pyfunction]
pub(crate) fn forget_losses() {
    LOST_IN.lock().take();
}

/// Returns the status for a process that is about to exit with `status`. Says why if they differ.
#[pyfunction]
pub(crate) fn exit_status(status: c_int) -> c_int {
    if status != 0 || !LOST_IN.lock().take().is_some_and(OwnerProcess::is_current) {
        return status;
    }
    writeln!(io::stderr(), "headwater: exiting with status {FAILURE}, because this process has lost records")
        .ok();
    FAILURE
}

/// Only glibc's `on_exit` tells a handler the status. Elsewhere, ours also replaces another failing status.
fn install_handler() {
    type OnExit = unsafe extern "C" fn(extern "C" fn(c_int, *mut c_void), *mut c_void) -> c_int;

    extern "C" fn with_status(status: c_int, _: *mut c_void) {
        if exit_status(status) != status {
            std::process::exit(FAILURE);
        }
    }

    extern "C" fn without_status() {
        with_status(0, std::ptr::null_mut());
    }

    // SAFETY: a symbol of that name has this type, and `Option<OnExit>` is a nullable pointer. The handlers do not use
    // Python, and glibc lets them call `exit` again.
    unsafe {
        match std::mem::transmute::<*mut c_void, Option<OnExit>>(exported_symbol(c"on_exit")) {
            Some(on_exit) => on_exit(with_status, std::ptr::null_mut()),
            None => pyo3::ffi::Py_AtExit(Some(without_status)),
        };
    }
}
