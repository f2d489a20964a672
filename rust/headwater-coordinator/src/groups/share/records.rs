//! The records of share groups: Kafka's types 10, 11 and 14, and two of our own.
//!
//! | type | key | value |
//! |---|---|---|
//! | 1000 | group id, topic id, partition | [`Stored`] |
//! | 1001 | group id, topic id | the number of partitions when the group subscribed |
//!
//! As in Kafka's records, a key starts with its type and a value with its version. The rest is encoded with postcard.

use std::error::Error;

use bytes::Bytes;
use headwater_protocol::records::{
    ShareGroupCurrentMemberAssignmentKey, ShareGroupCurrentMemberAssignmentValue,
    ShareGroupMemberMetadataKey, ShareGroupMemberMetadataValue, ShareGroupMetadataKey,
    ShareGroupMetadataValue,
};
use headwater_protocol::{RecordKey, record_type};
use headwater_record::Uuid;
use serde::{Deserialize, Serialize};

use super::ShareGroup;
use crate::groups::durable::put;
use crate::groups::records::{decode, record};
use crate::groups::{GroupError, GroupShard, Partition};
use crate::shard::{Name, Record};
use crate::share::Progress;

const PROGRESS_TYPE: i16 = 1000;
const TOPIC_TYPE: i16 = 1001;
const VERSION: i16 = 1;

const TOO_LONG: GroupError = GroupError::InvalidRequest("a name is longer than 32,767 bytes");

/// The progress of a partition, and who may replace it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Stored {
    /// The highest leader epoch of any claim.
    pub(super) leader_epoch: i32,
    /// `None` after a reset.
    pub(super) claim: Option<u64>,
    /// That of the claim's last write.
    pub(super) sequence: u64,
    pub(super) progress: Progress,
}

fn encode(prefix: i16, value: &impl Serialize) -> Bytes {
    let mut bytes = prefix.to_be_bytes().to_vec();
    // Cannot fail: it writes to memory, and postcard supports all types used here.
    postcard::to_extend(value, &mut bytes).map(|()| Bytes::from(bytes)).unwrap_or_default()
}

fn decode_own<'a, T: Deserialize<'a>>(prefix: i16, bytes: &'a [u8]) -> Result<T, Box<dyn Error>> {
    let body =
        bytes.strip_prefix(&prefix.to_be_bytes()).ok_or("unknown version of a share group's record")?;
    postcard::from_bytes(body).map_err(|error| error.to_string().into())
}

pub(super) fn progress(group_id: &str, partition: Partition, value: Option<&Stored>) -> Record {
    Record {
        key: encode(PROGRESS_TYPE, &(group_id, partition)),
        value: value.map(|value| encode(VERSION, value)),
    }
}

pub(super) fn topic(group_id: &str, topic_id: Uuid, partitions: Option<i32>) -> Record {
    Record {
        key: encode(TOPIC_TYPE, &(group_id, topic_id)),
        value: partitions.map(|count| encode(VERSION, &count)),
    }
}

pub(super) fn group(group_id: &str, epoch_and_hash: Option<(i32, i64)>) -> Result<Record, GroupError> {
    let value = epoch_and_hash.map(|(epoch, metadata_hash)| ShareGroupMetadataValue { epoch, metadata_hash });
    record(&ShareGroupMetadataKey { group_id: group_id.into() }, value.as_ref())
        .ok_or(GroupError::InvalidGroupId)
}

pub(super) fn member(
    group_id: &str,
    id: &str,
    value: Option<&ShareGroupMemberMetadataValue>,
) -> Result<Record, GroupError> {
    record(&ShareGroupMemberMetadataKey { group_id: group_id.into(), member_id: id.into() }, value)
        .ok_or(TOO_LONG)
}

pub(super) fn current(
    group_id: &str,
    id: &str,
    value: Option<&ShareGroupCurrentMemberAssignmentValue>,
) -> Result<Record, GroupError> {
    record(&ShareGroupCurrentMemberAssignmentKey { group_id: group_id.into(), member_id: id.into() }, value)
        .ok_or(TOO_LONG)
}

/// A decoded record without its group id.
enum Change {
    Group(Option<ShareGroupMetadataValue>),
    Member(Name, Option<ShareGroupMemberMetadataValue>),
    Current(Name, Option<ShareGroupCurrentMemberAssignmentValue>),
    Topic(Uuid, Option<i32>),
    Progress(Partition, Option<Stored>),
}

