//! The durable state of a group shard: classic groups, committed offsets, offsets of open transactions, and all other
//! records in encoded form.
//!
//! Only replay changes it. The undo log keeps the previous value of every uncommitted change, so a failed append can be
//! reverted and a reader can see the last committed offsets.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use bytes::Bytes;
use headwater_protocol::records::group_metadata::GroupMetadataValue;
use headwater_protocol::records::offset_commit::OffsetCommitValue;
use headwater_protocol::{DecodeError, Str};
use headwater_record::Uuid;

use super::message::{Name, topic_ids_match};
use super::records::{self, Key};
use crate::shard::{EndTransaction, Record, RecordPosition, ReplayError};

/// The last record of a group. The value is kept in encoded form, because a snapshot writes it again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoredGroup {
    pub(crate) position: i64,
    pub(crate) value: Bytes,
}

/// A committed offset. There may be millions, so an empty metadata string needs no allocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CommittedOffset {
    /// The offset of its record in the log.
    pub(crate) position: i64,
    pub(crate) offset: i64,
    pub(crate) leader_epoch: i32,
    pub(crate) metadata: Option<Name>,
    pub(crate) commit_timestamp_ms: i64,
    pub(crate) expire_timestamp_ms: Option<i64>,
    pub(crate) topic_id: Uuid,
}

impl CommittedOffset {
    fn new(position: i64, value: &OffsetCommitValue) -> Self {
        CommittedOffset {
            position,
            offset: value.offset,
            leader_epoch: value.leader_epoch,
            metadata: (!value.metadata.is_empty()).then(|| records::name(&value.metadata)),
            commit_timestamp_ms: value.commit_timestamp,
            expire_timestamp_ms: (value.expire_timestamp >= 0).then_some(value.expire_timestamp),
            topic_id: value.topic_id,
        }
    }

    pub(crate) fn to_value(&self) -> OffsetCommitValue {
        OffsetCommitValue {
            offset: self.offset,
            leader_epoch: self.leader_epoch,
            metadata: self.metadata.as_deref().map_or_else(Str::new, Str::from),
            commit_timestamp: self.commit_timestamp_ms,
            expire_timestamp: self.expire_timestamp_ms.unwrap_or(-1),
            topic_id: self.topic_id,
        }
    }
}

/// Offsets of one group, by topic and partition.
pub(crate) type GroupOffsets = BTreeMap<Name, BTreeMap<i32, CommittedOffset>>;

/// Group, topic, partition.
pub(crate) type OffsetKey = (Name, Name, i32);

/// The previous value of a key, saved when a record is replayed.
#[derive(Debug, Clone)]
enum Undo {
    Group(Name, Option<StoredGroup>),
    Offset(OffsetKey, Option<CommittedOffset>),
    Pending(i64, OffsetKey, Option<CommittedOffset>),
    Foreign(Bytes, Option<StoredGroup>),
}

/// A position between two keys for reading the state in chunks: groups, then offsets, then all other records.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum SnapshotCursor {
    /// After the record of this group.
    Group(Name),
    /// After the offset of this group, topic and partition.
    Offset(Name, Name, i32),
    /// After the record of another type with this key.
    Foreign(Bytes),
}

#[derive(Debug, Clone, Default)]
pub(crate) struct DurableState {
    groups: BTreeMap<Name, StoredGroup>,
    offsets: BTreeMap<Name, GroupOffsets>,
    /// Offsets committed in transactions that are still open, by producer id.
    pending: BTreeMap<i64, BTreeMap<OffsetKey, CommittedOffset>>,
    /// The records of the other types of group and of unknown types, for snapshots and for reverting.
    foreign: BTreeMap<Bytes, StoredGroup>,
    /// Uncommitted changes, oldest first.
    undo_log: VecDeque<(i64, Undo)>,
    /// The end of the changes that an earlier coordinator wrote.
    loaded_end: i64,
    offset_count: usize,
}

/// A change made by a replayed record that must also be applied to the live state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReplayedChange {
    Nothing,
    /// An offset of the group was set.
    OffsetSet(Name),
    /// The group's record was set.
    GroupSet,
    /// The group's record was removed.
    GroupRemoved(Name),
    /// Another record was set or removed. It has not been decoded.
    Foreign(Record),
}

