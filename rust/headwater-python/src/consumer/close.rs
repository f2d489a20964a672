//! Closes a consumer in two steps: it reports its partitions to the listener, and then commits and leaves the group.
//!
//! Between the steps, polls fail but commits work. `headwater.aio` calls the steps itself, to await the listener.

use std::sync::atomic::Ordering;
use std::time::Duration;

use headwater_client::{RebalanceEvent, RebalanceKind};
use pyo3::prelude::*;

use super::Consumer;
use crate::errors::IntoPyErr;

impl Consumer {
    /// Runs both steps. If the program `has_failed`, the records of its last call are not committed.
    pub(super) async fn revoke_and_leave(
        &self,
        py: Python<'_>,
        timeout: Duration,
        has_failed: bool,
    ) -> PyResult<()> {
        let revoked = self.revoke_all(py, has_failed);
        let left = self.leave(py, timeout, has_failed || revoked.is_err()).await;
        revoked.and(left)
    }

    pub(super) fn revoke_all(&self, py: Python<'_>, has_failed: bool) -> PyResult<()> {
        if self.closing.swap(true, Ordering::SeqCst) {
            return Ok(());
        }
        // The listener may commit the positions.
        self.rewind_unprocessed(py, has_failed)?;
        let partitions = Vec::from_iter(self.state().forget_assignment());
        if partitions.is_empty() {
            return Ok(());
        }
        let kind =
            if self.inner.has_lost_partitions() { RebalanceKind::Lost } else { RebalanceKind::Revoked };
        let listener = self.state().listener.clone();
        listener.notify(py, &RebalanceEvent { kind, partitions })
    }

    /// Commits and leaves the group. That continues if an asyncio task is cancelled, and another call waits for it.
    pub(super) async fn leave(&self, py: Python<'_>, timeout: Duration, has_failed: bool) -> PyResult<()> {
        self.closing.store(true, Ordering::SeqCst);
        if !self.closed.swap(true, Ordering::SeqCst) {
            self.rewind_unprocessed(py, has_failed)?;
        } else if !self.style.is_asyncio() {
            return Ok(());
        }
        self.style.wait(py, self.inner.close(timeout)).await
    }

    fn rewind_unprocessed(&self, py: Python<'_>, has_failed: bool) -> PyResult<()> {
        let rewound = if has_failed { self.ahead.rewind_last_returned() } else { self.ahead.rewind_unread() };
        rewound.map_err(|error| error.into_py_err(py))
    }
}

/// Returns whether the caller is in an `except` block, or in a `finally` block that an exception passes through.
pub(super) fn is_handling_exception(py: Python<'_>) -> bool {
    // The import fails while the interpreter shuts down.
    let kind = py.import("sys").and_then(|sys| sys.call_method0("exc_info")?.get_item(0));
    kind.is_ok_and(|kind| !kind.is_none())
}
