//! Reading batches from a buffer without copying.

use std::iter::FusedIterator;

use crate::error::BatchError;
use crate::header::{ATTRIBUTES_AT, BATCH_OVERHEAD, BatchHeader};
use crate::record::record_timestamp;
use crate::scan::{ScanError, scan_compressed};
use crate::{Compression, DecompressBuffer, RecordIter};

/// One complete batch. Its size has been checked, but not its CRC.
#[derive(Clone, Copy, Debug)]
pub struct BatchView<'a> {
    header: BatchHeader,
    bytes: &'a [u8],
}

impl<'a> BatchView<'a> {
    /// Reads the batch at the start of `bytes` and ignores what follows.
    ///
    /// # Errors
    /// Errors of [`BatchHeader::parse`], and [`BatchError::Incomplete`] if `bytes` ends before the batch does.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Result<BatchView<'a>, BatchError> {
        let header = BatchHeader::parse(bytes)?;
        match bytes.get(..header.size()) {
            Some(bytes) => Ok(BatchView { header, bytes }),
            None => Err(BatchError::Incomplete { needed: header.size(), available: bytes.len() }),
        }
    }

    /// Returns the header.
    #[inline]
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Returns the whole batch, including the header.
    #[inline]
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Returns the encoded records, which may be compressed.
    #[inline]
    pub fn encoded_records(&self) -> &'a [u8] {
        &self.bytes[BATCH_OVERHEAD..]
    }

    /// Checks the CRC.
    ///
    /// # Errors
    /// [`BatchError::Crc`] with both values.
    #[inline]
    pub fn verify_crc(&self) -> Result<(), BatchError> {
        let computed = crate::crc32c(&self.bytes[ATTRIBUTES_AT..]);
        if computed == self.header.crc {
            return Ok(());
        }
        Err(BatchError::Crc { stored: self.header.crc, computed })
    }

    /// Returns the records. Compressed ones are decompressed into `buffer`.
    ///
    /// # Errors
    /// [`BatchError::UnknownCodec`], [`BatchError::Decompress`] (also if the decompressed records exceed `limit`
    /// bytes), and [`BatchError::RecordCount`].
    pub fn records<'b>(
        &self,
        buffer: &'b mut DecompressBuffer,
        limit: usize,
    ) -> Result<RecordIter<'b>, BatchError>
    where
        'a: 'b,
    {
        let bytes = match self.header.compression()? {
            Compression::None => self.encoded_records(),
            codec => buffer.decompress(codec, self.encoded_records(), limit)?,
        };
        RecordIter::new(&self.header, bytes)
    }

    /// Returns the create time and the offset of the first record that reaches both `timestamp` and `offset`. Reads the
    /// records as a stream, so they are never in memory at once.
    ///
    /// # Errors
    /// If the records are invalid, or exceed `limit` bytes.
    pub fn first_reaching(
        &self,
        timestamp: i64,
        offset: i64,
        limit: usize,
    ) -> Result<Option<(i64, i64)>, BatchError> {
        let BatchHeader { base_timestamp, base_offset, record_count, .. } = self.header;
        let count = u32::try_from(record_count).map_err(|_| BatchError::RecordCount { record_count })?;
        let mut first = None;
        let codec = self.header.compression()?;
        let scanned = scan_compressed(codec, self.encoded_records(), limit, count, |_, record| {
            let time = record_timestamp(None, base_timestamp, record.timestamp_delta);
            let at = base_offset.wrapping_add(record.offset_delta.into());
            if first.is_none() && time >= timestamp && at >= offset {
                first = Some((time, at));
            }
        });
        match scanned {
            Ok(()) => Ok(first),
            Err(ScanError::Record { index, defect }) => Err(BatchError::Record { index, defect }),
            Err(ScanError::Decompress(error)) => Err(error.into()),
        }
    }
}

/// Iterates over the batches in `buffer`, for example of a fetch response.
///
/// An incomplete batch at the end is ignored, because the byte limit of a fetch may cut off the last one. See
/// [`BatchIter::position`] and [`BatchIter::remaining`].
pub fn batches(buffer: &[u8]) -> BatchIter<'_> {
    BatchIter { buffer, position: 0, failed: false }
}

/// Iterates over the batches of a buffer. Ends after the first error.
#[derive(Clone, Debug)]
pub struct BatchIter<'a> {
    buffer: &'a [u8],
    position: usize,
    failed: bool,
}

impl<'a> BatchIter<'a> {
    /// Returns the position of the next batch, or of the bytes that could not be read.
    #[inline]
    pub fn position(&self) -> usize {
        self.position
    }

    /// Returns the bytes that were not read yet. At the end, this is the incomplete last batch.
    #[inline]
    pub fn remaining(&self) -> &'a [u8] {
        &self.buffer[self.position..]
    }
}

impl<'a> Iterator for BatchIter<'a> {
    type Item = Result<BatchView<'a>, BatchError>;

    #[inline]
    fn next(&mut self) -> Option<Result<BatchView<'a>, BatchError>> {
        if self.failed {
            return None;
        }
        match BatchView::new(self.remaining()) {
            Ok(batch) => {
                self.position += batch.bytes.len();
                Some(Ok(batch))
            }
            Err(BatchError::Incomplete { .. }) => None,
            Err(error) => {
                self.failed = true;
                Some(Err(error))
            }
        }
    }
}

impl FusedIterator for BatchIter<'_> {}
