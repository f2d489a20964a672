//! Nodes that run, but have a slow disk, a slow link or a wrong clock, or are still catching up.

use super::quorum::quorum_leader;
use super::traffic::{changes, loaded, seconds, write_all, write_for};
use super::verdict::{admin, health};
use super::*;
use crate::group_offsets::{commit, committed};

const MONTH_MS: i64 = 30 * 24 * 60 * 60 * 1000;
const SLOW: Duration = Duration::from_secs(2);
const FREQUENT_EXPIRY: &[(&str, &str)] =
    &[("log.retention.check.interval.ms", "100"), ("offsets.retention.check.interval.ms", "500")];

fn reports(broker: &BrokerHandle, condition: &str) -> bool {
    broker.scrape().contains(&format!("headwater_node_condition{{condition=\"{condition}\"}} 1"))
}

#[test]
fn a_node_with_a_slow_disk_leaves_its_partitions_and_returns() {
    // One of the three also leads the metadata quorum.
    for slow in 0..3 {
        sim::run(slow as u64, |env| async move {
            let (cluster, producer) = loaded(&env, &[]).await;
            let started = env.now();
            let other = cluster.broker((slow + 1) % 3);
            cluster.machines[slow].env.set_disk_delay(SLOW);
            while write_all(&env, &producer).await > SLOW / 10 {
                assert!(env.now() - started < Duration::from_secs(10), "writes are still slow");
            }
            let before = changes(other);
            write_for(&env, &producer, 40).await;
            assert_eq!(changes(other), before);
            let headline = health(&env, &cluster.addresses).await.headline();
            assert!(headline.starts_with("degraded") && headline.contains("much slower"), "{headline}");
            assert!(reports(cluster.broker(slow), "disk_slow") && !reports(other, "disk_slow"));
            assert!(cluster.broker(slow).not_ready_reason().is_some() && other.not_ready_reason().is_none());

            cluster.machines[slow].env.set_disk_delay(Duration::ZERO);
            wait_for_full_isrs(&cluster).await;
            seconds(31).await;
            assert!((0..3).any(|partition| cluster.leader(partition) == Some(slow)));
            assert_eq!(health(&env, &cluster.addresses).await.reasons, [""; 0]);
            cluster.stop_and_compare().await;
        });
    }
}

#[test]
fn a_new_topic_does_not_wait_for_a_demoted_node() {
    for hung in 0..3 {
        sim::run(1, |env| async move {
            let cluster = Cluster::found(&env).await;
            cluster.machines[hung].env.set_disk_hangs(true);
            seconds(10).await;
            let work = async {
                create_topic(&mut cluster.client((hung + 1) % 3).await, TOPIC, 3, &[]).await;
                cluster.client(hung).await.call(&all_topics(), 12).await;
                write_all(&env, &cluster.producer(&env.new_machine())).await;
            };
            assert!(timeout(Duration::from_secs(15), work).await.is_ok(), "node {hung}");
        });
    }
}

#[test]
fn a_slow_node_returns_as_soon_as_it_is_needed() {
    for failed in [0, 1] {
        sim::run(1, |env| async move {
            let (mut cluster, producer) = loaded(&env, &[]).await;
            cluster.machines[2].env.set_disk_delay(SLOW);
            write_for(&env, &producer, 15).await;
            cluster.kill(failed).await;
            let taken = timeout(Duration::from_secs(40), write_all(&env, &producer)).await;
            assert!(taken.unwrap_or_else(|_| panic!("no write without node {failed}")) >= SLOW);
        });
    }
}

#[test]
fn nothing_changes_if_that_would_not_help_or_leave_too_few_copies() {
    for (settings, slow) in [(&[][..], 0..3), (&[], 1..3), (&[("min.insync.replicas", "3")], 0..1)] {
        sim::run(1, |env| async move {
            let (cluster, producer) = loaded(&env, settings).await;
            let before = changes(cluster.broker(0));
            slow.clone().for_each(|index| cluster.machines[index].env.set_disk_delay(SLOW));
            write_for(&env, &producer, 60).await;
            assert!(slow.clone().all(|index| reports(cluster.broker(index), "disk_slow")));
            assert!((0..3).all(|index| cluster.broker(index).not_ready_reason().is_none()));
            slow.for_each(|index| cluster.machines[index].env.set_disk_delay(Duration::ZERO));
            write_for(&env, &producer, 5).await;
            assert_eq!(changes(cluster.broker(0)), before);
        });
    }
}

#[test]
fn a_cluster_of_slow_disks_elects_a_new_quorum_leader() {
    for seed in 0..3 {
        sim::run(seed, |env| async move {
            let (mut cluster, producer) = loaded(&env, &[]).await;
            cluster.machines.iter().for_each(|machine| machine.env.set_disk_delay(SLOW));
            let leader = health(&env, &cluster.addresses).await.controller;
            cluster
                .kill((0..3).find(|index| Some(cluster.broker(*index).node_id()) == leader).unwrap())
                .await;
            timeout(Duration::from_secs(90), write_all(&env, &producer)).await.expect("a failover");
        });
    }
}

