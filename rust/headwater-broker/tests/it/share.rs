//! Share groups on one simulated broker: sessions, waits, the log's part in acquisitions, and dead letters.

use std::time::Duration;

use headwater_broker::BrokerHandle;
use headwater_client::{Acknowledgement, Bootstrap, ShareConsumer, ShareConsumerConfig};
use headwater_env::sim::{self, SimEnv};
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::alter_share_group_offsets::*;
use headwater_protocol::messages::delete_records::*;
use headwater_protocol::messages::find_coordinator::FindCoordinatorRequest;
use headwater_protocol::messages::share_acknowledge::ShareAcknowledgeRequest;
use headwater_protocol::messages::share_fetch::{FetchPartition, PartitionData, ShareFetchRequest};
use headwater_record::{BatchBuilder, Compression, DecompressBuffer, Uuid, batches};
use tokio::time::sleep;

use crate::client::Client;
use crate::share_requests::*;
use crate::support::*;
use crate::transactional::{Identity, find, init};

const RENEW: i8 = 4;
const NOTHING: [&str; 0] = [];
const BROKER: &[(&str, &str)] = &[
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("group.share.max.share.sessions", "8"),
];

/// A broker whose share group has subscribed to the three partitions of `t`, starting at `earliest`.
struct Fixture {
    env: SimEnv,
    broker: BrokerHandle,
    client: Client,
    topic_id: Uuid,
}

impl Fixture {
    async fn start(env: SimEnv, topic: &[(&str, &str)], group: &[(&str, &str)]) -> Fixture {
        let broker = Box::pin(start_simulated(&env, BROKER)).await;
        let mut client = Client::memory(&broker).await;
        create_topic(&mut client, "t", 3, topic).await;
        client.call(&FindCoordinatorRequest { key: GROUP.into(), ..Default::default() }, 3).await;
        let topic_id =
            client.call(&heartbeat(0, "t"), 1).await.assignment.unwrap().topic_partitions[0].topic_id;
        let mut fixture = Fixture { env, broker, client, topic_id };
        fixture.configure(&[("share.auto.offset.reset", "earliest")]).await;
        fixture.configure(group).await;
        fixture
    }

    async fn configure(&mut self, settings: &[(&str, &str)]) {
        let answer = self.client.call(&configure(settings), 1).await.responses.remove(0);
        assert_eq!(answer.error_code, 0, "{answer:?}");
    }

    async fn cut_power(self) -> Fixture {
        let env = self.env.power_cut().await;
        drop(self.broker);
        let broker = Box::pin(start_simulated(&env, BROKER)).await;
        Fixture { client: Client::memory(&broker).await, env, broker, topic_id: self.topic_id }
    }

    async fn write(&mut self, values: &[&str]) -> i64 {
        produce_ok(&mut self.client, "t", 0, batch_at(self.env.wall_ms(), values)).await
    }

    async fn worker(&self, name: &str) -> Worker {
        Worker {
            client: Client::memory(&self.broker).await,
            name: name.to_owned(),
            epoch: 0,
            id: (self.topic_id, 0),
        }
    }

    /// Returns the start offset and the lag of partition 0.
    async fn offsets(&mut self) -> (i64, i64) {
        let partition = &self.client.call(&describe_offsets(), 1).await.groups[0].topics[0].partitions[0];
        (partition.start_offset, partition.lag)
    }

    fn metric(&self, name: &str) -> u64 {
        let text = self.broker.metrics().encode();
        let name = format!("headwater_share_{name} ");
        text.lines().find_map(|line| line.strip_prefix(&name)).unwrap().parse().unwrap()
    }
}

struct Worker {
    client: Client,
    name: String,
    epoch: i32,
    id: (Uuid, i32),
}

impl Worker {
    fn request(&mut self, acknowledgements: &[(i64, i8)], records: i32) -> ShareFetchRequest {
        self.epoch += 1;
        share_fetch((&self.name, self.epoch - 1), self.id, acknowledgements, records)
    }

    async fn receive(&mut self) -> PartitionData {
        let (_, mut response) = self.client.receive::<ShareFetchRequest>(2).await;
        assert_eq!(response.error_code, 0, "{response:?}");
        response.responses.remove(0).partitions.remove(0)
    }

    async fn fetch(&mut self, records: i32) -> Vec<String> {
        let request = self.request(&[], records);
        self.client.send(&request, 2).await;
        acquired(&self.receive().await)
    }

