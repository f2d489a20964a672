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
//!
//! The task waits only in [`Actor::next_event`]. Each event starts a synchronous turn, which follows three rules:
//!
//! * A turn is bounded. It handles a limited number of messages and timers, so no shard can occupy the thread.
//! * A turn handles all messages that it has received. They arrive together in the event.
//! * A decision is applied as soon as it is made ([`Actor::decide`]), and never stored. So it depends only on records
//!   that were staged before it was made, and only their failure can drop its effects.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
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
use super::log::{CoordinatorLog, LogFailure, LogGone};
use super::marker::Marker;
use super::rewrite::{PIECE_BYTES, Rewrite};
use super::runtime::RuntimeSettings;
use crate::budgets::{Budget, Lease, Ledger, Share};
use crate::metrics::{CoordinatorMetrics, GaugeShare};

/// Requests handled before the open batch is appended.
const MESSAGES_PER_TURN: usize = 256;
/// Timers that fire in one turn.
const TIMERS_PER_TURN: usize = 1_024;
/// The shortest wait for a timer. Timers that are left over from a turn then take turns with messages and other tasks.
const TIMER_WAIT_MIN: Duration = Duration::from_millis(1);
/// The longest wait for a timer: a deadline may be too far away to fit into an `Instant`.
const TIMER_WAIT_MAX: Duration = Duration::from_secs(86_400);
/// Writes that may wait for the high watermark; beyond that, requests stay in their queue.
const WRITES_IN_FLIGHT_MAX: usize = 4_096;
/// Requests that may wait inside the shard (joins, syncs); more are rejected.
const REQUESTS_WAITING_MAX: usize = 65_536;

/// How long after an event the state is measured for its budget.
const RECOUNT_DELAY: Duration = Duration::from_secs(1);
/// The delay grows by [`RECOUNT_DELAY`] for every this many groups or transactional ids, because measuring visits all
/// of them.
const RECOUNT_ITEMS: usize = 4_096;

/// The user of a request.
pub(super) struct Payer {
    /// Pays for what the request adds.
    pub(super) state: Share,
    /// The request and its records, which stay in memory even if the client disconnects.
    pub(super) _memory: Lease,
}

/// The channel for the reply to a request.
pub(super) type ReplyTo<S> = oneshot::Sender<Result<<S as Shard>::Reply, Rejection>>;

/// A message to the task.
pub(super) enum Message<S: Shard> {
    /// A request for the shard.
    Request(S::Request, ReplyTo<S>, Option<Payer>),
    /// A marker that ends a transaction in this log.
    Marker(Marker, oneshot::Sender<Result<(), Rejection>>),
}

/// The task's connections to the rest of the broker.
pub(super) struct Links<S: Shard> {
    /// Incoming messages.
    pub(super) messages: mpsc::Receiver<Message<S>>,
    /// Starts an [effect](Shard::Effect) of the shard, which must end when the token is cancelled.
    pub(super) run_effect: Box<dyn Fn(S::Effect, CancellationToken) + Send + Sync>,
    /// Cancelled when leadership is lost or the broker stops.
    pub(super) stop: CancellationToken,
}

/// Everything that can wake the task.
enum Event<S: Shard> {
    /// The broker stops, leadership was lost, or the log will not commit any more.
    Stop,
    /// The high watermark has reached the end of the oldest write.
    Committed,
    /// The log was trimmed after a rewrite.
    Trimmed(Result<(), LogFailure>),
    /// A deadline of the shard, or the timeout of a write.
    Time,
    /// Requests and markers, at most [`MESSAGES_PER_TURN`].
    Messages(Vec<Message<S>>),
}

/// Why the actor has ended.
pub(super) enum Exit<S: Shard> {
    /// The broker stops, or no longer leads the partition.
    Unloaded,
    /// The shard no longer matches its log, and must be loaded again.
    Broken(Links<S>),
}

