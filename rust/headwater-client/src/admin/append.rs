//! Writes a finished batch without a producer, for callers that choose its producer id and sequence number.

use std::collections::BTreeMap;

use bytes::Bytes;
use headwater_macros::boxed;
use headwater_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use headwater_record::TopicPartition;

use super::{Admin, ItemResults};
use crate::client::Destination;
use crate::config::Acks;
use crate::error::ClientError;
use crate::leaders;
use crate::net::Lane;

/// The newest version that uses topic names instead of topic ids.
const VERSION_MAX: i16 = 12;

impl Admin {
    /// Appends `batch` with `acks=all`. A retry sends the same bytes, so it must have a sequence number.
    #[boxed]
    pub async fn append(&self, partition: &TopicPartition, batch: &Bytes) -> Result<(), ClientError> {
        let ask = |leader, _| async move {
            ItemResults::from([(partition.clone(), self.append_at(leader, partition, batch).await)])
        };
        let only = BTreeMap::from([(partition.clone(), 0)]);
        leaders::ask_each(&self.client, &only, self.limit(), "writing to", ask).await?.into_values().collect()
    }

    async fn append_at(&self, leader: i32, name: &TopicPartition, batch: &Bytes) -> Result<(), ClientError> {
        let partition_data =
            vec![PartitionProduceData { index: name.partition, records: Some(batch.clone()) }];
        let request = ProduceRequest {
            transactional_id: None,
            acks: Acks::All.wire(),
            timeout_ms: self.request_timeout_ms(),
            topic_data: vec![TopicProduceData {
                name: (&*name.topic).into(),
                partition_data,
                ..Default::default()
            }],
        };
        let to = Destination::Node(leader);
        let timeout = self.client.config().request_timeout();
        let reply = self.client.call(&to, Lane::General, VERSION_MAX, timeout, |_| request).await?;
        for outcome in reply.body.responses.iter().flat_map(|topic| &topic.partition_responses) {
            ClientError::check(outcome.error_code, || name.to_string())?;
        }
        Ok(())
    }
}
