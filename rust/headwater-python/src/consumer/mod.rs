//! `Consumer`: returns lists of records, one call into Rust per list.
//!
//! Iteration reads such a list ahead and returns its records one at a time. The client's [`ReadAhead`] tracks which
//! of them the program has received. `headwater.kafka` iterates with `_read_ahead` and `_take_ahead`.

pub(crate) mod listener;
pub(crate) mod poll_arrow;
pub(crate) mod poll_warning;
pub(crate) mod record;
pub(crate) mod rows;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use headwater_arrow::{DecodeLimit, Inferred};
use headwater_client::{
    ClientError, ConsumerConfig, DecodeStop, FetchedPartition, GroupMetadata, PollLimits, Polled, ReadAhead,
};
use headwater_env::sync::{Mutex, MutexGuard};
use headwater_record::TopicPartition;
use pyo3::exceptions::{PyBaseException, PyException};
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyString};
use pyo3::{PyTraverseError, PyVisit};

use crate::consumer::listener::Listener;
use crate::consumer::poll_arrow::{ArrowBatch, poll_arrow};
use crate::consumer::poll_warning::{CHECK_INTERVAL, PollWarning};
use crate::consumer::record::{Deserializers, Record, decode};
use crate::convert::client_settings::{ClientSettings, merged, warn};
use crate::convert::duration::Timeout;
use crate::convert::offset_spec::read_timestamp;
use crate::convert::serializer::Serializer;
use crate::convert::target;
use crate::convert::tuples::{self, by_partition, read_offsets, read_partition, read_partitions};
use crate::errors::{IntoPyErr, misuse};
use crate::runtime::{OwnerProcess, env, runtime};
use crate::tables::schema_registry::LastRegistry;
use crate::tables::values::TableArguments;
use crate::wait::wait;

/// Default number of records per poll, as in Kafka's `max.poll.records`.
const RECORDS_MAX: usize = 500;
/// Maximum bytes of batches that one poll decodes.
const BYTES_MAX: usize = 64 << 20;
/// Default time that `close` waits for the last commit and for leaving the group.
const CLOSE_TIMEOUT: Timeout = Timeout(Duration::from_secs(30));

/// How long dropping an open consumer waits for leaving its group.
const DROP_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads records; see the stub for the documentation of each method.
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
    closed: AtomicBool,
    owner: OwnerProcess,
}

#[derive(Default)]
struct State {
    topics: HashMap<Arc<str>, Py<PyString>>,
    listener: Listener,
    /// What `poll_arrow` has inferred from the values so far.
    inferred: Inferred,
}

#[pymethods]
impl Consumer {
    #[new]
    #[pyo3(signature = (target, topics=None, *, group=None, config=None, **settings))]
    fn new(
        target: &Bound<'_, PyAny>,
        topics: Option<&Bound<'_, PyAny>>,
        group: Option<String>,
        config: Option<&Bound<'_, PyAny>>,
        settings: Option<&Bound<'_, PyDict>>,
    ) -> PyResult<Self> {
        let py = target.py();
        let config = Some(&merged(py, config, settings)?);
        let deserializers = Deserializers {
            key: Serializer::take(config, "key_deserializer")?,
            value: Serializer::take(config, "value_deserializer")?,
        };
        let mut given = ClientSettings::read(target, config, &ConsumerConfig::keys())?;
        given.of_file.extend(group.map(|group| ("group.id".to_owned(), group)));
        // A misspelled name must not create a topic.
        let mut defaults = vec![("allow.auto.create.topics", "false")];
        if !given.pairs().any(|(name, _)| matches!(name, "group.id" | "group_id")) {
            defaults.extend([("auto.offset.reset", "earliest"), ("enable.auto.commit", "false")]);
        }
        let settings = given.parse(py, &defaults)?;
        let inner = headwater_client::Consumer::new(env()?, target::bootstrap(target)?, settings)
            .map_err(|error| error.into_py_err(py))?;
        warn(py, inner.client().warnings())?;
        let consumer = Self {
            ahead: ReadAhead::new(inner.clone()),
            inner,
            deserializers,
            state: Mutex::default(),
            registry: LastRegistry::default(),
            decoding_warnings: Default::default(),
            warning: PollWarning::default(),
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
        let listener = Listener::new(on_assign, on_revoke, on_lost);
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
        // A rejected call must not change the callbacks. They are only called inside poll.
        self.state().listener = listener;
        Ok(())
    }

    fn unsubscribe(&self, py: Python<'_>) -> PyResult<()> {
        self.check_open(py)?;
        self.rewind_unread(py)?;
        wait(py, self.inner.unsubscribe())
    }

    fn assign(&self, py: Python<'_>, partitions: &Bound<'_, PyAny>) -> PyResult<()> {
        self.check_open(py)?;
        self.rewind_unread(py)?;
        self.inner.assign(&read_partitions(partitions)?).map_err(|error| error.into_py_err(py))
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

    #[pyo3(signature = (*, max_records=500, timeout=None))]
    fn poll<'py>(
        &self,
        py: Python<'py>,
        max_records: usize,
        timeout: Option<Timeout>,
    ) -> PyResult<Bound<'py, PyAny>> {
        self.check_open(py)?;
        if max_records == 0 {
            return Err(misuse(py, "max_records expects a number ≥ 1"));
        }
        let mut records = self.ahead.take(max_records, |record| record.clone_ref(py));
        if records.is_empty() {
            records = self.poll_records(py, max_records, timeout.map(Into::into), None)?;
        }
        tuples::records(py, records)
    }

