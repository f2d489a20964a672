//! Reports delivered and failed records to Python: by callbacks on the polling thread, or by a `Delivery` to wait for.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::thread::{self, ThreadId};
use std::time::Duration;

use headwater_client::{BatchReport, ClientError, DeliveryHandle, DeliverySink, Producer, ReportedRecord};
use headwater_env::sync::{Mutex, MutexGuard};
use headwater_error::Explain;
use headwater_macros::from_stub;
use pyo3::exceptions::PyException;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyType;
use tokio::sync::{Notify, watch};

use crate::call::{Client, Outcome, Style, call};
use crate::convert::duration::Timeout;
use crate::errors::{IntoPyErr, misuse};
use crate::producer::exit_status::report_loss;
use crate::producer::open_producers::describe_loss;
use crate::provided;
use crate::runtime::OwnerProcess;
use crate::tables::own_records::in_callback;

/// Topic, partition, offset and timestamp of a delivered record.
#[from_stub]
#[pyclass(frozen, get_all, eq, hash, module = "headwater.types")]
#[derive(PartialEq, Eq, Hash)]
pub(crate) struct RecordMetadata {
    topic: String,
    partition: i32,
    offset: i64,
    timestamp: i64,
}

#[from_stub]
#[pymethods]
impl RecordMetadata {
    #[new]
    fn new(topic: String, partition: i32, offset: i64, timestamp: i64) -> Self {
        Self { topic, partition, offset, timestamp }
    }

    fn __reduce__<'py>(&self, py: Python<'py>) -> (Bound<'py, PyType>, (&str, i32, i64, i64)) {
        (py.get_type::<Self>(), (&self.topic, self.partition, self.offset, self.timestamp))
    }

    fn _repr_html_<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        crate::display::html(slf.as_any(), "record_metadata")
    }

    fn __repr__(&self) -> String {
        format!(
            "RecordMetadata(topic={:?}, partition={}, offset={}, timestamp={})",
            self.topic, self.partition, self.offset, self.timestamp
        )
    }
}

impl From<headwater_client::RecordMetadata> for RecordMetadata {
    fn from(of: headwater_client::RecordMetadata) -> Self {
        Self {
            topic: of.topic.to_string(),
            partition: of.partition,
            offset: of.offset,
            timestamp: of.timestamp,
        }
    }
}

/// A queue of delivery reports whose callbacks a Python thread must run. Bounded by the records in flight.
///
/// The token of a record is a pointer to its callback. The token owns the reference until the record is reported, which
/// happens exactly once.
#[derive(Default)]
pub(crate) struct Reports {
    queue: Mutex<VecDeque<BatchReport>>,
    waiting: AtomicBool,
    arrived: Notify,
    running: watch::Sender<Running>,
    /// A callback's exception that [`run_while_sending`](Self::run_while_sending) deferred.
    exception: Mutex<Option<PyErr>>,
    /// The error of a report that is still in the queue.
    unreported_error: Mutex<Option<ClientError>>,
    abandoned: Mutex<Abandoned>,
    /// Whether the producer has ended without `close` and without a known loss. A `Delivery` may still hold one.
    is_unattended: AtomicBool,
}

/// The records whose `Delivery` was dropped without a call to `result`. The producer must report their failures.
#[derive(Default)]
struct Abandoned {
    in_flight: VecDeque<DeliveryHandle>,
    /// The number of failed records and the first error.
    failures: Option<(u64, ClientError)>,
}

impl Abandoned {
    /// Removes the oldest records as far as they have a result.
    fn prune(&mut self) {
        while let Some(result) = self.in_flight.front().and_then(DeliveryHandle::peek) {
            self.in_flight.pop_front();
            if let Err(error) = result {
                self.failures.get_or_insert((0, error)).0 += 1;
            }
        }
    }
}

/// The reports whose callbacks are running. They are numbered in the order in which they left the queue.
#[derive(Default)]
struct Running {
    threads: BTreeMap<u64, ThreadId>,
    next_number: u64,
}

