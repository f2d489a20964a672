//! The two tasks of a connection: one writes the queued requests, the other passes each response to its caller.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_protocol::Request;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::{Connection, Outgoing, Shared};
use crate::error::ClientError;
use crate::net::login::Session;
use crate::net::transport::{FrameReader, FrameWriter, Oversized};

/// Maximum number of frames per write.
const FRAMES_PER_WRITE: usize = 32;

/// Sends the requests of a login.
pub(in crate::net) struct Route<'a> {
    pub(super) shared: &'a Shared,
    pub(super) path: Path<'a>,
}

pub(super) enum Path<'a> {
    /// Like any other request.
    Queue(&'a Connection),
    /// From the writer task, ahead of the queue.
    Wire(&'a mut FrameWriter),
}

impl Route<'_> {
    pub(in crate::net) fn node(&self) -> &str {
        &self.shared.node
    }

    pub(in crate::net) fn now(&self) -> Instant {
        self.shared.env.now()
    }

    pub(in crate::net) async fn call<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<R::Response, ClientError> {
        let shared = self.shared;
        let (outgoing, answered) = shared.prepare(request, version, timeout)?;
        match &mut self.path {
            Path::Queue(connection) => connection.queue(R::API_KEY, outgoing)?,
            Path::Wire(wire) => {
                shared.pending().extend(outgoing.pending);
                if let Err(error) = wire.send(&mut vec![outgoing.frame]).await {
                    shared.close(|| error.to_string());
                }
            }
        }
        let frame = shared.wait_for(answered, R::API_KEY.name(), timeout).await??;
        shared.decode::<R>(frame, version)
    }
}

pub(super) async fn write(
    shared: Arc<Shared>,
    mut wire: FrameWriter,
    mut queue: mpsc::Receiver<Outgoing>,
    logged_in: oneshot::Receiver<Session>,
    idle: Duration,
) {
    let reason = tokio::select! {
        biased;
        () = shared.closed.cancelled() => "closed locally".to_owned(),
        reason = write_all(&shared, &mut wire, &mut queue, logged_in, idle) => reason,
    };
    shared.close(|| reason);
}

async fn write_all(
    shared: &Shared,
    wire: &mut FrameWriter,
    queue: &mut mpsc::Receiver<Outgoing>,
    mut logged_in: oneshot::Receiver<Session>,
    idle: Duration,
) -> String {
    let mut session = None;
    let mut batch = Vec::with_capacity(FRAMES_PER_WRITE);
    let mut frames = Vec::with_capacity(FRAMES_PER_WRITE);
    loop {
        match tokio::time::timeout(idle, queue.recv_many(&mut batch, FRAMES_PER_WRITE)).await {
            Ok(0) => return "closed locally".into(),
            Ok(_) => {}
            Err(_) if shared.pending().is_empty() => return "idle for connections.max.idle.ms".into(),
            Err(_) => continue,
        }
        while let Some(end) = shared.throttled_until() {
            tokio::time::sleep_until(end).await;
        }
        session = session.or_else(|| logged_in.try_recv().ok());
        if let Some(session) = &mut session
            && let Err(error) = session.renew_if_due(Route { shared, path: Path::Wire(wire) }).await
        {
            // Close the connection before the batch is dropped, so that its requests fail with this reason.
            shared.close(|| format!("re-authentication failed: {error}"));
            return String::new();
        }
        let mut written = Vec::new();
        {
            let mut pending = shared.pending();
            for outgoing in batch.drain(..) {
                frames.push(outgoing.frame);
                pending.extend(outgoing.pending);
                written.extend(outgoing.written);
            }
        }
        if let Err(error) = wire.send(&mut frames).await {
            return error.to_string();
        }
        for done in written {
            // The caller may have stopped waiting; the request was sent anyway.
            done.send(()).ok();
        }
    }
}

pub(super) async fn read(shared: Arc<Shared>, mut wire: FrameReader) {
    let reason = tokio::select! {
        biased;
        () = shared.closed.cancelled() => "closed locally".to_owned(),
        outcome = read_all(&shared, &mut wire) => match outcome {
            Ok(()) => "closed by the broker".to_owned(),
            Err(error) => shared.read_error.get_or_init(|| error).to_string(),
        },
    };
    shared.close(|| reason);
}

async fn read_all(shared: &Shared, wire: &mut FrameReader) -> io::Result<()> {
    let invalid_data = |text: &str| Err(io::Error::new(io::ErrorKind::InvalidData, text));
    while let Some(frame) = wire.recv().await.inspect_err(|error| fail_oversized_fetch(shared, error))? {
        let Some(correlation_id) = correlation_id(&frame) else {
            return invalid_data("response without a header");
        };
        let Some(pending) = shared.pending().pop_front() else {
            return invalid_data("response without a pending request");
        };
        if pending.correlation_id != correlation_id {
            return invalid_data("response out of order");
        }
        // The caller may have stopped waiting.
        pending.answer.send(Ok(frame)).ok();
    }
    Ok(())
}

/// Fails a fetch whose response is too large, because a retry would get the same. The requests behind it can be retried.
fn fail_oversized_fetch(shared: &Shared, error: &io::Error) {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<Oversized>());
    let Some(&Oversized { bytes, bytes_max }) = cause else { return };
    let mut pending = shared.pending();
    if pending.front().is_some_and(|oldest| oldest.is_fetch)
        && let Some(fetch) = pending.pop_front()
    {
        let error = ClientError::FetchTooLarge {
            request: "a fetch".into(),
            node: shared.node.clone(),
            bytes,
            bytes_max,
        };
        // The caller may have stopped waiting.
        fetch.answer.send(Err(error)).ok();
    }
}

/// Returns the correlation id of a response.
fn correlation_id(frame: &Bytes) -> Option<i32> {
    frame.first_chunk::<4>().map(|bytes| i32::from_be_bytes(*bytes))
}
