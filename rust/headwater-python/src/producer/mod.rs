//! `Producer`: one call per record, on a fast path that creates no future and no Python object.

pub(crate) mod delivery;
pub(crate) mod exit_status;
pub(crate) mod open_producers;
mod queue;
mod record;
pub(crate) mod send_arrow;
mod sequences;
mod transaction;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use headwater_arrow::send::SendColumns;
use headwater_client::{ClientError, ProduceError, ProducerConfig, TopicHandle};
use headwater_env::sync::Mutex;
use headwater_error::Explain;
use headwater_macros::from_stub;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyList, PyString, PyTuple};

use crate::call::{Client, Outcome, Style, call, now};
use crate::consumer::Consumer;
use crate::convert::bytes_like::{check_serialized, headers};
use crate::convert::client_settings::{ClientSettings, merged, warn};
use crate::convert::cluster;
use crate::convert::duration::Timeout;
use crate::convert::offset_spec::read_timestamp;
use crate::convert::serializer::Serializer;
use crate::convert::size_limit::SizeLimit;
use crate::convert::tuples::{read_group_metadata, read_offsets};
use crate::errors::{ExceptionClass, IntoPyErr, not_appended};
use crate::producer::delivery::{Delivery, Reports};
use crate::producer::open_producers::warn_of_delivered;
use crate::producer::queue::{Place, SendQueue};
use crate::producer::record::RecordArguments;
use crate::producer::sequences::{check_sequences, next_of};
use crate::runtime::{OwnerProcess, env, runtime};
use crate::tables::engine;
use crate::tables::schema_registry::LastRegistry;
use crate::{dropped, hints, mistakes, provided};

/// Default time that `close` waits for records in flight.
const CLOSE_TIMEOUT: Timeout = Timeout(Duration::from_secs(120));

/// How often `produce_many` checks for Ctrl-C, and whether other asyncio tasks should run.
const RECORDS_PER_TIME_CHECK: usize = 64;

/// Sends records.
#[from_stub]
#[pyclass(frozen, module = "headwater")]
pub(crate) struct Producer {
    inner: Arc<headwater_client::Producer>,
    reports: Arc<Reports>,
    topics: Mutex<Topics>,
    key_serializer: Option<Serializer>,
    value_serializer: Option<Serializer>,
    registry: LastRegistry,
    style: Style,
    queue: Arc<SendQueue>,
    /// Held while a `transaction()` block commits or aborts.
    ending: Arc<tokio::sync::Mutex<()>>,
    /// Why such a commit has failed, until a call raises it.
    commit_failure: Arc<Mutex<Option<ClientError>>>,
    closed: AtomicBool,
    /// Whether `close` has returned. It does not if its asyncio task is cancelled.
    close_returned: AtomicBool,
    owner: OwnerProcess,
}

/// A cache of topic handles. `last` is checked first: most programs write to one topic with the same `str` object.
#[derive(Default)]
struct Topics {
    last: Option<(Py<PyString>, TopicHandle)>,
    known: HashMap<String, TopicHandle>,
}

/// How the program learns the result of a record.
enum Receipt {
    Callback(Option<Py<PyAny>>),
    Delivery,
}

#[from_stub]
#[pymethods]
impl Producer {
    #[new]
    #[pyo3(signature = (cluster=None, *extra, config=None, **settings))]
    fn new(
        cluster: Option<&Bound<'_, PyAny>>,
        extra: &Bound<'_, PyTuple>,
        config: Option<&Bound<'_, PyAny>>,
        settings: Option<&Bound<'_, PyDict>>,
    ) -> PyResult<Self> {
        let py = extra.py();
        let cluster = mistakes::check_client(&py.get_type::<Self>(), cluster, None, extra, settings)?;
        let config = Some(&merged(py, config, settings)?);
        let key_serializer = Serializer::take(config, "key_serializer")?;
        let value_serializer = Serializer::take(config, "value_serializer")?;
        let settings = ClientSettings::read(cluster, config, &ProducerConfig::keys())?.parse(py, &[])?;
        let reports = Arc::new(Reports::default());
        let bootstrap = cluster::bootstrap(cluster)?;
        let env = env()?;
        let sink = Arc::clone(&reports);
        let inner = headwater_client::Producer::with_sink(env, bootstrap, settings, sink)
            .map_err(|error| error.into_py_err(py))?;
        warn(py, inner.client().warnings())?;
        let inner = Arc::new(inner);
        open_producers::add(py, &inner, &reports)?;
        Ok(Self {
            style: Style::of_producer(inner.client()),
            inner,
            reports,
            topics: Mutex::default(),
            key_serializer,
            value_serializer,
            registry: LastRegistry::default(),
            queue: Arc::default(),
            ending: Arc::default(),
            commit_failure: Arc::default(),
            closed: AtomicBool::new(false),
            close_returned: AtomicBool::new(false),
            owner: OwnerProcess::current(),
        })
    }