/// The state of the task.
pub(super) struct Actor<S: Shard, L> {
    env: Env,
    shard: S,
    log: L,
    settings: RuntimeSettings,
    clock: Clock,
    now_ms: i64,
    links: Links<S>,
    /// Ends the effects of this shard. The next one repeats those that are not finished.
    effects_stop: CancellationToken,
    waiting: BTreeMap<ReplyToken, (ReplyTo<S>, Option<Payer>)>,
    ledger: Ledger,
    /// `None` while the ledger is up to date.
    recount_at: Option<Instant>,
    next_token: u64,
    batch: OpenBatch<S>,
    /// Appended writes, oldest first, with ascending `end`.
    in_flight: VecDeque<Write<S>>,
    /// Continuations of writes that have failed. The shard resumes them before it decides anything else.
    failed: VecDeque<(S::Then, Rejection)>,
    rewrite: Rewrite,
    /// The last step of a rewrite, while it runs on the blocking pool.
    trimming: Option<BoxFuture<'static, Result<(), LogFailure>>>,
    live: GaugeShare,
    pending_appends: GaugeShare,
    /// Set after a bug or a foreign write: the shard no longer matches its log, so the actor must end.
    is_broken: bool,
}

impl<S: Shard, L: CoordinatorLog> Actor<S, L> {
    pub(super) fn new(
        env: Env,
        shard: S,
        log: L,
        settings: RuntimeSettings,
        metrics: &CoordinatorMetrics,
        links: Links<S>,
        state: &Budget,
    ) -> Self {
        let mut clock = Clock::new(env.clone());
        let now_ms = clock.read().now_ms;
        Actor {
            env,
            shard,
            log,
            settings,
            clock,
            now_ms,
            effects_stop: links.stop.child_token(),
            links,
            waiting: BTreeMap::new(),
            next_token: 0,
            ledger: Ledger::new(state),
            recount_at: None,
            batch: OpenBatch::new(),
            in_flight: VecDeque::new(),
            failed: VecDeque::new(),
            rewrite: Rewrite::NotBefore(0),
            trimming: None,
            live: GaugeShare::of(&metrics.live),
            pending_appends: GaugeShare::of(&metrics.pending_appends),
            is_broken: false,
        }
    }

    /// Runs until leadership is lost, the broker stops or the shard is broken. Pending requests then fail with
    /// [`Rejection::NotCoordinator`].
    pub(super) async fn run(mut self) -> Exit<S> {
        let _end_effects = self.effects_stop.clone().drop_guard();
        // The log may end with records that are not committed yet. Reads see them once they are.
        self.in_flight.push_back(Write::up_to(self.log.end()));
        self.decide(S::loaded);
        self.ledger.recount(self.shard.sizes());
        self.finish_turn();
        while !self.is_broken {
            let event = self.next_event().await;
            self.read_clock();
            match event {
                Event::Stop => break,
                Event::Committed => self.complete_writes(),
                Event::Trimmed(outcome) => self.finish_rewrite(outcome),
                Event::Time => self.time_out_late_writes(),
                Event::Messages(messages) => {
                    for message in messages {
                        self.handle(message);
                    }
                }
            }
            self.finish_turn();
        }
        // Dropping the reply channels fails all pending requests.
        let inside = self.shard.unload();
        tracing::debug!(waiting = self.waiting.len(), inside = inside.len(), "coordinator unloaded");
        if self.is_broken { Exit::Broken(self.links) } else { Exit::Unloaded }
    }

    async fn next_event(&mut self) -> Event<S> {
        let wake_at = self.wake_at();
        let has_room = self.in_flight.len() < WRITES_IN_FLIGHT_MAX;
        let committed = OptionFuture::from(self.in_flight.front().map(|write| self.log.committed(write.end)));
        let mut messages = Vec::new();
        tokio::select! { biased;
            () = self.links.stop.cancelled() => Event::Stop,
            Some(outcome) = committed => match outcome {
                Ok(()) => Event::Committed,
                Err(LogGone) => Event::Stop,
            },
            Some(outcome) = OptionFuture::from(self.trimming.as_mut()) => Event::Trimmed(outcome),
            () = sleep_until_some(wake_at) => Event::Time,
            count = self.links.messages.recv_many(&mut messages, MESSAGES_PER_TURN), if has_room => match count {
                0 => Event::Stop,
                _ => Event::Messages(messages),
            },
        }
    }

