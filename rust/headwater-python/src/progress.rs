//! Shows the progress of long calls: as a bar on a terminal or in a notebook, or by calling a Python callable.
//!
//! The callable runs on the calling thread. If it raises (for example on Ctrl-C), the work stops and the exception is
//! raised to the caller.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use headwater_arrow::{Interrupt, Interruption};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use pyo3::prelude::*;
use pyo3::types::PyBool;

use crate::errors::misuse;
use crate::signals::python_interrupt;

/// Minimum time between two calls into Python.
const CALL_INTERVAL: Duration = Duration::from_millis(100);

/// The progress display of one call.
pub(crate) struct Progress {
    bar: ProgressBar,
    callback: Option<Py<PyAny>>,
    /// Whether `callback` is a notebook bar, which also needs a call to its `finish`.
    is_display: bool,
    called: Option<Instant>,
    at: (u64, u64),
    failed: Arc<AtomicBool>,
    error: Option<PyErr>,
}

impl Progress {
    /// `requested` is the caller's argument: `None` or `True` for a bar in notebooks and terminals, `False` for none, or
    /// a callable of (done, total).
    pub(crate) fn new(py: Python<'_>, requested: Option<&Bound<'_, PyAny>>, label: &str) -> PyResult<Self> {
        let is_flag = |flag: bool| requested.is_some_and(|requested| requested.is(PyBool::new(py, flag)));
        let (mut callback, mut is_display, mut on_terminal) = (None, false, false);
        match requested {
            Some(_) if is_flag(false) => {}
            Some(requested) if requested.is_callable() => callback = Some(requested.clone().unbind()),
            Some(requested) if !is_flag(true) => {
                let kind = requested.get_type().name()?;
                let expected = "progress expects True, False or a callable of (done, total)";
                return Err(misuse(py, &format!("{expected}, got {kind}")));
            }
            _ => {
                let display =
                    py.import("headwater._runtime.progress")?.call_method1("notebook_bar", (label,))?;
                is_display = !display.is_none();
                on_terminal = !is_display;
                callback = is_display.then(|| display.unbind());
            }
        }
        let bar = bar(on_terminal, label);
        let failed = Arc::default();
        Ok(Self { bar, callback, is_display, called: None, at: (0, 0), failed, error: None })
    }

    /// Returns an interrupt that stops the work on signals and after an exception of the callable.
    pub(crate) fn interrupt(&self) -> Arc<dyn Interrupt> {
        let (python, failed) = (python_interrupt(), Arc::clone(&self.failed));
        Arc::new(
            move || {
                if failed.load(Ordering::Relaxed) { Err(Interruption::Cancelled) } else { python.check() }
            },
        )
    }

    /// Updates the progress. Must be called without the GIL.
    pub(crate) fn show(&mut self, done: u64, total: u64) {
        self.bar.set_length(total);
        self.bar.set_position(done);
        self.at = (done, total);
        if self.callback.is_none() || self.error.is_some() {
            return;
        }
        #[expect(clippy::disallowed_methods, reason = "limits the display rate, on the caller's own thread")]
        let now = Instant::now();
        if self.called.is_none_or(|called| now.duration_since(called) >= CALL_INTERVAL) {
            self.called = Some(now);
            if let Some(Err(error)) = Python::try_attach(|py| self.call(py)) {
                self.failed.store(true, Ordering::Relaxed);
                self.error = Some(error);
            }
        }
    }

    fn call(&self, py: Python<'_>) -> PyResult<()> {
        self.callback.as_ref().map_or(Ok(()), |callback| callback.call1(py, self.at).map(drop))
    }

    /// Shows the final state. Returns the exception of the callable, if any, instead of `outcome`.
    pub(crate) fn finish<T>(mut self, py: Python<'_>, outcome: PyResult<T>) -> PyResult<T> {
        self.bar.finish_and_clear();
        let mut outcome = self.error.take().map_or(outcome, Err);
        if outcome.is_ok()
            && let Err(error) = self.call(py)
        {
            outcome = Err(error);
        }
        if let (true, Some(display)) = (self.is_display, &self.callback) {
            display.call_method1(py, "finish", (outcome.is_ok(),))?;
        }
        outcome
    }
}

/// Creates a bar on stderr, hidden if stderr is not a terminal.
fn bar(is_shown: bool, label: &str) -> ProgressBar {
    let target = if is_shown { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let style = ProgressStyle::with_template("{prefix} {wide_bar} {human_pos}/{human_len} {per_sec} {eta}");
    ProgressBar::with_draw_target(Some(0), target)
        .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
        .with_prefix(label.to_owned())
}
