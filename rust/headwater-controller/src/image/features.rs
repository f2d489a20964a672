//! The finalized features: what every member of the cluster supports. Also lists the levels of the metadata.

use std::collections::BTreeMap;

use crate::records::MetadataRecord;

/// The feature that determines which metadata records may be written.
pub const METADATA_FEATURE: &str = "headwater.metadata.version";
/// The level before the first record. It must be the same in all versions. Every release supports level 3, so
/// nothing checks for the levels up to that one.
pub const METADATA_LEVEL_FIRST: i16 = 1;
/// The level that adds `retention.groups`. An older node would ignore the setting, and delete the records.
pub const METADATA_LEVEL_RETENTION_GROUPS: i16 = 4;
/// The level at which followers may fetch while they flush, and report their flushes in a message of their own.
pub const METADATA_LEVEL_FLUSH_REPORTS: i16 = 5;
/// The newest level that this version supports.
pub const METADATA_LEVEL_MAX: i16 = METADATA_LEVEL_FLUSH_REPORTS;

/// Feature levels by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FeaturesImage {
    levels: BTreeMap<String, i16>,
}

impl FeaturesImage {
    /// Returns the finalized level of a feature; `None` when it is off.
    pub fn level(&self, name: &str) -> Option<i16> {
        self.levels.get(name).copied()
    }

    /// Returns all finalized features with their levels.
    pub fn iter(&self) -> impl Iterator<Item = (&str, i16)> {
        self.levels.iter().map(|(name, level)| (name.as_str(), *level))
    }

    pub(super) fn replay(&mut self, name: &str, level: i16) {
        if level == 0 {
            self.levels.remove(name);
        } else {
            self.levels.insert(name.to_owned(), level);
        }
    }

    pub(super) fn push_records(&self, records: &mut Vec<MetadataRecord>) {
        records.extend(
            self.iter().map(|(name, level)| MetadataRecord::FeatureLevel { name: name.to_owned(), level }),
        );
    }
}
