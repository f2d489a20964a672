//! The loop of one connection: reads requests, runs their handlers and sends replies in order.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, Ready, ready};
use futures_util::stream::{FuturesOrdered, StreamExt};
use headwater_env::Env;
use headwater_env::time::sleep_until_some;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::dispatch::{self, Outcome};
use super::{ConnectionError, Frame, Transport};
use crate::request::context::{ConnectionContext, Order};
use crate::request::reply::{Chunk, Reply};
use crate::server::Server;
use crate::server::limits::Limits;

/// The maximum number of replies in one write.
const REPLIES_PER_WRITE: usize = 128;

/// The outcome of a request, and the bytes that it counts as in flight.
pub(super) struct Answered<E: Env> {
    outcome: Outcome<E>,
    bytes: usize,
}

type Waiting<E> = Pin<Box<dyn Future<Output = Answered<E>> + Send>>;

/// One connection.
pub(super) struct Connection<E: Env, T: Transport<E>> {
    server: Arc<Server<E>>,
    context: Arc<ConnectionContext>,
    transport: T,
    limits: Limits,
    stop: Stop,
    /// Unanswered requests, in arrival order.
    pending: FuturesOrdered<Either<Ready<Answered<E>>, Waiting<E>>>,
    /// The size of the pending requests and their finished replies, in bytes.
    bytes_in_flight: usize,
    /// Replies that are ready to be sent, in request order.
    outbox: Vec<Vec<Chunk<E>>>,
    /// The size of `outbox` in memory, in bytes.
    outbox_bytes: usize,
    /// The `Order` of the last request; that of the next one derives from it.
    order: Order,
    /// No request is read before this time (KIP-219).
    muted_until: Option<Instant>,
}

/// What closes a connection. Other nodes stay connected when the broker disconnects its clients.
struct Stop {
    client: CancellationToken,
    node: CancellationToken,
}

impl Stop {
    fn of(&self, context: &ConnectionContext) -> &CancellationToken {
        if context.is_from_node() { &self.node } else { &self.client }
    }
}

/// The event that ended a wait of the loop.
enum Wake<E: Env> {
    Stop,
    Answered(Answered<E>),
    Frame(Option<Frame>),
    Unmuted,
    Idle,
}

impl<E: Env, T: Transport<E>> Connection<E, T> {
    pub(super) fn new(
        server: Arc<Server<E>>,
        context: Arc<ConnectionContext>,
        transport: T,
        stop: CancellationToken,
    ) -> Connection<E, T> {
        let limits = server.limits.clone();
        let stop = Stop { client: stop, node: server.tasks.stop.clone() };
        Connection {
            server,
            context,
            transport,
            limits,
            stop,
            pending: FuturesOrdered::new(),
            bytes_in_flight: 0,
            outbox: Vec::new(),
            outbox_bytes: 0,
            order: Order::default(),
            muted_until: None,
        }
    }

    /// Serves the connection until it ends. Pending requests are then dropped.
    pub(super) async fn run(mut self) -> Result<(), ConnectionError> {
        loop {
            self.start_buffered().await?;
            self.collect_answered()?;
            if !self.outbox.is_empty() {
                let replies = std::mem::take(&mut self.outbox);
                tokio::select! { biased;
                    // A client that does not read must not delay the stop of the broker.
                    () = self.stop.of(&self.context).cancelled() => return Ok(()),
                    sent = self.transport.send(replies) => sent?,
                }
                self.outbox_bytes = 0;
                continue;
            }
            match self.wait().await? {
                Wake::Stop | Wake::Idle | Wake::Frame(None) => return Ok(()),
                Wake::Answered(answered) => self.complete_request(answered)?,
                Wake::Frame(Some(frame)) => self.start(frame).await?,
                Wake::Unmuted => self.muted_until = None,
            }
        }
    }

    /// Returns whether the limits allow reading another request.
    fn has_room(&self) -> bool {
        self.muted_until.is_none()
            && self.pending.len() < self.limits.connection_requests_max
            && self.bytes_in_flight + self.outbox_bytes < self.limits.connection_bytes_max
    }

    async fn start_buffered(&mut self) -> Result<(), ConnectionError> {
        while self.outbox.len() < REPLIES_PER_WRITE && self.has_room() {
            match self.transport.buffered()? {
                Some(frame) => self.start(frame).await?,
                None => break,
            }
        }
        Ok(())
    }

