//! Tests of the producer against a scripted broker, in virtual time: no record is lost, duplicated, reordered or
//! reported twice.

use std::collections::VecDeque;
use std::time::Duration;

use headwater_env::sim;
use headwater_protocol::ErrorCode;

use super::accumulator::Accumulator;
use super::{DeliveryHandle, DeliveryQueue, ProduceRecord, Producer, TopicHandle};
use crate::config::ProducerConfig;
use crate::error::{ClientError, ProduceError};
use crate::fake::{FakeBroker, Fault, Script};
use crate::metadata::{PartitionMetadata, TopicMetadata};
use crate::net::Bootstrap;

/// One record per batch, so that each record can have a separate fault.
const ONE_BY_ONE: [(&str, &str); 3] =
    [("linger.ms", "0"), ("batch.size", "1"), ("headwater.batch.size.max", "0")];

fn script(faults: &[Fault]) -> Script {
    Script { produce: faults.iter().copied().collect(), api_versions_max: 4, ..Script::default() }
}

fn start(env: sim::SimEnv, script: Script, settings: &[(&str, &str)]) -> (Producer, FakeBroker) {
    let broker = FakeBroker::start(&env, script);
    let config = ProducerConfig::from_pairs(settings.iter().copied()).unwrap();
    (Producer::new(env.into(), Bootstrap::Memory(broker.network.clone()), config).unwrap(), broker)
}

async fn send(producer: &Producer, count: u32) -> Vec<DeliveryHandle> {
    let topic = producer.topic("t").unwrap();
    let mut handles = Vec::new();
    for number in 0..count {
        let value = number.to_be_bytes();
        let record = ProduceRecord { value: Some(&value), ..Default::default() };
        handles.push(producer.send(&topic, &record).await.unwrap());
    }
    handles
}

fn numbers(broker: &FakeBroker) -> Vec<u32> {
    broker.script().values.iter().map(|value| u32::from_be_bytes(value[..].try_into().unwrap())).collect()
}

/// Sends ten records with these faults; all must arrive once and in order.
fn all_arrive(faults: &[Fault]) {
    sim::run(1, |env| async move {
        let (producer, broker) = start(env, script(faults), &ONE_BY_ONE);
        let handles = send(&producer, 10).await;
        producer.flush(None).await.unwrap();
        for (number, handle) in handles.iter().enumerate() {
            assert_eq!(handle.peek().unwrap().unwrap().offset, number as i64, "{faults:?}");
        }
        assert_eq!(numbers(&broker), (0..10).collect::<Vec<_>>(), "{faults:?}");
        assert_eq!(producer.memory_used(), 0);
    });
}

#[test]
fn transient_faults_lose_no_records() {
    let rejected = Fault::Reject(ErrorCode::NotLeaderOrFollower);
    all_arrive(&[]);
    all_arrive(&[rejected]);
    all_arrive(&[Fault::LoseAnswer]);
    all_arrive(&[Fault::LoseRequest]);
    all_arrive(&[Fault::None, rejected]);
    all_arrive(&[Fault::None, Fault::LoseAnswer, Fault::LoseAnswer, Fault::LoseRequest]);
    all_arrive(&[Fault::None, Fault::None, rejected, Fault::None, Fault::LoseAnswer, rejected]);
    all_arrive(&[Fault::None, Fault::Reject(ErrorCode::UnknownProducerId)]);
}

#[test]
fn random_faults_neither_lose_nor_duplicate_records() {
    for seed in 0..60_u64 {
        let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        let mut faults = Vec::new();
        for _ in 0..20 {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            faults.push(match state % 6 {
                0 => Fault::LoseAnswer,
                1 => Fault::LoseRequest,
                2 => Fault::Reject(ErrorCode::NotLeaderOrFollower),
                _ => Fault::None,
            });
        }
        all_arrive(&faults);
    }
}

#[test]
fn a_rejected_batch_fails_alone_and_the_epoch_is_bumped() {
    sim::run(2, |env| async move {
        let faults = [Fault::None, Fault::Reject(ErrorCode::InvalidRecord)];
        let (producer, broker) = start(env, script(&faults), &ONE_BY_ONE);
        let handles = send(&producer, 8).await;
        producer.flush(None).await.unwrap();
        let results: Vec<_> = handles.iter().map(|handle| handle.peek().unwrap()).collect();
        assert_eq!(results.iter().filter(|result| result.is_err()).count(), 1);
        assert_eq!(results[1].as_ref().unwrap_err().code(), Some(ErrorCode::InvalidRecord));
        assert_eq!(numbers(&broker), [0, 2, 3, 4, 5, 6, 7]);
        assert_eq!(broker.script().epochs.last(), Some(&1));
        assert!(producer.take_unclaimed_failures().is_none(), "every record had a handle");
    });
}