    /// Returns the next deadline of the shard or the first timeout of a write, whichever is earlier.
    fn wake_at(&self) -> Option<Instant> {
        let timer = self.shard.next_deadline().map(|deadline_ms| {
            let delay_ms = u64::try_from(deadline_ms.saturating_sub(self.now_ms)).unwrap_or(0);
            self.env.now() + Duration::from_millis(delay_ms).clamp(TIMER_WAIT_MIN, TIMER_WAIT_MAX)
        });
        let late = self.in_flight.iter().find_map(|write| write.deadline);
        timer.into_iter().chain(late).chain(self.recount_at).min()
    }

    /// Runs the timers that are due, and appends everything that was decided in this turn.
    fn finish_turn(&mut self) {
        for _ in 0..TIMERS_PER_TURN {
            if self.shard.next_deadline().is_none_or(|deadline_ms| deadline_ms > self.now_ms) {
                break;
            }
            self.resume_failed();
            let ledger = &mut self.ledger;
            let mut pay = |name: &str, bytes: usize| ledger.pay(name, None, bytes).is_ok();
            let decision = self.shard.on_time_within_budget(self.now_ms, &mut pay);
            self.apply(decision);
        }
        self.write_out();
        self.start_rewrite_if_due();
        debug_assert!(
            self.is_broken
                || (!self.batch.has_records() && self.batch.writes.is_empty() && self.failed.is_empty()),
            "a turn must append everything that it has decided"
        );
        self.live.set(self.shard.live());
        self.pending_appends.set(self.in_flight.len());
        let now = self.env.now();
        let mut needs_recount = true;
        if self.recount_at.is_some_and(|at| at <= now) {
            self.recount_at = None;
            needs_recount = self.ledger.recount(self.shard.sizes());
        }
        if needs_recount {
            let delays = 1 + self.shard.live() / RECOUNT_ITEMS;
            self.recount_at.get_or_insert(now + RECOUNT_DELAY * delays as u32);
        }
    }

    /// Lets the shard make a decision at the current time, and applies it.
    fn decide(&mut self, decide: impl FnOnce(&mut S, i64) -> Decision<S>) {
        self.resume_failed();
        let decision = decide(&mut self.shard, self.now_ms);
        self.apply(decision);
    }

    fn resume_failed(&mut self) {
        while let Some((then, rejection)) = self.failed.pop_front() {
            let decision = self.shard.resume(self.now_ms, then, Err(rejection));
            self.apply(decision);
        }
    }

    fn read_clock(&mut self) {
        let reading = self.clock.read();
        self.now_ms = reading.now_ms;
        self.shard.set_clock_error(reading.error_ms);
        if reading.jump_ms != 0 {
            tracing::info!(
                jump_ms = reading.jump_ms,
                "the clock jumped or the process was paused, shifting deadlines"
            );
            self.shard.clock_moved(reading.jump_ms);
        }
    }

    fn handle(&mut self, message: Message<S>) {
        match message {
            Message::Request(request, reply, payer) => self.handle_request(request, reply, payer),
            Message::Marker(marker, reply) => self.append_marker(marker, reply),
        }
    }

