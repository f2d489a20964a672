//! The transport for clients on the same machine. Large ranges of segment files use direct reads: the broker passes a
//! file descriptor, and the client reads the range itself. Everything else is written to the socket. The format is
//! described in [`headwater_protocol::local_response`].
//!
//! Replies contain the same ranges as over TCP, because the handler has already decided what the client may read. A
//! passed range stays readable after its segment is deleted, and occupies disk space until the client closes the
//! descriptor.
//!
//! A client only gets this transport if it runs as the same user, and the broker has no TLS, SASL or ACLs. It learns
//! the name of the socket in the version handshake.

use std::collections::VecDeque;
use std::io;

use bytes::{BufMut, Bytes, BytesMut};
use headwater_env::Env;
use headwater_env::net::{LocalStream, ReadOnlyFile, is_cached};
use headwater_protocol::local_response::{BYTES_PART, FILE_RANGE_PART};
use tokio::io::AsyncWriteExt;

use super::stream::{Inbound, write_bytes};
use super::{ConnectionError, Frame, Transport};
use crate::budgets::limits::Limits;
use crate::metrics::Metrics;
use crate::request::reply::{Chunk, FileRange, length_prefix};

/// Smaller ranges are written, because passing a descriptor is not faster.
const DIRECT_READ_BYTES_MIN: usize = 32 * 1024;

/// Pending bytes are flushed at this size. A range that is not passed is read in pieces of this size.
const PENDING_BYTES_MAX: usize = 256 * 1024;

/// A connection of a client on the same machine.
pub(super) struct LocalTransport {
    env: Env,
    stream: LocalStream,
    inbound: Inbound,
    outbound: Outbound,
    limits: Limits,
    metrics: Metrics,
}

/// Bytes that are not written yet.
#[derive(Default)]
struct Outbound {
    pending: VecDeque<Bytes>,
    bytes: usize,
}

impl LocalTransport {
    /// Creates a transport over `stream`.
    pub(super) fn new(env: Env, stream: LocalStream, limits: Limits, metrics: Metrics) -> LocalTransport {
        let inbound = Inbound::new(limits.clone(), metrics.clone());
        LocalTransport { env, stream, inbound, outbound: Outbound::default(), limits, metrics }
    }

    async fn flush(&mut self) -> io::Result<()> {
        self.outbound.bytes = 0;
        write_bytes(&mut self.stream, &mut self.outbound.pending, &self.limits, &self.metrics).await
    }

    async fn write(&mut self, bytes: Bytes) -> io::Result<()> {
        self.outbound.push(part(BYTES_PART, bytes.len())?.freeze());
        self.outbound.push(bytes);
        if self.outbound.bytes >= PENDING_BYTES_MAX { self.flush().await } else { Ok(()) }
    }

    /// Passes a range as a file descriptor. Returns false if the system rejects the descriptor; nothing was sent then.
    async fn pass_descriptor(&mut self, file: &ReadOnlyFile, range: &FileRange) -> io::Result<bool> {
        self.flush().await?;
        let mut part = part(FILE_RANGE_PART, range.length)?;
        part.put_u64(range.position);
        let sent = match self.limits.written(self.stream.send_with_file(&part, file)).await {
            Ok(sent) => sent,
            Err(error) if is_descriptor_rejected(&error) => {
                tracing::debug!(%error, "cannot pass a segment file descriptor");
                return Ok(false);
            }
            Err(error) => return Err(error),
        };
        self.limits.written(self.stream.write_all(&part[sent..])).await?;
        self.metrics.direct_read_bytes.inc_by(range.length as u64);
        self.metrics.bytes_out.inc_by((part.len() + range.length) as u64);
        Ok(true)
    }

    /// Writes a range in pieces. Pieces that are not in the page cache are read on the blocking pool.
    async fn copy(&mut self, mut range: FileRange) -> io::Result<()> {
        while range.length > 0 {
            let length = range.length.min(PENDING_BYTES_MAX);
            let piece: FileRange = FileRange { file: range.file.clone(), position: range.position, length };
            let is_cold = range.file.raw_fd().is_some_and(|file| !is_cached(file, range.position, length));
            let bytes =
                if is_cold { self.env.blocking(move || piece.read_now()).await } else { piece.read_now() };
            self.write(bytes?).await?;
            range.position += length as u64;
            range.length -= length;
        }
        Ok(())
    }
}

impl Outbound {
    fn push(&mut self, bytes: Bytes) {
        self.bytes += bytes.len();
        self.pending.push_back(bytes);
    }
}

