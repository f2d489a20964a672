//! Full disks, failed writes and failed fsyncs, on the simulated disk.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use headwater_env::sim::{self, Fault, Operation, SimEnv};
use headwater_log::{
    AppendError, CleanupPolicy, Isolation, LoadedLogs, Log, LogConfig, LogDir, LogDirOptions, LogIdentity,
    OpenHints, Origin, Placement, ReadError, StorageError,
};
use headwater_record::TopicPartition;

use crate::support::{TOPIC_ID, batch, batch_of, identity, read_all, small};

fn open(env: &SimEnv, config: LogConfig) -> Log {
    Log::open(env.clone().into(), Path::new("/data/flights-0"), identity(), config, OpenHints::default())
        .unwrap()
        .0
}

pub(crate) fn append(log: &Log) -> Result<i64, AppendError> {
    log.append_as_leader(batch(1000, 10), 0, Origin::Client, 0).map(|appended| appended.last_offset)
}

#[test]
fn a_full_disk_rejects_appends_and_recovers() {
    sim::run(1, |env| async move {
        let log = open(&env, small());
        for _ in 0..7 {
            append(&log).unwrap();
        }
        let before = read_all(&log, 0);
        // Leaves space for parts of the following batches, so that rolls and index writes fail, too.
        for room in [1, 100, 700] {
            let used = used(&env);
            env.disk().set_capacity(used + room);
            let mut rejected = 0;
            for _ in 0..3 {
                match append(&log) {
                    Err(AppendError::Storage(StorageError::Temporary { .. })) => rejected += 1,
                    other => assert!(other.is_ok(), "{other:?}"),
                }
            }
            assert!(rejected > 0);
            assert_eq!(read_all(&log, 0)[..before.len()], before);
            env.disk().remove_capacity_limit();
            append(&log).unwrap();
        }
        log.flush().unwrap();
        assert_eq!(log.flushed(), log.log_end());
        let all = read_all(&log, 0);
        log.close().unwrap();
        let hints = OpenHints { recovery_point: 10, ..OpenHints::default() };
        let (log, report) =
            Log::open(env.clone().into(), Path::new("/data/flights-0"), identity(), small(), hints).unwrap();
        assert_eq!(report.cut, None);
        assert_eq!(read_all(&log, 0), all);
    });
}

/// Returns the size of all files of the partition in bytes.
fn used(env: &SimEnv) -> u64 {
    use headwater_env::OpenMode;
    let folder = Path::new("/data/flights-0");
    let entries = env.disk().read_dir(folder).unwrap();
    entries
        .iter()
        .map(|entry| env.disk().open(&folder.join(&entry.name), OpenMode::Read).unwrap().len().unwrap())
        .sum()
}

#[test]
fn a_write_that_cannot_be_undone_takes_the_directory_offline() {
    sim::run(2, |env| async move {
        let log = open(&env, small());
        append(&log).unwrap();
        env.disk().fail(Fault::new(Operation::Write, ErrorKind::StorageFull).on(".log"));
        env.disk().fail(Fault::new(Operation::SetLength, ErrorKind::Other).on(".log"));
        assert!(matches!(append(&log), Err(AppendError::Storage(StorageError::Offline(_)))));
        env.disk().clear_faults();
        assert!(matches!(append(&log), Err(AppendError::Storage(StorageError::Offline(_)))));
        assert!(matches!(
            log.read(0, 100, true, Isolation::LogEnd),
            Err(ReadError::Storage(StorageError::Offline(_)))
        ));
    });
}

#[test]
fn a_failed_write_takes_the_directory_offline_unless_the_disk_is_full() {
    sim::run(3, |env| async move {
        let log = open(&env, small());
        env.disk().fail(Fault::new(Operation::Write, ErrorKind::Other).on(".log"));
        assert!(matches!(append(&log), Err(AppendError::Storage(StorageError::Offline(_)))));
    });
}

