//! A client stays with the cluster at its bootstrap addresses, wherever the advertised addresses lead.

use std::collections::BTreeSet;
use std::net::IpAddr;

use headwater_client::admin::NodeState;
use headwater_client::{ClientError, Destination, PollLimits};
use headwater_env::sim::Traffic;
use headwater_protocol::ApiKey;
use headwater_protocol::messages::api_versions::ApiVersionsRequest;
use headwater_protocol::messages::metadata::MetadataRequest;

use super::clients::{Clients, all_ok, write};
use super::*;

/// The port of the listener for clients, which can advertise any address.
const OUTSIDE_PORT: u16 = 19092;
const PROMPTLY: Duration = Duration::from_secs(3);

fn clients(env: &SimEnv, machines: &[&SimEnv], port: u16) -> Clients {
    let servers = machines.iter().map(|machine| format!("{}:{port}", machine.ip()));
    Clients { env: env.clone().into(), bootstrap: Bootstrap::Servers(servers.collect()) }
}

/// Starts a new cluster of one node.
async fn start_single(machine: &SimEnv, directory: &str) -> BrokerHandle {
    let mut config = BrokerConfig::new(directory);
    config.listen(vec![Listener::plaintext(machine.ip().to_string(), PORT)]);
    machine
        .spawn("starts a broker", Broker::start(machine.clone().into(), config, None))
        .await
        .unwrap()
        .unwrap()
}

/// Starts a cluster whose last node sends its clients to `target`.
async fn start_misdirected(env: &SimEnv, count: usize, target: &SimEnv) -> Cluster {
    let mut cluster = Cluster::around_first(env, count);
    for index in 0..count {
        let machine = cluster.machines[index].env.clone();
        let mut config = cluster.config(index);
        let inside = cluster.machines[index].listener.clone();
        config
            .listen(vec![inside.clone(), Listener { name: "OUTSIDE".into(), port: OUTSIDE_PORT, ..inside }]);
        config.set("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,OUTSIDE:PLAINTEXT").unwrap();
        if index == count - 1 {
            config.set("advertised.listeners", &format!("OUTSIDE://{}:{PORT}", target.ip())).unwrap();
        }
        let starting = Broker::start(machine.clone().into(), config, Some(MemoryNetwork::new()));
        cluster.machines[index].broker =
            Some(machine.spawn("starts a broker", starting).await.unwrap().unwrap());
    }
    cluster
}

/// Collects the APIs of the requests from `client` to `server` from now on, except for those of the handshake.
fn requests(client: &SimEnv, server: IpAddr) -> Arc<Mutex<BTreeSet<i16>>> {
    let seen = Arc::new(Mutex::new(BTreeSet::new()));
    let from = client.ip();
    let all = Arc::clone(&seen);
    client.network().observe(move |route, traffic| {
        let Traffic::Request(frame) = traffic else { return };
        if (route.client, route.server) != (from, server) {
            return;
        }
        let frame = bytes::Bytes::from(frame.concat());
        let key = i16::from_be_bytes([frame[0], frame[1]]);
        let has_no_topics = || {
            let (_, request) = headwater_protocol::frame::decode_request::<MetadataRequest>(frame).unwrap();
            request.topics.is_some_and(|topics| topics.is_empty())
        };
        if key != ApiKey::ApiVersions as i16 && !(key == ApiKey::Metadata as i16 && has_no_topics()) {
            all.lock().insert(key);
        }
    });
    seen
}

async fn write_to(producer: &Producer, partition: i32) -> Result<(), ClientError> {
    let record = ProduceRecord { partition: Some(partition), value: Some(b"v"), ..ProduceRecord::default() };
    producer.send(&producer.topic(TOPIC).unwrap(), &record).await?.wait().await.map(drop)
}

async fn cluster_id(client: &headwater_client::Client) -> String {
    client.refresh_metadata(&[], Duration::from_secs(60)).await.unwrap().cluster_id.clone().unwrap()
}

