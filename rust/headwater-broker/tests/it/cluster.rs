//! Three brokers on simulated machines.

mod administration;
#[allow(dead_code, reason = "also used by `tests/long`")]
mod clients;
mod copied_directories;
mod deleted_topics;
mod failing_disks;
mod folder_names;
mod group_starts;
mod health;
mod held_files;
mod lagging_replicas;
mod librdkafka;
#[allow(dead_code, unused_imports, reason = "also used by `tests/long`")]
mod machines;
mod mirrors;
mod nearby_replicas;
mod other_clusters;
mod outdated_leaders;
#[allow(dead_code, reason = "also used by `tests/long`")]
mod quorum;
mod recovery;
mod replaced_disks;
mod retention_groups;
mod security;
mod settings;
mod slow_flushes;
mod starting;
#[allow(dead_code, reason = "also used by `tests/long`")]
mod traffic;
mod verdict;

pub(crate) use machines::*;

#[test]
fn acks_all_continues_without_a_follower_which_then_catches_up() {
    let follower = |cluster: &Cluster| (0..3).find(|index| cluster.leader(0) != Some(*index)).unwrap();
    for seed in 0..3 {
        sim::run(seed, |env| survives_a_kill(env, follower));
    }
}

#[test]
fn another_broker_leads_when_the_leader_is_killed() {
    for seed in 0..3 {
        sim::run(seed, |env| survives_a_kill(env, |cluster| cluster.leader(0).unwrap()));
    }
}

#[test]
fn metadata_names_the_new_leader_immediately_after_a_failure() {
    for seed in 0..5 {
        sim::run(seed, |env| async move {
            let mut cluster = Cluster::found(&env).await;
            cluster.create_topic().await;
            let failed = cluster.wait_for_leader(0).await;
            let failed_id = cluster.broker(failed).node_id();
            cluster.kill(failed).await;
            // Enough for the other machines to notice that the connections are closed, but not for an election.
            sleep(Duration::from_millis(10)).await;
            for index in (0..3).filter(|index| *index != failed) {
                let leader = leader_in_metadata(cluster.broker(index)).await;
                assert!(leader >= 0 && leader != failed_id, "broker {index} names leader {leader}");
            }
        });
    }
}

#[test]
fn nodes_stop_probing_each_other_after_their_connections_broke() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        let packets_in_ten_seconds = async || {
            let before = env.network().packets();
            sleep(Duration::from_secs(10)).await;
            env.network().packets() - before
        };
        let at_rest = packets_in_ten_seconds().await;
        for _ in 0..5 {
            env.network().break_connections(cluster.machines[0].env.ip(), cluster.machines[1].env.ip());
            sleep(Duration::from_secs(3)).await;
        }
        let afterwards = packets_in_ten_seconds().await;
        assert!(afterwards < 2 * at_rest, "{afterwards} instead of {at_rest}");
    });
}

#[test]
fn errors_of_produce_and_fetch_name_the_leader() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        cluster.create_topic().await;
        let leader = cluster.wait_for_leader(0).await;
        let follower = cluster.broker((leader + 1) % 3);
        until("the follower knows the topic", async || follower.partition_count(TOPIC).is_some()).await;
        let mut client = Client::memory(follower).await;
        let expected = (cluster.broker(leader).node_id(), cluster.machines[leader].env.ip().to_string());

        let produced = client.call(&produce_request(TOPIC, 0, batch(&["a"]), -1), 12).await;
        let partition = &produced.responses[0].partition_responses[0];
        assert_eq!(ErrorCode::from_wire(partition.error_code), ErrorCode::NotLeaderOrFollower);
        let endpoint = &produced.node_endpoints[0];
        assert_eq!((partition.current_leader.leader_id, endpoint.host.to_string()), expected);

        let mut request = fetch_request(TOPIC, 0, 0);
        request.topics[0].topic_id = client.call(&all_topics(), 12).await.topics[0].topic_id;
        request.topics[0].topic = Default::default();
        let fetched = client.call(&request, 16).await;
        let partition = &fetched.responses[0].partitions[0];
        assert_eq!(ErrorCode::from_wire(partition.error_code), ErrorCode::NotLeaderOrFollower);
        let endpoint = &fetched.node_endpoints[0];
        assert_eq!((partition.current_leader.leader_id, endpoint.host.to_string()), expected);
    });
}

