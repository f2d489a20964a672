//! A reusable buffer for decompressed records.

use std::io::Read;

use super::{DecompressError, small, snappy, with_stream};
use crate::Compression;

/// Initial size of the buffer, as a multiple of the compressed size.
const GROWTH_FIRST: usize = 4;
const SIZE_MIN: usize = 4 * 1024;

/// The largest decompressed size of a batch that consumers read, in bytes. Brokers accept no larger ones.
pub const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

/// Memory for decompressed records, which is reused for each batch.
#[derive(Debug, Default)]
pub struct DecompressBuffer {
    // The length is larger than `filled`: the bytes stay initialized, so that reuse does not zero them again.
    bytes: Vec<u8>,
    filled: usize,
}

impl DecompressBuffer {
    /// Creates an empty buffer.
    pub fn new() -> DecompressBuffer {
        DecompressBuffer::default()
    }

    /// Decompresses `source` and returns the result, which is valid until the next call.
    ///
    /// # Errors
    /// [`DecompressError`] if the result exceeds `limit` bytes, or if the data is invalid.
    pub fn decompress(
        &mut self,
        codec: Compression,
        source: &[u8],
        limit: usize,
    ) -> Result<&[u8], DecompressError> {
        self.filled = 0;
        let done = match codec {
            Compression::None if source.len() > limit => Err(DecompressError::TooLarge { codec, limit }),
            Compression::None => {
                self.grow(source.len()).copy_from_slice(source);
                Ok(())
            }
            // Blocks are decoded directly into the buffer, without a stream.
            Compression::Snappy => snappy::decompress(source, limit, self),
            _ => self.read_compressed(codec, source, limit),
        };
        if let Err(error) = done {
            self.filled = 0;
            return Err(error);
        }
        Ok(self.bytes())
    }

    /// Returns the result of the last call; empty if it failed.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes[..self.filled]
    }

    /// Returns the result of the last call as a vector.
    pub fn into_vec(mut self) -> Vec<u8> {
        self.bytes.truncate(self.filled);
        self.bytes
    }

    /// Returns the capacity of the buffer in bytes.
    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Appends `length` bytes and returns them for writing.
    pub(super) fn grow(&mut self, length: usize) -> &mut [u8] {
        let start = self.filled;
        self.filled += length;
        if self.bytes.len() < self.filled {
            self.bytes.resize(self.filled, 0);
        }
        &mut self.bytes[start..self.filled]
    }

    fn read_compressed(
        &mut self,
        codec: Compression,
        source: &[u8],
        limit: usize,
    ) -> Result<(), DecompressError> {
        let first = source.len().saturating_mul(GROWTH_FIRST).max(SIZE_MIN).min(limit.saturating_add(1));
        if self.bytes.len() < first {
            self.bytes.resize(first, 0);
        }
        let room = self.bytes.len().min(limit);
        match small::decompress(codec, source, &mut self.bytes[..room]) {
            Some(length) => self.filled = length,
            None => with_stream(codec, source, limit, |reader| self.read_all(codec, reader, limit))?,
        }
        Ok(())
    }

    fn read_all(
        &mut self,
        codec: Compression,
        reader: &mut dyn Read,
        limit: usize,
    ) -> Result<(), DecompressError> {
        // Reading one byte more than the limit shows whether the data exceeds it.
        let most = limit.saturating_add(1);
        loop {
            if self.filled == self.bytes.len() {
                let doubled = self.bytes.len().saturating_mul(2).min(most);
                self.bytes.resize(doubled, 0);
            }
            let end = self.bytes.len().min(most);
            let count = reader
                .read(&mut self.bytes[self.filled..end])
                .map_err(|error| DecompressError::from_io(codec, error))?;
            if count == 0 {
                return Ok(());
            }
            self.filled += count;
            if self.filled > limit {
                return Err(DecompressError::TooLarge { codec, limit });
            }
        }
    }
}
