//! The task of one coordinator partition. Only this task accesses the shard and appends to the log.
//!
//! ```text
//!   handlers ──▶ queue ──▶ handle ──▶ replay ──▶ open batch ──▶ append ──▶ in flight ──(HW)──▶ replies leave,
//!                             ▲                                                                shard resumes
//!                  timers ────┘
//! ```
//!
//! Why a task and not a lock: requests that arrive during an append are batched, timers and the high watermark need a
//! task anyway, and requests never see each other's partial changes. An idle task sleeps until the shard's next
//! deadline.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use headwater_coordinator::{
    Decision, OpenTransaction, Record, RecordPosition, Rejection, ReplyToken, Shard,
};
use headwater_env::Env;
use headwater_env::time::sleep_until_some;
use headwater_log::{Confirmation, Origin};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::batch::{OnCommit, OpenBatch, Write, record_bytes};
use super::clock::Clock;
use super::log::{CoordinatorLog, LogGone};
use super::marker::Marker;
use super::rewrite::{PIECE_BYTES, Rewrite};
use crate::metrics::{CoordinatorMetrics, GaugeShare};

/// Requests handled before the open batch is appended.
const MESSAGES_PER_TURN: usize = 256;
/// Writes that may wait for the high watermark; beyond that, requests stay in their queue.
const WRITES_IN_FLIGHT_MAX: usize = 4_096;
/// Requests that may wait inside the shard (joins, syncs); more are rejected.
const REQUESTS_WAITING_MAX: usize = 65_536;

/// The channel for the reply to a request.
pub(super) type ReplyTo<S> = oneshot::Sender<Result<<S as Shard>::Reply, Rejection>>;

/// A message to the task.
pub(super) enum Message<S: Shard> {
    /// A request for the shard.
    Request(S::Request, ReplyTo<S>),
    /// A marker that ends a transaction in this log.
    Marker(Marker, oneshot::Sender<Result<(), Rejection>>),
}

/// The task's connections to the rest of the broker.
pub(super) struct Links<S: Shard> {
    /// Incoming messages.
    pub(super) messages: mpsc::Receiver<Message<S>>,
    /// Carries out the shard's [effects](Shard::Effect).
    pub(super) carry_out: Box<dyn Fn(S::Effect) + Send + Sync>,
    /// Cancelled when leadership is lost or the broker stops.
    pub(super) stop: CancellationToken,
}

/// Everything that can wake the task.
enum Event<S: Shard> {
    /// The broker stops, or leadership was lost.
    Stop,
    /// The high watermark has reached the end of the oldest write.
    Committed,
    /// The log will not commit any more.
    LogGone,
    /// A deadline of the shard, or the timeout of a write.
    Time,
    /// A request or a marker.
    Message(Message<S>),
}

/// The state of the task.
pub(super) struct Actor<E: Env, S: Shard, L> {
    env: E,
    shard: S,
    log: L,
    /// How long a write may wait for the high watermark.
    commit_timeout: Duration,
    clock: Clock<E>,
    now_ms: i64,
    links: Links<S>,
    waiting: BTreeMap<ReplyToken, ReplyTo<S>>,
    next_token: u64,
    batch: OpenBatch<S>,
    /// Appended writes, oldest first, with ascending `end`.
    in_flight: VecDeque<Write<S>>,
    /// Decisions caused by other decisions. They are applied before the next event.
    follow_up: VecDeque<Decision<S>>,
    rewrite: Rewrite,
    live: GaugeShare,
    pending_appends: GaugeShare,
    /// Set after a bug or a foreign write: the shard no longer matches its log, so the task must stop.
    is_broken: bool,
}

impl<E: Env, S: Shard, L: CoordinatorLog> Actor<E, S, L> {
    pub(super) fn new(
        env: E,
        shard: S,
        log: L,
        commit_timeout: Duration,
        metrics: &CoordinatorMetrics,
        links: Links<S>,
    ) -> Self {
        let mut clock = Clock::new(env.clone());
        let now_ms = clock.read().now_ms;
        Actor {
            env,
            shard,
            log,
            commit_timeout,
            clock,
            now_ms,
            links,
            waiting: BTreeMap::new(),
            next_token: 0,
            batch: OpenBatch::new(),
            in_flight: VecDeque::new(),
            follow_up: VecDeque::new(),
            rewrite: Rewrite::NotBefore(0),
            live: GaugeShare::of(&metrics.live),
            pending_appends: GaugeShare::of(&metrics.pending_appends),
            is_broken: false,
        }
    }

