//! Another program holds files, with the rules of Windows. That delays a change, but never takes the directory offline.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use headwater_env::sim::{self, Fault, Operation, SimEnv};
use headwater_env::{DiskFile, OpenMode};
use headwater_log::{
    AppendError, CleanupPolicy, Log, LogConfig, LogDir, LogDirOptions, LogIdentity, OpenError, Placement,
    StorageError,
};
use tokio::time::sleep;

use crate::compaction::KEYS_MAX;
use crate::faults::{append, start};
use crate::support::{TOPIC_ID, identity, read_all, small};

const FOLDER: &str = "/data/flights-0";

async fn filled(env: &SimEnv, config: LogConfig) -> (LogDir, Log) {
    env.disk().be_strict();
    let (directory, _) = start(env).await;
    let log = directory.create_log(identity(), config).unwrap();
    (0..30).for_each(|_| _ = append(&log).unwrap());
    log.set_replicated_offset(log.set_high_watermark(log.flush().unwrap()));
    (directory, log)
}

fn names(env: &SimEnv, folder: &str) -> Vec<String> {
    env.disk().read_dir(Path::new(folder)).unwrap().into_iter().map(|entry| entry.name).collect()
}

/// Holds each file of the log in turn during `change`, which must then succeed, at the latest after the release.
fn check_each_file(config: fn() -> LogConfig, change: fn(&Log) -> Result<(), StorageError>) {
    let run = |held: Option<String>| {
        sim::run(1, |env| async move {
            let (directory, log) = filled(&env, config()).await;
            let files = names(&env, FOLDER);
            let hold = held.as_ref().map(|name| env.disk().hold(&Path::new(FOLDER).join(name)));
            let refused = change(&log).err();
            assert!(refused.as_ref().is_none_or(StorageError::is_held), "{held:?}: {refused:?}");
            assert!(directory.failure().is_none(), "{held:?}: {refused:?}");
            drop(hold);
            change(&log).unwrap();
            log.flush().unwrap();
            let content = read_all(&log, log.log_start());
            drop((log, directory));
            let (_directory, loaded) = start(&env.power_cut().await).await;
            let log = &loaded.logs[0].0;
            assert_eq!(read_all(log, log.log_start()), content, "{held:?}");
            (files, content, refused.is_some())
        })
    };
    let (files, expected, _) = run(None);
    let outcomes: Vec<_> = files.into_iter().map(|name| run(Some(name))).collect();
    assert!(outcomes.iter().all(|(_, content, _)| *content == expected));
    assert!(outcomes.iter().any(|(.., was_refused)| *was_refused));
}

#[test]
fn retention_waits() {
    check_each_file(
        || LogConfig { retention_bytes: 5000, ..small() },
        |log| log.apply_retention(2000).map(drop),
    );
}

#[test]
fn compaction_waits() {
    let config =
        || LogConfig { cleanup_policy: CleanupPolicy::COMPACT, min_cleanable_dirty_ratio: 0.0, ..small() };
    check_each_file(config, |log| log.compact(2000, KEYS_MAX).map(drop));
}

/// Linux has no claims, even on a file system with the rules of Windows. So a compaction can be interrupted halfway.
#[test]
fn a_compaction_without_claims_is_finished_later() {
    type Next = fn(&Log) -> Result<(), StorageError>;
    let later: [Next; 4] = [
        |_| Ok(()),
        |log| log.compact(2000, KEYS_MAX).map(drop),
        |log| log.apply_retention(2000).map(drop),
        |log| log.truncate_to(290).map(drop),
    ];
    for (next, held) in later.into_iter().flat_map(|next| [(next, "timeindex"), (next, "log")]) {
        sim::run(0, |env| async move {
            let (directory, _) = start(&env).await;
            let config = LogConfig {
                cleanup_policy: CleanupPolicy::COMPACT,
                min_cleanable_dirty_ratio: 0.0,
                ..small()
            };
            let log = directory.create_log(identity(), config).unwrap();
            (0..30).for_each(|_| _ = append(&log).unwrap());
            log.set_replicated_offset(log.set_high_watermark(log.flush().unwrap()));
            let before = read_all(&log, 0);
            env.disk().be_strict_without_claims();
            let hold = env.disk().hold(&Path::new(FOLDER).join(format!("{:020}.{held}", 0)));
            assert!(log.compact(2000, KEYS_MAX).unwrap_err().is_held());
            assert!(names(&env, FOLDER).iter().any(|name| name.ends_with(".replacement")));
            assert_eq!(read_all(&log, 0), before);
            append(&log).unwrap();
            log.flush().unwrap();
            sleep(Duration::from_secs(3600)).await;
            assert!(directory.failure().is_none() && log.damage().is_empty());

            drop(hold);
            next(&log).unwrap();
            let log_end = log.log_end();
            drop((log, directory));
            let env = env.power_cut().await;
            let (_directory, loaded) = start(&env).await;
            let log = &loaded.logs[0].0;
            assert!(read_all(log, 0).len() < before.len());
            assert_eq!(log.log_end(), log_end);
            assert!(names(&env, FOLDER).iter().all(|name| !name.ends_with(".replacement")));
        });
    }
}

