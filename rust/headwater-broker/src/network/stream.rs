//! Reading frames and vectored writes, shared by the transports over byte streams.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::time::Duration;

use bytes::{Buf, Bytes};
use headwater_env::Env;
use headwater_env::net::{is_cached, read_ahead};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::Sleep;

use super::frame::FrameBuffer;
use super::{ConnectionError, Frame};
use crate::budgets::limits::{Limits, Reservation};
use crate::metrics::Metrics;
use crate::request::reply::FileRange;

/// The maximum number of slices in one vectored write.
const SLICES_MAX: usize = 64;
/// How long a client may pause in the middle of a request, after [`ARRIVAL_IN_SHORTAGE_MAX`].
const PAUSE_IN_FRAME_MAX: Duration = Duration::from_secs(30);
/// How long a request may take to arrive while others wait for memory. There is no such limit otherwise, so large
/// requests can use slow links.
const ARRIVAL_IN_SHORTAGE_MAX: Duration = Duration::from_secs(10);

/// Reads frames from a stream. Memory is reserved for each frame before it is read.
pub(super) struct Inbound {
    buffer: FrameBuffer,
    /// The memory that is reserved for the current frame.
    admitted: Option<Reservation>,
    /// Ends when the current frame has taken [`ARRIVAL_IN_SHORTAGE_MAX`]. `None` before the first wait for its bytes.
    arrival: Option<Pin<Box<Sleep>>>,
    limits: Limits,
    metrics: Metrics,
}

impl Inbound {
    /// Creates a reader that has read nothing yet.
    pub(super) fn new(limits: Limits, metrics: Metrics) -> Inbound {
        let buffer = FrameBuffer::new(limits.request_bytes_max);
        Inbound { buffer, admitted: None, arrival: None, limits, metrics }
    }

    /// Replaces the limits. Must be called between two frames.
    pub(super) fn set_limits(&mut self, limits: &Limits) {
        self.buffer.limit = limits.request_bytes_max;
        self.limits = limits.clone();
    }

    /// Returns the next frame if it has already been received and there is memory for it.
    pub(super) fn buffered(&mut self) -> Result<Option<Frame>, ConnectionError> {
        let Some(length) = self.buffer.announced()? else { return Ok(None) };
        if self.admitted.is_none() {
            self.admitted = self.limits.try_reserve(length);
        }
        self.whole()
    }

    /// Waits for the next frame of `stream`; `None` once the client has disconnected. Cancel-safe.
    pub(super) async fn receive(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
    ) -> Result<Option<Frame>, ConnectionError> {
        loop {
            self.reserve_memory().await?;
            if let Some(frame) = self.whole()? {
                return Ok(Some(frame));
            }
            if self.read(stream).await? == 0 {
                return match self.buffer.is_in_frame() {
                    true => Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
                    false => Ok(None),
                };
            }
        }
    }

