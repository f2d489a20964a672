//! ShareAcknowledge: accepts, releases or rejects records, renews their locks, or closes a share session.

use std::collections::BTreeMap;

use headwater_protocol::ErrorCode;
use headwater_protocol::messages::share_acknowledge::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
    ShareAcknowledgeTopicResponse,
};

pub(crate) use super::exchange::Parts;
use super::exchange::{Exchange, Received, STORE_WAIT_MAX, admit, find};
use super::to_wire;
use crate::handlers::HandlerResult;
use crate::handlers::leader_hints::{Leader, LeaderEndpoint, LeaderHints};
use crate::request::call::Call;

/// From this version on locks can be renewed, and the response has their duration.
const RENEWAL_SINCE: i16 = 2;

/// Handles a ShareAcknowledge request.
pub(crate) async fn handle(call: Call, request: ShareAcknowledgeRequest, parts: &Parts<'_>) -> HandlerResult {
    let mut response =
        ShareAcknowledgeResponse { throttle_time_ms: call.throttle_ms(), ..Default::default() };
    let mut received = Received::default();
    let mut errors = BTreeMap::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let id = (topic.topic_id, partition.partition_index);
            errors.insert(id, None);
            for batch in &partition.acknowledgement_batches {
                received.push(id, batch.first_offset, batch.last_offset, &batch.acknowledge_types);
            }
        }
    }
    let member = admit(&call, request.group_id.as_deref(), request.member_id.as_deref());
    let begun = member.and_then(|member| match request.share_session_epoch {
        0 => Err((ErrorCode::InvalidShareSessionEpoch, Some("only ShareFetch opens a session".to_owned()))),
        epoch => Exchange::begin(&call, parts, member, epoch, request.is_renew_ack, received),
    });
    let mut exchange = match begun {
        Ok(exchange) => exchange,
        Err(error) => {
            (response.error_code, response.error_message) = to_wire(Some(error));
            return call.reply(&response);
        }
    };
    for (id, error) in &mut errors {
        *error = find(&call, parts, *id).err();
    }
    for (id, error) in exchange.confirm(parts.env.now() + STORE_WAIT_MAX).await {
        errors.insert(id, Some(error));
    }
    let mut hints = LeaderHints::new(&call, parts.cluster);
    for ((topic_id, partition_index), error) in errors {
        let (error_code, error_message) = to_wire(error);
        let Leader { leader_id, leader_epoch } =
            hints.leader(("", topic_id), partition_index, error_code).unwrap_or(Leader::UNKNOWN);
        let current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
        let data = PartitionData { partition_index, error_code, error_message, current_leader };
        match response.responses.last_mut() {
            Some(last) if last.topic_id == topic_id => last.partitions.push(data),
            _ => response.responses.push(ShareAcknowledgeTopicResponse { topic_id, partitions: vec![data] }),
        }
    }
    let endpoint = |LeaderEndpoint { node_id, host, port, rack }| NodeEndpoint { node_id, host, port, rack };
    response.node_endpoints = hints.endpoints().map(endpoint).collect();
    if call.version() >= RENEWAL_SINCE {
        response.acquisition_lock_timeout_ms = exchange.settings.lock_duration_ms;
    }
    call.reply(&response)
}
