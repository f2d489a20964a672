//! Rewrites keep the log short and never lose a committed offset.

use std::time::Instant;

use headwater_env::sim;

use super::memory_log::MemoryLog;
use super::*;
use crate::coordinator::log::CoordinatorLog;

/// Commits `rounds` times for each of `keys` partitions.
async fn commit_all(runtime: &Runtime, keys: i32, rounds: i64) {
    const PARTITIONS_PER_REQUEST: i32 = 500;
    for offset in 0..rounds {
        for first in (0..keys).step_by(PARTITIONS_PER_REQUEST as usize) {
            let partitions = first..(first + PARTITIONS_PER_REQUEST).min(keys);
            runtime.request(0, commit("g", partitions, offset), &Order::default()).await.expect("committed");
        }
    }
}

#[test]
fn a_new_leader_finds_all_offsets_during_a_rewrite() {
    sim::run(22, |env| async move {
        let log = MemoryLog::default();
        let runtime = loaded(env.clone().into(), log.clone()).await;
        let mut rewrites = 0;
        let mut start = 0;
        let mut checked = 0;
        // A rewrite of 12,000 keys has several pieces, with other commits in between.
        for offset in 0..9 {
            for first in (0..12_000).step_by(1_000) {
                let request = commit("g", first..first + 1_000, offset);
                runtime.request(0, request, &Order::default()).await.expect("committed");
                if log.end() > 95_000 {
                    let next = loaded(env.clone().into(), log.survivor()).await;
                    let expected = |partition| if partition < first + 1_000 { offset } else { offset - 1 };
                    for partition in [0, 4_000, 8_000, 11_999] {
                        assert_eq!(committed(&next, "g", partition).await, Ok(expected(partition)));
                    }
                    checked += 1;
                }
                if log.start() != start {
                    start = log.start();
                    rewrites += 1;
                }
            }
        }
        assert!(rewrites > 0 && checked > 5, "{rewrites} rewrites, {checked} checks");
    });
}

#[test]
fn a_failed_rewrite_is_retried_later() {
    sim::run(23, |env| async move {
        let log = MemoryLog::default();
        let runtime = loaded(env.into(), log.clone()).await;
        // One more request makes the log long enough for a rewrite; 10,000 keys take several pieces.
        commit_all(&runtime, 10_000, 9).await;
        log.hold(true);
        let order = Order::default();
        let request = runtime.request(0, commit("g", 0..500, 9), &order);
        let fail = async {
            run_ready_tasks().await;
            log.fail_appends(Some(Rejection::Storage));
            log.hold(false);
            run_ready_tasks().await;
            log.fail_appends(None);
        };
        let (outcome, ()) = tokio::join!(request, fail);
        assert!(outcome.is_ok());
        let given_up_at = log.end();
        assert!((91_000..100_000).contains(&given_up_at), "one piece was written: {given_up_at}");
        commit_all(&runtime, 10_000, 4).await;
        assert_eq!(log.start(), 0, "not retried at once");
        commit_all(&runtime, 10_000, 3).await;
        run_ready_tasks().await;
        assert!(log.start() > given_up_at);
        assert_eq!(committed(&runtime, "g", 5_000).await, Ok(2));
    });
}

mod long {
    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the test measures real time")]
    fn a_million_commits_leave_a_short_log_that_loads_quickly() {
        sim::run(21, |env| async move {
            let log = MemoryLog::default();
            let runtime = loaded(env.clone().into(), log.clone()).await;
            commit_all(&runtime, 2_000, 500).await;
            run_ready_tasks().await;
            let records = log.end() - log.start();
            assert!(log.end() >= 1_000_000 && records < 110_000, "{records} records of {}", log.end());

            let before = Instant::now();
            let next = loaded(env.into(), log.survivor()).await;
            let took = before.elapsed();
            for partition in [0, 1_234, 1_999] {
                assert_eq!(committed(&next, "g", partition).await, Ok(499));
            }
            assert!(took.as_secs() < 10, "loading took {took:?}");
        });
    }
}
