//! Queries of a consumer that read no records: committed offsets, offsets by timestamp, first and last offsets,
//! partitions.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use headwater_macros::boxed;
use headwater_protocol::ErrorCode;
use headwater_record::TopicPartition;

use super::Consumer;
use crate::IsolationLevel;
use crate::error::ClientError;
use crate::metadata::PartitionMetadata;
use crate::offsets::{self, OffsetAndMetadata, OffsetAndTimestamp};

impl Consumer {
    /// Returns the committed offsets of the group; `None` for partitions without one.
    #[boxed]
    pub async fn committed(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Option<OffsetAndMetadata>>, ClientError> {
        self.open()?;
        let shared = self.shared();
        let requested: BTreeSet<TopicPartition> = partitions.iter().cloned().collect();
        let mut found = offsets::committed(
            &shared.client,
            shared.group()?,
            Some(&requested),
            offsets::Pending::Await,
            self.limit(),
        )
        .await?;
        Ok(requested.into_iter().map(|name| (name.clone(), found.remove(&name))).collect())
    }

    /// Returns the first record of each partition whose timestamp is at least the given one (ms); `None` if there is
    /// none.
    #[boxed]
    pub async fn offsets_for_times(
        &self,
        times: &HashMap<TopicPartition, i64>,
    ) -> Result<BTreeMap<TopicPartition, Option<OffsetAndTimestamp>>, ClientError> {
        if let Some((partition, time)) = times.iter().find(|(_, time)| **time < 0) {
            return Err(ClientError::Misuse(
                format!("{partition}: a timestamp cannot be negative, got {time}").into(),
            ));
        }
        let specs = times.iter().map(|(partition, time)| (partition.clone(), *time)).collect();
        self.list(specs, self.config().isolation_level).await
    }

    /// Returns the first retained offset of each partition.
    #[boxed]
    pub async fn beginning_offsets(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
        self.ends(partitions, offsets::EARLIEST, self.config().isolation_level).await
    }

    /// Returns the offset after the last visible record of each partition (with `read_committed`: the last stable
    /// offset).
    #[boxed]
    pub async fn end_offsets(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
        self.ends(partitions, offsets::LATEST, self.config().isolation_level).await
    }

    /// Returns the offset after the last record of each partition, including records of open transactions.
    #[boxed]
    pub async fn high_watermarks(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
        self.ends(partitions, offsets::LATEST, IsolationLevel::ReadUncommitted).await
    }

    /// Returns a warning if an open transaction hides records of these partitions from this consumer.
    #[boxed]
    pub async fn held_back(&self, partitions: &[TopicPartition]) -> Result<Option<String>, ClientError> {
        self.open()?;
        offsets::held_back(self.client(), partitions, self.config().isolation_level, self.limit()).await
    }

    async fn ends(
        &self,
        partitions: &[TopicPartition],
        spec: i64,
        isolation: IsolationLevel,
    ) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
        let specs = partitions.iter().map(|partition| (partition.clone(), spec)).collect();
        let found = self.list(specs, isolation).await?;
        Ok(found
            .into_iter()
            .map(|(partition, found)| (partition, found.map_or(0, |found| found.offset)))
            .collect())
    }

    async fn list(
        &self,
        specs: BTreeMap<TopicPartition, i64>,
        isolation: IsolationLevel,
    ) -> Result<BTreeMap<TopicPartition, Option<OffsetAndTimestamp>>, ClientError> {
        self.open()?;
        let shared = self.shared();
        let outcomes = offsets::list(&shared.client, &specs, isolation, self.limit()).await?;
        outcomes.into_iter().map(|(partition, outcome)| Ok((partition, outcome?))).collect()
    }

    /// Returns the partitions of a topic; `None` if it does not exist.
    #[boxed]
    pub async fn partitions_for(&self, topic: &str) -> Result<Option<Vec<PartitionMetadata>>, ClientError> {
        self.open()?;
        let shared = self.shared();
        let image = shared.client.refresh_metadata(&[topic], self.limit()).await?;
        match image.topics.get(topic) {
            Some(Ok(topic)) => Ok(Some(topic.partitions.clone())),
            Some(Err(error)) if !error.is(ErrorCode::UnknownTopicOrPartition) => Err(error.clone()),
            _ => Ok(None),
        }
    }
}