    /// Sends a fetch that waits for ten minutes.
    async fn poll(&mut self, min_bytes: i32) {
        let request = ShareFetchRequest { max_wait_ms: 600_000, min_bytes, ..self.request(&[], 10) };
        self.client.send(&request, 2).await;
        sleep(Duration::from_millis(100)).await;
    }

    async fn acknowledge(&mut self, acknowledgements: &[(i64, i8)]) -> ErrorCode {
        let request = ShareFetchRequest {
            max_wait_ms: 0,
            max_bytes: 0,
            is_renew_ack: true,
            ..self.request(acknowledgements, 0)
        };
        self.client.send(&request, 2).await;
        ErrorCode::from_wire(self.receive().await.acknowledge_error_code)
    }
}

/// Returns the value of each acquired record, followed by its delivery count.
fn acquired(data: &PartitionData) -> Vec<String> {
    assert_eq!(data.error_code, 0, "{data:?}");
    let deliveries = decode(&data.records).into_iter().filter_map(|(offset, value)| {
        let range = data
            .acquired_records
            .iter()
            .find(|range| (range.first_offset..=range.last_offset).contains(&offset))?;
        Some(format!("{value}{}", range.delivery_count))
    });
    deliveries.collect()
}

/// One type for all scenarios, so that the simulation is compiled once.
fn run(scenario: fn(SimEnv) -> std::pin::Pin<Box<dyn Future<Output = ()>>>) {
    sim::run(1, scenario);
}

#[test]
fn a_waiting_fetch_gets_new_released_expired_and_abandoned_records() {
    run(|env| {
        Box::pin(async move {
            let mut it = Fixture::start(env.clone(), &[], &[]).await;
            let mut one = it.worker("one").await;
            let mut other = it.worker("other").await;
            let started = env.now();
            one.poll(1).await;
            it.write(&["a", "b", "c"]).await;
            assert_eq!(acquired(&one.receive().await), ["a1", "b1", "c1"]);
            other.poll(1).await;
            one.acknowledge(&[(0, RELEASE)]).await;
            assert_eq!(acquired(&other.receive().await), ["a2"]);
            assert_eq!(other.acknowledge(&[(0, ACCEPT), (1, ACCEPT)]).await, ErrorCode::InvalidRecordState);
            assert_eq!(other.acknowledge(&[(0, ACCEPT)]).await, ErrorCode::None);
            sleep(Duration::from_secs(20)).await;
            assert_eq!(one.acknowledge(&[(2, RENEW)]).await, ErrorCode::None);
            other.poll(1).await;
            assert_eq!(acquired(&other.receive().await), ["b2"]);
            other.poll(1).await;
            one.poll(1).await;
            drop(one);
            assert_eq!(acquired(&other.receive().await), ["c2"]);
            assert_eq!(
                ((env.now() - started).as_secs(), it.metric("sessions"), it.offsets().await),
                (30, 1, (1, 2))
            );
            it.configure(&[("share.renew.acknowledge.enable", "false")]).await;
            assert_eq!(other.acknowledge(&[(2, RENEW)]).await, ErrorCode::InvalidRecordState);
            it.broker.stop().await.unwrap();
        })
    });
}

#[test]
fn our_consumer_keeps_the_lock_of_a_long_task() {
    run(|env| {
        Box::pin(async move {
            let mut it = Fixture::start(env.clone(), &[], &[]).await;
            it.write(&["a"]).await;
            let worker = || {
                let config = ShareConsumerConfig { group_id: GROUP.into(), ..Default::default() };
                let bootstrap = Bootstrap::Memory(it.broker.memory_network().unwrap());
                ShareConsumer::new((*env).clone(), bootstrap, config, &["t"]).unwrap()
            };
            // Three times the duration of a lock.
            let long = Duration::from_secs(90);
            let slow = worker();
            let record = slow.poll(1, long).await.unwrap().remove(0);
            let other = worker();
            assert!(other.poll(1, long).await.unwrap().is_empty());
            assert!(record.lock.is_held() && record.lock.acknowledge(Acknowledgement::Accept));
            record.lock.confirmed().await.unwrap();
            assert_eq!((record.delivery_count, it.offsets().await), (1, (1, 0)));
            it.broker.stop().await.unwrap();
        })
    });
}

#[test]
fn a_fetch_waits_for_its_minimum_or_for_the_next_request() {
    run(|env| {
        Box::pin(async move {
            let mut it = Fixture::start(env.clone(), &[], &[]).await;
            let mut worker = it.worker("one").await;
            let started = env.now();
            it.write(&["a"]).await;
            worker.poll(100).await;
            it.write(&["b"]).await;
            assert_eq!(acquired(&worker.receive().await), ["a1", "b1"]);
            worker.poll(1).await;
            worker.poll(1).await;
            assert_eq!(acquired(&worker.receive().await), NOTHING);
            assert_eq!((env.now() - started).as_secs(), 0);
        })
    });
}

