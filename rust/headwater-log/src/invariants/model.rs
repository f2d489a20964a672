//! The expected state of the log: every appended batch, and the outcomes that a crash may have.

use std::collections::BTreeMap;

use headwater_record::{BatchHeader, BatchView, DecompressBuffer, batches};

use crate::log::marker_of;
use crate::types::Progress;

/// A batch in the log.
#[derive(Clone, Debug)]
pub(super) struct ModelBatch {
    pub(super) header: BatchHeader,
    pub(super) bytes: Vec<u8>,
    /// The batch as it was appended, before compaction.
    pub(super) sent: Vec<u8>,
}

/// The parts of a record that compaction must preserve.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ModelRecord {
    offset: i64,
    timestamp: i64,
    key: Vec<u8>,
    value: Option<Vec<u8>>,
}

impl ModelBatch {
    fn new(view: &BatchView<'_>) -> ModelBatch {
        let bytes = view.bytes().to_vec();
        ModelBatch { header: *view.header(), sent: bytes.clone(), bytes }
    }

    fn records(&self) -> Vec<ModelRecord> {
        let view = BatchView::new(&self.bytes).expect("a batch of the model");
        let mut buffer = DecompressBuffer::new();
        let records = view.records(&mut buffer, 1 << 20).expect("records").map(|record| {
            let record = record.expect("a record");
            let key = record.key.unwrap_or_default().to_vec();
            let value = record.value.map(<[u8]>::to_vec);
            ModelRecord { offset: record.offset, timestamp: record.timestamp, key, value }
        });
        records.collect()
    }

    fn marker(&self) -> Option<bool> {
        let view = BatchView::new(&self.bytes).expect("a batch of the model");
        marker_of(&view).expect("readable").map(|marker| marker.commit)
    }
}

/// The expected log.
#[derive(Debug, Default)]
pub(super) struct Model {
    /// All batches that were appended and not truncated, including those that retention removed.
    pub(super) batches: Vec<ModelBatch>,
    pub(super) start: i64,
    pub(super) end: i64,
    /// The offset at which the log was created or last restarted.
    origin: i64,
    /// Nothing below this offset may be lost.
    durable_end: i64,
    /// Bounds for the log start.
    start_min: i64,
    start_max: i64,
    /// A restart at an offset that has not been confirmed yet.
    pub(super) restart: Option<i64>,
    /// The high watermark when the log was last compacted.
    pub(super) committed: i64,
    /// Whether a compaction may have changed the log since the last comparison.
    pub(super) may_be_compacted: bool,
    /// Whether compaction removed anything. If so, the log alone no longer has the time of each producer's last batch.
    pub(super) is_compacted: bool,
}

impl Model {
    pub(super) fn append(&mut self, bytes: &[u8]) {
        for view in batches(bytes) {
            let view = view.expect("a batch that was appended");
            self.batches.push(ModelBatch::new(&view));
            self.end = view.header().next_offset();
        }
    }

    /// Adds a failed append whose bytes may be in the file, which is only possible if offsets were already assigned.
    pub(super) fn append_perhaps(&mut self, bytes: &[u8]) {
        if batches(bytes)
            .next()
            .and_then(Result::ok)
            .is_some_and(|view| view.header().base_offset >= self.end)
        {
            self.append(bytes);
        }
    }

    /// Notes that everything below `offset` was acknowledged as durable.
    pub(super) fn flushed(&mut self, offset: i64) {
        self.durable_end = self.durable_end.max(offset);
    }

    pub(super) fn start_may_be(&mut self, offset: i64) {
        self.start_max = self.start_max.max(offset);
    }

    pub(super) fn start_is(&mut self, offset: i64) {
        self.start = offset;
        self.start_min = offset;
        self.start_max = self.start_max.max(offset);
    }

    pub(super) fn may_be_cut_to(&mut self, offset: i64) {
        self.durable_end = self.durable_end.min(offset);
        self.start_min = self.start_min.min(offset);
    }

    pub(super) fn cut_to(&mut self, end: i64) {
        self.batches.retain(|batch| batch.header.base_offset < end);
        self.end = end;
        self.durable_end = self.durable_end.min(end);
        self.start = self.start.min(end);
        self.start_max = self.start_max.min(end).max(self.start);
    }

    pub(super) fn may_restart_at(&mut self, offset: i64) {
        self.restart = Some(offset);
        self.durable_end = 0;
        // The new log start is durable before the first segment is removed.
        self.start_min = self.start_min.min(offset);
        self.start_max = self.start_max.max(offset);
    }

    pub(super) fn restarted_at(&mut self, offset: i64) {
        *self = Model { start: offset, end: offset, origin: offset, durable_end: offset, ..Model::default() };
        self.start_min = offset;
        self.start_max = offset;
    }

    /// Returns the base offset of the batch that contains `offset`, or `offset` itself between batches.
    pub(super) fn boundary_below(&self, offset: i64) -> i64 {
        let holding =
            |batch: &&ModelBatch| batch.header.base_offset <= offset && offset <= batch.header.last_offset();
        self.batches.iter().find(holding).map_or(offset, |batch| batch.header.base_offset)
    }

