//! `Consumer`: returns lists of records, one call into Rust per list.
//!
//! Iteration reads such a list ahead and returns its records one at a time. The client's [`ReadAhead`] tracks which
//! of them the program has received.

mod close;
mod forgotten;
mod formats;
pub(crate) mod listener;
mod loops;
mod poll;
pub(crate) mod poll_arrow;
pub(crate) mod poll_warning;
pub(crate) mod record;
pub(crate) mod rows;
pub(crate) mod share;

use std::collections::BTreeMap;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use headwater_arrow::{DecodeLimit, Inferred};
use headwater_client::{
    ClientError, ConsumerConfig, GroupMetadata, ReadAhead, RebalanceEvent, RebalanceKind,
};
use headwater_env::sync::{Mutex, MutexGuard};
use headwater_error::Explain;
use headwater_macros::from_stub;
use headwater_record::TopicPartition;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyString, PyTuple};
use pyo3::{IntoPyObjectExt, PyTraverseError, PyVisit};
use tokio::sync::Notify;

use crate::call::{Client, Outcome, Style, call};
use crate::consumer::forgotten::Member;
use crate::consumer::listener::Listener;
use crate::consumer::loops::LoopEnds;
use crate::consumer::poll::deadline;
use crate::consumer::poll_arrow::{Decoding, poll_arrow};
use crate::consumer::poll_warning::PollWarning;
use crate::consumer::record::{Deserializers, Record};
use crate::convert::client_settings::{ClientSettings, merged, warn};
use crate::convert::cluster;
use crate::convert::duration::Timeout;
use crate::convert::offset_spec::read_timestamp;
use crate::convert::serializer::Serializer;
use crate::convert::tuples::{self, by_partition, read_offsets, read_partition, read_partitions};
use crate::dropped;
use crate::errors::{IntoPyErr, misuse};
use crate::mistakes;
use crate::runtime::{OwnerProcess, env};
use crate::tables::read_options::{self, ReadOptions};
use crate::tables::schema_registry::LastRegistry;

/// Default number of records per poll, as in Kafka's `max.poll.records`.
const RECORDS_MAX: usize = 500;
/// Default time without records after which `until_idle` ends.
const IDLE_TIMEOUT: Timeout = Timeout(Duration::from_secs(1));
/// Default time that `close` waits for the last commit and for leaving the group.
const CLOSE_TIMEOUT: Timeout = Timeout(Duration::from_secs(30));

/// How long dropping an open consumer waits for leaving its group.
const DROP_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads records.
#[from_stub]
#[pyclass(frozen, module = "headwater")]
pub(crate) struct Consumer {
    pub(crate) inner: headwater_client::Consumer,
    pub(crate) ahead: ReadAhead<Record>,
    deserializers: Deserializers,
    state: Mutex<State>,
    registry: LastRegistry,
    /// Shared by all calls of `poll_arrow`, so that each warning is issued once.
    decoding_warnings: headwater_arrow::Warnings,
    warning: PollWarning,
    member: Option<Arc<Member>>,
    style: Style,
    /// Held by the asyncio task that polls.
    polling: tokio::sync::Mutex<Option<Decoding>>,
    callback_ended: Notify,
    /// Set before `closed`; from then on, polls fail.
    closing: AtomicBool,
    closed: AtomicBool,
    owner: OwnerProcess,
}

#[derive(Default)]
struct State {
    topics: HashMap<Arc<str>, Py<PyString>>,
    listener: Listener,
    /// The events that were polled, and that the listener has not received yet.
    events: VecDeque<RebalanceEvent>,
    /// The assignment according to the events that the listener has received.
    announced: BTreeSet<TopicPartition>,
    /// What `poll_arrow` has inferred from the values so far.
    inferred: Inferred,
    formats: formats::TopicFormats,
}

impl State {
    /// Returns the next event for the listener.
    fn next_event(&mut self) -> Option<RebalanceEvent> {
        let event = self.events.pop_front()?;
        for partition in &event.partitions {
            match event.kind {
                RebalanceKind::Assigned => self.announced.insert(partition.clone()),
                RebalanceKind::Revoked | RebalanceKind::Lost => self.announced.remove(partition),
            };
        }
        Some(event)
    }

