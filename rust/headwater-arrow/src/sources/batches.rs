//! The bytes that a source returns.
//!
//! A local log only returns where its batches are, so that the thread which decodes them also reads them. A slice
//! keeps its segment file open, so retention may delete the file meanwhile. Sealed segments are mapped into memory if
//! the result points into them. Everything else is read with `pread` into a buffer that is reused when no array uses it
//! any more: a failing disk then causes an error, while access to a mapped file would kill the process.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use headwater_client::FetchedPartition;
use headwater_env::DiskFile;
use headwater_env::sync::Mutex;
use headwater_log::{Slice, StorageError};
use headwater_record::{AbortedTransaction, BatchHeader, batches};

use super::error::{FilePosition, SourceError};

/// The maximum number of buffers that are tracked for reuse. A reader that keeps its results keeps their buffers too.
const BUFFERS_MAX: usize = 64;

/// Consecutive batches as in the log; the last one may be incomplete.
#[derive(Clone, Debug, Default)]
pub struct RawBatches {
    /// The bytes, starting with a batch. May be a mapped file, which stays mapped as long as they are in use.
    pub bytes: Bytes,
    /// Aborted transactions with records in these batches.
    pub aborted: Vec<AbortedTransaction>,
    /// The position of the bytes, if they were read from a file.
    pub file: Option<FilePosition>,
    /// Whether the CRCs have been checked already, or checking is disabled.
    pub verified: bool,
    /// The offset after these batches, if the source knows it. It may be after skipped batches that are not included,
    /// and then `bytes` may be empty.
    pub end_offset: Option<i64>,
}

impl RawBatches {
    /// Creates batches whose CRCs are not verified yet.
    pub fn new(bytes: Bytes) -> RawBatches {
        RawBatches { bytes, ..RawBatches::default() }
    }

    /// Converts the result of a consumer's fetch.
    pub fn fetched(fetched: FetchedPartition) -> RawBatches {
        RawBatches {
            bytes: fetched.bytes,
            aborted: fetched.aborted,
            file: None,
            verified: !fetched.checksums_due,
            end_offset: Some(fetched.end_offset),
        }
    }

    /// Removes the first whole batches, until they have `bytes_min` bytes, and returns them with the header of the last.
    pub(crate) fn split_off(&mut self, bytes_min: usize) -> Option<(RawBatches, BatchHeader)> {
        let mut iter = batches(&self.bytes);
        let mut last = None;
        let aborted = self.aborted.clone();
        while (last.is_none() || iter.position() < bytes_min)
            && let Some(Ok(batch)) = iter.next()
        {
            let header = last.insert(*batch.header());
            if header.is_control() {
                // The marker ends the transaction. Without it, the entry would hide the producer's later records too.
                self.aborted.retain(|one| {
                    one.producer_id != header.producer_id || one.first_offset > header.base_offset
                });
            }
        }
        let length = iter.position();
        let last = last?;
        let file = self.file.clone();
        if let Some(file) = &mut self.file {
            file.position += length as u64;
        }
        let bytes = self.bytes.split_to(length);
        let end_offset = Some(last.next_offset());
        Some((RawBatches { bytes, aborted, file, verified: self.verified, end_offset }, last))
    }
}

/// The result of a read.
pub enum Stored {
    /// The batches are in memory.
    Loaded(RawBatches),
    /// They are in a local file.
    InLog(LogBatches),
}

impl Stored {
    /// Returns the batches, and reads them if necessary.
    ///
    /// # Errors
    /// The I/O error of the disk.
    pub fn load(&self) -> Result<RawBatches, SourceError> {
        match self {
            Stored::Loaded(raw) => Ok(raw.clone()),
            Stored::InLog(batches) => batches.load(),
        }
    }

    /// Returns their size.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Stored::Loaded(raw) => raw.bytes.len(),
            Stored::InLog(batches) => batches.length(),
        }
    }
}

/// Whole batches in a segment file.
pub struct LogBatches {
    slice: Slice,
    /// The header of the last batch.
    pub(crate) last: BatchHeader,
    buffers: Arc<Mutex<Vec<Bytes>>>,
}

impl LogBatches {
    fn length(&self) -> usize {
        // The length is limited by the size of the read or of one batch, not by data in the file.
        usize::try_from(self.slice.length).unwrap_or(usize::MAX)
    }

    fn load(&self) -> Result<RawBatches, SourceError> {
        let mut buffers = self.buffers.lock();
        let unused = buffers.iter().rposition(Bytes::is_unique).map(|index| buffers.remove(index));
        drop(buffers);
        // The buffer keeps its length, so only a part that it has never had is filled with zeros.
        let mut buffer = unused.and_then(|unused| unused.try_into_mut().ok()).unwrap_or_default();
        if buffer.len() < self.length() {
            buffer = BytesMut::zeroed(self.length() + self.length() / 8);
        }
        self.slice.read_start(&mut buffer[..self.length()]).map_err(|error| failed(&self.slice, error))?;
        let buffer = buffer.freeze();
        let mut buffers = self.buffers.lock();
        if buffers.len() < BUFFERS_MAX {
            buffers.push(buffer.clone());
        }
        Ok(of_slice(&self.slice, buffer.slice(..self.length()), Some(self.last)))
    }
}

/// Turns the slices of logs into results.
#[derive(Default)]
pub(super) struct SegmentReader {
    pub(super) maps_files: bool,
    mapped: Option<(Arc<DiskFile>, Bytes)>,
    buffers: Arc<Mutex<Vec<Bytes>>>,
}

impl SegmentReader {
    pub(super) fn read(
        &mut self,
        (slice, last): (Slice, Option<BatchHeader>),
    ) -> Result<Stored, SourceError> {
        let bytes = match (&slice.file, last) {
            (Some(file), Some(_)) if slice.sealed && self.maps_files => {
                let map = self.map(file).map_err(|error| failed(&slice, error))?;
                let start = usize::try_from(slice.position).unwrap_or(usize::MAX).min(map.len());
                let length = usize::try_from(slice.length).unwrap_or(usize::MAX).min(map.len() - start);
                map.slice(start..start + length)
            }
            (_, Some(last)) => {
                return Ok(Stored::InLog(LogBatches { slice, last, buffers: self.buffers.clone() }));
            }
            // The decoder reports what is wrong with these bytes.
            (_, None) => {
                let mut bytes = Vec::new();
                slice.read_into(&mut bytes).map_err(|error| failed(&slice, error))?;
                bytes.into()
            }
        };
        Ok(Stored::Loaded(of_slice(&slice, bytes, None)))
    }

    /// Maps the whole file, once for consecutive slices of it.
    fn map(&mut self, file: &Arc<DiskFile>) -> std::io::Result<Bytes> {
        if let Some((known, bytes)) = &self.mapped
            && Arc::ptr_eq(known, file)
        {
            return Ok(bytes.clone());
        }
        let bytes = Bytes::from_owner(file.map()?);
        self.mapped = Some((file.clone(), bytes.clone()));
        Ok(bytes)
    }
}

fn of_slice(slice: &Slice, bytes: Bytes, last: Option<BatchHeader>) -> RawBatches {
    let file = Some(FilePosition { path: slice.path.clone(), position: slice.position });
    let end_offset = last.map(|last| last.next_offset());
    RawBatches { bytes, aborted: slice.aborted.clone(), file, verified: false, end_offset }
}

fn failed(slice: &Slice, error: std::io::Error) -> SourceError {
    SourceError::Storage(StorageError::Read { path: slice.path.clone(), error: Arc::new(error) })
}