#[test]
fn a_node_that_loses_power_while_it_joins_never_creates_a_cluster_with_the_same_id() {
    for seed in 0..30 {
        sim::run(seed, |env| async move {
            let mut cluster = Cluster::around_first(&env, 2);
            cluster.start(&[0]).await;
            let cluster_id = cluster.broker(0).cluster_id();

            let joining = timeout(Duration::from_millis(env.random_below(300)), cluster.start(&[1])).await;
            cluster.cut_power(1).await;
            // Without the address of the cluster.
            cluster.addresses.clear();
            cluster.start(&[1]).await;
            let joined = cluster.broker(1);
            let knows_others = Client::memory(joined).await.call(&all_topics(), 12).await.brokers.len() == 2;
            assert_eq!(joined.cluster_id() == cluster_id, knows_others);
            assert!(knows_others || joining.is_err());
        });
    }
}

#[test]
fn a_node_that_loses_power_while_it_joins_returns_as_the_same_member() {
    for seed in 0..30 {
        sim::run(seed, |env| async move {
            let mut cluster = Cluster::around_first(&env, 2);
            cluster.start(&[0]).await;
            let interrupted = timeout(Duration::from_millis(env.random_below(300)), cluster.start(&[1]));
            drop(interrupted.await);
            cluster.cut_power(1).await;
            cluster.start(&[1]).await;
            assert_eq!(cluster.broker(1).node_id(), 2);
        });
    }
}

#[test]
fn nodes_that_listen_on_all_interfaces_find_each_other() {
    for seed in 0..5 {
        sim::run(seed, |env| async move {
            let mut cluster = Cluster::around_first(&env, 3);
            cluster.machines.iter_mut().for_each(|machine| machine.listener = Listener::plaintext("", PORT));
            let first = std::mem::take(&mut cluster.addresses);
            cluster.start(&[0]).await;
            cluster.addresses = first;
            cluster.start(&[1]).await;
            cluster.start(&[2]).await;
            cluster.addresses.clear();
            cluster.cut_all_power().await;
            cluster.create_topic().await;
        });
    }
}

#[test]
fn nodes_return_with_new_addresses() {
    for seed in 0..5 {
        sim::run(seed, |env| async move {
            let mut cluster = Cluster::found(&env).await;
            // One node, which has missed the election of a leader.
            cluster.kill(2).await;
            for index in [0, 1] {
                cluster.kill(index).await;
                cluster.start(&[index]).await;
            }
            cluster.machines[2].listener.port += 1;
            cluster.start(&[2]).await;
            // Two of three nodes at once.
            for index in 0..3 {
                cluster.kill(index).await;
            }
            cluster.machines[0].listener.port += 1;
            cluster.machines[1].listener.port += 1;
            cluster.start(&[0, 1, 2]).await;
            cluster.create_topic().await;
        });
    }
}

#[test]
fn a_broker_whose_id_is_taken_reports_why_it_has_stopped() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        let replaced = cluster.broker(2).clone();
        cluster.machines[2].env.pause();
        // Until its session has expired.
        sleep(Duration::from_secs(15)).await;
        cluster.machines.push(Machine::new(&env));
        cluster.machines[3].node_id = Some(replaced.node_id());
        cluster.start(&[3]).await;
        assert_eq!(replaced.failure(), None);
        cluster.machines[2].env.resume();
        let failure = timeout(Duration::from_secs(60), replaced.failed()).await.expect("it stops");
        assert_eq!(failure, BrokerFailure::Replaced(replaced.node_id()));
    });
}

