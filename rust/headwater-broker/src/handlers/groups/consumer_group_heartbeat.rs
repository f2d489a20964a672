//! ConsumerGroupHeartbeat: joins or leaves a consumer group, and returns the member's partitions (KIP-848).
//!
//! Patterns are matched here and not in the coordinator, because that needs the user's permissions and can take long.
//! The coordinator asks for it when a pattern is new or the metadata has changed.

use std::sync::Arc;

use headwater_controller::{Controller, MetadataImage};
use headwater_coordinator::Rejection;
use headwater_coordinator::groups::{
    Catalog, ConsumerHeartbeat, ConsumerHeartbeatReply, GroupError, GroupReply, GroupRequest, Name, by_topic,
};
use headwater_env::Env;
use headwater_protocol::messages::consumer_group_heartbeat::{
    Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
};
use headwater_protocol::{ErrorCode, Str, Uuid};

use super::{Failure, authorize_heartbeat, explain, failure, member_user, name};
use crate::coordinator::GroupCoordinator;
use crate::handlers::{HandlerResult, patterns};
use crate::request::authorize::{Operation, Resource};
use crate::request::call::Call;

/// From this version on the client chooses its member id (KIP-1082).
const OWN_MEMBER_ID_FROM: i16 = 1;
/// How many topics and partitions a request may list. The records of a member have room for fewer.
const ENTRIES_MAX: usize = 200_000;

/// Handles a ConsumerGroupHeartbeat request.
pub(crate) async fn handle(
    call: Call,
    mut request: ConsumerGroupHeartbeatRequest,
    env: &Env,
    controller: &Controller,
    groups: &GroupCoordinator,
) -> HandlerResult {
    if call.version() < OWN_MEMBER_ID_FROM && request.member_epoch == 0 && request.member_id.is_empty() {
        request.member_id = Uuid::random(|bytes| env.fill_random(bytes)).to_string().into();
    }
    let outcome = heartbeat(&call, &request, env, controller.image(), groups).await;
    let empty = ConsumerGroupHeartbeatResponse { throttle_time_ms: call.throttle_ms(), ..Default::default() };
    call.reply(&match outcome {
        Ok(reply) => ConsumerGroupHeartbeatResponse {
            member_id: Some(request.member_id),
            member_epoch: reply.member_epoch,
            heartbeat_interval_ms: reply.interval_ms,
            assignment: reply.assignment.map(|assigned| {
                let topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions };
                Assignment { topic_partitions: by_topic(&assigned).into_iter().map(topic).collect() }
            }),
            ..empty
        },
        Err((code, message)) => ConsumerGroupHeartbeatResponse {
            error_code: code.code(),
            error_message: message.map(Str::from),
            ..empty
        },
    })
}

async fn heartbeat(
    call: &Call,
    request: &ConsumerGroupHeartbeatRequest,
    env: &Env,
    image: Arc<MetadataImage>,
    groups: &GroupCoordinator,
) -> Result<ConsumerHeartbeatReply, Failure> {
    let group_id = request.group_id.as_str();
    let topics = request.subscribed_topic_names.as_deref();
    if !groups.offers_consumer_protocol() {
        let message = "the broker's `group.coordinator.rebalance.protocols` lacks `consumer`; add it, or use \
                       `group.protocol=classic`";
        return Err((ErrorCode::UnsupportedVersion, Some(message.to_owned())));
    }
    authorize_heartbeat(&call.context, group_id, topics)?;
    let owned: usize = request.topic_partitions.iter().flatten().map(|topic| topic.partitions.len()).sum();
    if owned + topics.map_or(0, <[Str]>::len) > ENTRIES_MAX {
        return Err(explain(
            group_id,
            GroupError::InvalidRequest("the request lists too many topics and partitions"),
        ));
    }
    let mut matched = None;
    loop {
        let is_repeated = matched.is_some();
        let heartbeat =
            ConsumerHeartbeat { matched, ..to_heartbeat(call, request, groups.catalog_of(image.clone())) };
        let heartbeat = GroupRequest::ConsumerHeartbeat(Box::new(heartbeat));
        let pattern = match groups.request_for(Some(call.user()), group_id, heartbeat, &call.order).await {
            Ok(GroupReply::ConsumerHeartbeat(reply)) => return Ok(reply),
            // Another request of the member has changed its pattern meanwhile.
            Ok(GroupReply::MatchPattern(_)) if is_repeated => {
                return Err(explain(group_id, Rejection::Loading.into()));
            }
            Ok(GroupReply::MatchPattern(pattern)) => pattern,
            other => return Err(explain(group_id, failure(other))),
        };
        matched = Some((pattern.clone(), matching_topics(call, env, image.clone(), pattern).await?));
    }
}

/// Returns the sorted topics that match and that the user may describe.
async fn matching_topics(
    call: &Call,
    env: &Env,
    image: Arc<MetadataImage>,
    pattern: Name,
) -> Result<Vec<Name>, Failure> {
    let connection = call.context.connection.clone();
    let search = move || -> Result<Vec<Name>, Failure> {
        let compiled = patterns::compile(&pattern).map_err(|reason| {
            let message =
                format!("invalid regular expression `{pattern:.300}`: {reason}; use the syntax of RE2");
            (ErrorCode::InvalidRegularExpression, Some(message))
        })?;
        let found = image.topics.iter().filter(|topic| {
            compiled.is_match(topic.name.as_bytes())
                && connection.is_allowed(&image.access, Operation::Describe, Resource::Topic(&topic.name))
        });
        let mut names: Vec<Name> = found.map(|topic| topic.name.clone()).collect();
        names.sort();
        Ok(names)
    };
    call.user().expansions.run(env, search).await
}

fn to_heartbeat(call: &Call, request: &ConsumerGroupHeartbeatRequest, catalog: Catalog) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        group_id: name(&request.group_id),
        member_id: name(&request.member_id),
        member_epoch: request.member_epoch,
        instance_id: request.instance_id.as_ref().map(name),
        rack_id: request.rack_id.as_ref().map(name),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|timeout_ms| *timeout_ms >= 0),
        topics: request.subscribed_topic_names.as_ref().map(|topics| topics.iter().map(name).collect()),
        pattern: request.subscribed_topic_regex.as_ref().map(name),
        assignor: request.server_assignor.as_ref().map(name),
        owned: request.topic_partitions.as_ref().map(|topics| {
            topics
                .iter()
                .flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)))
                .collect()
        }),
        client_id: Name::from(call.context.client_id()),
        client_host: Name::from(call.context.connection.peer.to_string()),
        user: member_user(&call.context),
        catalog,
        matched: None,
    }
}
