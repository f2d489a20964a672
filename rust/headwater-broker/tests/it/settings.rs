//! Settings that promise something either work or are rejected.

use std::path::Path;
use std::time::Duration;

use headwater_broker::BrokerConfig;
use headwater_controller::{
    ConfigChange, ConfigOperation, ConfigOperationKind, ConfigResource, Controller, ControllerOptions,
    METADATA_DIRECTORY,
};
use headwater_env::sim;
use headwater_protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
};
use headwater_protocol::{ErrorCode, Str, frame};
use tokio::time::sleep;

use crate::client::Client;
use crate::configs::{BROKER, DELETE, SET, TOPIC, alter};
use crate::support::*;

const NO_FLUSH: (&str, &str) = ("headwater.flush", "none");

#[test]
fn only_values_that_describe_the_broker_are_accepted_at_the_start() {
    for (name, supported, unsupported) in [
        ("controller.quorum.voters", "1@a:9093,2@b:9093,3@c:9093", "localhost:9093"),
        ("log.cleaner.io.max.bytes.per.second", "1.7976931348623157e308", "1000000"),
        ("max.connection.creation.rate", "2147483647", "10"),
        ("max.connections.per.ip.overrides", "10.0.0.7:100, [::1]:0, ::2:5", "example.org:5"),
        ("metadata.log.dir", "", "/metadata"),
        ("metric.reporters", "", "com.example.Reporter"),
        ("offsets.topic.compression.codec", "0", "4"),
        ("process.roles", "controller,broker", "controller"),
        ("remote.log.storage.system.enable", "false", "true"),
        ("transaction.partition.verification.enable", "TRUE", "false"),
    ] {
        let mut config = BrokerConfig::new("/data");
        assert_eq!(config.set(name, supported), Ok(()));
        let error = config.set(name, unsupported).unwrap_err().to_string();
        assert!(error.contains(name) && error.contains(unsupported), "{error}");
    }
}

#[test]
fn unsupported_values_are_rejected_at_run_time() {
    sim::run(1, |env| async move {
        let broker = start_simulated(&env, &[]).await;
        let mut client = Client::memory(&broker).await;
        let created = client.call(&topic_request("t", 1, &[("remote.storage.enable", "true")]), 7).await;
        assert_eq!(created.topics[0].error_code, ErrorCode::InvalidConfig.code());
        create_topic(&mut client, "t", 1, &[("remote.storage.enable", "false")]).await;
        for (kind, resource, name, value, words) in [
            (TOPIC, "t", "remote.storage.enable", "true", "no tiered storage"),
            (BROKER, "", "max.connection.creation.rate", "10", "not supported"),
            (BROKER, "1", "max.connections.per.ip", "0", "lock out"),
        ] {
            let (code, message) = alter(&mut client, kind, resource, &[(name, SET, Some(value))]).await;
            assert_ne!(code, ErrorCode::None);
            assert!(message.contains(name) && message.contains(words), "{message}");
        }
    });
}

#[test]
fn a_stored_value_that_is_no_longer_accepted_prevents_nothing() {
    sim::run(1, |env| async move {
        let broker = start_simulated(&env, &[]).await;
        create_topic(&mut Client::memory(&broker).await, "t", 1, &[]).await;
        broker.stop().await.unwrap();
        drop(broker);
        // Without the broker's policy, the controller accepts every value.
        let directory = Path::new("/data").join(METADATA_DIRECTORY);
        let controller =
            Controller::open(env.clone().into(), directory, ControllerOptions::new(1)).await.unwrap();
        let key = "remote.storage.enable".to_owned();
        let value = Some("true".to_owned());
        let operations = vec![ConfigOperation { key, kind: ConfigOperationKind::Set, value }];
        let change = ConfigChange { resource: ConfigResource::topic("t"), operations };
        controller.alter_configs(vec![change], false).await.remove(0).unwrap();
        controller.shutdown().await;
        drop(controller);

        let broker = start_simulated(&env, &[]).await;
        let mut client = Client::memory(&broker).await;
        produce_ok(&mut client, "t", 0, batch(&["a"])).await;
        for change in [("retention.ms", SET, Some("1000")), ("remote.storage.enable", DELETE, None)] {
            assert_eq!(alter(&mut client, TOPIC, "t", &[change]).await.0, ErrorCode::None);
        }
    });
}

