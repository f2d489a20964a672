//! Topics by name and by id, with their partitions.

use std::sync::Arc;

use headwater_record::Uuid;
use imbl::ordmap::DiffItem;
use imbl::{OrdMap, Vector};

use crate::records::{
    MetadataRecord, MinInsyncRecord, PartitionChangeRecord, PartitionRecord, RecordError, TopicRecord,
};

/// The leader of a partition that has none.
pub const NO_LEADER: i32 = -1;
/// The number of deleted topics that are remembered.
const DELETED_TOPICS_MAX: usize = 10_000;

/// One partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionImage {
    /// Node ids of all replicas, including those in `removing`; the first is the preferred leader.
    pub replicas: Vec<i32>,
    /// The replicas that are in sync.
    pub isr: Vec<i32>,
    /// Replicas outside the ISR that still have all committed records (KIP-966).
    pub elr: Vec<i32>,
    /// The last leader, if ISR and ELR are empty: it can lead again if no other replica can.
    pub last_known_elr: Vec<i32>,
    /// The new replicas of the current reassignment, until all of them are in sync.
    pub adding: Vec<i32>,
    /// Replicas that are removed at the end of the current reassignment.
    pub removing: Vec<i32>,
    /// Node id of the leader, [`NO_LEADER`] when there is none.
    pub leader: i32,
    /// Increases with every election.
    pub leader_epoch: i32,
    /// Increases with every change.
    pub partition_epoch: i32,
    /// The data directory of each replica, in the order of `replicas`; zero if its broker has not selected one.
    pub directories: Vec<Uuid>,
    /// The last leader epoch whose leader was elected although it may lack committed records.
    pub unclean_epoch: Option<i32>,
}

impl PartitionImage {
    /// Returns how many replicas must be in sync for `acks=all`, given the topic's `min.insync.replicas`. Replicas that
    /// are being added only count while they are in sync.
    pub fn needed_in_sync(&self, min_insync_replicas: i32) -> usize {
        let copying = self.adding.iter().filter(|id| !self.isr.contains(id)).count();
        let counted = self.replicas.len().saturating_sub(copying).max(1);
        usize::try_from(min_insync_replicas).unwrap_or(1).clamp(1, counted)
    }

    /// Returns whether enough replicas are in sync for `acks=all`.
    pub fn has_enough_in_sync(&self, min_insync_replicas: i32) -> bool {
        self.isr.len() >= self.needed_in_sync(min_insync_replicas)
    }