/// After a bump, a batch under the old epoch with sequence number 0 would look like a retry of the first batch. The
/// broker would acknowledge it without storing it.
#[test]
fn a_partition_keeps_its_new_epoch_while_another_partition_sends() {
    for in_flight in 1..=5 {
        sim::run(2, |env| async move {
            let faults =
                [vec![Fault::None], vec![Fault::Reject(ErrorCode::InvalidRecord); in_flight]].concat();
            let limit = in_flight.to_string();
            let settings = [&ONE_BY_ONE[..], &[("max.in.flight.requests.per.connection", &limit)]].concat();
            let (producer, broker) =
                start(env, Script { has_second_partition: true, ..script(&faults) }, &settings);
            let topic = producer.topic("t").unwrap();
            let mut handles = Vec::new();
            for number in 0..20_u32 {
                let value = number.to_be_bytes();
                let record =
                    |partition| ProduceRecord { partition, value: Some(&value), ..Default::default() };
                handles.push((number, producer.send(&topic, &record(Some(0))).await.unwrap()));
                producer.send(&topic, &record(Some(1))).await.unwrap();
            }
            producer.flush(None).await.unwrap();
            handles.retain(|(_, handle)| handle.peek().unwrap().is_ok());
            let delivered: Vec<_> = handles.iter().map(|(number, _)| *number).collect();
            assert_eq!(numbers(&broker), delivered, "{in_flight} requests in flight");
            assert_eq!(delivered.len(), 20 - in_flight);
        });
    }
}

#[test]
fn records_without_a_response_fail_after_the_delivery_timeout() {
    sim::run(3, |env| async move {
        let mut silent = script(&[]);
        silent.forever = Some(Fault::Silence);
        let settings = [("delivery.timeout.ms", "5000"), ("request.timeout.ms", "1000"), ("linger.ms", "0")];
        let (producer, broker) = start(env, silent, &settings);
        let topic = producer.topic("t").unwrap();
        let record = ProduceRecord { value: Some(b"v"), ..Default::default() };
        let before = tokio::time::timeout(Duration::from_secs(10), producer.send(&topic, &record)).await;
        let handle = before.unwrap().unwrap();
        producer.ready(&topic, &record).await.unwrap();
        producer.produce(&topic, &record).unwrap();
        let limit = Duration::from_millis(6_500);
        tokio::time::timeout(limit, producer.flush(None))
            .await
            .expect("bounded by delivery.timeout.ms")
            .unwrap();
        let error = handle.peek().unwrap().unwrap_err();
        assert!(matches!(error, ClientError::TimedOut { .. }), "{error}");
        assert!(producer.take_unclaimed_failures().is_some_and(|(count, _)| count >= 1));
        assert_eq!(producer.memory_used(), 0);
        assert!(broker.script().connections > 1, "it was retried on another connection");
    });
}

#[test]
fn a_batch_is_not_retried_after_the_delivery_timeout() {
    for timeout_ms in (4_100..6_000).step_by(100) {
        sim::run(3, |env| async move {
            let timeout = timeout_ms.to_string();
            let settings =
                [("delivery.timeout.ms", &*timeout), ("request.timeout.ms", "1000"), ("linger.ms", "0")];
            let (producer, broker) =
                start(env, script(&[Fault::Reject(ErrorCode::NotEnoughReplicas); 20]), &settings);
            let handles = send(&producer, 1).await;
            tokio::time::sleep(Duration::from_millis(timeout_ms + 1)).await;
            broker.script().produce.clear();
            let error = handles[0].wait().await.unwrap_err();
            assert!(matches!(error, ClientError::TimedOut { .. }), "{error}");
            assert!(numbers(&broker).is_empty());
        });
    }
}

