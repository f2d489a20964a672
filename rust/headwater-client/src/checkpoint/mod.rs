//! Decides where a reader continues, and what it has lost since its checkpoint.
//!
//! ```text
//!                   log start                high watermark
//!  ──── deleted ───────┼───────── held ────────────┼──── truncated ────
//!   continues here ───►│   continues at its offset │◄─── continues here
//! ```
//!
//! A recreated topic has another id, and other records at the same offsets. A copy also has another id, but it has the
//! records of its [`Origin`]s. Scans, exports, sinks, jobs and Spark streams all call [`resume`]. They only store the
//! checkpoint, and apply the user's [`OnDataLoss`].
//!
//! A log that was rolled back and has grown again has the same id and offsets. Only the last record that the reader has
//! read tells the difference. If compaction has removed that record, a [`Search`] examines the others.
//!
//! Deliberately absent: I/O and clocks. `headwater-arrow` looks up the [`TopicState`] in a cluster or a backup.

mod expiry;
mod loss;
mod search;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

pub use expiry::{Expiry, Retention};
use headwater_mirror::Origin;
use headwater_record::{RecordId, Uuid};
pub use loss::{Loss, LossKind, OnDataLoss};
pub use search::{Outcome, Search};

/// A missing offset of this size is more likely a time in milliseconds.
const TIME_LIKE_MIN: i64 = 100_000_000_000;

/// The position of a reader in a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint {
    /// The id of the topic; zero if it is unknown.
    pub topic_id: Uuid,
    /// The next offset of each partition. A partition that is absent was added later, and starts at 0.
    pub offsets: BTreeMap<i32, i64>,
    /// The last record that the reader has read in each partition, where that is known.
    pub last_records: LastRecords,
}

/// Records by partition.
pub type LastRecords = BTreeMap<i32, RecordId>;

/// What a topic holds now.
#[derive(Clone, Debug, Default)]
pub struct TopicState {
    /// Its name.
    pub name: Arc<str>,
    /// Its id; zero if it is unknown.
    pub id: Uuid,
    /// The offsets from the log start to the high watermark, for each partition that the reader wants.
    pub partitions: BTreeMap<i32, Range<i64>>,
    /// The topics that it is a copy of. Only needed for a checkpoint with another id.
    pub origins: Vec<Origin>,
    /// Whether this is a backup, which may just be older than the checkpoint.
    pub is_backup: bool,
    /// What a read finds at the offsets of the checkpoint's last records.
    pub records: LastRecords,
    /// What compaction has done after the checkpoint.
    pub compaction: Compaction,
}

/// The traces of compaction. A broker does not say what it has removed, so only the age of a gap can tell.
#[derive(Clone, Debug, Default)]
pub struct Compaction {
    /// The topic's `delete.retention.ms`.
    pub tombstones_ms: i64,
    /// The topic's `min.compaction.lag.ms`, unless it is 0 or the reader only needs the last version of each key.
    pub versions_ms: Option<i64>,
    /// By partition: the highest possible age of the first missing record after the checkpoint.
    pub gap_ages_ms: BTreeMap<i32, i64>,
}

impl Compaction {
    /// Returns how long the topic keeps what a reader at this offset needs; `None` if it needs nothing that expires.
    pub fn kept_ms(&self, offset: i64) -> Option<i64> {
        self.needed_tombstones_ms(offset).into_iter().chain(self.versions_ms).min()
    }

    /// A reader that starts at 0 cannot miss a deletion, because the deleted record is gone too.
    fn needed_tombstones_ms(&self, offset: i64) -> Option<i64> {
        (offset > 0).then_some(self.tombstones_ms)
    }
}

/// The result of [`resume`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resumed {
    /// Where the reader continues in each partition of the topic, if it accepts the losses.
    pub offsets: BTreeMap<i32, i64>,
    /// The last records of the checkpoint that still apply.
    pub last_records: LastRecords,
    /// What it has lost.
    pub losses: Vec<Loss>,
}

