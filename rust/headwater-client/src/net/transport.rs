//! Transports of a connection: TCP or TLS with length-prefixed frames, a local socket whose responses may contain file
//! ranges, and in-memory frames.
//!
//! A large response is read into a buffer of a `Recycler`, and the decoder gets slices of it without a copy. The buffer
//! is reused after the last slice is dropped.

use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use headwater_env::net::{Arrivals, Frame, LocalStream, MemoryReceiver, MemorySender, TcpStream};
use headwater_error::{Explain, Explanation};
use headwater_protocol::frame::length_prefix;
use headwater_record::Recycler;
use headwater_security::TlsStream;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};

use super::local::LocalReader;

/// Bytes per read while small frames are expected.
const READ_BYTES: usize = 16 * 1024;
/// Frames of at least this length are read into a separate buffer, without a copy.
pub(super) const LARGE_BYTES: usize = 64 * 1024;
/// Maximum capacity that is reserved for an announced length. Beyond it, the buffer grows as bytes arrive.
pub(super) const RESERVE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum number of slices per vectored write.
const SLICES_MAX: usize = 64;

pub(crate) enum FrameWriter {
    Tcp(Arc<TcpStream>),
    Tls(WriteHalf<TlsStream>),
    Local(Arc<LocalStream>),
    Memory(MemorySender),
}

pub(crate) enum FrameReader {
    Tcp(TcpReader),
    Local(LocalReader),
    /// With the maximum length of a frame.
    Memory(MemoryReceiver, usize, Recycler),
}

/// Returns both directions of a TCP stream. Frames above `bytes_max` are rejected; large ones use the buffers of
/// `recycler`.
pub(crate) fn over_tcp(
    stream: TcpStream,
    bytes_max: usize,
    recycler: Recycler,
) -> (FrameWriter, FrameReader) {
    let stream = Arc::new(stream);
    let reader = TcpReader::new(Source::Tcp(Arc::clone(&stream)), bytes_max, recycler);
    (FrameWriter::Tcp(stream), FrameReader::Tcp(reader))
}

/// Like [`over_tcp`], for TLS.
pub(crate) fn over_tls(
    stream: TlsStream,
    bytes_max: usize,
    recycler: Recycler,
) -> (FrameWriter, FrameReader) {
    let (reading, writing) = tokio::io::split(stream);
    (FrameWriter::Tls(writing), FrameReader::Tcp(TcpReader::new(Source::Tls(reading), bytes_max, recycler)))
}

/// Like [`over_tcp`], for a local socket.
pub(crate) fn over_local(
    stream: LocalStream,
    bytes_max: usize,
    recycler: Recycler,
) -> (FrameWriter, FrameReader) {
    let stream = Arc::new(stream);
    let reader = LocalReader::new(Arc::clone(&stream), bytes_max, recycler);
    (FrameWriter::Local(stream), FrameReader::Local(reader))
}

impl FrameWriter {
    /// Sends frames in order, with as few system calls as possible.
    pub(crate) async fn send(&mut self, frames: &mut Vec<Frame>) -> io::Result<()> {
        match self {
            Self::Tcp(stream) => write_all(&**stream, &mut prefixed(frames)?).await,
            Self::Tls(stream) => write_encrypted(stream, &prefixed(frames)?).await,
            Self::Local(stream) => write_all(&**stream, &mut prefixed(frames)?).await,
            Self::Memory(sender) => {
                for frame in frames.drain(..) {
                    sender.send(frame).await?;
                }
                Ok(())
            }
        }
    }
}

/// Returns the chunks of all frames, each frame preceded by its length.
fn prefixed(frames: &mut Vec<Frame>) -> io::Result<Vec<Bytes>> {
    let mut chunks = Vec::with_capacity(frames.iter().map(|frame| frame.len() + 1).sum());
    for frame in frames.drain(..) {
        let length: usize = frame.iter().map(Bytes::len).sum();
        let prefix =
            length_prefix(length).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        chunks.push(Bytes::copy_from_slice(&prefix));
        chunks.extend(frame);
    }
    Ok(chunks)
}

