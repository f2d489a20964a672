//! Lets a read see the records that this process has produced: it waits for their delivery before it fixes its offsets.
//!
//! A record counts once its `produce` or `send` has returned, so its producer knows the topic and the cluster. Failed
//! records stay with their producer, which reports them. Transactions, callbacks and background work never wait.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::try_join_all;
use headwater_client::{Client, ClientError, Consumer, Producer};
use headwater_copier::Selection;
use headwater_error::Explain;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyList;

use crate::call::Style;
use crate::errors::{ExceptionClass, IntoPyErr};
use crate::producer::open_producers::{self, DELIVERY_TIMEOUT};
use crate::tables::snapshot::is_backup;
use crate::tables::sources::{Origin, directory};
use crate::wait::wait;

/// A producer, and a topic for which it has undelivered records.
type Pending = (Arc<Producer>, Arc<str>);

/// Waits for the records of one topic.
pub(crate) fn wait_for_topic(py: Python<'_>, origin: &Origin, topic: &str) -> PyResult<()> {
    let pending = pending(py, &|name| name == topic);
    if pending.is_empty() { Ok(()) } else { wait_for(py, origin, &pending) }
}

/// Waits for the records of a consumer's topics, or of all topics while its pattern has matched none.
pub(crate) async fn wait_for_consumer(py: Python<'_>, style: &Style, consumer: &Consumer) -> PyResult<()> {
    let mut topics = BTreeSet::from_iter(consumer.subscription());
    topics.extend(consumer.assignment().into_iter().map(|partition| partition.topic));
    let pending = pending(py, &|name| topics.is_empty() || topics.contains(name));
    if pending.is_empty() || is_exempt(py)? {
        return Ok(());
    }
    style.wait(py, deliver(consumer.client(), &pending)).await
}

/// Waits for the records of the topics with these names or patterns, before a thread in the background reads them.
#[pyfunction]
#[pyo3(signature = (topics, cluster, config, exclude=Vec::new()))]
pub(crate) fn wait_for_own_records(
    topics: Vec<String>,
    cluster: &Bound<'_, PyAny>,
    config: Option<&Bound<'_, PyAny>>,
    exclude: Vec<String>,
) -> PyResult<()> {
    let py = cluster.py();
    let selection = Selection { include: topics, exclude };
    let pending = pending(py, &|name| selection.matches(name));
    if pending.is_empty() { Ok(()) } else { wait_for(py, &Origin::read(cluster, config, None)?, &pending) }
}

/// Keeps the reads of this thread from waiting. They repeat, so they would cut each `linger.ms` short.
#[pyfunction]
pub(crate) fn never_wait_for_own_records(py: Python<'_>) -> PyResult<()> {
    exemption(py)?.call_method1("set", (true,)).map(drop)
}

/// Runs callbacks of the program, whose reads must not wait.
pub(crate) fn in_callback<T>(py: Python<'_>, callbacks: impl FnOnce() -> PyResult<T>) -> PyResult<T> {
    // A task that a callback creates keeps a copy of the context. Emptying the list also ends the exemption there.
    let is_exempt = PyList::new(py, [true])?;
    let token = exemption(py)?.call_method1("set", (&is_exempt,))?;
    let result = callbacks();
    is_exempt.del_item(0)?;
    exemption(py)?.call_method1("reset", (token,))?;
    result
}

/// Returns a `ContextVar` that is true where reads do not wait. Unlike a thread-local, it reaches the thread of a query.
fn exemption(py: Python<'_>) -> PyResult<&Bound<'_, PyAny>> {
    static VARIABLE: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    let create = || py.import("contextvars")?.call_method1("ContextVar", ("exemption",)).map(Bound::unbind);
    Ok(VARIABLE.get_or_try_init(py, create)?.bind(py))
}

fn is_exempt(py: Python<'_>) -> PyResult<bool> {
    exemption(py)?.call_method1("get", (false,))?.is_truthy()
}

fn pending(py: Python<'_>, is_read: &dyn Fn(&str) -> bool) -> Vec<Pending> {
    let mut pending = Vec::new();
    for producer in open_producers::without_transactions(py) {
        let topics = producer.pending_topics().into_iter().filter(|topic| is_read(topic));
        pending.extend(topics.map(|topic| (Arc::clone(&producer), topic)));
    }
    pending
}

fn wait_for(py: Python<'_>, origin: &Origin, pending: &[Pending]) -> PyResult<()> {
    let cluster = origin.cluster.bind(py);
    let is_offline = is_backup(cluster) || directory(cluster)?.is_some();
    if is_offline || is_exempt(py)? {
        return Ok(());
    }
    origin.connected(py, |connection| wait(py, deliver(connection.sources.client(), pending)))
}

/// Waits for those of the records that go to the cluster of `reader`.
async fn deliver(reader: &Client, pending: &[Pending]) -> Result<(), Failure> {
    let deadline = reader.env().now() + DELIVERY_TIMEOUT;
    if reader.metadata().cluster_id.is_none()
        && let Err(error) = reader.refresh_metadata(&[], DELIVERY_TIMEOUT).await
        && !error.retriable()
    {
        return Err(Failure::Cluster(error));
    }
    // A cluster that does not tell its id may be that of any producer.
    let cluster_id = reader.metadata().cluster_id.clone();
    let mut deliveries = Vec::new();
    for (producer, topic) in pending {
        if cluster_id.is_none() || producer.client().metadata().cluster_id == cluster_id {
            let delivery = tokio::time::timeout_at(deadline, producer.flush_topic(topic));
            deliveries
                .push(async move { delivery.await.map_err(|_| Failure::Undelivered(Arc::clone(topic))) });
        }
    }
    try_join_all(deliveries).await.map(drop)
}

enum Failure {
    Cluster(ClientError),
    Undelivered(Arc<str>),
}

impl IntoPyErr for Failure {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        match self {
            Self::Cluster(error) => error.into_py_err(py),
            Self::Undelivered(topic) => {
                let message = format!(
                    "records that this process has produced to `{topic}` are not delivered after {} s, so the read \
                     would miss them",
                    DELIVERY_TIMEOUT.as_secs()
                );
                let hint =
                    "call flush() on the producer first, which waits longer and says why a record fails";
                ExceptionClass::TimedOut.error(py, &message.with_hint(hint), None, true, false)
            }
        }
    }
}
