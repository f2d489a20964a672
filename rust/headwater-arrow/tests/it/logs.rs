//! Reading real logs, both open ones and those of a stopped broker.

use std::path::Path;

use arrow_array::RecordBatch;
use headwater_arrow::sources::{LogSource, ReadOnlySources, Source, StoppedDirError};
use headwater_arrow::*;
use headwater_client::IsolationLevel;
use headwater_env::{Env, OpenMode};
use headwater_log::{Log, LogConfig, LogIdentity, OpenHints, Origin};
use headwater_record::control::EndTransactionMarker;
use headwater_record::{BatchBuilder, Compression, Uuid};

use crate::model::*;

/// Creates a log of small segments in `directory` with the records of `batches`, all committed.
fn filled(directory: &Path, batches: &[Batch]) -> (Log, Vec<Row>) {
    let identity = LogIdentity::new("t", Uuid::ZERO, 0);
    let config =
        LogConfig { segment_bytes: 2000, retention_ms: -1, segment_ms: i64::MAX, ..LogConfig::default() };
    let folder = directory.join("t-0");
    Env::real().disk().create_dir_all(directory).unwrap();
    let (log, _) = Log::open(Env::real(), &folder, identity, config, OpenHints::default()).unwrap();
    let mut rows = Vec::new();
    for batch in batches {
        let (bytes, expected) = partition("t", 0, rows.len() as i64, std::slice::from_ref(batch));
        log.append_as_leader(bytes.to_vec(), 1, Origin::Client, 0).unwrap();
        rows.extend(expected);
    }
    log.flush().unwrap();
    log.set_high_watermark(log.log_end());
    (log, rows)
}

fn batches() -> Vec<Batch> {
    (0..40)
        .map(|index| {
            simple(&format!("value number {index}-"), 10, index * 100, Compression::ALL[index as usize % 5])
        })
        .collect()
}

fn plan(layout: BytesLayout) -> ScanPlan {
    ScanPlan { projection: Projection::all(layout), piece_bytes: 3000, ..ScanPlan::default() }
}

fn rows(plan: ScanPlan, sources: Source) -> Vec<Row> {
    let batches: Vec<RecordBatch> = Scan::new(plan, sources).unwrap().collect::<Result<_, _>>().unwrap();
    batches.iter().flat_map(rows_of).collect()
}

fn own(log: &Log) -> Source {
    Box::new(LogSource::new("t", [(0, log.clone())], IsolationLevel::ReadUncommitted))
}

#[test]
fn a_log_is_read_across_segments() {
    let folder = tempfile::tempdir().unwrap();
    let (log, expected) = filled(folder.path(), &batches());
    assert!(log.segment_count() > 3);
    for layout in [BytesLayout::Binary, BytesLayout::View] {
        assert_eq!(rows(plan(layout), own(&log)), expected);
        let part = ScanPlan { start: ScanBound::offset(15), end: ScanBound::time(2000), ..plan(layout) };
        assert_eq!(rows(part, own(&log)), expected[15..200]);
    }
}

#[test]
fn uncommitted_records_are_not_visible() {
    let folder = tempfile::tempdir().unwrap();
    let (log, expected) = filled(folder.path(), &batches()[..4]);
    let bytes = partition("t", 0, 0, &[simple("late", 5, 0, Compression::None)]).0;
    log.append_as_leader(bytes.to_vec(), 1, Origin::Client, 0).unwrap();
    assert_eq!(rows(plan(BytesLayout::Binary), own(&log)), expected);
    // Records below the log start offset are deleted, so the scan starts there.
    log.delete_records_before(12).unwrap();
    assert_eq!(rows(plan(BytesLayout::View), own(&log)), expected[12..]);
}

#[test]
fn views_outlive_the_log() {
    let folder = tempfile::tempdir().unwrap();
    let (log, expected) = filled(folder.path(), &batches());
    let scan = Scan::new(plan(BytesLayout::View), own(&log)).unwrap();
    let batches: Vec<RecordBatch> = scan.collect::<Result<_, _>>().unwrap();
    log.close().unwrap();
    drop(log);
    drop(folder);
    assert_eq!(batches.iter().flat_map(rows_of).collect::<Vec<_>>(), expected);
}

#[test]
fn only_read_committed_hides_aborted_transactions() {
    let folder = tempfile::tempdir().unwrap();
    let (log, _) = filled(folder.path(), &[]);
    let append = |bytes: &[u8], origin| log.append_as_leader(bytes.to_vec(), 1, origin, 0).unwrap();
    let mut builder = BatchBuilder::new(Compression::None);
    builder.set_transactional(true);
    for (producer, commit) in [(1, false), (2, true)] {
        builder.set_producer(producer, 0, 0);
        builder.append(0, None, Some(b"v"), &[]).unwrap();
        append(&builder.finish().unwrap(), Origin::Client);
        let marker = EndTransactionMarker { commit, coordinator_epoch: 0 };
        append(&marker.to_batch(0, producer, 0).unwrap(), Origin::Coordinator);
    }
    log.set_high_watermark(log.log_end());
    let read = |isolation| {
        let source = LogSource::new("t", [(0, log.clone())], isolation);
        rows(plan(BytesLayout::Binary), Box::new(source))
            .iter()
            .map(|row| row.offset.unwrap())
            .collect::<Vec<_>>()
    };
    assert_eq!(read(IsolationLevel::ReadUncommitted), [0, 2]);
    assert_eq!(read(IsolationLevel::ReadCommitted), [2]);
}

#[test]
fn a_stopped_brokers_directory_is_read_under_its_lock() {
    let folder = tempfile::tempdir().unwrap();
    let (log, expected) = filled(folder.path(), &batches());
    log.close().unwrap();
    let stopped = ReadOnlySources::open(Env::real(), folder.path()).unwrap();
    assert_eq!(stopped.topics().unwrap().iter().map(|topic| &**topic).collect::<Vec<_>>(), ["t"]);
    let unknown = stopped.of_topic("u", IsolationLevel::default());
    assert!(matches!(unknown, Err(StoppedDirError::UnknownTopic { .. })));
    for layout in [BytesLayout::Binary, BytesLayout::View] {
        let sources = stopped.of_topic("t", IsolationLevel::default()).unwrap();
        assert_eq!(rows(plan(layout), sources), expected);
    }
    let sources = stopped.of_topic("t", IsolationLevel::default()).unwrap();
    drop(stopped);
    let second = ReadOnlySources::open(Env::real(), folder.path());
    assert!(
        matches!(second, Err(StoppedDirError::Directory(_))),
        "the directory is locked while a source exists"
    );
    drop(sources);
    ReadOnlySources::open(Env::real(), folder.path()).unwrap();
}

#[test]
fn errors_name_file_and_position() {
    let folder = tempfile::tempdir().unwrap();
    let (log, _) = filled(folder.path(), &batches());
    let path = folder.path().join("t-0/00000000000000000000.log");
    let file = Env::real().disk().open(&path, OpenMode::ReadWrite).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, 100).unwrap();
    file.write_all_at(&[byte[0] ^ 1], 100).unwrap();
    for layout in [BytesLayout::Binary, BytesLayout::View] {
        let mut scan = Scan::new(plan(layout), own(&log)).unwrap();
        let error = scan.next().unwrap().unwrap_err().to_string();
        assert!(error.contains("t-0") && error.contains(path.to_str().unwrap()), "{error}");
    }
}
