//! Tests of quotas and missing permissions against a scripted broker, in virtual time.

use std::time::Duration;

use headwater_env::sim;
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::produce::ProduceRequest;
use headwater_record::TopicPartition;

use crate::admin::NewTopic;
use crate::fake::{FakeBroker, Fault, Script};
use crate::net::Lane;
use crate::{
    Admin, AdminConfig, Bootstrap, Client, ClientConfig, ClientError, Consumer, ConsumerConfig, Destination,
    PollLimits, ProduceRecord, Producer, ProducerConfig,
};

/// Longer than `request.timeout.ms`, shorter than `default.api.timeout.ms`.
const THROTTLE: Duration = Duration::from_secs(40);
const SECOND: Duration = Duration::from_secs(1);
const DENIED: ErrorCode = ErrorCode::TopicAuthorizationFailed;

/// Starts a broker that throttles its first `throttles` responses to Produce and CreateTopics.
fn start(env: &sim::SimEnv, throttles: usize) -> (Bootstrap, FakeBroker) {
    let throttles = vec![THROTTLE; throttles].into();
    let broker = FakeBroker::start(env, Script { throttles, api_versions_max: 4, ..Script::default() });
    (Bootstrap::Memory(broker.network.clone()), broker)
}

async fn deliver(producer: &Producer) -> Result<(), ClientError> {
    let record = ProduceRecord { value: Some(b"v"), ..Default::default() };
    let handle = producer.send(&producer.topic("t")?, &record).await?;
    producer.flush(None).await?;
    handle.peek().unwrap().map(drop)
}

#[test]
fn a_throttled_connection_sends_nothing_and_its_timeouts_start_afterwards() {
    sim::run(1, |env| async move {
        let (bootstrap, broker) = start(&env, 1);
        broker.script().produce = [Fault::Reject(ErrorCode::None), Fault::Silence].into();
        let client = Client::new(env.clone().into(), bootstrap, ClientConfig::default()).unwrap();
        let connection = client.connection(&Destination::Node(1), Lane::General).await.unwrap();
        let request = ProduceRequest::default();
        let submit = || connection.submit(&request, 9, 5 * SECOND).unwrap();
        submit().await.unwrap();
        let began = env.now();
        tokio::time::sleep(SECOND).await;
        let (outcome, ()) = tokio::join!(submit(), async {
            tokio::time::sleep(THROTTLE / 2).await;
            assert!(client.existing_connection(1, Lane::General).is_some() && !connection.is_late());
        });
        assert!(matches!(outcome, Err(ClientError::TimedOut { .. })));
        assert_eq!((env.now() - began).as_secs(), 45);
        assert!(broker.script().produce.is_empty() && broker.script().sent_while_throttled == 0);
    });
}

#[test]
fn requests_in_flight_survive_several_throttle_times() {
    sim::run(2, |env| async move {
        let (bootstrap, broker) = start(&env, 2);
        let settings =
            [("linger.ms", "0"), ("batch.size", "1"), ("headwater.batch.size.max", "0"), ("retries", "1")];
        let producer =
            Producer::new(env.clone().into(), bootstrap, ProducerConfig::from_pairs(settings).unwrap())
                .unwrap();
        let topic = producer.topic("t").unwrap();
        let began = env.now();
        for number in 0..20 {
            producer
                .send(&topic, &ProduceRecord { value: Some(&[number]), ..Default::default() })
                .await
                .unwrap();
        }
        producer.flush(None).await.unwrap();
        assert!(env.now() - began >= 2 * THROTTLE && producer.take_unclaimed_failures().is_none());
        let script = broker.script();
        assert_eq!(script.values.concat(), (0..20).collect::<Vec<u8>>());
        assert_eq!((script.connections, script.sent_while_throttled), (1, 0));
    });
}

#[test]
fn a_record_that_expires_during_a_throttle_time_names_the_quota_and_is_not_sent() {
    sim::run(3, |env| async move {
        let (bootstrap, broker) = start(&env, 1);
        let settings = [("request.timeout.ms", "5000"), ("delivery.timeout.ms", "10000")];
        let producer =
            Producer::new(env.clone().into(), bootstrap, ProducerConfig::from_pairs(settings).unwrap())
                .unwrap();
        deliver(&producer).await.unwrap();
        let error = deliver(&producer).await.unwrap_err();
        assert!(error.to_string().contains("quota"), "{error}");
        tokio::time::sleep(THROTTLE).await;
        assert_eq!(broker.script().values.len(), 1);
    });
}

#[test]
fn only_throttled_topics_are_retried_and_only_within_the_timeout() {
    sim::run(4, |env| async move {
        let (bootstrap, broker) = start(&env, 2);
        let admin = Admin::new(env.clone().into(), bootstrap, AdminConfig::default()).unwrap();
        let topics = ["a", "b", "c"].map(|name| NewTopic { name: name.into(), ..Default::default() });
        let outcomes = admin.create_topics(&topics, false).await.unwrap();
        let codes: Vec<_> =
            outcomes.values().map(|outcome| outcome.as_ref().err().and_then(ClientError::code)).collect();
        assert_eq!(codes, [None, None, Some(ErrorCode::ThrottlingQuotaExceeded)]);
        tokio::time::sleep(2 * THROTTLE).await;
        assert_eq!(broker.script().created, ["a", "b"]);
    });
}

#[test]
fn a_producer_reports_a_denied_topic_at_once_and_recovers() {
    sim::run(5, |env| async move {
        let (bootstrap, broker) = start(&env, 0);
        let producer = Producer::new(env.clone().into(), bootstrap, ProducerConfig::default()).unwrap();
        let began = env.now();
        // First the topic is unknown to the producer, then it is known.
        for _ in 0..2 {
            broker.script().topic_error = Some(DENIED);
            producer.client().request_refresh();
            tokio::time::sleep(SECOND).await;
            assert_eq!(deliver(&producer).await.unwrap_err().code(), Some(DENIED));
            broker.script().topic_error = None;
            tokio::time::sleep(2 * SECOND).await;
            deliver(&producer).await.unwrap();
        }
        assert!(env.now() - began < 10 * SECOND);
    });
}

#[test]
fn a_consumer_reports_a_denied_topic_at_once() {
    sim::run(6, |env| async move {
        let (bootstrap, broker) = start(&env, 0);
        broker.script().topic_error = Some(DENIED);
        let consumer = Consumer::new(env.clone().into(), bootstrap, ConsumerConfig::default()).unwrap();
        let partition = TopicPartition::new("t", 0);
        consumer.assign(std::slice::from_ref(&partition)).unwrap();
        assert_eq!(consumer.position(&partition).await.unwrap_err().code(), Some(DENIED));
        consumer.seek(&partition, 0).unwrap();
        for _ in 0..3 {
            let polled = consumer.poll(PollLimits { records: 1, bytes: 1 }, 5 * SECOND).await;
            assert_eq!(polled.err().and_then(|error| error.code()), Some(DENIED));
        }
        tokio::time::sleep(5 * SECOND).await;
        consumer.assign(&[]).unwrap();
        consumer.poll(PollLimits { records: 1, bytes: 1 }, SECOND).await.unwrap();
    });
}
