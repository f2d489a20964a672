//! What the heartbeats of consumer groups (KIP-848) and share groups (KIP-932) have in common.

use std::time::Duration;

use headwater_protocol::ErrorCode;

use crate::error::ClientError;

pub(crate) const JOIN_EPOCH: i32 = 0;
pub(crate) const LEAVE_EPOCH: i32 = -1;
/// Keeps a faulty coordinator from causing a busy loop.
pub(crate) const INTERVAL_MIN: Duration = Duration::from_millis(10);
/// Timeout of the request that leaves a group.
pub(crate) const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the time until the next heartbeat, given that of a response.
pub(crate) fn interval(interval_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(interval_ms).unwrap_or(0)).max(INTERVAL_MIN)
}

/// Returns whether a member that has joined must join again. A group is also not found if it has changed its type after
/// the session of the member expired.
pub(crate) fn ends_membership(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId | ErrorCode::GroupIdNotFound)
    )
}