#[test]
fn every_client_refuses_an_advertised_broker_of_another_cluster() {
    for seed in 0..3 {
        sim::run(seed, |env| async move {
            let machine = env.new_machine();
            let other = start_single(&machine, "/data").await;
            let cluster = start_misdirected(&env, 1, &machine).await;
            Clients::of(&env, &cluster).create_topic(TOPIC, "delete").await;
            clients(&env, &[&machine], PORT).create_topic(TOPIC, "delete").await;
            let own = &cluster.machines[0].env;
            let seen = requests(&env, machine.ip());
            let clients = clients(&env, &[own], OUTSIDE_PORT);
            let expected = format!(
                "the cluster at {}:{OUTSIDE_PORT} (id {}) advertises {}:{PORT}, but a broker of another cluster (id {})",
                own.ip(),
                cluster.broker(0).cluster_id(),
                machine.ip(),
                other.cluster_id()
            );
            let mut began = env.elapsed();
            let mut check = |error: ClientError| {
                assert!(error.to_string().contains(&expected) && !error.retriable(), "{error}");
                assert!(env.elapsed() - std::mem::replace(&mut began, env.elapsed()) < PROMPTLY, "{error}");
            };

            check(clients.admin().delete_topics(&[TOPIC]).await.unwrap_err());
            check(write_to(&clients.producer(&[]), 0).await.unwrap_err());
            check(clients.producer(&[("transactional.id", "a")]).init_transactions(None).await.unwrap_err());
            for protocol in ["classic", "consumer"] {
                let consumer = clients.consumer(protocol, protocol);
                consumer.subscribe(&[TOPIC]).unwrap();
                check(consumer.poll(PollLimits::bytes(1), Duration::from_secs(60)).await.err().unwrap());
            }
            assert_eq!(*seen.lock(), BTreeSet::new());

            let health = clients.admin().cluster_health().await;
            assert_eq!(health.cluster_id, Some(cluster.broker(0).cluster_id().to_string()));
            assert_eq!(Vec::from_iter(health.nodes.iter().map(|node| node.state)), [NodeState::Foreign]);
        });
    }
}

#[test]
fn one_misdirected_broker_does_not_stop_the_work_with_the_others() {
    sim::run(1, |env| async move {
        let machine = env.new_machine();
        let _other = start_single(&machine, "/data").await;
        let cluster = start_misdirected(&env, 3, &machine).await;
        cluster.create_topic_with(3).await;
        sleep(Duration::from_secs(2)).await;
        let clients = clients(&env, &[&cluster.machines[0].env], OUTSIDE_PORT);
        let seen = requests(&env, machine.ip());
        let (misdirected, correct): (Vec<i32>, _) =
            (0..3).partition(|index| cluster.leader(*index) == Some(2));
        assert_eq!(misdirected.len(), 1);

        let producer = clients.producer(&[]);
        for _ in 0..3 {
            assert!(matches!(write_to(&producer, misdirected[0]).await, Err(ClientError::WrongCluster(_))));
            for partition in &correct {
                write_to(&producer, *partition).await.unwrap();
            }
        }

        let config =
            headwater_client::ConsumerConfig::from_pairs([("auto.offset.reset", "earliest")]).unwrap();
        let consumer = headwater_client::Consumer::new(clients.env, clients.bootstrap, config).unwrap();
        consumer.assign_topics(&[TOPIC]).unwrap();
        let mut read = BTreeSet::new();
        let mut errors = 0;
        for _ in 0..20 {
            match consumer.poll(PollLimits::bytes(usize::MAX), Duration::from_secs(1)).await {
                Ok(polled) => read.extend(polled.partitions.iter().map(|fetched| fetched.partition)),
                Err(ClientError::WrongCluster(_)) => errors += 1,
                Err(error) => panic!("{error}"),
            }
        }
        assert!(errors > 0);
        assert_eq!(Vec::from_iter(read), correct);
        assert_eq!(*seen.lock(), BTreeSet::new());
    });
}