    #[pyo3(signature = (
        *, max_records=None, timeout=None, columns=None,
        value_format=None, value_schema=None, bad_rows=None,
        key_format=None, key_schema=None, envelope=None, schema_registry=None
    ))]
    #[expect(clippy::too_many_arguments, reason = "the options of a poll")]
    fn poll_arrow(
        &self,
        py: Python<'_>,
        max_records: Option<usize>,
        timeout: Option<Timeout>,
        columns: Option<Vec<String>>,
        value_format: Option<&str>,
        value_schema: Option<&Bound<'_, PyAny>>,
        bad_rows: Option<&str>,
        key_format: Option<&str>,
        key_schema: Option<&Bound<'_, PyAny>>,
        envelope: Option<&str>,
        schema_registry: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<ArrowBatch> {
        self.check_open(py)?;
        let (key, value) = ((key_format, key_schema), (value_format, value_schema));
        let table = TableArguments { columns, value, key, envelope, schema_registry, bad_rows, sample: None };
        let mut table = table.read(py, |given| self.registry.get(given, self.inner.client()).map(Some))?;
        table.decoding.warnings = self.decoding_warnings.clone();
        table.decoding.limit = self.limit();
        poll_arrow(self, py, max_records, timeout, &table)
    }

    fn __iter__(slf: Bound<'_, Self>) -> Bound<'_, Self> {
        slf
    }

    fn __next__(&self, py: Python<'_>) -> PyResult<Option<Py<Record>>> {
        self.check_open(py)?;
        loop {
            let next = self.ahead.take_one(|record| record.clone_ref(py));
            if next.is_some() {
                return Ok(next);
            }
            self.ahead.fill(|| self.poll_records(py, RECORDS_MAX, None, None))?;
        }
    }

    #[pyo3(name = "_read_ahead")]
    fn read_ahead(
        &self,
        max_records: usize,
        timeout: Option<Timeout>,
        convert: &Bound<'_, PyAny>,
    ) -> PyResult<bool> {
        let py = convert.py();
        self.check_open(py)?;
        let mut has_records = true;
        self.ahead.fill(|| {
            let polled = self.poll_records(py, max_records, timeout.map(Into::into), Some(convert));
            polled.inspect(|records| has_records = !records.is_empty())
        })?;
        Ok(has_records)
    }

    #[pyo3(name = "_take_ahead")]
    fn take_ahead<'py>(&self, py: Python<'py>) -> Option<Bound<'py, PyAny>> {
        self.ahead.take_one(|record| record.clone_ref(py))?.get().value(py)
    }

    #[pyo3(signature = (partition, *, timeout=None))]
    fn position(
        &self,
        py: Python<'_>,
        partition: &Bound<'_, PyAny>,
        timeout: Option<Timeout>,
    ) -> PyResult<i64> {
        self.find_partitions(py, timeout)?;
        let partition = read_partition(partition)?;
        match self.ahead.unread_position(&partition) {
            Some(offset) => Ok(offset),
            None => wait(py, self.within(timeout).position(&partition)),
        }
    }

    fn positions<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        self.check_open(py)?;
        by_partition(py, self.ahead.positions(), |position| tuples::offset_and_metadata(py, &position))
    }

    fn seek(&self, py: Python<'_>, partition: &Bound<'_, PyAny>, offset: i64) -> PyResult<()> {
        self.find_partitions(py, None)?;
        self.ahead.seek(&read_partition(partition)?, offset).map_err(|error| error.into_py_err(py))
    }

    #[pyo3(signature = (partitions=None))]
    fn seek_to_beginning(&self, py: Python<'_>, partitions: Option<&Bound<'_, PyAny>>) -> PyResult<()> {
        self.seek_to(py, partitions, headwater_client::Consumer::seek_to_beginning)
    }

    #[pyo3(signature = (partitions=None))]
    fn seek_to_end(&self, py: Python<'_>, partitions: Option<&Bound<'_, PyAny>>) -> PyResult<()> {
        self.seek_to(py, partitions, headwater_client::Consumer::seek_to_end)
    }

    fn pause(&self, py: Python<'_>, partitions: &Bound<'_, PyAny>) -> PyResult<()> {
        self.find_partitions(py, None)?;
        self.rewind_unread(py)?;
        self.inner.pause(&read_partitions(partitions)?).map_err(|error| error.into_py_err(py))
    }

    fn resume(&self, py: Python<'_>, partitions: &Bound<'_, PyAny>) -> PyResult<()> {
        self.find_partitions(py, None)?;
        self.inner.resume(&read_partitions(partitions)?).map_err(|error| error.into_py_err(py))
    }

    fn paused<'py>(&self, py: Python<'py>) -> PyResult<Vec<Bound<'py, PyAny>>> {
        self.inner.paused().iter().map(|partition| tuples::topic_partition(py, partition)).collect()
    }

    #[pyo3(signature = (offsets=None, *, timeout=None))]
    fn commit<'py>(
        &self,
        py: Python<'py>,
        offsets: Option<&Bound<'_, PyDict>>,
        timeout: Option<Timeout>,
    ) -> PyResult<Bound<'py, PyDict>> {
        self.check_open(py)?;
        self.require_group(py, "commit()")?;
        let committed = match offsets {
            Some(offsets) => read_offsets(offsets)?,
            None => self.ahead.positions(),
        };
        wait(py, self.within(timeout).commit_offsets(&committed))?;
        self.ahead.mark_committed(&committed);
        by_partition(py, committed, |offset| tuples::offset_and_metadata(py, &offset))
    }

    #[pyo3(signature = (partitions, *, timeout=None))]
    fn committed<'py>(
        &self,
        py: Python<'py>,
        partitions: &Bound<'_, PyAny>,
        timeout: Option<Timeout>,
    ) -> PyResult<Bound<'py, PyDict>> {
        self.check_open(py)?;
        self.require_group(py, "committed()")?;
        let partitions = read_partitions(partitions)?;
        let committed = wait(py, self.within(timeout).committed(&partitions))?;
        by_partition(py, committed, |offset| match offset {
            Some(offset) => tuples::offset_and_metadata(py, &offset),
            None => Ok(py.None().into_bound(py)),
        })
    }

    #[pyo3(signature = (times, *, timeout=None))]
    fn offsets_for_times<'py>(
        &self,
        py: Python<'py>,
        times: HashMap<(String, i32), Bound<'_, PyAny>>,
        timeout: Option<Timeout>,
    ) -> PyResult<Bound<'py, PyDict>> {
        self.check_open(py)?;
        let times = times
            .into_iter()
            .map(|((topic, partition), time)| {
                Ok((TopicPartition { topic: topic.into(), partition }, read_timestamp("times", &time)?))
            })
            .collect::<PyResult<_>>()?;
        let found = wait(py, self.within(timeout).offsets_for_times(&times))?;
        by_partition(py, found, |offset| match offset {
            Some(offset) => tuples::offset_and_timestamp(py, &offset),
            None => Ok(py.None().into_bound(py)),
        })
    }

    #[pyo3(signature = (partitions, *, timeout=None))]
    fn beginning_offsets<'py>(
        &self,
        py: Python<'py>,
        partitions: &Bound<'_, PyAny>,
        timeout: Option<Timeout>,
    ) -> PyResult<Bound<'py, PyDict>> {
        self.check_open(py)?;
        let partitions = read_partitions(partitions)?;
        let offsets = wait(py, self.within(timeout).beginning_offsets(&partitions))?;
        by_partition(py, offsets, |offset| Ok(offset.into_pyobject(py)?.into_any()))
    }

    #[pyo3(signature = (partitions, *, timeout=None))]
    fn end_offsets<'py>(
        &self,
        py: Python<'py>,
        partitions: &Bound<'_, PyAny>,
        timeout: Option<Timeout>,
    ) -> PyResult<Bound<'py, PyDict>> {
        self.check_open(py)?;
        let partitions = read_partitions(partitions)?;
        let offsets = wait(py, self.within(timeout).end_offsets(&partitions))?;
        by_partition(py, offsets, |offset| Ok(offset.into_pyobject(py)?.into_any()))
    }

    fn lag(&self, partition: &Bound<'_, PyAny>) -> PyResult<Option<i64>> {
        Ok(self.ahead.lag(&read_partition(partition)?))
    }

    fn high_watermark(&self, partition: &Bound<'_, PyAny>) -> PyResult<Option<i64>> {
        Ok(self.inner.high_watermark(&read_partition(partition)?))
    }

    fn partitions_for(&self, py: Python<'_>, topic: &str) -> PyResult<Option<Vec<i32>>> {
        self.check_open(py)?;
        let partitions = wait(py, self.inner.partitions_for(topic))?;
        Ok(partitions.map(|partitions| partitions.iter().map(|partition| partition.partition).collect()))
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

    #[pyo3(signature = (timeout=Some(CLOSE_TIMEOUT)), text_signature = "($self, timeout=30.0)")]
    fn close(&self, py: Python<'_>, timeout: Option<Timeout>) -> PyResult<()> {
        self.owner.check("Consumer")?;
        if self.closed.swap(true, Ordering::SeqCst) {
            return Ok(());
        }
        self.rewind_unread(py)?;
        let timeout = timeout.unwrap_or(CLOSE_TIMEOUT).0;
        wait(py, self.inner.close(timeout))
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
        if kind.is_none() {
            return self.close(py, Some(CLOSE_TIMEOUT));
        }
        // An error here must not hide the original exception.
        if !self.closed.load(Ordering::Relaxed) {
            self.ahead.rewind_last_returned().ok();
            self.close(py, Some(CLOSE_TIMEOUT)).ok();
        }
        Ok(())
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
            let message = "the consumer auto-commits independently of the transaction; create it with enable_auto_commit=False";
            return Err(misuse(py, message));
        }
        self.inner.group_metadata().map_err(|error| error.into_py_err(py))
    }

    /// Returns the consumer, with `timeout` as the limit of its calls if given.
    fn within(&self, timeout: Option<Timeout>) -> headwater_client::Consumer {
        timeout.map_or_else(|| self.inner.clone(), |Timeout(limit)| self.inner.within(limit))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns what earlier polls have inferred about the values.
    pub(crate) fn inferred(&self) -> Inferred {
        self.state().inferred.clone()
    }

    /// Stores it for later polls.
    pub(crate) fn keep_inferred(&self, inferred: Inferred) {
        self.state().inferred = inferred;
    }

    fn subscribe_or_assign(&self, topics: &[String], grouped: bool) -> Result<(), ClientError> {
        let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
        if grouped { self.inner.subscribe(&topics) } else { self.inner.assign_topics(&topics) }
    }

    /// Polls after all records that were read ahead have been returned.
    fn poll_records(
        &self,
        py: Python<'_>,
        records: usize,
        timeout: Option<Duration>,
        convert: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<Vec<Py<Record>>> {
        let raise = |error: Py<PyBaseException>| PyErr::from_value(error.into_bound(py).into_any());
        self.ahead.begin_poll().map_err(raise)?;
        let DecodeLimit(mut bytes_left) = self.limit();
        let fetched =
            self.poll_fetched(py, PollLimits { records, bytes: BYTES_MAX.min(bytes_left / 4) }, timeout)?;
        let decoded = self.ahead.decode(&fetched, records.min(1024), |piece, into| {
            let topic = self.topic_name(py, &piece.topic);
            match decode(py, piece, &topic, &self.deserializers, convert, into, &mut bytes_left) {
                Ok(true) => Ok(()),
                Ok(false) => Err(DecodeStop::Full),
                Err(error) if error.is_instance_of::<PyException>(py) => {
                    Err(DecodeStop::BadRecord(error.into_value(py)))
                }
                Err(error) => Err(DecodeStop::Interrupted(error.into_value(py))),
            }
        });
        decoded.map_err(|error| error.into_py_err(py))?.map_err(raise)
    }

    pub(crate) fn rewind_unread(&self, py: Python<'_>) -> PyResult<()> {
        self.ahead.rewind_unread().map_err(|error| error.into_py_err(py))
    }

    /// Waits until the partitions of a consumer without a group are known, which otherwise happens in the background.
    fn find_partitions(&self, py: Python<'_>, timeout: Option<Timeout>) -> PyResult<()> {
        self.check_open(py)?;
        wait(py, self.within(timeout).partitions_found())
    }

    /// Seeks in these partitions, by default in all assigned ones.
    fn seek_to(
        &self,
        py: Python<'_>,
        partitions: Option<&Bound<'_, PyAny>>,
        seek: impl FnOnce(&headwater_client::Consumer, &[TopicPartition]) -> Result<(), ClientError>,
    ) -> PyResult<()> {
        self.find_partitions(py, None)?;
        let chosen = match partitions {
            Some(partitions) => read_partitions(partitions)?,
            None => self.inner.assignment(),
        };
        self.ahead.seek_with(&chosen, seek).map_err(|error| error.into_py_err(py))?;
        if !chosen.is_empty() {
            return Ok(());
        }
        // All records of a topic that does not exist yet will be new.
        let waits_for_topics = !self.has_group() && !self.inner.subscription().is_empty();
        if partitions.is_some() || waits_for_topics {
            return Ok(());
        }
        let message = "no partitions are assigned to this consumer: poll until its group assigns some, or call assign()";
        Err(misuse(py, message))
    }

    /// Waits for records of any partition. Calls the rebalance listener on the way; polling again afterwards also
    /// acknowledges the new assignment.
    pub(crate) fn poll_fetched(
        &self,
        py: Python<'_>,
        limits: PollLimits,
        timeout: Option<Duration>,
    ) -> PyResult<Vec<FetchedPartition>> {
        const FOREVER: Duration = Duration::from_secs(365 * 24 * 3600);
        if self.inner.reads_nothing() {
            let message = "the consumer has nothing to read: pass topics to Consumer(), or call subscribe() or assign()";
            return Err(misuse(py, message));
        }
        #[expect(clippy::disallowed_methods, reason = "a deadline on the caller's own thread")]
        let began = Instant::now();
        let deadline = began + timeout.unwrap_or(FOREVER);
        self.ahead.set_polled(&[]);
        let mut polled = self.inner.try_poll(limits).map_err(|error| error.into_py_err(py))?;
        loop {
            let Polled { partitions, events } = polled;
            for event in &events {
                let listener = self.state().listener.clone();
                listener.notify(py, event)?;
            }
            if !partitions.is_empty() {
                self.warning.end();
                self.ahead.set_polled(&partitions);
                return Ok(partitions);
            }
            #[expect(clippy::disallowed_methods, reason = "a deadline on the caller's own thread")]
            let now = Instant::now();
            self.warning.begin(began);
            self.warning.warn(py, &self.inner, now)?;
            let left = deadline.saturating_duration_since(now);
            if left.is_zero() {
                return Ok(partitions);
            }
            polled = wait(py, self.inner.poll(limits, left.min(CHECK_INTERVAL)))?;
        }
    }

    fn topic_name(&self, py: Python<'_>, topic: &Arc<str>) -> Py<PyString> {
        let mut state = self.state();
        let name = state.topics.entry(Arc::clone(topic)).or_insert_with(|| PyString::new(py, topic).unbind());
        name.clone_ref(py)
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
        if *self.closed.get_mut() || self.inner.config().group_id.is_none() {
            return;
        }
        // Leave the group; otherwise its next member waits until the session expires. Clear the assignment first,
        // so that `close` does not commit unprocessed records. Waiting with the GIL held cannot deadlock, because
        // runtime threads never need it.
        if let (Ok(()), Ok(runtime)) = (self.inner.assign(&[]), runtime())
            && let Err(error) = runtime.block_on(self.inner.close(DROP_TIMEOUT))
        {
            tracing::debug!(%error, "consumer dropped without leaving its group");
        }
    }
}

/// Reads one topic or a list of topics.
fn names_of(topics: &Bound<'_, PyAny>) -> PyResult<Vec<String>> {
    if let Ok(one) = topics.cast::<PyString>() {
        return Ok(vec![one.to_str()?.to_owned()]);
    }
    let names = topics.extract::<Vec<String>>();
    names.map_err(|_| misuse(topics.py(), "topics expects a str or a list of str"))
}
