//! Compacted logs do not grow with age: segments are merged and markers removed, whenever the disk fails.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use headwater_env::sim::{self, Operation, SimEnv};
use headwater_log::verify::verify_directory;
use headwater_log::{
    CleanupPolicy, Compacted, Isolation, Log, LogConfig, LogDir, LogDirOptions, OpenHints, Origin, Placement,
    ReadOnlyDir, Slice,
};
use headwater_record::control::BARRIER_PRODUCER_ID;
use headwater_record::{AbortedFilter, BatchBuilder, Compression, DecompressBuffer, batches, patch};

use crate::compaction::{HOUR, KEYS_MAX, append, config, keyed, records, seal_and_commit};
use crate::damage::start;
use crate::support::*;

const DATA: &str = "/data";
const FOLDER: &str = "/data/flights-0";

/// Runs a test with a log in which each later timestamp starts a segment.
fn with_log(config: LogConfig, test: impl FnOnce(&SimEnv, Log)) {
    sim::run(1, |env| async move { test(&env, standalone(&env, config)) });
}

fn standalone(env: &SimEnv, config: LogConfig) -> Log {
    let config = LogConfig { segment_ms: 1, ..config };
    Log::open(env.clone().into(), Path::new(FOLDER), identity(), config, OpenHints::default()).unwrap().0
}

fn put(log: &Log, key: &str, timestamp: i64) {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.append(timestamp, Some(key.as_bytes()), Some(b"value"), &[]).unwrap();
    append(log, builder.finish().unwrap().to_vec());
}

fn end_transaction(log: &Log, producer_id: i64, commit: bool) {
    log.append_as_leader(marker(commit, 1_000, producer_id, 0), 0, Origin::Coordinator, 0).unwrap();
}

fn compact(log: &Log, now_ms: i64) -> Compacted {
    log.set_replicated_offset(log.set_high_watermark(log.flush().unwrap()));
    log.compact(now_ms, KEYS_MAX).unwrap()
}

/// Returns the number of the log's files, and their bytes.
fn usage(env: &SimEnv) -> (usize, usize) {
    let disk = env.disk();
    let folder = Path::new(FOLDER);
    let files = disk.read_dir(folder).unwrap();
    let size = |name| headwater_env::crashsafe::read_file(disk, &folder.join(name), 1 << 20).unwrap().len();
    (files.len(), files.iter().map(|file| size(&file.name)).sum())
}

/// The newest offset of each key.
type Table = BTreeMap<Vec<u8>, i64>;

/// Returns what a `read_committed` consumer knows after it has read up to `end`.
fn consume(end: i64, read: impl Fn(i64) -> Slice) -> Table {
    let mut table = Table::new();
    let mut offset = 0;
    let mut bytes = Vec::new();
    while offset < end {
        let slice = read(offset);
        assert!(!slice.is_empty(), "a transaction is open at {offset}");
        slice.read_into(&mut bytes).unwrap();
        let mut filter = AbortedFilter::new(slice.aborted);
        for view in batches(&bytes).map(Result::unwrap) {
            offset = view.header().next_offset();
            if !filter.hides(&view).unwrap() {
                for record in view.records(&mut DecompressBuffer::new(), 1 << 20).unwrap().map(Result::unwrap)
                {
                    table.insert(record.key.unwrap().to_vec(), record.offset);
                }
            }
        }
    }
    table
}

fn table(log: &Log) -> Table {
    let end = log.set_high_watermark(log.log_end());
    consume(end, |offset| log.read(offset, 1 << 20, true, Isolation::LastStable).unwrap())
}

#[test]
fn one_key_and_200_rolls_leave_two_segments() {
    for rolls_per_pass in [1, 200] {
        with_log(config(), |env, log| {
            for roll in 0..=200 {
                put(&log, "key", roll * 10);
                if roll % rolls_per_pass == 0 {
                    compact(&log, 0);
                }
            }
            assert_eq!((log.segment_count(), usage(env).0), (2, 10));
            assert_eq!(outline(&read_all(&log, 0)), [(0, 0, 0), (199, 199, 0), (200, 200, 0)]);
            let changes = env.disk().counters().mutations();
            assert_eq!(compact(&log, 0), Compacted::default());
            assert_eq!(env.disk().counters().mutations(), changes, "an idle log is not written");
        });
    }
}

#[test]
fn segments_are_merged_unchanged_if_the_log_is_not_dirty_enough() {
    with_log(LogConfig { min_cleanable_dirty_ratio: 1.0, ..config() }, |_, log| {
        (0..2).for_each(|roll| put(&log, "key", roll * 10));
        compact(&log, 0);
        (2..40).for_each(|roll| put(&log, "key", roll * 10));
        let before = read_all(&log, 0);
        assert_eq!(compact(&log, 0), Compacted { segments: 0, merged: 37, bytes: 0 });
        assert_eq!((read_all(&log, 0), log.cleaned()), (before, 1));
        assert_eq!(log.offset_for_timestamp(195).unwrap().unwrap().offset, 20);
        assert_eq!(log.truncate_to(20).unwrap(), 20);
        put(&log, "key", 0);
        assert_eq!(records(&log).len(), 21);
    });
}

