//! `Producer`: one call per record, on a fast path that creates no future and no Python object.

pub(crate) mod delivery;
pub(crate) mod open_producers;
pub(crate) mod send_arrow;

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use headwater_arrow::send::SendColumns;
use headwater_client::{ClientError, ProduceError, ProduceRecord, ProducerConfig, TopicHandle};
use headwater_env::sync::Mutex;
use headwater_record::RecordHeader;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyList, PyString};

use crate::consumer::Consumer;
use crate::convert::bytes_like::{OwnedHeaders, bytes_like, check_serialized, headers};
use crate::convert::client_settings::{ClientSettings, merged, warn};
use crate::convert::duration::Timeout;
use crate::convert::offset_spec::read_timestamp;
use crate::convert::serializer::Serializer;
use crate::convert::target;
use crate::convert::tuples::{read_group_metadata, read_offsets};
use crate::errors::{ExceptionClass, IntoPyErr, misuse};
use crate::hints;
use crate::producer::delivery::{Delivery, Reports};
use crate::runtime::{OwnerProcess, env, runtime};
use crate::tables::schema_registry::LastRegistry;
use crate::wait::wait;

/// Default time that `close` waits for records in flight.
const CLOSE_TIMEOUT: Timeout = Timeout(Duration::from_secs(120));

/// Sends records; see the stub for the documentation of each method.
#[pyclass(frozen, module = "headwater")]
pub(crate) struct Producer {
    inner: Arc<headwater_client::Producer>,
    reports: Arc<Reports>,
    topics: Mutex<Topics>,
    key_serializer: Option<Serializer>,
    value_serializer: Option<Serializer>,
    registry: LastRegistry,
    closed: AtomicBool,
    owner: OwnerProcess,
}

/// A cache of topic handles. `last` is checked first: most programs write to one topic with the same `str` object.
#[derive(Default)]
struct Topics {
    last: Option<(Py<PyString>, TopicHandle)>,
    known: HashMap<String, TopicHandle>,
}

/// One record's arguments after serialization.
struct RecordArguments<'a> {
    key: Option<Cow<'a, [u8]>>,
    value: Option<Cow<'a, [u8]>>,
    headers: OwnedHeaders,
    partition: Option<i32>,
    timestamp: Option<i64>,
}

#[pymethods]
impl Producer {
    #[new]
    #[pyo3(signature = (target, *, config=None, **settings))]
    fn new(
        target: &Bound<'_, PyAny>,
        config: Option<&Bound<'_, PyAny>>,
        settings: Option<&Bound<'_, PyDict>>,
    ) -> PyResult<Self> {
        let py = target.py();
        let config = Some(&merged(py, config, settings)?);
        let key_serializer = Serializer::take(config, "key_serializer")?;
        let value_serializer = Serializer::take(config, "value_serializer")?;
        let settings = ClientSettings::read(target, config, &ProducerConfig::keys())?.parse(py, &[])?;
        let reports = Arc::new(Reports::default());
        let bootstrap = target::bootstrap(target)?;
        let env = env()?;
        let sink = Arc::clone(&reports);
        let inner = headwater_client::Producer::with_sink(env, bootstrap, settings, sink)
            .map_err(|error| error.into_py_err(py))?;
        warn(py, inner.client().warnings())?;
        let inner = Arc::new(inner);
        open_producers::add(py, &inner, &reports)?;
        Ok(Self {
            inner,
            reports,
            topics: Mutex::default(),
            key_serializer,
            value_serializer,
            registry: LastRegistry::default(),
            closed: AtomicBool::new(false),
            owner: OwnerProcess::current(),
        })
    }

    #[pyo3(signature = (topic, value=None, *, key=None, headers=None, partition=None, timestamp=None, on_delivery=None))]
    #[expect(clippy::too_many_arguments, reason = "the arguments of one record")]
    fn produce(
        &self,
        py: Python<'_>,
        topic: &Bound<'_, PyString>,
        value: Option<Bound<'_, PyAny>>,
        key: Option<Bound<'_, PyAny>>,
        headers: Option<&Bound<'_, PyAny>>,
        partition: Option<i32>,
        timestamp: Option<&Bound<'_, PyAny>>,
        on_delivery: Option<Py<PyAny>>,
    ) -> PyResult<()> {
        self.check_open(py)?;
        let (name, topic) = (topic, self.topic(topic)?);
        let [key, value, headers] = self.serialized(name, [key, value, headers.cloned()])?;
        let timestamp = timestamp.map(|at| read_timestamp("timestamp", at)).transpose()?;
        let parts =
            RecordArguments::new(key.as_ref(), value.as_ref(), headers.as_ref(), partition, timestamp)?;
        self.append(py, &topic, &parts, on_delivery)?;
        self.reports.run_while_sending(py)
    }

