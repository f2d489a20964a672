//! Moving partitions to other brokers.

use std::collections::BTreeMap;

use headwater_macros::boxed;
use headwater_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use headwater_protocol::messages::elect_leaders::ElectLeadersRequest;
use headwater_protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, OngoingPartitionReassignment,
};
use headwater_protocol::{ErrorCode, Str};
use headwater_record::TopicPartition;

use super::repeats::Attempts;
use super::{Admin, ItemResults, fail_if_controller_moved};
use crate::client::Destination;
use crate::error::ClientError;

type Ongoing = BTreeMap<TopicPartition, OngoingPartitionReassignment>;

impl Admin {
    /// Assigns new replicas to partitions, the preferred leader first. Returns when the reassignment has started; new
    /// replicas join the ISR once they have copied the log.
    #[boxed]
    pub async fn alter_partition_reassignments(
        &self,
        targets: &BTreeMap<TopicPartition, Vec<i32>>,
    ) -> Result<ItemResults<TopicPartition, ()>, ClientError> {
        let targets = targets.iter().map(|(partition, replicas)| (partition, Some(replicas.clone())));
        let topics = by_topic(targets);
        let operation = || "reassigning partitions".to_owned();
        self.client.retrying(self.limit(), &operation, || self.reassign_once(&topics)).await
    }

    /// Cancels the reassignments of partitions, which keep their previous replicas.
    #[boxed]
    pub async fn cancel_partition_reassignments(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<ItemResults<TopicPartition, ()>, ClientError> {
        let topics = by_topic(partitions.iter().map(|partition| (partition, None)));
        let operation = || "cancelling reassignments".to_owned();
        let attempts = Attempts::new();
        let attempt = || attempts.run(self.ongoing_once(), self.reassign_once(&topics));
        let mut outcomes = self.client.retrying(self.limit(), &operation, attempt).await?;
        for (name, outcome) in &mut outcomes {
            if outcome.as_ref().is_err_and(|error| error.is(ErrorCode::NoReassignmentInProgress))
                && let Some(Some(ongoing)) = attempts.before(|before| before.get(name).cloned())
            {
                // The reassignment may also have ended by itself.
                let topic = self
                    .client
                    .retrying(self.limit(), &operation, || self.topic_at_controller(&name.topic))
                    .await?;
                let found = topic.partitions.iter().find(|one| one.partition == name.partition);
                if found.is_some_and(|found| is_undone(&ongoing, &found.replicas)) {
                    *outcome = Ok(());
                }
            }
        }
        Ok(outcomes)
    }

    async fn reassign_once(
        &self,
        topics: &[ReassignableTopic],
    ) -> Result<ItemResults<TopicPartition, ()>, ClientError> {
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: self.request_timeout_ms(),
            topics: topics.to_vec(),
            ..Default::default()
        };
        let answer = self.client.send(&Destination::Controller, request).await?;
        let message = answer.error_message.as_deref();
        ClientError::check_with(answer.error_code, message, || "the reassignment".to_owned())?;
        let mut outcomes = ItemResults::new();
        for topic in &answer.responses {
            for partition in &topic.partitions {
                let name = TopicPartition::new(&*topic.name, partition.partition_index);
                let message = partition.error_message.as_deref();
                let outcome =
                    ClientError::check_with(partition.error_code, message, || format!("partition {name}"));
                outcomes.insert(name, outcome);
            }
        }
        fail_if_controller_moved(outcomes.values())?;
        Ok(outcomes)
    }

    /// Makes the first replica of each partition its leader, if it is in sync (KIP-183). Returns how many leaders have
    /// changed.
    #[boxed]
    pub async fn elect_preferred_leaders(&self) -> Result<usize, ClientError> {
        let operation = || "electing preferred leaders".to_owned();
        let attempt = || async {
            let timeout_ms = self.request_timeout_ms();
            let request = ElectLeadersRequest { election_type: 0, topic_partitions: None, timeout_ms };
            let answer = self.client.send(&Destination::Controller, request).await?;
            ClientError::check(answer.error_code, || "the election".to_owned())?;
            let results = answer.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
            Ok(results.filter(|result| result.error_code == ErrorCode::None.code()).count())
        };
        self.client.retrying(self.limit(), &operation, attempt).await
    }

    /// Returns the partitions whose replicas are being changed, with those that will be removed.
    #[boxed]
    pub async fn list_partition_reassignments(
        &self,
    ) -> Result<BTreeMap<TopicPartition, Vec<i32>>, ClientError> {
        let operation = || "listing reassignments".to_owned();
        let ongoing = self.client.retrying(self.limit(), &operation, || self.ongoing_once()).await?;
        Ok(ongoing.into_iter().map(|(name, one)| (name, one.removing_replicas)).collect())
    }

    async fn ongoing_once(&self) -> Result<Ongoing, ClientError> {
        let request =
            ListPartitionReassignmentsRequest { timeout_ms: self.request_timeout_ms(), topics: None };
        let answer = self.client.send(&Destination::Controller, request).await?;
        let message = answer.error_message.as_deref();
        ClientError::check_with(answer.error_code, message, || "the reassignments".to_owned())?;
        let mut ongoing = Ongoing::new();
        for topic in answer.topics {
            for partition in topic.partitions {
                ongoing.insert(TopicPartition::new(&*topic.name, partition.partition_index), partition);
            }
        }
        Ok(ongoing)
    }
}

/// Returns whether a partition has the `replicas` that it had before a reassignment.
fn is_undone(reassignment: &OngoingPartitionReassignment, replicas: &[i32]) -> bool {
    reassignment.removing_replicas.iter().all(|node| replicas.contains(node))
        && !reassignment.adding_replicas.iter().any(|node| replicas.contains(node))
}

fn by_topic<'a>(
    targets: impl Iterator<Item = (&'a TopicPartition, Option<Vec<i32>>)>,
) -> Vec<ReassignableTopic> {
    let mut topics: Vec<ReassignableTopic> = Vec::new();
    for (partition, replicas) in targets {
        let reassigned = ReassignablePartition { partition_index: partition.partition, replicas };
        match topics.last_mut() {
            Some(topic) if *topic.name == *partition.topic => topic.partitions.push(reassigned),
            _ => topics
                .push(ReassignableTopic { name: Str::from(&*partition.topic), partitions: vec![reassigned] }),
        }
    }
    topics
}