/// The topic has not reached the checkpoint yet. Continuing at its end would repeat records, so this is no [`Loss`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{topic}-{partition}: the {} has not reached offset {offset}, up to which the topic was read", place.name())]
pub struct NotReached {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: i32,
    /// The offset in the checkpoint.
    pub offset: i64,
    /// What is behind.
    pub place: Behind,
}

/// What can be behind a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behind {
    /// A mirror that is still copying.
    Mirror,
    /// A backup.
    Backup,
    /// A broker that does not know the partition.
    Broker,
}

impl Behind {
    fn name(self) -> &'static str {
        match self {
            Behind::Mirror => "mirror",
            Behind::Backup => "backup",
            Behind::Broker => "broker",
        }
    }

    /// Returns what the user can do.
    pub fn remedy(self) -> &'static str {
        match self {
            Behind::Mirror => "wait until it has caught up, or promote it",
            Behind::Backup => "read the cluster, or a newer backup",
            Behind::Broker => "if the topic still lacks this partition in a moment, add it again",
        }
    }
}

impl Checkpoint {
    /// Returns whether it is known to belong to another topic than the one with this id.
    pub fn is_of_other_topic(&self, topic_id: Uuid) -> bool {
        !self.topic_id.is_zero() && !topic_id.is_zero() && self.topic_id != topic_id
    }

    /// Returns the next offset of a partition.
    pub fn offset(&self, partition: i32) -> i64 {
        self.offsets.get(&partition).copied().unwrap_or(0)
    }
}

/// Returns where the reader with this checkpoint continues, and what it has lost.
///
/// # Errors
/// [`NotReached`].
pub fn resume(checkpoint: &Checkpoint, topic: &TopicState) -> Result<Resumed, NotReached> {
    let is_foreign = checkpoint.is_of_other_topic(topic.id);
    let origin = topic.origins.iter().find(|origin| is_foreign && origin.topic_id == checkpoint.topic_id);
    if origin.is_none()
        && let Some(loss) = recreation(checkpoint, topic)
    {
        let mut resumed = Resumed { losses: vec![loss], ..Resumed::default() };
        for (&partition, held) in &topic.partitions {
            resumed.offsets.insert(partition, held.start);
            // The reader has seen no record of another topic, so it also lacks those that were deleted there.
            if is_foreign && held.start > 0 {
                resumed.losses.push(Loss::deleted(&topic.name, partition, 0..held.start));
            }
        }
        return Ok(resumed);
    }
    let mut resumed = Resumed::default();
    let mut partitions = checkpoint.offsets.clone();
    partitions.extend(topic.partitions.keys().map(|partition| (*partition, checkpoint.offset(*partition))));
    for (partition, offset) in partitions {
        let mut cursor = Cursor { topic, partition, offset, losses: &mut resumed.losses };
        if let Some(origin) = origin {
            cursor.enter_copy(origin)?;
        }
        match topic.partitions.get(&partition) {
            Some(held) => {
                cursor.check_compaction();
                cursor.enter_log(held)?;
                if let Some(&last) = checkpoint.last_records.get(&partition)
                    && cursor.offset >= offset
                    && cursor.check_history(last, offset)
                {
                    resumed.last_records.insert(partition, last);
                }
                resumed.offsets.insert(partition, cursor.offset);
            }
            None if cursor.offset == 0 => {}
            None => return Err(cursor.not_reached(Behind::Broker)),
        }
    }
    Ok(resumed)
}

/// Returns the loss if the checkpoint belongs to another topic. Without ids, only an offset after the end shows that.
fn recreation(checkpoint: &Checkpoint, topic: &TopicState) -> Option<Loss> {
    let TopicState { name, id, .. } = topic;
    let message = if checkpoint.is_of_other_topic(*id) {
        format!("topic {name} was recreated or is in another cluster (id {id}, was {})", checkpoint.topic_id)
    } else if checkpoint.topic_id.is_zero() || id.is_zero() {
        let (partition, held) =
            topic.partitions.iter().find(|(at, held)| checkpoint.offset(**at) > held.end)?;
        let offset = checkpoint.offset(*partition);
        let end = held.end;
        let cause = match offset {
            ..TIME_LIKE_MIN => "the topic may have been recreated",
            _ => "a time in milliseconds is written `@MILLISECONDS`",
        };
        format!("{name}-{partition}: there is no offset {offset}, the partition ends at {end} ({cause})")
    } else {
        return None;
    };
    Some(Loss::new(LossKind::Recreated, message))
}

