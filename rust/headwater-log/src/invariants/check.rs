//! The checks that run after each step: the log against the model, and the log against itself.

use std::collections::BTreeMap;

use headwater_record::{AbortedFilter, BatchView, DecompressBuffer, batches};

use super::generate::Random;
use super::model::{Model, ModelBatch};
use crate::error::ReadError;
use crate::log::{Log, marker_of};
use crate::log_dir::ReadOnlyLog;
use crate::producer_state::Producers;
use crate::types::{Isolation, ProducerView, Slice};

/// Runs all checks.
pub(super) fn everything(log: &Log, model: &Model, random: &mut Random) {
    offsets(log, model);
    bytes(log, model, random);
    producers(log, model);
    epochs(log, model);
    times(log, model, random);
    aborted(log, model, random);
}

fn offsets(log: &Log, model: &Model) {
    let progress = log.progress();
    assert_eq!((progress.log_start, progress.log_end), (model.start, model.end));
    assert!(progress.log_start <= progress.last_stable, "{progress:?}");
    assert!(progress.last_stable <= progress.high_watermark, "{progress:?}");
    assert!(progress.high_watermark <= progress.log_end, "{progress:?}");
    assert!(progress.flushed <= progress.log_end, "{progress:?}");
}

fn bytes(log: &Log, model: &Model, random: &mut Random) {
    let expected: Vec<u8> = model.visible().flat_map(|batch| batch.bytes.iter().copied()).collect();
    let mut limit = || 1 + random.below(4096);
    let found = read(model.start, model.end, |offset| log.read(offset, limit(), true, Isolation::LogEnd));
    assert!(
        found == expected,
        "the log has different content: {} bytes instead of {}",
        found.len(),
        expected.len()
    );
}

/// Reads the whole log.
pub(super) fn read_all(log: &Log) -> Vec<u8> {
    read(log.log_start(), log.log_end(), |offset| log.read(offset, 1 << 20, true, Isolation::LogEnd))
}

/// Reads a whole read-only log.
pub(super) fn read_all_read_only(log: &ReadOnlyLog) -> Vec<u8> {
    let progress = log.progress();
    read(progress.log_start, progress.log_end, |offset| log.read(offset, 1 << 20, true, Isolation::LogEnd))
}

fn read(from: i64, to: i64, mut read: impl FnMut(i64) -> Result<Slice, ReadError>) -> Vec<u8> {
    let mut offset = from;
    let mut all = Vec::new();
    let mut buffer = Vec::new();
    while offset < to {
        let slice = read(offset).unwrap_or_else(|error| panic!("cannot read at {offset}: {error}"));
        slice.read_into(&mut buffer).expect("a slice is readable");
        let mut whole = batches(&buffer);
        let mut last = None;
        for view in whole.by_ref() {
            let view = view.expect("a batch");
            view.verify_crc().expect("an intact batch");
            assert!(view.header().last_offset() >= offset, "a batch below the requested offset");
            last = Some(view.header().next_offset());
        }
        let Some(next) = last else { break };
        all.extend_from_slice(&buffer[..whole.position()]);
        offset = next;
    }
    all
}

fn producers(log: &Log, model: &Model) {
    let mut rebuilt = Producers::default();
    for batch in &model.batches {
        let view = BatchView::new(&batch.bytes).expect("a batch of the model");
        rebuilt.replay(&batch.header, marker_of(&view).expect("readable"), |_| {});
    }
    if model.is_compacted {
        let timeless = |view: ProducerView| ProducerView { last_timestamp: 0, ..view };
        let found: Vec<_> = log.producers().into_iter().map(timeless).collect();
        assert_eq!(
            found,
            rebuilt.views().map(timeless).collect::<Vec<_>>(),
            "producer state after compaction"
        );
        return;
    }
    assert!(
        log.producer_snapshot() == rebuilt.to_snapshot(),
        "producer state differs from a rebuild: {:#?}, expected {:#?}",
        log.producers(),
        rebuilt.views().collect::<Vec<_>>()
    );
}

