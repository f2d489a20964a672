//! [`TaskHandle`]: a handle to a spawned task.
//!
//! Dropping it detaches the task. Call `abort` to stop it.

use std::any::Any;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::task::JoinHandle;

/// A handle to a task. Awaiting it returns the result; dropping it does not stop the task.
#[derive(Debug)]
pub struct TaskHandle<T> {
    name: &'static str,
    join: JoinHandle<T>,
}

/// Why a task has no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TaskError {
    /// The task panicked, which is a bug.
    #[error("task `{name}` panicked: {message}")]
    Panicked {
        /// The name that was passed to `spawn`.
        name: &'static str,
        /// The panic message, if it was text.
        message: String,
    },
    /// The task was aborted, or its runtime was shut down.
    #[error("task `{name}` was cancelled")]
    Cancelled {
        /// The name that was passed to `spawn`.
        name: &'static str,
    },
}

impl<T> TaskHandle<T> {
    pub(crate) fn new(name: &'static str, join: JoinHandle<T>) -> Self {
        Self { name, join }
    }

    /// The name that was passed to `spawn`.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Stops the task at its next await point. Await the handle afterwards to wait until it has ended.
    pub fn abort(&self) {
        self.join.abort();
    }

    /// Returns whether the task has ended, for any reason.
    pub fn is_finished(&self) -> bool {
        self.join.is_finished()
    }

    #[cfg(feature = "sim")]
    pub(crate) fn abort_handle(&self) -> tokio::task::AbortHandle {
        self.join.abort_handle()
    }
}

impl<T> Future for TaskHandle<T> {
    type Output = Result<T, TaskError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let name = self.name;
        Pin::new(&mut self.join).poll(context).map(|outcome| {
            outcome.map_err(|error| match error.try_into_panic() {
                Ok(payload) => TaskError::Panicked { name, message: panic_message(payload.as_ref()) },
                Err(_) => TaskError::Cancelled { name },
            })
        })
    }
}

/// Returns the message of a panic, for example from `catch_unwind`.
pub fn panic_message(payload: &(dyn Any + Send)) -> String {
    if let Some(text) = payload.downcast_ref::<&str>() {
        (*text).to_owned()
    } else if let Some(text) = payload.downcast_ref::<String>() {
        text.clone()
    } else {
        "unknown panic payload".to_owned()
    }
}