    #[pyo3(signature = (topic, value=None, *, key=None, headers=None, partition=None, timestamp=None))]
    #[expect(clippy::too_many_arguments, reason = "the arguments of one record")]
    fn send(
        &self,
        py: Python<'_>,
        topic: &Bound<'_, PyString>,
        value: Option<Bound<'_, PyAny>>,
        key: Option<Bound<'_, PyAny>>,
        headers: Option<&Bound<'_, PyAny>>,
        partition: Option<i32>,
        timestamp: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<Delivery> {
        self.check_open(py)?;
        let (name, topic) = (topic, self.topic(topic)?);
        let [key, value, headers] = self.serialized(name, [key, value, headers.cloned()])?;
        let timestamp = timestamp.map(|at| read_timestamp("timestamp", at)).transpose()?;
        let parts =
            RecordArguments::new(key.as_ref(), value.as_ref(), headers.as_ref(), partition, timestamp)?;
        let borrowed = parts.borrow_headers();
        let record = parts.record(&borrowed, None);
        let handle = self.retried(py, &topic, &record, || self.inner.produce_tracked(&topic, &record))?;
        Ok(Delivery::new(handle, Arc::clone(&self.reports)))
    }

    #[pyo3(signature = (topic, values, keys=None, *, partition=None, timestamps=None))]
    fn produce_many(
        &self,
        py: Python<'_>,
        topic: &Bound<'_, PyString>,
        values: &Bound<'_, PyAny>,
        keys: Option<&Bound<'_, PyAny>>,
        partition: Option<i32>,
        timestamps: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<usize> {
        self.check_open(py)?;
        let (name, topic) = (topic, self.topic(topic)?);
        let mut keys = keys.map(|keys| keys.try_iter()).transpose()?;
        let mut timestamps = timestamps.map(|timestamps| timestamps.try_iter()).transpose()?;
        let mut count = 0;
        for value in values.try_iter()? {
            let key = next_of(py, keys.as_mut(), "keys", count)?;
            let timestamp = match next_of(py, timestamps.as_mut(), "timestamps", count)? {
                Some(timestamp) if !timestamp.is_none() => Some(read_timestamp("timestamps", &timestamp)?),
                _ => None,
            };
            let [key, value, headers] = self.serialized(name, [key, Some(value?), None])?;
            let parts =
                RecordArguments::new(key.as_ref(), value.as_ref(), headers.as_ref(), partition, timestamp)?;
            self.append(py, &topic, &parts, None)?;
            count += 1;
        }
        Ok(count)
    }

    #[pyo3(signature = (
        topic, data, *, key=None, value=None, headers=None, partition=None, timestamp=None, value_format=None,
        schema_registry=None
    ))]
    #[expect(clippy::too_many_arguments, reason = "one argument per column role")]
    fn send_arrow(
        &self,
        py: Python<'_>,
        topic: Option<String>,
        data: &Bound<'_, PyAny>,
        key: Option<String>,
        value: Option<String>,
        headers: Option<String>,
        partition: Option<String>,
        timestamp: Option<String>,
        value_format: Option<&str>,
        schema_registry: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<u64> {
        self.check_open(py)?;
        let value_format = send_arrow::value_format(py, value_format, schema_registry.is_some(), || {
            self.registry.get(schema_registry, self.inner.client())
        })?;
        let columns = SendColumns { topic, key, value, value_format, headers, partition, timestamp };
        let sent = send_arrow::run(&self.inner, &self.reports, data, &columns)?;
        self.reports.run_while_sending(py)?;
        Ok(sent)
    }

    #[pyo3(signature = (timeout=Some(Timeout(Duration::ZERO))), text_signature = "($self, timeout=0.0)")]
    fn poll(&self, py: Python<'_>, timeout: Option<Timeout>) -> PyResult<usize> {
        self.owner.check("Producer")?;
        let timeout = timeout.map(Into::into);
        if !self.reports.waiting() && timeout != Some(Duration::ZERO) {
            let reports = Arc::clone(&self.reports);
            wait(py, async move {
                let arrived = reports.arrived();
                match timeout {
                    Some(timeout) => tokio::time::timeout(timeout, arrived).await.unwrap_or(()),
                    None => arrived.await,
                }
                Ok::<(), PyErr>(())
            })?;
        }
        let count = self.reports.len();
        self.reports.run_callbacks(py)?;
        Ok(count)
    }

    #[pyo3(signature = (timeout=None))]
    fn flush(&self, py: Python<'_>, timeout: Option<Timeout>) -> PyResult<()> {
        self.check_open(py)?;
        let timeout = timeout.map(Into::into);
        self.finish(py, timeout, self.inner.flush(timeout))
    }

    fn transaction<'py>(slf: Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        slf.py().import("headwater._transaction")?.call_method1("transaction", (slf,))
    }

    #[pyo3(signature = (timeout=None))]
    fn init_transactions(&self, py: Python<'_>, timeout: Option<Timeout>) -> PyResult<()> {
        self.transact(py, timeout, |timeout| self.inner.init_transactions(timeout))
    }

    fn begin_transaction(&self, py: Python<'_>) -> PyResult<()> {
        self.check_open(py)?;
        self.inner.begin_transaction().map_err(|error| error.into_py_err(py))
    }

    #[pyo3(signature = (offsets, consumer, timeout=None))]
    fn send_offsets_to_transaction(
        &self,
        py: Python<'_>,
        offsets: &Bound<'_, PyDict>,
        consumer: &Bound<'_, PyAny>,
        timeout: Option<Timeout>,
    ) -> PyResult<()> {
        let offsets = read_offsets(offsets)?;
        let group = match consumer.cast::<Consumer>() {
            Ok(consumer) => consumer.get().for_transaction(py)?,
            Err(_) => read_group_metadata(consumer)?,
        };
        self.transact(py, timeout, |timeout| {
            self.inner.send_offsets_to_transaction(&offsets, &group, timeout)
        })
    }

    #[pyo3(signature = (timeout=None))]
    fn commit_transaction(&self, py: Python<'_>, timeout: Option<Timeout>) -> PyResult<()> {
        self.transact(py, timeout, |timeout| self.inner.commit_transaction(timeout))
    }

    #[pyo3(signature = (timeout=None))]
    fn abort_transaction(&self, py: Python<'_>, timeout: Option<Timeout>) -> PyResult<()> {
        self.transact(py, timeout, |timeout| self.inner.abort_transaction(timeout))
    }

    #[pyo3(signature = (timeout=Some(CLOSE_TIMEOUT)), text_signature = "($self, timeout=120.0)")]
    fn close(&self, py: Python<'_>, timeout: Option<Timeout>) -> PyResult<()> {
        self.owner.check("Producer")?;
        if self.closed.swap(true, Ordering::SeqCst) {
            return Ok(());
        }
        let timeout = timeout.unwrap_or(CLOSE_TIMEOUT).0;
        let closed = self.finish(py, Some(timeout), self.inner.close(timeout));
        open_producers::remove(py, &self.inner);
        closed
    }

    #[getter]
    fn buffered_bytes(&self) -> usize {
        self.inner.memory_used()
    }

    #[getter(_is_idle)]
    fn is_idle(&self) -> bool {
        self.inner.is_idle()
    }

    #[getter(_reported)]
    fn reported(&self) -> usize {
        self.reports.total()
    }

    fn _run_callbacks_in_poll_only(&self) {
        self.reports.run_in_poll_only();
    }

    fn partitions_for(&self, py: Python<'_>, topic: &str) -> PyResult<Vec<i32>> {
        self.check_open(py)?;
        let partitions = wait(py, self.inner.partitions_for(topic))?;
        Ok(partitions.iter().map(|partition| partition.partition).collect())
    }

    fn __enter__(slf: Bound<'_, Self>) -> Bound<'_, Self> {
        slf
    }

    #[pyo3(signature = (kind=None, _error=None, _traceback=None))]
    fn __exit__(
        &self,
        py: Python<'_>,
        kind: Option<Py<PyAny>>,
        _error: Option<Py<PyAny>>,
        _traceback: Option<Py<PyAny>>,
    ) -> PyResult<()> {
        let closed = self.close(py, Some(CLOSE_TIMEOUT));
        // An error during the close must not hide the original exception.
        if kind.is_some() { Ok(()) } else { closed }
    }

    fn __repr__(&self) -> String {
        let state = if self.closed.load(Ordering::Relaxed) { "closed" } else { "open" };
        format!("Producer({state}, {} bytes buffered)", self.inner.memory_used())
    }
}

