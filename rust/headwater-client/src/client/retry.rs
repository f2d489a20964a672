//! Repeats an operation until it succeeds.
//!
//! Every operation has its own types of future and result. The loops see only an [`Attempt`], so they are compiled
//! once, and the result reaches the caller through a [`Slot`].

use std::time::Duration;

use futures_util::future::BoxFuture;
use headwater_env::sync::Mutex;
use headwater_protocol::ErrorCode;

use super::Client;
use super::coordinators::Kind;
use crate::backoff::Backoff;
use crate::error::ClientError;

/// One attempt of any operation.
pub(super) type Attempt<'a> = BoxFuture<'a, Result<(), ClientError>>;

/// Describes an operation for the error after a timeout.
type Operation<'a> = &'a (dyn Fn() -> String + Send + Sync);

/// Holds the result of the attempt that has succeeded.
pub(super) struct Slot<T>(Mutex<Option<T>>);

impl<T: Send> Slot<T> {
    pub(super) fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Returns an attempt that stores the result of `work` here.
    pub(super) fn fill<'a>(
        &'a self,
        work: impl Future<Output = Result<T, ClientError>> + Send + 'a,
    ) -> Attempt<'a> {
        Box::pin(async move {
            let value = work.await?;
            *self.0.lock() = Some(value);
            Ok(())
        })
    }

    /// Returns the result. Panics unless an attempt has succeeded.
    pub(super) fn take(&self) -> T {
        self.0.lock().take().expect("an attempt has succeeded")
    }
}

impl Client {
    /// Calls `attempt` until it succeeds, fails with an error that is not retriable, or `timeout` has passed.
    pub(crate) fn retrying<T: Send, A: Future<Output = Result<T, ClientError>> + Send>(
        &self,
        timeout: Duration,
        operation: Operation<'_>,
        attempt: impl FnMut() -> A + Send,
    ) -> impl Future<Output = Result<T, ClientError>> + Send {
        self.retrying_after(self.backoff(), timeout, operation, attempt)
    }

    /// Like [`retrying`](Self::retrying), with the given backoff.
    pub(crate) async fn retrying_after<T: Send, A: Future<Output = Result<T, ClientError>> + Send>(
        &self,
        backoff: Backoff,
        timeout: Duration,
        operation: Operation<'_>,
        mut attempt: impl FnMut() -> A + Send,
    ) -> Result<T, ClientError> {
        let result = Slot::new();
        self.repeat(backoff, timeout, operation, None, &mut || result.fill(attempt())).await?;
        Ok(result.take())
    }

    /// Like [`retrying`](Self::retrying), for requests to a group's coordinator, which is looked up again if it has
    /// moved.
    pub(crate) async fn retrying_group<T: Send, A: Future<Output = Result<T, ClientError>> + Send>(
        &self,
        group: &str,
        timeout: Duration,
        operation: Operation<'_>,
        mut attempt: impl FnMut() -> A + Send,
    ) -> Result<T, ClientError> {
        let result = Slot::new();
        self.repeat(self.backoff(), timeout, operation, Some(group), &mut || result.fill(attempt())).await?;
        Ok(result.take())
    }

    async fn repeat<'a>(
        &self,
        mut backoff: Backoff,
        timeout: Duration,
        operation: Operation<'_>,
        group: Option<&str>,
        attempt: &mut (dyn FnMut() -> Attempt<'a> + Send),
    ) -> Result<(), ClientError> {
        let began = self.env().now();
        let deadline = began + timeout;
        let mut last = None;
        let timed_out = || ClientError::TimedOut { operation: operation(), after: timeout };
        loop {
            let outcome = tokio::time::timeout_at(deadline, attempt()).await;
            if let (Ok(Err(error)), Some(group)) = (&outcome, group) {
                self.coordinator_failed(Kind::Group, group, error);
            }
            match outcome {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) if error.is_worth_retrying(self.env().now() - began) => {
                    if error.is(ErrorCode::NotController) {
                        self.request_refresh();
                    }
                    last = Some(error);
                }
                Ok(Err(error)) => return Err(error),
                Err(_) => return Err(last.unwrap_or_else(timed_out)),
            }
            let pause = backoff.next(self.env());
            if self.inner.closed.is_cancelled() {
                return Err(ClientError::Closed);
            }
            if self.env().now() + pause >= deadline {
                return Err(last.unwrap_or_else(timed_out));
            }
            tokio::time::sleep(pause).await;
        }
    }
}