#[test]
fn a_first_fetch_without_a_wait_gets_the_waiting_records() {
    run(|env| {
        Box::pin(async move {
            let mut it = Fixture::start(env, &[], &[]).await;
            it.write(&["a"]).await;
            let mut worker = it.worker("one").await;
            let request = ShareFetchRequest { max_wait_ms: 0, ..worker.request(&[], 1) };
            worker.client.send(&request, 2).await;
            assert_eq!(acquired(&worker.receive().await), ["a1"]);
        })
    });
}

#[test]
fn sessions_have_epochs_and_a_limit() {
    run(|env| {
        Box::pin(async move {
            let mut it = Fixture::start(env, &[], &[]).await;
            it.write(&["a"]).await;
            let mut worker = it.worker("one").await;
            assert_eq!(worker.fetch(1).await, ["a1"]);
            for (session, code) in [
                (("one", 0), ErrorCode::InvalidRequest),
                (("", 1), ErrorCode::InvalidRequest),
                (("one", 2), ErrorCode::InvalidShareSessionEpoch),
                (("other", 1), ErrorCode::ShareSessionNotFound),
            ] {
                let response =
                    worker.client.call(&share_fetch(session, worker.id, &[(0, ACCEPT)], 1), 2).await;
                assert_eq!(ErrorCode::from_wire(response.error_code), code);
            }
            let group_id = Some(GROUP.into());
            let member_id = Some("one".into());
            let close = ShareAcknowledgeRequest {
                group_id,
                member_id,
                share_session_epoch: -1,
                ..Default::default()
            };
            assert_eq!(it.client.call(&close, 1).await.error_code, 0);
            assert_eq!(it.worker("other").await.fetch(1).await, ["a2"]);
            let mut codes = Vec::new();
            for number in 0..9 {
                codes.push(
                    it.client
                        .call(&share_fetch((&number.to_string(), 0), worker.id, &[], 0), 2)
                        .await
                        .error_code,
                );
            }
            assert_eq!((codes[3], codes[8]), (0, ErrorCode::ShareSessionLimitReached.code()));
        })
    });
}

/// KAFKA-19823, and franz-go #1519 for the leader hint.
#[test]
fn one_byte_fetches_all_partitions_in_turn_and_errors_name_no_leader() {
    run(|env| {
        Box::pin(async move {
            let mut it = Fixture::start(env, &[], &[]).await;
            let mut worker = it.worker("one").await;
            let mut values = Vec::new();
            for index in 0..3 {
                worker.id.1 = index;
                assert_eq!(worker.fetch(1).await, NOTHING);
            }
            for (index, value) in (0..3).cycle().zip(["a", "b", "c", "d", "e", "f"]) {
                produce_ok(&mut it.client, "t", index, batch(&[value])).await;
            }
            for _ in 0..3 {
                let mut request = ShareFetchRequest { max_bytes: 1, ..worker.request(&[], 10) };
                request.topics[0]
                    .partitions
                    .push(FetchPartition { partition_index: 3, ..Default::default() });
                let mut partitions = worker.client.call(&request, 2).await.responses.remove(0).partitions;
                let unknown = partitions.pop().unwrap();
                assert_eq!(
                    (unknown.error_code, unknown.current_leader.leader_id),
                    (ErrorCode::UnknownTopicOrPartition.code(), -1)
                );
                values.extend(partitions.iter().flat_map(acquired));
            }
            assert_eq!(values, ["a1", "d1", "b1"]);
        })
    });
}

#[test]
fn a_response_has_only_the_batches_of_its_records() {
    run(|env| {
        Box::pin(async move {
            let mut it = Fixture::start(env, &[], &[]).await;
            for values in [&["a"][..], &["x"; 100], &["b"], &["x"], &["c"]] {
                it.write(values).await;
            }
            let mut worker = it.worker("one").await;
            worker.fetch(103).await;
            worker.acknowledge(&[(0, RELEASE), (101, RELEASE)]).await;
            worker.poll(1).await;
            let data = worker.receive().await;
            assert_eq!(acquired(&data), ["a2", "b2", "c1"]);
            assert_eq!(decode(&data.records).len(), 3);
        })
    });
}