    /// Reads more bytes. Fails if the rest of a frame arrives too slowly.
    async fn read(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> io::Result<usize> {
        let mut room = self.buffer.room();
        let reading = stream.read_buf(&mut room);
        if self.admitted.is_none() {
            return reading.await;
        }
        let arrival =
            self.arrival.get_or_insert_with(|| Box::pin(tokio::time::sleep(ARRIVAL_IN_SHORTAGE_MAX)));
        // A frame that arrives in time needs only this one timer, however many reads it takes.
        let too_slow = async {
            if !arrival.is_elapsed() {
                arrival.await;
            }
            _ = tokio::time::timeout(PAUSE_IN_FRAME_MAX, self.limits.memory.shortage()).await;
        };
        tokio::select! { biased;
            read = reading => read,
            () = too_slow => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    /// Returns the current frame if it is complete and its memory is reserved.
    fn whole(&mut self) -> Result<Option<Frame>, ConnectionError> {
        let Some(memory) = self.admitted.take() else { return Ok(None) };
        match self.buffer.take()? {
            Some(bytes) => {
                self.arrival = None;
                self.metrics.bytes_in.inc_by(bytes.len() as u64);
                Ok(Some(Frame { bytes, memory }))
            }
            None => {
                self.admitted = Some(memory);
                Ok(None)
            }
        }
    }

    /// Reserves memory for the current frame, and waits if there is none.
    async fn reserve_memory(&mut self) -> Result<(), ConnectionError> {
        let Some(length) = self.buffer.announced()? else { return Ok(()) };
        if self.admitted.is_none() {
            self.admitted = Some(self.limits.reserve(length).await);
        }
        Ok(())
    }
}

/// Loads a part of a range into the page cache on the blocking pool. Otherwise reading it would block a worker thread.
pub(super) async fn warm_page_cache(
    env: &Env,
    range: &FileRange,
    position: u64,
    length: usize,
) -> io::Result<()> {
    if range.file.raw_fd().is_some_and(|file| !is_cached(file, position, length)) {
        let file = range.file.clone();
        env.blocking(move || file.raw_fd().map_or(Ok(()), |file| read_ahead(file, position, length))).await?;
    }
    Ok(())
}

/// Writes all pending bytes.
pub(super) async fn write_bytes(
    stream: &mut (impl AsyncWrite + Unpin),
    pending: &mut VecDeque<Bytes>,
    limits: &Limits,
    metrics: &Metrics,
) -> io::Result<()> {
    while !pending.is_empty() {
        let slices: Vec<IoSlice<'_>> =
            pending.iter().take(SLICES_MAX).map(|bytes| IoSlice::new(bytes)).collect();
        let mut written = limits.written(stream.write_vectored(&slices)).await?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        metrics.bytes_out.inc_by(written as u64);
        while let Some(first) = pending.front_mut() {
            if written < first.len() {
                first.advance(written);
                break;
            }
            written -= first.len();
            pending.pop_front();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::future::select_all;
    use tokio::io::DuplexStream;

    use super::*;

    const LARGE: usize = 100 << 20;

    fn inbound(limits: &Limits) -> Inbound {
        Inbound::new(limits.clone(), Metrics::default())
    }

    /// Announces a large request, then sends one byte after each pause.
    async fn trickle(mut client: DuplexStream, pause: Duration) {
        client.write_all(&(LARGE as i32).to_be_bytes()).await.unwrap();
        while client.write_all(b"x").await.is_ok() {
            tokio::time::sleep(pause).await;
        }
    }

    async fn fails_as_too_slow(mut inbound: Inbound, mut server: DuplexStream) {
        let received = inbound.receive(&mut server).await;
        assert!(
            matches!(received, Err(ConnectionError::Io(error)) if error.kind() == io::ErrorKind::TimedOut)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stalls_in_a_request_is_disconnected() {
        let limits = Limits::for_tests();
        let (client, server) = tokio::io::duplex(1024);
        tokio::select! {
            () = fails_as_too_slow(inbound(&limits), server) => {}
            () = trickle(client, PAUSE_IN_FRAME_MAX * 2) => unreachable!("the broker keeps waiting"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_requests_lose_their_memory_only_if_others_need_it() {
        let limits = Limits::for_tests();
        let slow = select_all((0..4).map(|_| {
            Box::pin(async {
                let (client, server) = tokio::io::duplex(1024);
                let trickling = trickle(client, PAUSE_IN_FRAME_MAX / 2);
                tokio::join!(fails_as_too_slow(inbound(&limits), server), trickling);
            })
        }));
        let mut slow = pin!(slow);
        let waited = tokio::time::timeout(PAUSE_IN_FRAME_MAX * 10, &mut slow).await;
        assert!(waited.is_err(), "slow requests are fine while there is memory");
        let (_reserved, (_, _, others)) = tokio::join!(limits.reserve(LARGE), slow);
        drop(others);
        assert_eq!(limits.memory.held(), LARGE);
    }
}
