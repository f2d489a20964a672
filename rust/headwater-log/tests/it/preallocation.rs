//! Zeros after the last batch of a busy log: when they are written and trimmed, and crashes in between.

use std::io::ErrorKind;
use std::time::Duration;

use headwater_env::OpenMode;
use headwater_env::sim::{self, Fault, Operation, SimEnv};
use headwater_log::{Log, LogConfig, LogDir, Origin};

use crate::faults::{append, start};
use crate::support::{batch, identity, read_all, small};

const BLOCK_BYTES: u64 = 8 << 10;

async fn pause(milliseconds: u64) {
    tokio::time::sleep(Duration::from_millis(milliseconds)).await;
}

/// Returns by how many bytes the segment files are longer than their batches.
fn zeros(env: &SimEnv, log: &Log) -> u64 {
    let length = |name| env.disk().open(&log.folder().join(name), OpenMode::Read).unwrap().len().unwrap();
    let names = env.disk().read_dir(log.folder()).unwrap().into_iter().map(|entry| entry.name);
    names.filter(|name| name.ends_with(".log")).map(length).sum::<u64>() - log.size()
}

async fn empty_log(env: &SimEnv) -> (LogDir, Log) {
    let (directory, _) = start(env).await;
    let config = LogConfig { segment_bytes: 8 * BLOCK_BYTES as u32, ..small() };
    let log = directory.create_log(identity(), config).unwrap();
    (directory, log)
}

/// Returns a log whose batches, zeros and recovery point are durable.
async fn busy_log(env: &SimEnv) -> (LogDir, Log) {
    let (directory, log) = empty_log(env).await;
    while log.size() <= BLOCK_BYTES {
        append(&log).unwrap();
    }
    assert_eq!(log.size() + zeros(env, &log), 2 * BLOCK_BYTES);
    log.flush().unwrap();
    directory.checkpoint().unwrap();
    (directory, log)
}

/// Appends a batch that does not fit into the segment of [`busy_log`].
fn roll(log: &Log) {
    log.append_as_leader(batch(1000, 10).repeat(80), 0, Origin::Client, 0).unwrap();
}

async fn records_after_a_power_failure(env: SimEnv) -> Vec<u8> {
    let env = env.power_cut().await;
    let (_directory, loaded) = start(&env).await;
    assert!(loaded.failed.is_empty(), "{:?}", loaded.failed);
    assert_eq!(zeros(&env, &loaded.logs[0].0), 0);
    read_all(&loaded.logs[0].0, 0)
}

#[test]
fn a_slow_log_is_not_preallocated() {
    sim::run(1, |env| async move {
        let (_directory, log) = empty_log(&env).await;
        while log.size() < 3 * BLOCK_BYTES {
            append(&log).unwrap();
            assert_eq!(zeros(&env, &log), 0);
            pause(20).await;
        }
    });
}

#[test]
fn zeros_are_trimmed_within_a_second_after_the_last_append() {
    sim::run(1, |env| async move {
        let (_directory, log) = busy_log(&env).await;
        pause(1000).await;
        assert_eq!(zeros(&env, &log), 0);
    });
}

#[test]
fn a_batch_is_appended_if_only_the_zeros_do_not_fit_on_the_disk() {
    sim::run(1, |env| async move {
        let (directory, log) = busy_log(&env).await;
        let space = env.disk().space(directory.path()).unwrap();
        env.disk().set_capacity(space.total - space.usable + BLOCK_BYTES / 2);
        while log.size() <= 2 * BLOCK_BYTES {
            append(&log).unwrap();
        }
        assert_eq!(zeros(&env, &log), 0);
    });
}

#[test]
fn journaled_records_that_overwrote_zeros_survive_a_power_failure() {
    for seed in 0..50 {
        sim::run(seed, |env| async move {
            let (directory, log) = busy_log(&env).await;
            // The first flush after a checkpoint does not use the journal.
            log.flush().unwrap();
            append(&log).unwrap();
            pause(if seed % 2 == 0 { 50 } else { 1000 }).await;
            assert!(log.recovery_point() < log.flushed());
            let expected = read_all(&log, 0);
            drop((log, directory));
            assert!(records_after_a_power_failure(env).await == expected);
        });
    }
}

#[test]
fn flushed_records_survive_a_power_failure_after_a_roll() {
    for seed in 0..100 {
        sim::run(seed, |env| async move {
            let (directory, log) = busy_log(&env).await;
            let mut flushed = read_all(&log, 0);
            roll(&log);
            assert_eq!(zeros(&env, &log), 0);
            if seed % 2 == 0 {
                log.flush().unwrap();
                flushed = read_all(&log, 0);
            }
            drop((log, directory));
            assert!(records_after_a_power_failure(env).await.starts_with(&flushed));
        });
    }
}

#[test]
fn zeros_do_not_return_after_a_failed_sync_of_the_sealed_segment() {
    for seed in 0..50 {
        sim::run(seed, |env| async move {
            let (directory, log) = busy_log(&env).await;
            roll(&log);
            env.disk().fail(Fault::new(Operation::Sync, ErrorKind::Other).on(".log"));
            log.flush().unwrap_err();
            drop((log, directory));
            let env = env.kill().await;
            let (directory, loaded) = start(&env).await;
            loaded.logs[0].0.flush().unwrap();
            let flushed = read_all(&loaded.logs[0].0, 0);
            drop((loaded, directory));
            assert!(records_after_a_power_failure(env).await == flushed);
        });
    }
}

#[test]
fn trimming_keeps_records_that_were_appended_after_a_truncation() {
    sim::run(1, |env| async move {
        let (directory, log) = busy_log(&env).await;
        log.truncate_to(20).unwrap();
        append(&log).unwrap();
        let expected = read_all(&log, 0);
        pause(1000).await;
        assert_eq!(zeros(&env, &log), 0);
        drop((log, directory));
        assert!(records_after_a_power_failure(env).await == expected);
    });
}

#[test]
fn zeros_do_not_return_after_a_clean_shutdown() {
    for seed in 0..100 {
        sim::run(seed, |mut env| async move {
            let (mut directory, log) = busy_log(&env).await;
            let expected = read_all(&log, 0);
            drop(log);
            if seed % 2 == 0 {
                // The next process finds a trimmed file, whose length is not durable.
                pause(1000).await;
                drop(directory);
                env = env.kill().await;
                directory = start(&env).await.0;
            }
            directory.close().await.unwrap();
            assert!(records_after_a_power_failure(env).await == expected);
        });
    }
}