#[test]
fn produce_blocks_on_full_memory_until_records_are_delivered() {
    sim::run(4, |env| async move {
        let mut stuck = script(&[]);
        stuck.forever = Some(Fault::Reject(ErrorCode::NotEnoughReplicas));
        let settings = [("buffer.memory", "2000"), ("batch.size", "1000"), ("max.block.ms", "300")];
        let (producer, broker) = start(env, stuck, &settings);
        let topic = producer.topic("t").unwrap();
        let value = [0; 400];
        let record = ProduceRecord { value: Some(&value), ..Default::default() };
        producer.send(&topic, &record).await.unwrap();
        let blocked = loop {
            match producer.produce(&topic, &record) {
                Ok(_) => {}
                Err(error) => break error,
            }
        };
        assert!(matches!(blocked, ProduceError::WouldBlock(_)) && blocked.retriable());
        let error = producer.ready(&topic, &record).await.unwrap_err();
        assert!(error.to_string().contains("buffer.memory=2000"), "{error}");
        broker.script().forever = None;
        producer.ready(&topic, &record).await.unwrap();
        producer.produce(&topic, &record).unwrap();
        let large = [0; 3_000];
        let too_large = ProduceRecord { value: Some(&large), ..Default::default() };
        let error = producer.produce(&topic, &too_large).unwrap_err();
        assert!(matches!(error, ProduceError::RecordTooLarge { setting: "buffer.memory", .. }), "{error}");
        producer.close(Duration::from_secs(5)).await.unwrap();
        let error = producer.produce(&topic, &record).unwrap_err();
        assert!(error.fatal(), "{error}");
    });
}

#[test]
fn an_old_broker_gets_requests_in_versions_it_supports() {
    sim::run(5, |env| async move {
        let old = Script { api_versions_max: 2, produce: VecDeque::new(), ..Script::default() };
        let (producer, broker) = start(env, old, &[]);
        let handles = send(&producer, 3).await;
        producer.close(Duration::from_secs(5)).await.unwrap();
        assert_eq!(handles[2].peek().unwrap().unwrap().offset, 2);
        assert_eq!(numbers(&broker), [0, 1, 2]);
    });
}

#[test]
fn undelivered_records_fail_on_close() {
    sim::run(6, |env| async move {
        let mut silent = script(&[]);
        silent.forever = Some(Fault::Silence);
        let broker = FakeBroker::start(&env, silent);
        let config = ProducerConfig::from_pairs(ONE_BY_ONE).unwrap();
        let queue = DeliveryQueue::new();
        let bootstrap = Bootstrap::Memory(broker.network.clone());
        let producer = Producer::with_sink(env.into(), bootstrap, config, queue.clone()).unwrap();
        let topic = producer.topic("t").unwrap();
        let mut handles = Vec::new();
        for token in 0..3 {
            let record = ProduceRecord { token: Some(token), ..Default::default() };
            handles.push(producer.send(&topic, &record).await.unwrap());
        }
        // Meanwhile the first record is sent; the others wait for its response.
        assert!(producer.close(Duration::from_millis(100)).await.is_err());
        for handle in handles {
            assert!(matches!(handle.peek(), Some(Err(ClientError::Closed))));
        }
        let mut reported = Vec::new();
        for report in queue.drain() {
            assert!(matches!(report.error(), Some(ClientError::Closed)));
            reported.extend(report.records().map(|record| record.token));
        }
        assert_eq!(reported, [0, 1, 2]);
        assert_eq!(producer.memory_used(), 0);
    });
}

#[test]
fn one_request_at_a_time_keeps_the_order_when_the_leader_changes() {
    sim::run(7, |env| async move {
        let in_order = [("enable.idempotence", "false"), ("max.in.flight.requests.per.connection", "1")];
        let settings = [&ONE_BY_ONE[..], &in_order[..]].concat();
        let (producer, broker) = start(env.clone(), script(&[Fault::Silence]), &settings);
        broker.listen(&env, 2);
        send(&producer, 5).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        broker.script().moved_to = Some(2);
        producer.flush(None).await.unwrap();
        assert_eq!(numbers(&broker), [0, 1, 2, 3, 4]);
    });
}

#[test]
fn a_batch_without_a_response_is_still_known_to_the_next_leader() {
    sim::run(8, |env| async move {
        let faults = script(&[Fault::None, Fault::HandleSilently]);
        let (producer, broker) = start(env.clone(), faults, &ONE_BY_ONE);
        broker.listen(&env, 2);
        let mut handles = send(&producer, 2).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        broker.script().moved_to = Some(2);
        tokio::time::sleep(Duration::from_secs(5)).await;
        handles.extend(send(&producer, 20).await);
        producer.flush(None).await.unwrap();
        for (number, handle) in handles.iter().enumerate() {
            assert_eq!(handle.peek().unwrap().unwrap().offset, number as i64);
        }
    });
}