    /// Runs until leadership is lost or the broker stops. Pending requests then fail with
    /// [`Rejection::NotCoordinator`].
    pub(super) async fn run(mut self) {
        let first = self.shard.loaded(self.now_ms);
        self.follow_up.push_back(first);
        // The log may end with records that are not committed yet. Reads see them once they are.
        self.in_flight.push_back(Write::up_to(self.log.end()));
        loop {
            self.read_clock();
            self.run_timers();
            self.write_out();
            self.start_rewrite_if_due();
            self.live.set(self.shard.live());
            self.pending_appends.set(self.in_flight.len());
            if self.is_broken {
                break;
            }
            match self.next_event().await {
                Event::Stop | Event::LogGone => break,
                Event::Committed => self.complete_writes().await,
                Event::Time => self.time_out_late_writes(),
                Event::Message(first) => self.take_messages(first),
            }
        }
        // Dropping the reply channels fails all pending requests.
        let inside = self.shard.unload();
        tracing::debug!(waiting = self.waiting.len(), inside = inside.len(), "coordinator unloaded");
    }

    async fn next_event(&mut self) -> Event<S> {
        let oldest = self.in_flight.front().map(|write| write.end);
        let wake_at = self.wake_at();
        let has_room = self.in_flight.len() < WRITES_IN_FLIGHT_MAX;
        let log = &self.log;
        let committed = async {
            match oldest {
                Some(end) => log.committed(end).await,
                None => std::future::pending().await,
            }
        };
        let time = sleep_until_some(wake_at);
        tokio::select! { biased;
            () = self.links.stop.cancelled() => Event::Stop,
            outcome = committed => match outcome {
                Ok(()) => Event::Committed,
                Err(LogGone) => Event::LogGone,
            },
            () = time => Event::Time,
            message = self.links.messages.recv(), if has_room => message.map_or(Event::Stop, Event::Message),
        }
    }

    /// Returns the next deadline of the shard or the first timeout of a write, whichever is earlier.
    fn wake_at(&self) -> Option<Instant> {
        let timer = self.shard.next_deadline().map(|deadline_ms| {
            let delay_ms = u64::try_from(deadline_ms.saturating_sub(self.now_ms)).unwrap_or(0);
            // Wake at least once a day: the delay may be too large to add to an `Instant`.
            self.env.now() + Duration::from_millis(delay_ms.min(86_400_000))
        });
        let late = self.in_flight.iter().find_map(|write| write.deadline);
        timer.into_iter().chain(late).min()
    }

    fn read_clock(&mut self) {
        let reading = self.clock.read();
        self.now_ms = reading.now_ms;
        if reading.jump_ms != 0 {
            tracing::info!(jump_ms = reading.jump_ms, "wall clock jumped, shifting deadlines");
            self.shard.clock_moved(reading.jump_ms);
        }
    }

    fn run_timers(&mut self) {
        while self.shard.next_deadline().is_some_and(|deadline_ms| deadline_ms <= self.now_ms) {
            let decision = self.shard.on_time(self.now_ms);
            self.apply(decision);
        }
    }

    fn take_messages(&mut self, first: Message<S>) {
        self.read_clock();
        let mut next = Some(first);
        for _ in 0..MESSAGES_PER_TURN {
            match next {
                Some(Message::Request(request, reply)) => self.handle(request, reply),
                Some(Message::Marker(marker, reply)) => self.append_marker(marker, reply),
                None => break,
            }
            next = self.links.messages.try_recv().ok();
        }
    }

    fn handle(&mut self, request: S::Request, reply: ReplyTo<S>) {
        if self.waiting.len() >= REQUESTS_WAITING_MAX {
            // The client may have disconnected.
            let _ = reply.send(Err(Rejection::NotAvailable));
            return;
        }
        let token = ReplyToken(self.next_token);
        self.next_token += 1;
        self.waiting.insert(token, reply);
        let decision = self.shard.handle(self.now_ms, token, request);
        self.apply(decision);
    }

    /// Writes a transaction marker to this log.
    fn append_marker(&mut self, marker: Marker, reply: oneshot::Sender<Result<(), Rejection>>) {
        // Earlier decisions come first in the log. If the append fails, their requests have already been answered.
        let _ = self.append_batch();
        let appended = marker.to_batch(self.now_ms).map_err(|error| self.broken(&error));
        match appended.and_then(|batch| self.log.append(batch, marker.origin(), self.now_ms)) {
            Ok(offset) => {
                self.shard.replay_end_transaction(offset, marker.producer.id, marker.end);
                let on_commit = OnCommit::ConfirmMarker(reply);
                self.in_flight.push_back(Write { on_commit, ..Write::up_to(offset + 1) });
            }
            // The receiver is gone if the broker is stopping.
            Err(rejection) => drop(reply.send(Err(rejection))),
        }
    }

