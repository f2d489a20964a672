//! Data objects: unchanged batches of one topic, and an index.
//!
//! ```text
//!  │ span of partition 0   │ span of partition 3 │ index │ position of the index │
//!  │ piece │ piece │ piece │ piece               │ JSON  │ 8 bytes               │
//! ```
//!
//! A piece is what a reader fetches at once. It has its own checksum, because that of a batch does not cover the base
//! offset and the leader epoch.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use headwater_record::control::ControlType;
use headwater_record::{
    BatchError, BatchHeader, BatchView, Crc32c, DecompressBuffer, NO_TIMESTAMP, TimestampType,
    TopicPartition, Uuid, crc32c,
};
use serde::{Deserialize, Serialize};

use crate::{Aborted, Error, Partition, Result};

/// The size at which an object is full. It needs no multipart upload.
pub const OBJECT_BYTES: usize = 32 << 20;
/// The most bytes of a piece with several batches.
const PIECE_BYTES_MAX: u64 = 1 << 20;
/// The most decompressed bytes of a control batch, which has one small record.
const CONTROL_BYTES_MAX: usize = 64 << 10;
/// The most bytes of a batch that are decompressed to find its smallest timestamp.
const INSPECTED_BYTES_MAX: usize = 16 << 20;
const INDEX_VERSION: u32 = 1;
pub(crate) const DATA_FOLDER: &str = "data";

/// A data object, as a manifest describes it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Object {
    /// `data/<topic id>/<generation>-<random id>`.
    pub key: String,
    /// Its size in bytes.
    pub size: u64,
    /// Where the batches end and the index begins.
    pub index_position: u64,
    /// The CRC-32C of the bytes from there on.
    pub index_crc: u32,
    /// When it was uploaded, in ms since 1970.
    pub created_ms: i64,
    /// Its batches, by partition and offset.
    pub spans: Vec<Span>,
}

/// The batches of one partition in one object.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Span {
    /// The number of the partition.
    pub partition: i32,
    /// From the previous end of the partition to the end of the last batch. Compaction may have removed any of them.
    pub offsets: Range<i64>,
    /// Where the batches begin in the object.
    pub position: u64,
    /// Their size in bytes.
    pub size: u64,
    /// Their CRC-32C if they are a single piece. A reader then needs no index.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crc: Option<u32>,
    /// The number of records, with aborted ones and without markers.
    pub records: u64,
    /// No record or marker has a smaller timestamp, in ms. It is `i64::MIN` if that is unknown.
    pub timestamp_min: i64,
    /// The largest timestamp, in ms; -1 without timestamps.
    pub timestamp_max: i64,
    /// The transactions whose abort markers are in this span.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aborted: Vec<Aborted>,
}

#[derive(Serialize, Deserialize)]
struct Index {
    version: u32,
    pieces: Vec<Piece>,
}

/// Consecutive batches of a span. The fields mean the same as there.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) partition: i32,
    pub(crate) offsets: Range<i64>,
    pub(crate) position: u64,
    pub(crate) size: u64,
    pub(crate) crc: u32,
    pub(crate) timestamp_max: i64,
}

impl Object {
    /// Returns the id of the topic; `None` if the key is invalid.
    pub fn topic(&self) -> Option<Uuid> {
        parse_key(&self.key).map(|(topic, _)| topic)
    }

    /// Returns the generation of the writer that has uploaded the object with this key.
    pub fn generation_of(key: &str) -> Option<u64> {
        parse_key(key).map(|(_, generation)| generation)
    }

    pub(crate) fn prefix(topic: Uuid) -> String {
        format!("{DATA_FOLDER}/{topic}/")
    }

    /// Decodes the bytes from `index_position` on.
    pub(crate) fn pieces(&self, index: &[u8]) -> Result<Vec<Piece>> {
        let json = &index[..index.len().saturating_sub(size_of::<u64>())];
        let index: Index = serde_json::from_slice(json).map_err(|error| Error::damaged(&self.key, error))?;
        if index.version != INDEX_VERSION {
            return Err(Error::damaged(
                &self.key,
                format!("its index has the unknown version {}", index.version),
            ));
        }
        Ok(index.pieces)
    }
}

/// Returns the topic and the generation in the key of a data object.
pub(crate) fn parse_key(key: &str) -> Option<(Uuid, u64)> {
    let (topic, name) = key.strip_prefix(DATA_FOLDER)?.strip_prefix('/')?.split_once('/')?;
    let (generation, random) = name.split_once('-')?;
    random.parse::<Uuid>().ok()?;
    Some((topic.parse().ok()?, generation.parse().ok()?))
}

impl Span {
    pub(crate) fn only_piece(&self) -> Option<Piece> {
        let Span { partition, position, size, timestamp_max, .. } = *self;
        Some(Piece {
            partition,
            offsets: self.offsets.clone(),
            position,
            size,
            crc: self.crc?,
            timestamp_max,
        })
    }
}

