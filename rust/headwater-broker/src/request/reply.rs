//! A reply: the response header and body as a list of chunks, each either bytes or a range of a segment file.
//!
//! Each kind of connection sends them its own way. TCP uses vectored writes for bytes and `sendfile` for file ranges,
//! local connections pass a file descriptor for large ranges, and TLS and memory connections read the ranges. The
//! connection also adds the length prefix.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use headwater_env::{DiskFile, Env};
use headwater_protocol::{EncodeError, ErrorCode, Message, RequestHeader, ResponseHeader, Writer, frame};

use crate::request::context::RequestContext;

/// Larger file ranges are read on the blocking pool, because they may not be in the page cache.
const INLINE_READ_BYTES_MAX: usize = 1024 * 1024;

/// A piece of a reply.
pub(crate) enum Chunk {
    /// Encoded bytes.
    Bytes(Bytes),
    /// A range of a segment file.
    File(FileRange),
}

/// A range of a segment file. Its bytes never change: logs are append-only, and truncation only removes records above
/// the high watermark, where clients cannot read.
pub(crate) struct FileRange {
    /// The open file, which stays readable after the segment is deleted.
    pub(crate) file: Arc<DiskFile>,
    /// The start of the range, in bytes.
    pub(crate) position: u64,
    /// The length of the range, in bytes.
    pub(crate) length: usize,
}

impl Chunk {
    /// Returns the memory that it uses. The bytes of a file range stay on disk.
    pub(crate) fn bytes_in_memory(&self) -> usize {
        size_of::<Self>() + if let Chunk::Bytes(bytes) = self { bytes.len() } else { 0 }
    }

    /// Returns the length in bytes.
    pub(crate) fn length(&self) -> usize {
        match self {
            Chunk::Bytes(bytes) => bytes.len(),
            Chunk::File(range) => range.length,
        }
    }
}

impl FileRange {
    /// Reads the range, on the blocking pool if it is large.
    pub(crate) async fn read(self, env: &Env) -> io::Result<Bytes> {
        match self.length > INLINE_READ_BYTES_MAX {
            true => env.blocking(move || self.read_now()).await,
            false => self.read_now(),
        }
    }

    /// Reads the range on the current thread.
    pub(crate) fn read_now(self) -> io::Result<Bytes> {
        let mut bytes = vec![0; self.length];
        self.file.read_exact_at(&mut bytes, self.position)?;
        Ok(Bytes::from(bytes))
    }
}

/// Returns the length prefix that precedes a reply in a byte stream.
pub(crate) fn length_prefix(chunks: &[Chunk]) -> io::Result<Bytes> {
    let length: usize = chunks.iter().map(Chunk::length).sum();
    let prefix = frame::length_prefix(length).map_err(io::Error::other)?;
    Ok(Bytes::copy_from_slice(&prefix))
}

/// The reply to one request.
pub(crate) struct Reply {
    /// `None` for a request that has no response (`acks=0`).
    pub(crate) chunks: Option<Vec<Chunk>>,
    /// How long the connection stops reading after this reply, in milliseconds (KIP-219).
    pub(crate) throttle_ms: i32,
}

/// An error that closes the connection instead of producing a response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandlerError {
    /// The body does not match its version. Kafka also disconnects, since the rest of the stream cannot be trusted.
    #[error("malformed request: {0}")]
    Malformed(#[from] headwater_protocol::DecodeError),
    /// The response has values that this version cannot represent: a bug in the handler.
    #[error("cannot encode the response: {0}")]
    Encode(#[from] EncodeError),
    /// The protocol has no error response for this case, so Kafka disconnects too.
    #[error("{0}")]
    Disconnect(&'static str),
    /// The broker does not serve this version of the request, and no response can say so.
    #[error("the client sent version {version} of {api}, but this broker only supports {min} to {max}")]
    UnsupportedVersion { api: &'static str, version: i16, min: i16, max: i16 },
    /// The broker serves no version of this request.
    #[error("the client sent version {version} of {api}, but this broker does not support that request")]
    UnsupportedApi { api: &'static str, version: i16 },
    /// The broker does not know the request.
    #[error("the client sent version {version} of an unknown request with the API key {key}")]
    UnknownApi { key: i16, version: i16 },
    /// The requests and responses of the user take too much memory.
    #[error("{0}")]
    OverBudget(#[from] crate::budgets::OverBudget),
    /// The sender should try another node, or this one later.
    #[error("the broker is starting or stopping")]
    NotRunning,
    /// The sender should try another node, which has newer metadata.
    #[error("the broker is cut off from the cluster")]
    Isolated,
}

/// The error code and the message of a response.
pub(crate) type Failure = (ErrorCode, Option<String>);

/// The outcome of a handler.
pub(crate) type HandlerResult = Result<Reply, HandlerError>;

impl Reply {
    /// Returns the memory that it uses.
    pub(crate) fn bytes_in_memory(&self) -> usize {
        self.chunks.iter().flatten().map(Chunk::bytes_in_memory).sum()
    }

    /// Returns the reply to a request that expects no response.
    pub(crate) fn none(throttle_ms: i32) -> Reply {
        Reply { chunks: None, throttle_ms }
    }

    /// Encodes the response to a request that has reached no handler.
    pub(crate) fn to<M: Message>(request: &RequestHeader, response: &M) -> HandlerResult {
        let writer =
            frame::encode_response(response, request.api_key, request.api_version, request.correlation_id)?;
        Ok(Reply::from_writer(writer, 0))
    }

    /// Encodes `response` in the version of the request.
    pub(crate) fn message<M: Message>(
        context: &RequestContext,
        response: &M,
        throttle_ms: i32,
    ) -> Result<Reply, HandlerError> {
        let mut writer = Reply::begin(context)?;
        response.encode(&mut writer, context.api_version)?;
        Ok(Reply::from_writer(writer, throttle_ms))
    }

    /// Returns a writer that already contains the response header.
    pub(crate) fn begin(context: &RequestContext) -> Result<Writer, HandlerError> {
        let mut writer = Writer::new();
        let header = ResponseHeader { correlation_id: context.correlation_id };
        header.encode(&mut writer, context.api_key, context.api_version)?;
        Ok(writer)
    }

    /// Turns the contents of `writer` into a reply.
    pub(crate) fn from_writer(writer: Writer, throttle_ms: i32) -> Reply {
        let chunks = writer.into_chunks().into_iter().map(Chunk::Bytes).collect();
        Reply { chunks: Some(chunks), throttle_ms }
    }
}
