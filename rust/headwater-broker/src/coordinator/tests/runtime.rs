//! Requests, waiting for the high watermark, failures, loading and unloading.

use std::time::Duration;

use futures_util::future::join_all;
use headwater_coordinator::Rejection;
use headwater_coordinator::groups::{GroupReply, GroupRequest, JoinRequest, ListRequest, Name};
use headwater_env::sim;
use headwater_log::Origin;

use super::memory_log::MemoryLog;
use super::*;
use crate::request::context::Order;

#[test]
fn concurrent_commits_share_an_append() {
    sim::run(1, |env| async move {
        let log = MemoryLog::default();
        let runtime = loaded(env.into(), log.clone()).await;
        let commits = (0..200).map(|partition| try_commit(&runtime, "g", partition, 7));
        assert!(join_all(commits).await.into_iter().all(|outcome| outcome == Ok(())));
        assert!(log.appends() < 20, "{} appends", log.appends());
        assert_eq!(committed(&runtime, "g", 199).await, Ok(7));
    });
}

#[test]
fn every_request_of_a_burst_is_answered() {
    sim::run(16, |env| async move {
        let runtime = loaded(env.into(), MemoryLog::default()).await;
        // More than one turn handles, and more than the queue holds.
        let commits = (0..3_000).map(|partition| try_commit(&runtime, "g", partition, 7));
        let failed = join_all(commits).await.into_iter().filter(Result::is_err).count();
        assert_eq!(failed, 0);
    });
}

#[test]
fn a_coordinator_that_no_longer_matches_its_log_is_loaded_again() {
    sim::run(17, |env| async move {
        let log = MemoryLog::default();
        let runtime = loaded(env.into(), log.clone()).await;
        log.misreport_next_append();
        assert_eq!(try_commit(&runtime, "g", 0, 1).await, Err(Rejection::NotCoordinator));
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(committed(&runtime, "g", 0).await, Ok(1), "the record is in the log");
        assert_eq!(try_commit(&runtime, "g", 0, 2).await, Ok(()));
    });
}

#[test]
fn a_timer_that_is_always_due_does_not_stop_requests() {
    sim::run(18, |env| async move {
        let runtime = runtime(env.into());
        let config = || GroupConfig { offsets_retention_check_interval_ms: 0, ..GroupConfig::default() };
        runtime.load(
            0,
            TERM,
            MemoryLog::default(),
            move || GroupShard::new(config()),
            |nothing, _| match nothing {},
        );
        runtime.wait_until_loaded(0).await;
        run_ready_tasks().await;
        assert_eq!(try_commit(&runtime, "g", 0, 1).await, Ok(()));
    });
}

#[test]
fn replies_wait_for_the_high_watermark() {
    sim::run(2, |env| async move {
        let log = MemoryLog::default();
        let runtime = loaded(env.into(), log.clone()).await;
        try_commit(&runtime, "g", 0, 1).await.expect("committed");
        log.hold(true);
        let mut second = std::pin::pin!(try_commit(&runtime, "g", 0, 2));
        tokio::select! { biased;
            _ = &mut second => panic!("answered before the commit"),
            () = run_ready_tasks() => {}
        }
        assert_eq!(committed(&runtime, "g", 0).await, Ok(1), "reads only see committed offsets");
        log.hold(false);
        assert_eq!(second.await, Ok(()));
        assert_eq!(committed(&runtime, "g", 0).await, Ok(2));
    });
}

#[test]
fn a_new_coordinator_shows_the_offsets_of_its_predecessor_once_they_are_committed() {
    sim::run(15, |env| async move {
        let log = MemoryLog::default();
        let first = loaded(env.clone().into(), log.clone()).await;
        try_commit(&first, "g", 0, 1).await.expect("committed");
        log.hold(true);
        assert_eq!(try_commit(&first, "g", 0, 2).await, Err(Rejection::TimedOut));
        first.unload(0);
        let second = loaded(env.into(), log.clone()).await;
        // The first coordinator may have acknowledged the newer offset.
        assert_eq!(committed(&second, "g", 0).await, Err(Rejection::TimedOut));
        log.hold(false);
        run_ready_tasks().await;
        assert_eq!(committed(&second, "g", 0).await, Ok(2));
    });
}

#[test]
fn commits_time_out_but_may_still_take_effect() {
    sim::run(3, |env| async move {
        let log = MemoryLog::default();
        let runtime = loaded(env.clone().into(), log.clone()).await;
        log.hold(true);
        let before = env.now();
        assert_eq!(try_commit(&runtime, "g", 0, 1).await, Err(Rejection::TimedOut));
        assert_eq!((env.now() - before).as_secs(), 5);
        log.hold(false);
        run_ready_tasks().await;
        assert_eq!(committed(&runtime, "g", 0).await, Ok(1));
    });
}