#[test]
fn a_pass_needs_space_for_only_one_new_segment() {
    with_log(config(), |env, log| {
        for roll in 0..100 {
            (0..2).for_each(|_| put(&log, &format!("{roll:0200}"), roll * 10));
        }
        log.flush().unwrap();
        env.disk().set_capacity(usage(env).1 as u64 + 1_000);
        log.set_config(LogConfig { segment_bytes: 1, ..config() });
        assert_eq!(compact(&log, 0).segments, 99);
        env.disk().set_capacity(usage(env).1 as u64 + 5_000);
        log.set_config(config());
        assert!(compact(&log, 0).merged > 80);
    });
}

#[test]
fn merged_records_still_expire() {
    let both = LogConfig { cleanup_policy: CleanupPolicy::COMPACT_DELETE, retention_ms: 500, ..config() };
    with_log(both, |_, log| {
        for roll in 0..150 {
            put(&log, &format!("key {roll}"), roll * 10);
            compact(&log, roll * 10);
            log.apply_retention(roll * 10).unwrap();
            assert!((roll - 55..=(roll - 50).max(0)).contains(&log.log_start()), "{roll}");
            assert!(log.segment_count() <= 12);
        }
    });
}

/// Coordinators trim their logs like this.
#[test]
fn merged_records_below_the_log_start_are_removed() {
    with_log(config(), |_, log| {
        for roll in 0..100 {
            put(&log, &format!("key {roll}"), roll * 10);
            compact(&log, 0);
            log.delete_records_before((roll - 5).max(0)).unwrap();
            log.apply_retention(0).unwrap();
            assert!(log.size() < 1_000 && log.segment_count() <= 3, "{roll}");
        }
    });
}

#[test]
fn files_and_bytes_level_off_while_transactional_producers_come_and_go() {
    with_log(config(), |env, log| {
        let mut usages = Vec::new();
        for producer_id in 100..140 {
            for (sequence, key) in (0..).zip(["aborted", "committed", "aborted"]) {
                append(&log, keyed(Compression::None, Some((producer_id, sequence)), &[(key, Some("1"))]));
                end_transaction(&log, producer_id, key == "committed");
            }
            seal_and_commit(&log);
            let before = table(&log);
            compact(&log, producer_id * HOUR);
            assert_eq!(table(&log), before);
            log.expire_producers(i64::MAX, 0);
            usages.push(usage(env));
        }
        let (early, late) = usages.split_at(20);
        assert!(late.iter().max() <= early.iter().max(), "{usages:?}");
    });
}

#[test]
fn a_barrier_is_never_removed() {
    with_log(config(), |_, log| {
        put(&log, "key", 1_000);
        let mut barrier = marker(false, 1_000, BARRIER_PRODUCER_ID, 0);
        patch::set_base_offset(&mut barrier, 1);
        patch::set_leader_epoch(&mut barrier, 0);
        log.append_as_follower(&barrier).unwrap();
        for hour in 0..3 {
            seal_and_commit(&log);
            compact(&log, hour * HOUR);
        }
        assert!(read_all(&log, 1).starts_with(&barrier));
    });
}

#[test]
fn a_transaction_that_is_open_in_a_snapshot_keeps_its_marker() {
    for commit in [false, true] {
        with_log(config(), |env, log| {
            append(&log, keyed(Compression::None, Some((7, 0)), &[("key", Some("1"))]));
            put(&log, "key", 2_000);
            end_transaction(&log, 7, commit);
            log.set_high_watermark(log.flush().unwrap());
            log.delete_records_before(1).unwrap();
            assert_eq!(log.apply_retention(i64::MAX).unwrap().segments, 1);
            for hour in 0..3 {
                seal_and_commit(&log);
                compact(&log, hour * HOUR);
            }
            drop(log);
            // Without a later snapshot, recovery starts at the first one.
            for file in env.disk().read_dir(Path::new(FOLDER)).unwrap() {
                if file.name.ends_with(".snapshot") && !file.name.ends_with("01.snapshot") {
                    env.disk().remove_file(&Path::new(FOLDER).join(file.name)).unwrap();
                }
            }
            assert_eq!(standalone(env, config()).transaction_open_since_ms(), None);
        });
    }
}

#[test]
fn a_segment_that_recovery_has_left_to_the_next_flush_is_not_merged() {
    with_log(config(), |env, log| {
        (0..3).for_each(|roll| put(&log, "key", roll * 10));
        log.flush().unwrap();
        drop(log);
        let log = standalone(env, config());
        log.set_high_watermark(3);
        assert_eq!(log.compact(0, KEYS_MAX).unwrap().merged, 0);
        assert_eq!(compact(&log, 0).merged, 1);
    });
}

