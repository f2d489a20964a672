//! Tests with full and failing disks.

use std::io::ErrorKind;
use std::time::Duration;

use headwater_controller::{Controller, ControllerOptions, OpenError, ProposeError, TopicError};
use headwater_env::sim::{self, Operation};

use super::{directory, open, register, topic};

#[test]
fn a_full_disk_rejects_changes_without_stopping_the_controller() {
    sim::run(1, |env| async move {
        let controller = open(&env).await;
        register(&controller, 1).await;
        env.disk().set_capacity(0);
        let mut rejected = None;
        for number in 0..2000 {
            let answer = controller.create_topics(vec![topic(format!("t{number}"))], false).await.remove(0);
            if let Err(error) = answer {
                rejected = Some((number, error));
                break;
            }
        }
        let (number, error) = rejected.expect("the disk fills up");
        assert!(matches!(error, TopicError::Propose(ProposeError::NoSpace(_))), "{error}");
        assert_eq!(controller.image().topics.len(), number);
        env.disk().remove_capacity_limit();
        controller.create_topics(vec![topic("again")], false).await.remove(0).unwrap();
        controller.shutdown().await;
        assert_eq!(open(&env).await.image().topics.len(), number + 1);
    });
}

#[test]
fn snapshots_are_postponed_while_the_disk_is_full() {
    sim::run(1, |env| async move {
        let options = ControllerOptions { snapshot_entries: 10, ..ControllerOptions::new(1) };
        let controller = Controller::open(env.clone().into(), directory(), options).await.unwrap();
        register(&controller, 1).await;
        controller.create_topics(vec![topic("first")], false).await.remove(0).unwrap();
        env.disk().set_capacity(0);
        for number in 0..100 {
            controller.create_topics(vec![topic(format!("t{number}"))], false).await.remove(0).unwrap();
        }
        tokio::time::sleep(Duration::from_secs(300)).await;
        assert_eq!(controller.status().purged_index, 0);
        env.disk().remove_capacity_limit();
        controller.create_topics(vec![topic("last")], false).await.remove(0).unwrap();
        tokio::time::sleep(Duration::from_secs(300)).await;
        assert!(controller.status().purged_index > 100, "{:?}", controller.status());
    });
}

#[test]
fn a_failed_sync_takes_the_metadata_offline_until_the_next_start() {
    sim::run(1, |env| async move {
        let controller = open(&env).await;
        register(&controller, 1).await;
        controller.create_topics(vec![topic("before")], false).await.remove(0).unwrap();
        env.disk().fail_next(Operation::Sync, ErrorKind::Other);
        for name in ["a", "b"] {
            let error = controller.create_topics(vec![topic(name)], false).await.remove(0).unwrap_err();
            assert!(matches!(error, TopicError::Propose(ProposeError::Storage(_))), "{error}");
        }
        assert!(controller.image().topics.by_name("before").is_some());
        assert!(controller.image().topics.by_name("a").is_none());
        controller.shutdown().await;
        assert!(open(&env).await.image().topics.by_name("before").is_some());
    });
}

#[test]
fn a_failed_start_returns_an_io_error_and_can_be_retried() {
    sim::run(1, |env| async move {
        env.disk().fail_next(Operation::Sync, ErrorKind::Other);
        let opened = Controller::open(env.clone().into(), directory(), ControllerOptions::new(1));
        let error = opened.await.err().unwrap();
        assert!(matches!(error, OpenError::Io { .. }), "{error}");
        open(&env).await;
    });
}

/// The restarted process reads frames from the page cache that the failed sync has not written.
#[test]
fn a_power_cut_after_a_failed_sync_and_a_restart_loses_nothing() {
    for seed in 0..10 {
        sim::run(seed, |env| async move {
            let controller = open(&env).await;
            register(&controller, 1).await;
            env.disk().fail_next(Operation::Sync, ErrorKind::Other);
            let topics = (0..50).map(|number| topic(format!("t{number}"))).collect();
            controller.create_topics(topics, false).await.remove(0).unwrap_err();
            let env = env.kill().await;
            let controller = open(&env).await;
            controller.create_topics(vec![topic("last")], false).await.remove(0).unwrap();
            let env = env.power_cut().await;
            assert_eq!(open(&env).await.image().topics, controller.image().topics);
        });
    }
}
