//! The verdict of `Admin::cluster_health`, which `headwater cluster status` prints.

use headwater_client::admin::{ClusterHealth, NodeState, Verdict};

use super::starting::begin_start;
use super::verdict::{admin, health};
use super::*;

fn address(cluster: &Cluster, index: usize) -> String {
    format!("{}:{PORT}", cluster.machines[index].env.ip())
}

async fn with_topic(env: &SimEnv) -> Cluster {
    let cluster = Cluster::found(env).await;
    cluster.create_topic().await;
    let health = health(env, &cluster.addresses).await;
    assert_eq!(health.headline(), "healthy: 3 nodes, 2 partitions, all replicas are in sync");
    assert_eq!((health.voters.len(), health.nodes.iter().filter(|node| node.controller).count()), (3, 1));
    cluster
}

fn state(health: &ClusterHealth, address: &str) -> NodeState {
    health.nodes.iter().find(|node| node.address == address).unwrap_or_else(|| panic!("{health:#?}")).state
}

#[derive(Debug, Clone, Copy)]
enum Failure {
    Kill,
    PowerCut,
    Pause,
    Isolation,
}

impl Failure {
    const ALL: [Failure; 4] = [Failure::Kill, Failure::PowerCut, Failure::Pause, Failure::Isolation];

    async fn strike(self, env: &SimEnv, cluster: &mut Cluster, index: usize) {
        match self {
            Failure::Kill => cluster.kill(index).await,
            Failure::PowerCut => cluster.cut_power(index).await,
            Failure::Pause => cluster.machines[index].env.pause(),
            Failure::Isolation => cluster.isolate(env, index),
        }
    }
}

#[test]
fn the_failure_of_any_one_node_degrades_the_cluster() {
    for (failure, index) in Failure::ALL.into_iter().flat_map(|failure| [(failure, 0), (failure, 2)]) {
        sim::run(1, |env| async move {
            let mut cluster = with_topic(&env).await;
            failure.strike(&env, &mut cluster, index).await;
            let expected = match failure {
                Failure::Isolation => NodeState::Isolated,
                _ => NodeState::Unreachable,
            };
            // Before and after its session has expired.
            for seconds in [1, 10] {
                sleep(Duration::from_secs(seconds)).await;
                let health = health(&env, &cluster.addresses).await;
                assert_eq!(health.verdict, Verdict::Degraded, "{failure:?} of {index}: {health:#?}");
                assert_eq!(state(&health, &address(&cluster, index)), expected);
                assert_eq!(health.topics[0].under_replicated, 2);
                assert_eq!(admin(&env, &cluster.addresses).missing_quorum().await, None);
            }
        });
    }
}

#[test]
fn the_failure_of_any_two_nodes_makes_the_cluster_unavailable() {
    for (failure, survivor) in Failure::ALL.into_iter().flat_map(|failure| [(failure, 0), (failure, 2)]) {
        sim::run(2, |env| async move {
            let mut cluster = with_topic(&env).await;
            for index in (0..3).filter(|index| *index != survivor) {
                failure.strike(&env, &mut cluster, index).await;
            }
            // The survivor disconnects its clients from the tenth second on.
            for seconds in [1, 4, 4, 1, 1] {
                sleep(Duration::from_secs(seconds)).await;
                let health = health(&env, &cluster.addresses).await;
                let headline = health.headline();
                assert!(
                    headline.starts_with("unavailable: the metadata quorum has no leader"),
                    "{health:#?}"
                );
                assert_eq!((health.partitions, health.controller), (2, None));
                assert_eq!(state(&health, &address(&cluster, survivor)), NodeState::Isolated);
            }
        });
    }
}

#[test]
fn a_leader_that_has_just_lost_its_majority_is_not_trusted() {
    sim::run(1, |env| async move {
        let mut cluster = with_topic(&env).await;
        assert!(health(&env, &cluster.addresses).await.nodes[0].controller);
        cluster.kill(1).await;
        cluster.kill(2).await;
        let reason = admin(&env, &address(&cluster, 0)).missing_quorum().await.unwrap();
        assert!(reason.ends_with("it needs 2 of 3 voters, and gets no answer from nodes 2, 3"), "{reason}");
    });
}

#[test]
fn an_isolated_bootstrap_server_leads_to_the_others() {
    sim::run(1, |env| async move {
        let cluster = with_topic(&env).await;
        cluster.isolate(&env, 0);
        sleep(Duration::from_secs(8)).await;
        for _ in 0..5 {
            let health = health(&env, &address(&cluster, 0)).await;
            assert!(health.headline().starts_with("degraded: node 1 is cut off"), "{health:#?}");
        }
    });
}

