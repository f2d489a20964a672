//! The four codecs, with the framing of Kafka's Java client.
//!
//! Callers pass a limit for the decompressed size, because a kilobyte of zstd can expand to gigabytes. Contexts that
//! are expensive to create (zstd, inflate, the lz4 hash table) are thread-locals.

mod buffer;
mod encode;
mod small;
mod snappy;
mod stream;

use std::io::{self, Read};

pub use buffer::{DECOMPRESSED_BYTES_MAX, DecompressBuffer};
pub(crate) use encode::compress_stream;
pub use encode::{CompressError, compress, compress_into};
pub(crate) use stream::with_stream;

use crate::Compression;

/// Decompresses `source` into a new vector of at most `limit` bytes.
///
/// Use a [`DecompressBuffer`] to read more than one batch.
///
/// # Errors
/// [`DecompressError`] if the result exceeds `limit` bytes, or if the data is invalid.
pub fn decompress(codec: Compression, source: &[u8], limit: usize) -> Result<Vec<u8>, DecompressError> {
    let mut buffer = DecompressBuffer::new();
    buffer.decompress(codec, source, limit)?;
    Ok(buffer.into_vec())
}

/// Decompresses deflate data, with or without the header of zlib. No batch has this codec, but some values do. Returns
/// `None` if the result exceeds `limit` bytes.
///
/// # Errors
/// The data is invalid.
pub fn inflate(source: &[u8], is_zlib: bool, limit: usize) -> io::Result<Option<Vec<u8>>> {
    let reader: &mut dyn Read = match is_zlib {
        true => &mut flate2::bufread::ZlibDecoder::new(source),
        false => &mut flate2::bufread::DeflateDecoder::new(source),
    };
    let mut bytes = Vec::new();
    reader.take((limit as u64).saturating_add(1)).read_to_end(&mut bytes)?;
    Ok((bytes.len() <= limit).then_some(bytes))
}

/// Why records could not be decompressed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecompressError {
    /// The decompressed data exceeds the limit. It is not necessarily corrupt.
    #[error("the {codec} data exceeds {limit} bytes when decompressed")]
    TooLarge {
        /// The codec.
        codec: Compression,
        /// The limit, in bytes.
        limit: usize,
    },
    /// The data is invalid or incomplete.
    #[error("invalid {codec} data: {reason}")]
    Invalid {
        /// The codec.
        codec: Compression,
        /// The error message of the codec.
        reason: String,
    },
}

impl DecompressError {
    /// Converts an error of a stream. A wrapped [`DecompressError`] is unwrapped.
    pub(crate) fn from_io(codec: Compression, error: std::io::Error) -> DecompressError {
        error.downcast().unwrap_or_else(|error| DecompressError::invalid(codec, error))
    }

    pub(crate) fn invalid(codec: Compression, reason: impl ToString) -> DecompressError {
        DecompressError::Invalid { codec, reason: reason.to_string() }
    }
}
