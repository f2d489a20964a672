//! Data objects: unchanged batches of any topics, sorted by partition and divided into pieces.
//!
//! A piece is what a reader fetches at once. It has its own checksum, because that of a batch does not cover the base
//! offset and the leader epoch.

use std::collections::BTreeMap;

use bytes::Bytes;
use headwater_record::control::ControlType;
use headwater_record::{
    BatchError, BatchHeader, BatchView, Crc32c, DecompressBuffer, NO_TIMESTAMP, TimestampType, TopicPartition,
};

use crate::index::{Content, Extent, ObjectId, Place};
use crate::{Aborted, Error, LogId, Partition, Result};

/// The size at which an object is full. It needs no multipart upload.
pub const OBJECT_BYTES: usize = 32 << 20;
/// The most bytes of a piece with several batches.
const PIECE_BYTES_MAX: u64 = 1 << 20;
/// The most decompressed bytes of a control batch, which has one small record.
const CONTROL_BYTES_MAX: usize = 64 << 10;
/// The most bytes of a batch that are decompressed to find its smallest timestamp.
const INSPECTED_BYTES_MAX: usize = 16 << 20;

/// A data object that is uploaded, but not committed.
#[derive(Debug)]
pub struct Object {
    pub(crate) id: ObjectId,
    pub(crate) size: u64,
    pub(crate) created_ms: i64,
    pub(crate) pieces: Vec<(LogId, Extent)>,
}

/// Collects the batches of one data object, without copying them.
#[derive(Default)]
pub struct ObjectBuilder {
    size: usize,
    pieces: BTreeMap<LogId, Vec<OpenPiece>>,
}

struct OpenPiece {
    /// Its [`Place`] only has a size so far, because the position in the object is not known yet.
    extent: Extent,
    parts: Vec<Bytes>,
    digest: Crc32c,
}

impl ObjectBuilder {
    /// Returns the bytes of the batches so far.
    pub fn size(&self) -> usize {
        self.size
    }

    /// Returns whether there is no batch yet.
    pub fn is_empty(&self) -> bool {
        self.size == 0
    }

    /// Returns whether the object has reached [`OBJECT_BYTES`].
    pub fn is_full(&self) -> bool {
        self.size >= OBJECT_BYTES
    }

    /// Adds the next batches of a partition, and advances the end, the epochs and the transactions in `state`. Skips
    /// batches before that end, and an incomplete last one.
    ///
    /// # Errors
    /// [`Error::Invalid`] if a batch is damaged or out of order. Nothing has changed then.
    pub fn add(
        &mut self,
        log: LogId,
        partition: &TopicPartition,
        state: &mut Partition,
        batches: Bytes,
    ) -> Result<()> {
        let mut next = state.clone();
        let mut added = Vec::<Extent>::new();
        let mut filled =
            self.pieces.get(&log).and_then(|all| all.last()).map_or(0, |last| last.extent.size());
        let mut walk = headwater_record::batches(&batches);
        for batch in &mut walk {
            let offset = next.end;
            let invalid = |reason: String| {
                Error::Invalid(
                    format!("{partition}: cannot store the batch at offset {offset}: {reason}").into(),
                )
            };
            let batch = batch
                .and_then(|batch| batch.verify_crc().map(|()| batch))
                .map_err(|error| invalid(error.to_string()))?;
            if added.is_empty() && batch.header().next_offset() <= next.end {
                continue;
            }
            let aborted = Vec::from_iter(advance(&mut next, &batch).map_err(invalid)?);
            let header = batch.header();
            let size = batch.bytes().len() as u64;
            let records = if header.is_control() { 0 } else { header.record_count.max(0) as u64 };
            next.records = next.records.saturating_add(records);
            next.size = next.size.saturating_add(size);
            let piece = Extent {
                offsets: offset..next.end,
                records,
                timestamp_min: i64::MIN,
                timestamp_max: header.max_timestamp.max(NO_TIMESTAMP),
                place: Place { size, ..Place::default() },
                content: Content::Piece { aborted, producers: None },
            };
            let fits = filled + size <= PIECE_BYTES_MAX;
            filled = if fits { filled + size } else { size };
            match added.last_mut() {
                Some(last) if fits => join(last, piece),
                _ => added.push(piece),
            }
        }
        let size: u64 = added.iter().map(Extent::size).sum();
        let mut rest = batches.slice(walk.position() - size as usize..);
        for piece in added {
            let bytes = rest.split_to(piece.size() as usize);
            self.push(log, piece, bytes);
        }
        *state = next;
        Ok(())
    }

