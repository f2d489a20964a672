//! The journal: one fsync for all partitions, and recovery of journaled records after a power failure.

use std::io::ErrorKind;
use std::time::Duration;

use headwater_env::OpenMode;
use headwater_env::sim::{self, Fault, Operation, SimEnv};
use headwater_log::{
    FoundLog, Log, LogConfig, LogDir, LogDirOptions, LogIdentity, OpenDirError, Origin, Placement,
    StorageError,
};
use headwater_record::TopicPartition;

use crate::faults::{append, start};
use crate::support::{TOPIC_ID, batch, read_all, small};

/// Long enough for the flusher to finish.
async fn wait_for_flusher() {
    tokio::time::sleep(Duration::from_millis(50)).await;
}

fn create(directory: &LogDir, partition: i32) -> Log {
    directory.create_log(LogIdentity::new("flights", TOPIC_ID, partition), small()).unwrap()
}

/// Creates partition 0 with three batches, which were flushed one by one: the last two are only in the journal.
async fn create_journaled(directory: &LogDir) -> Log {
    let log = create(directory, 0);
    append(&log).unwrap();
    log.flush().unwrap();
    for _ in 0..2 {
        append(&log).unwrap();
        wait_for_flusher().await;
    }
    log
}

#[test]
fn all_partitions_share_one_fsync() {
    sim::run(1, |env| async move {
        let (directory, _) = start(&env).await;
        let logs: Vec<_> = (0..20).map(|partition| create(&directory, partition)).collect();
        for round in 1..=2 {
            let before = env.disk().counters().calls(Operation::Sync);
            logs.iter().for_each(|log| _ = append(log).unwrap());
            wait_for_flusher().await;
            assert!(logs.iter().all(|log| log.flushed() == 10 * round && log.recovery_point() == 0));
            assert_eq!(env.disk().counters().calls(Operation::Sync) - before, 1);
        }
    });
}

#[test]
fn a_new_log_takes_three_syncs() {
    sim::run(1, |env| async move {
        let (directory, _) = start(&env).await;
        let syncs = || [Operation::Sync, Operation::SyncDir].map(|one| env.disk().counters().calls(one));
        let [files, folders] = syncs();
        create(&directory, 0);
        assert_eq!(syncs(), [files + 1, folders + 2]);
    });
}

#[test]
fn a_power_failure_during_a_creation_leaves_a_log_or_an_unused_folder() {
    let completes = |seed, operation| {
        sim::run(seed, |env| async move {
            let (directory, _) = start(&env).await;
            let identity = || LogIdentity::new("flights", TOPIC_ID, 0);
            env.disk().crash_at_op(operation);
            let is_complete = directory.create_log(identity(), small()).is_ok();
            drop(directory);
            let env = env.power_cut().await;
            let directory = LogDir::open(env.into(), "/data".as_ref(), LogDirOptions::new(1)).unwrap();
            let place = move |found: &FoundLog| match found.topic_id {
                Some(_) => Placement::Open(identity(), small()),
                None => Placement::Ignore,
            };
            let loaded = directory.load(place).await.unwrap();
            assert!(loaded.failed.is_empty() && (loaded.logs.len() == 1 || !is_complete));
            let log = loaded.logs.first().map_or_else(|| create(&directory, 0), |(log, _)| log.clone());
            assert_eq!(append(&log).unwrap(), 9);
            is_complete
        })
    };
    for seed in 0..30 {
        assert!(!completes(seed, 1) && (2..100).any(|operation| completes(seed, operation)));
    }
}

#[test]
fn deleting_many_logs_writes_the_checkpoints_once() {
    // An even seed, because Windows may delay a deletion.
    sim::run(2, |env| async move {
        let (directory, _) = start(&env).await;
        let names =
            Vec::from_iter((0..20).map(|index| create(&directory, index).identity().topic_partition()));
        directory.checkpoint().unwrap();
        let syncs = || [Operation::Sync, Operation::SyncDir].map(|one| env.disk().counters().calls(one));
        let [files, folders] = syncs();
        directory.delete_logs(&names[1..]).unwrap();
        assert_eq!(syncs(), [files + 1, folders + 2]);
        drop(directory);
        let (_directory, loaded) = start(&env.power_cut().await).await;
        assert_eq!((loaded.logs.len(), loaded.failed.len()), (1, 0));
    });
}