#[test]
fn a_monitor_outlives_its_bootstrap_server() {
    sim::run(1, |env| async move {
        let mut cluster = with_topic(&env).await;
        let monitor = admin(&env, &address(&cluster, 2));
        assert_eq!(monitor.cluster_health().await.verdict, Verdict::Healthy);
        cluster.kill(2).await;
        assert_eq!(monitor.cluster_health().await.verdict, Verdict::Degraded);
        let headline = health(&env, &address(&cluster, 2)).await.headline();
        assert!(headline.starts_with("unavailable: no server answers at"), "{headline}");
    });
}

#[test]
fn a_partition_without_a_working_replica_makes_the_cluster_unavailable() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        let mut request = topic_request("single", 3, &[]);
        request.topics[0].replication_factor = 1;
        Client::memory(cluster.broker(0)).await.call(&request, 7).await;
        cluster.machines[2].env.pause();
        for seconds in [0, 10] {
            sleep(Duration::from_secs(seconds)).await;
            let headline = health(&env, &cluster.addresses).await.headline();
            assert!(
                headline.starts_with("unavailable: 1 of 3 partitions without a leader (single)"),
                "{headline}"
            );
        }
    });
}

#[test]
fn too_few_in_sync_replicas_make_the_cluster_unavailable() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        let mut request = topic_request("strict", 1, &[("min.insync.replicas", "3")]);
        request.topics[0].replication_factor = 3;
        Client::memory(cluster.broker(0)).await.call(&request, 7).await;
        cluster.kill(2).await;
        let health = health(&env, &cluster.addresses).await;
        assert_eq!((health.verdict, health.below_min_isr.len()), (Verdict::Unavailable, 1), "{health:#?}");
    });
}

#[test]
fn a_full_or_failed_disk_is_a_problem_of_its_node() {
    for (operation, kind, text) in [
        (Operation::Write, ErrorKind::StorageFull, "the data directory is full"),
        (Operation::Write, ErrorKind::Other, "log directory /data is offline"),
    ] {
        sim::run(1, |env| async move {
            let cluster = with_topic(&env).await;
            let follower = (cluster.wait_for_leader(0).await + 1) % 3;
            cluster.machines[follower].env.disk().fail(Fault::new(operation, kind).on("/t-").lasting());
            produce_soon(&cluster.producer(&env.new_machine()), 0).await;
            // The problem lasts although no client writes.
            sleep(Duration::from_secs(25)).await;
            let health = health(&env, &cluster.addresses).await;
            let node = health.nodes.iter().find(|node| node.address == address(&cluster, follower)).unwrap();
            assert!(node.problems[0].starts_with(text), "{health:#?}");
            assert_eq!(health.verdict, Verdict::Degraded);
        });
    }
}

#[test]
fn a_running_move_is_shown_and_healthy() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        let mut request = topic_request(TOPIC, 1, &[]);
        request.topics[0].replication_factor = 1;
        Client::memory(cluster.broker(0)).await.call(&request, 7).await;
        let from = cluster.wait_for_leader(0).await;
        let to = (from + 1) % 3;
        cluster.machines[to].env.set_blocking_delay_max(2_000);
        assert_eq!(cluster.reassign(0, Some(cluster.node_ids([to]))).await, ErrorCode::None);
        let health = health(&env, &cluster.addresses).await;
        assert_eq!(health.headline(), "healthy: 3 nodes, 1 partition, 1 moving");
        assert_eq!(health.moves[0].adding, cluster.node_ids([to]));
        assert_eq!(health.moves[0].removing, cluster.node_ids([from]));
    });
}

#[test]
fn a_starting_node_says_what_it_waits_for() {
    sim::run(1, |env| async move {
        let mut cluster = with_topic(&env).await;
        for index in 0..3 {
            cluster.kill(index).await;
        }
        let _member = begin_start(&cluster, 1);
        sleep(Duration::from_secs(3)).await;
        let found = health(&env, &cluster.addresses).await;
        assert_eq!((found.verdict, found.nodes.len()), (Verdict::Unavailable, 3));
        let node = found.nodes.iter().find(|node| node.state == NodeState::Starting).unwrap();
        let wait = node.detail.as_deref().unwrap();
        assert!(wait.contains("more than half of its voters (1, 2, 3)"), "{wait}");
        assert!(wait.contains(&address(&cluster, 0)), "{wait}");

        let other = Cluster::around_first(&env, 2);
        let _stranger = begin_start(&other, 1);
        let headline = health(&env, &address(&other, 1)).await.headline();
        assert!(headline.starts_with("unavailable: no node serves clients"), "{headline}");
        assert!(headline.contains(&format!("missing={}", address(&other, 0))), "{headline}");
    });
}