    /// Returns the log end after a truncation to `offset`: the end of the last batch that is completely below it.
    pub(super) fn end_below(&self, offset: i64) -> i64 {
        let below = self.batches.iter().rev().find(|batch| batch.header.last_offset() < offset);
        below.map_or(self.origin, |batch| batch.header.next_offset())
    }

    /// Checks the recovered offsets and adopts them where several outcomes are allowed.
    pub(super) fn recovered(&mut self, progress: Progress, is_new: bool) {
        let Progress { log_start, log_end, flushed, .. } = progress;
        // An interrupted restart may have removed all records already, with the log beginning at either offset.
        if let Some(offset) = self.restart.take()
            && is_new
            && log_start == log_end
            && (log_end == offset || log_end <= self.end)
        {
            return self.restarted_at(log_end);
        }
        assert!(log_end >= self.durable_end, "flushed up to {}, recovered up to {log_end}", self.durable_end);
        assert!(log_end <= self.end, "there were records up to {}, now up to {log_end}", self.end);
        assert!(
            (self.start_min..=self.start_max).contains(&log_start),
            "the log start is {log_start}, expected {}..={}",
            self.start_min,
            self.start_max
        );
        if is_new && log_start == log_end {
            // A power failure has removed unflushed batches around the log start, so the log is empty.
            return self.restarted_at(log_end);
        }
        let is_boundary = log_end == log_start
            || self.batches.iter().any(|batch| batch.header.next_offset() == log_end)
            || log_end == self.end;
        assert!(is_boundary, "the log ends inside a batch, at {log_end}");
        self.batches.retain(|batch| batch.header.base_offset < log_end);
        self.start = log_start;
        self.end = log_end;
        self.durable_end = flushed;
        self.start_min = log_start;
        self.start_max = log_start;
    }

    /// Checks that compaction removed only superseded records, aborted records and expired tombstones, and left the
    /// rest unchanged. Then updates the model to the compacted content.
    pub(super) fn compacted(&mut self, found: &[u8], may_forget_tombstones: bool) {
        let mut left: BTreeMap<i64, ModelBatch> = BTreeMap::new();
        for view in batches(found) {
            let view = view.expect("a batch");
            left.insert(view.header().base_offset, ModelBatch::new(&view));
        }
        // Goes backwards, because later batches decide how transactions end and which keys are replaced.
        let mut ends: BTreeMap<i64, bool> = BTreeMap::new();
        let mut lost_marker: BTreeMap<i64, bool> = BTreeMap::new();
        // The newest committed record of each key, and whether it is still in the log.
        let mut newest: BTreeMap<Vec<u8>, (i64, bool)> = BTreeMap::new();
        for batch in self.batches.iter_mut().rev().filter(|batch| batch.header.last_offset() >= self.start) {
            let header = batch.header;
            let after = left.remove(&batch.header.base_offset);
            if let Some(after) = &after {
                let of =
                    |header: &BatchHeader| (header.next_offset(), header.producer_id, header.last_sequence());
                assert_eq!(of(&header), of(&after.header), "compaction changed what a batch covers");
            }
            if let Some(commit) = batch.marker() {
                ends.insert(header.producer_id, commit);
                lost_marker.insert(header.producer_id, after.is_none());
                assert!(after.is_some() || may_forget_tombstones, "a marker was removed too early");
            } else {
                let has_lost_marker =
                    header.is_transactional() && lost_marker.get(&header.producer_id) == Some(&true);
                assert!(!has_lost_marker || after.is_none(), "a batch outlives its marker: {header:?}");
                let is_aborted = header.is_transactional() && ends.get(&header.producer_id) == Some(&false);
                let is_decided = !header.is_transactional() || ends.contains_key(&header.producer_id);
                let kept = after.as_ref().map(ModelBatch::records).unwrap_or_default();
                let before = batch.records();
                assert!(kept.iter().all(|record| before.contains(record)), "compaction invented a record");
                for record in before.iter().rev() {
                    let newer = newest.get(&record.key);
                    let is_there = kept.contains(record);
                    let is_forgotten = record.value.is_none() && may_forget_tombstones;
                    let may_go = is_aborted || newer.is_some() || is_forgotten;
                    assert!(may_go || is_there, "compaction lost {record:?}");
                    let is_back = is_there && newer.is_some_and(|(_, is_there)| !is_there);
                    assert!(!is_back, "a deleted record is back: {record:?}, the newer one was {newer:?}");
                    if is_decided && !is_aborted {
                        newest.entry(record.key.clone()).or_insert((record.offset, is_there));
                    }
                }
            }
            match after {
                Some(after) => {
                    batch.header = after.header;
                    batch.bytes = after.bytes;
                }
                None => batch.bytes.clear(),
            }
        }
        assert!(left.is_empty(), "compaction invented a batch");
        let before = self.batches.len();
        self.batches.retain(|batch| !batch.bytes.is_empty());
        // Batches below the log start are not read, but may have changed, too.
        let is_hidden = |batch: &ModelBatch| batch.header.last_offset() < self.start;
        self.is_compacted |= self.batches.len() != before
            || self.batches.iter().any(|batch| is_hidden(batch) || batch.bytes != batch.sent);
    }

    /// Returns the batches that are readable.
    pub(super) fn visible(&self) -> impl Iterator<Item = &ModelBatch> {
        self.batches.iter().filter(|batch| batch.header.last_offset() >= self.start)
    }
}