    fn answer(&mut self, token: ReplyToken, outcome: Result<S::Reply, Rejection>) {
        if let Some(reply) = self.waiting.remove(&token) {
            // The client may have disconnected.
            let _ = reply.send(outcome);
        }
    }

    /// Sends the immediate replies of a decision and adds its records to the open batch.
    fn apply(&mut self, decision: Decision<S>) {
        let waits = decision.waits();
        for (token, reply) in decision.replies {
            self.answer(token, Ok(reply));
        }
        if !waits {
            return;
        }
        let staged = self.stage(&decision.records, decision.transaction);
        let write = Write {
            deadline: Some(self.env.now() + self.commit_timeout),
            parked: decision.parked,
            effects: decision.effects,
            on_commit: decision.then.map_or(OnCommit::Nothing, OnCommit::Resume),
            ..Write::up_to(self.batch.next_offset(self.log.end()))
        };
        match staged {
            Ok(()) => self.batch.writes.push_back(write),
            Err(rejection) => self.fail_write(write, rejection),
        }
        if decision.transaction.is_some() {
            // Append at once: the log may reject a fenced producer, and later decisions must not build on its
            // records.
            let _ = self.append_batch();
        }
    }

    /// Assigns offsets to the records, replays them into the shard and adds them to the open batch. When a batch is
    /// full, it is appended and a new one started.
    fn stage(&mut self, records: &[Record], transaction: Option<OpenTransaction>) -> Result<(), Rejection> {
        let bytes_max = self.log.batch_bytes_max();
        let alone_max = bytes_max.saturating_sub(headwater_record::BATCH_OVERHEAD);
        if records.iter().any(|record| record_bytes(record) > alone_max) {
            return Err(Rejection::TooLarge);
        }
        for record in records {
            if !self.batch.accepts(record, transaction, bytes_max) {
                self.append_batch()?;
            }
            let log_end = self.log.end();
            let position = RecordPosition {
                offset: self.batch.next_offset(log_end),
                transactional_producer_id: transaction.map(|transaction| transaction.producer.id),
            };
            if let Err(error) = self.shard.replay(position, &record.key, record.value.as_deref()) {
                return Err(self.broken(&error));
            }
            if let Err(error) = self.batch.push(record, transaction, self.now_ms, log_end) {
                return Err(self.broken(&error));
            }
        }
        Ok(())
    }

    fn broken(&mut self, error: &dyn std::error::Error) -> Rejection {
        tracing::error!(%error, "stopping coordinator: cannot write or replay its own record");
        self.is_broken = true;
        Rejection::NotCoordinator
    }

    /// Appends the open batch. If the log rejects it, its records are reverted in the shard and all writes that
    /// depend on them fail.
    fn append_batch(&mut self) -> Result<(), Rejection> {
        let base = self.batch.base();
        let outcome = if self.batch.has_records() { self.append(base) } else { Ok(()) };
        if outcome.is_err() {
            self.shard.revert(base);
        }
        for write in std::mem::take(&mut self.batch.writes) {
            match outcome {
                Err(rejection) if write.end > base => self.fail_write(write, rejection),
                _ => self.in_flight.push_back(write),
            }
        }
        outcome
    }

    fn append(&mut self, base: i64) -> Result<(), Rejection> {
        let (batch, transaction) = self.batch.finish().map_err(|error| self.broken(&error))?;
        let origin = transaction.map_or(Origin::Coordinator, |transaction| {
            Origin::CoordinatorInTransaction(Confirmation(transaction.confirmation))
        });
        let first = self.log.append(batch, origin, self.now_ms)?;
        if first != base {
            // Something else wrote to this log, so the offsets assumed by the shard are wrong from here on.
            tracing::error!(first, base, "stopping coordinator: something else wrote to its log");
            self.is_broken = true;
            return Err(Rejection::NotCoordinator);
        }
        Ok(())
    }

