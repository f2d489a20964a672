//! Converts a batch to another codec, as brokers do for a topic's `compression.type`.
//!
//! Only the codec, the length and the checksum change.

use std::io::{self, Write};

use crate::attributes::CODEC_MASK;
use crate::compression::{compress_into, compress_stream, with_stream};
use crate::filter::finish;
use crate::{
    BATCH_OVERHEAD, BatchError, BatchHeader, BatchView, BuildError, CompressError, Compression,
    DecompressError,
};

/// Why a batch could not be converted to another codec.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecompressError {
    /// The result exceeds the allowed size.
    #[error("the batch exceeds {limit} bytes when compressed with {codec}")]
    TooLarge {
        /// The new codec.
        codec: Compression,
        /// The largest size allowed, in bytes.
        limit: usize,
    },
    /// The batch cannot be read.
    #[error(transparent)]
    Read(#[from] BatchError),
    /// The result cannot be written.
    #[error(transparent)]
    Build(#[from] BuildError),
}

/// Returns the batch compressed with `codec` at `level` (`None`: Kafka's default), in at most `size_max` bytes.
/// Compressed records are converted as a stream, so that memory use is bounded.
///
/// # Errors
/// [`RecompressError`]. The records are not checked, so validate the batch before.
pub fn recompress(
    view: &BatchView<'_>,
    codec: Compression,
    level: Option<i32>,
    size_max: usize,
) -> Result<Vec<u8>, RecompressError> {
    let header = view.header();
    let failed = |reason: String| BuildError::Compress(CompressError { codec, reason });
    let mut batch = vec![0; BATCH_OVERHEAD];
    match header.compression()? {
        // Compress a large input with zstd as a stream. In a single call, its tables would grow with the input.
        Compression::None if codec != Compression::Zstd || view.encoded_records().len() <= 1 << 20 => {
            compress_into(codec, level, view.encoded_records(), &mut batch).map_err(BuildError::from)?;
        }
        source => {
            let mut target = Bounded { bytes: &mut batch, size_max, is_full: false };
            let done = with_stream(source, view.encoded_records(), usize::MAX, |reader| {
                compress_stream(codec, level, reader, &mut target)
                    .map_err(|error| DecompressError::from_io(source, error))
            });
            if target.is_full {
                return Err(RecompressError::TooLarge { codec, limit: size_max });
            }
            done.map_err(|error| failed(error.to_string()))?;
        }
    }
    if batch.len() > size_max {
        return Err(RecompressError::TooLarge { codec, limit: size_max });
    }
    let attributes = (header.attributes & !CODEC_MASK) | codec as i16;
    Ok(finish(BatchHeader { attributes, ..*header }, batch)?)
}

/// A writer into a vector of at most `size_max` bytes.
struct Bounded<'a> {
    bytes: &'a mut Vec<u8>,
    size_max: usize,
    is_full: bool,
}

impl Write for Bounded<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes.len() + bytes.len() > self.size_max {
            self.is_full = true;
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
