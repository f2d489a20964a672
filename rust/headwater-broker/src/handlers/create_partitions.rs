//! CreatePartitions: adds partitions to topics. Responds once this broker serves them.

use headwater_controller::{Controller, NewPartitions};
use headwater_protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic, CreatePartitionsTopicResult,
};
use headwater_protocol::{ErrorCode, Str};

use super::HandlerResult;
use super::create_topics::TakenNames;
use super::duplicates::{Occurrence, Occurrences};
use crate::budgets::TopicLedger;
use crate::partition::LocalPartitions;
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;
use crate::server::quotas::QuotaUsage;

/// From this version on a topic can be rejected because of a quota (KIP-599).
const QUOTA_ERROR_SINCE: i16 = 3;

/// Handles a CreatePartitions request.
pub(crate) async fn handle(
    mut call: Call,
    request: CreatePartitionsRequest,
    controller: &Controller,
    partitions: &LocalPartitions,
    quotas: &QuotaUsage,
    topic_ledger: &TopicLedger,
) -> HandlerResult {
    let mut occurrences = Occurrences::of(request.topics.iter().map(|topic| topic.name.clone()));
    let wanted = request.topics.iter().map(|topic| (&*topic.name, usize::try_from(topic.count).unwrap_or(0)));
    let taken = TakenNames::find(controller, partitions, wanted.collect()).await;
    let mut results: Vec<CreatePartitionsTopicResult> = Vec::new();
    let mut accepted = Vec::new();
    let image = controller.image();
    let mut mutations = quotas.mutations(&call.context, call.version() >= QUOTA_ERROR_SINCE);
    let added = |topic: &str, count: i32| {
        let existing = image.topics.by_name(topic).map_or(0, |known| known.partitions.len());
        usize::try_from(count).unwrap_or(0).saturating_sub(existing)
    };
    for topic in request.topics {
        let code = match occurrences.next(&topic.name) {
            Occurrence::Only if !authorize(&call.context, Operation::Alter, Resource::Topic(&topic.name)) => {
                ErrorCode::TopicAuthorizationFailed
            }
            Occurrence::Only if mutations.admit(added(&topic.name, topic.count)) => {
                let count = added(&topic.name, topic.count);
                if count > 0
                    && let Some(reason) = taken.conflict(&topic.name)
                {
                    mutations.refund(count);
                    results.push(result(topic.name, ErrorCode::PolicyViolation, Some(reason)));
                } else if !request.validate_only
                    && let Err(error) =
                        topic_ledger.pay(call.user(), &topic.name, TopicLedger::partitions_bytes(count))
                {
                    mutations.refund(count);
                    results.push(result(topic.name, ErrorCode::PolicyViolation, Some(error.to_string())));
                } else {
                    accepted.push(new_partitions(topic));
                }
                continue;
            }
            Occurrence::Only => ErrorCode::ThrottlingQuotaExceeded,
            Occurrence::First => ErrorCode::InvalidRequest,
            Occurrence::Repeated => continue,
        };
        results.push(result(topic.name, code, Some(code.message().to_owned())));
    }
    let requested: Vec<_> = accepted.iter().map(|topic| (topic.topic.clone(), topic.count)).collect();
    let outcomes = controller.create_partitions(accepted, request.validate_only).await;
    if !request.validate_only {
        partitions.caught_up_or_demoted().await;
    }
    for ((name, count), outcome) in requested.into_iter().zip(outcomes) {
        if outcome.is_err() || request.validate_only {
            mutations.refund(added(&name, count));
        }
        results.push(match outcome {
            Ok(_) => result(Str::from(name), ErrorCode::None, None),
            Err(error) => {
                result(Str::from(name), ErrorCode::from_wire(error.kafka_code()), Some(error.to_string()))
            }
        });
    }
    call.throttle(mutations.finish());
    call.reply(&CreatePartitionsResponse { throttle_time_ms: call.throttle_ms(), results })
}

fn new_partitions(topic: CreatePartitionsTopic) -> NewPartitions {
    let assignment = topic.assignments.map(|all| all.into_iter().map(|one| one.broker_ids).collect());
    NewPartitions { topic: topic.name.to_string(), count: topic.count, assignment }
}

fn result(name: Str, code: ErrorCode, message: Option<String>) -> CreatePartitionsTopicResult {
    CreatePartitionsTopicResult { name, error_code: code.code(), error_message: message.map(Str::from) }
}