    /// Drops the queued events, and returns the partitions that the listener knows as assigned.
    fn forget_assignment(&mut self) -> BTreeSet<TopicPartition> {
        self.events.clear();
        std::mem::take(&mut self.announced)
    }
}

#[from_stub]
#[pymethods]
impl Consumer {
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
        let config = Some(&merged(py, config, settings)?);
        let deserializers = Deserializers {
            key: Serializer::take(config, "key_deserializer")?,
            value: Serializer::take(config, "value_deserializer")?,
        };
        let mut given = ClientSettings::read(cluster, config, &ConsumerConfig::keys())?;
        if let Some(group) = group {
            given.of_file.push(("group.id".to_owned(), group));
        }
        // A misspelled name must not create a topic.
        let settings = given.parse(py, &[("allow.auto.create.topics", "false")])?;
        let inner = headwater_client::Consumer::new(env()?, cluster::bootstrap(cluster)?, settings)
            .map_err(|error| error.into_py_err(py))?;
        warn(py, inner.client().warnings())?;
        let consumer = Self {
            style: Style::new(inner.client()),
            ahead: ReadAhead::new(inner.clone()),
            member: Member::register(py, &inner)?,
            inner,
            deserializers,
            state: Mutex::default(),
            registry: LastRegistry::default(),
            decoding_warnings: Default::default(),
            warning: PollWarning::default(),
            polling: Default::default(),
            callback_ended: Notify::new(),
            closing: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            owner: OwnerProcess::current(),
        };
        if let Some(topics) = topics {
            consumer
                .subscribe_or_assign(&names_of(topics)?, consumer.has_group())
                .map_err(|error| error.into_py_err(py))?;
        }
        Ok(consumer)
    }

    #[pyo3(signature = (topics=None, *, pattern=None, on_assign=None, on_revoke=None, on_lost=None))]
    fn subscribe(
        &self,
        py: Python<'_>,
        topics: Option<&Bound<'_, PyAny>>,
        pattern: Option<&str>,
        on_assign: Option<Py<PyAny>>,
        on_revoke: Option<Py<PyAny>>,
        on_lost: Option<Py<PyAny>>,
    ) -> PyResult<()> {
        self.check_open(py)?;
        self.rewind_unread(py)?;
        let listener = self.state().listener.clone();
        let listener = listener.with(on_assign, on_revoke, on_lost);
        let grouped = self.has_group();
        if pattern.is_some() && !grouped {
            return Err(misuse(
                py,
                "subscribe(pattern=…) needs a group: create the Consumer with group=\"…\"",
            ));
        }
        let done = match (topics, pattern) {
            (Some(topics), None) => self.subscribe_or_assign(&names_of(topics)?, grouped),
            (None, Some(pattern)) => self.inner.subscribe_pattern(pattern),
            _ => return Err(misuse(py, "subscribe expects either topics or pattern=")),
        };
        done.map_err(|error| error.into_py_err(py))?;
        // A rejected call must not change the callbacks.
        self.state().listener = listener;
        Ok(())
    }

    fn unsubscribe(slf: &Bound<'_, Self>) -> Outcome {
        call(slf, async move |py, this| {
            this.check_open(py)?;
            this.rewind_unread(py)?;
            this.state().forget_assignment();
            this.style.wait(py, this.inner.unsubscribe()).await
        })
    }

    fn assign(&self, py: Python<'_>, partitions: &Bound<'_, PyAny>) -> PyResult<()> {
        self.check_open(py)?;
        self.rewind_unread(py)?;
        self.inner.assign(&read_partitions(partitions)?).map_err(|error| error.into_py_err(py))?;
        self.state().forget_assignment();
        Ok(())
    }

    fn assignment<'py>(&self, py: Python<'py>) -> PyResult<Vec<Bound<'py, PyAny>>> {
        self.inner.assignment().iter().map(|partition| tuples::topic_partition(py, partition)).collect()
    }

    fn _allow_absent_fields(&self) {
        self.decoding_warnings.allow_absent_fields();
    }

    fn subscription(&self) -> Vec<String> {
        self.inner.subscription().iter().map(ToString::to_string).collect()
    }

    #[pyo3(signature = (timeout=None, *, max_records=500))]
    fn poll(slf: &Bound<'_, Self>, timeout: Option<Timeout>, max_records: usize) -> Outcome {
        call(slf, async move |py, this| {
            this.check_open(py)?;
            if max_records == 0 {
                return Err(misuse(py, "max_records expects a number ≥ 1"));
            }
            let deadline = deadline(timeout);
            let Some(turn) = this.turn(py, deadline).await? else { return tuples::records(py, Vec::new()) };
            let mut records = this.ahead.take(max_records, |record| record.clone_ref(py));
            if records.is_empty() {
                records = this.poll_records(py, turn, max_records, deadline, None).await?;
            }
            tuples::records(py, records)
        })
    }

    #[pyo3(signature = (timeout=None, *, max_records=None, **options))]
    fn poll_arrow(
        slf: &Bound<'_, Self>,
        py: Python<'_>,
        timeout: Option<Timeout>,
        max_records: Option<usize>,
        options: Option<&Bound<'_, PyDict>>,
    ) -> Outcome {
        let this = slf.get();
        this.check_open(py)?;
        let options = read_options::of_poll(py, options)?;
        let arguments = (max_records, &options).into_py_any(py)?;
        let registry =
            |given: Option<&Bound<'_, PyAny>>| this.registry.get(given, this.inner.client()).map(Some);
        let mut table = ReadOptions::read(&options)?.table(false, registry)?.with_event_fields();
        table.decoding.warnings = this.decoding_warnings.clone();
        table.decoding.limit = this.limit();
        call(slf, async move |py, this| poll_arrow(this, py, max_records, timeout, table, arguments).await)
    }

    fn __iter__(slf: Bound<'_, Self>) -> Bound<'_, Self> {
        slf
    }

    fn __next__(slf: &Bound<'_, Self>) -> Outcome {
        if let Some(record) = slf.get()._next_ready(slf.py())? {
            return Ok(record.into_any());
        }
        call(slf, async move |py, this| {
            loop {
                if let Some(record) = this.next_record(py, deadline(None), None).await? {
                    return Ok(record);
                }
            }
        })
    }

    #[pyo3(signature = (timeout=IDLE_TIMEOUT))]
    fn until_idle<'py>(slf: &Bound<'py, Self>, timeout: Timeout) -> PyResult<Bound<'py, PyAny>> {
        loops::iterator(&slf.getattr("_next_unless_idle")?, timeout.0.as_secs_f64().into_py_any(slf.py())?)
    }

    fn until_end<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        loops::iterator(&slf.getattr("_next_before_end")?, Self::_loop_ends().into_py_any(slf.py())?)
    }

    #[staticmethod]
    fn _loop_ends() -> LoopEnds {
        LoopEnds::default()
    }

    fn _next_before_end(slf: &Bound<'_, Self>, ends: Py<LoopEnds>) -> Outcome {
        if ends.get().are_known()
            && let Some(record) = slf.get()._next_ready(slf.py())?
        {
            return Ok(record.into_any());
        }
        slf.get().check_open(slf.py())?;
        call(slf, async move |py, this| this.next_before_end(py, ends.get()).await)
    }

    fn _next_unless_idle(slf: &Bound<'_, Self>, timeout: Timeout) -> Outcome {
        if let Some(record) = slf.get()._next_ready(slf.py())? {
            return Ok(record.into_any());
        }
        call(slf, async move |py, this| this.next_unless_idle(py, timeout.0).await)
    }

    fn _next_ready(&self, py: Python<'_>) -> PyResult<Option<Py<Record>>> {
        self.check_open(py)?;
        // `list(consumer)` runs no Python code that would notice Ctrl-C.
        py.check_signals()?;
        if self.style.should_yield() {
            return Ok(None);
        }
        Ok(self.ahead.take_one(|record| record.clone_ref(py)))
    }

    #[pyo3(signature = (partition, *, timeout=None))]
    fn position(slf: &Bound<'_, Self>, partition: &Bound<'_, PyAny>, timeout: Option<Timeout>) -> Outcome {
        let partition = read_partition(partition)?;
        call(slf, async move |py, this| {
            this.find_partitions(py, timeout).await?;
            if let Some(offset) = this.ahead.unread_position(&partition) {
                return Ok(offset);
            }
            let position = this.style.wait(py, this.within(timeout).position(&partition)).await?;
            // Another task may have read ahead in the meantime.
            Ok(this.ahead.unread_position(&partition).unwrap_or(position))
        })
    }

    fn positions<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        self.check_open(py)?;
        by_partition(py, self.ahead.positions(), |position| tuples::offset_and_metadata(py, &position))
    }

    fn _history(&self) -> (u64, BTreeMap<i32, String>) {
        let records = self.inner.take_last_records().into_iter();
        let records = records.map(|(name, record)| (name.partition, record.to_string()));
        (self.inner.client().reconnects(), records.collect())
    }

    fn seek(slf: &Bound<'_, Self>, partition: &Bound<'_, PyAny>, offset: i64) -> Outcome {
        let partition = read_partition(partition)?;
        call(slf, async move |py, this| {
            this.find_partitions(py, None).await?;
            this.ahead.seek(&partition, offset).map_err(|error| error.into_py_err(py))
        })
    }

    #[pyo3(signature = (partitions=None))]
    fn seek_to_beginning(slf: &Bound<'_, Self>, partitions: Option<&Bound<'_, PyAny>>) -> Outcome {
        let partitions = partitions.map(read_partitions).transpose()?;
        call(slf, async move |py, this| {
            this.find_partitions(py, None).await?;
            this.seek_to(py, partitions.as_deref(), headwater_client::Consumer::seek_to_beginning)
        })
    }

    #[pyo3(signature = (partitions=None))]
    fn seek_to_end(slf: &Bound<'_, Self>, partitions: Option<&Bound<'_, PyAny>>) -> Outcome {
        let partitions = partitions.map(read_partitions).transpose()?;
        call(slf, async move |py, this| {
            this.find_partitions(py, None).await?;
            this.seek_to(py, partitions.as_deref(), headwater_client::Consumer::seek_to_end)
        })
    }

    fn pause(slf: &Bound<'_, Self>, partitions: &Bound<'_, PyAny>) -> Outcome {
        let partitions = read_partitions(partitions)?;
        call(slf, async move |py, this| {
            this.find_partitions(py, None).await?;
            this.rewind_unread(py)?;
            this.inner.pause(&partitions).map_err(|error| error.into_py_err(py))
        })
    }

    fn resume(slf: &Bound<'_, Self>, partitions: &Bound<'_, PyAny>) -> Outcome {
        let partitions = read_partitions(partitions)?;
        call(slf, async move |py, this| {
            this.find_partitions(py, None).await?;
            this.inner.resume(&partitions).map_err(|error| error.into_py_err(py))
        })
    }

    fn paused<'py>(&self, py: Python<'py>) -> PyResult<Vec<Bound<'py, PyAny>>> {
        self.inner.paused().iter().map(|partition| tuples::topic_partition(py, partition)).collect()
    }

    #[pyo3(signature = (offsets=None, *, timeout=None))]
    fn commit(
        slf: &Bound<'_, Self>,

        offsets: Option<&Bound<'_, PyDict>>,
        timeout: Option<Timeout>,
    ) -> Outcome {
        slf.get().check_open(slf.py())?;
        slf.get().require_group(slf.py(), "commit()")?;
        let committed = match offsets {
            Some(offsets) => read_offsets(offsets)?,
            None => slf.get().ahead.positions(),
        };
        call(slf, async move |py, this| {
            this.style.wait(py, this.within(timeout).commit_offsets(&committed)).await?;
            this.ahead.mark_committed(&committed);
            by_partition(py, committed, |offset| tuples::offset_and_metadata(py, &offset))
        })
    }

    #[pyo3(signature = (partitions, *, timeout=None))]
    fn committed(slf: &Bound<'_, Self>, partitions: &Bound<'_, PyAny>, timeout: Option<Timeout>) -> Outcome {
        slf.get().check_open(slf.py())?;
        slf.get().require_group(slf.py(), "committed()")?;
        let partitions = read_partitions(partitions)?;
        call(slf, async move |py, this| {
            let committed = this.style.wait(py, this.within(timeout).committed(&partitions)).await?;
            by_partition(py, committed, |offset| match offset {
                Some(offset) => tuples::offset_and_metadata(py, &offset),
                None => Ok(py.None().into_bound(py)),
            })
        })
    }

    #[pyo3(signature = (times, *, timeout=None))]
    fn offsets_for_times(
        slf: &Bound<'_, Self>,

        times: HashMap<(String, i32), Bound<'_, PyAny>>,
        timeout: Option<Timeout>,
    ) -> Outcome {
        slf.get().check_open(slf.py())?;
        let times = times
            .into_iter()
            .map(|((topic, partition), time)| {
                Ok((TopicPartition { topic: topic.into(), partition }, read_timestamp("times", &time)?))
            })
            .collect::<PyResult<_>>()?;
        call(slf, async move |py, this| {
            let found = this.style.wait(py, this.within(timeout).offsets_for_times(&times)).await?;
            by_partition(py, found, |offset| match offset {
                Some(offset) => tuples::offset_and_timestamp(py, &offset),
                None => Ok(py.None().into_bound(py)),
            })
        })
    }

    #[pyo3(signature = (partitions, *, timeout=None))]
    fn beginning_offsets(
        slf: &Bound<'_, Self>,

        partitions: &Bound<'_, PyAny>,
        timeout: Option<Timeout>,
    ) -> Outcome {
        slf.get().check_open(slf.py())?;
        let partitions = read_partitions(partitions)?;
        call(slf, async move |py, this| {
            let offsets = this.style.wait(py, this.within(timeout).beginning_offsets(&partitions)).await?;
            by_partition(py, offsets, |offset| Ok(offset.into_pyobject(py)?.into_any()))
        })
    }

    #[pyo3(signature = (partitions, *, timeout=None))]
    fn end_offsets(
        slf: &Bound<'_, Self>,

        partitions: &Bound<'_, PyAny>,
        timeout: Option<Timeout>,
    ) -> Outcome {
        slf.get().check_open(slf.py())?;
        let partitions = read_partitions(partitions)?;
        call(slf, async move |py, this| {
            let offsets = this.style.wait(py, this.within(timeout).end_offsets(&partitions)).await?;
            by_partition(py, offsets, |offset| Ok(offset.into_pyobject(py)?.into_any()))
        })
    }

    fn lag(&self, partition: &Bound<'_, PyAny>) -> PyResult<Option<i64>> {
        Ok(self.ahead.lag(&read_partition(partition)?))
    }

    fn high_watermark(&self, partition: &Bound<'_, PyAny>) -> PyResult<Option<i64>> {
        Ok(self.inner.high_watermark(&read_partition(partition)?))
    }

    fn partitions_for(slf: &Bound<'_, Self>, topic: String) -> Outcome {
        slf.get().check_open(slf.py())?;
        call(slf, async move |py, this| {
            let partitions = this.style.wait(py, this.inner.partitions_for(&topic)).await?;
            Ok(partitions
                .map(|partitions| partitions.iter().map(|partition| partition.partition).collect::<Vec<_>>()))
        })
    }

    #[getter]
    fn member_id(&self) -> Option<String> {
        self.inner.group_membership().map(|(member, _)| member)
    }

    #[getter]
    fn membership<'py>(&self, py: Python<'py>) -> PyResult<Option<Bound<'py, PyAny>>> {
        let membership = self.inner.group_membership();
        membership.map(|membership| tuples::membership(py, membership)).transpose()
    }

    #[getter]
    fn group_metadata<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        self.require_group(py, "group_metadata")?;
        tuples::group_metadata(py, self.inner.group_metadata().map_err(|error| error.into_py_err(py))?)
    }

    #[pyo3(signature = (timeout=Some(CLOSE_TIMEOUT)))]
    fn close(slf: &Bound<'_, Self>, timeout: Option<Timeout>) -> Outcome {
        let timeout = timeout.unwrap_or(CLOSE_TIMEOUT);
        let has_failed = close::is_handling_exception(slf.py());
        call(slf, async move |py, this| this.revoke_and_leave(py, timeout.0, has_failed).await)
    }

    fn _revoke_all(&self, py: Python<'_>, has_failed: bool) -> PyResult<()> {
        self.owner.check("Consumer")?;
        self.revoke_all(py, has_failed)
    }

    fn _leave(slf: &Bound<'_, Self>, timeout: Timeout, has_failed: bool) -> Outcome {
        call(slf, async move |py, this| this.leave(py, timeout.0, has_failed).await)
    }

    fn _use_asyncio(&self, is_callback_running: Py<PyAny>) {
        self.style.use_asyncio();
        self.state().listener.is_running = Some(Arc::new(is_callback_running));
    }

    fn _callback_ended(&self) {
        self.callback_ended.notify_one();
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
            let closed = this.revoke_and_leave(py, CLOSE_TIMEOUT.0, kind.is_some()).await;
            // An error here must not hide the original exception.
            if kind.is_some() { Ok(()) } else { closed }
        })
    }

    /// Lets Python collect a consumer that its callbacks, its deserializers or a traceback refer to.
    fn __traverse__(&self, visit: PyVisit<'_>) -> Result<(), PyTraverseError> {
        visit.call(self.deserializers.key.as_ref().map(|one| &one.function))?;
        visit.call(self.deserializers.value.as_ref().map(|one| &one.function))?;
        // A consumer whose lock is held is in use, so it is not garbage.
        if let Some(state) = self.state.try_lock() {
            state.listener.traverse(&visit)?;
        }
        self.ahead.visit_deferred_error(|error| visit.call(error)).unwrap_or(Ok(()))
    }

    /// Breaks a cycle through a method of this consumer, as in `on_assign=consumer.seek_to_beginning`.
    fn __clear__(&self) {
        // Dropped outside the lock, because that can run Python code.
        let listener = self.state.try_lock().map(|mut state| std::mem::take(&mut state.listener));
        drop(listener);
    }

    fn __repr__(&self) -> String {
        let state = if self.closed.load(Ordering::Relaxed) { "closed" } else { "open" };
        format!("Consumer({state}, topics={:?})", self.inner.subscription())
    }
}