impl Transport for LocalTransport {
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
        for chunks in replies {
            self.outbound.push(length_prefix(&chunks)?);
            for chunk in chunks {
                match chunk {
                    Chunk::Bytes(bytes) => self.write(bytes).await?,
                    Chunk::File(range) => {
                        let is_passed = match file_to_pass(&range) {
                            Some(file) => self.pass_descriptor(&file, &range).await?,
                            None => false,
                        };
                        if !is_passed {
                            self.copy(range).await?;
                        }
                    }
                }
            }
        }
        self.flush().await?;
        Ok(())
    }
}

/// Reopens the file of a range read-only, if the range is large enough to be passed. Returns `None` if that fails.
fn file_to_pass(range: &FileRange) -> Option<ReadOnlyFile> {
    if range.length < DIRECT_READ_BYTES_MIN {
        return None;
    }
    match ReadOnlyFile::of(range.file.raw_fd()?) {
        Ok(file) => Some(file),
        Err(error) => {
            tracing::debug!(%error, "cannot pass a segment file descriptor");
            None
        }
    }
}

/// Returns whether only the descriptor was rejected and the connection still works: too many descriptors are in flight
/// (ETOOMANYREFS, which has no `ErrorKind`), or a security module forbids it.
fn is_descriptor_rejected(error: &io::Error) -> bool {
    !matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset)
}

/// Returns the header of a part.
fn part(kind: u8, length: usize) -> io::Result<BytesMut> {
    let length = u32::try_from(length).map_err(io::Error::other)?;
    let mut part = BytesMut::with_capacity(16);
    part.put_u8(kind);
    part.put_u32(length);
    Ok(part)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use headwater_env::net::{connect_local, listen_local};
    use headwater_env::{Env, OpenMode};
    use tokio::io::AsyncReadExt;

    use super::*;

    async fn connected(test: &str) -> (LocalTransport, LocalStream) {
        let name = format!("headwater-test-{}-{test}", std::process::id());
        let listener = listen_local(&name).unwrap();
        let far = connect_local(&name).unwrap();
        let near = listener.accept().await.unwrap();
        let limits = Limits::for_tests();
        (LocalTransport::new(Env::real(), near, limits, Metrics::new()), far)
    }

    fn range(directory: &tempfile::TempDir, length: usize) -> FileRange {
        let env = Env::real();
        let file = env.disk().open(&directory.path().join("file"), OpenMode::Create).unwrap();
        let content: Vec<u8> = (0..length).map(|index| (index * 31 + index / 255) as u8).collect();
        file.write_all_at(&content, 0).unwrap();
        FileRange { file: Arc::new(file), position: 0, length }
    }

    #[tokio::test]
    async fn a_client_that_does_not_read_uses_bounded_memory() {
        const SMALL: usize = DIRECT_READ_BYTES_MIN - 1;
        let directory = tempfile::tempdir().unwrap();
        let (mut transport, _far) = connected("slow").await;
        let small = range(&directory, SMALL);
        let chunk = || Chunk::File(FileRange { file: small.file.clone(), position: 0, length: SMALL });
        let replies: Vec<Vec<Chunk>> = (0..100).map(|_| (0..10).map(|_| chunk()).collect()).collect();
        tokio::time::timeout(Duration::from_millis(200), transport.send(replies)).await.unwrap_err();
        let pending: usize = transport.outbound.pending.iter().map(Bytes::len).sum();
        assert!(pending < PENDING_BYTES_MAX + SMALL + 100, "{pending} of {}", 1000 * SMALL);
    }

    #[tokio::test]
    async fn a_range_that_is_not_passed_is_written_in_pieces() {
        let length = 3 * PENDING_BYTES_MAX + 1000;
        let directory = tempfile::tempdir().unwrap();
        let (mut transport, mut far) = connected("pieces").await;
        let writing = async {
            transport.copy(range(&directory, length)).await.unwrap();
            transport.flush().await.unwrap();
            drop(transport);
        };
        let mut received = Vec::new();
        let (_, read) = tokio::join!(writing, far.read_to_end(&mut received));
        read.unwrap();
        let mut content = Vec::new();
        let mut rest = &received[..];
        while let [kind, a, b, c, d, more @ ..] = rest {
            assert_eq!(*kind, BYTES_PART);
            let (bytes, after) = more.split_at(u32::from_be_bytes([*a, *b, *c, *d]) as usize);
            assert!(bytes.len() <= PENDING_BYTES_MAX);
            content.extend_from_slice(bytes);
            rest = after;
        }
        let expected: Vec<u8> = (0..length).map(|index| (index * 31 + index / 255) as u8).collect();
        assert!(content == expected, "byte for byte");
    }
}