    #[pyo3(signature = (topic, value=None, *, key=None, headers=None, partition=None, timestamp=None, on_delivery=None))]
    #[expect(clippy::too_many_arguments, reason = "the arguments of one record")]
    fn produce(
        slf: &Bound<'_, Self>,
        topic: &Bound<'_, PyString>,
        value: Option<Bound<'_, PyAny>>,
        key: Option<Bound<'_, PyAny>>,
        headers: Option<&Bound<'_, PyAny>>,
        partition: Option<i32>,
        timestamp: Option<&Bound<'_, PyAny>>,
        on_delivery: Option<Py<PyAny>>,
    ) -> Outcome {
        Self::submit(
            slf,
            topic,
            [key, value, headers.cloned()],
            partition,
            timestamp,
            Receipt::Callback(on_delivery),
        )
    }

    #[pyo3(signature = (topic, value=None, *, key=None, headers=None, partition=None, timestamp=None))]
    fn send(
        slf: &Bound<'_, Self>,
        topic: &Bound<'_, PyString>,
        value: Option<Bound<'_, PyAny>>,
        key: Option<Bound<'_, PyAny>>,
        headers: Option<&Bound<'_, PyAny>>,
        partition: Option<i32>,
        timestamp: Option<&Bound<'_, PyAny>>,
    ) -> Outcome {
        Self::submit(slf, topic, [key, value, headers.cloned()], partition, timestamp, Receipt::Delivery)
    }

    /// `produce` without keywords, which take longer to pass on than the record takes to append.
    #[expect(clippy::too_many_arguments, reason = "the arguments of one record")]
    fn _produce(
        slf: &Bound<'_, Self>,
        topic: &Bound<'_, PyString>,
        value: Option<Bound<'_, PyAny>>,
        key: Option<Bound<'_, PyAny>>,
        headers: Option<&Bound<'_, PyAny>>,
        partition: Option<i32>,
        timestamp: Option<&Bound<'_, PyAny>>,
        on_delivery: Option<Py<PyAny>>,
    ) -> Outcome {
        Self::produce(slf, topic, value, key, headers, partition, timestamp, on_delivery)
    }

    /// `send` without keywords.
    fn _send(
        slf: &Bound<'_, Self>,
        topic: &Bound<'_, PyString>,
        value: Option<Bound<'_, PyAny>>,
        key: Option<Bound<'_, PyAny>>,
        headers: Option<&Bound<'_, PyAny>>,
        partition: Option<i32>,
        timestamp: Option<&Bound<'_, PyAny>>,
    ) -> Outcome {
        Self::send(slf, topic, value, key, headers, partition, timestamp)
    }

    fn _step_aside(slf: &Bound<'_, Self>, topic: String) -> Outcome {
        if !slf.get().queue.has_calls_for(&topic) {
            return Ok(slf.py().None());
        }
        call(slf, async move |py, this| {
            let emptied = async {
                this.queue.emptied(&topic).await;
                Ok::<_, PyErr>(())
            };
            this.style.wait(py, emptied).await
        })
    }