/// A stream that supports vectored writes.
trait Sink {
    fn try_write_vectored(&self, slices: &[IoSlice<'_>]) -> io::Result<usize>;
    fn writable(&self) -> impl Future<Output = io::Result<()>> + Send;
}

impl Sink for TcpStream {
    fn try_write_vectored(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        (**self).try_write_vectored(slices)
    }

    async fn writable(&self) -> io::Result<()> {
        (**self).writable().await
    }
}

impl Sink for LocalStream {
    fn try_write_vectored(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        (**self).try_write_vectored(slices)
    }

    async fn writable(&self) -> io::Result<()> {
        (**self).writable().await
    }
}

async fn write_all(stream: &(impl Sink + Sync), chunks: &mut [Bytes]) -> io::Result<()> {
    let mut first = 0;
    while first < chunks.len() {
        if chunks[first].is_empty() {
            first += 1;
            continue;
        }
        let end = chunks.len().min(first + SLICES_MAX);
        let mut written = {
            let slices: Vec<IoSlice<'_>> =
                chunks[first..end].iter().map(|chunk| IoSlice::new(chunk)).collect();
            match stream.try_write_vectored(&slices) {
                Ok(written) => written,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    drop(slices);
                    stream.writable().await?;
                    continue;
                }
                Err(error) => return Err(error),
            }
        };
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        while written > 0 {
            let part = written.min(chunks[first].len());
            chunks[first].advance(part);
            written -= part;
            if chunks[first].is_empty() {
                first += 1;
            }
        }
    }
    Ok(())
}

/// Writes vectored, so that small chunks share a TLS record.
async fn write_encrypted(stream: &mut WriteHalf<TlsStream>, chunks: &[Bytes]) -> io::Result<()> {
    let mut slices: Vec<IoSlice<'_>> = chunks.iter().map(|chunk| IoSlice::new(chunk)).collect();
    let mut rest = &mut slices[..];
    while !rest.is_empty() {
        match stream.write_vectored(rest).await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => IoSlice::advance_slices(&mut rest, written),
        }
    }
    stream.flush().await
}

impl FrameReader {
    /// Returns the count of arrivals from the network. It stays 0 for a local socket.
    pub(crate) fn arrivals(&self) -> Arrivals {
        match self {
            Self::Tcp(reader) => reader.arrivals.clone(),
            Self::Local(_) => Arrivals::default(),
            Self::Memory(receiver, ..) => receiver.arrivals(),
        }
    }

    /// Returns the next frame in one piece, or `None` if the peer closed the connection between frames.
    pub(crate) async fn recv(&mut self) -> io::Result<Option<Bytes>> {
        match self {
            Self::Tcp(reader) => reader.frame().await,
            Self::Local(reader) => reader.frame().await,
            Self::Memory(receiver, bytes_max, recycler) => {
                let Some(frame) = receiver.recv().await? else { return Ok(None) };
                check_length(frame.iter().map(Bytes::len).sum(), *bytes_max)?;
                Ok(Some(join(frame, recycler)))
            }
        }
    }
}

/// Joins the chunks of a frame; copies only if there are several.
fn join(mut frame: Frame, recycler: &Recycler) -> Bytes {
    if frame.len() == 1 {
        return frame.swap_remove(0);
    }
    let mut whole = recycler.take(frame.iter().map(Bytes::len).sum());
    for chunk in &frame {
        whole.extend_from_slice(chunk);
    }
    recycler.share(whole)
}

/// The broker has answered the first request with a TLS record.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.explain())]
pub(super) struct SpeaksTls;

impl Explain for SpeaksTls {
    fn explain(&self) -> Explanation {
        "this port uses TLS".with_hint("set `security.protocol` to SSL or SASL_SSL")
    }
}

pub(crate) struct TcpReader {
    source: Source,
    is_first_frame: bool,
    /// Received bytes that are not returned yet: small frames, and the beginnings of large ones.
    ahead: BytesMut,
    arrivals: Arrivals,
    bytes_max: usize,
    recycler: Recycler,
}

impl TcpReader {
    fn new(source: Source, bytes_max: usize, recycler: Recycler) -> Self {
        Self {
            source,
            is_first_frame: true,
            ahead: BytesMut::new(),
            arrivals: Arrivals::default(),
            bytes_max,
            recycler,
        }
    }

