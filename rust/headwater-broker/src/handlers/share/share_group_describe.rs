//! ShareGroupDescribe: the members of share groups, and their partitions.

use std::collections::BTreeSet;

use headwater_coordinator::groups::{ShareReply, ShareRequest};
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::share_group_describe::{
    DescribedGroup, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};

use super::{UNEXPECTED, admit, ask, to_wire};
use crate::coordinator::GroupCoordinator;
use crate::handlers::HandlerResult;
use crate::request::authorize::{Operation, Resource, authorize, authorized_operations};
use crate::request::call::Call;
use crate::request::reply::Failure;

/// Handles a ShareGroupDescribe request. A group that is named twice is described once.
pub(crate) async fn handle(
    call: Call,
    request: ShareGroupDescribeRequest,
    groups: &GroupCoordinator,
) -> HandlerResult {
    let mut described = Vec::new();
    let mut seen = BTreeSet::new();
    for group_id in request.group_ids {
        if !seen.insert(group_id.clone()) {
            continue;
        }
        described.push(match describe(&call, groups, &group_id).await {
            Ok(group) if request.include_authorized_operations => DescribedGroup {
                authorized_operations: authorized_operations(&call.context, Resource::Group(&group_id)),
                ..group
            },
            Ok(group) => group,
            Err(error) => {
                let (error_code, error_message) = to_wire(Some(error));
                DescribedGroup { error_code, error_message, group_id, ..DescribedGroup::default() }
            }
        });
    }
    call.reply(&ShareGroupDescribeResponse { throttle_time_ms: call.throttle_ms(), groups: described })
}

async fn describe(call: &Call, groups: &GroupCoordinator, group_id: &str) -> Result<DescribedGroup, Failure> {
    admit(call, Operation::Describe, group_id)?;
    let ShareReply::Describe(group) = ask(call, groups, group_id, ShareRequest::Describe).await? else {
        return Err(UNEXPECTED);
    };
    for topic in group.members.iter().flat_map(|member| &member.assignment.topic_partitions) {
        if !authorize(&call.context, Operation::Describe, Resource::Topic(&topic.topic_name)) {
            let message = "the group reads topics that this user may not describe";
            return Err((ErrorCode::TopicAuthorizationFailed, Some(message.to_owned())));
        }
    }
    Ok(*group)
}
