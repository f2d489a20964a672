//! The APIs of consumer groups, one file each. The handlers only convert between Kafka's messages and the requests
//! and replies of `headwater-coordinator`, which contains the group logic.

pub(super) mod consumer_group_describe;
pub(super) mod consumer_group_heartbeat;
pub(super) mod delete_groups;
pub(super) mod describe_groups;
pub(super) mod heartbeat;
pub(super) mod join_group;
pub(super) mod leave_group;
pub(super) mod list_groups;
pub(super) mod offset_commit;
pub(super) mod offset_delete;
pub(super) mod offset_fetch;
pub(super) mod sync_group;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use headwater_controller::Controller;
use headwater_coordinator::Rejection;
use headwater_coordinator::groups::{GroupError, GroupReply, GroupRequest, Name};
use headwater_protocol::{ErrorCode, Str};

use crate::coordinator::{GroupCoordinator, member_id_ending};
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;
use crate::request::context::RequestContext;
use crate::request::reply::Failure;

/// Sends one request to each coordinator of the groups, with the groups that it coordinates. Returns each reply
/// together with these groups.
async fn request_by_partition(
    call: &Call,
    controller: &Controller,
    groups: &GroupCoordinator,
    group_ids: impl Iterator<Item = Name>,
    request: impl Fn(Vec<Name>) -> GroupRequest,
) -> Vec<(Vec<Name>, Result<GroupReply, Rejection>)> {
    let image = controller.image();
    let mut by_partition: BTreeMap<Option<i32>, Vec<Name>> = BTreeMap::new();
    for group_id in group_ids {
        by_partition.entry(groups.partition_of(&image, &group_id)).or_default().push(group_id);
    }
    let replies = by_partition.into_iter().map(|(partition, group_ids)| {
        let to_coordinator = request(group_ids.clone());
        async move {
            let outcome = match partition {
                Some(partition) => groups.request_partition(partition, to_coordinator, &call.order).await,
                None => Err(Rejection::NotCoordinator),
            };
            (group_ids, outcome)
        }
    });
    // Send all requests before waiting for the first reply.
    futures_util::future::join_all(replies).await
}

/// Returns the error for a failed request or an unexpected reply.
pub(super) fn failure(outcome: Result<GroupReply, Rejection>) -> GroupError {
    match outcome {
        Err(rejection) => rejection.into(),
        Ok(GroupReply::Failed(error)) => error,
        Ok(reply) => {
            tracing::error!(?reply, "unexpected reply from group coordinator");
            GroupError::UnknownServerError
        }
    }
}

/// Returns the error of a group with a message.
pub(super) fn explain(group_id: &str, error: GroupError) -> Failure {
    (error.code(), Some(format!("group `{group_id:.300}`: {error}")))
}

/// Checks that the client may be a member of the group, and subscribe to the topics.
pub(super) fn authorize_heartbeat(
    context: &RequestContext,
    group_id: &str,
    topics: Option<&[Str]>,
) -> Result<(), Failure> {
    if !is_authorized(context, Operation::Read, group_id) {
        return Err((ErrorCode::GroupAuthorizationFailed, None));
    }
    let is_denied = |topic: &&Str| !authorize(context, Operation::Describe, Resource::Topic(topic));
    match topics.unwrap_or_default().iter().find(is_denied).map(Str::as_str) {
        Some(topic) => Err((
            ErrorCode::TopicAuthorizationFailed,
            Some(format!("the user may not describe the topic `{topic:.300}`")),
        )),
        None => Ok(()),
    }
}

/// Returns the text by which a member that chooses its own id is found when its user loses access.
pub(super) fn member_user(context: &RequestContext) -> Name {
    context.connection.named_user().map(|user| member_id_ending(user).into()).unwrap_or_default()
}

/// Returns the error code; 0 for `None`.
fn code(error: Option<GroupError>) -> i16 {
    error.map_or(ErrorCode::None, GroupError::code).code()
}

/// Whether the client is authorized for the operation.
fn is_authorized(context: &RequestContext, operation: Operation, group_id: &str) -> bool {
    authorize(context, operation, Resource::Group(group_id))
}

/// Copies text for the coordinator, which must not keep the buffer of the request alive.
pub(super) fn name(text: &Str) -> Name {
    Name::from(text.as_str())
}

/// Converts text for a response.
pub(super) fn text(name: &Name) -> Str {
    Str::from(&**name)
}
