//! The managers, one per concern. Each takes an image and a request, and returns records or an error.
//!
//! A manager is pure: it changes nothing, and time and random values are arguments. So every rule can be tested without
//! a disk, a clock or a quorum.

pub(crate) mod access;
pub(crate) mod brokers;
pub(crate) mod configs;
pub(crate) mod demotions;
pub(crate) mod election;
pub(crate) mod features;
pub(crate) mod isr;
pub(crate) mod members;
pub(crate) mod mirrors;
pub(crate) mod names;
pub(crate) mod placement;
pub(crate) mod producer_ids;
pub(crate) mod reassign;
pub(crate) mod recovery;
pub(crate) mod restore;
pub(crate) mod topics;
pub(crate) mod voters;

use std::collections::BTreeSet;

/// Returns the first duplicate id.
fn duplicate(ids: &[i32]) -> Option<i32> {
    let mut seen = BTreeSet::new();
    ids.iter().copied().find(|id| !seen.insert(*id))
}

/// Helpers for the tests of the managers: images created by replaying the managers' records.
#[cfg(test)]
pub(crate) mod testing {
    use headwater_record::Uuid;

    use super::topics::{self, NewTopic};
    use crate::image::MetadataImage;
    use crate::records::{BrokerRecord, BrokerState, MetadataRecord};

    pub(crate) fn uuid(number: u8) -> Uuid {
        Uuid::from_bytes([number; 16])
    }

    pub(crate) fn replay(image: &mut MetadataImage, records: &[MetadataRecord]) {
        image.index += 1;
        for record in records {
            image.replay(record, image.index).unwrap();
        }
        image.validate().unwrap();
    }

    /// Returns a cluster of brokers `1..=count` whose racks repeat `racks`.
    pub(crate) fn cluster(count: i32, racks: &[&str]) -> MetadataImage {
        let mut image = MetadataImage::empty(Uuid::ZERO);
        for node_id in 1..=count {
            let rack = (!racks.is_empty()).then(|| racks[(node_id - 1) as usize % racks.len()].to_owned());
            let record = BrokerRecord { rack, ..broker(node_id, node_id as u64) };
            replay(&mut image, &[MetadataRecord::Broker(record)]);
        }
        image
    }

    pub(crate) fn broker(node_id: i32, raft_id: u64) -> BrokerRecord {
        BrokerRecord {
            node_id,
            raft_id,
            incarnation: uuid(node_id as u8),
            epoch: None,
            endpoints: vec![],
            rack: None,
            directories: vec![uuid(100 + node_id as u8)],
            state: BrokerState::Active,
            metadata_level_max: 1,
        }
    }

    pub(crate) fn with_topic(image: &mut MetadataImage, name: &str, partitions: i32, replicas: i16) -> Uuid {
        let id = uuid(200 + image.topics.len() as u8);
        let request = NewTopic::new(name, partitions, replicas);
        let records = topics::create(image, &super::configs::AcceptAnyConfig, &request, id).unwrap();
        replay(image, &records);
        id
    }
}
