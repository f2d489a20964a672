//! DeleteTopics, by name or by id: responds once this broker no longer serves the partitions.

use headwater_controller::{Controller, MetadataImage, TopicError, TopicRef};
use headwater_protocol::messages::delete_topics::{
    DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use headwater_protocol::{ErrorCode, Str};
use headwater_record::Uuid;

use super::HandlerResult;
use super::duplicates::{Occurrence, Occurrences};
use crate::config::BrokerConfig;
use crate::partition::LocalPartitions;
use crate::request::authorize::{Operation, Resource, authorize, is_allowed};
use crate::request::call::Call;
use crate::server::quotas::QuotaUsage;

/// From this version on a topic can be rejected because of a quota (KIP-599).
const QUOTA_ERROR_SINCE: i16 = 5;
/// From this version on topics can be given by id.
const TOPIC_IDS_SINCE: i16 = 6;

/// Handles a DeleteTopics request.
pub(crate) async fn handle(
    mut call: Call,
    request: DeleteTopicsRequest,
    config: &BrokerConfig,
    controller: &Controller,
    partitions: &LocalPartitions,
    quotas: &QuotaUsage,
) -> HandlerResult {
    let requested: Vec<DeleteTopicState> = if call.version() < TOPIC_IDS_SINCE {
        let state = |name: Str| DeleteTopicState { name: Some(name), ..DeleteTopicState::default() };
        request.topic_names.into_iter().map(state).collect()
    } else {
        request.topics
    };
    let image = controller.image();
    let mut responses: Vec<DeletableTopicResult> = Vec::with_capacity(requested.len());
    let mut valid = Vec::new();
    for mut topic in requested {
        match reference(&call, config, &image, &mut topic) {
            Ok(reference) => valid.push((identity(&image, &topic), topic, reference)),
            Err((code, message)) => responses.push(result(topic, code, Some(message.to_owned()))),
        }
    }
    let mut occurrences = Occurrences::of(valid.iter().map(|(identity, ..)| identity.clone()));
    let mut mutations = quotas.mutations(&call.context, call.version() >= QUOTA_ERROR_SINCE);
    let size = |(id, _): &Identity| image.topics.by_id(*id).map_or(0, |topic| topic.partitions.len());
    let mut accepted = Vec::with_capacity(valid.len());
    for (identity, topic, reference) in valid {
        match occurrences.next(&identity) {
            Occurrence::Only if mutations.admit(size(&identity)) => {
                accepted.push((identity, topic, reference))
            }
            Occurrence::Only => {
                let code = ErrorCode::ThrottlingQuotaExceeded;
                responses.push(result(topic, code, Some(code.message().to_owned())));
            }
            Occurrence::First => {
                let message = "duplicate topic in the request".to_owned();
                responses.push(result(topic, ErrorCode::InvalidRequest, Some(message)));
            }
            Occurrence::Repeated => {}
        }
    }
    let references = accepted.iter().map(|(_, _, reference)| reference.clone()).collect();
    let deleted = controller.delete_topics(references).await;
    partitions.caught_up_or_demoted().await;
    for ((identity, requested, _), outcome) in accepted.into_iter().zip(deleted) {
        responses.push(match outcome {
            Ok(topic) => {
                let named = DeleteTopicState { name: Some(Str::from(&*topic.name)), topic_id: topic.id };
                result(named, ErrorCode::None, None)
            }
            Err(error) => {
                mutations.refund(size(&identity));
                failed(requested, &error)
            }
        });
    }
    call.throttle(mutations.finish());
    call.reply(&DeleteTopicsResponse { throttle_time_ms: call.throttle_ms(), responses })
}

/// Checks a requested topic. If it is given by id and the client may only describe it, adds its name for the response.
fn reference(
    call: &Call,
    config: &BrokerConfig,
    image: &MetadataImage,
    topic: &mut DeleteTopicState,
) -> Result<TopicRef, (ErrorCode, &'static str)> {
    if !config.flag("delete.topic.enable") {
        return Err((ErrorCode::TopicDeletionDisabled, "`delete.topic.enable` is false"));
    }
    let (reference, known) = match &topic.name {
        Some(_) if topic.topic_id != Uuid::ZERO => {
            return Err((ErrorCode::InvalidRequest, "a topic must be given by name or by id, not both"));
        }
        Some(name) => (TopicRef::Name(name.to_string()), image.topics.by_name(name)),
        None if topic.topic_id == Uuid::ZERO => {
            return Err((ErrorCode::InvalidRequest, "a topic must be given by name or by id"));
        }
        None => (TopicRef::Id(topic.topic_id), image.topics.by_id(topic.topic_id)),
    };
    if is_allowed(&call.context, Operation::Delete, Resource::Cluster) {
        return Ok(reference);
    }
    let plain = |code: ErrorCode| (code, code.message());
    // Reject an id that this node does not know, because authorization needs the name. The controller may already know
    // the id, and would delete the topic without a permission check.
    let name = known
        .map(|known| Str::from(&*known.name))
        .or(topic.name.clone())
        .ok_or(plain(ErrorCode::UnknownTopicId))?;
    let may_describe = is_allowed(&call.context, Operation::Describe, Resource::Topic(&name));
    match authorize(&call.context, Operation::Delete, Resource::Topic(&name)) {
        true if may_describe => Ok(reference),
        false if may_describe && known.is_none() => Err(plain(ErrorCode::UnknownTopicOrPartition)),
        _ => {
            topic.name = may_describe.then_some(name).or(topic.name.take());
            Err(plain(ErrorCode::TopicAuthorizationFailed))
        }
    }
}

/// Identifies a topic, to detect duplicates: by its id, or by its name if it does not exist.
type Identity = (Uuid, Option<Str>);

fn identity(image: &MetadataImage, topic: &DeleteTopicState) -> Identity {
    match topic.name.as_deref().map(|name| image.topics.by_name(name)) {
        Some(Some(known)) => (known.id, None),
        Some(None) => (Uuid::ZERO, topic.name.clone()),
        None => (topic.topic_id, None),
    }
}

fn result(topic: DeleteTopicState, code: ErrorCode, message: Option<String>) -> DeletableTopicResult {
    DeletableTopicResult {
        name: topic.name,
        topic_id: topic.topic_id,
        error_code: code.code(),
        error_message: message.map(Str::from),
    }
}

fn failed(topic: DeleteTopicState, error: &TopicError) -> DeletableTopicResult {
    result(topic, ErrorCode::from_wire(error.kafka_code()), Some(error.to_string()))
}
