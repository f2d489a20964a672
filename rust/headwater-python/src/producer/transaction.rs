//! Waits for the calls of a transaction, and ends the block of `Producer.transaction`.
//!
//! With asyncio, the end of a block continues on the runtime if its task is cancelled. Otherwise the transaction would
//! stay open, and block the readers of its partitions. The next call waits for it and raises its error.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, poll_immediate};
use headwater_client::ClientError;
use pyo3::prelude::*;

use super::Producer;
use super::open_producers::warn_of_delivered;
use crate::convert::duration::Timeout;
use crate::errors::IntoPyErr;
use crate::runtime::runtime;

impl Producer {
    /// Waits for a transaction call, which gets the rest of `timeout`. Then runs the callbacks of its records.
    pub(super) async fn transact<'a>(
        &self,
        py: Python<'_>,
        timeout: Option<Timeout>,
        call: impl FnOnce(Option<Duration>) -> BoxFuture<'a, Result<(), ClientError>>,
    ) -> PyResult<()> {
        self.check_open(py)?;
        let mut left = timeout.map(Into::into);
        self.wait_for_earlier_calls(py, &mut left).await?;
        self.raise_failed_commit(py)?;
        let done = self.style.wait(py, call(left)).await;
        self.run_callbacks_of_transaction(py);
        done
    }

    /// An exception of a callback must not look like a failed commit: the program would repeat a committed transaction.
    fn run_callbacks_of_transaction(&self, py: Python<'_>) {
        warn_of_delivered(py, &self.inner);
        if let Err(error) = self.reports.run_callbacks(py) {
            error.write_unraisable(py, None);
        }
    }

    /// Raises the error with which the last block has ended, once.
    pub(super) fn raise_failed_commit(&self, py: Python<'_>) -> PyResult<()> {
        let failure = self.commit_failure.lock().take();
        match failure {
            Some(error) => Err(error.into_py_err(py)),
            None => Ok(()),
        }
    }

    /// Commits or aborts at the end of a block.
    pub(super) async fn end_block(&self, py: Python<'_>, commit: bool) -> PyResult<()> {
        self.check_open(py)?;
        let producer = Arc::clone(&self.inner);
        let queue = Arc::clone(&self.queue);
        let ending = Arc::clone(&self.ending);
        let failure = Arc::clone(&self.commit_failure);
        let mut end: BoxFuture<'static, ()> = Box::pin(async move {
            let _ending = ending.lock().await;
            queue.earlier_calls().await;
            if commit {
                let result = commit_or_abort(&producer).await;
                *failure.lock() = result.err();
            } else {
                // An error of the abort must not hide the exception of the block.
                producer.abort_transaction(None).await.ok();
            }
        });
        let ended = async {
            if !self.style.is_asyncio() {
                end.await;
            } else if poll_immediate(&mut end).await.is_none() {
                // The first poll has taken the lock, before any later call.
                runtime()?.spawn(end).await.map_err(std::io::Error::from)?;
            }
            Ok::<(), PyErr>(())
        };
        self.style.wait(py, ended).await?;
        let result = self.raise_failed_commit(py);
        self.run_callbacks_of_transaction(py);
        result
    }
}

async fn commit_or_abort(producer: &headwater_client::Producer) -> Result<(), ClientError> {
    let committed = producer.commit_transaction(None).await;
    if let Err(ClientError::TransactionFailed(_) | ClientError::TransactionAborted) = committed
        && let Err(error) = producer.abort_transaction(None).await
        && error.fatal()
    {
        return Err(error);
    }
    committed
}
