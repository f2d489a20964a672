//! What to copy into a cluster, and how.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use crate::selection::Selection;

/// The options of a clone, a mirror or a restore. Names are those in the source.
#[derive(Clone, Default)]
pub struct Options {
    /// The topics.
    pub topics: Selection,
    /// The groups whose offsets in these topics are copied.
    pub groups: Selection,
    /// Whether to copy no schemas at all.
    pub skips_schemas: bool,
    /// The new names of single topics.
    pub rename: BTreeMap<String, String>,
    /// What the names of all other topics begin with in the target.
    pub prefix: String,
    /// Where new copies begin.
    pub start: Bound,
    /// Where a job that does not follow its source ends. The batch that reaches this offset is copied whole.
    pub end: Bound,
    /// Topic settings that replace those of the source.
    pub topic_config: BTreeMap<String, String>,
    /// Replicas of new topics; `None` for the target's default.
    pub replication_factor: Option<i16>,
    /// The limit in bytes per second.
    pub rate: Option<u64>,
    /// Whether to record a gap and continue if the source has lost records.
    pub accepts_loss: bool,
    /// Whether to empty the partitions that stopped in an earlier run, and copy them again.
    pub recopies: bool,
    /// Whether a job that does not follow its source ends without a promotion.
    pub read_only: bool,
    /// Whether to fail, instead of warning, before a promotion after which retention would delete records.
    pub protects_expired: bool,
    /// For a restore: the ids of the topics to use where the backup has several topics with the same name.
    pub topic_ids: Vec<String>,
    /// For a restore: what to do with the records beyond the recovery point. By default, they are left out.
    pub beyond: Option<Beyond>,
}

impl Options {
    pub(crate) fn target_name(&self, topic: &str) -> String {
        self.rename.get(topic).cloned().unwrap_or_else(|| format!("{}{topic}", self.prefix))
    }
}

/// What a recovery does with the records beyond its recovery point. Groups continue at the point in both cases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Beyond {
    /// They stay, so groups may write some results twice.
    Keep,
    /// Each partition ends at the point.
    Discard,
}

impl std::str::FromStr for Beyond {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "keep" => Ok(Self::Keep),
            "discard" => Ok(Self::Discard),
            _ => Err(format!("expected `keep` or `discard`, found `{text}`")),
        }
    }
}

type OffsetIn = dyn Fn(i32, &Range<i64>) -> Option<i64> + Send + Sync;

/// A position in each partition. The default is no limit.
#[derive(Clone, Default)]
pub struct Bound {
    /// Returns the offset for a partition with this number and these offsets.
    pub offset: Option<Arc<OffsetIn>>,
    /// Stands for the first record at or after this time.
    pub time_ms: Option<i64>,
}
