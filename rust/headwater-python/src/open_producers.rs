//! Delivers the records of producers that the program forgot to close: before a broker of this process stops, and
//! before Python exits.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use headwater_client::Producer;
use headwater_env::sync::Mutex;
use pyo3::prelude::*;

use crate::runtime::OwnerProcess;
use crate::wait::wait;

/// How long to wait for the records of a producer that was not closed.
pub(crate) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Only locked with the GIL held. So no other thread holds the lock during a fork.
static OPEN: Mutex<Vec<(OwnerProcess, Weak<Producer>)>> = Mutex::new(Vec::new());

/// Remembers a new producer until it is dropped.
pub(crate) fn add(_: Python<'_>, producer: &Arc<Producer>) {
    let mut open = OPEN.lock();
    open.retain(|(_, known)| known.strong_count() > 0);
    open.push((OwnerProcess::current(), Arc::downgrade(producer)));
}

/// Returns the producers with undelivered records, by default those of all clusters.
pub(crate) fn pending(_: Python<'_>, cluster_id: Option<&str>) -> Vec<Arc<Producer>> {
    let open = OPEN.lock();
    let own = open.iter().filter(|(owner, _)| owner.is_current()).filter_map(|(_, known)| known.upgrade());
    let is_pending = |producer: &Arc<Producer>| {
        let metadata = producer.client().metadata();
        !producer.is_idle() && (cluster_id.is_none() || metadata.cluster_id.as_deref() == cluster_id)
    };
    own.filter(is_pending).collect()
}

/// Waits for the records of these producers, for a limited time. Each producer reports its own failures.
pub(crate) async fn deliver(producers: Vec<Arc<Producer>>) -> PyResult<()> {
    join_all(producers.iter().map(|producer| producer.flush(Some(DELIVERY_TIMEOUT)))).await;
    Ok(())
}

/// Registered with Python's `atexit`, because the order in which objects are dropped at the exit is arbitrary.
#[pyfunction]
pub(crate) fn deliver_at_exit(py: Python<'_>) -> PyResult<()> {
    let producers = pending(py, None);
    // Without this check, the wait would create a runtime.
    if producers.is_empty() {
        return Ok(());
    }
    wait(py, deliver(producers))
}
