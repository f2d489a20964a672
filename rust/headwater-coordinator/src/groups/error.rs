//! The errors of a group coordinator and their Kafka error codes.

use headwater_protocol::ErrorCode;
use thiserror::Error;

use super::GroupType;
use crate::shard::Rejection;

/// Why a group coordinator rejected a request. Variants have Kafka's names; their docs say what the caller should do
/// next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Error)]
pub enum GroupError {
    /// The coordinator is not available, or could not write its records.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// Join again with generation -1.
    #[error("the generation does not match the group's current one")]
    IllegalGeneration,
    /// Join with a protocol that all members of the group support.
    #[error("the member and the group have no protocol in common")]
    InconsistentGroupProtocol,
    /// Use a valid group id.
    #[error("invalid group id")]
    InvalidGroupId,
    /// Join again with an empty member id.
    #[error("unknown member id")]
    UnknownMemberId,
    /// Choose a session timeout within the broker's limits.
    #[error("the session timeout is outside the broker's limits")]
    InvalidSessionTimeout,
    /// Join again: a rebalance is in progress.
    #[error("the group is rebalancing, join again")]
    RebalanceInProgress,
    /// Commit with a shorter metadata string.
    #[error("the offset metadata is too long")]
    OffsetMetadataTooLarge,
    /// Commit the offsets in several smaller requests.
    #[error("the request commits too many offsets at once")]
    InvalidCommitOffsetSize,
    /// Stop the members first.
    #[error("the group still has members")]
    NonEmptyGroup,
    /// There is no such group.
    #[error("the group does not exist")]
    GroupIdNotFound,
    /// Join again with the member id from the same response.
    #[error("a member id is required, join again with the assigned one")]
    MemberIdRequired,
    /// Use another group or raise its limit, such as `group.max.size`.
    #[error("the group is full")]
    GroupMaxSizeReached,
    /// Stop: another process has the same `group.instance.id`.
    #[error("another member has joined with the same group instance id")]
    FencedInstanceId,
    /// Unsubscribe first.
    #[error("the group is subscribed to the topic")]
    GroupSubscribedToTopic,
    /// Retry: a transaction has uncommitted offsets for this partition.
    #[error("an open transaction has uncommitted offsets for this partition")]
    UnstableOffsetCommit,
    /// Give up all partitions and join again with epoch 0.
    #[error("the member epoch is not the current one; give up all partitions and join again")]
    FencedMemberEpoch,
    /// Retry with the epoch from the next heartbeat.
    #[error("the member epoch is out of date")]
    StaleMemberEpoch,
    /// Stop the other process, or wait until its session has expired.
    #[error(
        "another member has the same `group.instance.id`; stop it, or wait until its session has expired"
    )]
    UnreleasedInstanceId,
    /// Name another assignor.
    #[error(
        "the assignor is not in the broker's `group.consumer.assignors`; the default has `uniform` and `range`"
    )]
    UnsupportedAssignor,
    /// Use a newer version of the request.
    #[error("members of a consumer group must commit with OffsetCommit version 9 or later")]
    UnsupportedVersion,
    /// Correct the request.
    #[error("{0}")]
    InvalidRequest(&'static str),
    /// Use another group id: this one belongs to a group of the given type.
    #[error("the id belongs to a {} group", .0.name())]
    WrongType(GroupType),
    /// Stop the classic members first.
    #[error("the classic group cannot become a consumer group, because {0}; stop its members first")]
    CannotUpgrade(&'static str),
    /// Give up: the records cannot be written.
    #[error("the coordinator could not write its records")]
    UnknownServerError,
}

impl GroupError {
    /// Returns Kafka's error code.
    pub fn code(self) -> ErrorCode {
        match self {
            GroupError::Rejected(rejection) => rejection.code(),
            GroupError::IllegalGeneration => ErrorCode::IllegalGeneration,
            GroupError::InconsistentGroupProtocol => ErrorCode::InconsistentGroupProtocol,
            GroupError::InvalidGroupId => ErrorCode::InvalidGroupId,
            GroupError::UnknownMemberId => ErrorCode::UnknownMemberId,
            GroupError::InvalidSessionTimeout => ErrorCode::InvalidSessionTimeout,
            GroupError::RebalanceInProgress => ErrorCode::RebalanceInProgress,
            GroupError::OffsetMetadataTooLarge => ErrorCode::OffsetMetadataTooLarge,
            GroupError::InvalidCommitOffsetSize => ErrorCode::InvalidCommitOffsetSize,
            GroupError::NonEmptyGroup => ErrorCode::NonEmptyGroup,
            GroupError::GroupIdNotFound | GroupError::WrongType(_) | GroupError::CannotUpgrade(_) => {
                ErrorCode::GroupIdNotFound
            }
            GroupError::MemberIdRequired => ErrorCode::MemberIdRequired,
            GroupError::GroupMaxSizeReached => ErrorCode::GroupMaxSizeReached,
            GroupError::FencedInstanceId => ErrorCode::FencedInstanceId,
            GroupError::GroupSubscribedToTopic => ErrorCode::GroupSubscribedToTopic,
            GroupError::UnstableOffsetCommit => ErrorCode::UnstableOffsetCommit,
            GroupError::FencedMemberEpoch => ErrorCode::FencedMemberEpoch,
            GroupError::StaleMemberEpoch => ErrorCode::StaleMemberEpoch,
            GroupError::UnreleasedInstanceId => ErrorCode::UnreleasedInstanceId,
            GroupError::UnsupportedAssignor => ErrorCode::UnsupportedAssignor,
            GroupError::UnsupportedVersion => ErrorCode::UnsupportedVersion,
            GroupError::InvalidRequest(_) => ErrorCode::InvalidRequest,
            GroupError::UnknownServerError => ErrorCode::UnknownServerError,
        }
    }
}