impl Consumer {
    pub(crate) fn check_open(&self, py: Python<'_>) -> PyResult<()> {
        self.owner.check_open(py, "Consumer", &self.closed)
    }

    /// Fails if the consumer has no group, which `call` needs.
    fn require_group(&self, py: Python<'_>, call: &str) -> PyResult<()> {
        if self.has_group() {
            return Ok(());
        }
        Err(misuse(py, &format!("{call} needs a group: create the Consumer with group=\"…\"")))
    }

    fn limit(&self) -> DecodeLimit {
        DecodeLimit::of(&self.inner.config().client)
    }

    fn has_group(&self) -> bool {
        self.inner.config().group_id.as_deref().is_some_and(|group| !group.is_empty())
    }

    /// Returns the group metadata for a producer that commits this consumer's offsets.
    pub(crate) fn for_transaction(&self, py: Python<'_>) -> PyResult<GroupMetadata> {
        self.require_group(py, "send_offsets_to_transaction()")?;
        if self.inner.config().auto_commit() {
            let message = "the consumer auto-commits independently of the transaction"
                .with_hint("create it with enable_auto_commit=False");
            return Err(misuse(py, &message));
        }
        self.inner.group_metadata().map_err(|error| error.into_py_err(py))
    }

    /// Returns the consumer, with `timeout` as the limit of its calls if given.
    fn within(&self, timeout: Option<Timeout>) -> headwater_client::Consumer {
        match timeout {
            Some(Timeout(limit)) => self.inner.within(limit),
            None => self.inner.clone(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn subscribe_or_assign(&self, topics: &[String], grouped: bool) -> Result<(), ClientError> {
        let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
        if grouped { self.inner.subscribe(&topics) } else { self.inner.assign_topics(&topics) }
    }

    pub(crate) fn rewind_unread(&self, py: Python<'_>) -> PyResult<()> {
        self.ahead.rewind_unread().map_err(|error| error.into_py_err(py))
    }

    /// Waits until the partitions of a consumer without a group are known, which otherwise happens in the background.
    async fn find_partitions(&self, py: Python<'_>, timeout: Option<Timeout>) -> PyResult<()> {
        self.check_open(py)?;
        self.style.wait(py, self.within(timeout).partitions_found()).await
    }

    /// Seeks in these partitions, by default in all assigned ones.
    fn seek_to(
        &self,
        py: Python<'_>,
        partitions: Option<&[TopicPartition]>,
        seek: impl FnOnce(&headwater_client::Consumer, &[TopicPartition]) -> Result<(), ClientError>,
    ) -> PyResult<()> {
        let chosen = partitions.map_or_else(|| self.inner.assignment(), <[_]>::to_vec);
        self.ahead.seek_with(&chosen, seek).map_err(|error| error.into_py_err(py))?;
        if !chosen.is_empty() {
            return Ok(());
        }
        // A consumer that waits for its topics needs no seek: all records of a topic that does not exist
        // yet will be new.
        let waits_for_topics = !self.has_group() && !self.inner.subscription().is_empty();
        if partitions.is_some() || waits_for_topics {
            return Ok(());
        }
        let message = "no partitions are assigned to this consumer: poll until its group assigns some, or call assign()";
        Err(misuse(py, message))
    }

    fn topic_name(&self, py: Python<'_>, topic: &Arc<str>) -> Py<PyString> {
        let mut state = self.state();
        let name = state.topics.entry(Arc::clone(topic)).or_insert_with(|| PyString::new(py, topic).unbind());
        name.clone_ref(py)
    }
}

impl Client for Consumer {
    fn style(&self) -> PyResult<&Style> {
        self.owner.check("Consumer").map(|()| &self.style)
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        // The consumer's threads do not exist in a forked child, so its parts must not be dropped there. The forgotten
        // clone keeps the reference count above zero.
        if !self.owner.is_current() {
            std::mem::forget(self.inner.clone());
            return;
        }
        let was_closed = *self.closed.get_mut();
        // With asyncio, `close` may have been cancelled.
        if (was_closed && !self.style.is_asyncio()) || self.inner.config().group_id.is_none() {
            return;
        }
        // Leave the group; otherwise its next member waits until the session expires. Clear the assignment first,
        // so that `close` does not commit unprocessed records.
        if !was_closed && self.inner.assign(&[]).is_err() {
            return;
        }
        let consumer = self.inner.clone();
        let close = Box::pin(async move {
            if let Err(error) = consumer.close(DROP_TIMEOUT).await {
                tracing::debug!(%error, "consumer dropped without leaving its group");
            }
        });
        dropped::close(&self.style, close);
    }
}

/// Reads one topic or a list of topics.
fn names_of(topics: &Bound<'_, PyAny>) -> PyResult<Vec<String>> {
    if let Ok(one) = topics.cast::<PyString>() {
        return Ok(vec![one.to_str()?.to_owned()]);
    }
    let names: PyResult<Vec<String>> =
        topics.try_iter().and_then(|names| names.map(|name| name?.extract::<String>()).collect());
    names.map_err(|_| misuse(topics.py(), &format!("topics expects a str or a list of str, got {topics:?}")))
}