#[test]
fn a_failed_fsync_is_never_retried() {
    sim::run(4, |env| async move {
        let log = open(&env, small());
        append(&log).unwrap();
        env.disk().fail(Fault::new(Operation::Sync, ErrorKind::Other).on(".log"));
        let Err(StorageError::Offline(failure)) = log.flush() else { panic!("it was not noticed") };
        assert_eq!(failure.operation, "fsync");
        let syncs = env.disk().counters().calls(Operation::Sync);
        assert!(log.flush().is_err());
        assert_eq!(log.flushed(), 0);
        assert_eq!(env.disk().counters().calls(Operation::Sync), syncs);
    });
}

/// The process restarts after the failure, and later the machine loses power.
#[test]
fn records_found_after_a_failed_fsync_are_written_again() {
    for seed in 0..20 {
        sim::run(seed, |env| async move {
            let (directory, _) = start(&env).await;
            let log = directory.create_log(identity(), small()).unwrap();
            for _ in 0..12 {
                append(&log).unwrap();
            }
            env.disk().fail(Fault::new(Operation::Sync, ErrorKind::Other).on(".log"));
            while directory.failure().is_none() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            drop((log, directory));
            let env = env.kill().await;
            let (_directory, loaded) = start(&env).await;
            let log = &loaded.logs[0].0;
            log.flush().unwrap();
            let found = read_all(log, 0);
            assert!(!found.is_empty());
            let env = env.power_cut().await;
            let (_directory, loaded) = start(&env).await;
            assert_eq!(read_all(&loaded.logs[0].0, 0), found);
        });
    }
}

#[test]
fn flushed_records_survive_the_loss_of_unsynced_directory_entries() {
    for seed in 0..50 {
        sim::run(seed, |env| async move {
            let log = open(&env, small());
            for _ in 0..20 {
                append(&log).unwrap();
            }
            let flushed = log.flush().unwrap();
            let expected = read_all(&log, 0);
            for _ in 0..10 {
                append(&log).unwrap();
            }
            drop(log);
            let env = env.power_cut().await;
            let log = open(&env, small());
            assert!(log.log_end() >= flushed);
            assert_eq!(read_all(&log, 0)[..expected.len()], expected);
        });
    }
}

#[test]
fn cached_files_are_closed_if_a_log_needs_their_descriptors() {
    sim::run(13, |env| async move {
        let log = open(&env, small());
        for _ in 0..20 {
            append(&log).unwrap();
        }
        log.flush().unwrap();
        let used = log.segment_count();
        env.disk().fail(Fault::out_of_descriptors(Operation::Open).on(".log"));
        let all = read_all(&log, 0);
        assert!(!all.is_empty());
        env.disk().fail(Fault::out_of_descriptors(Operation::Create).on(".log"));
        while log.segment_count() == used {
            append(&log).unwrap();
        }
    });
}

/// Does `change` while no more files can be opened from the `nth` call of `operation` on. Returns whether it succeeded.
async fn without_descriptors(env: SimEnv, change: Change, operation: Operation, nth: u64) -> bool {
    let (directory, _) = start(&env).await;
    let log = directory.create_log(identity(), small()).unwrap();
    let compacted = LogConfig { cleanup_policy: CleanupPolicy::COMPACT, ..small() };
    log.set_config(LogConfig { min_cleanable_dirty_ratio: 0.0, ..compacted });
    for _ in 0..20 {
        append(&log).unwrap();
    }
    log.flush().unwrap();
    log.set_high_watermark(log.log_end());
    env.disk().fail(Fault::out_of_descriptors(operation).nth(nth).lasting());
    let outcome = change(&log);
    env.disk().clear_faults();
    assert!(directory.failure().is_none(), "{operation:?} {nth}: {:?}", directory.failure());
    change(&log).unwrap();
    append(&log).unwrap();
    let log_start = log.log_start();
    let expected = read_all(&log, log.log_start());
    log.flush().unwrap();
    drop((log, directory));
    let env = env.power_cut().await;
    let (_directory, loaded) = start(&env).await;
    assert_eq!(read_all(&loaded.logs[0].0, log_start), expected);
    outcome.is_ok()
}

type Change = fn(&Log) -> Result<(), StorageError>;