    #[pyo3(signature = (topic, values, keys=None, *, partition=None, timestamps=None))]
    fn produce_many(
        slf: &Bound<'_, Self>,
        topic: Py<PyString>,
        values: Py<PyAny>,
        keys: Option<Py<PyAny>>,
        partition: Option<i32>,
        timestamps: Option<Py<PyAny>>,
    ) -> Outcome {
        check_sequences(slf.py(), &values, keys.as_ref())?;
        call(slf, async move |py, this| {
            this.check_open(py)?;
            let name = topic.bind(py);
            let topic = this.topic(topic.bind(py))?;
            let limit = SizeLimit::new(this.inner.config(), topic.name());
            let mut since = Some(now());
            let _place = this.turn(topic.name()).await;
            let mut keys = keys.map(|keys| keys.bind(py).try_iter()).transpose()?;
            let mut timestamps = timestamps.map(|timestamps| timestamps.bind(py).try_iter()).transpose()?;
            let mut count = 0;
            for value in values.bind(py).try_iter()? {
                let key = next_of(py, keys.as_mut(), "keys", count)?;
                let timestamp = match next_of(py, timestamps.as_mut(), "timestamps", count)? {
                    Some(timestamp) if !timestamp.is_none() => {
                        Some(read_timestamp("timestamps", &timestamp)?)
                    }
                    _ => None,
                };
                let [key, value, headers] = this.serialized(name, [key, Some(value?), None], limit)?;
                let parts = RecordArguments::new(
                    key.as_ref(),
                    value.as_ref(),
                    headers.as_ref(),
                    partition,
                    timestamp,
                    limit,
                )?;
                let receipt = Receipt::Callback(None);
                let since = since.take();
                if this.try_append(py, &topic, &parts, &receipt)?.is_none() {
                    this.append(py, &topic, &parts, &receipt, since.unwrap_or_else(now)).await?;
                }
                count += 1;
                if count % RECORDS_PER_TIME_CHECK == 0 {
                    py.check_signals()?;
                    this.style.yield_if_due().await;
                }
            }
            warn_of_delivered(py, &this.inner);
            Ok(count)
        })
    }

