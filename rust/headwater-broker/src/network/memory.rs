//! The transport for clients in the same process: frames are passed without copying.

use bytes::{Bytes, BytesMut};
use headwater_env::Env;
use headwater_env::net::{MemoryConnection, MemoryReceiver, MemorySender};
use headwater_protocol::FrameError;

use super::{ConnectionError, Frame, Transport};
use crate::budgets::limits::Limits;
use crate::metrics::Metrics;
use crate::request::reply::Chunk;

/// A connection of a client in the same process.
pub(super) struct MemoryTransport {
    env: Env,
    sender: MemorySender,
    receiver: MemoryReceiver,
    /// A received frame for which no memory has been reserved yet.
    waiting: Option<Bytes>,
    limits: Limits,
    metrics: Metrics,
}

impl MemoryTransport {
    /// Creates a transport over `connection`.
    pub(super) fn new(
        env: Env,
        connection: MemoryConnection,
        limits: Limits,
        metrics: Metrics,
    ) -> MemoryTransport {
        let (sender, receiver) = connection.split();
        MemoryTransport { env, sender, receiver, waiting: None, limits, metrics }
    }
}

impl Transport for MemoryTransport {
    fn set_limits(&mut self, limits: &Limits) {
        self.limits = limits.clone();
    }

    fn buffered(&mut self) -> Result<Option<Frame>, ConnectionError> {
        let Some(bytes) = self.waiting.take() else { return Ok(None) };
        match self.limits.try_reserve(bytes.len()) {
            Some(memory) => Ok(Some(Frame { bytes, memory })),
            None => {
                self.waiting = Some(bytes);
                Ok(None)
            }
        }
    }

    async fn receive(&mut self) -> Result<Option<Frame>, ConnectionError> {
        if self.waiting.is_none() {
            let Some(chunks) = self.receiver.recv().await? else { return Ok(None) };
            let length: usize = chunks.iter().map(Bytes::len).sum();
            if length > self.limits.request_bytes_max {
                return Err(FrameError::TooLarge { length, limit: self.limits.request_bytes_max }.into());
            }
            self.metrics.bytes_in.inc_by(length as u64);
            self.waiting = Some(join(chunks, length));
        }
        let length = self.waiting.as_ref().map_or(0, Bytes::len);
        let memory = self.limits.reserve(length).await;
        Ok(self.waiting.take().map(|bytes| Frame { bytes, memory }))
    }

    async fn send(&mut self, replies: Vec<Vec<Chunk>>) -> Result<(), ConnectionError> {
        for chunks in replies {
            let mut frame = Vec::with_capacity(chunks.len());
            for chunk in chunks {
                self.metrics.bytes_out.inc_by(chunk.length() as u64);
                frame.push(match chunk {
                    Chunk::Bytes(bytes) => bytes,
                    Chunk::File(range) => range.read(&self.env).await?,
                });
            }
            self.limits.written(self.sender.send(frame)).await?;
        }
        Ok(())
    }
}

/// Joins the chunks of a frame, because decoding needs a single buffer.
fn join(mut chunks: Vec<Bytes>, length: usize) -> Bytes {
    if chunks.len() == 1 {
        return chunks.swap_remove(0);
    }
    let mut whole = BytesMut::with_capacity(length);
    for chunk in &chunks {
        whole.extend_from_slice(chunk);
    }
    whole.freeze()
}
