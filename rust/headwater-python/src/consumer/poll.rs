//! Waits for records, and calls the rebalance listener on the way.
//!
//! An asyncio task can be cancelled at every `await`. So records are only taken after the last one, and what is
//! unfinished stays in the consumer for the next poll: rebalance events, a running callback, or a [`Decoding`]. Tasks
//! poll one at a time, because the start of a poll confirms the events and the records of the poll before it.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::{Duration, Instant};

use headwater_arrow::DecodeLimit;
use headwater_client::{ClientError, DecodeStop, EndOffsets, FetchedPartition, PollLimits, Polled};
use pyo3::exceptions::{PyBaseException, PyException};
use pyo3::prelude::*;
use tokio::sync::MutexGuard;

use super::poll_arrow::Decoding;
use super::poll_warning::CHECK_INTERVAL;
use super::record::{Record, decode};
use super::{Consumer, RECORDS_MAX};
use crate::call::now;
use crate::convert::duration::Timeout;
use crate::errors::{IntoPyErr, misuse};
use crate::outage::is_users_thread;
use crate::warnings::warn_as_own;

/// Maximum bytes of batches that one poll decodes.
const BYTES_MAX: usize = 64 << 20;

/// The right to poll. Blocking calls take no lock, because a callback or a signal handler may poll again.
pub(super) struct Turn<'a>(pub(super) Option<MutexGuard<'a, Option<Decoding>>>);

pub(super) fn deadline(timeout: Option<Timeout>) -> Instant {
    const FOREVER: Duration = Duration::from_secs(365 * 24 * 3600);
    now() + timeout.map_or(FOREVER, |Timeout(limit)| limit.min(FOREVER))
}

impl Consumer {
    /// Waits for the polls of other tasks. Returns `None` at the deadline.
    pub(super) async fn turn(&self, py: Python<'_>, deadline: Instant) -> PyResult<Option<Turn<'_>>> {
        if !self.style.is_asyncio() {
            return Ok(Some(Turn(None)));
        }
        self.style.yield_if_due().await;
        let locked =
            async { Ok::<_, PyErr>(tokio::time::timeout_at(deadline.into(), self.polling.lock()).await) };
        let locked = self.style.wait_for_records(py, locked).await?;
        self.check_open(py)?;
        Ok(locked.ok().map(|guard| Turn(Some(guard))))
    }

    /// Returns the next record of a loop, and reads more ahead if needed. Returns `None` at the deadline.
    pub(super) async fn next_record(
        &self,
        py: Python<'_>,
        deadline: Instant,
        ends: Option<&EndOffsets>,
    ) -> PyResult<Option<Py<Record>>> {
        let Some(turn) = self.turn(py, deadline).await? else { return Ok(None) };
        let take = || self.ahead.take_one(|record| record.clone_ref(py));
        if let Some(record) = take() {
            return Ok(Some(record));
        }
        self.ahead.extend(self.poll_records(py, turn, RECORDS_MAX, deadline, ends).await?);
        Ok(take())
    }

    /// Polls after all records that were read ahead have been returned.
    pub(super) async fn poll_records(
        &self,
        py: Python<'_>,
        mut turn: Turn<'_>,
        records: usize,
        deadline: Instant,
        ends: Option<&EndOffsets>,
    ) -> PyResult<Vec<Py<Record>>> {
        if turn.0.as_mut().and_then(|decoding| decoding.take()).is_some() {
            self.rewind_unread(py)?;
        }
        let raise = |error: Py<PyBaseException>| PyErr::from_value(error.into_bound(py).into_any());
        self.ahead.begin_poll().map_err(raise)?;
        let DecodeLimit(mut bytes_left) = self.limit();
        let limits = PollLimits { records, bytes: BYTES_MAX.min(bytes_left / 4) };
        let fetched = self.poll_fetched(py, limits, deadline, ends).await?;
        let decoded = self.ahead.decode(&fetched, records.min(1024), |piece, into| {
            let topic = self.topic_name(py, &piece.topic);
            match decode(py, piece, &topic, &self.deserializers, into, &mut bytes_left) {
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

    /// Waits for records of any partition. Polling again after the listener acknowledges the new assignment.
    ///
    /// With `ends`, it only returns records before them, and also stops waiting at them or after a rebalance event.
    pub(super) async fn poll_fetched(
        &self,
        py: Python<'_>,
        limits: PollLimits,
        deadline: Instant,
        ends: Option<&EndOffsets>,
    ) -> PyResult<Vec<FetchedPartition>> {
        if self.inner.reads_nothing() {
            let message = "the consumer has nothing to read: pass topics to Consumer(), or call subscribe() or assign()";
            return Err(misuse(py, message));
        }
        let began = now();
        let _polling = self.member.as_ref().map(|member| member.polling());
        self.ahead.set_polled(&[]);
        self.notify_listener(py).await?;
        let mut polled = match ends {
            None => self.inner.try_poll(limits).map_err(|error| error.into_py_err(py))?,
            Some(_) => Polled::default(),
        };
        let mut is_last = false;
        loop {
            let Polled { partitions, events, loss } = polled;
            if !partitions.is_empty() {
                self.warning.end();
                self.ahead.set_polled(&partitions);
                return Ok(partitions);
            }
            if let Some(loss) = loss
                && is_users_thread(py)?
            {
                warn_as_own(py, "DataLossWarning", &loss)?;
            }
            self.state().events.extend(events);
            self.notify_listener(py).await?;
            self.warning.begin(began);
            self.warning
                .warn(py, &self.style, self.inner.client(), self.inner.missing_topics(), now())
                .await?;
            if let Some(member) = &self.member
                && self.warning.has_waited(now())
            {
                member.report_forgotten(py, &self.style).await?;
            }
            self.warning.explain_start(py, &self.style, &self.inner, now()).await?;
            let left = deadline.saturating_duration_since(now());
            if is_last || (left.is_zero() && ends.is_none()) {
                return Ok(partitions);
            }
            is_last = ends.is_some();
            let timeout = left.min(CHECK_INTERVAL);
            let mut poll = pin!(async {
                match ends {
                    None => self.inner.poll(limits, timeout).await,
                    Some(ends) => self.inner.poll_before(ends, limits, timeout).await,
                }
            });
            // Return no records once `close` has begun, because its last commit would include them.
            let while_open = poll_fn(|context| {
                if self.closing.load(Ordering::Relaxed) {
                    return Poll::Ready(Err(ClientError::Closed));
                }
                poll.as_mut().poll(context)
            });
            polled = self.style.wait_for_records(py, while_open).await?;
        }
    }

    /// Calls the listener for each queued event, after the previous callback has ended. Fails once `close` has begun.
    async fn notify_listener(&self, py: Python<'_>) -> PyResult<()> {
        loop {
            self.owner.check_open(py, "Consumer", &self.closing)?;
            let listener = self.state().listener.clone();
            if let Some(is_running) = &listener.is_running
                && is_running.bind(py).call0()?.is_truthy()?
            {
                self.callback_ended.notified().await;
                continue;
            }
            let Some(event) = self.state().next_event() else { return Ok(()) };
            listener.notify(py, &event)?;
        }
    }
}