/// Returns `None` for a record of another type.
fn decode_record(key: &Bytes, value: Option<&Bytes>) -> Result<Option<(Name, Change)>, Box<dyn Error>> {
    Ok(Some(match record_type(key)? {
        ShareGroupMetadataKey::RECORD_TYPE => {
            let (key, value) = decode::<ShareGroupMetadataKey>(key, value)?;
            (key.group_id.as_str().into(), Change::Group(value))
        }
        ShareGroupMemberMetadataKey::RECORD_TYPE => {
            let (key, value) = decode::<ShareGroupMemberMetadataKey>(key, value)?;
            (key.group_id.as_str().into(), Change::Member(key.member_id.as_str().into(), value))
        }
        ShareGroupCurrentMemberAssignmentKey::RECORD_TYPE => {
            let (key, value) = decode::<ShareGroupCurrentMemberAssignmentKey>(key, value)?;
            (key.group_id.as_str().into(), Change::Current(key.member_id.as_str().into(), value))
        }
        TOPIC_TYPE => {
            let (group_id, topic_id): (&str, Uuid) = decode_own(TOPIC_TYPE, key)?;
            (
                group_id.into(),
                Change::Topic(topic_id, value.map(|value| decode_own(VERSION, value)).transpose()?),
            )
        }
        PROGRESS_TYPE => {
            let (group_id, partition): (&str, Partition) = decode_own(PROGRESS_TYPE, key)?;
            let stored: Option<Stored> = value.map(|value| decode_own(VERSION, value)).transpose()?;
            if stored.as_ref().is_some_and(|stored| !stored.progress.is_valid()) {
                return Err("the unfinished records of a share group are out of order".into());
            }
            (group_id.into(), Change::Progress(partition, stored))
        }
        _ => return Ok(None),
    }))
}

impl GroupShard {
    /// Applies a record if it belongs to a share group. Returns the id of a group that has appeared or vanished.
    pub(in crate::groups) fn apply_share(
        &mut self,
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<Option<Name>, Box<dyn Error>> {
        let Some((group_id, change)) = decode_record(key, value)? else { return Ok(None) };
        let existed = self.share.groups.contains_key(&group_id);
        let group = self.share.groups.entry(group_id.clone()).or_default();
        let member = group.apply(change).map(|id| (group.members.contains_key(&id), id));
        let exists = group.epoch != 0 || !group.is_unused();
        if !exists {
            self.share.groups.remove(&group_id);
        }
        match member {
            Some((true, member_id)) if self.is_loaded => self.refresh_share_session(&group_id, &member_id),
            Some((false, member_id)) => {
                self.share.timers.cancel(&(group_id.clone(), member_id));
            }
            _ => {}
        }
        Ok((exists != existed).then_some(group_id))
    }
}

impl ShareGroup {
    /// Returns the id of the member that has changed, if any.
    fn apply(&mut self, change: Change) -> Option<Name> {
        let mut changed = None;
        match change {
            Change::Progress(partition, stored) => {
                put(&mut self.partitions, partition, stored);
                return None;
            }
            Change::Topic(topic_id, partitions) => {
                put(&mut self.topics, topic_id, partitions);
            }
            Change::Group(value) => {
                (self.epoch, self.hash) = value.map_or((0, 0), |value| (value.epoch, value.metadata_hash))
            }
            Change::Member(id, metadata) => {
                self.subscribe(&id, metadata);
                changed = Some(id);
            }
            Change::Current(id, current) => {
                self.members.entry(id.clone()).or_default().current = current;
                changed = Some(id);
            }
        }
        self.hash_checked = None;
        let id: Name = changed?;
        if self.members.get(&id).is_some_and(|member| member.metadata.is_none() && member.current.is_none()) {
            self.members.remove(&id);
        }
        Some(id)
    }

    fn subscribe(&mut self, id: &Name, metadata: Option<ShareGroupMemberMetadataValue>) {
        let member = self.members.entry(id.clone()).or_default();
        for topic in member.topics() {
            let Some(ids) = self.subscribers.get_mut(topic.as_str()) else { continue };
            ids.remove(id);
            if ids.is_empty() {
                self.subscribers.remove(topic.as_str());
            }
        }
        member.metadata = metadata;
        for topic in member.topics() {
            self.subscribers.entry(topic.as_str().into()).or_default().insert(id.clone());
        }
    }
}
