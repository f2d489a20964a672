//! The only place that releases the GIL: waits for futures, handles Ctrl-C and converts errors.

use std::ffi::{c_int, c_void};
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::OnceLock;
use std::time::Duration;

use headwater_env::process::exported_symbol;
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
    let mut result = None;
    block_on(py, pin!(async { result = Some(future.await) }))?;
    result.expect("the future has completed").map_err(|error| error.into_py_err(py))
}

/// Like [`wait`], for a future without a result. Not generic, so that the code for waiting is compiled once.
pub(crate) fn block_on(
    py: Python<'_>,
    mut future: Pin<&mut (dyn Future<Output = ()> + Send + '_)>,
) -> PyResult<()> {
    let runtime = runtime()?;
    let slice = Duration::from_millis(SIGNAL_CHECK_MS);
    while py
        .detach(|| runtime.block_on(async { tokio::time::timeout(slice, future.as_mut()).await }))
        .is_err()
    {
        crate::signals::check_stop(py)?;
    }
    Ok(())
}

/// Runs blocking work with the GIL released.
pub(crate) fn without_gil<T: Send>(py: Python<'_>, work: impl FnOnce() -> T + Send) -> T {
    py.detach(work)
}

/// Returns false if this thread certainly does not hold the GIL. Taking it only to release it would wait for every
/// busy Python thread.
pub(crate) fn may_hold_gil() -> bool {
    type Check = unsafe extern "C" fn() -> c_int;
    // CPython exports the function, but the stable ABI does not promise that, so it is looked up at run time.
    static CHECK: OnceLock<Option<Check>> = OnceLock::new();
    // SAFETY: a symbol of that name has this type. `Option<Check>` is a nullable pointer.
    let check = CHECK.get_or_init(|| unsafe {
        std::mem::transmute::<*mut c_void, Option<Check>>(exported_symbol(c"PyGILState_Check"))
    });
    // SAFETY: any thread may call it at any time.
    check.is_none_or(|check| unsafe { check() } != 0)
}