/// Creates a log whose next pass removes records and markers, and merges segments with aborted transactions.
async fn before_a_pass(env: &SimEnv) -> (LogDir, Log) {
    let (directory, _) = start(env, DATA).await;
    let log = directory.create_log(identity(), config()).unwrap();
    for sequence in 0..8 {
        let key = format!("key {sequence}");
        append(&log, keyed(Compression::None, Some((7, sequence)), &[(&key, Some("1"))]));
        if sequence == 6 {
            seal_and_commit(&log);
        }
        end_transaction(&log, 7, sequence % 2 == 1);
        // The flusher writes these batches to the journal.
        log.watch().wait_for(|progress| progress.flushed == progress.log_end).await.unwrap();
        if sequence == 3 {
            seal_and_commit(&log);
            compact(&log, 0);
        }
    }
    seal_and_commit(&log);
    (directory, log)
}

/// Checks the directory, and that compaction can continue. `first` selects the code that sees the files first.
async fn check_recovery(env: &SimEnv, expected: &Table, first: u64) {
    let data = Path::new(DATA);
    let partition = identity().topic_partition();
    let read_only = || ReadOnlyDir::open(env.clone().into(), data).unwrap();
    match first {
        0 => {
            let report = verify_directory(env.disk(), data).unwrap();
            assert!(report.has_no_errors(), "{report:#?}");
        }
        1 => assert!(read_only().inspect(&partition).unwrap().is_empty()),
        2 => {
            let log = read_only().open_log(&partition).unwrap();
            let read = |offset| log.read(offset, 1 << 20, true, Isolation::LastStable).unwrap();
            assert_eq!(&consume(log.progress().log_end, read), expected);
        }
        _ => {}
    }
    let (directory, loaded) = start(env, DATA).await;
    assert!(loaded.failed.is_empty(), "{:?}", loaded.failed);
    let log = &loaded.logs[0].0;
    assert_eq!(&table(log), expected);
    log.set_config(config());
    compact(log, HOUR);
    assert_eq!(&table(log), expected);
    assert!(log.segment_count() <= 3 && log.forgotten() > 0);
    directory.close().await.unwrap();
    assert_eq!(verify_directory(env.disk(), data).unwrap().findings, []);
}

/// Interrupts a pass with `fault`, and sometimes also the next start or its pass. Returns whether the pass completed.
async fn interrupt(mut env: SimEnv, fault: impl FnOnce(&SimEnv), first: u64) -> bool {
    let (directory, log) = before_a_pass(&env).await;
    let expected = table(&log);
    fault(&env);
    let outcome = log.compact(HOUR, KEYS_MAX);
    env.disk().clear_faults();
    if env.disk().is_powered() && directory.failure().is_none() {
        assert_eq!(table(&log), expected);
    }
    drop((log, directory));
    while env.random_below(3) == 0 {
        env = if env.random_below(2) == 0 { env.kill().await } else { env.power_cut().await };
        env.disk().crash_at_op(1 + env.random_below(80));
        if let Ok(directory) = LogDir::open(env.clone().into(), Path::new(DATA), LogDirOptions::new(1))
            && let Ok(loaded) = directory.load(|_| Placement::Open(identity(), config())).await
            && let Some((log, _)) = loaded.logs.first()
        {
            log.set_replicated_offset(log.set_high_watermark(log.log_end()));
            log.compact(HOUR, KEYS_MAX).ok();
        }
    }
    check_recovery(&env.power_cut().await, &expected, first).await;
    outcome.inspect(|compacted| assert!(compacted.merged >= 3, "{compacted:?}")).is_ok()
}

mod long {
    use super::*;

    #[test]
    fn the_power_can_fail_at_every_step() {
        for seed in sim::seeds(4) {
            let completes = |step: u64| {
                sim::run(seed * 1_000 + step, |env| {
                    interrupt(env, move |env| env.disk().crash_at_op(step), seed % 4)
                })
            };
            assert!((1..).take_while(|step| !completes(*step)).count() > 100);
        }
    }

    #[test]
    fn every_operation_can_fail() {
        use Operation::{Create, RemoveFile, Rename, Sync, SyncDir, Write};
        for operation in [Create, Write, Sync, SyncDir, Rename, RemoveFile] {
            for kind in [ErrorKind::StorageFull, ErrorKind::Other] {
                let completes = |nth: u64| {
                    // With the rules of Windows, a file is renamed first, and a failure to remove it then is harmless.
                    sim::run(if operation == RemoveFile { 2 * nth } else { nth }, |env| {
                        interrupt(env, move |env| env.disk().fail_nth(operation, nth, kind), nth % 4)
                    })
                };
                assert!((1..).take_while(|nth| !completes(*nth)).count() > 5, "{operation:?}");
            }
        }
    }
}
