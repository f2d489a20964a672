//! Reads records at given offsets, without a consumer: no positions, no fetch session, no waiting for new records.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_macros::boxed;
use headwater_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use headwater_record::{AbortedTransaction, TopicPartition, batches};

use super::{Admin, ItemResults};
use crate::client::Destination;
use crate::config::IsolationLevel;
use crate::consumer::FetchedPartition;
use crate::error::ClientError;
use crate::leaders;
use crate::net::Lane;
use crate::offsets::by_topic;

/// The newest version that uses topic names instead of topic ids.
const VERSION_MAX: i16 = 12;
/// The maximum size of one leader's response, unless its first batch is larger.
const RESPONSE_BYTES_MAX: usize = 8 << 20;

impl Admin {
    /// Returns about `partition_bytes` of verified batches from each of these offsets.
    ///
    /// A result is empty, and ends at its offset, if there are no records or its first batch does not fit. The first
    /// partition with records of each leader always gets a batch (KIP-74).
    #[boxed]
    pub async fn fetch(
        &self,
        offsets: &BTreeMap<TopicPartition, i64>,
        partition_bytes: i32,
        isolation: IsolationLevel,
    ) -> Result<ItemResults<TopicPartition, FetchedPartition>, ClientError> {
        let ask = |leader, requested| self.fetch_at(leader, requested, partition_bytes, isolation);
        leaders::ask_each(&self.client, offsets, self.limit(), "reading", ask).await
    }

    async fn fetch_at(
        &self,
        leader: i32,
        requested: Vec<(TopicPartition, i64)>,
        partition_max_bytes: i32,
        isolation: IsolationLevel,
    ) -> ItemResults<TopicPartition, FetchedPartition> {
        let entries = requested.iter().map(|(name, offset)| {
            let partition = name.partition;
            let fetch_offset = *offset;
            (name, FetchPartition { partition, fetch_offset, partition_max_bytes, ..Default::default() })
        });
        let request = FetchRequest {
            max_bytes: RESPONSE_BYTES_MAX.min(self.client().config().headwater_receive_bytes_max / 2) as i32,
            isolation_level: isolation.wire(),
            topics: by_topic(entries, |topic, partitions| FetchTopic {
                topic,
                partitions,
                ..Default::default()
            }),
            ..Default::default()
        };
        let to = Destination::Node(leader);
        let timeout = self.client.config().request_timeout();
        let answer =
            self.client.call(&to, Lane::Fetch, VERSION_MAX, timeout, |_| request).await.and_then(|reply| {
                ClientError::check(reply.body.error_code, || format!("fetch from broker {leader}"))?;
                Ok(reply.body.responses)
            });
        let topics = match answer {
            Ok(topics) => topics,
            Err(error) => return requested.into_iter().map(|(name, _)| (name, Err(error.clone()))).collect(),
        };
        // A throttled response has no partitions, so they are requested again.
        let mut requested = BTreeMap::from_iter(requested);
        let mut outcomes = ItemResults::new();
        for topic in topics {
            for data in topic.partitions {
                let name = TopicPartition::new(&*topic.topic, data.partition_index);
                let Some(offset) = requested.remove(&name) else { continue };
                let outcome = verified(&name, offset, data, self.client.config().headwater_decoded_bytes_max);
                outcomes.insert(name, outcome);
            }
        }
        outcomes
    }
}

fn verified(
    name: &TopicPartition,
    offset: i64,
    data: PartitionData,
    decoded_bytes_max: usize,
) -> Result<FetchedPartition, ClientError> {
    ClientError::check(data.error_code, || name.to_string())?;
    let bytes = data.records.unwrap_or_default();
    let mut size = 0;
    let mut end = offset;
    let topic = Arc::clone(&name.topic);
    let partition = name.partition;
    for batch in batches(&bytes) {
        match batch.and_then(|batch| batch.verify_crc().map(|()| *batch.header())) {
            Ok(header) => {
                size += header.size();
                end = end.max(header.next_offset());
            }
            // Return the intact batches first. The next fetch, at `end`, reports the damage.
            Err(_) if size > 0 => break,
            Err(error) => {
                return Err(ClientError::CorruptBatch {
                    topic,
                    partition,
                    offset,
                    reason: error.to_string(),
                });
            }
        }
    }
    let mut fetched = FetchedPartition::from_batches(topic, partition, bytes.slice(..size), offset, end);
    fetched.decoded_bytes_max = decoded_bytes_max;
    let aborted = data.aborted_transactions.into_iter().flatten();
    fetched.aborted = aborted
        .map(|one| AbortedTransaction { producer_id: one.producer_id, first_offset: one.first_offset })
        .collect();
    fetched.aborted.sort_by_key(|aborted| aborted.first_offset);
    fetched.high_watermark = data.high_watermark;
    fetched.last_stable_offset = data.last_stable_offset;
    fetched.log_start_offset = data.log_start_offset;
    Ok(fetched)
}
