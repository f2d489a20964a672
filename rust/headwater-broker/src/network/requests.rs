//! The requests of one connection, from their start until their replies are taken, in arrival order.
//!
//! Deliberately absent: `async` functions. Nothing here waits; [`connection`](super::connection) does.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, Ready, ready};
use futures_util::stream::{FuturesOrdered, StreamExt};
use headwater_protocol::ApiKey;
use tokio::time::Instant;

use super::dispatch::{self, Outcome};
use super::{ConnectionError, Frame};
use crate::request::context::{ConnectionContext, Order};
use crate::request::reply::{Chunk, Reply};
use crate::server::Server;

/// No further request starts while this many replies are ready to be sent.
const READY_REPLIES_MAX: usize = 128;

/// The outcome of a request, and the bytes that it counts as in flight.
struct Answered {
    outcome: Outcome,
    bytes: usize,
}

type Waiting = Pin<Box<dyn Future<Output = Answered> + Send>>;

/// The requests of one connection.
pub(super) struct Requests {
    server: Arc<Server>,
    context: Arc<ConnectionContext>,
    order: Order,
    /// A request that starts once the records that this connection wrote with acks=0 are readable.
    deferred: Option<Frame>,
    /// Requests that have started and are not answered, in arrival order.
    pending: FuturesOrdered<Either<Ready<Answered>, Waiting>>,
    /// The size of the pending requests and their finished replies, in bytes.
    bytes_in_flight: usize,
    /// Replies that are ready to be sent, in request order.
    outbox: Vec<Vec<Chunk>>,
    /// The size of `outbox` in memory, in bytes.
    outbox_bytes: usize,
    muted_until: Option<Instant>,
}

/// Everything that decides what the connection does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Status {
    /// Whether replies are ready to be sent.
    pub(super) has_replies: bool,
    /// Whether the limits allow another request.
    pub(super) has_room: bool,
    /// Whether another request may start: there is room, and no earlier request holds it back.
    pub(super) can_start: bool,
    /// If the connection only waits for the client: after how long it is closed.
    pub(super) idle_max: Option<Duration>,
    /// No request starts before this time (KIP-219).
    pub(super) muted_until: Option<Instant>,
}

impl Requests {
    pub(super) fn new(server: Arc<Server>, context: Arc<ConnectionContext>) -> Self {
        Requests {
            server,
            context,
            order: Order::default(),
            deferred: None,
            pending: FuturesOrdered::new(),
            bytes_in_flight: 0,
            outbox: Vec::new(),
            outbox_bytes: 0,
            muted_until: None,
        }
    }

    pub(super) fn status(&self) -> Status {
        let limits = &self.server.limits;
        let has_room = self.muted_until.is_none()
            && (self.pending.is_empty() || !self.order.is_throttled.load(Ordering::Relaxed))
            && self.pending.len() < limits.connection_requests_max
            && self.outbox.len() < READY_REPLIES_MAX
            && self.bytes_in_flight + self.outbox_bytes < limits.connection_bytes_max;
        let can_start = has_room && self.deferred.is_none() && !self.order.is_held();
        // Apply the idle limit to a muted connection too. It is not read, so it cannot notice that its client has left.
        let is_idle = (can_start || self.muted_until.is_some()) && self.pending.is_empty();
        Status {
            has_replies: !self.outbox.is_empty(),
            has_room,
            can_start,
            idle_max: if is_idle { self.context.idle_max.lock().or(limits.idle_max) } else { None },
            muted_until: self.muted_until,
        }
    }

    /// Runs a request until it first waits. Requires [`Status::can_start`].
    ///
    /// # Errors
    /// If the request closes the connection.
    pub(super) fn start(&mut self, frame: Frame, task: &mut Context<'_>) -> Result<(), ConnectionError> {
        if self.order.holds_readers() && !dispatch::has_key(&frame.bytes, ApiKey::Produce) {
            self.deferred = Some(frame);
            return Ok(());
        }
        let size = frame.bytes.len();
        let mut handler = dispatch::begin(&self.server, &self.context, frame, self.order.clone());
        match handler.as_mut().poll(task) {
            Poll::Ready(outcome) if self.pending.is_empty() => self.queue_reply(outcome)?,
            Poll::Ready(outcome) => {
                let bytes = size + outcome.as_ref().map_or(0, Reply::bytes_in_memory);
                self.bytes_in_flight += bytes;
                self.pending.push_back(Either::Left(ready(Answered { outcome, bytes })));
            }
            Poll::Pending => {
                self.bytes_in_flight += size;
                let answered = handler.map(move |outcome| Answered { outcome, bytes: size });
                self.pending.push_back(Either::Right(Box::pin(answered)));
            }
        }
        Ok(())
    }

    /// Continues all requests that can make progress. `task` is woken when there are more.
    ///
    /// # Errors
    /// If a request closes the connection.
    pub(super) fn poll_handlers(&mut self, task: &mut Context<'_>) -> Result<(), ConnectionError> {
        while let Poll::Ready(Some(answered)) = self.pending.poll_next_unpin(task) {
            self.bytes_in_flight -= answered.bytes;
            self.queue_reply(answered.outcome)?;
        }
        if !self.order.holds_readers()
            && let Some(frame) = self.deferred.take()
        {
            self.start(frame, task)?;
        }
        Ok(())
    }

    /// Removes and returns the replies that are ready to be sent.
    pub(super) fn take_replies(&mut self) -> Vec<Vec<Chunk>> {
        self.outbox_bytes = 0;
        std::mem::take(&mut self.outbox)
    }

    /// Ends the pause after a throttled reply.
    pub(super) fn unmute(&mut self) {
        self.muted_until = None;
        self.order.is_throttled.store(false, Ordering::Relaxed);
    }

    fn queue_reply(&mut self, outcome: Outcome) -> Result<(), ConnectionError> {
        let reply = outcome?;
        if let Ok(throttle_ms @ 1..) = u64::try_from(reply.throttle_ms) {
            self.muted_until = Some(self.server.env.now() + Duration::from_millis(throttle_ms));
        }
        self.outbox_bytes += reply.bytes_in_memory();
        self.outbox.extend(reply.chunks);
        Ok(())
    }
}
