//! Closes the clients that the garbage collector drops in the background, so that they do not block an event loop.

use futures_util::future::{BoxFuture, join_all};
use headwater_env::sync::Mutex;
use pyo3::prelude::*;
use tokio::task::JoinHandle;

use crate::call::Style;
use crate::runtime::{OwnerProcess, runtime};
use crate::wait::wait;

type Closing = (OwnerProcess, JoinHandle<()>);

/// `None` once the process is ending. Only locked with the GIL held, so no other thread holds the lock during a fork.
static CLOSING: Mutex<Option<Vec<Closing>>> = Mutex::new(Some(Vec::new()));

/// Returns whether the process would still wait for [`close_in_background`] before it ends.
pub(crate) fn can_close_in_background() -> bool {
    CLOSING.lock().is_some()
}

/// Starts `close`, which must have a time limit.
pub(crate) fn close_in_background(close: BoxFuture<'static, ()>) {
    if let (Some(closing), Ok(runtime)) = (&mut *CLOSING.lock(), runtime()) {
        closing.retain(|(owner, task)| !owner.is_current() || !task.is_finished());
        closing.push((OwnerProcess::current(), runtime.spawn(close)));
    }
}

/// Runs `close`, which must have a time limit: in the background for an asyncio client, and otherwise now.
pub(crate) fn close(style: &Style, close: BoxFuture<'static, ()>) {
    if style.is_asyncio() && can_close_in_background() {
        close_in_background(close);
    } else if let Ok(runtime) = runtime() {
        // Waiting with the GIL held cannot deadlock, because runtime threads never need it.
        runtime.block_on(close);
    }
}

/// Waits for the clients that are being closed.
pub(crate) fn finish_at_exit(py: Python<'_>) -> PyResult<()> {
    let closing = CLOSING.lock().take().unwrap_or_default();
    let (own, inherited): (Vec<_>, Vec<_>) = closing.into_iter().partition(|(owner, _)| owner.is_current());
    std::mem::forget(inherited);
    if own.is_empty() {
        return Ok(());
    }
    wait(py, async { Ok::<_, PyErr>(join_all(own.into_iter().map(|(_, task)| task)).await) }).map(drop)
}