    /// Fails a write: answers its pending requests and notifies the shard.
    fn fail_write(&mut self, write: Write<S>, rejection: Rejection) {
        for (token, _) in write.parked {
            self.answer(token, Err(rejection));
        }
        match write.on_commit {
            OnCommit::Resume(then) => {
                let decision = self.shard.resume(self.now_ms, then, Err(rejection));
                self.follow_up.push_back(decision);
            }
            OnCommit::ConfirmMarker(reply) => drop(reply.send(Err(rejection))),
            OnCommit::ContinueRewrite(_) | OnCommit::Trim(_) => {
                tracing::warn!(%rejection, "cannot rewrite coordinator log, retrying later");
                self.rewrite = Rewrite::idle_after(self.log.end());
            }
            OnCommit::Nothing => {}
        }
    }

    /// Appends everything decided so far, including the decisions that follow from it.
    fn write_out(&mut self) {
        loop {
            while let Some(decision) = self.follow_up.pop_front() {
                self.apply(decision);
            }
            // If the append fails, the affected requests have already been answered.
            let _ = self.append_batch();
            if self.follow_up.is_empty() || self.is_broken {
                return;
            }
        }
    }

    async fn complete_writes(&mut self) {
        self.read_clock();
        let high_watermark = self.log.high_watermark();
        self.shard.committed(high_watermark);
        while self.in_flight.front().is_some_and(|write| write.end <= high_watermark) {
            let Some(write) = self.in_flight.pop_front() else { break };
            for (token, reply) in write.parked {
                self.answer(token, Ok(reply));
            }
            write.effects.into_iter().for_each(|effect| (self.links.carry_out)(effect));
            match write.on_commit {
                OnCommit::Nothing => {}
                OnCommit::ConfirmMarker(reply) => drop(reply.send(Ok(()))),
                OnCommit::Resume(then) => {
                    let decision = self.shard.resume(self.now_ms, then, Ok(()));
                    self.follow_up.push_back(decision);
                }
                OnCommit::ContinueRewrite(Some(cursor)) => self.rewrite_piece(Some(cursor)),
                OnCommit::ContinueRewrite(None) => self.prepare_trim(),
                OnCommit::Trim(start) => self.trim(start).await,
            }
        }
    }

    /// Fails writes that were not committed in time. Their records stay in the log and may still be committed.
    fn time_out_late_writes(&mut self) {
        self.read_clock();
        let now = self.env.now();
        let mut late = Vec::new();
        for write in &mut self.in_flight {
            if write.deadline.is_some_and(|deadline| deadline <= now) {
                write.deadline = None;
                let on_commit = match &write.on_commit {
                    OnCommit::Resume(_) => std::mem::replace(&mut write.on_commit, OnCommit::Nothing),
                    _ => OnCommit::Nothing,
                };
                let parked = std::mem::take(&mut write.parked);
                late.push(Write { parked, on_commit, ..Write::up_to(write.end) });
            }
        }
        for write in late {
            self.fail_write(write, Rejection::TimedOut);
        }
    }

    fn start_rewrite_if_due(&mut self) {
        let (start, end) = (self.log.start(), self.log.end());
        if self.rewrite.is_due(&self.shard, start, end) {
            tracing::debug!(start, end, live = self.shard.live_records(), "rewriting coordinator log");
            self.rewrite = Rewrite::Running;
            self.rewrite_piece(None);
            self.write_out();
        }
    }

    fn rewrite_piece(&mut self, after: Option<S::Cursor>) {
        let bytes_max = PIECE_BYTES.min(self.log.batch_bytes_max() / 2);
        let piece = self.shard.snapshot(after, bytes_max);
        let staged = self.stage(&piece.records, None);
        let end = self.batch.next_offset(self.log.end());
        let write = Write { on_commit: OnCommit::ContinueRewrite(piece.next), ..Write::up_to(end) };
        match staged {
            Ok(()) => self.batch.writes.push_back(write),
            Err(rejection) => self.fail_write(write, rejection),
        }
    }

    /// Called when all live state has been rewritten. The new log start is chosen now, but the log is trimmed only
    /// once everything replayed so far is committed; see [`rewrite`](super::rewrite).
    fn prepare_trim(&mut self) {
        let end = self.batch.next_offset(self.log.end());
        let start = self.shard.oldest_needed().unwrap_or(end);
        self.batch.writes.push_back(Write { on_commit: OnCommit::Trim(start), ..Write::up_to(end) });
    }

    async fn trim(&mut self, start: i64) {
        let log = self.log.clone();
        if let Err(error) = self.env.blocking(move || log.delete_before(start)).await {
            tracing::warn!(%error, start, "cannot trim coordinator log after rewrite");
        }
        self.rewrite = Rewrite::idle_after(self.log.end());
    }
}
