//! Feature levels: what every node of the cluster supports (KIP-584).
//!
//! A node only writes the records that the cluster's metadata level allows, so nodes of different versions can run
//! together during an upgrade. A new cluster gets the newest level of its first node. Later, only the operator raises
//! it, because older versions cannot be used from then on.

use crate::error::FeatureError;
use crate::image::{METADATA_FEATURE, MetadataImage};
use crate::records::MetadataRecord;

/// Returns the record that gives a new cluster the level of its first node, when that node registers.
pub(crate) fn of_new_cluster(image: &MetadataImage, level: i16) -> Option<MetadataRecord> {
    let is_new = image.brokers.iter().next().is_none() && image.raft_ids.len() == 1;
    if !is_new {
        return None;
    }
    update(image, METADATA_FEATURE, level).ok().flatten()
}

/// Returns the record that sets the metadata feature to a new level; `None` if it has that level.
pub(crate) fn update(
    image: &MetadataImage,
    name: &str,
    level: i16,
) -> Result<Option<MetadataRecord>, FeatureError> {
    if name != METADATA_FEATURE {
        return Err(FeatureError::Invalid(format!(
            "feature `{name}` does not exist in this cluster, or cannot be changed to level {level}"
        )));
    }
    let current = image.features.level(name).unwrap_or(0);
    if level < current {
        return Err(FeatureError::Invalid(format!(
            "`{name}` is at level {current} and cannot be downgraded to {level}"
        )));
    }
    if let Some(broker) = image.brokers.iter().find(|broker| broker.metadata_level_max < level) {
        return Err(FeatureError::Invalid(format!(
            "node {} supports `{name}` up to level {}, not {level}: upgrade or unregister that node first",
            broker.node_id, broker.metadata_level_max
        )));
    }
    Ok((level > current).then(|| MetadataRecord::FeatureLevel { name: name.to_owned(), level }))
}

#[cfg(test)]
mod tests {
    use super::super::testing::cluster;
    use super::*;

    #[test]
    fn a_level_must_be_supported_by_every_node() {
        let image = cluster(2, &[]);
        assert!(update(&image, METADATA_FEATURE, 1).unwrap().is_some());
        assert!(update(&image, METADATA_FEATURE, 2).unwrap_err().to_string().contains("node 1"));
        assert!(update(&image, "other", 1).is_err());
    }
}
