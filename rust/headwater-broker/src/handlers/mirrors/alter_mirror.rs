//! AlterMirror: creates, changes or promotes a mirror, or makes a topic read-only. The controller decides.

use std::collections::BTreeSet;

use headwater_controller::{AlterMirror, Controller, MetadataImage};
use headwater_env::Env;
use headwater_mirror::{Change, Mirror, MirrorPartition, PartitionChange, RecoveryPoint};
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::alter_mirror::{AlterMirrorRequest, AlterMirrorResponse};
use headwater_record::Uuid;
use headwater_security::{AUDIT, Actor};

use super::{Rejection, authorize_copier};
use crate::budgets::TopicLedger;
use crate::config::BrokerConfig;
use crate::handlers::{HandlerResult, is_internal};
use crate::partition::LocalPartitions;
use crate::request::authorize::{Operation, Resource, authorize, authorize_creation};
use crate::request::call::Call;
use crate::request::context::RequestContext;
use crate::server::quotas::QuotaUsage;

/// The maximum size of an encoded change. Decoded, it can be about 30 times as large.
const CHANGE_BYTES_MAX: usize = 1 << 20;

/// The parts of the broker that AlterMirror uses.
pub(crate) struct Parts<'a> {
    pub(crate) env: &'a Env,
    pub(crate) config: &'a BrokerConfig,
    pub(crate) controller: &'a Controller,
    pub(crate) partitions: &'a LocalPartitions,
    pub(crate) quotas: &'a QuotaUsage,
    pub(crate) topic_ledger: &'a TopicLedger,
}

/// Handles an AlterMirror request.
pub(crate) async fn handle(mut call: Call, request: AlterMirrorRequest, parts: &Parts<'_>) -> HandlerResult {
    let mut response = AlterMirrorResponse::default();
    match alter(&mut call, &request, parts).await {
        Ok(mirror) => response.mirror = mirror.into(),
        Err((code, message)) => {
            response.error_code = code.code();
            response.error_message = Some(message.into());
        }
    }
    call.reply(&AlterMirrorResponse { throttle_time_ms: call.throttle_ms(), ..response })
}

/// Returns the encoded state after the change.
async fn alter(
    call: &mut Call,
    request: &AlterMirrorRequest,
    parts: &Parts<'_>,
) -> Result<Vec<u8>, Rejection> {
    let name = &*request.topic;
    let image = parts.controller.image();
    authorize_copier(&call.context, name)?;
    let change = Some(&request.change[..])
        .filter(|bytes| bytes.len() <= CHANGE_BYTES_MAX)
        .and_then(headwater_mirror::decode::<Change>);
    let mut change =
        change.ok_or_else(|| (ErrorCode::InvalidRequest, "the change is invalid or too large".to_owned()))?;
    let existing = image.topics.by_name(name);
    let mut names = BTreeSet::from([name]);
    for id in change.topic_ids() {
        let topic = image.topics.by_id(id).ok_or_else(|| super::rejection(ErrorCode::UnknownTopicId))?;
        authorize_copier(&call.context, &topic.name)?;
        names.insert(&topic.name);
    }
    for name in &names {
        check(&call.context, &image, name, &change)?;
    }
    if let Change::Start { replication_factor: factor @ -1, .. } = &mut change {
        *factor = i16::try_from(parts.config.int("default.replication.factor")).unwrap_or(i16::MAX);
    }
    let count = existing.map_or(0, |topic| topic.partitions.len());
    let (added, bytes) = match change {
        Change::Start { partitions: wanted, .. } | Change::Grow { count: wanted } => {
            let added = usize::try_from(wanted).unwrap_or(0).saturating_sub(count);
            (added, TopicLedger::partitions_bytes(added) + request.change.len())
        }
        Change::Partitions(_) | Change::Notes(_) | Change::Origins(_) => (0, request.change.len()),
        Change::RecoveryPoint(ref parts) => (0, growth(&image, parts)),
        Change::MakeReadOnly => (0, count * size_of::<MirrorPartition>()),
        // A full budget must not keep a topic read-only.
        Change::Promote { .. } | Change::MakeWritable => (0, 0),
    };
    if bytes > 0 {
        let paid = parts.topic_ledger.pay(call.user(), name, bytes);
        paid.map_err(|error| (ErrorCode::PolicyViolation, error.to_string()))?;
    }
    // Name an existing topic by its id. Otherwise, if it is deleted meanwhile, the command would create it again,
    // although the permission to create it was not checked.
    let topic_id = match existing {
        Some(topic) if request.topic_id == Uuid::ZERO => topic.id,
        _ => request.topic_id,
    };
    let generation = request.generation;
    let now_ms = parts.env.wall_ms();
    let command =
        AlterMirror { topic: name.to_owned(), topic_id, generation, change: change.clone(), now_ms };
    let altered = parts.controller.alter_mirror(command).await;
    altered.map_err(|error| (ErrorCode::from_wire(error.kafka_code()), error.to_string()))?;
    for name in &names {
        audit(&call.context, name, &change);
    }
    if added > 0 {
        let mut mutations = parts.quotas.mutations(&call.context, false);
        mutations.admit(added);
        let pause = mutations.finish();
        call.throttle(pause);
        parts.partitions.caught_up().await;
    }
    let image = parts.controller.image();
    let topic =
        image.topics.by_name(name).ok_or_else(|| super::rejection(ErrorCode::UnknownTopicOrPartition))?;
    let Some(mirror) = image.mirrors.get(topic.id) else { return Ok(Vec::new()) };
    check_still_copier(mirror, &change, generation).map_err(|reason| (ErrorCode::ProducerFenced, reason))?;
    // A copier compares the notes with its own, but does not need the groups.
    Ok(super::encode_visible(mirror, &|resource| matches!(resource, Resource::Topic(_))))
}