impl DurableState {
    pub(crate) fn replay(
        &mut self,
        position: RecordPosition,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<ReplayedChange, ReplayError> {
        let offset = position.offset;
        let damaged = |error: DecodeError| ReplayError::Damaged { offset, what: error.to_string() };
        match records::decode_key(key).map_err(damaged)? {
            Key::Offset { group, topic, partition } => {
                let new = value.map(records::decode_offset).transpose().map_err(damaged)?;
                let new = new.map(|value| CommittedOffset::new(offset, &value));
                Ok(self.replay_offset(position, (group, topic, partition), new))
            }
            Key::Group(group) => {
                if let Some(value) = value {
                    records::decode_group(value).map_err(damaged)?;
                }
                let new =
                    value.map(|value| StoredGroup { position: offset, value: Bytes::copy_from_slice(value) });
                let removed = new.is_none();
                let previous = put(&mut self.groups, group.clone(), new);
                self.undo_log.push_back((offset, Undo::Group(group.clone(), previous)));
                Ok(if removed { ReplayedChange::GroupRemoved(group) } else { ReplayedChange::GroupSet })
            }
            Key::Foreign => {
                let new =
                    value.map(|value| StoredGroup { position: offset, value: Bytes::copy_from_slice(value) });
                let key = Bytes::copy_from_slice(key);
                let record = Record { key: key.clone(), value: new.as_ref().map(|new| new.value.clone()) };
                let previous = put(&mut self.foreign, key.clone(), new);
                self.undo_log.push_back((offset, Undo::Foreign(key, previous)));
                Ok(ReplayedChange::Foreign(record))
            }
        }
    }

    fn replay_offset(
        &mut self,
        position: RecordPosition,
        key: OffsetKey,
        new: Option<CommittedOffset>,
    ) -> ReplayedChange {
        let group = key.0.clone();
        let set = new.is_some();
        match (position.transactional_producer_id, new) {
            (Some(producer), Some(new)) => {
                let previous = self.put_pending(producer, key.clone(), Some(new));
                self.undo_log.push_back((position.offset, Undo::Pending(producer, key, previous)));
            }
            (_, new) => {
                if new.is_none() {
                    self.forget_pending(position.offset, &key);
                }
                let previous = self.put_offset(key.clone(), new);
                self.undo_log.push_back((position.offset, Undo::Offset(key, previous)));
            }
        }
        if set { ReplayedChange::OffsetSet(group) } else { ReplayedChange::Nothing }
    }

    /// Removes the offsets that open transactions hold for the same partition: a tombstone covers these, too.
    fn forget_pending(&mut self, offset: i64, key: &OffsetKey) {
        let producers: Vec<i64> = self
            .pending
            .iter()
            .filter(|(_, offsets)| offsets.contains_key(key))
            .map(|(producer, _)| *producer)
            .collect();
        for producer in producers {
            let previous = self.put_pending(producer, key.clone(), None);
            self.undo_log.push_back((offset, Undo::Pending(producer, key.clone(), previous)));
        }
    }

    pub(crate) fn replay_end_transaction(&mut self, offset: i64, producer: i64, end: EndTransaction) {
        let Some(pending) = self.pending.remove(&producer) else { return };
        for (key, new) in pending {
            self.undo_log.push_back((offset, Undo::Pending(producer, key.clone(), Some(new.clone()))));
            // The later record wins, regardless of which was committed first, because compaction keeps the later one.
            let is_newer =
                self.offset(&key.0, &key.1, key.2).is_none_or(|current| new.position > current.position);
            if end == EndTransaction::Commit && is_newer {
                let previous = self.put_offset(key.clone(), Some(new));
                self.undo_log.push_back((offset, Undo::Offset(key, previous)));
            }
        }
    }

    fn put_offset(&mut self, key: OffsetKey, new: Option<CommittedOffset>) -> Option<CommittedOffset> {
        let (group, topic, partition) = key;
        match new {
            Some(new) => {
                let partitions = self.offsets.entry(group).or_default().entry(topic).or_default();
                let previous = partitions.insert(partition, new);
                self.offset_count += usize::from(previous.is_none());
                previous
            }
            None => {
                let topics = self.offsets.get_mut(&group)?;
                let partitions = topics.get_mut(&topic)?;
                let previous = partitions.remove(&partition);
                self.offset_count -= usize::from(previous.is_some());
                if partitions.is_empty() {
                    topics.remove(&topic);
                }
                if topics.is_empty() {
                    self.offsets.remove(&group);
                }
                previous
            }
        }
    }

    fn put_pending(
        &mut self,
        producer: i64,
        key: OffsetKey,
        new: Option<CommittedOffset>,
    ) -> Option<CommittedOffset> {
        let offsets = self.pending.entry(producer).or_default();
        let previous = put(offsets, key, new);
        if offsets.is_empty() {
            self.pending.remove(&producer);
        }
        previous
    }

    /// Everything below `offset` is committed: its undo log entries are no longer needed.
    pub(crate) fn committed(&mut self, offset: i64) {
        while self.undo_log.front().is_some_and(|(position, _)| *position < offset) {
            self.undo_log.pop_front();
        }
    }

    /// The log has been replayed: its changes are those of earlier coordinators.
    pub(crate) fn loaded(&mut self) {
        self.loaded_end = self.undo_log.back().map_or(0, |(position, _)| position + 1);
    }

    /// Returns whether changes of earlier coordinators are not committed here yet. They may have been committed there.
    pub(crate) fn has_uncommitted_loaded_changes(&self) -> bool {
        self.undo_log.front().is_some_and(|(position, _)| *position < self.loaded_end)
    }

    /// Reverts everything replayed at `offset` and after. Returns the groups whose offsets or classic records were
    /// affected, and the other records that were restored.
    pub(crate) fn revert(&mut self, offset: i64) -> (BTreeSet<Name>, Vec<Record>) {
        let mut groups = BTreeSet::new();
        let mut restored = Vec::new();
        while let Some((_, undo)) = self.undo_log.pop_back_if(|(position, _)| *position >= offset) {
            match undo {
                Undo::Group(group, previous) => {
                    put(&mut self.groups, group.clone(), previous);
                    groups.insert(group);
                }
                Undo::Offset(key, previous) => {
                    groups.insert(key.0.clone());
                    self.put_offset(key, previous);
                }
                Undo::Pending(producer, key, previous) => {
                    groups.insert(key.0.clone());
                    self.put_pending(producer, key, previous);
                }
                Undo::Foreign(key, previous) => {
                    restored.push(Record {
                        key: key.clone(),
                        value: previous.as_ref().map(|old| old.value.clone()),
                    });
                    put(&mut self.foreign, key, previous);
                }
            }
        }
        (groups, restored)
    }

    /// Returns the committed values of offsets with uncommitted changes: for each, the oldest value in the undo log.
    pub(crate) fn committed_view(&self, group: &str) -> HashMap<(Name, i32), Option<CommittedOffset>> {
        let mut view = HashMap::new();
        for (_, undo) in self.undo_log.iter().rev() {
            if let Undo::Offset((of_group, topic, partition), previous) = undo
                && &**of_group == group
            {
                view.insert((topic.clone(), *partition), previous.clone());
            }
        }
        view
    }

    pub(crate) fn group_value(&self, group: &str) -> Option<GroupMetadataValue> {
        // Decoding cannot fail: the value was decoded when it was replayed.
        records::decode_group(&self.groups.get(group)?.value).ok()
    }

    pub(crate) fn group_record_bytes(&self, group: &str) -> usize {
        self.groups.get(group).map_or(0, |stored| stored.value.len())
    }

    pub(crate) fn pending_offsets(&self) -> impl Iterator<Item = (&OffsetKey, &CommittedOffset)> {
        self.pending.values().flatten()
    }

    pub(crate) fn has_group(&self, group: &str) -> bool {
        self.groups.contains_key(group)
    }

    pub(crate) fn group_ids(&self) -> impl Iterator<Item = &Name> {
        self.groups.keys()
    }

    pub(crate) fn ids_with_offsets(&self) -> impl Iterator<Item = &Name> {
        self.offsets.keys().chain(self.pending.values().flat_map(|keys| keys.keys().map(|key| &key.0)))
    }

    pub(crate) fn has_offsets(&self, group: &str) -> bool {
        self.offsets.contains_key(group) || self.has_open_transaction(group)
    }

    pub(crate) fn offsets_of(&self, group: &str) -> Option<&GroupOffsets> {
        self.offsets.get(group)
    }

    pub(crate) fn all_offsets(&self) -> &BTreeMap<Name, GroupOffsets> {
        &self.offsets
    }

    pub(crate) fn offset(&self, group: &str, topic: &str, partition: i32) -> Option<&CommittedOffset> {
        self.offsets.get(group)?.get(topic)?.get(&partition)
    }

    pub(crate) fn has_pending(&self, group: &Name, topic: &Name, partition: i32) -> bool {
        if self.pending.is_empty() {
            return false;
        }
        let key = (group.clone(), topic.clone(), partition);
        self.pending.values().any(|offsets| offsets.contains_key(&key))
    }

    pub(crate) fn has_open_transaction(&self, group: &str) -> bool {
        self.pending.values().any(|offsets| offsets.keys().any(|key| &*key.0 == group))
    }

    /// Returns all keys with an offset in an open transaction, whether or not they also have a committed offset.
    pub(crate) fn pending_keys(&self) -> impl Iterator<Item = &OffsetKey> {
        self.pending.values().flat_map(BTreeMap::keys)
    }

    /// Returns the keys of a topic's offsets, committed or in open transactions. Leaves out keys that also have an
    /// offset of another topic with the same name.
    pub(crate) fn keys_of_topic(&self, topic: &Name, id: Uuid) -> impl Iterator<Item = OffsetKey> {
        let committed = self.offsets.iter().flat_map(|(group, topics)| {
            let partitions = topics.get(topic).into_iter().flatten();
            partitions.map(|(partition, offset)| ((group.clone(), topic.clone(), *partition), offset))
        });
        let pending = self.pending.values().flatten().filter(|(key, _)| key.1 == *topic);
        let mut found: BTreeMap<OffsetKey, bool> = BTreeMap::new();
        for (key, offset) in committed.chain(pending.map(|(key, offset)| (key.clone(), offset))) {
            *found.entry(key).or_insert(true) &= topic_ids_match(offset.topic_id, id);
        }
        found.into_iter().filter(|(_, is_of_topic)| *is_of_topic).map(|(key, _)| key)
    }

    pub(crate) fn groups_after(&self, after: Option<&Name>) -> impl Iterator<Item = (&Name, &StoredGroup)> {
        range_after(&self.groups, after)
    }

    pub(crate) fn foreign_after(
        &self,
        after: Option<&Bytes>,
    ) -> impl Iterator<Item = (&Bytes, &StoredGroup)> {
        range_after(&self.foreign, after)
    }

    pub(crate) fn live_records(&self) -> usize {
        self.groups.len() + self.offset_count + self.foreign.len()
    }

    /// Returns the lowest offset of the records that make up the current state, including open transactions.
    pub(crate) fn oldest_needed(&self) -> Option<i64> {
        let committed = self
            .offsets
            .values()
            .flat_map(|topics| topics.values().flat_map(|partitions| partitions.values()));
        let pending = self.pending.values().flat_map(BTreeMap::values);
        let kept = self.groups.values().chain(self.foreign.values()).map(|kept| kept.position);
        committed.chain(pending).map(|offset| offset.position).chain(kept).min()
    }

    pub(crate) fn validate(&self) -> Result<(), String> {
        let counted: usize = self.offsets.values().flat_map(BTreeMap::values).map(BTreeMap::len).sum();
        if counted != self.offset_count {
            return Err(format!("offset count is {}, but {counted} offsets are stored", self.offset_count));
        }
        if self.offsets.values().any(|topics| topics.is_empty() || topics.values().any(BTreeMap::is_empty)) {
            return Err("an empty map of offsets was not removed".to_owned());
        }
        if self.pending.values().any(BTreeMap::is_empty) {
            return Err("a transaction without offsets was not removed".to_owned());
        }
        let positions = self.undo_log.iter().map(|(position, _)| *position);
        if !positions.is_sorted() {
            return Err("the undo log is not sorted by offset".to_owned());
        }
        Ok(())
    }
}

/// Sets or removes a key and returns its previous value.
pub(super) fn put<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) -> Option<V> {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    }
}

fn range_after<'a, K: Ord, V>(
    map: &'a BTreeMap<K, V>,
    after: Option<&K>,
) -> impl Iterator<Item = (&'a K, &'a V)> {
    use std::ops::Bound::{Excluded, Unbounded};
    map.range((after.map_or(Unbounded, Excluded), Unbounded))
}
