//! Retention and compaction while the clock is a night ahead of the time that has been confirmed.

use std::path::Path;
use std::time::Duration;

use headwater_env::sim::{self, SimEnv};
use headwater_env::{ClockEstimate, Env};
use headwater_log::{
    CleanupPolicy, Log, LogConfig, LogDir, LogDirOptions, LogIdentity, Origin, Placement, Writer,
};
use headwater_record::{BatchBuilder, Compression};
use tokio::time::sleep;

use crate::compaction::KEYS_MAX;
use crate::support::{TOPIC_ID, identity, small};

const HOUR_MS: i64 = 3_600_000;

/// Returns an environment whose clock is `lag_ms` ahead of the confirmed time, and a data directory in it.
async fn start(env: &SimEnv, lag_ms: i64) -> (Env, LogDir) {
    let env = env.with_checked_clock();
    let clock = env.wall_ms() - env.uptime_ms();
    env.set_clock_estimate(ClockEstimate::Between(clock - lag_ms, clock));
    let directory = LogDir::open(env.clone(), Path::new("/data"), LogDirOptions::new(1)).unwrap();
    directory.load(|_| Placement::Ignore).await.unwrap();
    (env, directory)
}

/// Appends and commits one record that is `age_ms` old.
fn write(env: &Env, log: &Log, age_ms: i64, value: Option<&[u8]>) {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.append(env.wall_ms() - age_ms, Some(b"key"), value, &[]).unwrap();
    let batch = builder.finish().unwrap().to_vec();
    log.claim_space(Writer::Producer, batch.len()).unwrap();
    log.append_as_leader(batch, 0, Origin::Client, env.wall_ms()).unwrap();
    log.set_replicated_offset(log.set_high_watermark(log.flush().unwrap()));
}

#[test]
fn what_this_run_wrote_ages_with_this_run() {
    // The second record comes from a producer whose clock is right, to a broker whose clock is wrong.
    for age_ms in [0, 16 * HOUR_MS] {
        sim::run(0, |env| async move {
            let (env, directory) = start(&env, 16 * HOUR_MS).await;
            let log =
                directory.create_log(identity(), LogConfig { retention_ms: 10_000, ..small() }).unwrap();
            sleep(Duration::from_secs(60)).await;
            write(&env, &log, age_ms, Some(b"a"));
            for (seconds, log_start) in [(9, 0), (2, 1)] {
                sleep(Duration::from_secs(seconds)).await;
                log.apply_retention(env.time_range()).unwrap();
                assert_eq!(log.log_start(), log_start);
            }
        });
    }
}

#[test]
fn the_compaction_lag_passes_with_this_run() {
    sim::run(0, |env| async move {
        let (env, directory) = start(&env, 16 * HOUR_MS).await;
        let config = LogConfig {
            cleanup_policy: CleanupPolicy::COMPACT,
            min_cleanable_dirty_ratio: 0.0,
            min_compaction_lag_ms: 5000,
            segment_ms: 100,
            ..small()
        };
        let log = directory.create_log(identity(), config).unwrap();
        let compact_after = async |millis, value| {
            sleep(Duration::from_millis(millis)).await;
            write(&env, &log, 0, value);
            log.compact(env.time_range(), KEYS_MAX).unwrap();
        };
        compact_after(0, Some(b"a")).await;
        compact_after(1000, Some(b"a")).await;
        assert_eq!(log.cleaned(), 0, "the lag has not passed");
        compact_after(4500, Some(b"b")).await;
        assert_eq!(log.cleaned(), 1);
    });
}

#[test]
fn a_tombstone_goes_when_its_retention_has_passed_in_this_run() {
    sim::run(0, |env| async move {
        let (env, directory) = start(&env, 16 * HOUR_MS).await;
        let config = LogConfig {
            cleanup_policy: CleanupPolicy::COMPACT,
            min_cleanable_dirty_ratio: 0.0,
            delete_retention_ms: 5000,
            segment_ms: 100,
            ..small()
        };
        let log = directory.create_log(identity(), config).unwrap();
        write(&env, &log, 0, None);
        for (millis, forgotten) in [(200, 0), (6000, 1)] {
            sleep(Duration::from_millis(millis)).await;
            let mut other = BatchBuilder::new(Compression::None);
            other.append(env.wall_ms(), Some(b"other"), Some(b"a"), &[]).unwrap();
            log.append_as_leader(other.finish().unwrap().to_vec(), 0, Origin::Client, env.wall_ms()).unwrap();
            log.set_replicated_offset(log.set_high_watermark(log.flush().unwrap()));
            log.compact(env.time_range(), KEYS_MAX).unwrap();
            assert_eq!(log.forgotten(), forgotten);
        }
    });
}

#[test]
fn a_full_disk_takes_only_as_many_of_the_oldest_waiting_records_as_it_needs() {
    const MIB: usize = 1 << 20;
    sim::run(0, |sim| async move {
        sim.disk().set_capacity(32 << 20);
        let (env, directory) = start(&sim, 60 * HOUR_MS).await;
        let config = LogConfig { retention_ms: 24 * HOUR_MS, segment_bytes: 1 << 20, ..small() };
        let [older, newer, fresh] = [0, 1, 2].map(|index| {
            directory.create_log(LogIdentity::new("t", TOPIC_ID, index), config.clone()).unwrap()
        });
        let value = vec![7; MIB / 2];
        for _ in 0..18 {
            write(&env, &older, 62 * HOUR_MS, Some(&value));
            write(&env, &newer, 61 * HOUR_MS, Some(&value));
        }
        let write_fresh = async |count| {
            for _ in 0..count {
                write(&env, &fresh, 0, Some(&value));
                sleep(Duration::from_millis(10)).await;
            }
        };
        write_fresh(4).await;
        assert_eq!(older.log_start(), 0, "there is still room");
        write_fresh(18).await;
        assert!((1..18).contains(&older.log_start()), "{}", older.log_start());
        assert_eq!(newer.log_start(), 0);
        write_fresh(24).await;
        assert!(newer.log_start() > 0 && fresh.log_start() == 0);
    });
}

#[test]
fn a_new_record_does_not_keep_the_expired_ones_of_its_segment() {
    sim::run(0, |env| async move {
        let (env, directory) = start(&env, 0).await;
        let log = directory.create_log(identity(), LogConfig { retention_ms: HOUR_MS, ..small() }).unwrap();
        for age_hours in [9, 5, 0, 5, 0] {
            write(&env, &log, age_hours * HOUR_MS, Some(b"a"));
        }
        assert_eq!(log.segment_count(), 2);
        log.apply_retention(env.time_range()).unwrap();
        assert_eq!(log.log_start(), 2);
    });
}