fn epochs(log: &Log, model: &Model) {
    let epochs = log.leader_epochs();
    for batch in model.visible() {
        let offset = batch.header.base_offset.max(model.start);
        let known = epochs.iter().rev().find(|entry| entry.start_offset <= offset).map(|entry| entry.epoch);
        assert_eq!(known, Some(batch.header.partition_leader_epoch), "epoch at offset {offset}: {epochs:?}");
    }
    if let Some(latest) = epochs.last() {
        assert_eq!(log.end_offset_for_epoch(latest.epoch).end_offset, model.end);
    }
}

fn times(log: &Log, model: &Model, random: &mut Random) {
    let mut buffer = DecompressBuffer::new();
    let mut records = Vec::new();
    for batch in model.visible() {
        let view = BatchView::new(&batch.bytes).expect("a batch of the model");
        for record in view.records(&mut buffer, 1 << 20).expect("records") {
            let record = record.expect("a record");
            if record.offset >= model.start {
                records.push((record.timestamp, record.offset));
            }
        }
    }
    for _ in 0..3 {
        if records.is_empty() {
            return;
        }
        let (timestamp, _) = records[random.below(records.len() as u64) as usize];
        let target = timestamp + random.below(3) as i64 - 1;
        let expected = records.iter().find(|(timestamp, _)| *timestamp >= target);
        let found = log.offset_for_timestamp(target).expect("readable");
        assert_eq!(found.map(|found| (found.timestamp, found.offset)).as_ref(), expected, "time {target}");
    }
}

fn aborted(log: &Log, model: &Model, random: &mut Random) {
    let mut open: BTreeMap<i64, i64> = BTreeMap::new();
    let mut aborted = Vec::new();
    // Compaction may also have removed batches below the log start, which the model still has.
    let may_be_gone = |batch: &&ModelBatch| model.is_compacted && batch.header.last_offset() < model.start;
    for batch in model.batches.iter().filter(|batch| !may_be_gone(batch)) {
        let header = &batch.header;
        let view = BatchView::new(&batch.bytes).expect("a batch of the model");
        match marker_of(&view).expect("readable") {
            Some(marker) => {
                if let Some(first) = open.remove(&header.producer_id)
                    && !marker.commit
                {
                    aborted.push((header.producer_id, first, header.last_offset()));
                }
            }
            None if header.is_transactional() => {
                _ = open.entry(header.producer_id).or_insert(header.base_offset)
            }
            None => {}
        }
    }
    let progress = log.progress();
    let offset = random.between(progress.log_start, progress.last_stable);
    let slice = log.read(offset, 1 + random.below(8192), true, Isolation::LastStable).expect("readable");
    let mut buffer = Vec::new();
    slice.read_into(&mut buffer).expect("readable");
    let Some(last) = batches(&buffer).flatten().last().map(|view| view.header().last_offset()) else {
        return;
    };
    assert!(last < progress.last_stable, "records above the last stable offset");
    for (producer_id, first, marker) in &aborted {
        let touches = *marker >= offset && *first <= last;
        // Compaction may have removed the first batch; the index entry still begins there.
        let begins = |one: i64| one == *first || (model.is_compacted && one < *first);
        let listed =
            slice.aborted.iter().any(|one| one.producer_id == *producer_id && begins(one.first_offset));
        assert!(
            !touches || listed,
            "the transaction of {producer_id} at {first} was aborted, and is not listed"
        );
    }
    let mut filter = AbortedFilter::new(slice.aborted.clone());
    for view in batches(&buffer).flatten() {
        let header = view.header();
        let is_hidden = filter.hides(&view).expect("readable");
        let is_aborted = aborted.iter().any(|(producer_id, first, marker)| {
            *producer_id == header.producer_id && (*first..*marker).contains(&header.base_offset)
        });
        assert_eq!(is_hidden, is_aborted || header.is_control(), "what a consumer skips: {header:?}");
    }
    for one in &slice.aborted {
        let known = model.is_compacted
            || aborted
                .iter()
                .any(|(producer, first, _)| (*producer, *first) == (one.producer_id, one.first_offset));
        assert!(known, "{one:?} was not aborted");
    }
}
