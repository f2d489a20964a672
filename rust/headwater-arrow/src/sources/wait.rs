//! Waits for asynchronous work on a thread outside the runtime.

use tokio::runtime::Handle;

use super::error::SourceError;
use crate::interrupt::{CHECK_INTERVAL, Interrupt};

/// Waits for `work` and checks `interrupt` meanwhile.
pub(super) fn wait<T>(
    runtime: &Handle,
    interrupt: &dyn Interrupt,
    work: impl Future<Output = Result<T, impl Into<SourceError>>>,
) -> Result<T, SourceError> {
    runtime.block_on(async {
        let mut work = std::pin::pin!(work);
        loop {
            interrupt.check()?;
            if let Ok(done) = tokio::time::timeout(CHECK_INTERVAL, &mut work).await {
                return done.map_err(Into::into);
            }
        }
    })
}
