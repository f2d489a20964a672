//! Expired records that Headwater keeps for the groups in a topic's `retention.groups`.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use super::LogDirDescription;
use crate::wording::counted;

/// The topic setting that names the groups for which retention by time waits.
pub const RETENTION_GROUPS: &str = "retention.groups";
/// The cluster's default for [`RETENTION_GROUPS`].
pub const RETENTION_GROUPS_DEFAULT: &str = "log.retention.groups";

/// The expired records that are kept because one group has not passed them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RetentionHold {
    /// The id of the group.
    pub group: String,
    /// The size of the records.
    pub bytes: u64,
}

impl RetentionHold {
    /// How to release the records.
    pub const REMEDY: &str = "to release them, let the group catch up, or remove it from the topic's \
                              `retention.groups` or the cluster's `log.retention.groups`";

    /// Returns what each group holds in the topics that `is_selected` accepts, the largest hold first. A partition
    /// counts once, however many of the directories have a replica of it.
    pub fn of_topics(directories: &[LogDirDescription], is_selected: impl Fn(&str) -> bool) -> Vec<Self> {
        let mut by_partition = BTreeMap::new();
        for (partition, hold) in directories.iter().flat_map(|directory| &directory.holds) {
            if is_selected(&partition.topic) {
                let bytes = by_partition.entry((hold.group.as_str(), partition)).or_default();
                *bytes = hold.bytes.max(*bytes);
            }
        }
        Self::totals(by_partition.into_iter().map(|((group, _), bytes)| (group, bytes)))
    }

    /// Adds up the bytes of each group. The largest hold comes first.
    pub fn totals<'a>(parts: impl Iterator<Item = (&'a str, u64)>) -> Vec<Self> {
        let mut by_group: BTreeMap<&str, u64> = BTreeMap::new();
        for (group, bytes) in parts {
            let total = by_group.entry(group).or_default();
            *total = total.saturating_add(bytes);
        }
        let holds = by_group.into_iter().map(|(group, bytes)| Self { group: group.to_owned(), bytes });
        let mut holds = Vec::from_iter(holds);
        holds.sort_by_key(|hold| std::cmp::Reverse(hold.bytes));
        holds
    }
}

impl fmt::Display for RetentionHold {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = match self.bytes {
            ..1_000_000 => counted(self.bytes, "byte"),
            _ => format!("{} MB", self.bytes / 1_000_000),
        };
        write!(formatter, "group `{}` holds {size} of expired records", self.group)
    }
}
