//! Reads a partition's log in this process.
//!
//! A slice keeps its segment file open, so retention may delete the file meanwhile. Sealed segments are mapped into
//! memory if columns point into them. Everything else is read with `pread` into a buffer that is reused when no array
//! uses it any more: a failing disk then causes an error, while access to a mapped file would kill the process.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use headwater_client::IsolationLevel;
use headwater_env::{DiskFile, FileMap};
use headwater_log::{Isolation as LogIsolation, Log, ReadError, Slice, StorageError};
use headwater_record::Uuid;

use super::error::{FilePosition, SourceError};
use super::topic_state::Cluster;
use super::{Bounds, PartitionSource, RawBatches};
use crate::interrupt::Interrupt;
use crate::tables::projection::BytesLayout;

impl From<ReadError> for SourceError {
    fn from(error: ReadError) -> SourceError {
        match error {
            ReadError::OffsetOutOfRange { offset, log_start, log_end } => {
                SourceError::OffsetOutOfRange { offset, start: log_start, end: log_end }
            }
            ReadError::Storage(error) => SourceError::Storage(error),
        }
    }
}

pub(super) fn log_isolation(level: IsolationLevel) -> LogIsolation {
    match level {
        IsolationLevel::ReadUncommitted => LogIsolation::HighWatermark,
        IsolationLevel::ReadCommitted => LogIsolation::LastStable,
    }
}

/// Reads slices of a log into memory.
pub struct SegmentReader {
    layout: BytesLayout,
    mapped: Option<(Arc<DiskFile>, Bytes)>,
    spare: Bytes,
}

impl SegmentReader {
    /// Creates a reader for columns with this layout.
    pub fn new(layout: BytesLayout) -> SegmentReader {
        SegmentReader { layout, mapped: None, spare: Bytes::new() }
    }

    /// Reads the bytes of `slice`.
    ///
    /// # Errors
    /// The I/O error of the disk.
    pub fn read(&mut self, slice: Slice) -> Result<RawBatches, SourceError> {
        let failed = |error: std::io::Error| {
            SourceError::Storage(StorageError::Read { path: slice.path.clone(), error: Arc::new(error) })
        };
        let bytes = if let Some(file) = &slice.file
            && slice.sealed
            && self.layout == BytesLayout::View
        {
            let map = self.map(file).map_err(failed)?;
            let start = usize::try_from(slice.position).unwrap_or(usize::MAX).min(map.len());
            let length = usize::try_from(slice.length).unwrap_or(usize::MAX).min(map.len() - start);
            map.slice(start..start + length)
        } else {
            self.copy(&slice).map_err(failed)?
        };
        let file = Some(FilePosition { path: slice.path, position: slice.position });
        Ok(RawBatches { aborted: slice.aborted, file, ..RawBatches::new(bytes) })
    }

    /// Maps the whole file, once for consecutive slices of it.
    fn map(&mut self, file: &Arc<DiskFile>) -> std::io::Result<Bytes> {
        if let Some((known, bytes)) = &self.mapped
            && Arc::ptr_eq(known, file)
        {
            return Ok(bytes.clone());
        }
        let map: FileMap = file.map()?;
        let bytes = Bytes::from_owner(map);
        self.mapped = Some((file.clone(), bytes.clone()));
        Ok(bytes)
    }

    fn copy(&mut self, slice: &Slice) -> std::io::Result<Bytes> {
        // The length is limited by the log's segment size, not by data in the file.
        let length = usize::try_from(slice.length).map_err(std::io::Error::other)?;
        let mut buffer = std::mem::take(&mut self.spare).try_into_mut().unwrap_or_else(|_| BytesMut::new());
        buffer.resize(length, 0);
        slice.read_start(&mut buffer)?;
        let bytes = buffer.freeze();
        self.spare = bytes.clone();
        Ok(bytes)
    }
}

/// A source that reads a log in this process.
pub struct LogSource {
    topic: Arc<str>,
    partition: i32,
    log: Log,
    isolation: IsolationLevel,
    reader: SegmentReader,
    cluster: Option<Cluster>,
}

impl LogSource {
    /// Creates a source for the given partition of `log`, for columns with this layout.
    pub fn new(
        topic: impl Into<Arc<str>>,
        partition: i32,
        log: Log,
        isolation: IsolationLevel,
        layout: BytesLayout,
    ) -> LogSource {
        LogSource {
            topic: topic.into(),
            partition,
            log,
            isolation,
            reader: SegmentReader::new(layout),
            cluster: None,
        }
    }

    /// Adds the cluster of the log, which knows the origins and the settings of the topic.
    #[must_use]
    pub fn in_cluster(self, cluster: Cluster) -> LogSource {
        LogSource { cluster: Some(cluster), ..self }
    }
}

impl PartitionSource for LogSource {
    fn topic(&self) -> &Arc<str> {
        &self.topic
    }

    fn topic_id(&self) -> Uuid {
        self.log.identity().topic_id
    }

    fn partition(&self) -> i32 {
        self.partition
    }

    fn cluster(&self) -> Option<Cluster> {
        self.cluster.clone()
    }

    fn bounds(&mut self, _: &dyn Interrupt) -> Result<Bounds, SourceError> {
        Ok(bounds_of(self.log.progress(), self.isolation))
    }

    fn offset_for_timestamp(
        &mut self,
        timestamp: i64,
        _: &dyn Interrupt,
    ) -> Result<Option<i64>, SourceError> {
        Ok(self.log.offset_for_timestamp(timestamp)?.map(|found| found.offset))
    }

    fn read(&mut self, offset: i64, bytes_max: usize, _: &dyn Interrupt) -> Result<RawBatches, SourceError> {
        let slice = self.log.read(offset, bytes_max as u64, true, log_isolation(self.isolation))?;
        self.reader.read(slice)
    }
}

pub(super) fn bounds_of(progress: headwater_log::Progress, isolation: IsolationLevel) -> Bounds {
    let end = match isolation {
        IsolationLevel::ReadUncommitted => progress.high_watermark,
        IsolationLevel::ReadCommitted => progress.last_stable,
    };
    let start = progress.log_start;
    Bounds { start, end: end.max(start), high_watermark: progress.high_watermark.max(start) }
}