    fn handle_request(&mut self, request: S::Request, reply: ReplyTo<S>, payer: Option<Payer>) {
        if self.waiting.len() >= REQUESTS_WAITING_MAX {
            // The client may have disconnected.
            let _ = reply.send(Err(Rejection::NotAvailable));
            return;
        }
        if let Some((name, bytes)) = self.shard.growth(&request)
            && self.ledger.pay(name.clone(), payer.as_ref().map(|payer| &payer.state), bytes).is_err()
        {
            let _ = reply.send(Err(Rejection::OverBudget));
            return;
        }
        if let Some(payer) = &payer {
            self.shard.note_principal(&request, payer.state.user());
        }
        let token = ReplyToken(self.next_token);
        self.next_token += 1;
        self.waiting.insert(token, (reply, None));
        let mut has_records = false;
        self.decide(|shard, now_ms| {
            let decision = shard.handle(now_ms, token, request);
            has_records = !decision.records.is_empty();
            decision
        });
        // Only a request with records keeps its charge while it waits. A member that waits for others to join is already
        // charged as state. A second charge as a request could use up the budget that the others need to join.
        if has_records && let Some((_, kept)) = self.waiting.get_mut(&token) {
            *kept = payer;
        }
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
        debug_assert!(self.waiting.contains_key(&token), "request {token:?} is answered twice");
        if let Some((reply, _)) = self.waiting.remove(&token) {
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
            deadline: Some(self.env.now() + self.settings.commit_timeout),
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
        tracing::error!(%error, "reloading coordinator: cannot write or replay its own record");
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
            tracing::error!(first, base, "reloading coordinator: something else wrote to its log");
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
            OnCommit::Resume(then) => self.failed.push_back((then, rejection)),
            OnCommit::ConfirmMarker(reply) => drop(reply.send(Err(rejection))),
            OnCommit::ContinueRewrite(_) | OnCommit::Trim(_) => {
                tracing::warn!(%rejection, "cannot rewrite coordinator log, retrying later");
                self.rewrite = Rewrite::idle_after(self.log.end(), self.settings.log_records_min);
            }
            OnCommit::Nothing => {}
        }
    }

    /// Appends everything decided so far, including the decisions that follow from it.
    fn write_out(&mut self) {
        loop {
            self.resume_failed();
            // If the append fails, the affected requests have already been answered.
            let _ = self.append_batch();
            if self.failed.is_empty() || self.is_broken {
                return;
            }
        }
    }

    fn complete_writes(&mut self) {
        let high_watermark = self.log.high_watermark();
        self.shard.committed(high_watermark);
        while let Some(write) = self.in_flight.pop_front_if(|write| write.end <= high_watermark) {
            for (token, reply) in write.parked {
                self.answer(token, Ok(reply));
            }
            for effect in write.effects {
                (self.links.run_effect)(effect, self.effects_stop.clone());
            }
            match write.on_commit {
                OnCommit::Nothing => {}
                OnCommit::ConfirmMarker(reply) => drop(reply.send(Ok(()))),
                OnCommit::Resume(then) => self.decide(|shard, now_ms| shard.resume(now_ms, then, Ok(()))),
                OnCommit::ContinueRewrite(Some(cursor)) => self.rewrite_piece(Some(cursor)),
                OnCommit::ContinueRewrite(None) => self.prepare_trim(),
                OnCommit::Trim(start) => self.start_trim(start),
            }
        }
    }

    /// Fails writes that were not committed in time. Their records stay in the log and may still be committed.
    fn time_out_late_writes(&mut self) {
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
        let start = self.log.start();
        let end = self.log.end();
        if self.rewrite.is_due(&self.shard, start, end, self.settings.log_records_min) {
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

    fn start_trim(&mut self, start: i64) {
        let log = self.log.clone();
        self.trimming = Some(Box::pin(self.env.blocking(move || log.delete_before(start))));
    }

    fn finish_rewrite(&mut self, trimmed: Result<(), LogFailure>) {
        if let Err(error) = trimmed {
            tracing::warn!(%error, "cannot trim coordinator log after rewrite");
        }
        self.trimming = None;
        self.rewrite = Rewrite::idle_after(self.log.end(), self.settings.log_records_min);
    }
}
