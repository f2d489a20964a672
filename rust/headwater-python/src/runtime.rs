//! The tokio runtime shared by the whole process. Created on first use; a forked child creates its own.
//!
//! ```text
//! import headwater          no thread, no socket
//! first Broker or client ─► runtime of this process (min(4, cpus) workers)
//! fork ─► child: generation + 1, no runtime; inherited objects fail with a clear error,
//!         and the first new object creates a new runtime
//! ```
//!
//! A runtime does not survive a fork, because its threads are gone, and dropping it in the child would wait for them
//! forever. So the fork handler only updates two atomics and closes inherited listeners and sockets, and the old
//! runtime is leaked. The runtime is also leaked at exit, which is safe because its workers never touch Python.

use std::mem::ManuallyDrop;
use std::ptr;
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicU64, Ordering};

use headwater_env::Env;
use headwater_error::Explain;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use tokio::runtime::{Builder, Runtime};

use crate::errors::ExceptionClass;

/// Maximum number of runtime threads. All brokers and clients of the process share them.
const WORKERS_MAX: usize = 4;

static CURRENT: AtomicPtr<Runtime> = AtomicPtr::new(ptr::null_mut());
static GENERATION: AtomicU64 = AtomicU64::new(0);

extern "C" fn forked_child() {
    // Only async-signal-safe operations: another thread may have held any lock during the fork.
    CURRENT.store(ptr::null_mut(), Ordering::SeqCst);
    GENERATION.fetch_add(1, Ordering::SeqCst);
    headwater_env::net::close_inherited_in_child();
}

/// Registers the fork handler. Called once, when the module is imported.
pub(crate) fn watch_forks() -> PyResult<()> {
    // SAFETY: the handler is a plain function without captured state and does only async-signal-safe work.
    Ok(unsafe { headwater_env::process::after_fork(forked_child) }?)
}

/// Returns the runtime of this process; the first call creates it.
pub(crate) fn runtime() -> PyResult<&'static Runtime> {
    let current = CURRENT.load(Ordering::SeqCst);
    if !current.is_null() {
        // SAFETY: a runtime that was published is never freed.
        return Ok(unsafe { &*current });
    }
    let workers = std::thread::available_parallelism().map_or(1, usize::from).min(WORKERS_MAX);
    let fresh = Builder::new_multi_thread()
        .worker_threads(workers)
        .thread_name("headwater-worker")
        .enable_all()
        .build()
        .map_err(|error| PyRuntimeError::new_err(format!("cannot start the runtime: {error}")))?;
    // No lock here: a lock held during a fork would stay locked in the child forever.
    let fresh = Box::into_raw(Box::new(fresh));
    match CURRENT.compare_exchange(ptr::null_mut(), fresh, Ordering::SeqCst, Ordering::SeqCst) {
        // SAFETY: just published, never freed.
        Ok(_) => Ok(unsafe { &*fresh }),
        Err(other) => {
            // SAFETY: `fresh` was never published; this thread is its only owner.
            unsafe { Box::from_raw(fresh) }.shutdown_background();
            // SAFETY: a runtime that was published is never freed.
            Ok(unsafe { &*other })
        }
    }
}

/// Returns the environment for brokers and clients of this process.
pub(crate) fn env() -> PyResult<Env> {
    Ok(Env::real_on(runtime()?.handle().clone()))
}

/// A value that uses threads or connections. A forked child cannot use it, and does not drop it: its destructor could
/// wait for a lock that a thread of the parent held during the fork.
pub(crate) struct Owned<T> {
    owner: OwnerProcess,
    value: ManuallyDrop<T>,
}

impl<T> Owned<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { owner: OwnerProcess::current(), value: ManuallyDrop::new(value) }
    }

    /// Returns the value, unless this is a forked child.
    pub(crate) fn get(&self) -> Option<&T> {
        self.owner.is_current().then_some(&self.value)
    }

    /// Returns the value, or fails like [`OwnerProcess::check`].
    pub(crate) fn checked(&self, what: &str) -> PyResult<&T> {
        self.owner.check(what).map(|()| &*self.value)
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        if self.owner.is_current() {
            // SAFETY: this is the only place that drops the value, and it is not used afterwards.
            unsafe { ManuallyDrop::drop(&mut self.value) };
        }
    }
}

/// Identifies the process that created an object, to detect use after a fork.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OwnerProcess(u64);

impl OwnerProcess {
    /// Returns the current process.
    pub(crate) fn current() -> Self {
        Self(GENERATION.load(Ordering::SeqCst))
    }

    /// Fails if the object was created before a fork, in a parent process.
    pub(crate) fn check(self, what: &str) -> PyResult<()> {
        if self.0 == GENERATION.load(Ordering::Relaxed) {
            return Ok(());
        }
        Err(PyRuntimeError::new_err(format!(
            "this {what} was created before the process forked and does not work in the child; create a new {what} here"
        )))
    }

    /// Fails if the object was created before a fork, or is closed.
    pub(crate) fn check_open(self, py: Python<'_>, what: &str, closed: &AtomicBool) -> PyResult<()> {
        self.check(what)?;
        if closed.load(Ordering::Relaxed) {
            let message = format!("the {} is closed", what.to_lowercase()).with_hint("create a new one");
            return Err(ExceptionClass::Closed.error(py, &message, None, false, true));
        }
        Ok(())
    }

    /// Returns whether this process created the object.
    pub(crate) fn is_current(self) -> bool {
        self.0 == GENERATION.load(Ordering::Relaxed)
    }
}