    /// Adds a piece, as a part of the last one if it continues that and fits.
    pub(crate) fn push(&mut self, log: LogId, piece: Extent, bytes: Bytes) {
        self.size += bytes.len();
        let pieces = self.pieces.entry(log).or_default();
        match pieces.last_mut() {
            Some(OpenPiece { extent, parts, digest })
                if extent.offsets.end == piece.offsets.start
                    && extent.size() + piece.size() <= PIECE_BYTES_MAX =>
            {
                join(extent, piece);
                digest.update(&bytes);
                parts.push(bytes);
            }
            _ => {
                let mut digest = Crc32c::default();
                digest.update(&bytes);
                pieces.push(OpenPiece { extent: piece, parts: vec![bytes], digest });
            }
        }
    }

    /// Returns the work that finds the smallest timestamp of each piece. It blocks, because it decompresses the batches.
    pub(crate) fn smallest_timestamps(&self) -> impl FnOnce() -> Vec<i64> + Send + use<> {
        let pieces =
            self.pieces.values().flatten().map(|open| (open.parts.clone(), open.extent.timestamp_max));
        let pieces = Vec::from_iter(pieces);
        move || {
            let mut buffer = DecompressBuffer::new();
            let mut all = Vec::new();
            for (parts, mut smallest) in pieces {
                for batch in parts.iter().flat_map(|part| headwater_record::batches(part)).flatten() {
                    smallest = smallest.min(smallest_timestamp(&batch, &mut buffer).unwrap_or(i64::MIN));
                }
                all.push(smallest);
            }
            all
        }
    }

    /// Returns the description and the content.
    pub(crate) fn finish(self, id: ObjectId, created_ms: i64) -> (Object, Vec<Bytes>) {
        let mut pieces = Vec::new();
        let mut content = Vec::new();
        let mut position = 0;
        for (log, open) in self.pieces {
            for OpenPiece { mut extent, parts, digest } in open {
                extent.place = Place { object: id, position, size: extent.size(), crc: digest.value() };
                position += extent.size();
                pieces.push((log, extent));
                content.extend(parts);
            }
        }
        (Object { id, size: position, created_ms, pieces }, content)
    }
}

fn join(piece: &mut Extent, next: Extent) {
    piece.cover(&next);
    piece.place.size += next.place.size;
    if let Content::Piece { aborted, .. } = &mut piece.content {
        aborted.extend_from_slice(next.aborted());
    }
}

/// Applies a batch to its partition. Returns the transaction that it aborts, or why it cannot follow.
fn advance(state: &mut Partition, batch: &BatchView<'_>) -> std::result::Result<Option<Aborted>, String> {
    let header = batch.header();
    let BatchHeader { base_offset, producer_id, .. } = *header;
    // A log can start inside a batch.
    let is_first =
        state.start == state.end || state.gaps.last().is_some_and(|gap| gap.offsets.end == state.end);
    if header.next_offset() <= state.end || (base_offset < state.end && !is_first) {
        return Err(format!(
            "it starts at offset {base_offset}, so the source has other records than the backup"
        ));
    }
    state.end = header.next_offset();
    if let Some(epoch) = header.leader_epoch()
        && state.epochs.last().is_none_or(|(last, _)| *last != epoch)
    {
        state.epochs.push((epoch, base_offset));
    }
    if !header.is_control() {
        // Compaction keeps the last batch of a producer without records, possibly for longer than its marker.
        if header.is_transactional() && header.record_count > 0 {
            state.open.entry(producer_id).or_insert(base_offset);
        }
        return Ok(None);
    }
    let Some(&first) = state.open.get(&producer_id) else { return Ok(None) };
    let aborted = match control_type(batch).map_err(|error| error.to_string())? {
        Some(ControlType::Abort) => Some(Aborted { producer_id, offsets: first..state.end }),
        Some(ControlType::Commit) => None,
        Some(_) => return Ok(None),
        None => {
            return Err(format!("compaction has removed the outcome of the transaction at offset {first}"));
        }
    };
    state.open.remove(&producer_id);
    Ok(aborted)
}

/// Returns `None` if the records cannot be read. The header only has the first timestamp and the largest one.
fn smallest_timestamp(batch: &BatchView<'_>, buffer: &mut DecompressBuffer) -> Option<i64> {
    if batch.header().timestamp_type() == TimestampType::LogAppendTime {
        return Some(batch.header().max_timestamp);
    }
    let mut records = batch.records(buffer, INSPECTED_BYTES_MAX).ok()?;
    records.try_fold(i64::MAX, |smallest, record| Some(smallest.min(record.ok()?.timestamp)))
}

fn control_type(batch: &BatchView<'_>) -> std::result::Result<Option<ControlType>, BatchError> {
    let mut buffer = DecompressBuffer::new();
    let Some(record) = batch.records(&mut buffer, CONTROL_BYTES_MAX)?.next() else { return Ok(None) };
    Ok(Some(ControlType::from_key(record?.key.unwrap_or_default())?))
}