#[test]
fn the_epochs_of_a_new_log_survive_a_power_failure_without_their_file() {
    for seed in 0..50 {
        sim::run(seed, |env| async move {
            let (directory, _) = start(&env).await;
            let log = create(&directory, 0);
            log.assign_leader_epoch(1, 0);
            for epoch in [2, 2, 5] {
                log.append_as_leader(batch(1000, 3), epoch, Origin::Client, 0).unwrap();
                wait_for_flusher().await;
            }
            assert_eq!((log.flushed(), log.recovery_point()), (9, 0));
            let expected = (log.leader_epochs(), read_all(&log, 0));
            drop((log, directory));
            let env = env.power_cut().await;
            let (_directory, loaded) = start(&env).await;
            let (log, report) = &loaded.logs[0];
            assert!((log.leader_epochs(), read_all(log, 0)) == expected && report.warnings.is_empty());
        });
    }
}

#[test]
fn journaled_records_of_all_partitions_survive_a_power_failure() {
    for seed in 0..50 {
        sim::run(seed, |env| async move {
            let (directory, _) = start(&env).await;
            let logs: Vec<_> = (0..5).map(|partition| create(&directory, partition)).collect();
            for _ in 0..4 {
                logs.iter().for_each(|log| _ = append(log).unwrap());
                wait_for_flusher().await;
            }
            let expected: Vec<_> = logs.iter().map(|log| read_all(log, 0)).collect();
            drop((logs, directory));
            let env = env.power_cut().await;
            let (_directory, loaded) = start(&env).await;
            let found: Vec<_> = loaded.logs.iter().map(|(log, _)| read_all(log, 0)).collect();
            assert!(found == expected);
        });
    }
}

#[test]
fn a_new_partition_does_not_get_records_of_a_deleted_one_with_its_name() {
    for seed in 0..50 {
        sim::run(seed, |env| async move {
            let (directory, _) = start(&env).await;
            let _deleted = create_journaled(&directory).await;
            directory.delete_log(&TopicPartition::new("flights", 0)).unwrap();
            let log = create(&directory, 0);
            log.append_as_leader(batch(5000, 1), 0, Origin::Client, 0).unwrap();
            wait_for_flusher().await;
            let expected = read_all(&log, 0);
            drop((log, directory));
            let env = env.power_cut().await;
            let (_directory, loaded) = start(&env).await;
            assert!(read_all(&loaded.logs[0].0, 0) == expected);
        });
    }
}

#[test]
fn the_journal_grows_by_several_whole_blocks() {
    sim::run(1, |env| async move {
        let (directory, _) = start(&env).await;
        let log = create_journaled(&directory).await;
        let entries = env.disk().read_dir(directory.path()).unwrap();
        let journal = entries.iter().find(|entry| entry.name.ends_with(".journal")).unwrap();
        let file = env.disk().open(&directory.path().join(&journal.name), OpenMode::Read).unwrap();
        let mut lengths = Vec::new();
        for _ in 0..3 {
            log.append_as_leader(batch(1000, 1), 0, Origin::Client, 0).unwrap();
            wait_for_flusher().await;
            lengths.push(file.len().unwrap());
        }
        assert!(log.recovery_point() < log.flushed());
        assert_eq!(lengths, [lengths[0]; 3]);
        assert_eq!(lengths[0] % file.enable_direct_io() as u64, 0);
    });
}

/// A client that knew the number could put valid entries into its records, and recovery would apply them.
#[test]
fn the_number_of_a_journal_file_does_not_follow_from_the_time() {
    let number = |seed| {
        sim::run(seed, |env| async move {
            let (directory, _) = start(&env).await;
            let _log = create_journaled(&directory).await;
            let entries = env.disk().read_dir(directory.path()).unwrap();
            let name = entries.iter().find_map(|entry| entry.name.strip_suffix(".journal")).unwrap();
            name.trim_start_matches("headwater-").parse::<u64>().unwrap()
        })
    };
    assert!(number(1).abs_diff(number(2)) > 1 << 48);
}