#[test]
fn a_failed_append_is_reverted() {
    sim::run(4, |env| async move {
        let log = MemoryLog::default();
        let runtime = loaded(env.into(), log.clone()).await;
        try_commit(&runtime, "g", 0, 1).await.expect("committed");
        log.fail_appends(Some(Rejection::NotEnoughReplicas));
        assert_eq!(try_commit(&runtime, "g", 0, 2).await, Err(Rejection::NotEnoughReplicas));
        assert_eq!(committed(&runtime, "g", 0).await, Ok(1));
        log.fail_appends(None);
        assert_eq!(try_commit(&runtime, "g", 0, 3).await, Ok(()));
        let other = loaded_from(&log).await;
        assert_eq!(committed(&other, "g", 0).await, Ok(3));
    });
}

async fn loaded_from(log: &MemoryLog) -> Runtime {
    loaded(sim::SimEnv::new(9).into(), log.survivor()).await
}

#[test]
fn large_commits_are_split_and_oversized_records_are_rejected() {
    sim::run(5, |env| async move {
        let log = MemoryLog::default();
        log.limit_batches(2_000);
        let runtime = loaded(env.into(), log.clone()).await;
        let request = commit("g", 0..1_000, 5);
        let reply = runtime.request(0, request, &Order::default()).await.expect("committed");
        assert!(
            matches!(reply, GroupReply::CommitOffsets(Ok(results)) if results[0].partitions.len() == 1_000)
        );
        assert!(log.appends() > 10);
        let other = loaded_from(&log).await;
        assert_eq!(committed(&other, "g", 999).await, Ok(5));

        let group = "g".repeat(3_000);
        assert_eq!(try_commit(&runtime, &group, 0, 1).await, Err(Rejection::TooLarge));
        assert_eq!(committed(&runtime, &group, 0).await, Ok(-1));
    });
}

#[test]
fn a_failed_large_commit_is_reverted() {
    sim::run(6, |env| async move {
        let log = MemoryLog::default();
        let runtime = loaded(env.into(), log.clone()).await;
        try_commit(&runtime, "g", 0, 1).await.expect("committed");
        log.limit_batches(2_000);
        log.fail_appends(Some(Rejection::Storage));
        let outcome = runtime.request(0, commit("g", 0..1_000, 5), &Order::default()).await;
        assert_eq!(outcome, Err(Rejection::Storage));
        assert_eq!(committed(&runtime, "g", 0).await, Ok(1));
        assert_eq!(committed(&runtime, "g", 999).await, Ok(-1));
        log.fail_appends(None);
        try_commit(&runtime, "g", 999, 8).await.expect("committed");
        let other = loaded_from(&log).await;
        assert_eq!((committed(&other, "g", 0).await, committed(&other, "g", 999).await), (Ok(1), Ok(8)));
    });
}

#[test]
fn requests_fail_before_loading_and_after_unloading() {
    sim::run(7, |env| async move {
        let log = MemoryLog::default();
        let runtime = runtime(env.clone().into());
        assert_eq!(committed(&runtime, "g", 0).await, Err(Rejection::NotCoordinator));
        runtime.load(0, TERM, log.clone(), shard, |nothing, _| match nothing {});
        assert!(runtime.is_loading());
        assert_eq!(committed(&runtime, "g", 0).await, Err(Rejection::Loading));
        runtime.wait_until_loaded(0).await;
        assert_eq!((runtime.active(), runtime.terms().get(&0)), (vec![0], Some(&TERM)));

        let order = Order::default();
        let waiting = runtime.request(0, GroupRequest::Join(join_request()), &order);
        let unload = async {
            run_ready_tasks().await;
            runtime.unload(0);
        };
        let (joined, ()) = tokio::join!(waiting, unload);
        assert_eq!(joined, Err(Rejection::NotCoordinator));
        assert_eq!(committed(&runtime, "g", 0).await, Err(Rejection::NotCoordinator));
    });
}

#[test]
fn losing_the_log_fails_pending_requests() {
    sim::run(8, |env| async move {
        let log = MemoryLog::default();
        let runtime = loaded(env.into(), log.clone()).await;
        log.hold(true);
        let lose = async {
            run_ready_tasks().await;
            log.lose();
        };
        let (outcome, ()) = tokio::join!(try_commit(&runtime, "g", 0, 1), lose);
        assert_eq!(outcome, Err(Rejection::NotCoordinator));
        assert_eq!(runtime.active(), Vec::<i32>::new());
    });
}

#[test]
fn a_damaged_log_is_not_served() {
    sim::run(9, |env| async move {
        let log = MemoryLog::default();
        let runtime = loaded(env.clone().into(), log.clone()).await;
        try_commit(&runtime, "g", 0, 1).await.expect("committed");
        let mut builder = headwater_record::BatchBuilder::new(headwater_record::Compression::None);
        builder.append(0, Some(b"\0\x01\0\x09g"), Some(b"x"), &[]).expect("it fits");
        let batch = builder.finish().expect("a batch").into();
        log.append(batch, Origin::Coordinator, 0).expect("appended");
        let runtime = loaded(env.into(), log.survivor()).await;
        assert_eq!(committed(&runtime, "g", 0).await, Err(Rejection::NotAvailable));
        assert_eq!(runtime.active(), Vec::<i32>::new());
    });
}