#[test]
fn the_size_of_a_response_follows_its_records_and_not_their_batch() {
    run(|env| {
        Box::pin(async move {
            let mut it = Fixture::start(env, &[], &[]).await;
            let mut worker = it.worker("one").await;
            let value = |offset: i64| format!("{:0100}", offset.pow(5));
            for (first, codec) in [(0, Compression::None), (1000, Compression::Zstd)] {
                let mut builder = BatchBuilder::new(codec);
                for offset in first..first + 1000 {
                    builder.append(it.env.wall_ms(), None, Some(value(offset).as_bytes()), &[]).unwrap();
                }
                produce_ok(&mut it.client, "t", 0, builder.finish().unwrap()).await;
                for (released, expected) in [(vec![], [0, 1]), (vec![(first, RELEASE)], [0, 2])] {
                    let request = worker.request(&released, 2);
                    worker.client.send(&request, 2).await;
                    let records = worker.receive().await.records;
                    batches(&records).for_each(|batch| batch.unwrap().verify_crc().unwrap());
                    assert_eq!(decode(&records), expected.map(|index| (first + index, value(first + index))));
                    assert!(records.len() < 300);
                }
                assert_eq!(worker.fetch(996).await.len(), 996);
                assert_eq!(worker.fetch(1).await, [format!("{}1", value(first + 999))]);
            }
        })
    });
}

#[test]
fn a_new_group_can_start_at_an_age() {
    run(|env| {
        Box::pin(async move {
            let mut it = Fixture::start(env, &[], &[("share.auto.offset.reset", "by_duration:PT5S")]).await;
            it.write(&["old"]).await;
            sleep(Duration::from_secs(10)).await;
            it.write(&["new"]).await;
            let mut worker = it.worker("one").await;
            assert_eq!(worker.fetch(5).await, ["new1"]);
        })
    });
}

#[test]
fn read_committed_waits_for_open_transactions_and_skips_aborted_ones() {
    run(|env| {
        Box::pin(async move {
            let mut it = Fixture::start(env, &[], &[("share.isolation.level", "read_committed")]).await;
            it.client.call(&find("x"), 3).await;
            let mut producer = Identity::of(&it.env, "x", &it.client.call(&init("x", 60_000), 4).await);
            let mut worker = it.worker("one").await;
            for (value, commits) in [("a", false), ("b", true), ("c", false), ("d", true)] {
                it.client.call(&producer.add("t", &[0]), 3).await;
                it.client.call(&producer.produce("t", 0, value), PRODUCE).await;
                if value == "d" {
                    assert_eq!(worker.fetch(10).await, ["b1"]);
                    worker.poll(1).await;
                }
                it.client.call(&producer.end(commits), 3).await;
                sleep(Duration::from_secs(1)).await;
            }
            assert_eq!(acquired(&worker.receive().await), ["d1"]);
            worker.acknowledge(&[(2, ACCEPT), (6, ACCEPT)]).await;
            assert_eq!((it.offsets().await, it.metric("removed_records_total")), ((8, 0), 0));
        })
    });
}

#[test]
fn deleted_and_compacted_records_are_counted() {
    run(|env| {
        Box::pin(async move {
            let topic = [
                ("cleanup.policy", "compact,delete"),
                ("segment.ms", "1000"),
                ("min.cleanable.dirty.ratio", "0"),
            ];
            let mut it = Fixture::start(env, &topic, &[]).await;
            let mut worker = it.worker("one").await;
            assert_eq!(worker.fetch(1).await, NOTHING);
            for key in ["a", "b", "c", "c", "c", "d"] {
                let mut builder = BatchBuilder::new(Compression::None);
                builder.append(it.env.wall_ms(), Some(key.as_bytes()), Some(key.as_bytes()), &[]).unwrap();
                produce_ok(&mut it.client, "t", 0, builder.finish().unwrap()).await;
                sleep(Duration::from_secs(2)).await;
            }
            let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 1 }];
            let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions }];
            it.client.call(&DeleteRecordsRequest { topics, timeout_ms: 5000 }, 2).await;
            sleep(Duration::from_secs(60)).await;
            assert_eq!(worker.fetch(10).await, ["b1", "c1", "d1"]);
            assert_eq!((it.offsets().await, it.metric("removed_records_total")), ((1, 3), 3));
        })
    });
}