#[test]
fn a_slow_link_is_neither_a_slow_disk_nor_a_wrong_clock() {
    sim::run(1, |env| async move {
        let (cluster, producer) = loaded(&env, &[]).await;
        let before = changes(cluster.broker(0));
        env.network().set_delay(cluster.machines[2].env.ip(), Duration::from_millis(200));
        write_for(&env, &producer, 30).await;
        assert!(write_all(&env, &producer).await >= Duration::from_millis(400));
        assert_eq!((changes(cluster.broker(0)), cluster.broker(2).problems()), (before, vec![]));
    });
}

fn log_starts(broker: &BrokerHandle) -> i64 {
    let replicas =
        broker.replicas().into_iter().filter(|one| &*one.log.identity().topic_partition().topic == TOPIC);
    replicas.map(|one| one.log.log_start()).sum()
}

#[test]
fn one_wrong_clock_expires_nothing() {
    for (skew_ms, restarts) in [(MONTH_MS, false), (MONTH_MS, true), (-MONTH_MS, false)] {
        sim::run(1, |env| async move {
            let (mut cluster, producer) = loaded(&env, FREQUENT_EXPIRY).await;
            let group = cluster.group_at(1).await;
            assert_eq!(commit(&mut cluster.client(1).await, &group, 1).await, ErrorCode::None);
            cluster.machines[1].env.set_wall_skew_ms(skew_ms);
            if restarts {
                cluster.kill(1).await;
                cluster.start(&[1]).await;
            }
            seconds(40).await;
            write_all(&env, &producer).await;
            let mut client = cluster.client(1).await;
            assert_eq!(committed(&mut client, &group).await, Ok(1));
            assert_eq!(commit(&mut client, &group, 2).await, ErrorCode::None);
            let reasons = health(&env, &cluster.addresses).await.reasons;
            assert!(matches!(&reasons[..], [one] if one.contains("the clock is 30 days")), "{reasons:?}");

            cluster.machines[1].env.set_wall_skew_ms(0);
            seconds(3).await;
            assert_eq!(committed(&mut client, &group).await, Ok(2));
            assert!((0..3).all(|index| log_starts(cluster.broker(index)) == 0));
            assert!(!reports(cluster.broker(1), "clock_wrong"));

            // The same jump on all nodes waits for an operator, also after a restart.
            cluster.machines.iter().for_each(|machine| machine.env.set_wall_skew_ms(MONTH_MS));
            seconds(3).await;
            assert_eq!(committed(&mut client, &group).await, Ok(2));
            cluster.cut_all_power().await;
            seconds(40).await;
            assert!((0..3).all(|index| log_starts(cluster.broker(index)) == 0));
            assert!((0..3).all(|index| reports(cluster.broker(index), "clock_wrong")));
            let admin = admin(&env, &cluster.addresses);
            admin.confirm_time(env.wall_ms()).await.unwrap();
            seconds(3).await;
            assert_eq!(log_starts(cluster.broker(1)), 0, "that is another time");
            admin.confirm_time(env.wall_ms() + MONTH_MS).await.unwrap();
            seconds(40).await;
            assert!(!reports(cluster.broker(1), "clock_wrong"));
            let mut client = cluster.client(1).await;
            assert_eq!(log_starts(cluster.broker(1)), 6);
            assert_ne!(committed(&mut client, &group).await, Ok(2));
        });
    }
}

#[test]
fn a_single_node_notices_a_jump_of_its_clock() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::with(&env, 1, FREQUENT_EXPIRY).await;
        let mut client = cluster.client(0).await;
        create_topic(&mut client, TOPIC, 1, &[("message.timestamp.type", "LogAppendTime")]).await;
        let group = cluster.group_at(0).await;
        cluster.machines[0].env.set_wall_skew_ms(-MONTH_MS);
        produce_soon(&cluster.producer(&env.new_machine()), 0).await;
        assert_eq!(commit(&mut client, &group, 1).await, ErrorCode::None);
        cluster.machines[0].env.set_wall_skew_ms(MONTH_MS);
        seconds(20).await;
        assert_eq!((log_starts(cluster.broker(0)), committed(&mut client, &group).await), (0, Ok(1)));
        assert!(cluster.broker(0).problems()[0].contains("jumped 30 days forward"));
        cluster.kill(0).await;
        cluster.start(&[0]).await;
        seconds(1).await;
        assert_eq!(log_starts(cluster.broker(0)), 0);
        assert!(cluster.broker(0).problems()[0].contains("confirm-time"));
        cluster.machines[0].env.set_wall_skew_ms(0);
        seconds(6).await;
        assert_eq!((log_starts(cluster.broker(0)), cluster.broker(0).problems()), (0, vec![]));
    });
}