/// The offset of one partition while it is adjusted from the checkpoint to what the topic holds now. Each adjustment
/// that skips or gives up records adds a loss.
struct Cursor<'a> {
    topic: &'a TopicState,
    partition: i32,
    offset: i64,
    losses: &'a mut Vec<Loss>,
}

impl Cursor<'_> {
    fn enter_copy(&mut self, origin: &Origin) -> Result<(), NotReached> {
        let partition = self.partition;
        let offset = self.offset;
        let end = origin.ends.get(&partition).copied().unwrap_or(0);
        if offset > end {
            if origin.is_growing {
                return Err(self.not_reached(Behind::Mirror));
            }
            self.lose(LossKind::NotCopied, &(end..offset), "read in the source, but not copied");
            self.offset = end;
        }
        let log_start = self.topic.partitions.get(&partition).map_or(0, |held| held.start);
        for (_, gap) in origin.gaps.iter().filter(|(at, gap)| *at == partition && offset < gap.end) {
            self.lose(LossKind::NotCopied, &(gap.start.max(offset)..gap.end), "not copied completely");
            if gap.contains(&self.offset) {
                // These offsets must not count as deleted too.
                self.offset = log_start.clamp(self.offset, gap.end);
            }
        }
        Ok(())
    }

    fn enter_log(&mut self, held: &Range<i64>) -> Result<(), NotReached> {
        if self.offset < held.start {
            self.losses.push(Loss::deleted(&self.topic.name, self.partition, self.offset..held.start));
            self.offset = held.start;
        } else if self.offset > held.end {
            if self.topic.is_backup {
                return Err(self.not_reached(Behind::Backup));
            }
            self.lose(LossKind::Truncated, &(held.end..self.offset), "lost when the log was truncated");
            self.offset = held.end;
        }
        Ok(())
    }

    /// Returns whether `last` is still a record before `offset`, as far as the topic can tell.
    fn check_history(&mut self, last: RecordId, offset: i64) -> bool {
        if last.offset >= offset {
            return false;
        }
        let is_replaced =
            self.topic.records.get(&self.partition).is_some_and(|found| last.is_replaced_by(*found));
        if is_replaced {
            let fate = "replaced when the log was rolled back, and possibly earlier ones too";
            self.lose(LossKind::Truncated, &(last.offset..offset), fate);
        }
        !is_replaced
    }

    fn check_compaction(&mut self) {
        let compaction = &self.topic.compaction;
        let has_expired =
            |kept_ms| compaction.gap_ages_ms.get(&self.partition).is_some_and(|age_ms| *age_ms > kept_ms);
        let removed = if compaction.needed_tombstones_ms(self.offset).is_some_and(has_expired) {
            "tombstones older than `delete.retention.ms` before they were read, so deleted keys can look current"
        } else if compaction.versions_ms.is_some_and(has_expired) {
            "earlier versions of keys, older than `min.compaction.lag.ms`, before they were read"
        } else {
            return;
        };
        let what = format!("compaction may have removed {removed}");
        self.losses.push(Loss::in_partition(LossKind::Compacted, &self.topic.name, self.partition, &what));
    }

    fn lose(&mut self, kind: LossKind, offsets: &Range<i64>, fate: &str) {
        self.losses.push(Loss::of_offsets(kind, &self.topic.name, self.partition, offsets, fate));
    }

    fn not_reached(&self, place: Behind) -> NotReached {
        let place = if self.topic.is_backup { Behind::Backup } else { place };
        NotReached { topic: self.topic.name.clone(), partition: self.partition, offset: self.offset, place }
    }
}
