//! DeleteTopics, by name or by id: responds once this broker no longer serves the partitions.

use headwater_controller::{Controller, MetadataImage, TopicError, TopicRef};
use headwater_env::Env;
use headwater_protocol::messages::delete_topics::{
    DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use headwater_protocol::{ErrorCode, Str};
use headwater_record::Uuid;

use super::HandlerResult;
use super::duplicates::{Occurrence, Occurrences};
use crate::config::BrokerConfig;
use crate::partition::LocalPartitions;
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;

/// From this version on topics can be given by id.
const TOPIC_IDS_SINCE: i16 = 6;

/// Handles a DeleteTopics request.
pub(crate) async fn handle<E: Env>(
    call: Call,
    request: DeleteTopicsRequest,
    config: &BrokerConfig,
    controller: &Controller<E>,
    partitions: &LocalPartitions<E>,
) -> HandlerResult<E> {
    let requested: Vec<DeleteTopicState> = if call.version() < TOPIC_IDS_SINCE {
        let state = |name: Str| DeleteTopicState { name: Some(name), ..DeleteTopicState::default() };
        request.topic_names.into_iter().map(state).collect()
    } else {
        request.topics
    };
    let image = controller.image();
    let mut responses: Vec<DeletableTopicResult> = Vec::with_capacity(requested.len());
    let mut accepted = Vec::new();
    for topic in requested {
        match reference(&call, config, controller, &topic) {
            Ok(reference) => accepted.push((identity(&image, &topic), topic, reference)),
            Err((code, message)) => responses.push(result(topic, code, Some(message.to_owned()))),
        }
    }
    let mut occurrences = Occurrences::of(accepted.iter().map(|(identity, ..)| identity.clone()));
    accepted.retain(|(identity, topic, _)| {
        let occurrence = occurrences.next(identity);
        if occurrence == Occurrence::First {
            let message = "duplicate topic in the request".to_owned();
            responses.push(result(topic.clone(), ErrorCode::InvalidRequest, Some(message)));
        }
        occurrence == Occurrence::Only
    });
    let references = accepted.iter().map(|(_, _, reference)| reference.clone()).collect();
    let deleted = controller.delete_topics(references).await;
    partitions.caught_up().await;
    for ((_, requested, _), outcome) in accepted.into_iter().zip(deleted) {
        responses.push(match outcome {
            Ok(topic) => {
                let named = DeleteTopicState { name: Some(Str::from(&*topic.name)), topic_id: topic.id };
                result(named, ErrorCode::None, None)
            }
            Err(error) => failed(requested, &error),
        });
    }
    call.reply(&DeleteTopicsResponse { throttle_time_ms: call.throttle_ms(), responses })
}

fn reference<E: Env>(
    call: &Call,
    config: &BrokerConfig,
    controller: &Controller<E>,
    topic: &DeleteTopicState,
) -> Result<TopicRef, (ErrorCode, &'static str)> {
    if !config.flag("delete.topic.enable") {
        return Err((ErrorCode::TopicDeletionDisabled, "`delete.topic.enable` is false"));
    }
    let image = controller.image();
    let (reference, name) = match &topic.name {
        Some(_) if topic.topic_id != Uuid::ZERO => {
            return Err((ErrorCode::InvalidRequest, "a topic must be given by name or by id, not both"));
        }
        Some(name) => (TopicRef::Name(name.to_string()), Some(name.to_string())),
        None if topic.topic_id == Uuid::ZERO => {
            return Err((ErrorCode::InvalidRequest, "a topic must be given by name or by id"));
        }
        None => {
            let known = image.topics.by_id(topic.topic_id).map(|topic| topic.name.to_string());
            (TopicRef::Id(topic.topic_id), known)
        }
    };
    let allowed = |name: &String| authorize(&call.context, Operation::Delete, Resource::Topic(name));
    match name {
        Some(name) if !allowed(&name) => Err((ErrorCode::TopicAuthorizationFailed, "not authorized")),
        _ => Ok(reference),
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