/// A broker without a usable disk is fenced, like one that has failed.
#[test]
fn the_id_of_a_fenced_broker_is_not_given_away_while_it_runs() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        cluster.create_topic().await;
        let broken = cluster.wait_for_leader(0).await;
        let fault = Fault::new(Operation::Sync, ErrorKind::Other).on("/t-").lasting();
        cluster.machines[broken].env.disk().fail(fault);
        produce_soon(&cluster.producer(&env.new_machine()), 0).await;
        until("the broker is fenced", async || is_fenced(&cluster, broken).await).await;
        let mut newcomer = Machine::new(&env);
        newcomer.node_id = Some(cluster.broker(broken).node_id());
        let mut cluster = cluster;
        cluster.machines.push(newcomer);
        let machine = cluster.machines[3].env.clone();
        let config = cluster.config(3);
        let start = Broker::start(machine.clone().into(), config, Some(MemoryNetwork::new()));
        let outcome = machine.spawn("starts with an id in use", start).await.unwrap();
        let error = outcome.err().expect("the id is in use").to_string();
        assert!(error.contains("belongs to a running node"), "{error}");
    });
}

/// Clients look for the controller among the brokers in the response, and some wait until they find it.
#[test]
fn a_fenced_broker_is_not_reported_as_the_controller() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        cluster.create_topic().await;
        let metadata = Client::memory(cluster.broker(0)).await.call(&all_topics(), 12).await;
        let leads = |index: &usize| cluster.broker(*index).node_id() == metadata.controller_id;
        let leader = (0..3).find(leads).expect("the quorum has a leader");
        let fault = Fault::new(Operation::Sync, ErrorKind::Other).on("/t-").lasting();
        cluster.machines[leader].env.disk().fail(fault);
        let producer = cluster.producer(&env.new_machine());
        while !is_fenced(&cluster, leader).await {
            produce_soon(&producer, 0).await;
            sleep(Duration::from_millis(100)).await;
        }
        let metadata = Client::memory(cluster.broker((leader + 1) % 3)).await.call(&all_topics(), 12).await;
        let is_controller = |broker: &MetadataResponseBroker| broker.node_id == metadata.controller_id;
        assert!(metadata.brokers.iter().any(is_controller), "{metadata:?}");
    });
}

#[test]
fn followers_copy_records_from_leaders_without_room_for_fetch_sessions() {
    sim::run(1, |env| async move {
        let cluster = Cluster::with(&env, 3, &[("max.incremental.fetch.session.cache.slots", "0")]).await;
        cluster.create_topic().await;
        let producer = cluster.producer(&env.new_machine());
        for partition in [0, 1, 0] {
            produce_soon(&producer, partition).await;
        }
        wait_for_full_isrs(&cluster).await;
    });
}

#[test]
fn deleted_records_do_not_reappear_with_the_next_leader() {
    for seed in 0..3 {
        sim::run(seed, |env| async move {
            let mut cluster = Cluster::found(&env).await;
            cluster.create_topic().await;
            let producer = cluster.producer(&env.new_machine());
            for _ in 0..5 {
                produce_soon(&producer, 0).await;
            }
            let leader = cluster.wait_for_leader(0).await;
            let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 3 }];
            let topic = DeleteRecordsTopic { name: Str::from(TOPIC), partitions };
            let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: 30_000 };
            let response = Client::memory(cluster.broker(leader)).await.call(&request, 2).await;
            let deleted = &response.topics[0].partitions[0];
            assert_eq!(
                (ErrorCode::from_wire(deleted.error_code), deleted.low_watermark),
                (ErrorCode::None, 3)
            );
            cluster.kill(leader).await;
            let next = cluster.wait_for_leader(0).await;
            assert_eq!(cluster.broker(next).local_log(TOPIC, 0).unwrap().log_start(), 3);
        });
    }
}

#[test]
fn the_metadata_can_change_at_once_after_the_leader_of_the_quorum_has_stopped() {
    for seed in 1..=3 {
        sim::run(seed, |env| async move {
            let mut cluster = Cluster::of(&env, 3).await;
            cluster.create_topic().await;
            quorum::wait_for_voters(&quorum::admin(&env, &cluster), |voters| voters.len() == 3).await;
            let leader = quorum::quorum_leader(&env, &cluster).await;
            let began = env.now();
            cluster.shut_down(leader).await;
            let mut client = Client::memory(cluster.broker((leader + 1) % 3)).await;
            let answer = client.call(&topic_request("after", 1, &[]), 7).await;
            assert_eq!(ErrorCode::from_wire(answer.topics[0].error_code), ErrorCode::None);
            let waited = env.now() - began;
            assert!(waited < Duration::from_millis(500), "{waited:?}");
        });
    }
}