impl Running {
    fn includes_current_thread(&self) -> bool {
        self.threads.values().any(|id| *id == thread::current().id())
    }
}

impl DeliverySink for Reports {
    fn on_delivery(&self, report: BatchReport) {
        let mut queue = self.queue.lock();
        if let Some(error) = report.error() {
            self.unreported_error.lock().get_or_insert_with(|| error.clone());
        }
        queue.push_back(report);
        drop(queue);
        self.waiting.store(true, Ordering::Release);
        self.arrived.notify_waiters();
    }
}

impl Reports {
    /// Converts a callback to a token.
    pub(crate) fn token(callback: Py<PyAny>) -> u64 {
        callback.into_ptr() as u64
    }

    /// Releases the callback of a record that was not appended.
    pub(crate) fn forget(py: Python<'_>, token: u64) {
        drop(Self::callback(py, token));
    }

    fn callback(py: Python<'_>, token: u64) -> Py<PyAny> {
        // SAFETY: the token is a reference that `token` leaked, and it is converted back exactly once.
        unsafe { Bound::from_owned_ptr(py, token as *mut pyo3::ffi::PyObject) }.unbind()
    }

    /// Returns whether there may be callbacks to run. One relaxed load, for the hot path.
    pub(crate) fn waiting(&self) -> bool {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Returns the number of records with pending callbacks.
    pub(crate) fn len(&self) -> usize {
        self.queue.lock().iter().map(BatchReport::len).sum()
    }

    /// Returns the error of a record whose callback has not run, once.
    pub(crate) fn take_unreported_error(&self) -> Option<ClientError> {
        self.unreported_error.lock().take()
    }

    /// Returns how many records have failed since the last call without a way for the program to notice, and the first
    /// error.
    pub(crate) fn take_unclaimed_failures(&self, producer: &Producer) -> Option<(u64, ClientError)> {
        let mut abandoned = self.abandoned.lock();
        abandoned.prune();
        // The failure of a transaction is raised by its commit.
        let dropped = abandoned.failures.take().filter(|_| producer.config().transactional_id.is_none());
        match (producer.take_unclaimed_failures(), dropped) {
            (Some((count, error)), Some((more, _))) => Some((count + more, error)),
            (unclaimed, dropped) => unclaimed.or(dropped),
        }
    }

    /// Sets whether a failed `Delivery` that is dropped unread from now on reports the loss itself.
    pub(crate) fn set_unattended(&self, is_unattended: bool) {
        self.is_unattended.store(is_unattended, Ordering::Relaxed);
    }

    /// Waits until there is a report.
    pub(crate) async fn arrived(&self) {
        loop {
            let mut arrived = std::pin::pin!(self.arrived.notified());
            arrived.as_mut().enable();
            if self.waiting.load(Ordering::Acquire) {
                return;
            }
            arrived.await;
        }
    }

    fn next(&self) -> Option<BatchReport> {
        let mut queue = self.queue.lock();
        let report = queue.pop_front();
        if report.is_none() {
            self.waiting.store(false, Ordering::Release);
            self.take_unreported_error();
        }
        report
    }

    fn exception(&self) -> MutexGuard<'_, Option<PyErr>> {
        self.exception.lock()
    }

