//! One connection: three activities that share a task, and never wait for each other.
//!
//! ```text
//!   stop       ends the connection
//!   handlers   polls every request that has started, and collects the replies     ─┐
//!   exchange   reads frames and starts their requests, writes the replies         ─┴─ Requests
//! ```
//!
//! A request that is not polled keeps its locks and its place in their queues, and so blocks other connections. That is
//! why the handlers are polled beside [`exchange`] and not by it. `exchange` can then wait for anything, such as a
//! client that does not read, without pausing a request or delaying a stop.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use headwater_env::sync::Mutex;
use headwater_env::time::sleep_until_some;
use tokio_util::sync::CancellationToken;

use super::requests::Requests;
use super::revocation::revoked;
use super::{ConnectionError, Frame, Transport};
use crate::budgets::{Turns, Usage};
use crate::request::context::ConnectionContext;
use crate::request::reply::Chunk;
use crate::server::Server;

/// Serves a connection until it ends. Pending requests are then dropped.
///
/// `first` is a request that was already read. `client_stop` closes the connection unless it comes from another node or
/// a monitor. The stop of the broker must cancel it.
pub(super) async fn run(
    server: &Arc<Server>,
    context: &Arc<ConnectionContext>,
    transport: impl Transport,
    first: Option<Frame>,
    client_stop: CancellationToken,
) -> Result<(), ConnectionError> {
    let revoked = revoked(server, context, transport.client_chain());
    let stop = async {
        client_stop.cancelled().await;
        if context.is_from_node() || context.is_from_monitor() {
            server.tasks.stop.cancelled().await;
        }
    };
    // Dropped after the requests, which first give back the records that they have not sent.
    let _share_sessions = server.shares.sessions.guard(context, &client_stop);
    let requests = Mutex::new(Requests::new(server.clone(), context.clone()));
    let handlers = poll_fn(|task| match requests.lock().poll_handlers(task) {
        Ok(()) => Poll::Pending,
        Err(error) => Poll::Ready(error),
    });
    let turns = Turns::new(&server.env, &context.usage().user);
    let work = pin!(async {
        // Poll the handlers before `exchange`. It then sees every change that they cause, so they need not wake it.
        tokio::select! {
            biased;
            error = handlers => Err(error),
            outcome = exchange(server, context.usage(), &turns, &requests, transport, first) => outcome,
        }
    });
    tokio::select! {
        biased;
        () = stop => Ok(()),
        () = revoked => Ok(()),
        outcome = turns.run(work) => outcome,
    }
}

/// Reads requests and writes replies until the client disconnects or is idle for too long.
async fn exchange<T: Transport>(
    server: &Server,
    usage: &Usage,
    turns: &Turns<'_>,
    requests: &Mutex<Requests>,
    mut transport: T,
    mut received: Option<Frame>,
) -> Result<(), ConnectionError> {
    loop {
        let start = |task: &mut Context<'_>| {
            Poll::Ready(start_received(&mut requests.lock(), received.take(), &mut transport, turns, task))
        };
        poll_fn(start).await?;
        let status = requests.lock().status();
        if status.has_replies {
            let replies = requests.lock().take_replies();
            let chunks = || replies.iter().flatten();
            let bytes: usize = chunks().map(Chunk::bytes_in_memory).sum();
            let buffers = (2 * chunks().map(Chunk::length).sum::<usize>()).min(T::SEND_BUFFER_BYTES);
            usage.add(buffers)?;
            transport.send(replies).await?;
            usage.remove(bytes + buffers);
            continue;
        }
        if turns.is_over() {
            tokio::task::yield_now().await;
            continue;
        }
        if !status.has_room {
            server.metrics.connection_limit_waits.inc();
        }
        let idle_at = status.idle_max.and_then(|idle_max| server.env.now().checked_add(idle_max));
        let changed =
            poll_fn(|_| if requests.lock().status() == status { Poll::Pending } else { Poll::Ready(()) });
        tokio::select! { biased;
            () = changed => {}
            frame = transport.receive(), if status.can_start => match frame? {
                Some(frame) => received = Some(frame),
                None => return Ok(()),
            },
            () = sleep_until_some(status.muted_until) => requests.lock().unmute(),
            () = sleep_until_some(idle_at) => return Ok(()),
        }
    }
}

/// Starts the request of `first`, and then those that the transport has already received, as far as the limits allow.
fn start_received(
    requests: &mut Requests,
    first: Option<Frame>,
    transport: &mut impl Transport,
    turns: &Turns<'_>,
    task: &mut Context<'_>,
) -> Result<(), ConnectionError> {
    if let Some(frame) = first {
        requests.start(frame, task)?;
        turns.note_request();
    }
    while requests.status().can_start
        && !turns.is_over()
        && let Some(frame) = transport.buffered()?
    {
        requests.start(frame, task)?;
        turns.note_request();
    }
    Ok(())
}