/// Collects the batches of one data object, without copying them.
pub struct ObjectBuilder {
    pub(crate) topic: Uuid,
    size: usize,
    /// By partition and first offset: a gap begins another span.
    spans: BTreeMap<(i32, i64), OpenSpan>,
}

struct OpenSpan {
    span: Span,
    parts: Vec<Bytes>,
    pieces: Vec<Piece>,
    /// The checksum of the last piece so far.
    digest: Crc32c,
}

impl ObjectBuilder {
    /// Begins an object of the topic with this id.
    pub fn new(topic: Uuid) -> Self {
        Self { topic, size: 0, spans: BTreeMap::new() }
    }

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
    pub fn add(&mut self, partition: &TopicPartition, state: &mut Partition, batches: Bytes) -> Result<()> {
        let (mut next, mut aborted, mut added) = (state.clone(), Vec::new(), Vec::new());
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
            aborted.extend(advance(&mut next, &batch).map_err(invalid)?);
            added.push(batch);
        }
        let size: usize = added.iter().map(|batch| batch.bytes().len()).sum();
        if size > 0 {
            let open = self.span_at(partition.partition, state.end);
            added.iter().for_each(|batch| open.push(batch));
            open.parts.push(batches.slice(walk.position() - size..walk.position()));
            open.span.aborted.append(&mut aborted);
            self.size += size;
            *state = next;
        }
        Ok(())
    }

    fn span_at(&mut self, partition: i32, offset: i64) -> &mut OpenSpan {
        let last = self.spans.range((partition, i64::MIN)..=(partition, offset)).next_back();
        let key = last
            .filter(|(_, open)| open.span.offsets.end == offset)
            .map_or((partition, offset), |(key, _)| *key);
        let (offsets, timestamp_min, timestamp_max) = (offset..offset, i64::MIN, NO_TIMESTAMP);
        self.spans.entry(key).or_insert_with(|| OpenSpan {
            span: Span { partition, offsets, timestamp_min, timestamp_max, ..Span::default() },
            parts: Vec::new(),
            pieces: Vec::new(),
            digest: Crc32c::default(),
        })
    }

    /// Returns the work that finds the smallest timestamp of each span. It blocks, because it decompresses the batches.
    pub(crate) fn smallest_timestamps(&self) -> impl FnOnce() -> Vec<i64> + Send + use<> {
        let spans =
            Vec::from_iter(self.spans.values().map(|open| (open.parts.clone(), open.span.timestamp_max)));
        move || {
            let (mut buffer, mut all) = (DecompressBuffer::new(), Vec::new());
            for (parts, mut smallest) in spans {
                for batch in parts.iter().flat_map(|part| headwater_record::batches(part)).flatten() {
                    smallest = smallest.min(smallest_timestamp(&batch, &mut buffer).unwrap_or(i64::MIN));
                }
                all.push(smallest);
            }
            all
        }
    }

    /// Returns the description and the content.
    pub(crate) fn finish(self, key: String, created_ms: i64) -> (Object, Vec<Bytes>) {
        let (mut spans, mut parts, mut pieces, mut position) = (Vec::new(), Vec::new(), Vec::new(), 0);
        for open in self.spans.into_values() {
            let crc = if let [only] = &open.pieces[..] { Some(only.crc) } else { None };
            spans.push(Span { position, crc, ..open.span });
            parts.extend(open.parts);
            for piece in open.pieces {
                let size = piece.size;
                pieces.push(Piece { position, ..piece });
                position += size;
            }
        }
        let mut index =
            serde_json::to_vec(&Index { version: INDEX_VERSION, pieces }).expect("an index has only numbers");
        index.extend_from_slice(&u64::to_be_bytes(position));
        let (size, index_crc) = (position + index.len() as u64, crc32c(&index));
        parts.push(index.into());
        (Object { key, size, index_position: position, index_crc, created_ms, spans }, parts)
    }
}

impl OpenSpan {
    fn push(&mut self, batch: &BatchView<'_>) {
        let (span, header, size) = (&mut self.span, batch.header(), batch.bytes().len() as u64);
        let mut piece =
            self.pieces.pop_if(|piece| piece.size + size <= PIECE_BYTES_MAX).unwrap_or_else(|| {
                self.digest = Crc32c::default();
                let offsets = span.offsets.end..span.offsets.end;
                Piece { partition: span.partition, offsets, timestamp_max: NO_TIMESTAMP, ..Piece::default() }
            });
        self.digest.update(batch.bytes());
        piece.crc = self.digest.value();
        piece.size += size;
        piece.offsets.end = header.next_offset();
        piece.timestamp_max = piece.timestamp_max.max(header.max_timestamp);
        self.pieces.push(piece);
        span.size += size;
        span.offsets.end = header.next_offset();
        span.timestamp_max = span.timestamp_max.max(header.max_timestamp);
        if !header.is_control() {
            span.records += u64::try_from(header.record_count).unwrap_or(0);
        }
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