impl Producer {
    fn check_open(&self, py: Python<'_>) -> PyResult<()> {
        self.owner.check_open(py, "Producer", &self.closed)
    }

    fn topic(&self, name: &Bound<'_, PyString>) -> PyResult<TopicHandle> {
        let py = name.py();
        let mut topics = self.topics.lock();
        if let Some((last, handle)) = &topics.last
            && last.as_ptr() == name.as_ptr()
        {
            return Ok(handle.clone());
        }
        let text = name.to_str()?;
        let handle = match topics.known.get(text) {
            Some(handle) => handle.clone(),
            None => {
                let handle = self.inner.topic(text).map_err(|error| error.into_py_err(py))?;
                topics.known.insert(text.to_owned(), handle.clone());
                handle
            }
        };
        topics.last = Some((name.clone().unbind(), handle.clone()));
        Ok(handle)
    }

    /// Applies the serializers to key and value. They may add to a copy of the headers.
    fn serialized<'py>(
        &self,
        topic: &Bound<'py, PyString>,
        [key, value, mut given]: [Option<Bound<'py, PyAny>>; 3],
    ) -> PyResult<[Option<Bound<'py, PyAny>>; 3]> {
        let mut apply = |with: &Option<Serializer>, part, what| match (with, part) {
            (Some(with), Some(part)) => {
                let made = with.call(part, topic, || {
                    let copy = PyList::new(topic.py(), headers(given.as_ref())?)?;
                    given = Some(copy.clone().into_any());
                    Ok(copy)
                })?;
                check_serialized(&made, what)?;
                Ok::<_, PyErr>(Some(made))
            }
            (_, part) => Ok(part),
        };
        Ok([
            apply(&self.key_serializer, key, "key_serializer")?,
            apply(&self.value_serializer, value, "value_serializer")?,
            given,
        ])
    }

