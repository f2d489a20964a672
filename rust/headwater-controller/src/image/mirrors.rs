//! The topics that are or were mirrors, or are read-only.

use std::sync::Arc;

use headwater_mirror::{Mirror, MirrorPartition};
use headwater_record::Uuid;
use imbl::OrdMap;

use crate::records::{MetadataRecord, MirrorRecord, RecordError};

/// The state of mirrors by topic id. Each has as many partitions as its topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MirrorsImage(OrdMap<Uuid, Arc<Mirror>>);

impl MirrorsImage {
    /// Returns the state of a topic; `None` for an ordinary one.
    pub fn get(&self, topic_id: Uuid) -> Option<&Arc<Mirror>> {
        self.0.get(&topic_id)
    }

    /// Returns all states, sorted by topic id.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Mirror>> {
        self.0.values()
    }

    /// Returns whether a topic is a mirror whose promotion is not complete.
    pub fn is_copy(&self, topic_id: Uuid) -> bool {
        self.get(topic_id).is_some_and(|mirror| mirror.state.is_copy())
    }

    pub(super) fn replay(&mut self, record: &MirrorRecord) -> Result<(), RecordError> {
        match record {
            MirrorRecord::Topic(mirror) => {
                self.0.insert(mirror.topic_id, Arc::new((**mirror).clone()));
            }
            MirrorRecord::Remove(topic_id) => {
                self.0.remove(topic_id);
            }
            MirrorRecord::RecoveryPoint(topic_id, point) => {
                let missing = || RecordError::Mismatch(format!("{topic_id} is not a mirror"));
                let mirror = self.0.get_mut(topic_id).ok_or_else(missing)?;
                Arc::make_mut(mirror).recovery_point = point.as_deref().cloned();
            }
            MirrorRecord::Partition(topic_id, index, partition) => {
                let missing =
                    || RecordError::Mismatch(format!("the mirror {topic_id} has no partition {index}"));
                let mirror = Arc::make_mut(self.0.get_mut(topic_id).ok_or_else(missing)?);
                let index = usize::try_from(*index).map_err(|_| missing())?;
                let slot = mirror.partitions.get_mut(index).ok_or_else(missing)?;
                *slot = (**partition).clone();
            }
        }
        Ok(())
    }

    pub(super) fn replay_new_partition(&mut self, topic_id: Uuid) {
        if let Some(mirror) = self.0.get_mut(&topic_id) {
            Arc::make_mut(mirror).partitions.push(MirrorPartition::default());
        }
    }

    pub(super) fn push_records(&self, records: &mut Vec<MetadataRecord>) {
        let whole = |mirror: &Arc<Mirror>| MirrorRecord::Topic(Box::new((**mirror).clone()));
        records.extend(self.iter().map(whole).map(MetadataRecord::Mirror));
    }
}