    /// Returns whether a reassignment is in progress.
    pub fn is_reassigned(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// Returns the replicas that the partition has when the current reassignment is complete.
    pub fn target(&self) -> Vec<i32> {
        self.replicas.iter().copied().filter(|id| !self.removing.contains(id)).collect()
    }

    /// Returns the data directory of the replica on `node_id`; `None` if there is no such replica.
    pub fn directory(&self, node_id: i32) -> Option<Uuid> {
        let index = self.replicas.iter().position(|id| *id == node_id)?;
        self.directories.get(index).copied()
    }

    /// Checks the invariants of the fields. Replay does not enforce them, but every decision must preserve them.
    pub(crate) fn validate(&self) -> Result<(), String> {
        for id in self.isr.iter().chain(&self.elr).chain(&self.adding).chain(&self.removing) {
            if !self.replicas.contains(id) {
                return Err(format!(
                    "{id} is in the ISR, in the ELR or being reassigned, but is not a replica"
                ));
            }
        }
        if let Some(id) = self.isr.iter().find(|id| self.elr.contains(id)) {
            return Err(format!("{id} is in both the ISR and the ELR"));
        }
        if self.leader != NO_LEADER && !self.isr.contains(&self.leader) {
            return Err(format!("leader {} is not in sync", self.leader));
        }
        if self.directories.len() != self.replicas.len() {
            return Err("a directory is missing".to_owned());
        }
        Ok(())
    }
}

impl PartitionChangeRecord {
    /// Returns the change from one state of a partition to another; `None` if they are equal.
    pub(crate) fn between(
        topic_id: Uuid,
        partition: i32,
        before: &PartitionImage,
        after: &PartitionImage,
    ) -> Option<PartitionChangeRecord> {
        fn changed<T: Clone + PartialEq>(before: &T, after: &T) -> Option<T> {
            (before != after).then(|| after.clone())
        }
        // `before` comes from the metadata log, so it may already be invalid.
        debug_assert!(
            after.validate().is_ok() || before.validate().is_err(),
            "{:?}: {before:?} becomes {after:?}",
            after.validate()
        );
        debug_assert!(
            after.leader == before.leader || after.leader_epoch != before.leader_epoch,
            "a new leader needs a new epoch: {before:?} becomes {after:?}"
        );
        let change = PartitionChangeRecord {
            topic_id,
            partition,
            replicas: changed(&before.replicas, &after.replicas),
            isr: changed(&before.isr, &after.isr),
            elr: changed(&before.elr, &after.elr),
            last_known_elr: changed(&before.last_known_elr, &after.last_known_elr),
            adding: changed(&before.adding, &after.adding),
            removing: changed(&before.removing, &after.removing),
            leader: (before.leader_epoch != after.leader_epoch).then_some(after.leader),
            directories: changed(&before.directories, &after.directories),
            unclean_epoch: changed(&before.unclean_epoch, &after.unclean_epoch).flatten(),
        };
        (change != PartitionChangeRecord::of(topic_id, partition)).then_some(change)
    }
}

/// One topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicImage {
    /// Its name, unique among existing topics.
    pub name: Arc<str>,
    /// Its id, which is never reused.
    pub id: Uuid,
    /// The effective `min.insync.replicas`, regardless of the level at which it was configured.
    pub min_insync_replicas: i32,
    /// Its partitions, by index.
    pub partitions: Vec<Arc<PartitionImage>>,
}

impl TopicImage {
    /// Returns the partition with this index.
    pub fn partition(&self, index: i32) -> Option<&PartitionImage> {
        self.partitions.get(usize::try_from(index).ok()?).map(Arc::as_ref)
    }
}

/// A topic before and after a change; `None` where it does not exist.
pub type TopicChange<'a> = (Option<&'a Arc<TopicImage>>, Option<&'a Arc<TopicImage>>);

/// All topics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicsImage {
    by_name: OrdMap<Arc<str>, Arc<TopicImage>>,
    by_id: OrdMap<Uuid, Arc<TopicImage>>,
    /// Names with a `.` or `_`, by the normalized form that colliding names share.
    by_normalized: OrdMap<String, Arc<str>>,
    /// The ids of the most recently deleted topics, oldest first.
    deleted: Vector<Uuid>,
}

impl TopicsImage {
    /// Returns the topic with this name.
    #[inline]
    pub fn by_name(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.by_name.get(name)
    }

    /// Returns the topic with this id.
    #[inline]
    pub fn by_id(&self, id: Uuid) -> Option<&Arc<TopicImage>> {
        self.by_id.get(&id)
    }

    /// Returns a partition, by the topic's name and its index.
    pub fn partition(&self, name: &str, index: i32) -> Option<&PartitionImage> {
        self.by_name(name)?.partition(index)
    }