/// The runs are shorter than the default interval between two retention checks.
#[test]
fn a_node_that_runs_briefly_now_and_then_expires_its_records_one_run_late() {
    for pause_days in [2, 7, 14, 100] {
        sim::run(1, |env| async move {
            let mut cluster = Cluster::with(&env, 1, &[]).await;
            let settings = [("message.timestamp.type", "LogAppendTime"), ("retention.ms", "86400000")];
            create_topic(&mut cluster.client(0).await, TOPIC, 1, &settings).await;
            for run in 1..5 {
                produce_soon(&cluster.producer(&env.new_machine()), 0).await;
                seconds(2).await;
                cluster.kill(0).await;
                cluster.machines[0].env.set_wall_skew_ms(run * pause_days * MONTH_MS / 30);
                cluster.start(&[0]).await;
                seconds(2).await;
                assert_eq!(log_starts(cluster.broker(0)), run - 1);
                assert_eq!(
                    cluster.broker(0).problems().is_empty(),
                    run > 1,
                    "only the first pause is unusual"
                );
            }
        });
    }
}

#[test]
fn a_node_that_is_restarted_every_40_seconds_expires_its_records() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::with(&env, 1, &[]).await;
        let settings = [("message.timestamp.type", "LogAppendTime"), ("retention.ms", "60000")];
        create_topic(&mut cluster.client(0).await, TOPIC, 1, &settings).await;
        produce_soon(&cluster.producer(&env.new_machine()), 0).await;
        for _ in 0..10 {
            seconds(40).await;
            assert_eq!(cluster.broker(0).problems(), [""; 0]);
            cluster.shut_down(0).await;
            cluster.start(&[0]).await;
        }
        assert_eq!(log_starts(cluster.broker(0)), 1);
    });
}

#[test]
fn a_night_off_does_not_delay_the_expiry_of_new_records() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::with(&env, 1, FREQUENT_EXPIRY).await;
        seconds(1).await;
        cluster.shut_down(0).await;
        cluster.machines[0].env.set_wall_skew_ms(MONTH_MS / 45);
        cluster.start(&[0]).await;
        let settings = [("message.timestamp.type", "LogAppendTime"), ("retention.ms", "1000")];
        create_topic(&mut cluster.client(0).await, TOPIC, 1, &settings).await;
        produce_soon(&cluster.producer(&env.new_machine()), 0).await;
        seconds(2).await;
        assert_eq!((log_starts(cluster.broker(0)), cluster.broker(0).problems()), (1, vec![]));
    });
}

#[test]
fn records_from_a_clock_that_was_ahead_do_not_stop_retention() {
    sim::run(1, |env| async move {
        let cluster = Cluster::with(&env, 1, FREQUENT_EXPIRY).await;
        let settings = [("message.timestamp.type", "LogAppendTime"), ("retention.ms", "60000")];
        create_topic(&mut cluster.client(0).await, TOPIC, 1, &settings).await;
        let producer = cluster.producer(&env.new_machine());
        for skew_ms in [MONTH_MS, 0] {
            cluster.machines[0].env.set_wall_skew_ms(skew_ms);
            seconds(6).await;
            produce_soon(&producer, 0).await;
        }
        seconds(40).await;
        assert_eq!(log_starts(cluster.broker(0)), 0);
        seconds(30).await;
        assert_eq!(log_starts(cluster.broker(0)), 2);
    });
}

#[test]
fn a_slow_leader_of_the_quorum_hands_over_and_gets_no_new_partitions() {
    sim::run(1, |env| async move {
        let (cluster, producer) = loaded(&env, &[]).await;
        let slow = quorum_leader(&env, &cluster).await;
        cluster.machines[slow].env.set_disk_delay(Duration::from_millis(400));
        write_for(&env, &producer, 30).await;
        assert_ne!(quorum_leader(&env, &cluster).await, slow);
        let mut request = topic_request("new", 6, &[]);
        let mut client = cluster.client((slow + 1) % 3).await;
        request.topics[0].replication_factor = 2;
        assert_eq!(client.call(&request, 7).await.topics[0].error_code, 0);
        let metadata = client.call(&all_topics(), 12).await;
        let new = metadata.topics.iter().find(|topic| topic.name.as_deref() == Some("new")).unwrap();
        assert!(
            new.partitions.iter().all(|one| !one.replica_nodes.contains(&cluster.broker(slow).node_id()))
        );
    });
}

#[test]
fn a_node_is_ready_when_it_has_caught_up_and_stays_ready_when_another_fails() {
    sim::run(1, |env| async move {
        let (mut cluster, producer) = loaded(&env, &[]).await;
        for index in 0..3 {
            cluster.kill(index).await;
            for _ in 0..150 {
                assert!([1, 2].iter().all(|n| cluster.broker((index + n) % 3).not_ready_reason().is_none()));
                sleep(Duration::from_millis(100)).await;
            }
            write_all(&env, &producer).await;
            let held = Fault::new(Operation::Write, ErrorKind::StorageFull).on("/t-").lasting();
            cluster.start(&[index]).await;
            cluster.machines[index].env.disk().fail(held);
            seconds(3).await;
            assert!(cluster.broker(index).not_ready_reason().unwrap().contains("must catch up"));
            cluster.machines[index].env.disk().clear_faults();
            wait_for_full_isrs(&cluster).await;
            seconds(1).await;
            assert_eq!(cluster.broker(index).not_ready_reason(), None);
        }
    });
}
