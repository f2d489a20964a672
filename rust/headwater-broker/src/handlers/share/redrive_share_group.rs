//! RedriveShareGroup: makes the records of dead letters available to their group again. Nothing is appended to the
//! topic, so its other readers see no change. It needs the same permissions as a reset of the group's offsets.

use headwater_coordinator::share::{Letter, Redriven};
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::redrive_share_group::{
    RedriveShareGroupRequest, RedriveShareGroupResponse,
};

pub(crate) use super::exchange::Parts;
use super::exchange::{STORE_WAIT_MAX, find, invalid};
use super::{admit, to_wire};
use crate::handlers::HandlerResult;
use crate::request::authorize::Operation;
use crate::request::call::Call;
use crate::request::reply::Failure;

/// Bounds the time for which a request locks its queue.
const LETTERS_MAX: usize = 10_000;

/// Handles a RedriveShareGroup request.
pub(crate) async fn handle(
    call: Call,
    request: RedriveShareGroupRequest,
    parts: &Parts<'_>,
) -> HandlerResult {
    let outcome = tokio::time::timeout(STORE_WAIT_MAX, redrive(&call, &request, parts)).await;
    let outcome = outcome.unwrap_or(Err((ErrorCode::RequestTimedOut, None)));
    let Redriven { records, missing, remaining } = outcome.as_ref().copied().unwrap_or_default();
    let (error_code, error_message) = to_wire(outcome.err());
    let throttle_time_ms = call.throttle_ms();
    call.reply(&RedriveShareGroupResponse {
        throttle_time_ms,
        error_code,
        error_message,
        records,
        missing,
        remaining,
    })
}

async fn redrive(
    call: &Call,
    request: &RedriveShareGroupRequest,
    parts: &Parts<'_>,
) -> Result<Redriven, Failure> {
    admit(call, Operation::Read, &request.group_id)?;
    let partition = find(call, parts, (request.topic_id, request.partition))?;
    if request.letters.len() > LETTERS_MAX
        || !request.letters.is_sorted_by(|a, b| a.letter_offset < b.letter_offset)
    {
        return Err(invalid("a request can have at most 10,000 letters, in ascending order"));
    }
    let offsets = partition.log().log_start()..i64::MAX;
    let letters = request.letters.iter().map(|letter| Letter {
        offset: letter.letter_offset,
        record: Some(letter.record_offset).filter(|offset| offsets.contains(offset)),
    });
    let letters: Vec<_> = letters.collect();
    let user = &call.context.connection.usage().user;
    let queue = parts.shares.queue_of(request.group_id.as_str().into(), &partition, user)?;
    queue.redrive((request.letter_topic_id, request.letter_partition), &letters).await
}
