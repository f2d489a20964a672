//! The APIs of share groups (KIP-932). ShareFetch, ShareAcknowledge and RedriveShareGroup go to the leaders of
//! partitions, and all others to the coordinator of the group.

pub(super) mod alter_share_group_offsets;
pub(super) mod delete_share_group_offsets;
pub(super) mod describe_share_group_offsets;
mod exchange;
pub(super) mod redrive_share_group;
pub(super) mod share_acknowledge;
pub(super) mod share_fetch;
pub(super) mod share_group_describe;
pub(super) mod share_group_heartbeat;

use std::sync::Arc;

use headwater_controller::{MetadataImage, TopicImage};
use headwater_coordinator::groups::{GroupReply, GroupRequest, ShareReply, ShareRequest};
use headwater_protocol::{ErrorCode, Str};

use super::groups::{explain, failure};
use crate::coordinator::GroupCoordinator;
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;
use crate::request::reply::Failure;

/// For a reply of the coordinator that does not match the request.
const UNEXPECTED: Failure = (ErrorCode::UnknownServerError, None);

/// Checks that the client may perform an operation on a group.
fn admit(call: &Call, operation: Operation, group_id: &str) -> Result<(), Failure> {
    if !authorize(&call.context, operation, Resource::Group(group_id)) {
        return Err((ErrorCode::GroupAuthorizationFailed, None));
    }
    Ok(())
}

/// Returns a topic on which the client may perform an operation.
fn topic<'a>(
    call: &Call,
    image: &'a MetadataImage,
    operation: Operation,
    name: &str,
) -> Result<&'a Arc<TopicImage>, ErrorCode> {
    if !authorize(&call.context, operation, Resource::Topic(name)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    image.topics.by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)
}

/// Sends a request to the coordinator of a group.
async fn ask(
    call: &Call,
    groups: &GroupCoordinator,
    group_id: &str,
    request: ShareRequest,
) -> Result<ShareReply, Failure> {
    let request = GroupRequest::Share(group_id.into(), request);
    match groups.request_for(Some(call.user()), group_id, request, &call.order).await {
        Ok(GroupReply::Share(reply)) => Ok(reply),
        other => Err(explain(group_id, failure(other))),
    }
}

/// Returns the error code and the message for a response.
fn to_wire(error: Option<Failure>) -> (i16, Option<Str>) {
    error.map_or((0, None), |(code, message)| (code.code(), message.map(Str::from)))
}