#[test]
fn a_batch_without_a_response_is_not_duplicated_when_the_next_one_is_rejected() {
    // The producer must learn of the move before the response is late, or it retries that batch first. So the scenario
    // only arises if the refresh goes to node 2.
    let arises = |seed: &u64| {
        sim::run(*seed, |env| async move {
            let faults =
                script(&[Fault::None, Fault::HandleSilently, Fault::Reject(ErrorCode::InvalidRecord)]);
            let (producer, broker) = start(env.clone(), faults, &ONE_BY_ONE);
            broker.listen(&env, 2);
            send(&producer, 1).await;
            // No refresh may be pending when the connection falls silent.
            tokio::time::sleep(Duration::from_secs(1)).await;
            send(&producer, 1).await;
            tokio::time::sleep(Duration::from_millis(200)).await;
            let client = producer.client();
            let lane = crate::net::Lane::General;
            let silent = client.existing_connection(1, lane).unwrap();
            client.node_connection(2, lane).await.unwrap();
            broker.script().moved_to = Some(2);
            client.request_refresh();
            tokio::time::sleep(Duration::from_millis(200)).await;
            if !silent.is_open() || client.metadata().leader("t", 0) != Some(2) {
                return false;
            }
            let later = send(&producer, 3).await;
            producer.flush(None).await.unwrap();
            assert_eq!(later[0].peek().unwrap().unwrap_err().code(), Some(ErrorCode::InvalidRecord));
            assert_eq!(numbers(&broker), [0, 0, 1, 2], "two records, and the last two of the later ones");
            true
        })
    };
    assert_ne!((0..16).filter(arises).count(), 0);
}

/// Metadata of a topic in which only the last partition has a leader.
fn led_by_last(count: i32) -> TopicMetadata {
    let partition = |partition| PartitionMetadata {
        partition,
        leader: (partition == count - 1).then_some(1),
        leader_epoch: 0,
        replicas: vec![1],
        isr: vec![1],
        offline: Vec::new(),
    };
    let partitions = (0..count).map(partition).collect();
    TopicMetadata { name: "t".into(), id: Default::default(), internal: false, partitions }
}

#[test]
fn a_recreated_topic_may_have_fewer_partitions() {
    sim::run(9, |env| async move {
        let accumulator = Accumulator::new(ProducerConfig::default(), env.into());
        let (topic, _) = accumulator.topic("t").unwrap();
        let keys: Vec<String> = (0..20).map(|number| format!("key {number}")).collect();
        let append = |partition, key: Option<&String>| {
            let key = key.map(String::as_bytes);
            let record = ProduceRecord { partition, key, value: Some(b"v"), ..Default::default() };
            accumulator.append(&topic, &record, false).map(|(partition, _)| partition)
        };
        accumulator.update_topic(&topic, Ok(&led_by_last(6)));
        assert_eq!(append(None, None).unwrap(), 5);
        assert!(keys.iter().any(|key| append(None, Some(key)).unwrap() > 1));

        accumulator.update_topic(&topic, Ok(&led_by_last(2)));
        assert_eq!(append(None, None).unwrap(), 1);
        assert!(keys.iter().all(|key| append(None, Some(key)).unwrap() <= 1));
        let error = append(Some(2), None).unwrap_err();
        assert!(matches!(error, ProduceError::NoSuchPartition { count: 2, .. }), "{error}");
        assert_eq!(TopicHandle(topic.clone()).partition_count(), Some(2));
    });
}

#[test]
fn thousands_of_partitions_each_get_a_batch_of_several_records() {
    sim::run(10, |env| async move {
        let accumulator = Accumulator::new(ProducerConfig::default(), env.into());
        let (topic, _) = accumulator.topic("t").unwrap();
        accumulator.update_topic(&topic, Ok(&led_by_last(8000)));
        for partition in (0..8000).cycle().take(10 * 8000) {
            let record =
                ProduceRecord { partition: Some(partition), value: Some(&[0; 100]), ..Default::default() };
            accumulator.append(&topic, &record, false).unwrap();
        }
        assert_eq!(accumulator.incomplete().len(), 8000);
    });
}