#[test]
fn a_reset_reaches_a_session_that_is_still_open() {
    run(|env| {
        Box::pin(async move {
            let mut it = Fixture::start(env, &[], &[]).await;
            it.write(&["a", "b"]).await;
            let mut worker = it.worker("one").await;
            worker.fetch(2).await;
            worker.acknowledge(&[(0, ACCEPT), (1, ACCEPT)]).await;
            it.client.call(&heartbeat(-1, "t"), 1).await;
            let partitions =
                vec![AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset: 1 }];
            let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: "t".into(), partitions }];
            let reset = AlterShareGroupOffsetsRequest { group_id: GROUP.into(), topics };
            it.client.call(&reset, 0).await;
            worker.poll(1).await;
            assert_eq!(acquired(&worker.receive().await), ["b1"]);
            it.client.call(&reset, 0).await;
            assert_eq!(it.worker("new").await.fetch(2).await, ["b1"]);
        })
    });
}

#[test]
fn nothing_is_confirmed_or_delivered_until_it_is_stored() {
    run(|env| {
        Box::pin(async move {
            let mut it = Fixture::start(env, &[], &[]).await;
            it.write(&["a", "b"]).await;
            let mut worker = it.worker("one").await;
            worker.fetch(1).await;
            it.env.set_disk_hangs(true);
            assert_eq!(worker.acknowledge(&[(0, ACCEPT)]).await, ErrorCode::RequestTimedOut);
            it.env.set_disk_hangs(false);
            assert_eq!(worker.fetch(2).await, ["b1"]);
            worker.acknowledge(&[(1, RELEASE)]).await;
            it.env.set_disk_hangs(true);
            assert_eq!(worker.fetch(2).await, NOTHING);
            it.env.set_disk_hangs(false);
            assert_eq!(worker.fetch(2).await, ["b2"]);
        })
    });
}

#[test]
fn offsets_that_a_power_failure_has_freed_are_not_skipped() {
    run(|env| {
        Box::pin(async move {
            let mut it = Fixture::start(env, &[("headwater.flush", "none")], &[]).await;
            let mut end = 0;
            // A power failure does not always lose what is unflushed.
            for _ in 0..10 {
                let first = it.write(&["a"; 3]).await;
                let mut worker = it.worker("one").await;
                assert_eq!(worker.fetch(10).await, ["a1"; 3]);
                if first < std::mem::replace(&mut end, first + 3) {
                    return;
                }
                worker.acknowledge(&[0, 1, 2].map(|index| (first + index, ACCEPT))).await;
                it = it.cut_power().await;
            }
            panic!("the log was never truncated");
        })
    });
}

#[test]
fn dead_letters_wait_for_their_topic_through_a_power_failure() {
    run(|env| {
        Box::pin(async move {
            let enable = [("errors.deadletterqueue.group.enable", "true"), ("max.message.bytes", "2000")];
            let group = [
                ("errors.deadletterqueue.topic.name", "dlq.t"),
                ("errors.deadletterqueue.copy.record.enable", "true"),
                ("share.delivery.count.limit", "2"),
            ];
            let mut it = Fixture::start(env, &[], &group).await;
            it.write(&["a", "b", "c", &"large".repeat(1000)]).await;
            let mut worker = it.worker("one").await;
            worker.fetch(4).await;
            worker.acknowledge(&[(0, ACCEPT), (1, REJECT), (2, RELEASE), (3, REJECT)]).await;
            let mut it = it.cut_power().await;
            assert_eq!(it.worker("one").await.fetch(4).await, ["c2"]);
            sleep(Duration::from_secs(60)).await;
            assert!(it.offsets().await == (1, 3) && it.metric("dead_letter_failures_total") > 0);
            create_topic(&mut it.client, "dlq.t", 1, &enable).await;
            sleep(Duration::from_secs(5)).await;
            assert_eq!(it.offsets().await, (4, 0));
            let response = it.client.call(&fetch_request("dlq.t", 0, 0), FETCH).await;
            let mut letters = Vec::new();
            for batch in batches(response.responses[0].partitions[0].records.as_deref().unwrap()) {
                for record in
                    batch.unwrap().records(&mut DecompressBuffer::new(), 1 << 20).unwrap().map(Result::unwrap)
                {
                    let fields =
                        [record.value].into_iter().chain(record.headers.iter().map(|header| header.value));
                    letters.push(
                        fields
                            .map(|field| field.unwrap_or_default().escape_ascii().to_string())
                            .collect::<Vec<_>>()
                            .join("|"),
                    );
                }
            }
            let too_large = "|t|0|3|queue|1|rejected by the consumer; the record is too large for `max.message.bytes` of this topic";
            assert_eq!(
                letters,
                [
                    "b|t|0|1|queue|1|rejected by the consumer",
                    "c|t|0|2|queue|2|the delivery limit was reached",
                    too_large
                ]
            );
        })
    });
}