#[test]
fn truncation_waits() {
    check_each_file(small, |log| log.truncate_to(70).map(drop));
    check_each_file(small, |log| log.restart_at(1000));
}

fn first_segment(env: &SimEnv) -> DiskFile {
    env.disk().open(&Path::new(FOLDER).join("00000000000000000000.log"), OpenMode::ReadWrite).unwrap()
}

#[test]
fn a_mapped_segment_is_truncated_at_once_and_shortened_later() {
    sim::run(1, |env| async move {
        let (_directory, log) = filled(&env, small()).await;
        let file = first_segment(&env);
        let map = file.map().unwrap();
        assert_eq!(log.truncate_to(0).unwrap(), 0);
        assert_eq!(append(&log).unwrap(), 9);
        sleep(Duration::from_secs(100)).await;
        assert!(file.len().unwrap() > log.size());
        drop(map);
        sleep(Duration::from_secs(5)).await;
        assert_eq!(file.len().unwrap(), log.size());
    });
}

#[test]
fn the_power_can_fail_while_a_mapped_segment_is_truncated() {
    let completes = |operation| {
        sim::run(operation, |env| async move {
            let (directory, log) = filled(&env, small()).await;
            let before = read_all(&log, 0);
            let map = first_segment(&env).map().unwrap();
            env.disk().crash_at_op(operation);
            let is_complete = log.truncate_to(10).is_ok();
            drop((log, directory, map));
            let (_directory, loaded) = start(&env.power_cut().await).await;
            let log = &loaded.logs[0].0;
            assert!(before.starts_with(&read_all(log, 0)));
            assert!(if is_complete { log.log_end() == 10 } else { log.log_end() >= 10 });
            is_complete
        })
    };
    assert!((1..1000).any(completes));
}

#[test]
fn a_failed_append_to_a_mapped_segment_is_undone() {
    sim::run(1, |env| async move {
        let (_directory, log) = filled(&env, LogConfig { segment_bytes: 1 << 20, ..small() }).await;
        let _map = first_segment(&env).map().unwrap();
        env.disk().fail(Fault::new(Operation::Write, ErrorKind::StorageFull).on(".log"));
        assert!(matches!(append(&log), Err(AppendError::Storage(StorageError::Temporary { .. }))));
        assert_eq!(append(&log).unwrap(), 309);
    });
}

#[test]
fn recovery_erases_the_incomplete_tail_of_a_mapped_segment() {
    sim::run(1, |env| async move {
        let (directory, log) = filled(&env, small()).await;
        log.truncate_to(10).unwrap();
        let size = log.size();
        let env = env.kill().await;
        drop((log, directory));
        let file = first_segment(&env);
        file.write_all_at(&[7; 3000], size).unwrap();
        let map = file.map().unwrap();
        let (_directory, loaded) = start(&env).await;
        let log = &loaded.logs[0].0;
        assert_eq!(append(log).unwrap(), 19);
        drop(map);
        sleep(Duration::from_secs(5)).await;
        assert_eq!(file.len().unwrap(), log.size());
    });
}

#[test]
fn the_power_can_fail_while_recovery_erases_the_tail_of_a_mapped_segment() {
    let completes = |operation| {
        sim::run(operation, |env| async move {
            let (directory, log) = filled(&env, small()).await;
            log.truncate_to(10).unwrap();
            let before = read_all(&log, 0);
            let size = log.size();
            let env = env.kill().await;
            drop((log, directory));
            first_segment(&env).write_all_at(&[7; 3000], size).unwrap();
            let map = first_segment(&env).map().unwrap();
            let directory =
                LogDir::open(env.clone().into(), Path::new("/data"), LogDirOptions::new(1)).unwrap();
            env.disk().crash_at_op(operation);
            let loaded = directory.load(|_| Placement::Open(identity(), small())).await;
            let is_complete = loaded.is_ok_and(|loaded| loaded.logs.len() == 1);
            drop((directory, map));
            let (_directory, loaded) = start(&env.power_cut().await).await;
            assert_eq!(read_all(&loaded.logs[0].0, 0), before);
            is_complete
        })
    };
    assert!(!completes(1) && (2..1000).any(completes));
}

