//! Feature levels: what every node of the cluster supports.

use crate::error::FeatureError;
use crate::image::MetadataImage;
use crate::records::MetadataRecord;

/// The feature that determines which metadata records may be written.
pub(crate) const METADATA_FEATURE: &str = "headwater.metadata.version";
/// The level of every new cluster. It must be the same in all versions.
pub(crate) const METADATA_LEVEL_FIRST: i16 = 1;
/// The newest level that this version supports.
pub const METADATA_LEVEL_MAX: i16 = 1;

/// Returns the record that sets the metadata feature to a new level; `None` if it has that level.
pub(crate) fn update(
    image: &MetadataImage,
    name: &str,
    level: i16,
) -> Result<Option<MetadataRecord>, FeatureError> {
    if name != METADATA_FEATURE {
        return Err(FeatureError::Invalid(format!(
            "feature `{name}` does not exist in this cluster, or cannot be changed"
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
