//! DeleteShareGroupOffsets: makes an empty share group forget topics.

use headwater_controller::Controller;
use headwater_coordinator::groups::{ShareReply, ShareRequest};
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
    DeleteShareGroupOffsetsResponseTopic as Topic,
};

use super::{UNEXPECTED, admit, ask, to_wire, topic};
use crate::coordinator::GroupCoordinator;
use crate::handlers::HandlerResult;
use crate::request::authorize::Operation;
use crate::request::call::Call;
use crate::request::reply::Failure;

/// Handles a DeleteShareGroupOffsets request.
pub(crate) async fn handle(
    call: Call,
    request: DeleteShareGroupOffsetsRequest,
    controller: &Controller,
    groups: &GroupCoordinator,
) -> HandlerResult {
    let mut response =
        DeleteShareGroupOffsetsResponse { throttle_time_ms: call.throttle_ms(), ..Default::default() };
    match delete(&call, request, controller, groups).await {
        Ok(topics) => response.responses = topics,
        Err(error) => (response.error_code, response.error_message) = to_wire(Some(error)),
    }
    call.reply(&response)
}

async fn delete(
    call: &Call,
    request: DeleteShareGroupOffsetsRequest,
    controller: &Controller,
    groups: &GroupCoordinator,
) -> Result<Vec<Topic>, Failure> {
    let image = controller.image();
    admit(call, Operation::Delete, &request.group_id)?;
    let ids: Vec<_> = (request.topics.iter())
        .map(|requested| topic(call, &image, Operation::Read, &requested.topic_name).map(|topic| topic.id))
        .collect();
    let deletion = ShareRequest::DeleteOffsets(ids.iter().flatten().copied().collect());
    let ShareReply::DeleteOffsets(deleted) = ask(call, groups, &request.group_id, deletion).await? else {
        return Err(UNEXPECTED);
    };
    let answers = request.topics.into_iter().zip(ids).map(|(requested, id)| {
        let (error_code, error_message) = to_wire(match id {
            Ok(id) if deleted.contains(&id) => None,
            Ok(_) => Some((
                ErrorCode::UnknownTopicOrPartition,
                Some("the group has no offsets of this topic".to_owned()),
            )),
            Err(code) => Some((code, None)),
        });
        Topic {
            topic_name: requested.topic_name,
            topic_id: id.unwrap_or_default(),
            error_code,
            error_message,
        }
    });
    Ok(answers.collect())
}
