//! Headwater's own APIs for mirrors, and the check that keeps other writers out. See `docs/explanations/copies.md`.

pub(super) mod alter_mirror;
pub(super) mod append_to_mirrors;
pub(super) mod describe_mirrors;
pub(super) mod take_recovery_point;

use headwater_mirror::{Mirror, MirrorState};
use headwater_protocol::ErrorCode;

use crate::partition::{LocalPartitions, Partition};
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::context::RequestContext;

/// An error code and its message.
type Rejection = (ErrorCode, String);

fn rejection(code: ErrorCode) -> Rejection {
    (code, code.message().to_owned())
}

/// Checks for `Write` and `Alter`. A copier can forge transaction markers, so `Write` is not enough.
fn authorize_copier(context: &RequestContext, topic: &str) -> Result<(), Rejection> {
    let may = |operation| authorize(context, operation, Resource::Topic(topic));
    match may(Operation::Write) && may(Operation::Alter) {
        true => Ok(()),
        false => Err((ErrorCode::TopicAuthorizationFailed, "this needs Write and Alter on the topic".into())),
    }
}

/// Encodes a mirror for a client, without the groups and topics that it may not see.
fn encode_visible(mirror: &Mirror, is_visible: &dyn Fn(Resource<'_>) -> bool) -> Vec<u8> {
    let mut mirror = mirror.clone();
    for group in mirror.recovery_point.iter_mut().flat_map(|point| &mut point.groups) {
        if group.name.take_if(|name| !is_visible(Resource::Group(name))).is_some() {
            group.offsets.clear();
        }
    }
    for name in mirror.notes.iter_mut().flat_map(|notes| &mut notes.stopped_topics) {
        if !is_visible(Resource::Topic(name)) {
            *name = "(hidden)".into();
        }
    }
    headwater_mirror::encode(&mirror)
}

/// Returns the leader epoch in which ordinary clients may change a partition.
pub(super) fn writable_epoch(partitions: &LocalPartitions, partition: &Partition) -> Result<i32, Rejection> {
    let (epoch, mirror) = partitions.epoch_and_mirror(partition);
    let Some(mirror) = mirror else { return Ok(epoch) };
    let lacks_barrier =
        || mirror.partition(partition.id().partition).is_some_and(|state| partition.lacks_barrier(state));
    let (code, reason) = match mirror.state {
        MirrorState::Promoted if !lacks_barrier() => return Ok(epoch),
        MirrorState::Promoted | MirrorState::Promoting => (ErrorCode::NotLeaderOrFollower, "being promoted"),
        MirrorState::Mirroring => (
            ErrorCode::PolicyViolation,
            "a read-only mirror; write to its source, or run `headwater mirror promote`",
        ),
        MirrorState::ReadOnly => (
            ErrorCode::PolicyViolation,
            "read-only since a switch to another cluster; write there, or run `headwater mirror unlock`",
        ),
    };
    Err((code, format!("`{}` is {reason}", mirror.topic)))
}
