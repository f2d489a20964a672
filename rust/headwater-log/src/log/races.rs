//! Tests of operations that overlap in time. Each test runs one operation between two steps of another.

use std::path::Path;
use std::sync::Arc;

use headwater_env::Env;
use headwater_record::control::EndTransactionMarker;
use headwater_record::{BatchBuilder, Compression, Uuid};

use super::Log;
use crate::config::{CleanupPolicy, LogConfig, LogIdentity, OpenHints};
use crate::error::{Damage, StorageError};
use crate::types::{Isolation, Origin};

const PRODUCER: i64 = 7;

fn opened(folder: &Path) -> Log {
    let config = LogConfig { segment_bytes: 4096, retention_ms: 1000, ..LogConfig::default() };
    let identity = LogIdentity::new("flights", Uuid::ZERO, 0);
    Log::open(Env::real(), folder, identity, config, OpenHints::default()).expect("the log opens").0
}

fn append(log: &Log, batch: &[u8], origin: Origin) {
    log.append_as_leader(batch.to_vec(), 0, origin, 0).expect("appended");
    log.set_high_watermark(log.log_end());
}

/// Returns a batch with one record. Two of 4000 bytes do not fit into a segment.
fn batch(size: usize, is_transactional: bool) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::None);
    if is_transactional {
        builder.set_producer(PRODUCER, 0, 0);
        builder.set_transactional(true);
    }
    builder.append(0, None, Some(&vec![b'x'; size]), &[]).expect("it fits");
    builder.finish().expect("a batch").to_vec()
}

#[test]
fn a_transaction_is_aborted_in_a_new_segment_during_a_read() {
    let folder = tempfile::tempdir().unwrap();
    let log = opened(folder.path());
    append(&log, &batch(4000, true), Origin::Client);
    let segments = log.0.view.segments.load();
    let marker = EndTransactionMarker { commit: false, coordinator_epoch: 0 };
    append(&log, &marker.to_batch(0, PRODUCER, 0).expect("a marker"), Origin::Coordinator);
    assert_eq!(log.segment_count(), 2);
    let slice = log.read(0, 1, true, Isolation::LastStable).expect("readable");
    let (segments, _) = log.0.with_offsets(segments);
    let aborted = log.0.aborted(&segments, 0, 0, &slice).expect("readable");
    assert_eq!((aborted.len(), &aborted), (1, &slice.aborted));
}

#[test]
fn segments_are_compacted_and_merged_during_a_read() {
    let folder = tempfile::tempdir().unwrap();
    let log = opened(folder.path());
    log.set_config(LogConfig { cleanup_policy: CleanupPolicy::COMPACT, ..LogConfig::clone(&log.config()) });
    append(&log, &batch(4000, true), Origin::Client);
    let marker = EndTransactionMarker { commit: false, coordinator_epoch: 0 };
    append(&log, &marker.to_batch(0, PRODUCER, 0).expect("a marker"), Origin::Coordinator);
    append(&log, &batch(4000, false), Origin::Client);
    log.flush().expect("flushed");
    let segments = log.0.view.segments.load_full();
    let slice = log.read(0, 1, true, Isolation::LastStable).expect("readable");
    assert_eq!(log.compact(0, 100).expect("compacted").merged, 1);
    assert_eq!(log.0.aborted(&segments, 0, 0, &slice).expect("readable").len(), 1);
    for segment in segments.iter() {
        let found = segment.locate(&log.0.context, 0, segment.size()).expect("readable").expect("a batch");
        assert_eq!((found.header.base_offset, found.end()), (segment.base_offset(), segment.size()));
    }
}

#[test]
fn a_record_is_appended_while_retention_deletes_the_whole_log() {
    let folder = tempfile::tempdir().unwrap();
    let log = opened(folder.path());
    append(&log, &batch(10, false), Origin::Client);
    let expired = log.expired_segments(i64::MAX.into(), super::Limits::REGULAR);
    assert_eq!((expired.count, expired.log_end), (1, Some(1)));
    append(&log, &batch(10, false), Origin::Client);
    assert!(log.move_log_start(expired).expect("nothing to do").is_empty());
    assert_eq!((log.log_start(), log.log_end()), (0, 2));
}

#[test]
fn a_segment_is_deleted_while_a_reader_opens_it() {
    let folder = tempfile::tempdir().unwrap();
    let log = opened(folder.path());
    append(&log, &batch(4000, false), Origin::Client);
    append(&log, &batch(4000, false), Origin::Client);
    log.flush().expect("flushed");
    let context = &log.0.context;
    let segment = Arc::clone(&log.0.view.segments.load()[0]);
    segment.log_file(context).expect("the file exists");
    assert_eq!(context.descriptors.len(), 1);
    segment.release(context);
    segment.log_file(context).expect("the file still exists");
    assert_eq!(context.descriptors.len(), 0, "its space is freed after the last reader");
}

#[test]
fn a_segment_is_truncated_while_compaction_reads_it() {
    let folder = tempfile::tempdir().unwrap();
    let log = opened(folder.path());
    append(&log, &batch(4000, false), Origin::Client);
    let generation = log.0.published().generation;
    let file = folder.path().join("00000000000000000000.log");
    let error = StorageError::Damaged(Damage { file, position: 0, reason: String::new() });
    log.truncate_to(0).expect("truncated");
    log.0.note_damage(&error, generation);
    assert_eq!(log.damage(), []);
    log.0.note_damage(&error, log.0.generation());
    assert_eq!(log.damage().len(), 1);
}