/// Returns how much more memory the parts of a recovery point need than those that they replace.
fn growth(image: &MetadataImage, parts: &[(Uuid, i32, RecoveryPoint)]) -> usize {
    let stored = |id| Some(image.mirrors.get(id)?.recovery_point.as_ref()?.bytes_in_memory());
    parts.iter().map(|(id, _, point)| point.bytes_in_memory().saturating_sub(stored(*id).unwrap_or(0))).sum()
}

fn check(
    context: &RequestContext,
    image: &MetadataImage,
    name: &str,
    change: &Change,
) -> Result<(), Rejection> {
    let denied = |operation| {
        Err((ErrorCode::TopicAuthorizationFailed, format!("this needs {operation} on the topic")))
    };
    let existing = image.topics.by_name(name);
    if matches!(change, Change::Start { .. }) && existing.is_none() && !authorize_creation(context, name) {
        return denied("Create");
    }
    let can_delete_records = match change {
        // The copier of a reversed topic can move the log start past records that others have written.
        Change::Start { start, .. } => {
            start.reverses && existing.is_some_and(|topic| !image.mirrors.is_copy(topic.id))
        }
        Change::Partitions(changes) => changes.iter().any(|(_, change)| *change == PartitionChange::Clear),
        Change::Promote { discards, .. } => *discards,
        _ => false,
    };
    if can_delete_records && !authorize(context, Operation::Delete, Resource::Topic(name)) {
        return denied("Delete");
    }
    if is_internal(name) || name == headwater_registry::TOPIC {
        return Err((
            ErrorCode::InvalidTopicException,
            format!("`{name}` is internal, and cannot be a mirror or read-only"),
        ));
    }
    Ok(())
}

/// Fails if another copier has started since the change. The answer would otherwise give both the same generation.
fn check_still_copier(mirror: &Mirror, change: &Change, generation: i32) -> Result<(), String> {
    match change {
        Change::Start { copier, .. } if *copier == mirror.copier => Ok(()),
        Change::Start { .. } => mirror.check_copier(mirror.generation.wrapping_sub(1)).map_err(String::from),
        Change::Partitions(_)
        | Change::Grow { .. }
        | Change::Notes(_)
        | Change::Origins(_)
        | Change::RecoveryPoint(_) => mirror.check_copier(generation).map_err(String::from),
        Change::Promote { .. } | Change::MakeReadOnly | Change::MakeWritable => Ok(()),
    }
}

/// Logs who has decided that a topic gets other writers, or loses records.
fn audit(context: &RequestContext, topic: &str, change: &Change) {
    let loss = |(_, change): &(i32, PartitionChange)| match change {
        PartitionChange::AcceptGap(_) => Some("accept a gap"),
        PartitionChange::Clear => Some("copy again"),
        _ => None,
    };
    let action = match change {
        Change::Start { .. } => Some("start"),
        Change::Promote { discards: true, .. } => Some("promote and discard"),
        Change::Promote { .. } => Some("promote"),
        Change::MakeReadOnly => Some("make read-only"),
        Change::MakeWritable => Some("make writable"),
        Change::Partitions(changes) => changes.iter().find_map(loss),
        Change::Grow { .. } | Change::Notes(_) | Change::Origins(_) | Change::RecoveryPoint(_) => None,
    };
    let principal = context.connection.principal();
    let peer = context.connection.peer;
    if let Some(action) = action
        && context.connection.audit.admits(Actor::Principal(principal), (topic, action))
    {
        tracing::info!(target: AUDIT, principal, %peer, topic, action, "mirror changed");
    }
}