#[test]
fn loading_is_retried_until_the_log_can_be_read() {
    sim::run(12, |env| async move {
        let log = MemoryLog::default();
        let first = loaded(env.clone().into(), log.clone()).await;
        try_commit(&first, "g", 0, 7).await.expect("committed");
        let log = log.survivor();
        log.fail_reads(true);
        let runtime = loaded(env.clone().into(), log.clone()).await;
        tokio::time::sleep(Duration::from_secs(600)).await;
        assert_eq!(
            committed(&runtime, "g", 0).await,
            Err(Rejection::NotAvailable),
            "clients must retry here"
        );
        assert!((10..60).contains(&log.reads()), "tried {} times in ten minutes", log.reads());
        assert_eq!(runtime.metrics().load_failures.get(), log.reads() as u64);

        log.fail_reads(false);
        tokio::time::sleep(Duration::from_secs(40)).await;
        assert_eq!(committed(&runtime, "g", 0).await, Ok(7));
        try_commit(&runtime, "g", 0, 8).await.expect("committed");
        assert!(!runtime.is_loading());
    });
}

#[test]
fn a_coordinator_that_cannot_load_blocks_no_notifications_and_can_be_unloaded() {
    sim::run(13, |env| async move {
        let log = MemoryLog::default();
        let first = loaded(env.clone().into(), log.clone()).await;
        try_commit(&first, "g", 0, 7).await.expect("committed");
        let log = log.survivor();
        log.fail_reads(true);
        let runtime = loaded(env.into(), log.clone()).await;
        // More requests than the queue can hold.
        for _ in 0..2_000 {
            runtime.notify_all(|| GroupRequest::TopicsDeleted(vec![("other".into(), Uuid::ZERO)])).await;
        }
        runtime.unload(0);
        run_ready_tasks().await;
        let reads = log.reads();
        tokio::time::sleep(Duration::from_secs(600)).await;
        assert_eq!(log.reads(), reads, "loading has stopped");
        assert_eq!(committed(&runtime, "g", 0).await, Err(Rejection::NotCoordinator));
    });
}

#[test]
fn metrics_count_groups_and_pending_appends() {
    sim::run(14, |env| async move {
        let log = MemoryLog::default();
        let runtime = loaded(env.into(), log.clone()).await;
        for group in ["a", "b", "c"] {
            try_commit(&runtime, group, 0, 1).await.expect("committed");
        }
        run_ready_tasks().await;
        let metrics = runtime.metrics();
        assert_eq!((metrics.live.get(), metrics.pending_appends.get()), (3, 0));
        log.hold(true);
        let look = async {
            run_ready_tasks().await;
            assert_eq!(metrics.pending_appends.get(), 1);
            log.hold(false);
        };
        let (outcome, ()) = tokio::join!(try_commit(&runtime, "d", 0, 1), look);
        outcome.expect("committed");
        runtime.unload(0);
        run_ready_tasks().await;
        assert_eq!(
            (metrics.live.get(), metrics.pending_appends.get()),
            (0, 0),
            "reset when the coordinator stops"
        );
        assert_eq!(metrics.load_failures.get(), 0);
    });
}

#[test]
fn sessions_expire_by_timer_but_not_by_a_clock_jump() {
    sim::run(10, |env| async move {
        let log = MemoryLog::default();
        let runtime = loaded(env.clone().into(), log.clone()).await;
        let reply = runtime.request(0, GroupRequest::Join(join_request()), &Order::default()).await;
        assert!(
            matches!(reply, Ok(GroupReply::Join(reply)) if reply.error.is_none()),
            "after the initial delay"
        );
        env.set_wall_skew_ms(3_600_000);
        tokio::time::sleep(Duration::from_secs(9)).await;
        assert_eq!(state(&runtime).await, "CompletingRebalance");
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(state(&runtime).await, "Empty");
    });
}

async fn state(runtime: &Runtime) -> &'static str {
    let request = GroupRequest::List(ListRequest::default().into());
    match runtime.request(0, request, &Order::default()).await {
        Ok(GroupReply::List(groups)) => groups[0].state.name(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn deleted_topics_reach_a_coordinator_that_is_still_loading() {
    sim::run(11, |env| async move {
        let log = MemoryLog::default();
        let first = loaded(env.clone().into(), log.clone()).await;
        try_commit(&first, "g", 0, 1).await.expect("committed");
        let runtime = runtime(env.into());
        runtime.load(0, TERM, log.survivor(), shard, |nothing, _| match nothing {});
        runtime.notify_all(|| GroupRequest::TopicsDeleted(vec![("t".into(), Uuid::ZERO)])).await;
        runtime.wait_until_loaded(0).await;
        run_ready_tasks().await;
        assert_eq!(committed(&runtime, "g", 0).await, Ok(-1));
    });
}

fn join_request() -> JoinRequest {
    JoinRequest {
        group_id: "g".into(),
        member_id: Name::default(),
        group_instance_id: None,
        protocol_type: "consumer".into(),
        protocols: vec![("range".into(), bytes::Bytes::new())],
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        client_id: "c".into(),
        client_host: "/127.0.0.1".into(),
        requires_known_member_id: false,
        supports_skipping_assignment: false,
        is_headwater: false,
        fresh_id: 1,
    }
}