    /// Calls `callback(error or None, RecordMetadata)` for every reported record, in order. Returns the first exception
    /// of a callback after all of them have run.
    pub(crate) fn run_callbacks(&self, py: Python<'_>) -> PyResult<()> {
        let mut first_error = self.exception().take();
        // The GIL is held from `next` until the report is registered, so other threads always find it in one of the two.
        while let Some(report) = self.next() {
            let mut number = 0;
            self.running.send_modify(|running| {
                number = running.next_number;
                running.next_number += 1;
                running.threads.insert(number, thread::current().id());
            });
            let result = in_callback(py, || run_report(py, &report));
            self.running.send_modify(|running| _ = running.threads.remove(&number));
            if let Err(error) = result {
                keep_first(py, &mut first_error, error);
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Waits for the callbacks that other threads are running now, but not for those that start later.
    ///
    /// Returns at once inside a callback: two callbacks that both flush would otherwise wait for each other.
    pub(crate) async fn wait_for_other_threads(
        &self,
        py: Python<'_>,
        style: &Style,
        timeout: Option<Duration>,
    ) -> PyResult<()> {
        let last = {
            let running = self.running.borrow();
            if running.includes_current_thread() { None } else { running.threads.keys().next_back().copied() }
        };
        let Some(last) = last else { return Ok(()) };
        let mut changes = self.running.subscribe();
        let after = timeout.unwrap_or(Duration::MAX);
        let finished = async move {
            let finished = changes.wait_for(|running| running.threads.range(..=last).next().is_none());
            let timed_out =
                |_| ClientError::TimedOut { operation: "waiting for delivery callbacks".into(), after };
            tokio::time::timeout(after, finished).await.map(drop).map_err(timed_out)
        };
        style.wait(py, finished).await
    }

    /// Runs pending callbacks, unless this thread is inside one: callbacks run one after the other.
    pub(crate) fn run_unless_nested(&self, py: Python<'_>) -> PyResult<()> {
        if !self.waiting() || self.running.borrow().includes_current_thread() {
            return Ok(());
        }
        self.run_callbacks(py)
    }

    /// Runs pending callbacks during a call that sends records, and keeps their exception for later.
    ///
    /// The next [`run_callbacks`](Self::run_callbacks) returns their exception. Raising it here would suggest that the
    /// record was not sent, and the program would send it again. Only Ctrl-C ends the call.
    pub(crate) fn run_while_sending(&self, py: Python<'_>) -> PyResult<()> {
        match self.run_unless_nested(py) {
            Err(error) if error.is_instance_of::<PyException>(py) => *self.exception() = Some(error),
            done => return done,
        }
        Ok(())
    }

    /// Releases all callbacks without running them. Prints the exception that no call has raised.
    pub(crate) fn discard(&self, py: Python<'_>) {
        if let Some(error) = self.exception().take() {
            error.write_unraisable(py, None);
        }
        while let Some(report) = self.next() {
            for record in report.records() {
                Self::forget(py, record.token);
            }
        }
    }
}

/// Keeps the first exception, or one that is not an error, such as `KeyboardInterrupt`.
fn keep_first(py: Python<'_>, first: &mut Option<PyErr>, error: PyErr) {
    if first.is_none() || !error.is_instance_of::<PyException>(py) {
        *first = Some(error);
    }
}

fn run_report(py: Python<'_>, report: &BatchReport) -> PyResult<()> {
    let error = report.error().map(|error| error.clone().into_py_err(py).into_value(py));
    let mut first_error = None;
    for ReportedRecord { token, offset, timestamp } in report.records() {
        let callback = Reports::callback(py, token);
        let topic = report.topic().to_string();
        let metadata = RecordMetadata { topic, partition: report.partition(), offset, timestamp };
        if let Err(error) = callback.bind(py).call1((error.as_ref(), metadata)).and_then(reject_coroutine) {
            keep_first(py, &mut first_error, error);
        }
    }
    first_error.map_or(Ok(()), Err)
}

/// Fails if a callback has returned a coroutine, which would never run.
fn reject_coroutine(result: Bound<'_, PyAny>) -> PyResult<()> {
    if result.is_none() || !result.hasattr("cr_frame")? {
        return Ok(());
    }
    result.call_method0("close")?;
    let message =
        "`on_delivery` must not be a coroutine function".with_hint("await the result of `send` instead");
    Err(headwater_client::ClientError::Misuse(message).into_py_err(result.py()))
}

/// The pending delivery of a record sent with `Producer.send`.
#[from_stub]
#[pyclass(frozen, module = "headwater.types")]
pub(crate) struct Delivery {
    handle: DeliveryHandle,
    producer: Weak<Producer>,
    reports: Arc<Reports>,
    /// Whether the program has asked for the result.
    is_claimed: AtomicBool,
    style: Style,
    owner: OwnerProcess,
}

impl Delivery {
    pub(crate) fn new(
        handle: DeliveryHandle,
        producer: &Arc<Producer>,
        reports: Arc<Reports>,
        style: &Style,
    ) -> Self {
        Self {
            handle,
            producer: Arc::downgrade(producer),
            reports,
            is_claimed: AtomicBool::new(false),
            style: style.clone(),
            owner: OwnerProcess::current(),
        }
    }

    /// A caller that waits adds no more records, so lingering would only delay it.
    fn stop_lingering(&self) {
        if let Some(producer) = self.producer.upgrade() {
            producer.stop_lingering(&self.handle);
        }
    }
}

impl Client for Delivery {
    fn style(&self) -> PyResult<&Style> {
        self.owner.check("Delivery").map(|()| &self.style)
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        if *self.is_claimed.get_mut() || !self.owner.is_current() {
            return;
        }
        if self.reports.is_unattended.load(Ordering::Relaxed)
            && let Some(Err(error)) = self.handle.peek()
        {
            self.reports.set_unattended(false);
            Python::attach(|py| report_loss(py, describe_loss(&error)));
        } else {
            let mut abandoned = self.reports.abandoned.lock();
            abandoned.in_flight.push_back(self.handle.clone());
            abandoned.prune();
        }
    }
}

#[from_stub]
#[pymethods]
impl Delivery {
    #[pyo3(signature = (timeout=None))]
    fn result(&self, py: Python<'_>, timeout: Option<Timeout>) -> PyResult<RecordMetadata> {
        if self.style.is_asyncio() && !self.done() {
            return Err(misuse(py, &"result() would block the event loop".with_hint("use `await delivery`")));
        }
        self.is_claimed.store(true, Ordering::Relaxed);
        if let Some(result) = self.handle.peek() {
            return result.map(Into::into).map_err(|error| error.into_py_err(py));
        }
        self.owner.check("Delivery")?;
        let timeout = timeout.map(Into::into);
        if timeout != Some(Duration::ZERO) {
            self.stop_lingering();
        }
        let waited = self.style.block(py, async {
            let Some(timeout) = timeout else { return self.handle.wait().await };
            tokio::time::timeout(timeout, self.handle.wait()).await.unwrap_or_else(|_| {
                let operation = format!("delivery to {}-{}", self.handle.topic(), self.handle.partition());
                Err(ClientError::TimedOut { operation, after: timeout })
            })
        });
        waited.map(Into::into)
    }

    fn done(&self) -> bool {
        self.handle.peek().is_some()
    }

    #[getter]
    fn topic(&self) -> &str {
        self.handle.topic()
    }

    #[getter]
    fn partition(&self) -> i32 {
        self.handle.partition()
    }

    fn __await__<'py>(slf: Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        static DELIVERED: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
        if !slf.get().style.is_asyncio() {
            let message =
                "cannot await the delivery of a blocking producer".with_hint("use headwater.aio.Producer");
            return Err(misuse(slf.py(), &message));
        }
        provided::cached(slf.py(), &DELIVERED, "aio_producer", "delivered")?.call1((slf,))
    }

    fn _wait(slf: &Bound<'_, Self>) -> Outcome {
        call(slf, async |py, this| {
            this.stop_lingering();
            this.handle.wait().await.ok();
            this.result(py, None)
        })
    }

    fn __repr__(&self) -> String {
        let state = match self.handle.peek() {
            None => "in flight".to_owned(),
            Some(Ok(metadata)) => format!("at offset {}", metadata.offset),
            Some(Err(error)) => format!("failed: {error}"),
        };
        format!("Delivery({}-{}, {state})", self.handle.topic(), self.handle.partition())
    }
}
