//! ElectLeaders: moves leadership to the preferred replicas, or elects any replica of partitions without a leader.

use std::collections::{BTreeMap, BTreeSet};

use headwater_controller::{Controller, Election, ElectionError};
use headwater_protocol::messages::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use headwater_protocol::{ErrorCode, Str};

use super::HandlerResult;
use super::duplicates::partitions_by_topic;
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;

/// The partitions of an election, by topic.
type Partitions = BTreeMap<Str, BTreeSet<i32>>;

/// Handles an ElectLeaders request.
pub(crate) async fn handle(
    call: Call,
    request: ElectLeadersRequest,
    controller: &Controller,
) -> HandlerResult {
    let named = request
        .topic_partitions
        .map(|topics| partitions_by_topic(topics.into_iter().map(|topic| (topic.topic, topic.partitions))));
    if !authorize(&call.context, Operation::Alter, Resource::Cluster) {
        return reject(&call, named, ErrorCode::ClusterAuthorizationFailed);
    }
    let election = match request.election_type {
        0 => Election::Preferred,
        1 => Election::Unclean,
        _ => return reject(&call, named, ErrorCode::InvalidRequest),
    };
    let includes_all = named.is_none();
    let partitions = named.unwrap_or_else(|| all_partitions(controller));
    let elections = partitions
        .iter()
        .flat_map(|(topic, indexes)| indexes.iter().map(move |index| (topic.to_string(), *index)));
    let mut outcomes = controller.elect_leaders(election, elections.collect()).await.into_iter();
    let result = |(index, outcome): (i32, Result<(), ElectionError>)| PartitionResult {
        partition_id: index,
        error_code: outcome.as_ref().err().map_or(ErrorCode::None.code(), ElectionError::kafka_code),
        error_message: outcome.err().map(|error| Str::from(error.to_string())),
    };
    let mut results = Vec::with_capacity(partitions.len());
    for (topic, indexes) in partitions {
        let outcomes = indexes.into_iter().zip(outcomes.by_ref());
        // A request for all partitions only returns those that needed an election.
        let relevant =
            outcomes.filter(|(_, outcome)| !includes_all || *outcome != Err(ElectionError::NotNeeded));
        results.push(ReplicaElectionResult { topic, partition_result: relevant.map(result).collect() });
    }
    call.reply(&ElectLeadersResponse {
        throttle_time_ms: call.throttle_ms(),
        error_code: ErrorCode::None.code(),
        replica_election_results: results,
    })
}

fn all_partitions(controller: &Controller) -> Partitions {
    let image = controller.image();
    let topics = image.topics.iter();
    topics.map(|topic| (Str::from(&*topic.name), (0..).take(topic.partitions.len()).collect())).collect()
}

/// Responds with the same error for the request and for each partition that it names.
fn reject(call: &Call, named: Option<Partitions>, code: ErrorCode) -> HandlerResult {
    let result = |index: i32| PartitionResult {
        partition_id: index,
        error_code: code.code(),
        error_message: Some(Str::from_static(code.message())),
    };
    let results = named.unwrap_or_default().into_iter().map(|(topic, indexes)| ReplicaElectionResult {
        topic,
        partition_result: indexes.into_iter().map(result).collect(),
    });
    call.reply(&ElectLeadersResponse {
        throttle_time_ms: call.throttle_ms(),
        // Version 0 has no error code for the request.
        error_code: if call.version() == 0 { ErrorCode::None.code() } else { code.code() },
        replica_election_results: results.collect(),
    })
}
