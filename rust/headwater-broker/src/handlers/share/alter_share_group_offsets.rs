//! AlterShareGroupOffsets: sets the start offsets of an empty share group, and forgets its delivery counts there.

use std::collections::BTreeMap;

use headwater_controller::Controller;
use headwater_coordinator::groups::{ShareRequest, StartOffsets};
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
    AlterShareGroupOffsetsResponsePartition as Partition, AlterShareGroupOffsetsResponseTopic as Topic,
};
use headwater_record::Uuid;

use super::{admit, ask, to_wire, topic};
use crate::coordinator::GroupCoordinator;
use crate::handlers::HandlerResult;
use crate::request::authorize::Operation;
use crate::request::call::Call;
use crate::request::reply::Failure;

/// Handles an AlterShareGroupOffsets request.
pub(crate) async fn handle(
    call: Call,
    request: AlterShareGroupOffsetsRequest,
    controller: &Controller,
    groups: &GroupCoordinator,
) -> HandlerResult {
    let mut response =
        AlterShareGroupOffsetsResponse { throttle_time_ms: call.throttle_ms(), ..Default::default() };
    match alter(&call, request, controller, groups).await {
        Ok(topics) => response.responses = topics,
        Err(error) => (response.error_code, response.error_message) = to_wire(Some(error)),
    }
    call.reply(&response)
}

async fn alter(
    call: &Call,
    request: AlterShareGroupOffsetsRequest,
    controller: &Controller,
    groups: &GroupCoordinator,
) -> Result<Vec<Topic>, Failure> {
    let image = controller.image();
    admit(call, Operation::Read, &request.group_id)?;
    let mut answers = Vec::new();
    let mut altered = BTreeMap::new();
    for requested in request.topics {
        let found = topic(call, &image, Operation::Read, &requested.topic_name);
        let (topic_id, partition_count) =
            found.map_or((Uuid::ZERO, 0), |topic| (topic.id, topic.partitions.len() as i32));
        let mut partitions = Vec::new();
        for partition in requested.partitions {
            let partition_index = partition.partition_index;
            let mut code = ErrorCode::None;
            if (0..partition_count).contains(&partition_index) {
                let new = StartOffsets { topic_id, partition_count, offsets: BTreeMap::new() };
                altered
                    .entry(topic_id)
                    .or_insert(new)
                    .offsets
                    .insert(partition_index, partition.start_offset);
            } else {
                code = found.err().unwrap_or(ErrorCode::UnknownTopicOrPartition);
            }
            partitions.push(Partition { partition_index, error_code: code.code(), error_message: None });
        }
        answers.push(Topic { topic_name: requested.topic_name, topic_id, partitions });
    }
    ask(call, groups, &request.group_id, ShareRequest::AlterOffsets(altered.into_values().collect())).await?;
    Ok(answers)
}
