//! The only place that releases the GIL: waits for futures, handles Ctrl-C and converts errors.

use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use pyo3::prelude::*;

use crate::errors::IntoPyErr;
use crate::runtime::runtime;

/// Maximum delay before Python's signal handlers run.
const SIGNAL_CHECK_MS: u64 = 50;

/// Waits for `future` with the GIL released.
///
/// If a signal handler raises (Ctrl-C), the future is dropped, which cancels the operation.
pub(crate) fn wait<F, T, E>(py: Python<'_>, future: F) -> PyResult<T>
where
    F: Future<Output = Result<T, E>> + Send,
    T: Send,
    E: Send + IntoPyErr,
{
    let runtime = runtime()?;
    let mut future = pin!(future);
    loop {
        let slice = Duration::from_millis(SIGNAL_CHECK_MS);
        let done =
            py.detach(|| runtime.block_on(async { tokio::time::timeout(slice, future.as_mut()).await }));
        match done {
            Ok(result) => return result.map_err(|error| error.into_py_err(py)),
            Err(_elapsed) => crate::signals::check_stop(py)?,
        }
    }
}

/// Runs blocking work with the GIL released.
pub(crate) fn without_gil<T: Send>(py: Python<'_>, work: impl FnOnce() -> T + Send) -> T {
    py.detach(work)
}