#[test]
fn a_client_stays_when_another_cluster_takes_the_address_of_a_failed_broker() {
    // With three, the address is also a bootstrap address.
    for bootstrap_count in [1, 3] {
        sim::run(1, |env| async move {
            let mut cluster = Cluster::found(&env).await;
            cluster.create_topic_with(3).await;
            let machines = Vec::from_iter(cluster.machines.iter().map(|machine| &machine.env));
            let producer = clients(&env, &machines[..bootstrap_count], PORT).producer(&[]);
            for partition in 0..3 {
                write_to(&producer, partition).await.unwrap();
            }

            cluster.kill(2).await;
            let _other = start_single(&cluster.machines[2].env, "/other").await;
            let seen = requests(&env, cluster.machines[2].env.ip());
            sleep(Duration::from_secs(20)).await;
            for _ in 0..10 {
                for partition in 0..3 {
                    write_to(&producer, partition).await.unwrap();
                }
                // Without open connections, the client picks any address that it knows.
                cluster
                    .machines
                    .iter()
                    .for_each(|one| env.network().break_connections(env.ip(), one.env.ip()));
                assert_eq!(cluster_id(producer.client()).await, cluster.broker(0).cluster_id().to_string());
            }
            assert_eq!(*seen.lock(), BTreeSet::new());
        });
    }
}

#[test]
fn a_client_follows_a_new_cluster_at_its_bootstrap_address() {
    sim::run(1, |env| async move {
        let mut machine = env.new_machine();
        let clients = clients(&env, &[&machine], PORT);
        let admin = clients.admin();
        let producer = clients.producer(&[]);
        for directory in ["/first", "/second", "/third"] {
            let broker = start_single(&machine, directory).await;
            clients.create_topic("old", "delete").await;
            all_ok(admin.delete_topics(&["old"]).await);
            write(&producer, TOPIC, "key", Some(b"value")).await.unwrap();
            assert_eq!(admin.cluster_health().await.cluster_id, Some(broker.cluster_id().to_string()));
            machine = machine.kill().await;
        }
    });
}

#[test]
fn a_client_that_has_moved_leaves_the_former_cluster_although_it_still_runs() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        let admin = clients(&env, &[&cluster.machines[0].env], PORT).admin();
        let former = Destination::Node(cluster.broker(2).node_id());
        let ask_former = || admin.client().send(&former, MetadataRequest::default());
        sleep(Duration::from_secs(2)).await;
        ask_former().await.unwrap();

        let first = Destination::Node(cluster.broker(0).node_id());
        cluster.kill(0).await;
        let other = start_single(&cluster.machines[0].env, "/other").await;
        let answer = admin.client().send(&first, MetadataRequest::default()).await.unwrap();
        assert_eq!(answer.cluster_id.as_deref(), Some(&*other.cluster_id().to_string()));

        let error = ask_former().await.unwrap_err();
        assert!(error.retriable(), "{error}");
        assert_eq!(cluster_id(admin.client()).await, other.cluster_id().to_string());
    });
}

#[test]
fn the_check_does_not_wait_for_the_successors_of_failed_leaders() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        sleep(Duration::from_secs(2)).await;
        // Without a quorum, there are no successors.
        cluster.kill(1).await;
        cluster.kill(2).await;
        sleep(Duration::from_millis(100)).await;
        let admin = clients(&env, &[&cluster.machines[0].env], PORT).admin();
        let began = env.elapsed();
        admin.client().send(&Destination::Any, ApiVersionsRequest::default()).await.unwrap();
        assert!(env.elapsed() - began < Duration::from_secs(1));
    });
}

#[test]
fn a_client_that_starts_from_another_one_keeps_its_cluster_while_the_bootstrap_server_is_down() {
    sim::run(1, |env| async move {
        let machine = env.new_machine();
        let _other = start_single(&machine, "/data").await;
        let mut cluster = start_misdirected(&env, 3, &machine).await;
        let first = clients(&env, &[&cluster.machines[0].env], OUTSIDE_PORT).admin();
        sleep(Duration::from_secs(2)).await;
        let expected = cluster_id(first.client()).await;
        cluster.kill(0).await;
        let clients = Clients { env: env.clone().into(), bootstrap: first.client().bootstrap() };
        for _ in 0..20 {
            assert_eq!(cluster_id(clients.admin().client()).await, expected);
        }
    });
}