    fn append(
        &self,
        py: Python<'_>,
        topic: &TopicHandle,
        parts: &RecordArguments<'_>,
        on_delivery: Option<Py<PyAny>>,
    ) -> PyResult<()> {
        let borrowed = parts.borrow_headers();
        let token = on_delivery.map(Reports::token);
        let record = parts.record(&borrowed, token);
        let appended = self.retried(py, topic, &record, || self.inner.produce(topic, &record));
        if appended.is_err()
            && let Some(token) = token
        {
            Reports::forget(py, token);
        }
        appended.map(|_| ())
    }

    /// Calls `produce` until the buffer has room, for at most `max.block.ms`. Runs callbacks in between, because a
    /// program that only produces never calls `poll`.
    fn retried<T>(
        &self,
        py: Python<'_>,
        topic: &TopicHandle,
        record: &ProduceRecord<'_>,
        mut produce: impl FnMut() -> Result<T, ProduceError>,
    ) -> PyResult<T> {
        loop {
            match produce() {
                Ok(done) => return Ok(done),
                Err(ProduceError::WouldBlock(_)) => {
                    wait(py, self.inner.ready(topic, record))?;
                    self.reports.run_while_sending(py)?;
                }
                Err(error) => return Err(error.into_py_err(py)),
            }
        }
    }

    /// Waits for a flush or a close, and then for the callbacks of its records, within one `timeout`.
    fn finish(
        &self,
        py: Python<'_>,
        timeout: Option<Duration>,
        call: impl Future<Output = Result<(), ClientError>> + Send,
    ) -> PyResult<()> {
        #[expect(clippy::disallowed_methods, reason = "a deadline on the caller's own thread")]
        let started = Instant::now();
        let result = wait(py, call);
        if self.reports.is_poll_only() {
            return result;
        }
        self.reports.run_callbacks(py)?;
        result?;
        let left = timeout.map(|timeout| timeout.saturating_sub(started.elapsed()));
        self.reports.wait_for_other_threads(py, left)?;
        self.raise_unclaimed_failures(py)
    }

