//! Delivers the records of producers that the program forgot to close: before a broker of this process stops, and
//! before the process ends. `headwater._clients.at_exit` knows the ways in which that happens.

use std::io::{self, Write};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use headwater_client::{ClientError, Producer};
use headwater_env::sync::Mutex;
use headwater_error::Explain;
use pyo3::prelude::*;

use crate::hints;
use crate::producer::delivery::Reports;
use crate::producer::exit_status::report_loss;
use crate::runtime::{OwnerProcess, runtime};
use crate::wait::wait;

/// How long to wait for the records of a producer that was not flushed or closed.
pub(crate) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(5);

struct Entry {
    owner: OwnerProcess,
    producer: Weak<Producer>,
    reports: Arc<Reports>,
}

/// Only locked with the GIL held, or after SIGTERM. So no other thread holds the lock during a fork.
static OPEN: Mutex<Vec<Entry>> = Mutex::new(Vec::new());

/// Remembers a new producer.
pub(crate) fn add(py: Python<'_>, producer: &Arc<Producer>, reports: &Arc<Reports>) -> PyResult<()> {
    crate::provided::module(py, "at_exit")?.call_method0("watch")?;
    let producer = Arc::downgrade(producer);
    let reports = Arc::clone(reports);
    OPEN.lock().push(Entry { owner: OwnerProcess::current(), producer, reports });
    Ok(())
}

/// Forgets a producer that is closed or dropped.
pub(crate) fn remove(_: Python<'_>, producer: &Arc<Producer>) {
    OPEN.lock().retain(|entry| entry.producer.as_ptr() != Arc::as_ptr(producer));
}

fn all() -> Vec<(Arc<Producer>, Arc<Reports>)> {
    let open = OPEN.lock();
    let own = open.iter().filter(|entry| entry.owner.is_current());
    own.filter_map(|entry| Some((entry.producer.upgrade()?, Arc::clone(&entry.reports)))).collect()
}

/// Returns the producers that do not use transactions.
pub(crate) fn without_transactions(_: Python<'_>) -> impl Iterator<Item = Arc<Producer>> {
    let producers = all().into_iter().map(|(producer, _)| producer);
    producers.filter(|producer| producer.config().transactional_id.is_none())
}

/// Returns the producers with undelivered records for this cluster.
pub(crate) fn pending(_: Python<'_>, cluster_id: &str) -> Vec<Arc<Producer>> {
    let is_pending = |producer: &Arc<Producer>| {
        !producer.is_idle() && producer.client().metadata().cluster_id.as_deref() == Some(cluster_id)
    };
    all().into_iter().map(|(producer, _)| producer).filter(is_pending).collect()
}

/// Waits for the records of these producers, for a limited time. Each producer reports its own failures.
pub(crate) async fn deliver(producers: Vec<Arc<Producer>>) -> PyResult<()> {
    join_all(producers.iter().map(|producer| producer.flush(Some(DELIVERY_TIMEOUT)))).await;
    Ok(())
}

/// Returns a message if records were lost because the program did not call `close` or `flush`, which would have raised
/// or run the callbacks. `sent` is the result of the last wait for them.
pub(crate) fn loss(producer: &Producer, reports: &Reports, sent: Result<(), ClientError>) -> Option<String> {
    if producer.config().transactional_id.is_some() {
        // A commit has raised the other failures, or an abort has accepted them.
        let message = "a producer has ended inside a transaction, so its records were aborted"
            .with_hint("call commit_transaction() or abort_transaction() before the end");
        return matches!(sent, Err(ClientError::Misuse(_))).then(|| message.to_lines());
    }
    let unclaimed = reports.take_unclaimed_failures(producer).map(|(_, error)| error);
    let error = sent.err().or(unclaimed).or(reports.take_unreported_error());
    reports.set_unattended(error.is_none());
    error.as_ref().map(describe_loss)
}

/// Returns the message for a record that has failed with `error`, of a producer that was not closed.
pub(super) fn describe_loss(error: &ClientError) -> String {
    let reason = error
        .context("a producer was not closed, and some of its records were not delivered")
        .and_hint(hints::local_cause(error).as_deref());
    reason.with_hint("call close() or flush() to wait for them").to_lines()
}

/// Issues a `RuntimeWarning` where no exception can be raised.
pub(crate) fn warn(py: Python<'_>, message: String) {
    if let Err(error) = crate::warnings::warn(py, &message) {
        error.write_unraisable(py, None);
    }
}

/// Issues the warnings about the delivered records of a producer. They never become exceptions, which would suggest that
/// the records were not sent.
#[inline]
pub(crate) fn warn_of_delivered(py: Python<'_>, producer: &Producer) {
    for warning in producer.take_warnings() {
        warn(py, warning.to_lines());
    }
}

/// Delivers the remaining records and aborts open transactions. Returns the losses of all producers.
async fn finish(open: &[(Arc<Producer>, Arc<Reports>)]) -> Vec<String> {
    let finished = open.iter().map(|(producer, reports)| async move {
        let sent = if producer.config().transactional_id.is_some() && !producer.is_idle() {
            producer.close(DELIVERY_TIMEOUT).await
        } else {
            // Stays open if possible: a destructor may still send records, which its own drop then delivers.
            producer.flush(Some(DELIVERY_TIMEOUT)).await
        };
        if sent.is_err() {
            producer.close(Duration::ZERO).await.ok();
        }
        loss(producer, reports, sent)
    });
    join_all(finished).await.into_iter().flatten().collect()
}

/// Delivers the records of all open producers, or reports their loss.
#[pyfunction]
pub(crate) fn deliver_at_exit(py: Python<'_>) -> PyResult<()> {
    crate::dropped::finish_at_exit(py)?;
    let open = all();
    // Without this check, the wait would create a runtime.
    if !open.is_empty() {
        let losses = wait(py, async { Ok::<_, PyErr>(finish(&open).await) });
        for (producer, _) in &open {
            warn_of_delivered(py, producer);
        }
        let interrupted = |_| vec!["the wait for the records of open producers was interrupted".to_owned()];
        for message in losses.unwrap_or_else(interrupted) {
            report_loss(py, message);
        }
    }
    Ok(())
}

/// Makes SIGTERM deliver the records before it ends the process, unless the program handles or ignores that signal.
///
/// Not a Python handler, which would never run in a process that is stuck in native code. The parent would then wait
/// for it forever.
#[pyfunction]
pub(crate) fn deliver_on_sigterm() -> PyResult<()> {
    let runtime = runtime()?;
    Ok(headwater_env::process::before_termination(Box::new(move || {
        let open = all();
        let losses = runtime.block_on(finish(&open));
        let warnings = open.iter().flat_map(|(producer, _)| producer.take_warnings());
        for message in warnings.map(|warning| warning.to_lines()).chain(losses) {
            writeln!(io::stderr(), "RuntimeWarning: {message}").ok();
        }
    }))?)
}
