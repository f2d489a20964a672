//! `ShareConsumer`: each record that it returns owns the lock of its delivery.
//!
//! Only `accept` accepts a record. Accepting it when the program asks for the next one would lose the work of a program
//! that catches an exception, or passes records to other threads. `headwater/_clients/share_loops.py` has the loops.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use headwater_client::{
    Acknowledgement, ClientError, ErrorCode, RecordLock, ShareConsumerConfig, ShareRecord, counted,
};
use headwater_error::Explain;
use headwater_macros::from_stub;
use pyo3::exceptions::PyKeyboardInterrupt;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyTuple};
use pyo3::{PyTraverseError, PyVisit};

use super::poll::deadline;
use super::poll_warning::{CHECK_INTERVAL, PollWarning};
use super::record::{Deserializers, Record};
use super::{CLOSE_TIMEOUT, DROP_TIMEOUT, names_of};
use crate::call::{Client, Outcome, Style, call, now};
use crate::convert::client_settings::{ClientSettings, merged, warn};
use crate::convert::duration::Timeout;
use crate::convert::serializer::Serializer;
use crate::convert::{cluster, tuples};
use crate::errors::{ExceptionClass, IntoPyErr, misuse};
use crate::runtime::{OwnerProcess, env};
use crate::{dropped, mistakes, provided};

/// Takes records from a share group.
#[from_stub]
#[pyclass(frozen, module = "headwater")]
pub(crate) struct ShareConsumer {
    inner: headwater_client::ShareConsumer,
    deserializers: Deserializers,
    /// The records that were garbage collected without an acknowledgement since the last poll.
    forgotten: Arc<AtomicUsize>,
    warning: PollWarning,
    style: Style,
    closed: AtomicBool,
    owner: OwnerProcess,
}

/// The lock of a `Record`.
pub(super) struct Lock {
    inner: Arc<RecordLock>,
    /// The counter of its consumer, which also identifies that consumer.
    forgotten: Arc<AtomicUsize>,
    owner: OwnerProcess,
}