    /// Waits for a transaction call, then runs the callbacks of the records that it completed.
    fn transact<F>(
        &self,
        py: Python<'_>,
        timeout: Option<Timeout>,
        call: impl FnOnce(Option<Duration>) -> F,
    ) -> PyResult<()>
    where
        F: Future<Output = Result<(), ClientError>> + Send,
    {
        self.check_open(py)?;
        let done = wait(py, call(timeout.map(Into::into)));
        // An exception of a callback must not look like a failed commit: the program would repeat a committed
        // transaction.
        if !self.reports.is_poll_only()
            && let Err(error) = self.reports.run_callbacks(py)
        {
            error.write_unraisable(py, None);
        }
        done
    }

    /// Reports failed records that have neither a callback nor a `Delivery` that the program has kept.
    fn raise_unclaimed_failures(&self, py: Python<'_>) -> PyResult<()> {
        match self.reports.take_unclaimed_failures(&self.inner) {
            None => Ok(()),
            Some((count, error)) => {
                let code = error.code().map(|code| code.name());
                let message = format!("{count} records were not delivered, the first error: {error}");
                let message = hints::with_hint(&message, hints::of_client(&error).as_deref());
                Err(ExceptionClass::of_rejection(&error).error(
                    py,
                    &message,
                    code,
                    error.retriable(),
                    error.fatal(),
                ))
            }
        }
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        if !self.owner.is_current() {
            // The producer's threads do not exist in a forked child, so its parts must not be dropped there.
            std::mem::forget(self.inner.clone());
            return;
        }
        // Without `close`, the remaining records are still sent and an open transaction is aborted, but no callbacks
        // run. Waiting with the GIL held cannot deadlock, because runtime threads never need it.
        let was_closed = *self.closed.get_mut();
        let mut sent = Ok(());
        if !was_closed
            && !self.inner.is_idle()
            && let Ok(runtime) = runtime()
        {
            sent = runtime.block_on(self.inner.close(open_producers::DELIVERY_TIMEOUT));
        }
        Python::attach(|py| {
            // An exception may be leaving the function that owned this producer; Python code must not run with it set.
            let raised = PyErr::take(py);
            open_producers::remove(py, &self.inner);
            if !was_closed && let Some(message) = open_producers::loss(&self.inner, &self.reports, sent) {
                open_producers::warn(py, message);
            }
            self.reports.discard(py);
            if let Some(raised) = raised {
                raised.restore(py);
            }
        });
    }
}

impl<'a> RecordArguments<'a> {
    fn new(
        key: Option<&'a Bound<'_, PyAny>>,
        value: Option<&'a Bound<'_, PyAny>>,
        of: Option<&Bound<'_, PyAny>>,
        partition: Option<i32>,
        timestamp: Option<i64>,
    ) -> PyResult<Self> {
        Ok(Self {
            key: key.map(|key| bytes_like(key, "key")).transpose()?.flatten(),
            value: value.map(|value| bytes_like(value, "value")).transpose()?.flatten(),
            headers: headers(of)?,
            partition,
            timestamp,
        })
    }

    fn borrow_headers(&self) -> Vec<RecordHeader<'_>> {
        self.headers
            .iter()
            .map(|(key, value)| RecordHeader { key: key.as_bytes(), value: value.as_deref() })
            .collect()
    }

    fn record<'b>(&'b self, headers: &'b [RecordHeader<'b>], token: Option<u64>) -> ProduceRecord<'b> {
        ProduceRecord {
            partition: self.partition,
            timestamp: self.timestamp,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers,
            token,
        }
    }
}

/// Returns the hash that chooses the partition of a key.
#[pyfunction]
pub(crate) fn murmur2(data: &[u8]) -> u32 {
    headwater_client::partitioner::murmur2(data)
}

/// Returns the next item of an optional sequence that runs parallel to the values.
fn next_of<'py>(
    py: Python<'py>,
    items: Option<&mut Bound<'py, pyo3::types::PyIterator>>,
    what: &str,
    at: usize,
) -> PyResult<Option<Bound<'py, PyAny>>> {
    let Some(items) = items else { return Ok(None) };
    match items.next() {
        Some(item) => item.map(Some),
        None => {
            Err(misuse(py, &format!("{what} has {at} items, values has more ({at} records were produced)")))
        }
    }
}