#[test]
fn a_lack_of_descriptors_never_takes_the_directory_offline() {
    let changes: [Change; 4] = [
        |log| log.truncate_to(50).map(drop),
        |log| log.restart_at(500),
        |log| log.restart_at(0),
        |log| log.compact(0, 1000).map(drop),
    ];
    for change in changes {
        for operation in [Operation::Open, Operation::Create, Operation::OpenDir, Operation::ReadDir] {
            let succeeds = |nth| sim::run(nth, |env| without_descriptors(env, change, operation, nth));
            let failures = (1..).take_while(|nth| !succeeds(*nth)).count();
            println!("{operation:?} failed at {failures} calls");
        }
    }
}

/// Opens the directory and loads its logs.
pub(crate) async fn start(env: &SimEnv) -> (LogDir, LoadedLogs) {
    let directory = LogDir::open(env.clone().into(), Path::new("/data"), LogDirOptions::new(1)).unwrap();
    let loaded = directory.load(|found| {
        let partition = found.topic_partition.partition;
        Placement::Open(LogIdentity::new("flights", TOPIC_ID, partition), small())
    });
    let loaded = loaded.await.unwrap();
    (directory, loaded)
}

#[test]
fn a_failed_flush_is_retried_while_other_logs_are_busy() {
    sim::run(5, |env| async move {
        let (directory, _) = start(&env).await;
        let create = |partition| {
            directory.create_log(LogIdentity::new("flights", TOPIC_ID, partition), small()).unwrap()
        };
        let waiting = create(0);
        let busy = create(1);
        append(&waiting).unwrap();
        waiting.flush().unwrap();
        let full = Fault::new(Operation::Write, ErrorKind::StorageFull);
        env.disk().fail(full.on("flights-0/leader-epoch-checkpoint"));
        waiting.append_as_leader(batch(1000, 10), 9, Origin::Client, 0).unwrap();
        for _ in 0..30 {
            append(&busy).unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(waiting.flushed(), waiting.log_end());
    });
}

#[test]
fn retention_frees_a_disk_that_is_too_full_for_a_checkpoint() {
    sim::run(6, |env| async move {
        let (directory, _) = start(&env).await;
        let config = LogConfig { retention_bytes: 2 * 4096, ..small() };
        let log = directory.create_log(identity(), config).unwrap();
        for _ in 0..60 {
            append(&log).unwrap();
        }
        log.flush().unwrap();
        log.set_high_watermark(log.log_end());
        env.disk().set_capacity(0);
        let retired = log.apply_retention(env.wall_ms()).unwrap();
        assert!(retired.segments > 3 && log.size() < 4 * 4096, "{retired:?}, {} bytes left", log.size());
        let log_start = log.log_start();
        let rest = read_all(&log, log.log_start());
        env.disk().remove_capacity_limit();
        drop((log, directory));
        let env = env.power_cut().await;
        let (_directory, loaded) = start(&env).await;
        assert!(loaded.failed.is_empty(), "{:?}", loaded.failed);
        let (log, _) = &loaded.logs[0];
        assert_eq!(log.log_start(), log_start);
        assert_eq!(read_all(log, log_start), rest);
    });
}

#[test]
fn retention_stops_at_a_file_that_cannot_be_deleted_and_retries_it_later() {
    sim::run(8, |env| async move {
        let log = open(&env, LogConfig { retention_bytes: 2 * 4096, ..small() });
        for _ in 0..60 {
            append(&log).unwrap();
        }
        log.flush().unwrap();
        log.set_high_watermark(log.log_end());
        let all = read_all(&log, 0);
        env.disk().fail(Fault::new(Operation::RemoveFile, ErrorKind::StorageFull).on(".log").nth(2));
        assert!(matches!(log.apply_retention(env.wall_ms()), Err(StorageError::Temporary { .. })));
        let rest = read_all(&log, log.log_start());
        assert!(
            rest.len() >= 2 * 4096 && all.ends_with(&rest),
            "{} of {} bytes are left",
            rest.len(),
            all.len()
        );
        log.apply_retention(env.wall_ms()).unwrap();
        assert_eq!(read_all(&log, log.log_start()), rest);
        let folder = env.disk().read_dir(Path::new("/data/flights-0")).unwrap();
        let logs = folder.iter().filter(|entry| entry.name.ends_with(".log")).count();
        assert!(logs <= 4, "{folder:?}");
    });
}

#[test]
fn left_over_segments_of_retention_do_not_mix_with_a_restarted_log() {
    sim::run(8, |env| async move {
        let log = open(&env, LogConfig { retention_bytes: 2 * 4096, ..small() });
        for _ in 0..60 {
            append(&log).unwrap();
        }
        log.flush().unwrap();
        log.set_high_watermark(log.log_end());
        env.disk().fail(Fault::new(Operation::RemoveFile, ErrorKind::StorageFull).on(".log"));
        assert!(log.apply_retention(env.wall_ms()).is_err());
        log.restart_at(0).unwrap();
        append(&log).unwrap();
        log.flush().unwrap();
        let all = read_all(&log, 0);
        log.apply_retention(env.wall_ms()).unwrap();
        drop(log);
        let env = env.power_cut().await;
        assert_eq!(read_all(&open(&env, small()), 0), all);
    });
}

#[test]
fn a_truncation_that_a_full_disk_prevents_can_be_repeated() {
    sim::run(10, |env| async move {
        let (directory, _) = start(&env).await;
        let log = directory.create_log(identity(), small()).unwrap();
        for _ in 0..20 {
            append(&log).unwrap();
        }
        log.flush().unwrap();
        directory.checkpoint().unwrap();
        let all = read_all(&log, 0);
        let full = |name| env.disk().fail(Fault::new(Operation::Write, ErrorKind::StorageFull).on(name));

        full("recovery-point-offset-checkpoint");
        assert!(matches!(log.truncate_to(100), Err(StorageError::Temporary { .. })));
        assert_eq!((log.flushed(), log.log_end()), (200, 200));
        assert_eq!(log.truncate_to(100).unwrap(), 100);

        full("log-start-offset-checkpoint");
        assert!(matches!(log.restart_at(500), Err(StorageError::Temporary { .. })));
        assert_eq!((log.log_start(), log.flushed(), log.log_end()), (0, 100, 100));
        assert_eq!(read_all(&log, 0), all[..all.len() / 2]);
        log.restart_at(500).unwrap();
        assert_eq!((log.log_start(), log.flushed(), log.log_end()), (500, 500, 500));

        drop((log, directory));
        let env = env.power_cut().await;
        let (_directory, loaded) = start(&env).await;
        assert!(loaded.failed.is_empty(), "{:?}", loaded.failed);
        assert_eq!(loaded.logs[0].0.log_end(), 500);
    });
}

#[test]
fn a_power_cut_while_a_log_restarts_at_a_lower_offset_leaves_no_gap() {
    let mut ends = BTreeSet::new();
    for change in 1..40 {
        let end = sim::run(change, |env| async move {
            let (directory, _) = start(&env).await;
            let log = directory.create_log(identity(), small()).unwrap();
            log.restart_at(1000).unwrap();
            for _ in 0..12 {
                append(&log).unwrap();
            }
            log.flush().unwrap();
            directory.checkpoint().unwrap();
            env.disk().crash_at_op(change);
            let restarted = log.restart_at(400);
            drop((log, directory));
            let env = env.power_cut().await;
            let (_directory, loaded) = start(&env).await;
            assert!(loaded.failed.is_empty(), "{:?}", loaded.failed);
            let log = &loaded.logs[0].0;
            assert!(log.log_start() == 400 || log.log_end() > 1000, "{} {}", log.log_start(), log.log_end());
            (restarted.is_ok(), log.log_end())
        });
        ends.insert(end);
    }
    assert!(ends.contains(&(true, 400)) && ends.contains(&(false, 1120)), "{ends:?}");
}

#[test]
fn batches_before_a_damaged_one_are_flushed() {
    sim::run(11, |env| async move {
        let (directory, _) = start(&env).await;
        let leader = open(&env, small());
        for _ in 0..12 {
            append(&leader).unwrap();
        }
        let mut fetched = read_all(&leader, 0);
        *fetched.last_mut().unwrap() ^= 1;
        let identity = LogIdentity::new("flights", TOPIC_ID, 1);
        let follower = directory.create_log(identity, small()).unwrap();
        assert!(follower.append_as_follower(&fetched).is_err());
        assert!(follower.log_end() > 0);
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(follower.flushed(), follower.log_end());
    });
}

#[test]
fn a_truncated_batch_is_not_a_duplicate_after_a_full_disk() {
    sim::run(11, |env| async move {
        let log = open(&env, small());
        let send = |sequence, epoch| {
            let batch = batch_of(1000, 10, Some((7, 0, sequence, false)));
            log.append_as_leader(batch, epoch, Origin::Client, 0).unwrap()
        };
        send(0, 0);
        send(10, 1);
        log.flush().unwrap();
        let full = Fault::new(Operation::Write, ErrorKind::StorageFull);
        env.disk().fail(full.on("leader-epoch-checkpoint"));
        assert!(matches!(log.truncate_to(10), Err(StorageError::Temporary { .. })));
        assert!(send(10, 1).duplicate, "nothing was truncated");
        assert_eq!(log.truncate_to(10).unwrap(), 10);
        let again = send(10, 2);
        assert_eq!((again.duplicate, again.first_offset), (false, 10));
    });
}

#[test]
fn a_partition_can_be_deleted_on_a_full_disk() {
    sim::run(6, |env| async move {
        let (directory, _) = start(&env).await;
        let log = directory.create_log(identity(), small()).unwrap();
        for _ in 0..30 {
            append(&log).unwrap();
        }
        log.flush().unwrap();
        directory.checkpoint().unwrap();
        env.disk().set_capacity(0);
        directory.delete_log(&TopicPartition::new("flights", 0)).unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        let left = env.disk().read_dir(Path::new("/data")).unwrap();
        assert!(!left.iter().any(|entry| entry.is_dir), "{left:?}");
        env.disk().remove_capacity_limit();
        // The new partition must not inherit the checkpointed offsets of the old one.
        directory.create_log(identity(), small()).unwrap();
        drop(directory);
        let env = env.power_cut().await;
        let (_directory, loaded) = start(&env).await;
        assert!(loaded.failed.is_empty(), "{:?}", loaded.failed);
    });
}

#[test]
fn records_recovered_after_a_kill_survive_a_power_failure() {
    for seed in 0..30 {
        sim::run(seed, |env| async move {
            let (directory, _) = start(&env).await;
            let log = directory.create_log(identity(), small()).unwrap();
            for _ in 0..20 {
                append(&log).unwrap();
            }
            drop((log, directory));
            // The records are only in the page cache.
            let env = env.kill().await;
            let (directory, loaded) = start(&env).await;
            let log = loaded.logs[0].0.clone();
            assert_eq!((log.flushed(), log.log_end()), (200, 200));
            let all = read_all(&log, 0);
            drop((log, loaded, directory));
            let env = env.power_cut().await;
            let (_directory, loaded) = start(&env).await;
            assert_eq!(read_all(&loaded.logs[0].0, 0), all);
        });
    }
}

#[test]
fn idle_logs_are_opened_without_fsyncs() {
    const LOGS: i32 = 50;
    sim::run(12, |env| async move {
        let (directory, _) = start(&env).await;
        for partition in 0..LOGS {
            let identity = LogIdentity::new("flights", TOPIC_ID, partition);
            let log = directory.create_log(identity, small()).unwrap();
            append(&log).unwrap();
            log.flush().unwrap();
        }
        directory.checkpoint().unwrap();
        drop(directory);
        let env = env.kill().await;
        let syncs = || {
            let counters = env.disk().counters();
            counters.calls(Operation::Sync) + counters.calls(Operation::SyncDir)
        };
        let before = syncs();
        let (_directory, loaded) = start(&env).await;
        assert_eq!(loaded.logs.len(), LOGS as usize);
        // Only the data directory's own files are synced, not those of each log.
        assert!(syncs() - before < 15, "{} fsyncs", syncs() - before);
    });
}
