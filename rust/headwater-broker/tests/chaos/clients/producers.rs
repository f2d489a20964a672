//! Producers without transactions.

use headwater_client::{ClientError, DeliveryHandle, ProduceRecord, Producer, RecordHeader};
use headwater_record::TopicPartition;

use super::{BULK, CHANGING, Client, EXPIRING, Event, Record};
use crate::pick;

impl Client {
    /// Writes records with several requests in flight, also to partitions that are added later. None may fail.
    pub(super) async fn produce(self, topic: &'static str, name: &'static str) {
        let codec = pick(&self.env, &["none", "none", "lz4", "snappy"]);
        let mut settings = vec![("compression.type", codec)];
        if topic == CHANGING {
            // Without topic ids, the metadata of a lagging node would take the new partitions away again.
            settings.extend([("metadata.max.age.ms", "3000"), ("client.id", "current")]);
        }
        let producer = self.producer(&settings);
        let mut numbers = 0..;
        loop {
            let is_last = self.pause(600).await;
            let known = producer.client().metadata().topic(topic).map(|topic| topic.partitions.len() as i32);
            let partitions = known.unwrap_or(self.plan.partitions);
            let mut sent = Vec::new();
            for number in numbers.by_ref().take(2 + self.env.random_below(5) as usize) {
                let value = format!("{name}/{number:06}");
                sent.push((send(&producer, topic, number % partitions, &value).await.unwrap(), value));
                self.pause(12).await;
            }
            self.wait_for(topic, sent).await;
            if is_last {
                return;
            }
        }
    }

    /// Writes batches beyond the sizes at which the broker takes other paths. The bulk of a record is in a header, so
    /// that its value stays short.
    pub(super) async fn produce_bulk(self) {
        let codec = pick(&self.env, &["none", "gzip", "snappy", "lz4", "zstd"]);
        let producer = self.producer(&[("compression.type", codec), ("max.request.size", "2000000")]);
        let topic = producer.topic(BULK).unwrap();
        let mut noise = vec![0; 300_000];
        self.env.fill_random(&mut noise);
        let zeros = vec![0; if codec == "none" { 300_000 } else { 1_100_000 }];
        let mut numbers = 0..;
        loop {
            let is_last = self.pause(8000).await;
            let partition = Some(self.any_partition(BULK).partition);
            let mut sent = Vec::new();
            for number in numbers.by_ref().take(pick(&self.env, &[1, 1, 4])) {
                let value = format!("bulk/{number:06}");
                let bulk = pick(&self.env, &[&noise[..5000], &noise[..70_000], &noise[..], &zeros[..]]);
                let headers = &[RecordHeader { key: b"bulk", value: Some(bulk) }];
                let record =
                    ProduceRecord { value: Some(value.as_bytes()), partition, headers, ..Default::default() };
                sent.push((producer.send(&topic, &record).await.unwrap(), value));
                self.pause(12).await;
            }
            self.wait_for(BULK, sent).await;
            if is_last {
                return;
            }
        }
    }

    async fn wait_for(&self, topic: &str, sent: Vec<(DeliveryHandle, String)>) {
        for (delivery, value) in sent {
            let written = delivery.wait().await.unwrap();
            let partition = TopicPartition::new(topic, written.partition);
            self.record_event(Event::Acknowledged(Record { partition, offset: written.offset, value }));
        }
    }

    pub(super) async fn produce_with_one_ack(self) {
        let producer = self.producer(&[("acks", "1"), ("enable.idempotence", "false")]);
        for number in 0.. {
            let is_last = self.pause(400).await;
            let partition = number % self.plan.partitions;
            let value = format!("hasty/{number:06}");
            send(&producer, EXPIRING, partition, &value).await.unwrap().wait().await.unwrap();
            if is_last {
                return;
            }
        }
    }
}

/// Returns the key of the record with this value: its last digit.
pub(crate) fn key_of(value: &str) -> &str {
    &value[value.len() - 1..]
}

pub(super) async fn send(
    producer: &Producer,
    topic: &str,
    partition: i32,
    value: &str,
) -> Result<DeliveryHandle, ClientError> {
    let key = Some(key_of(value).as_bytes());
    let value = Some(value.as_bytes());
    let record = ProduceRecord { key, value, partition: Some(partition), ..ProduceRecord::default() };
    producer.send(&producer.topic(topic)?, &record).await
}
