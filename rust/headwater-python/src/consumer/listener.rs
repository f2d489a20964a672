//! The callbacks that `Consumer.subscribe` registers for changes of the assignment.

use std::sync::Arc;

use headwater_client::{RebalanceEvent, RebalanceKind};
use pyo3::prelude::*;
use pyo3::{PyTraverseError, PyVisit};

use crate::convert::tuples;
use crate::tables::own_records::in_callback;

#[derive(Default, Clone)]
pub(crate) struct Listener {
    on_assign: Option<Arc<Py<PyAny>>>,
    on_revoke: Option<Arc<Py<PyAny>>>,
    on_lost: Option<Arc<Py<PyAny>>>,
    /// For asyncio, whose callbacks start tasks: returns whether the last one still runs, or raises its exception.
    pub(super) is_running: Option<Arc<Py<PyAny>>>,
}

impl Listener {
    /// Replaces the callbacks.
    pub(crate) fn with(
        self,
        on_assign: Option<Py<PyAny>>,
        on_revoke: Option<Py<PyAny>>,
        on_lost: Option<Py<PyAny>>,
    ) -> Self {
        Self {
            on_assign: on_assign.map(Arc::new),
            on_revoke: on_revoke.map(Arc::new),
            on_lost: on_lost.map(Arc::new),
            ..self
        }
    }

    /// Shows the callbacks to the garbage collector.
    pub(crate) fn traverse(&self, visit: &PyVisit<'_>) -> Result<(), PyTraverseError> {
        let callbacks = [&self.on_assign, &self.on_revoke, &self.on_lost, &self.is_running];
        for callback in callbacks {
            visit.call(callback.as_deref())?;
        }
        Ok(())
    }

    /// Calls the callback for an event, if there is one.
    pub(crate) fn notify(self, py: Python<'_>, event: &RebalanceEvent) -> PyResult<()> {
        let callback = match event.kind {
            RebalanceKind::Assigned => self.on_assign,
            RebalanceKind::Revoked => self.on_revoke,
            RebalanceKind::Lost => self.on_lost.or(self.on_revoke),
        };
        let Some(callback) = callback else { return Ok(()) };
        let partitions = event.partitions.iter().map(|partition| tuples::topic_partition(py, partition));
        let partitions = partitions.collect::<PyResult<Vec<_>>>()?;
        in_callback(py, || callback.bind(py).call1((partitions,)).map(drop))
    }
}
