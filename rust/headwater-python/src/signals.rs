//! Carries the exception of a signal handler out of work that runs without the GIL.
//!
//! The work only learns that it was interrupted, and Arrow's C interface only passes errors as text. So the exception
//! waits here until the interruption is converted to a Python error. If another library does that conversion, the
//! interpreter raises the exception as soon as it runs Python code again.

use std::cell::{Cell, RefCell};
use std::ffi::{c_int, c_void};
use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_arrow::{Interrupt, Interruption};
use pyo3::exceptions::PyKeyboardInterrupt;
use pyo3::prelude::*;

/// The least time between two checks. Each needs the GIL, which takes 5 ms beside a busy Python thread.
const CHECK_INTERVAL: Duration = Duration::from_millis(90);

/// See [`set_stop_check`].
pub(crate) type StopCheck = Arc<Py<PyAny>>;

thread_local! {
    /// The exception that has interrupted the work of this thread.
    static RAISED: RefCell<Option<PyErr>> = const { RefCell::new(None) };
    /// See [`set_stop_check`].
    static STOP_CHECK: RefCell<Option<StopCheck>> = const { RefCell::new(None) };
    /// When work on this thread has last checked whether it must stop.
    static CHECKED_AT: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Sets a function that the waits of this thread call regularly, and that ends them by raising. Other threads than the
/// main one need this, because they get no signals.
#[pyfunction]
pub(crate) fn set_stop_check(check: Option<Py<PyAny>>) {
    STOP_CHECK.replace(check.map(Arc::new));
}

/// Returns the stop check of this thread.
pub(crate) fn stop_check() -> Option<StopCheck> {
    STOP_CHECK.with_borrow(Clone::clone)
}

/// Runs `work` with the stop check of another thread, if that has one.
pub(crate) fn with_stop_check<T>(check: Option<&StopCheck>, work: impl FnOnce() -> T) -> T {
    let Some(check) = check else { return work() };
    let own = STOP_CHECK.replace(Some(check.clone()));
    let result = work();
    STOP_CHECK.set(own);
    result
}

/// Runs Python's signal handlers, and the stop check of this thread.
pub(crate) fn check_stop(py: Python<'_>) -> PyResult<()> {
    py.check_signals()?;
    if let Some(check) = stop_check() {
        check.call0(py)?;
    }
    Ok(())
}

/// Returns an interrupt that stops the work if [`check_stop`] raises.
pub(crate) fn python_interrupt() -> Arc<dyn Interrupt> {
    Arc::new(|| check_and_call(&|_| Ok(())))
}

/// Does the check of [`python_interrupt`]. Whenever that takes the GIL, it also calls `work`, which may raise too.
pub(crate) fn check_and_call(work: &dyn Fn(Python<'_>) -> PyResult<()>) -> Result<(), Interruption> {
    if !has_raised()
        && is_check_due()
        && let Some(Err(raised)) = Python::try_attach(|py| check_stop(py).and_then(|()| work(py)))
    {
        raise_later(raised);
    }
    if has_raised() { Err(Interruption::Cancelled) } else { Ok(()) }
}

/// Keeps an exception until it is taken, or until the interpreter runs Python code again.
pub(crate) fn raise_later(raised: PyErr) {
    RAISED.set(Some(raised));
    // SAFETY: needs neither the GIL nor a thread state, and `raise_pending` ignores its argument.
    unsafe { pyo3::ffi::Py_AddPendingCall(Some(raise_pending), std::ptr::null_mut()) };
}

/// Returns the exception of the handler that has interrupted work on this thread, unless it was raised already.
pub(crate) fn take_raised() -> Option<PyErr> {
    RAISED.take()
}

/// Returns the exception for work that [`python_interrupt`] has stopped.
pub(crate) fn interruption() -> PyErr {
    take_raised().unwrap_or_else(|| PyKeyboardInterrupt::new_err(()))
}

/// Replaces the error that another library is raising for an interrupted stream with the exception of the handler.
pub(crate) fn replace_library_error() {
    if !has_raised() {
        return;
    }
    Python::try_attach(|py| {
        if PyErr::take(py).is_some() {
            interruption().restore(py);
        }
    });
}

fn is_check_due() -> bool {
    #[expect(clippy::disallowed_methods, reason = "a time on the caller's own thread")]
    let now = Instant::now();
    let is_due = CHECKED_AT.get().is_none_or(|last| now - last >= CHECK_INTERVAL);
    if is_due {
        CHECKED_AT.set(Some(now));
    }
    is_due
}

fn has_raised() -> bool {
    RAISED.with_borrow(Option::is_some)
}

extern "C" fn raise_pending(_: *mut c_void) -> c_int {
    let Some(raised) = take_raised() else { return 0 };
    Python::try_attach(|py| raised.restore(py)).map_or(0, |()| -1)
}
