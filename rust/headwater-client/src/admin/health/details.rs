//! Reads partitions, moves and the quorum of Apache Kafka from the node with the best knowledge of the cluster.

use std::collections::BTreeMap;

use headwater_protocol::messages::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use headwater_protocol::messages::describe_quorum::ReplicaState;
use headwater_protocol::messages::list_partition_reassignments::ListPartitionReassignmentsRequest;
use headwater_protocol::messages::metadata::MetadataResponseTopic;
use headwater_protocol::{ErrorCode, Str};
use tokio::time::Instant;

use super::Move;
use super::survey::{Answer, Survey};
use crate::admin::quorum;
use crate::client::Client;
use crate::error::ClientError;
use crate::metadata::Scope;

const TOPIC_RESOURCE: i8 = 2;
const MIN_ISR: &str = "min.insync.replicas";
/// A voter of Apache Kafka that has not fetched for this long has failed. A working one fetches twice per second.
const VOTER_SILENCE_MS_MAX: i64 = 5_000;

/// What the verdict needs beyond the answers of the nodes.
#[derive(Default)]
pub(super) struct Details {
    /// `None` if the cluster does not describe it: it uses ZooKeeper, or the client may not ask.
    pub(super) quorum: Option<Quorum>,
    pub(super) topics: Vec<MetadataResponseTopic>,
    /// `min.insync.replicas` by topic.
    pub(super) min_isr: BTreeMap<String, usize>,
    pub(super) moves: Vec<Move>,
    /// Why the partitions are unknown.
    pub(super) failure: Option<ClientError>,
    /// A permission that the client lacks, so that it may miss a problem.
    pub(super) denied: Option<&'static str>,
}

/// The metadata quorum.
#[derive(Default)]
pub(super) struct Quorum {
    pub(super) leader: Option<i32>,
    pub(super) voters: Vec<i32>,
    /// The voters that have failed.
    pub(super) silent: Vec<i32>,
}

/// Reads as much as possible until `deadline`.
pub(super) async fn read(client: &Client, survey: &Survey<'_>, deadline: Instant) -> Details {
    let mut details = Details::default();
    let Some(source) = survey.source() else { return details };
    let reader = Reader { client, source, deadline };
    // Requests that any broker answers come first: Apache Kafka forwards the others to a controller that may be gone.
    match source.call(client, deadline, |version| Scope::All.request(version, false)).await {
        Ok(metadata) => details.topics = metadata.topics,
        Err(error) => details.failure = Some(error),
    }
    let min_isr = reader.min_isr(&details.topics).await;
    details.quorum = match source.status {
        Some(_) => Some(Quorum {
            leader: survey.leader(),
            voters: survey.voters().to_vec(),
            silent: survey.silent_voters(),
        }),
        None if details.failure.is_some() => None,
        None => match reader.quorum().await {
            Ok(quorum) => Some(quorum),
            Err(error) => error.retriable().then(Quorum::default),
        },
    };
    let moves = reader.moves().await;
    details.denied = match (&moves, &min_isr) {
        (Err(error), _) if error.is_authorization() => Some("describe cluster"),
        (_, Ok((_, true))) => Some("describe-configs topic '*'"),
        _ => None,
    };
    details.min_isr = min_isr.unwrap_or_default().0;
    details.moves = moves.unwrap_or_default();
    details
}

struct Reader<'a> {
    client: &'a Client,
    source: &'a Answer,
    deadline: Instant,
}

impl Reader<'_> {
    /// Returns `min.insync.replicas` by topic, and whether the client lacks the permission to read it for some topic.
    async fn min_isr(
        &self,
        topics: &[MetadataResponseTopic],
    ) -> Result<(BTreeMap<String, usize>, bool), ClientError> {
        let resource = |name: &Str| DescribeConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: name.clone(),
            configuration_keys: Some(vec![Str::from_static(MIN_ISR)]),
        };
        let resources = topics.iter().flat_map(|topic| &topic.name).map(resource).collect();
        let request = DescribeConfigsRequest { resources, ..DescribeConfigsRequest::default() };
        let response = self.source.call(self.client, self.deadline, |_| request).await?;
        let values = response.results.iter().filter_map(|result| {
            let value = result.configs.iter().find(|config| *config.name == *MIN_ISR)?.value.as_deref()?;
            Some((result.resource_name.to_string(), value.parse().ok()?))
        });
        let denial = ErrorCode::TopicAuthorizationFailed.code();
        Ok((values.collect(), response.results.iter().any(|result| result.error_code == denial)))
    }

    async fn quorum(&self) -> Result<Quorum, ClientError> {
        let response = self.source.call(self.client, self.deadline, |_| quorum::request()).await?;
        let subject = || "the metadata quorum".to_owned();
        ClientError::check(response.error_code, subject)?;
        let Some(log) = response.topics.iter().flat_map(|topic| &topic.partitions).next() else {
            return Ok(Quorum::default());
        };
        ClientError::check(log.error_code, subject)?;
        let newest_ms = log.current_voters.iter().map(|voter| voter.last_fetch_timestamp).max().unwrap_or(-1);
        let is_silent = |voter: &&ReplicaState| {
            newest_ms.saturating_sub(voter.last_fetch_timestamp) > VOTER_SILENCE_MS_MAX
        };
        let mut voters: Vec<i32> = log.current_voters.iter().map(|voter| voter.replica_id).collect();
        voters.sort_unstable();
        Ok(Quorum {
            leader: Some(log.leader_id).filter(|id| *id >= 0),
            voters,
            silent: log.current_voters.iter().filter(is_silent).map(|voter| voter.replica_id).collect(),
        })
    }

    async fn moves(&self) -> Result<Vec<Move>, ClientError> {
        let request = ListPartitionReassignmentsRequest { topics: None, ..Default::default() };
        let response = self.source.call(self.client, self.deadline, |_| request).await?;
        ClientError::check(response.error_code, || "the reassignments".to_owned())?;
        let moves = response.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| Move {
                topic: topic.name.to_string(),
                partition: partition.partition_index,
                adding: partition.adding_replicas.clone(),
                removing: partition.removing_replicas.clone(),
            })
        });
        Ok(moves.collect())
    }
}