    /// Returns all topics, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.by_name.values()
    }

    /// Returns the topics that differ from those in `before`: the earlier state, if there was one, and the current one,
    /// if there still is one. Parts that both images share are skipped, so the cost depends on the number of changes.
    pub fn changed_since<'a>(&'a self, before: &'a TopicsImage) -> impl Iterator<Item = TopicChange<'a>> {
        before.by_id.diff(&self.by_id).map(|item| match item {
            DiffItem::Add(_, topic) => (None, Some(topic)),
            DiffItem::Update { old: (_, old), new: (_, new) } => (Some(old), Some(new)),
            DiffItem::Remove(_, topic) => (Some(topic), None),
        })
    }

    /// Returns whether the topic is known to be deleted. A topic can also be missing without a deletion, if the metadata was
    /// restored from a backup.
    pub fn was_deleted(&self, id: Uuid) -> bool {
        self.deleted.contains(&id)
    }

    /// Returns the number of topics.
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Returns whether there are no topics.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Returns the topic whose name differs from `name` only in `.` and `_`.
    pub(crate) fn colliding(&self, name: &str) -> Option<&str> {
        self.by_normalized.get(&normalized(name)?).map(AsRef::as_ref)
    }

    pub(super) fn replay_topic(&mut self, record: &TopicRecord) -> Result<(), RecordError> {
        if self.by_name.contains_key(record.name.as_str()) || self.by_id.contains_key(&record.id) {
            return Err(RecordError::Mismatch(format!(
                "topic {} ({}) already exists",
                record.name, record.id
            )));
        }
        let name: Arc<str> = record.name.as_str().into();
        if let Some(normalized) = normalized(&name) {
            self.by_normalized.insert(normalized, name.clone());
        }
        let min_insync_replicas = record.min_insync_replicas;
        self.put(TopicImage { name, id: record.id, min_insync_replicas, partitions: Vec::new() });
        Ok(())
    }

    pub(super) fn replay_min_insync(&mut self, record: &MinInsyncRecord) -> Result<(), RecordError> {
        self.change(record.topic_id, |topic| {
            topic.min_insync_replicas = record.min_insync_replicas;
            // Keep the ELR if the ISR is empty: nothing is committed then, so its members stay eligible.
            let is_stale =
                |partition: &PartitionImage| !partition.isr.is_empty() && !partition.elr.is_empty();
            for partition in topic.partitions.iter_mut().filter(|partition| is_stale(partition)) {
                Arc::make_mut(partition).elr.clear();
            }
            Ok(())
        })
    }

    fn put(&mut self, topic: TopicImage) {
        let topic = Arc::new(topic);
        self.by_name.insert(topic.name.clone(), topic.clone());
        self.by_id.insert(topic.id, topic);
        debug_assert_eq!(self.by_name.len(), self.by_id.len());
    }

    /// Changes one topic. Both maps share it. The second reference is removed during the change, so that a batch that
    /// changes every partition of a topic copies the topic at most once.
    fn change(
        &mut self,
        id: Uuid,
        change: impl FnOnce(&mut TopicImage) -> Result<(), RecordError>,
    ) -> Result<(), RecordError> {
        let Some(mut topic) = self.by_id.remove(&id) else {
            return Err(RecordError::Mismatch(format!("there is no topic {id}")));
        };
        let (name, _) = self
            .by_name
            .remove_with_key(&topic.name)
            .ok_or_else(|| RecordError::Mismatch(format!("topic {id} has no name")))?;
        let result = change(Arc::make_mut(&mut topic));
        self.by_name.insert(name, topic.clone());
        self.by_id.insert(id, topic);
        result
    }

    pub(super) fn replay_partition(&mut self, record: &PartitionRecord) -> Result<(), RecordError> {
        self.change(record.topic_id, |topic| {
            if record.partition as usize != topic.partitions.len() || record.partition < 0 {
                return Err(RecordError::Mismatch(format!(
                    "partition {} of topic {} comes after {} others",
                    record.partition,
                    topic.name,
                    topic.partitions.len()
                )));
            }
            topic.partitions.push(Arc::new(PartitionImage {
                replicas: record.replicas.clone(),
                isr: record.isr.clone(),
                elr: record.elr.clone(),
                last_known_elr: record.last_known_elr.clone(),
                adding: record.adding.clone(),
                removing: record.removing.clone(),
                leader: record.leader,
                leader_epoch: record.leader_epoch,
                partition_epoch: record.partition_epoch,
                directories: record.directories.clone(),
                unclean_epoch: record.unclean_epoch,
            }));
            Ok(())
        })
    }

    pub(super) fn replay_change(&mut self, record: &PartitionChangeRecord) -> Result<(), RecordError> {
        self.change(record.topic_id, |topic| {
            let name = topic.name.clone();
            let partition = usize::try_from(record.partition)
                .ok()
                .and_then(|index| topic.partitions.get_mut(index))
                .ok_or_else(|| {
                    RecordError::Mismatch(format!("there is no partition {name}-{}", record.partition))
                })?;
            let partition = Arc::make_mut(partition);
            set(&mut partition.replicas, &record.replicas);
            set(&mut partition.isr, &record.isr);
            set(&mut partition.elr, &record.elr);
            set(&mut partition.last_known_elr, &record.last_known_elr);
            set(&mut partition.adding, &record.adding);
            set(&mut partition.removing, &record.removing);
            set(&mut partition.directories, &record.directories);
            partition.unclean_epoch = record.unclean_epoch.or(partition.unclean_epoch);
            if let Some(leader) = record.leader {
                partition.leader = leader;
                partition.leader_epoch = partition.leader_epoch.wrapping_add(1);
            }
            partition.partition_epoch = partition.partition_epoch.wrapping_add(1);
            Ok(())
        })
    }

    pub(super) fn replay_removal(&mut self, id: Uuid) -> Result<Arc<TopicImage>, RecordError> {
        let removed =
            self.by_id.remove(&id).ok_or_else(|| RecordError::Mismatch(format!("there is no topic {id}")))?;
        self.by_name.remove(&removed.name);
        debug_assert_eq!(self.by_name.len(), self.by_id.len());
        if let Some(normalized) = normalized(&removed.name) {
            self.by_normalized.remove(&normalized);
        }
        Ok(removed)
    }

    pub(super) fn replay_deleted(&mut self, id: Uuid) {
        if self.deleted.len() == DELETED_TOPICS_MAX {
            self.deleted.pop_front();
        }
        self.deleted.push_back(id);
    }

    pub(super) fn push_records(&self, records: &mut Vec<MetadataRecord>) {
        records.extend(self.deleted.iter().map(|id| MetadataRecord::DeletedTopic { id: *id }));
        for topic in self.by_name.values() {
            records.push(MetadataRecord::Topic(TopicRecord {
                name: topic.name.to_string(),
                id: topic.id,
                min_insync_replicas: topic.min_insync_replicas,
            }));
            records.extend(topic.partitions.iter().zip(0..).map(|(partition, index)| {
                MetadataRecord::Partition(PartitionRecord {
                    topic_id: topic.id,
                    partition: index,
                    replicas: partition.replicas.clone(),
                    isr: partition.isr.clone(),
                    elr: partition.elr.clone(),
                    last_known_elr: partition.last_known_elr.clone(),
                    adding: partition.adding.clone(),
                    removing: partition.removing.clone(),
                    leader: partition.leader,
                    leader_epoch: partition.leader_epoch,
                    partition_epoch: partition.partition_epoch,
                    directories: partition.directories.clone(),
                    unclean_epoch: partition.unclean_epoch,
                })
            }));
        }
    }

    /// Checks the invariants of topics and partitions. For tests.
    #[cfg(test)]
    pub(super) fn validate(&self) -> Result<(), String> {
        if self.by_name.len() != self.by_id.len() {
            return Err(format!("{} names but {} ids", self.by_name.len(), self.by_id.len()));
        }
        for (name, topic) in &self.by_name {
            if self.by_id.get(&topic.id) != Some(topic) {
                return Err(format!("{name} is not the topic of its id"));
            }
            for (index, partition) in topic.partitions.iter().enumerate() {
                partition.validate().map_err(|flaw| format!("{name}-{index}: {flaw}"))?;
            }
        }
        Ok(())
    }
}

fn set<T: Clone>(field: &mut T, value: &Option<T>) {
    if let Some(value) = value {
        field.clone_from(value);
    }
}

/// Returns the form of `name` that is equal for colliding names; `None` if it cannot collide with any name.
fn normalized(name: &str) -> Option<String> {
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dots_and_underscores_are_the_same() {
        assert_eq!(normalized("a.b_c"), normalized("a_b.c"));
        assert_eq!(normalized("abc"), None);
    }
}
