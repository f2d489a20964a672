//! Background I/O runs in steps while producers wait for fsyncs, and at full speed when it must.

use std::path::Path;
use std::time::Duration;

use headwater_env::OpenMode;
use headwater_env::sim::{self, Fault, Operation, SimEnv};
use headwater_log::{CleanupPolicy, Isolation, Log, LogConfig, LogDir, LogIdentity, Origin};
use headwater_record::{BatchBuilder, Compression, RecordHeader, TopicPartition};
use tokio::time::sleep;

use crate::faults::start;
use crate::support::{TOPIC_ID, identity, read_all, small};

/// An even seed, because only Linux frees files in steps.
const LINUX: u64 = 2;
const MIB: u64 = 1 << 20;
const TICK: Duration = Duration::from_millis(1);
const FIRST_SEGMENT: &str = "/data/flights-0/00000000000000000000.log";

fn append(log: &Log, key: u8, bytes: usize) {
    let mut builder = BatchBuilder::new(Compression::None);
    let headers: &[RecordHeader<'_>] = &[];
    builder.append(1000, Some(&[key]), Some(&vec![key; bytes]), headers).unwrap();
    log.append_as_leader(builder.finish().unwrap().to_vec(), 0, Origin::Client, 0).unwrap();
}

fn config() -> LogConfig {
    let cleanup_policy = CleanupPolicy { compact: true, delete: true };
    LogConfig { segment_bytes: 9_500_000, cleanup_policy, ..small() }
}

/// Returns a log that was just flushed. Its sealed segment has nine records of 1 MB, of which one is replaced, so
/// freeing it in steps takes four truncations.
async fn filled(env: &SimEnv) -> (LogDir, Log) {
    let (directory, _) = start(env).await;
    let log = directory.create_log(identity(), config()).unwrap();
    (0..10).for_each(|index| append(&log, index % 8, 1_000_000));
    sleep(TICK).await;
    log.set_high_watermark(log.log_end());
    (directory, log)
}

fn delete(directory: &LogDir, _: &Log) {
    directory.delete_log(&TopicPartition::new("flights", 0)).unwrap();
}

fn expire(directory: &LogDir, log: &Log) {
    log.delete_records_before(9).unwrap();
    directory.apply_retention(0);
}

fn compact(_: &LogDir, log: &Log) {
    assert_eq!(log.compact(2000, 100).unwrap().segments, 1);
}

const REMOVALS: [fn(&LogDir, &Log); 3] = [delete, expire, compact];

/// Returns the number of truncations in each of the next milliseconds that has any.
async fn truncations(env: &SimEnv, milliseconds: u32) -> Vec<u64> {
    let mut counts = Vec::new();
    let total = || env.disk().counters().calls(Operation::SetLength);
    for _ in 0..milliseconds {
        let before = total();
        sleep(TICK).await;
        counts.extend(Some(total() - before).filter(|count| *count > 0));
    }
    counts
}

fn has_deleted_folder(env: &SimEnv) -> bool {
    env.disk().read_dir(Path::new("/data")).unwrap().iter().any(|entry| entry.name.ends_with("-delete"))
}

#[test]
fn a_removed_segment_is_freed_in_steps_with_pauses() {
    for remove in REMOVALS {
        sim::run(LINUX, |env| async move {
            let (directory, log) = filled(&env).await;
            remove(&directory, &log);
            assert_eq!(truncations(&env, 500).await, [1; 4]);
            assert!(!has_deleted_folder(&env));
        });
    }
}

#[test]
fn a_segment_is_not_truncated_under_a_reader() {
    for (remove, reading_ms, steps) in
        REMOVALS.into_iter().flat_map(|remove| [(remove, 500, 4), (remove, 3000, 0)])
    {
        sim::run(LINUX, |env| async move {
            let (directory, log) = filled(&env).await;
            let slice = log.read(8, 1 << 20, true, Isolation::LogEnd).unwrap();
            remove(&directory, &log);
            assert_eq!(truncations(&env, reading_ms).await, [0; 0]);
            slice.read_into(&mut Vec::new()).unwrap();
            drop(slice);
            assert_eq!(truncations(&env, 500).await.len(), steps);
            assert!(!has_deleted_folder(&env));
        });
    }
}

#[test]
fn the_background_check_closes_a_removed_segment() {
    for remove in REMOVALS {
        sim::run(LINUX, |env| async move {
            let (directory, log) = filled(&env).await;
            // The check begins after 10 s, and needs over a second for the segment.
            sleep(10_100 * TICK).await;
            append(&log, 0, 1);
            sleep(TICK).await;
            remove(&directory, &log);
            assert_eq!(truncations(&env, 100).await, [0; 0]);
            assert_eq!(truncations(&env, 400).await, [1; 4]);
        });
    }
}

/// Leaves less than a tenth of the disk free, but enough for a compaction.
fn leave_little_space(env: &SimEnv) {
    env.disk()
        .open(Path::new("/filler"), headwater_env::OpenMode::CreateNew)
        .unwrap()
        .set_len(150 * MIB)
        .unwrap();
    let space = env.disk().space("/".as_ref()).unwrap();
    env.disk().set_capacity((space.total - space.usable) * 11 / 10);
}

#[test]
fn a_small_volume_with_enough_space_is_paced() {
    sim::run(LINUX, |env| async move {
        let (directory, log) = filled(&env).await;
        env.disk().set_capacity(1024 * MIB);
        delete(&directory, &log);
        assert!(!truncations(&env, 100).await.is_empty());
    });
}

#[test]
fn nothing_is_paced_without_producers_or_on_a_nearly_full_disk() {
    for (remove, is_full) in REMOVALS.into_iter().flat_map(|remove| [(remove, false), (remove, true)]) {
        sim::run(LINUX, |env| async move {
            let (directory, log) = filled(&env).await;
            if is_full {
                leave_little_space(&env);
            } else {
                sleep(Duration::from_secs(6)).await;
            }
            remove(&directory, &log);
            assert_eq!(truncations(&env, 1).await, [0; 0]);
            assert!(!has_deleted_folder(&env));
            assert_eq!(env.disk().counters().paused, Duration::ZERO);
        });
    }
}

#[test]
fn a_running_deletion_ends_at_once_if_the_disk_fills_or_the_directory_closes() {
    for closes in [false, true] {
        sim::run(LINUX, |env| async move {
            let (directory, log) = filled(&env).await;
            delete(&directory, &log);
            while truncations(&env, 1).await.is_empty() {
                assert!(has_deleted_folder(&env));
            }
            if closes {
                directory.close().await.unwrap();
            } else {
                leave_little_space(&env);
                assert_eq!(truncations(&env, 5).await, [0; 0]);
            }
            assert!(!has_deleted_folder(&env));
        });
    }
}

#[test]
fn pauses_shrink_when_producers_write_faster_than_paced_work_would() {
    sim::run(LINUX, |env| async move {
        let (directory, log) = filled(&env).await;
        let config = LogConfig { flush: false, ..LogConfig::default() };
        let busy = directory.create_log(LogIdentity::new("flights", TOPIC_ID, 1), config).unwrap();
        (0..60).for_each(|key| append(&busy, key, 1_000_000));
        sleep(100 * TICK).await;
        compact(&directory, &log);
        // Producers took 100 ms for 70 MB, and compaction writes 8 MB at twice their rate.
        assert_eq!(env.disk().counters().paused.as_millis(), 5);
    });
}

#[test]
fn compaction_writes_in_steps_with_pauses() {
    sim::run(LINUX, |env| async move {
        let (directory, log) = filled(&env).await;
        compact(&directory, &log);
        let counters = env.disk().counters();
        assert_eq!((counters.written_back_bytes, counters.paused.as_millis()), (15 * MIB / 2, 11));
    });
}

#[test]
fn journaled_records_are_written_back_as_they_arrive() {
    sim::run(LINUX, |env| async move {
        let (directory, _) = start(&env).await;
        let log = directory.create_log(identity(), config()).unwrap();
        for key in 0..30 {
            append(&log, key, 100_000);
            sleep(TICK).await;
            assert!(log.size() - env.disk().counters().written_back_bytes < MIB / 2);
        }
        assert_eq!((log.flushed(), log.recovery_point()), (30, 0), "writing back makes nothing durable");
    });
}

#[test]
fn a_power_failure_never_brings_back_a_truncated_segment() {
    for seed in 0..24 {
        sim::run(seed, |env| async move {
            let (directory, log) = filled(&env).await;
            let length = |env: &SimEnv| env.disk().open(Path::new(FIRST_SEGMENT), OpenMode::Read)?.len();
            let whole = length(&env).unwrap();
            let kept = read_all(&log, 9);
            // One of these syncs makes the removal durable.
            env.disk().fail(Fault::out_of_descriptors(Operation::OpenDir).on("flights-0").nth(seed % 4 + 1));
            expire(&directory, &log);
            sleep(5 * TICK).await;
            drop((directory, log));
            let env = env.power_cut().await;
            assert_eq!(length(&env).unwrap_or(whole), whole);
            let (_directory, loaded) = start(&env).await;
            assert!(read_all(&loaded.logs[0].0, 9) == kept);
        });
    }
}