    async fn frame(&mut self) -> io::Result<Option<Bytes>> {
        loop {
            let mut missing = READ_BYTES;
            if let Some(prefix) = self.ahead.first_chunk::<4>() {
                if self.is_first_frame && prefix == b"HTTP" {
                    return Err(io::Error::new(
                        io::ErrorKind::InvalidData,
                        "this port speaks HTTP, not Kafka's protocol",
                    ));
                }
                // These bytes start a TLS alert (type 21, major version 3). As a frame length, they would mean over 350
                // MB.
                if std::mem::take(&mut self.is_first_frame) && prefix.starts_with(&[21, 3]) {
                    return Err(io::Error::new(io::ErrorKind::InvalidData, SpeaksTls));
                }
                let length = frame_length(*prefix, self.bytes_max)?;
                if self.ahead.len() >= 4 + length {
                    self.ahead.advance(4);
                    return Ok(Some(self.ahead.split_to(length).freeze()));
                }
                if length >= LARGE_BYTES {
                    self.ahead.advance(4);
                    return self.large(length).await.map(Some);
                }
                missing = missing.max(4 + length - self.ahead.len());
            }
            self.ahead.reserve(missing);
            if self.source.read_some(&mut self.ahead, missing).await? == 0 {
                return if self.ahead.is_empty() {
                    Ok(None)
                } else {
                    Err(io::ErrorKind::UnexpectedEof.into())
                };
            }
            self.arrivals.note();
        }
    }

    /// Reads a large frame. `ahead` may contain its beginning, but no bytes after its end.
    async fn large(&mut self, length: usize) -> io::Result<Bytes> {
        let mut frame = self.recycler.take(length.min(RESERVE_BYTES_MAX));
        frame.extend_from_slice(&self.ahead);
        self.ahead.clear();
        while frame.len() < length {
            let missing = length - frame.len();
            if frame.len() == frame.capacity() {
                frame.reserve_exact(missing.min(frame.len()));
            }
            if self.source.read_some(&mut frame, missing).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.arrivals.note();
        }
        Ok(self.recycler.share(frame))
    }
}

enum Source {
    Tcp(Arc<TcpStream>),
    Tls(ReadHalf<TlsStream>),
}

impl Source {
    /// Reads at least one byte and at most `bytes_max`, as far as there is room; 0 at the end of the stream.
    async fn read_some(&mut self, buffer: &mut impl BufMut, bytes_max: usize) -> io::Result<usize> {
        let mut buffer = buffer.limit(bytes_max);
        match self {
            Self::Tcp(stream) => loop {
                match stream.try_read_buf(&mut buffer) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => stream.readable().await?,
                    outcome => return outcome,
                }
            },
            Self::Tls(stream) => match stream.read_buf(&mut buffer).await {
                // Accept a close without TLS's `close_notify`. A truncated frame is still detected by its length.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
                outcome => outcome,
            },
        }
    }
}

pub(super) fn frame_length(prefix: [u8; 4], bytes_max: usize) -> io::Result<usize> {
    let length = usize::try_from(i32::from_be_bytes(prefix))
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "response with a negative length"))?;
    check_length(length, bytes_max)
}

fn check_length(bytes: usize, bytes_max: usize) -> io::Result<usize> {
    if bytes > bytes_max {
        return Err(io::Error::new(io::ErrorKind::InvalidData, Oversized { bytes, bytes_max }));
    }
    Ok(bytes)
}

/// A frame is longer than the limit.
#[derive(Debug, thiserror::Error)]
#[error("response of {bytes} bytes exceeds headwater.receive.bytes.max={bytes_max}")]
pub(super) struct Oversized {
    pub(super) bytes: usize,
    pub(super) bytes_max: usize,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_lengths_are_bounded() {
        assert_eq!(frame_length(5_i32.to_be_bytes(), 10).unwrap(), 5);
        assert!(frame_length(11_i32.to_be_bytes(), 10).is_err());
        assert!(frame_length((-1_i32).to_be_bytes(), 10).is_err());
        assert!(frame_length(i32::MAX.to_be_bytes(), 1 << 28).is_err());
    }

    #[tokio::test]
    async fn frames_of_any_size_arrive_whole_over_tcp() {
        let listener = headwater_env::net::listen("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (near, far) = tokio::join!(headwater_env::net::connect("127.0.0.1", port), listener.accept());
        let (mut writer, _keep) = over_tcp(near.unwrap(), 1 << 28, Recycler::new(0));
        let (_keep_too, mut reader) = over_tcp(far.unwrap().0, 1 << 28, Recycler::new(1 << 20));
        let sizes =
            [0_usize, 1, 70_000, 80_000, 9_000_000, 3, LARGE_BYTES, LARGE_BYTES - 1, 65_000, 66_000, 5];
        let sending = async {
            let mut frames: Vec<Frame> =
                sizes.iter().map(|size| vec![Bytes::from(vec![*size as u8; *size])]).collect();
            writer.send(&mut frames).await.unwrap();
        };
        let receiving = async {
            for size in sizes {
                let frame = reader.recv().await.unwrap().unwrap();
                assert_eq!(frame.len(), size);
                assert!(frame.iter().all(|byte| *byte == size as u8));
            }
        };
        tokio::join!(sending, receiving);
    }
}
