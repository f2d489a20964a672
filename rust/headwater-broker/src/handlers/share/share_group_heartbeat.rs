//! ShareGroupHeartbeat: joins a share group, stays in it or leaves it, and returns the partitions to fetch from.

use headwater_coordinator::groups::{ShareHeartbeat, ShareReply, ShareRequest};
use headwater_protocol::messages::share_group_heartbeat::{
    Assignment, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicPartitions,
};

use super::{UNEXPECTED, ask, to_wire};
use crate::coordinator::GroupCoordinator;
use crate::handlers::HandlerResult;
use crate::handlers::groups::{authorize_heartbeat, member_user, name};
use crate::request::call::Call;

/// Handles a ShareGroupHeartbeat request.
pub(crate) async fn handle(
    call: Call,
    request: ShareGroupHeartbeatRequest,
    groups: &GroupCoordinator,
) -> HandlerResult {
    let context = &call.context;
    let topics = request.subscribed_topic_names.as_deref();
    let reply = async {
        authorize_heartbeat(context, &request.group_id, topics)?;
        let heartbeat = ShareHeartbeat {
            member_id: name(&request.member_id),
            member_epoch: request.member_epoch,
            rack_id: request.rack_id.as_ref().map(name),
            topics: topics.map(|topics| topics.iter().map(name).collect()),
            client_id: context.client_id().into(),
            client_host: context.connection.peer.to_string().into(),
            user: member_user(context),
            catalog: groups.catalog(),
        };
        ask(&call, groups, &request.group_id, ShareRequest::Heartbeat(Box::new(heartbeat))).await
    };
    let mut response =
        ShareGroupHeartbeatResponse { throttle_time_ms: call.throttle_ms(), ..Default::default() };
    match reply.await {
        Ok(ShareReply::Heartbeat { member_epoch, interval_ms, assignment }) => {
            let topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions };
            response.assignment = assignment
                .map(|topics| Assignment { topic_partitions: topics.into_iter().map(topic).collect() });
            response.member_id = Some(request.member_id.clone());
            response.member_epoch = member_epoch;
            response.heartbeat_interval_ms = interval_ms;
        }
        other => (response.error_code, response.error_message) = to_wire(other.err().or(Some(UNEXPECTED))),
    }
    call.reply(&response)
}