impl Drop for Lock {
    fn drop(&mut self) {
        if !self.owner.is_current() {
            // The release would wake a task of the parent's runtime.
            std::mem::forget(Arc::clone(&self.inner));
        } else if self.inner.is_held() {
            self.forgotten.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[from_stub]
#[pymethods]
impl ShareConsumer {
    #[new]
    #[pyo3(signature = (cluster=None, topics=None, *extra, group=None, config=None, **settings))]
    fn new(
        cluster: Option<&Bound<'_, PyAny>>,
        topics: Option<&Bound<'_, PyAny>>,
        extra: &Bound<'_, PyTuple>,
        group: Option<String>,
        config: Option<&Bound<'_, PyAny>>,
        settings: Option<&Bound<'_, PyDict>>,
    ) -> PyResult<Self> {
        let py = extra.py();
        let cluster = mistakes::check_client(&py.get_type::<Self>(), cluster, topics, extra, settings)?;
        let topics = topics.ok_or_else(|| misuse(py, "a ShareConsumer needs the argument `topics`"))?;
        let config = Some(&merged(py, config, settings)?);
        let deserializers = Deserializers {
            key: Serializer::take(config, "key_deserializer")?,
            value: Serializer::take(config, "value_deserializer")?,
        };
        let mut given = ClientSettings::read(cluster, config, &ShareConsumerConfig::keys())?;
        if let Some(group) = group {
            given.of_file.push(("group.id".to_owned(), group));
        }
        provided::module(py, "share_loops")?
            .call_method1("check_settings", (Vec::from_iter(given.pairs()),))?;
        let settings = given.parse(py, &[])?;
        let topics = names_of(topics)?;
        let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
        let inner =
            headwater_client::ShareConsumer::new(env()?, cluster::bootstrap(cluster)?, settings, &topics)
                .map_err(|error| error.into_py_err(py))?;
        warn(py, inner.client().warnings())?;
        Ok(Self {
            style: Style::new(inner.client()),
            inner,
            deserializers,
            forgotten: Arc::default(),
            warning: PollWarning::default(),
            closed: AtomicBool::new(false),
            owner: OwnerProcess::current(),
        })
    }

    #[pyo3(signature = (timeout=None, *, max_records=1))]
    fn poll(slf: &Bound<'_, Self>, timeout: Option<Timeout>, max_records: usize) -> Outcome {
        call(slf, async move |py, this| {
            this.check_open(py)?;
            if max_records == 0 {
                return Err(misuse(py, "max_records expects a number ≥ 1"));
            }
            this.style.yield_if_due().await;
            let deadline = deadline(timeout);
            this.warning.begin(now());
            loop {
                let left = deadline.saturating_duration_since(now()).min(CHECK_INTERVAL);
                let poll = async { this.inner.poll(max_records, left).await.map_err(PollError) };
                let acquired = this.style.wait_for_records(py, poll).await?;
                if let Err(error) = this.issue_warnings(py) {
                    this.inner.put_back(acquired);
                    return Err(error);
                }
                if !acquired.is_empty() {
                    this.warning.end();
                    return tuples::records(py, this.convert(py, acquired)?);
                }
                this.warning
                    .warn(py, &this.style, this.inner.client(), this.inner.missing_topics(), now())
                    .await?;
                if now() >= deadline {
                    return tuples::records(py, Vec::new());
                }
            }
        })
    }

    fn __iter__<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        provided::module(slf.py(), "share_loops")?.call_method1("BlockingLoop", (slf,))
    }

    fn accept(slf: &Bound<'_, Self>, records: &Bound<'_, PyAny>) -> Outcome {
        Self::acknowledge(slf, records, Acknowledgement::Accept)
    }

    fn release(slf: &Bound<'_, Self>, records: &Bound<'_, PyAny>) -> Outcome {
        Self::acknowledge(slf, records, Acknowledgement::Release)
    }

    fn reject(slf: &Bound<'_, Self>, records: &Bound<'_, PyAny>) -> Outcome {
        Self::acknowledge(slf, records, Acknowledgement::Reject)
    }

    fn holds(&self, record: &Bound<'_, Record>) -> PyResult<bool> {
        self.owner.check("ShareConsumer")?;
        Ok(self.lock_of(record.py(), record.get())?.is_held())
    }

    fn _abandon(&self, record: &Bound<'_, Record>) -> PyResult<bool> {
        if !self.owner.is_current() {
            return Ok(false);
        }
        let was_held = self.holds(record)?;
        self.lock_of(record.py(), record.get())?.acknowledge(Acknowledgement::Release);
        Ok(was_held)
    }

    fn subscription(&self) -> Vec<String> {
        self.inner.subscription().iter().map(ToString::to_string).collect()
    }

    #[getter]
    fn member_id(&self) -> &str {
        self.inner.member_id()
    }

    #[pyo3(signature = (timeout=Some(CLOSE_TIMEOUT)))]
    fn close(slf: &Bound<'_, Self>, timeout: Option<Timeout>) -> Outcome {
        call(slf, async move |py, this| this.shut_down(py, timeout.unwrap_or(CLOSE_TIMEOUT)).await)
    }

    fn _use_asyncio(&self) {
        self.style.use_asyncio();
    }

    fn __enter__(slf: Bound<'_, Self>) -> Bound<'_, Self> {
        slf
    }

    #[pyo3(signature = (kind=None, _error=None, _traceback=None))]
    fn __exit__(
        slf: &Bound<'_, Self>,
        kind: Option<Py<PyAny>>,
        _error: Option<Py<PyAny>>,
        _traceback: Option<Py<PyAny>>,
    ) -> Outcome {
        // A forked child leaves the block with `SystemExit`.
        if kind.is_some() && !slf.get().owner.is_current() {
            return Ok(slf.py().None());
        }
        call(slf, async move |py, this| {
            let closed = this.shut_down(py, CLOSE_TIMEOUT).await;
            // An error here must not hide the original exception.
            if kind.is_some() { Ok(()) } else { closed }
        })
    }

    /// Lets Python collect a consumer that its deserializers refer to.
    fn __traverse__(&self, visit: PyVisit<'_>) -> Result<(), PyTraverseError> {
        visit.call(self.deserializers.key.as_ref().map(|one| &one.function))?;
        visit.call(self.deserializers.value.as_ref().map(|one| &one.function))
    }

    fn __repr__(&self) -> String {
        let state = if self.closed.load(Ordering::Relaxed) { "closed" } else { "open" };
        format!(
            "ShareConsumer({state}, topics={:?}, group={:?})",
            self.inner.subscription(),
            self.inner.config().group_id
        )
    }
}

impl ShareConsumer {
    fn check_open(&self, py: Python<'_>) -> PyResult<()> {
        self.owner.check_open(py, "share consumer", &self.closed)
    }

    async fn shut_down(&self, py: Python<'_>, Timeout(limit): Timeout) -> PyResult<()> {
        self.closed.store(true, Ordering::Relaxed);
        self.style.wait(py, self.inner.close(limit)).await
    }

    fn issue_warnings(&self, py: Python<'_>) -> PyResult<()> {
        let mut warnings = self.inner.take_warnings();
        let forgotten = self.forgotten.swap(0, Ordering::Relaxed);
        if forgotten > 0 {
            warnings.push(
                format!("released {} that the program dropped", counted(forgotten, "record"))
                    .with_hint("call accept(), release() or reject() for each record"),
            );
        }
        for text in &warnings {
            crate::warnings::warn(py, &text.to_lines())?;
        }
        Ok(())
    }

    /// Creates the records of a poll. If a deserializer fails, its record is released, and the next poll gets the others.
    fn convert(&self, py: Python<'_>, mut acquired: Vec<ShareRecord>) -> PyResult<Vec<Py<Record>>> {
        let mut records = Vec::with_capacity(acquired.len());
        while let Some(next) = acquired.get(records.len()) {
            match Record::of_share_group(py, next, &self.deserializers) {
                Ok(record) => records.push(record),
                Err(error) => {
                    // Release the record as failed, unless the error is Ctrl-C, which the record has not caused.
                    if !error.is_instance_of::<PyKeyboardInterrupt>(py) {
                        acquired.remove(records.len());
                    }
                    self.inner.put_back(acquired);
                    return Err(error);
                }
            }
        }
        let mut locked = Vec::with_capacity(records.len());
        for (record, ShareRecord { lock, .. }) in records.into_iter().zip(acquired) {
            let lock =
                Lock { inner: Arc::new(lock), forgotten: Arc::clone(&self.forgotten), owner: self.owner };
            record.lock().get_or_init(|| lock);
            locked.push(Py::new(py, record)?);
        }
        Ok(locked)
    }

    fn lock_of<'a>(&self, py: Python<'_>, record: &'a Record) -> PyResult<&'a RecordLock> {
        match record.lock().get().filter(|lock| Arc::ptr_eq(&lock.forgotten, &self.forgotten)) {
            Some(lock) => Ok(&*lock.inner),
            None => {
                let problem = "does not come from this consumer"
                    .with_hint("pass the object that it returned, not a copy");
                Err(misuse(py, &problem.between(&format!("{} ", record.describe()), "")))
            }
        }
    }

    fn acknowledge(
        slf: &Bound<'_, Self>,
        records: &Bound<'_, PyAny>,
        acknowledgement: Acknowledgement,
    ) -> Outcome {
        let records = records_of(records)?;
        call(slf, async move |py, this| {
            this.check_open(py)?;
            let locks =
                records.iter().map(|record| this.lock_of(py, record.get())).collect::<PyResult<Vec<_>>>()?;
            if let Some(index) = locks.iter().position(|lock| !lock.allows(acknowledgement)) {
                let problem = "was already accepted, released or rejected"
                    .with_hint("decide once, and before you leave its loop");
                return Err(misuse(
                    py,
                    &problem.between(&format!("{} ", records[index].get().describe()), ""),
                ));
            }
            let lost = this.style.wait(py, send(&locks, acknowledgement)).await?;
            let Some((index, error)) = lost.first() else { return Ok(true) };
            let others = if lost.len() > 1 { format!(" and {} more", lost.len() - 1) } else { String::new() };
            let record = records[*index].get().describe();
            let message = format!("lost the lock of {record}{others}, which may be delivered again: {error}");
            crate::warnings::warn_as_own(py, "LockLostWarning", &message)?;
            Ok(false)
        })
    }
}

/// Acknowledges records. Returns the index of each one that the broker did not confirm, with the reason.
async fn send(
    locks: &[&RecordLock],
    acknowledgement: Acknowledgement,
) -> PyResult<Vec<(usize, ClientError)>> {
    for lock in locks {
        lock.acknowledge(acknowledgement);
    }
    let mut lost = Vec::new();
    for (index, lock) in locks.iter().enumerate() {
        match lock.confirmed().await {
            Err(error) => lost.push((index, error)),
            Ok(()) if lock.allows(acknowledgement) => {}
            Ok(()) => lost.push((index, ClientError::Misuse("another thread acknowledged it first".into()))),
        }
    }
    Ok(lost)
}

/// Reads one record, or an iterable of records.
fn records_of(given: &Bound<'_, PyAny>) -> PyResult<Vec<Py<Record>>> {
    let one = |object: &Bound<'_, PyAny>| object.cast::<Record>().ok().map(|record| record.clone().unbind());
    let invalid = || misuse(given.py(), "records expects a Record or a list of them");
    match one(given) {
        Some(record) => Ok(vec![record]),
        None => {
            given.try_iter().map_err(|_| invalid())?.map(|item| one(&item?).ok_or_else(invalid)).collect()
        }
    }
}

/// An error of a poll. Some need another hint than in a `Consumer`.
struct PollError(ClientError);

impl IntoPyErr for PollError {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        let (class, hint) = match &self.0 {
            ClientError::CorruptBatch { .. } => (
                ExceptionClass::CorruptRecord,
                "poll again: the group skips its records at the delivery limit",
            ),
            error if error.is(ErrorCode::GroupIdNotFound) => {
                (ExceptionClass::Broker, "a group of another type has this name, so choose another one")
            }
            _ => return self.0.into_py_err(py),
        };
        let code = self.0.code().map(|code| code.name());
        class.error(py, &self.0.with_hint(hint), code, false, false)
    }
}

impl Client for ShareConsumer {
    fn style(&self) -> PyResult<&Style> {
        self.owner.check("ShareConsumer").map(|()| &self.style)
    }
}

impl Drop for ShareConsumer {
    fn drop(&mut self) {
        let consumer = self.inner.clone();
        if !self.owner.is_current() {
            // Its tasks belong to the parent's runtime.
            std::mem::forget(consumer);
            return;
        }
        let close = Box::pin(async move {
            if let Err(error) = consumer.close(DROP_TIMEOUT).await {
                tracing::debug!(%error, "share consumer dropped without leaving its group");
            }
        });
        dropped::close(&self.style, close);
    }
}