#[test]
fn a_clean_stop_removes_the_journal() {
    sim::run(2, |env| async move {
        let (directory, _) = start(&env).await;
        let _log = create_journaled(&directory).await;
        let journals = || {
            let entries = env.disk().read_dir(directory.path()).unwrap();
            entries.iter().filter(|entry| entry.name.ends_with(".journal")).count()
        };
        assert_eq!(journals(), 1);
        directory.close().await.unwrap();
        assert_eq!(journals(), 0);
    });
}

#[test]
fn without_space_to_restore_records_the_journal_is_kept() {
    for seed in 0..20 {
        sim::run(seed, |env| async move {
            let (directory, _) = start(&env).await;
            let log = create_journaled(&directory).await;
            let expected = read_all(&log, 0);
            drop((log, directory));
            let env = env.power_cut().await;
            env.disk().fail(Fault::new(Operation::Write, ErrorKind::StorageFull).on(".log"));
            let directory =
                LogDir::open(env.clone().into(), "/data".as_ref(), LogDirOptions::new(1)).unwrap();
            match directory.load(|_| Placement::Ignore).await {
                Ok(_) => {} // The segment had survived completely.
                Err(OpenDirError::Storage(StorageError::Temporary { .. })) => {}
                Err(error) => panic!("{error}"),
            }
            drop(directory);
            let env = env.kill().await;
            env.disk().clear_faults();
            let (_directory, loaded) = start(&env).await;
            assert!(read_all(&loaded.logs[0].0, 0) == expected);
        });
    }
}

#[test]
fn a_log_without_new_records_does_not_keep_waiting_for_space() {
    sim::run(1, |env| async move {
        let (directory, _) = start(&env).await;
        let log = create_journaled(&directory).await;
        env.disk().set_capacity(0);
        log.assign_leader_epoch(9, log.log_end());
        assert!(matches!(log.flush(), Err(StorageError::Temporary { .. })));
        env.disk().remove_capacity_limit();
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert!(!log.is_waiting_for_space());
    });
}

/// Appends until the first file of the journal is full, which starts a background sync of about 1 MiB.
async fn fill_journal(env: &SimEnv, fault: Option<Fault>) -> (LogDir, Log) {
    let options = LogDirOptions { journal_file_bytes: 1 << 20, ..LogDirOptions::new(1) };
    let directory = LogDir::open(env.clone().into(), "/data".as_ref(), options).unwrap();
    directory.load(|_| Placement::Ignore).await.unwrap();
    let config = LogConfig { segment_bytes: 1 << 30, ..small() };
    let log = directory.create_log(LogIdentity::new("flights", TOPIC_ID, 0), config).unwrap();
    append(&log).unwrap();
    log.flush().unwrap();
    if let Some(fault) = fault {
        env.disk().fail(fault);
    }
    let large = batch(1000, 2000);
    for _ in 0..=(1 << 20) / large.len() {
        log.append_as_leader(large.clone(), 0, Origin::Client, 0).unwrap();
        wait_for_flusher().await;
    }
    (directory, log)
}

#[test]
fn segments_are_synced_when_a_file_of_the_journal_is_full() {
    sim::run(1, |env| async move {
        let (_directory, log) = fill_journal(&env, None).await;
        assert_eq!(log.recovery_point(), log.log_end());
    });
}

#[test]
fn a_failed_background_sync_stops_writes_and_loses_nothing() {
    sim::run(1, |env| async move {
        let fault = Fault::new(Operation::Sync, ErrorKind::Other).on(".log");
        let (directory, log) = fill_journal(&env, Some(fault)).await;
        assert!(directory.failure().is_some());
        let acknowledged = log.flushed();
        assert!(log.recovery_point() < acknowledged);
        drop((log, directory));
        let env = env.power_cut().await;
        let (_directory, loaded) = start(&env).await;
        assert_eq!(loaded.logs[0].0.log_end(), acknowledged);
    });
}