    /// Runs a request until it waits for the first time, or longer if it holds back the next one.
    async fn start(&mut self, frame: Frame) -> Result<(), ConnectionError> {
        let size = frame.bytes.len();
        if self.order.holds_readers() && !dispatch::is_produce(&frame.bytes) {
            self.wait_for_unacknowledged_writes().await?;
        }
        let order = self.order.next();
        let mut handler = dispatch::begin(&self.server, &self.context, frame, order.clone());
        let first = poll_fn(|context| match handler.as_mut().poll(context) {
            Poll::Ready(outcome) => Poll::Ready(Some(outcome)),
            Poll::Pending if order.is_held() => Poll::Pending,
            Poll::Pending => Poll::Ready(None),
        });
        match first.await {
            Some(outcome) if self.pending.is_empty() => self.queue_reply(outcome)?,
            Some(outcome) => {
                let bytes = size + outcome.as_ref().map_or(0, bytes_in_memory);
                self.bytes_in_flight += bytes;
                let answered = Answered { outcome, bytes };
                self.pending.push_back(Either::Left(ready(answered)));
            }
            None => {
                self.bytes_in_flight += size;
                let answered = handler.map(move |outcome| Answered { outcome, bytes: size });
                self.pending.push_back(Either::Right(Box::pin(answered)));
            }
        }
        Ok(())
    }

    /// Waits until all records that this connection wrote with acks=0 are readable.
    async fn wait_for_unacknowledged_writes(&mut self) -> Result<(), ConnectionError> {
        loop {
            let (pending, order) = (&mut self.pending, &self.order);
            let next = poll_fn(|context| match pending.poll_next_unpin(context) {
                Poll::Pending if order.holds_readers() => Poll::Pending,
                Poll::Pending | Poll::Ready(None) => Poll::Ready(None),
                answered => answered,
            });
            match next.await {
                Some(answered) => self.complete_request(answered)?,
                None => return Ok(()),
            }
        }
    }

    /// Moves finished replies from the head of the queue to the outbox.
    fn collect_answered(&mut self) -> Result<(), ConnectionError> {
        while self.outbox.len() < REPLIES_PER_WRITE && !self.pending.is_empty() {
            match self.pending.next().now_or_never() {
                Some(Some(answered)) => self.complete_request(answered)?,
                Some(None) | None => break,
            }
        }
        Ok(())
    }

    fn complete_request(&mut self, answered: Answered<E>) -> Result<(), ConnectionError> {
        self.bytes_in_flight = self.bytes_in_flight.saturating_sub(answered.bytes);
        self.queue_reply(answered.outcome)
    }

    fn queue_reply(&mut self, outcome: Outcome<E>) -> Result<(), ConnectionError> {
        let reply = outcome?;
        if let Ok(hold @ 1..) = u64::try_from(reply.throttle_ms) {
            self.muted_until = Some(self.server.env.now() + Duration::from_millis(hold));
        }
        self.outbox_bytes += bytes_in_memory(&reply);
        self.outbox.extend(reply.chunks);
        Ok(())
    }

    async fn wait(&mut self) -> Result<Wake<E>, ConnectionError> {
        let has_room = self.has_room();
        if !has_room {
            self.server.metrics.connection_limit_waits.inc();
        }
        // A connection with pending requests is not idle.
        let idle = self.limits.idle_max.filter(|_| self.pending.is_empty() && has_room);
        let muted_until = self.muted_until;
        tokio::select! { biased;
            () = self.stop.of(&self.context).cancelled() => Ok(Wake::Stop),
            Some(answered) = self.pending.next(), if !self.pending.is_empty() => Ok(Wake::Answered(answered)),
            frame = self.transport.receive(), if has_room => Ok(Wake::Frame(frame?)),
            () = sleep_until_some(muted_until)  => Ok(Wake::Unmuted),
            () = sleep(idle), if idle.is_some() => Ok(Wake::Idle),
        }
    }
}

async fn sleep(duration: Option<Duration>) {
    if let Some(duration) = duration {
        tokio::time::sleep(duration).await;
    }
}

/// Returns the memory that a reply uses. File ranges use none.
fn bytes_in_memory<E: Env>(reply: &Reply<E>) -> usize {
    let in_memory = |chunk: &Chunk<E>| match chunk {
        Chunk::Bytes(bytes) => bytes.len(),
        Chunk::File(_) => 0,
    };
    reply.chunks.iter().flatten().map(in_memory).sum()
}