#[test]
fn flush_ms_limits_how_long_records_stay_unflushed() {
    sim::run(1, |env| async move {
        let broker = start_simulated(&env, &[NO_FLUSH, ("log.flush.interval.ms", "3600000")]).await;
        let mut client = Client::memory(&broker).await;
        create_topic(&mut client, "t", 1, &[]).await;
        let log = broker.local_log("t", 0).unwrap();
        sleep(Duration::from_secs(1)).await;
        produce_ok(&mut client, "t", 0, batch(&["schedules a flush in an hour"])).await;
        alter(&mut client, TOPIC, "t", &[("flush.ms", SET, Some("5000"))]).await;
        sleep(Duration::from_secs(1)).await;
        for flushed in [1, 3] {
            // The second record does not postpone the flush.
            for _ in 0..2 {
                produce_ok(&mut client, "t", 0, batch(&["a"])).await;
                sleep(Duration::from_secs(2)).await;
            }
            assert_eq!(log.progress().flushed, flushed);
            sleep(Duration::from_secs(2)).await;
            assert_eq!(log.progress().flushed, flushed + 2);
        }
        drop((log, broker));
        let broker = start_simulated(&env.power_cut().await.into(), &[]).await;
        assert_eq!(read_all(&mut Client::memory(&broker).await, "t", 0).await.len(), 5);
    });
}

#[test]
fn flush_messages_limits_the_number_of_unflushed_records() {
    sim::run(1, |env| async move {
        let broker = start_simulated(&env, &[]).await;
        let mut client = Client::memory(&broker).await;
        create_topic(&mut client, "t", 1, &[NO_FLUSH, ("flush.messages", "4")]).await;
        let log = broker.local_log("t", 0).unwrap();
        sleep(Duration::from_secs(1)).await;
        for flushed in [0, 4, 4, 8] {
            produce_ok(&mut client, "t", 0, batch(&["a", "b"])).await;
            sleep(Duration::from_secs(1)).await;
            assert_eq!(log.progress().flushed, flushed);
        }
    });
}

#[test]
fn the_lowest_flush_limits_make_producers_wait_for_the_flush() {
    for limit in [("flush.messages", "1"), ("flush.ms", "0")] {
        sim::run(1, |env| async move {
            let broker = start_simulated(&env, &[NO_FLUSH]).await;
            let mut client = Client::memory(&broker).await;
            create_topic(&mut client, "t", 1, &[limit]).await;
            env.set_blocking_delay_max(100);
            for end in 1..10 {
                produce_ok(&mut client, "t", 0, batch(&["a"])).await;
                assert_eq!(broker.local_log("t", 0).unwrap().progress().flushed, end);
            }
        });
    }
}

#[test]
fn jitter_makes_partitions_roll_at_different_times() {
    sim::run(1, |env| async move {
        let broker = start_simulated(&env, &[("log.roll.ms", "1000")]).await;
        let mut client = Client::memory(&broker).await;
        create_topic(&mut client, "t", 20, &[("segment.jitter.ms", "500")]).await;
        let mut rolled = Vec::new();
        for age in [0, 500, 750] {
            for partition in 0..20 {
                produce_ok(&mut client, "t", partition, batch_at(1 + age, &["a"])).await;
            }
            let has_rolled = |partition: &i32| broker.local_log("t", *partition).unwrap().segment_count() > 1;
            rolled.push((0..20).filter(has_rolled).count());
        }
        assert!(matches!(rolled[..], [0, 0, 1..20]), "{rolled:?}");
    });
}

#[test]
fn mirror_maker_sees_the_settings_that_kafka_lacks_as_read_only() {
    sim::run(1, |env| async move {
        let broker = start_simulated(&env, &[]).await;
        let mut client = Client::memory(&broker).await;
        create_topic(&mut client, "t", 1, &[NO_FLUSH]).await;
        let resource = DescribeConfigsResource {
            resource_type: TOPIC,
            resource_name: Str::from("t"),
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        for (client_id, expected) in [
            (
                "a->b|MirrorSourceConnector|replication-source-admin",
                "headwater.flush headwater.verify.reads retention.groups",
            ),
            ("admin", ""),
        ] {
            let encoded = frame::encode_request(&request, 4, 0, Some(client_id.into())).unwrap();
            client.send_frame(encoded.into_bytes()).await;
            let (_, response) = client.receive::<DescribeConfigsRequest>(4).await;
            let name =
                |config: &DescribeConfigsResourceResult| config.read_only.then(|| config.name.to_string());
            let read_only: Vec<String> = response.results[0].configs.iter().filter_map(name).collect();
            assert_eq!(read_only.join(" "), expected);
        }
    });
}