    #[pyo3(signature = (
        topic, data, *, key=None, value=None, headers=None, partition=None, timestamp=None, value_format=None,
        schema_registry=None, threads=None
    ))]
    #[expect(clippy::too_many_arguments, reason = "one argument per column role")]
    fn send_arrow(
        slf: &Bound<'_, Self>,
        py: Python<'_>,
        topic: &Bound<'_, PyAny>,
        data: Py<PyAny>,
        key: Option<String>,
        value: Option<String>,
        headers: Option<String>,
        partition: Option<String>,
        timestamp: Option<String>,
        value_format: Option<&str>,
        schema_registry: Option<&Bound<'_, PyAny>>,
        threads: Option<&Bound<'_, PyAny>>,
    ) -> Outcome {
        let this = slf.get();
        this.check_open(py)?;
        let topic = send_arrow::topic(topic)?;
        let pool = engine::pool(py, threads)?;
        let value_format = send_arrow::value_format(py, value_format, schema_registry.is_some(), || {
            this.registry.get(schema_registry, this.inner.client())
        })?;
        let defaults =
            SendColumns { value_bytes_max: Some(this.inner.config().record_limit().0), ..Default::default() };
        let columns =
            SendColumns { topic, key, value, value_format, headers, partition, timestamp, pool, ..defaults };
        call(slf, async move |py, this| {
            let sent = send_arrow::run(py, this, data, columns).await?;
            warn_of_delivered(py, &this.inner);
            this.reports.run_while_sending(py)?;
            Ok(sent)
        })
    }

    #[pyo3(signature = (topic, files, **options))]
    fn send_file<'py>(
        slf: &Bound<'py, Self>,
        topic: &Bound<'py, PyAny>,
        files: &Bound<'py, PyAny>,
        options: Option<&Bound<'py, PyDict>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        slf.get().check_open(slf.py())?;
        crate::provided::module(slf.py(), "files")?.call_method("send_file", (slf, topic, files), options)
    }

    fn _record_bytes_max(&self) -> usize {
        self.inner.config().max_request_size
    }

    #[pyo3(signature = (timeout=Some(Timeout(Duration::ZERO))))]
    fn poll(slf: &Bound<'_, Self>, timeout: Option<Timeout>) -> Outcome {
        call(slf, async move |py, this| {
            this.style.yield_if_due().await;
            let timeout = timeout.map(Into::into);
            if !this.reports.waiting() && timeout != Some(Duration::ZERO) {
                let reports = Arc::clone(&this.reports);
                let arrival = async move {
                    let arrived = reports.arrived();
                    match timeout {
                        Some(timeout) => tokio::time::timeout(timeout, arrived).await.unwrap_or(()),
                        None => arrived.await,
                    }
                    Ok::<(), PyErr>(())
                };
                this.style.wait(py, arrival).await?;
            }
            warn_of_delivered(py, &this.inner);
            let count = this.reports.len();
            this.reports.run_callbacks(py)?;
            Ok(count)
        })
    }

    #[pyo3(signature = (timeout=None))]
    fn flush(slf: &Bound<'_, Self>, timeout: Option<Timeout>) -> Outcome {
        call(slf, async move |py, this| {
            this.check_open(py)?;
            this.style.yield_if_due().await;
            let mut left = timeout.map(Into::into);
            this.wait_for_earlier_calls(py, &mut left).await?;
            this.finish(py, left, this.inner.flush(left)).await
        })
    }

    fn transaction<'py>(slf: Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        provided::module(slf.py(), "transaction")?.call_method1("transaction", (slf,))
    }

    #[pyo3(signature = (timeout=None))]
    fn init_transactions(slf: &Bound<'_, Self>, timeout: Option<Timeout>) -> Outcome {
        call(slf, async move |py, this| {
            this.transact(py, timeout, |left| Box::pin(this.inner.init_transactions(left))).await
        })
    }

    fn _end_block(slf: &Bound<'_, Self>, commit: bool) -> Outcome {
        call(slf, async move |py, this| this.end_block(py, commit).await)
    }

    fn begin_transaction(&self, py: Python<'_>) -> PyResult<()> {
        self.check_open(py)?;
        self.raise_failed_commit(py)?;
        self.inner.begin_transaction().map_err(|error| error.into_py_err(py))
    }

    #[pyo3(signature = (offsets, consumer, timeout=None))]
    fn send_offsets_to_transaction(
        slf: &Bound<'_, Self>,
        offsets: &Bound<'_, PyDict>,
        consumer: &Bound<'_, PyAny>,
        timeout: Option<Timeout>,
    ) -> Outcome {
        let offsets = read_offsets(offsets)?;
        let (group, reader) = match consumer.cast::<Consumer>().map(Bound::get) {
            Ok(consumer) => (consumer.for_transaction(slf.py())?, Some(consumer.inner.clone())),
            Err(_) => (read_group_metadata(consumer)?, None),
        };
        call(slf, async move |py, this| {
            let sent = this
                .transact(py, timeout, |left| {
                    Box::pin(this.inner.send_offsets_to_transaction(&offsets, &group, left))
                })
                .await;
            if sent.is_err()
                && let Some(reader) = &reader
            {
                // The consumer may not know yet that a topic was recreated.
                reader.client().request_refresh();
            }
            sent
        })
    }

    #[pyo3(signature = (timeout=None))]
    fn commit_transaction(slf: &Bound<'_, Self>, timeout: Option<Timeout>) -> Outcome {
        call(slf, async move |py, this| {
            this.transact(py, timeout, |left| Box::pin(this.inner.commit_transaction(left))).await
        })
    }

    #[pyo3(signature = (timeout=None))]
    fn abort_transaction(slf: &Bound<'_, Self>, timeout: Option<Timeout>) -> Outcome {
        call(slf, async move |py, this| {
            this.transact(py, timeout, |left| Box::pin(this.inner.abort_transaction(left))).await
        })
    }

    #[pyo3(signature = (timeout=Some(CLOSE_TIMEOUT)))]
    fn close(slf: &Bound<'_, Self>, timeout: Option<Timeout>) -> Outcome {
        call(slf, async move |py, this| this.shut_down(py, timeout.unwrap_or(CLOSE_TIMEOUT).0).await)
    }

    #[getter]
    fn buffered_bytes(&self) -> usize {
        self.inner.memory_used()
    }

    fn partitions_for(slf: &Bound<'_, Self>, topic: String) -> Outcome {
        slf.get().check_open(slf.py())?;
        call(slf, async move |py, this| {
            let partitions = this.style.wait(py, this.inner.partitions_for(&topic)).await?;
            Ok(partitions.iter().map(|partition| partition.partition).collect::<Vec<_>>())
        })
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
            let closed = this.shut_down(py, CLOSE_TIMEOUT.0).await;
            // An error during the close must not hide the original exception.
            if kind.is_some() { Ok(()) } else { closed }
        })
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
    #[inline]
    fn serialized<'py>(
        &self,
        topic: &Bound<'py, PyString>,
        [key, value, mut given]: [Option<Bound<'py, PyAny>>; 3],
        limit: SizeLimit<'_>,
    ) -> PyResult<[Option<Bound<'py, PyAny>>; 3]> {
        if self.key_serializer.is_none() && self.value_serializer.is_none() {
            return Ok([key, value, given]);
        }
        let mut apply = |with: &Option<Serializer>, part, what| match (with, part) {
            (Some(with), Some(part)) => {
                let made = with.call(part, topic, || {
                    let copy = PyList::new(topic.py(), headers(given.as_ref(), limit)?)?;
                    given = Some(copy.clone().into_any());
                    Ok(copy)
                })?;
                check_serialized(&made, what, limit)?;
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

    /// Implements `produce` and `send`. In both styles, it returns the result directly if it need not wait.
    fn submit<'py>(
        slf: &Bound<'_, Self>,
        name: &Bound<'py, PyString>,
        fields: [Option<Bound<'py, PyAny>>; 3],
        partition: Option<i32>,
        timestamp: Option<&Bound<'_, PyAny>>,
        receipt: Receipt,
    ) -> Outcome {
        let py = slf.py();
        let this = slf.get();
        this.check_open(py)?;
        let topic = this.topic(name)?;
        let limit = SizeLimit::new(this.inner.config(), topic.name());
        let [key, value, headers] = this.serialized(name, fields, limit)?;
        let timestamp = timestamp.map(|at| read_timestamp("timestamp", at)).transpose()?;
        let parts = RecordArguments::new(
            key.as_ref(),
            value.as_ref(),
            headers.as_ref(),
            partition,
            timestamp,
            limit,
        )?;
        if !this.style.should_yield()
            && !this.queue.has_calls_for(topic.name())
            && let Some(result) = this.try_append(py, &topic, &parts, &receipt)?
        {
            return this.appended(py, &receipt, result);
        }
        let parts = parts.into_owned();
        let since = now();
        call(slf, async move |py, this| {
            let _place = this.turn(topic.name()).await;
            let result = this.append(py, &topic, &parts, &receipt, since).await?;
            this.appended(py, &receipt, result)
        })
    }

    fn appended(&self, py: Python<'_>, receipt: &Receipt, result: Py<PyAny>) -> Outcome {
        warn_of_delivered(py, &self.inner);
        if let Receipt::Callback(_) = receipt {
            self.reports.run_while_sending(py)?;
        }
        Ok(result)
    }

    /// With asyncio, waits for the earlier sends to a topic. Later ones wait until the place is dropped.
    async fn turn(&self, topic: &str) -> Option<Place> {
        if !self.style.is_asyncio() {
            return None;
        }
        let place = self.queue.join(topic).first().await;
        self.style.yield_if_due().await;
        Some(place)
    }

    /// Appends a record, and returns the result of the method. Returns `None` if it would have to wait.
    #[inline]
    fn try_append(
        &self,
        py: Python<'_>,
        topic: &TopicHandle,
        parts: &RecordArguments<'_>,
        receipt: &Receipt,
    ) -> PyResult<Option<Py<PyAny>>> {
        let headers = parts.borrow_headers();
        let appended = match receipt {
            Receipt::Callback(callback) => {
                let token = callback.as_ref().map(|callback| Reports::token(callback.clone_ref(py)));
                let appended = self.inner.produce(topic, &parts.record(&headers, token));
                if let (Err(_), Some(token)) = (&appended, token) {
                    Reports::forget(py, token);
                }
                appended.map(|_| None)
            }
            Receipt::Delivery => self.inner.produce_tracked(topic, &parts.record(&headers, None)).map(Some),
        };
        match appended {
            Ok(None) => Ok(Some(py.None())),
            Ok(Some(handle)) => {
                let reports = Arc::clone(&self.reports);
                Delivery::new(handle, &self.inner, reports, &self.style).into_py_any(py).map(Some)
            }
            Err(ProduceError::WouldBlock(_)) => Ok(None),
            Err(error) => Err(not_appended(py, error, self.inner.config())),
        }
    }

    /// Appends a record when the buffer has room, at most `max.block.ms` after `since`. Runs callbacks in between,
    /// because a program that only produces never calls `poll`.
    async fn append(
        &self,
        py: Python<'_>,
        topic: &TopicHandle,
        parts: &RecordArguments<'_>,
        receipt: &Receipt,
        mut since: Instant,
    ) -> Outcome {
        let headers = parts.borrow_headers();
        loop {
            if let Some(result) = self.try_append(py, topic, parts, receipt)? {
                return Ok(result);
            }
            let left =
                Duration::from_millis(self.inner.config().max_block_ms).saturating_sub(since.elapsed());
            self.style.wait(py, self.inner.ready_within(topic, &parts.record(&headers, None), left)).await?;
            self.reports.run_while_sending(py)?;
            since = now();
        }
    }

    /// Waits for the sends and the commit that asyncio tasks have started, and subtracts that time from `timeout`.
    async fn wait_for_earlier_calls(&self, py: Python<'_>, timeout: &mut Option<Duration>) -> PyResult<()> {
        if !self.style.is_asyncio() {
            return Ok(());
        }
        let started = now();
        let after = timeout.unwrap_or(Duration::MAX);
        let earlier = async {
            self.queue.earlier_calls().await;
            drop(self.ending.lock().await);
        };
        let timed_out = |_| ClientError::TimedOut { operation: "waiting for earlier calls".into(), after };
        let limited = async { tokio::time::timeout(after, earlier).await.map_err(timed_out) };
        let waited = self.style.wait(py, limited).await;
        // Whole milliseconds keep the timeout readable in an error message.
        let elapsed = Duration::from_millis(started.elapsed().as_millis() as u64);
        *timeout = timeout.map(|timeout| timeout.saturating_sub(elapsed));
        waited
    }

    /// Flushes and closes. If an asyncio task is cancelled here, the next call or the drop of the producer continues.
    async fn shut_down(&self, py: Python<'_>, timeout: Duration) -> PyResult<()> {
        let was_closed = self.closed.swap(true, Ordering::SeqCst);
        if self.close_returned.load(Ordering::Relaxed) || (was_closed && !self.style.is_asyncio()) {
            return Ok(());
        }
        let mut left = Some(timeout);
        let waited = self.wait_for_earlier_calls(py, &mut left).await;
        let closed = self.finish(py, left, self.inner.close(left.unwrap_or_default())).await;
        self.close_returned.store(true, Ordering::Relaxed);
        open_producers::remove(py, &self.inner);
        waited.and(closed).and(self.raise_failed_commit(py))
    }

    /// Waits for a flush or a close, and then for the callbacks of its records, within one `timeout`.
    async fn finish(
        &self,
        py: Python<'_>,
        timeout: Option<Duration>,
        call: impl Future<Output = Result<(), ClientError>> + Send,
    ) -> PyResult<()> {
        let started = now();
        let result = self.style.wait(py, call).await;
        warn_of_delivered(py, &self.inner);
        self.reports.run_callbacks(py)?;
        result?;
        let left = timeout.map(|timeout| timeout.saturating_sub(started.elapsed()));
        self.reports.wait_for_other_threads(py, &self.style, left).await?;
        self.raise_unclaimed_failures(py)
    }

    /// Reports failed records that have neither a callback nor a `Delivery` that the program has kept.
    fn raise_unclaimed_failures(&self, py: Python<'_>) -> PyResult<()> {
        match self.reports.take_unclaimed_failures(&self.inner) {
            None => Ok(()),
            Some((count, error)) => {
                let code = error.code().map(|code| code.name());
                let message = hints::of_client(&error)
                    .context(&format!("{count} records were not delivered, the first error"));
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

impl Client for Producer {
    fn style(&self) -> PyResult<&Style> {
        self.owner.check("Producer").map(|()| &self.style)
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
        // run.
        let was_closed = *self.close_returned.get_mut();
        let producer = Arc::clone(&self.inner);
        let reports = Arc::clone(&self.reports);
        let mut sent = Ok(());
        if !was_closed
            && !producer.is_idle()
            && let Ok(runtime) = runtime()
        {
            if self.style.is_asyncio() && dropped::can_close_in_background() {
                return dropped::close_in_background(Box::pin(async move {
                    let sent = producer.close(open_producers::DELIVERY_TIMEOUT).await;
                    let release =
                        move || Python::try_attach(|py| release(py, &producer, &reports, Some(sent)));
                    runtime.spawn_blocking(release).await.ok();
                }));
            }
            // Waiting with the GIL held cannot deadlock, because runtime threads never need it.
            sent = runtime.block_on(producer.close(open_producers::DELIVERY_TIMEOUT));
        }
        Python::attach(|py| release(py, &producer, &reports, (!was_closed).then_some(sent)));
    }
}

/// Releases the callbacks of a dropped producer. `sent` is the result of the last wait, if it was not closed.
fn release(
    py: Python<'_>,
    producer: &Arc<headwater_client::Producer>,
    reports: &Reports,
    sent: Option<Result<(), ClientError>>,
) {
    // An exception may be leaving the function that owned this producer; Python code must not run with it set.
    let raised = PyErr::take(py);
    open_producers::remove(py, producer);
    warn_of_delivered(py, producer);
    if let Some(message) = sent.and_then(|sent| open_producers::loss(producer, reports, sent)) {
        exit_status::report_loss(py, message);
    }
    reports.discard(py);
    if let Some(raised) = raised {
        raised.restore(py);
    }
}
