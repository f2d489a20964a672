//! An index of the records of a batch, for callers that repeatedly cut a few records out of the same batch.

use std::ops::Range;

use crate::attributes::CODEC_MASK;
use crate::filter::finish;
use crate::{BATCH_OVERHEAD, BatchError, BatchHeader, BatchView, Compression, DecompressBuffer, RecordIter};

/// The decompressed records of a batch, with their positions.
#[derive(Debug)]
pub struct IndexedBatch {
    header: BatchHeader,
    records: Vec<u8>,
    /// The offset of each record, and where it starts in `records`.
    starts: Vec<(i64, usize)>,
}

impl IndexedBatch {
    /// Reads a batch that decompresses to at most `limit` bytes.
    ///
    /// # Errors
    /// If the batch is larger, or its checksum or a record is invalid.
    pub fn new(view: &BatchView<'_>, limit: usize) -> Result<Self, BatchError> {
        view.verify_crc()?;
        let header = *view.header();
        let records = match header.compression()? {
            Compression::None => view.encoded_records().to_vec(),
            codec => DecompressBuffer::new().decompress(codec, view.encoded_records(), limit)?.to_vec(),
        };
        let mut reader = RecordIter::new(&header, &records)?;
        let mut starts = Vec::new();
        let mut start = 0;
        while let Some(record) = reader.next_record() {
            starts.push((record.offset, start));
            start = records.len() - reader.mark().left;
        }
        reader.finish()?;
        Ok(IndexedBatch { header, records, starts })
    }

    /// Returns the header of the whole batch.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Returns the memory that it uses, in bytes.
    pub fn memory(&self) -> usize {
        self.records.len() + self.starts.capacity() * size_of::<(i64, usize)>()
    }

    /// Returns an uncompressed batch with the records in `ranges`, which must ascend. Like a compacted batch, it keeps
    /// its offset range. Returns `None` if it would be empty, or larger than `bytes_max`.
    pub fn cut(&self, ranges: &[Range<i64>], bytes_max: usize) -> Option<Vec<u8>> {
        let index = |offset: i64| self.starts.partition_point(|start| start.0 < offset);
        let position = |index: usize| self.starts.get(index).map_or(self.records.len(), |start| start.1);
        let mut batch = vec![0; BATCH_OVERHEAD];
        let mut record_count = 0;
        for range in ranges {
            let first = index(range.start);
            let end = index(range.end);
            let records = self.records.get(position(first)..position(end))?;
            if batch.len() + records.len() > bytes_max {
                return None;
            }
            batch.extend_from_slice(records);
            record_count += (end - first) as i32;
        }
        if record_count <= 0 {
            return None;
        }
        let attributes = self.header.attributes & !CODEC_MASK;
        finish(BatchHeader { record_count, attributes, ..self.header }, batch).ok()
    }
}
