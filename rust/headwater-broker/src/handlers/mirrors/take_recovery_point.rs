//! TakeRecoveryPoint: log ends and group offsets that split no transaction.

use std::collections::BTreeSet;

use headwater_controller::Controller;
use headwater_protocol::messages::take_recovery_point::{
    TakeRecoveryPointRequest, TakeRecoveryPointResponse, TopicAtPoint,
};
use headwater_protocol::{ErrorCode, Str};

use crate::coordinator::RecoveryPoints;
use crate::handlers::HandlerResult;
use crate::request::authorize::{Operation, Resource, authorize, is_allowed};
use crate::request::call::Call;

/// Handles a TakeRecoveryPoint request.
pub(crate) async fn handle(
    call: Call,
    request: TakeRecoveryPointRequest,
    controller: &Controller,
    recovery_points: &RecoveryPoints,
) -> HandlerResult {
    let image = controller.image();
    let context = &call.context;
    let mut names = distinct(&request.topics);
    names.retain(|name| authorize(context, Operation::Describe, Resource::Topic(name)));
    let (groups, denied): (Vec<_>, Vec<_>) = (distinct(&request.groups).into_iter())
        .partition(|name| authorize(context, Operation::Describe, Resource::Group(name)));
    let mut response = TakeRecoveryPointResponse {
        throttle_time_ms: call.throttle_ms(),
        denied_groups: denied.into_iter().map(Str::from).collect(),
        ..TakeRecoveryPointResponse::default()
    };
    // A recovery point delays the commits of other users, so it is only for those who can copy something.
    if !names.iter().any(|name| is_allowed(context, Operation::Read, Resource::Topic(name))) {
        response.error_code = ErrorCode::TopicAuthorizationFailed.code();
        return call.reply(&response);
    }
    let topics = Vec::from_iter(names.iter().filter_map(|name| Some(&**image.topics.by_name(name)?)));
    match Box::pin(recovery_points.take(&image, &topics, &groups)).await {
        Ok(points) => response.topics.extend(topics.iter().map(|topic| TopicAtPoint {
            name: Str::from(&*topic.name),
            topic_id: topic.id,
            point: headwater_mirror::encode(&points[&topic.id]).into(),
        })),
        Err(reason) => {
            response.error_code = ErrorCode::OffsetNotAvailable.code();
            response.error_message = Some(reason.into());
        }
    }
    call.reply(&response)
}

fn distinct(names: &[Str]) -> BTreeSet<&str> {
    names.iter().map(|name| &**name).collect()
}