#[test]
fn the_power_can_fail_while_an_append_to_a_mapped_segment_is_undone() {
    let completes = |operation| {
        sim::run(operation, |env| async move {
            let (directory, log) = filled(&env, LogConfig { segment_bytes: 1 << 20, ..small() }).await;
            let before = read_all(&log, 0);
            let map = first_segment(&env).map().unwrap();
            env.disk().fail(Fault::new(Operation::Write, ErrorKind::StorageFull).on(".log"));
            env.disk().crash_at_op(operation);
            assert!(append(&log).is_err());
            let is_complete = append(&log).is_ok() && log.flush().is_ok();
            drop((log, directory, map));
            let (_directory, loaded) = start(&env.power_cut().await).await;
            let log = &loaded.logs[0].0;
            assert!(read_all(log, 0).starts_with(&before));
            assert!(log.log_end() == 310 || (!is_complete && log.log_end() == 300));
            is_complete
        })
    };
    assert!(!completes(1) && (2..1000).any(completes));
}

#[test]
fn a_mapped_segment_does_not_prevent_the_start_after_a_failed_fsync() {
    sim::run(1, |env| async move {
        let (directory, log) = filled(&env, LogConfig { segment_bytes: 1 << 20, ..small() }).await;
        append(&log).unwrap();
        let before = read_all(&log, 0);
        let size = log.size();
        env.disk().fail(Fault::new(Operation::Sync, ErrorKind::Other).on(".log"));
        log.flush().unwrap_err();
        sleep(Duration::from_secs(1)).await;
        drop((log, directory));
        let env = env.kill().await;
        first_segment(&env).write_all_at(&[7; 3000], size).unwrap();
        let map = first_segment(&env).map().unwrap();
        let (directory, loaded) = start(&env).await;
        assert_eq!(loaded.logs[0].0.flush().unwrap(), 310);
        drop((loaded, directory, map));
        let (_directory, loaded) = start(&env.power_cut().await).await;
        assert_eq!(read_all(&loaded.logs[0].0, 0), before);
    });
}

#[test]
fn a_held_checkpoint_only_delays_a_new_log_with_the_name_of_a_deleted_one() {
    sim::run(1, |env| async move {
        let (directory, log) = filled(&env, small()).await;
        directory.checkpoint().unwrap();
        let hold = env.disk().hold(Path::new("/data/recovery-point-offset-checkpoint"));
        directory.delete_log(&log.identity().topic_partition()).unwrap();
        directory.create_log(LogIdentity::new("other", TOPIC_ID, 0), small()).unwrap();
        assert!(directory.create_log(identity(), small()).is_err());
        drop(hold);
        directory.create_log(identity(), small()).unwrap();
    });
}

#[test]
fn appends_continue_while_all_files_are_held() {
    sim::run(1, |env| async move {
        let (directory, log) = filled(&env, small()).await;
        let _hold = env.disk().hold(Path::new("/data"));
        for _ in 0..30 {
            append(&log).unwrap();
            sleep(Duration::from_secs(10)).await;
            assert_eq!(log.flushed(), log.log_end());
        }
        assert!(directory.failure().is_none());
    });
}

#[test]
fn a_deleted_folder_goes_when_its_files_are_released() {
    sim::run(1, |env| async move {
        let (directory, log) = filled(&env, small()).await;
        let hold = env.disk().hold(Path::new(FOLDER));
        directory.delete_log(&log.identity().topic_partition()).unwrap();
        let Err(OpenError::Storage(error)) = directory.create_log(identity(), small()) else {
            panic!("the name is not free yet")
        };
        assert!(error.to_string().starts_with("waiting for another program to close /data"), "{error}");
        sleep(Duration::from_secs(100)).await;
        drop(hold);
        sleep(Duration::from_secs(30)).await;
        assert!(names(&env, "/data").iter().all(|name| !name.starts_with("flights")));
        assert_eq!(directory.create_log(identity(), small()).unwrap().log_end(), 0);
    });
}
