//! Settings that concern several nodes.

use headwater_protocol::messages::api_versions::ApiVersionsRequest;

use super::*;
use crate::configs::{BROKER, SET, alter};

/// Opens up to `count` connections from a machine, and returns those on which the broker responds.
async fn connect(from: &SimEnv, broker: &BrokerHandle, count: usize) -> Vec<Client> {
    let mut served = Vec::new();
    for _ in 0..count {
        let mut client = Client::simulated(from, broker.local_address().unwrap()).await;
        if client.try_call(&ApiVersionsRequest::default(), 0).await.is_some() {
            served.push(client);
        }
    }
    served
}

#[test]
fn the_connections_of_each_address_are_limited() {
    sim::run(1, |env| async move {
        let cluster = Cluster::with(&env, 1, &[("max.connections.per.ip", "2")]).await;
        let broker = cluster.broker(0);
        let one = env.new_machine();
        let other = env.new_machine();
        let mut open = connect(&one, broker, 3).await;
        assert_eq!(open.len(), 2);
        let mut silent = Client::simulated(&one, broker.local_address().unwrap()).await;
        assert!(timeout(Duration::from_secs(5), silent.is_closed()).await.expect("it is closed"));
        open.pop();
        sleep(Duration::from_secs(1)).await;
        open.extend(connect(&one, broker, 2).await);
        assert_eq!(open.len(), 2, "a closed connection makes room for one more");

        let overrides = format!("{}:4", other.ip());
        let changes = [
            ("max.connections.per.ip", SET, Some("3")),
            ("max.connections.per.ip.overrides", SET, Some(overrides.as_str())),
        ];
        assert_eq!(alter(&mut open[0], BROKER, "", &changes).await.0, ErrorCode::None);
        assert_eq!(connect(&one, broker, 5).await.len(), 1);
        assert_eq!(connect(&other, broker, 5).await.len(), 4);
    });
}

#[test]
fn clients_at_the_address_of_a_node_do_not_lock_it_out() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::with(&env, 3, &[("max.connections.per.ip", "1")]).await;
        cluster.create_topic().await;
        cluster.kill(2).await;
        let mut open = Vec::new();
        for (from, to) in [(2, 0), (2, 1), (0, 1)] {
            sleep(Duration::from_secs(1)).await;
            open.extend(connect(&cluster.machines[from].env, cluster.broker(to), 2).await);
        }
        assert_eq!(open.len(), 3, "one each, also next to the connections of a running node");
        cluster.start(&[2]).await;
        wait_for_full_isrs(&cluster).await;
    });
}

/// Restarts the leader of a partition, and returns whether it leads again after the next balancing.
async fn leads_again(env: SimEnv, settings: &'static [(&'static str, &'static str)]) -> bool {
    let mut cluster = Cluster::with(&env, 3, settings).await;
    cluster.create_topic().await;
    let preferred = cluster.wait_for_leader(0).await;
    cluster.kill(preferred).await;
    cluster.wait_for_leader(0).await;
    cluster.start(&[preferred]).await;
    wait_for_full_isrs(&cluster).await;
    sleep(Duration::from_secs(35)).await;
    cluster.leader(0) == Some(preferred)
}

#[test]
fn leadership_returns_to_the_preferred_replica_unless_this_is_turned_off() {
    assert!(sim::run(1, |env| leads_again(env, &[])));
    assert!(!sim::run(1, |env| leads_again(env, &[("auto.leader.rebalance.enable", "false")])));
}

/// Stops the leader of a partition, and returns whether it knew by then that another broker leads.
async fn hands_over(env: SimEnv, settings: &'static [(&'static str, &'static str)]) -> bool {
    let cluster = Cluster::with(&env, 3, settings).await;
    cluster.create_topic().await;
    let index = cluster.wait_for_leader(0).await;
    let broker = cluster.broker(index);
    let stopping = cluster.broker(index).clone();
    let stopped = cluster.machines[index].env.spawn("stops a broker", async move { stopping.stop().await });
    stopped.await.unwrap().unwrap();
    broker.metadata().topics.partition(TOPIC, 0).unwrap().leader != broker.node_id()
}

#[test]
fn a_stop_hands_leadership_over_unless_this_is_turned_off() {
    assert!(sim::run(1, |env| hands_over(env, &[])));
    assert!(!sim::run(1, |env| hands_over(env, &[("controlled.shutdown.enable", "false")])));
}

#[test]
fn frequent_heartbeats_do_not_unfence_a_broker_that_stops() {
    for seed in 1..=20 {
        sim::run(seed, |env| async move {
            let cluster = Cluster::with(&env, 3, &[("broker.heartbeat.interval.ms", "1")]).await;
            let index = seed as usize % 3;
            let broker = cluster.broker(index);
            let stopping = cluster.broker(index).clone();
            let other = cluster.broker((index + 1) % 3);
            let stopped =
                cluster.machines[index].env.spawn("stops a broker", async move { stopping.stop().await });
            let mut is_active = Vec::new();
            for _ in 0..200 {
                is_active.push(other.metadata().brokers.is_active(broker.node_id()));
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            stopped.await.unwrap().unwrap();
            is_active.dedup();
            assert_eq!(is_active, [true, false], "seed {seed}");
        });
    }
}
