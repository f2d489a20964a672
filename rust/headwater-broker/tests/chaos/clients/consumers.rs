//! Consumers, and clients that only commit offsets or ask for them.

use std::collections::BTreeMap;
use std::time::Duration;

use headwater_client::{ClientError, Consumer, ErrorCode, PollLimits, Polled};
use headwater_protocol::messages::api_versions::ApiVersionsRequest;
use headwater_protocol::messages::fetch::FetchRequest;
use headwater_protocol::messages::list_offsets::ListOffsetsRequest;
use headwater_record::TopicPartition;
use tokio::time::sleep;

use super::connection::{Target, fetch, list_offsets};
use super::{Client, EVENTS, Event, Record};
use crate::milestones::Milestone;
use crate::{millis_below, one_in};

/// The first version of Fetch with a rack.
const FETCH: i16 = 11;

impl Client {
    /// Reads a topic as a member of the group with the same name.
    pub(super) async fn consume(self, topic: &'static str) {
        let consumer = self.consumer(topic, &[]);
        consumer.subscribe(&[topic]).unwrap();
        let mut positions = BTreeMap::new();
        loop {
            let polled = poll(&consumer).await.unwrap();
            for partition in polled.events.iter().flat_map(|event| &event.partitions) {
                positions.remove(partition);
            }
            for record in records_of(&polled) {
                let partition = record.partition.clone();
                let to = Some(record.offset);
                let from = positions.insert(partition.clone(), record.offset + 1);
                if let Some(from) = from.filter(|_| from != to) {
                    self.record_event(Event::Moved { partition, from, to, cause: "a poll" });
                }
                self.record_event(Event::Consumed(record));
            }
        }
    }

    /// Commits increasing offsets, and reads the last one before each commit.
    pub(super) async fn commit_offsets(self, group: &'static str) {
        let consumer = self.consumer(group, &[]);
        for offset in 0.. {
            let is_last = self.pause(1000).await;
            let offsets = BTreeMap::from([(TopicPartition::new(EVENTS, 0), offset.into())]);
            let attempt = async {
                self.fetch_offset(&consumer, group).await?;
                consumer.commit_offsets(&offsets).await
            };
            match attempt.await {
                Ok(()) if is_last => return,
                Ok(()) => self.record_event(Event::OffsetCommitted { group, offset }),
                Err(error) => assert!(error.retriable(), "cannot commit an offset: {error}"),
            }
        }
    }

    pub(super) async fn fetch_offset(
        &self,
        consumer: &Consumer,
        group: &'static str,
    ) -> Result<(), ClientError> {
        let committed = consumer.committed(&[TopicPartition::new(EVENTS, 0)]).await?;
        let offset = committed.into_values().flatten().next().map(|committed| committed.offset);
        self.record_event(Event::OffsetFetched { group, offset });
        Ok(())
    }

    /// Acts like consumers with outdated metadata and no leader epochs, whose requests wait in the socket of a node.
    pub(super) async fn send_probes(self) {
        let mut probes = Vec::new();
        while !self.pause(1000).await {
            let client = self.clone();
            probes.push(self.env.spawn("probe", async move { client.probe().await }));
        }
        for probe in probes {
            probe.await.unwrap();
        }
    }

    /// Connects to a node, usually the leader of a partition. Much later, asks it about the newest offset that is known then.
    async fn probe(&self) -> Option<()> {
        let partition = self.any_partition(EVENTS);
        let target = if one_in(&self.env, 4) { Target::Any } else { Target::Leader(partition.clone()) };
        let mut connection = self.connect(&target).await?;
        connection.call(&ApiVersionsRequest::default(), 0).await?;
        self.finishing.run_until_cancelled(sleep(millis_below(&self.env, 15_000))).await;

        let from = self.acknowledged.lock().get(&partition)? + 1;
        connection
            .send(&FetchRequest { rack_id: self.rack().into(), ..fetch(&partition, from) }, FETCH)
            .await?;
        connection.send(&list_offsets(&partition, -1), 5).await?;
        let fetched = &connection.receive::<FetchRequest>(FETCH).await?.responses[0].partitions[0];
        if fetched.preferred_read_replica >= 0 {
            self.reach(Milestone::RedirectedToFollower);
        }
        if fetched.error_code == ErrorCode::OffsetOutOfRange.code() {
            let partition = partition.clone();
            let cause = "OFFSET_OUT_OF_RANGE";
            self.record_event(Event::Moved { partition, from, to: None, cause });
        }
        let listed = &connection.receive::<ListOffsetsRequest>(5).await?.topics[0].partitions[0];
        if listed.error_code == 0 {
            let (node_id, _) = *self.nodes.iter().find(|(_, ip)| *ip == connection.ip())?;
            self.record_event(Event::EndListed { partition, node_id, known: from, listed: listed.offset });
            self.reach(Milestone::ProbeAnswered);
        }
        Some(())
    }
}

pub(super) async fn poll(consumer: &Consumer) -> Result<Polled, ClientError> {
    consumer.poll(PollLimits::bytes(usize::MAX), Duration::from_secs(1)).await
}

pub(super) fn records_of(polled: &Polled) -> Vec<Record> {
    let mut records = Vec::new();
    for fetched in &polled.partitions {
        let mut cursor = fetched.records();
        while let Some(record) = cursor.next_record().unwrap() {
            let value = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
            records.push(Record { partition: fetched.topic_partition(), offset: record.offset, value });
        }
    }
    records
}
