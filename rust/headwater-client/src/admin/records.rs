//! Looks up offsets, and deletes the records before an offset.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use headwater_macros::boxed;
use headwater_protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use headwater_protocol::{ErrorCode, Str};
use headwater_record::TopicPartition;

use super::{Admin, ItemResults, OffsetSpec};
use crate::client::Destination;
use crate::config::IsolationLevel;
use crate::error::ClientError;
use crate::metadata::Scope;
use crate::offsets::{self, OffsetAndTimestamp};

/// A DeleteRecords response has no message, and this is its only policy.
const ONLY_COMPACTED: &str =
    "the topic is only compacted; set its `cleanup.policy` to `compact,delete` first";

impl Admin {
    /// Looks up one offset per partition; `None` if there is no such record.
    #[boxed]
    pub async fn list_offsets(
        &self,
        specs: &BTreeMap<TopicPartition, OffsetSpec>,
        isolation: IsolationLevel,
    ) -> Result<ItemResults<TopicPartition, Option<OffsetAndTimestamp>>, ClientError> {
        let wire = |spec: &OffsetSpec| match spec {
            OffsetSpec::Earliest => offsets::EARLIEST,
            OffsetSpec::Latest => offsets::LATEST,
            OffsetSpec::MaxTimestamp => offsets::MAX_TIMESTAMP,
            OffsetSpec::EarliestLocal => offsets::EARLIEST_LOCAL,
            OffsetSpec::LatestTiered => offsets::LATEST_TIERED,
            OffsetSpec::AtTime(time) => (*time).max(0),
        };
        let specs = specs.iter().map(|(partition, spec)| (partition.clone(), wire(spec))).collect();
        offsets::list(&self.client, &specs, isolation, self.limit()).await
    }

    /// Returns the first offset and the high watermark of each partition.
    #[boxed]
    pub async fn log_ranges(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<ItemResults<TopicPartition, Range<i64>>, ClientError> {
        let each = |spec| partitions.iter().map(|partition| (partition.clone(), spec)).collect();
        let starts = each(OffsetSpec::Earliest);
        let ends = each(OffsetSpec::Latest);
        let isolation = IsolationLevel::ReadUncommitted;
        let (starts, ends) =
            tokio::try_join!(self.list_offsets(&starts, isolation), self.list_offsets(&ends, isolation))?;
        let mut ranges = ItemResults::new();
        for ((partition, start), end) in starts.into_iter().zip(ends.into_values()) {
            let range = match (start, end) {
                (Err(error), _) | (_, Err(error)) => Err(error),
                (Ok(Some(start)), Ok(Some(end))) => Ok(start.offset.min(end.offset)..end.offset),
                _ => continue,
            };
            ranges.insert(partition, range);
        }
        Ok(ranges)
    }

    /// Deletes all records before these offsets (-1: up to the high watermark). Returns the new log start offsets.
    #[boxed]
    pub async fn delete_records(
        &self,
        before: &BTreeMap<TopicPartition, i64>,
    ) -> Result<ItemResults<TopicPartition, i64>, ClientError> {
        let topics: BTreeSet<Arc<str>> =
            before.keys().map(|partition| Arc::clone(&partition.topic)).collect();
        let mut outcomes = ItemResults::new();
        for (partition, offset) in before {
            let operation = || format!("deleting records of {partition}");
            let attempt = || async {
                let image = self.client.metadata();
                let image = match image.leader(&partition.topic, partition.partition) {
                    Some(_) => image,
                    None => self.client.fetch_metadata(Scope::Topics(topics.clone()), self.limit()).await?,
                };
                if let Some(Err(error)) = image.topics.get(&partition.topic) {
                    return Err(error.clone());
                }
                let leader = image.leader(&partition.topic, partition.partition).ok_or_else(|| {
                    ClientError::rejected(ErrorCode::UnknownTopicOrPartition, partition.to_string())
                })?;
                let outcome = self.delete_records_at(leader, partition, *offset).await;
                if outcome.as_ref().is_err_and(ClientError::retriable) {
                    // The leader may have moved.
                    self.client.fetch_metadata(Scope::Topics(topics.clone()), self.limit()).await?;
                }
                outcome
            };
            let outcome = self.client.retrying(self.limit(), &operation, attempt).await;
            outcomes.insert(partition.clone(), outcome);
        }
        Ok(outcomes)
    }

    async fn delete_records_at(
        &self,
        leader: i32,
        partition: &TopicPartition,
        offset: i64,
    ) -> Result<i64, ClientError> {
        let entry = DeleteRecordsPartition { partition_index: partition.partition, offset };
        let topic = DeleteRecordsTopic { name: Str::from(&*partition.topic), partitions: vec![entry] };
        let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: self.request_timeout_ms() };
        let answer = self.client.send(&Destination::Node(leader), request).await?;
        let result = answer.topics.first().and_then(|topic| topic.partitions.first()).ok_or_else(|| {
            ClientError::Malformed {
                node: format!("broker {leader}"),
                api: "DeleteRecords",
                reason: format!("no result for {partition}"),
            }
        })?;
        let message = (result.error_code == ErrorCode::PolicyViolation.code()).then_some(ONLY_COMPACTED);
        ClientError::check_with(result.error_code, message, || partition.to_string())?;
        Ok(result.low_watermark)
    }
}
