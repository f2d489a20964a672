//! The chain of topics that a copy descends from, so that a position in any of them can continue in the copy.
//!
//! A copier stores the origins of its source in the copy in each round, because the source may be gone when they are
//! needed. If the source is itself a mirror, the stored ends can be one round too low. Assuming that they grow with the
//! copy would be unsafe: the source can be promoted between two rounds, and then receives other records.

use std::collections::BTreeMap;
use std::ops::Range;

use headwater_record::Uuid;
use serde::{Deserialize, Serialize};

use crate::{Mirror, MirrorState};

/// The number of origins that are stored. Beyond either limit, the most distant ones are forgotten.
const ORIGINS_MAX: usize = 16;
/// The number of ends and gaps in all stored origins. At up to 25 bytes each, they fit into one request.
const ENTRIES_MAX: usize = 40_000;
/// The memory of an end or a gap.
const ENTRY_BYTES: usize = 24;

/// A topic whose records this topic has at the same offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Its id; zero if its cluster has no topic ids.
    #[serde(with = "id_as_text")]
    pub topic_id: Uuid,
    /// By partition: below this offset, both topics have the same records (the minimum along the chain).
    pub ends: BTreeMap<i32, i64>,
    /// Partition and offsets of each loss that a copier on the way has accepted.
    pub gaps: Vec<(i32, Range<i64>)>,
    /// Whether `ends` can still grow, because a mirror is still copying.
    pub is_growing: bool,
    /// Whether every step was a planned promotion.
    pub is_planned: bool,
}

impl Origin {
    /// Returns the origins to store for a source that has `reported` them.
    pub fn updated(stored: &[Origin], reported: &[Origin]) -> Vec<Origin> {
        let mut origins = Vec::new();
        let mut entries = 0;
        for mut origin in reported.iter().take(ORIGINS_MAX).cloned() {
            entries += origin.entries();
            if entries > ENTRIES_MAX {
                break;
            }
            // A mirror reports 0 for a partition whose leader has not answered.
            if origin.is_growing
                && let Some(known) = stored.iter().find(|known| known.topic_id == origin.topic_id)
            {
                for (partition, end) in &mut origin.ends {
                    *end = known.end(*partition).max(*end);
                }
            }
            origins.push(origin);
        }
        origins
    }

    /// Turns an origin of `source` into one of its copy.
    fn through(&self, source: &Origin) -> Origin {
        let mut gaps = source.gaps.clone();
        for (partition, offsets) in &self.gaps {
            // After its promotion, the copy has its own records where the source may have a gap.
            let end = if source.is_growing { offsets.end } else { offsets.end.min(source.end(*partition)) };
            if offsets.start < end {
                gaps.push((*partition, offsets.start..end));
            }
        }
        gaps.sort_unstable_by_key(|(partition, offsets)| (*partition, offsets.start, offsets.end));
        gaps.dedup();
        let is_behind = self.ends.iter().any(|(partition, end)| source.end(*partition) < *end);
        Origin {
            topic_id: self.topic_id,
            ends: source.ends.iter().map(|(&index, &end)| (index, end.min(self.end(index)))).collect(),
            gaps,
            is_growing: source.is_growing && (self.is_growing || is_behind),
            is_planned: source.is_planned && self.is_planned,
        }
    }

    fn end(&self, partition: i32) -> i64 {
        self.ends.get(&partition).copied().unwrap_or(0)
    }

    fn entries(&self) -> usize {
        self.ends.len() + self.gaps.len()
    }

    pub(crate) fn bytes_in_memory(&self) -> usize {
        size_of::<Self>() + self.entries() * ENTRY_BYTES
    }
}

impl Mirror {
    /// Returns the origins of the topic, nearest first. The high watermarks, by index, only matter while it is mirroring.
    ///
    /// A partition's end is 0 while it is being promoted, and if it was added after the promotion.
    pub fn origins(&self, high_watermarks: &[i64]) -> Vec<Origin> {
        if self.source.topic.is_empty() {
            return Vec::new();
        }
        let mut source = Origin {
            topic_id: self.source.topic_id,
            is_growing: self.state.is_copy(),
            is_planned: !self.state.is_copy() && self.is_planned,
            ..Origin::default()
        };
        for (index, partition) in (0..).zip(&self.partitions) {
            let end = match self.state {
                MirrorState::Mirroring => high_watermarks.get(index as usize).copied(),
                _ => partition.promotion.as_ref().map(|promotion| promotion.end),
            };
            source.ends.insert(index, end.unwrap_or(0));
            source.gaps.extend(partition.gaps.iter().map(|gap| (index, gap.offsets.clone())));
        }
        // After a reversal, the chain leads back to these two topics.
        let is_new = |origin: &&Origin| ![self.topic_id, source.topic_id].contains(&origin.topic_id);
        let earlier = self.source_origins.iter().filter(is_new).map(|origin| origin.through(&source));
        [source.clone()].into_iter().chain(earlier).collect()
    }
}

/// Stores an id as Kafka shows it, like the other ids in the manifest of a backup.
mod id_as_text {
    use headwater_record::Uuid;
    use serde::{Deserialize, Deserializer, Serializer, de};

    pub(super) fn serialize<S: Serializer>(id: &Uuid, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&id.to_string())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Uuid, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(ends: &[i64], is_growing: bool) -> Origin {
        Origin { ends: (0..).zip(ends.iter().copied()).collect(), is_growing, ..Origin::default() }
    }

    #[test]
    fn ends_grow_until_the_copy_is_promoted_or_has_all_shared_records() {
        let promoted = origin(&[10], false);
        let mirrored = origin(&[10], true);
        assert_eq!(promoted.through(&origin(&[7, 3], true)), origin(&[7, 0], true));
        assert_eq!(promoted.through(&origin(&[12], true)), origin(&[10], false));
        assert_eq!(mirrored.through(&origin(&[12], true)), origin(&[10], true));
        assert_eq!(mirrored.through(&origin(&[7], false)), origin(&[7], false));
    }

    #[test]
    fn a_copy_inherits_the_gaps_in_what_it_has_copied() {
        let earlier = Origin { gaps: vec![(0, 1..2), (0, 6..9), (0, 12..15)], ..origin(&[20], false) };
        let source = Origin { gaps: vec![(0, 1..2), (0, 3..4)], ..origin(&[8], false) };
        assert_eq!(earlier.through(&source).gaps, [(0, 1..2), (0, 3..4), (0, 6..8)]);
    }

    #[test]
    fn a_silent_leader_does_not_lower_a_stored_end() {
        let stored = [origin(&[5, 5], true)];
        assert_eq!(Origin::updated(&stored, &[origin(&[0, 8], true)]), [origin(&[5, 8], true)]);
    }

    #[test]
    fn the_stored_chain_is_bounded() {
        assert_eq!(Origin::updated(&[], &vec![origin(&[1], false); 100]).len(), ORIGINS_MAX);
        let wide = Origin { gaps: vec![(i32::MAX, i64::MAX - 1..i64::MAX); 10_000], ..Origin::default() };
        let stored = Origin::updated(&[], &vec![wide; 10]);
        assert_eq!(stored.len(), 4);
        assert!(crate::encode(&stored).len() < 1 << 20);
        assert_eq!(crate::decode(&crate::encode(&stored)), Some(stored));
    }
}
