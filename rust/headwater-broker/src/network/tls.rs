//! The transport for TLS. Ranges of segment files are copied through one small buffer, because they must be encrypted.

use std::io;

use headwater_env::Env;
use headwater_env::net::{SENDFILE_BYTES_MAX, TcpStream};
use headwater_security::{Chain, ServerTls, ServerTlsStream};
use tokio::io::AsyncWriteExt;

use super::stream::{Inbound, warm_page_cache};
use super::{ConnectionError, Frame, Transport};
use crate::budgets::limits::Limits;
use crate::metrics::Metrics;
use crate::request::reply::{Chunk, FileRange, length_prefix};

/// How many bytes are encrypted at once: whole TLS records, which stay in the processor's cache.
const BUFFER_BYTES: usize = 96 << 10;

/// An encrypted TCP connection.
pub(super) struct TlsTransport {
    env: Env,
    stream: ServerTlsStream,
    inbound: Inbound,
    limits: Limits,
    metrics: Metrics,
}

/// Bytes that are not encrypted yet.
struct Buffer {
    bytes: Vec<u8>,
    filled: usize,
}

impl Buffer {
    /// Returns the next `length` bytes to fill, or as many as fit.
    fn take(&mut self, length: usize) -> &mut [u8] {
        let start = self.filled;
        self.filled = self.bytes.len().min(start + length);
        &mut self.bytes[start..self.filled]
    }
}

impl TlsTransport {
    /// Performs the handshake. Also returns the user of the client's certificate.
    pub(super) async fn accept(
        env: Env,
        (tls, stream): (&ServerTls, TcpStream),
        limits: Limits,
        metrics: Metrics,
    ) -> Result<(Self, Option<String>), ConnectionError> {
        let (stream, user) = tls.accept(stream).await.map_err(|error| match error.kind() {
            io::ErrorKind::PermissionDenied => ConnectionError::Handshake(error),
            _ => error.into(),
        })?;
        let inbound = Inbound::new(limits.clone(), metrics.clone());
        Ok((TlsTransport { env, stream, inbound, limits, metrics }, user))
    }

    async fn add_bytes(&mut self, buffer: &mut Buffer, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let room = buffer.take(bytes.len());
            let (piece, rest) = bytes.split_at(room.len());
            room.copy_from_slice(piece);
            bytes = rest;
            self.write_if_full(buffer).await?;
        }
        Ok(())
    }

    async fn add_file(&mut self, buffer: &mut Buffer, range: FileRange) -> Result<(), ConnectionError> {
        let mut done = 0;
        let mut warm = 0;
        while done < range.length {
            let position = range.position + done as u64;
            let room = buffer.take(range.length - done);
            if done + room.len() > warm {
                warm = range.length.min(done + SENDFILE_BYTES_MAX);
                warm_page_cache(&self.env, &range, position, warm - done)
                    .await
                    .map_err(ConnectionError::ReadFile)?;
            }
            range.file.read_exact_at(room, position).map_err(ConnectionError::ReadFile)?;
            done += room.len();
            self.write_if_full(buffer).await?;
        }
        Ok(())
    }

    async fn write_if_full(&mut self, buffer: &mut Buffer) -> io::Result<()> {
        if buffer.filled == buffer.bytes.len() { self.write(buffer).await } else { Ok(()) }
    }

    async fn write(&mut self, buffer: &mut Buffer) -> io::Result<()> {
        let length = std::mem::take(&mut buffer.filled);
        self.metrics.bytes_out.inc_by(length as u64);
        self.limits.written(self.stream.write_all(&buffer.bytes[..length])).await
    }
}

impl Transport for TlsTransport {
    // The bytes before and after their encryption.
    const SEND_BUFFER_BYTES: usize = 2 * BUFFER_BYTES;

    fn client_chain(&self) -> Option<Chain> {
        Chain::of_client(&self.stream)
    }

    fn set_limits(&mut self, limits: &Limits) {
        self.inbound.set_limits(limits);
    }

    fn buffered(&mut self) -> Result<Option<Frame>, ConnectionError> {
        self.inbound.buffered()
    }

    async fn receive(&mut self) -> Result<Option<Frame>, ConnectionError> {
        self.inbound.receive(&mut self.stream).await
    }

    async fn send(&mut self, replies: Vec<Vec<Chunk>>) -> Result<(), ConnectionError> {
        let length =
            replies.iter().flatten().map(Chunk::length).sum::<usize>() + replies.len() * size_of::<i32>();
        let mut buffer = Buffer { bytes: vec![0; length.min(BUFFER_BYTES)], filled: 0 };
        for chunks in replies {
            self.add_bytes(&mut buffer, &length_prefix(&chunks)?).await?;
            for chunk in chunks {
                match chunk {
                    Chunk::Bytes(bytes) => self.add_bytes(&mut buffer, &bytes).await?,
                    Chunk::File(range) => self.add_file(&mut buffer, range).await?,
                }
            }
        }
        self.write(&mut buffer).await?;
        Ok(self.limits.written(self.stream.flush()).await?)
    }
}
