//! The transport for TCP: vectored writes for bytes, `sendfile` for ranges of segment files.

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;
use headwater_env::Env;
use headwater_env::net::{SENDFILE_BYTES_MAX, TcpStream, sendfile};

use super::stream::{Inbound, warm_page_cache, write_bytes};
use super::{ConnectionError, Frame, Transport};
use crate::budgets::limits::Limits;
use crate::metrics::Metrics;
use crate::request::reply::{Chunk, FileRange, length_prefix};

/// A TCP connection.
pub(super) struct TcpTransport {
    env: Env,
    stream: TcpStream,
    inbound: Inbound,
    limits: Limits,
    metrics: Metrics,
}

impl TcpTransport {
    /// Creates a transport over `stream`.
    pub(super) fn new(env: Env, stream: TcpStream, limits: Limits, metrics: Metrics) -> TcpTransport {
        let inbound = Inbound::new(limits.clone(), metrics.clone());
        TcpTransport { env, stream, inbound, limits, metrics }
    }

    async fn write_bytes(&mut self, pending: &mut VecDeque<Bytes>) -> io::Result<()> {
        write_bytes(&mut self.stream, pending, &self.limits, &self.metrics).await
    }

    async fn write_file(&mut self, range: FileRange) -> Result<(), ConnectionError> {
        let mut position = range.position;
        let mut left = range.length;
        while left > 0 {
            let turn = left.min(SENDFILE_BYTES_MAX);
            warm_page_cache(&self.env, &range, position, turn).await?;
            let Some(file) = range.file.raw_fd() else {
                // Only Linux has `sendfile`.
                let piece: FileRange = FileRange { file: range.file.clone(), position, length: turn };
                self.write_bytes(&mut VecDeque::from([piece.read_now()?])).await?;
                position += turn as u64;
                left -= turn;
                continue;
            };
            let sent = self.limits.written(sendfile(&self.stream, file, &mut position, turn)).await?;
            left -= sent;
            self.metrics.sendfile_bytes.inc_by(sent as u64);
            self.metrics.bytes_out.inc_by(sent as u64);
        }
        Ok(())
    }
}

impl Transport for TcpTransport {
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
        let mut pending = VecDeque::new();
        for chunks in replies {
            pending.push_back(length_prefix(&chunks)?);
            for chunk in chunks {
                match chunk {
                    Chunk::Bytes(bytes) => pending.push_back(bytes),
                    Chunk::File(range) => {
                        self.write_bytes(&mut pending).await?;
                        self.write_file(range).await?;
                    }
                }
            }
        }
        self.write_bytes(&mut pending).await?;
        Ok(())
    }
}
