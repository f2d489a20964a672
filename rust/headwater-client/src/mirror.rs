//! The parameters and results of the calls of [`Admin`](crate::Admin) for mirrors, which only Headwater has.

use bytes::Bytes;
pub use headwater_mirror::{
    Aborted, Change, Gap, Mirror, MirrorPartition, MirrorState, PartitionChange, Promotion, Report, Source,
    Start,
};
use headwater_record::Uuid;
pub use headwater_record::control::BARRIER_PRODUCER_ID;
use serde::Serialize;

/// Batches for one partition of a mirror.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Append {
    /// The id of the target topic.
    pub topic_id: Uuid,
    /// The copier's generation.
    pub generation: i32,
    /// Nothing is written unless the log ends here. With -1, the append only asks for the end.
    pub expected_end: i64,
    /// Whole batches from `expected_end` on, as the source has them; possibly none.
    pub batches: Bytes,
    /// If the log would end below this offset, an empty batch extends it.
    pub next_offset: i64,
    /// The log start of the source, which the mirror follows.
    pub source_start: i64,
    /// The high watermark of the source; -1 if it is unknown.
    pub source_end: i64,
}

/// The log of a mirror after an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    /// Whether the log had the expected end. It has not if an earlier attempt succeeded and its answer was lost.
    pub is_accepted: bool,
    /// The log start.
    pub start: i64,
    /// The end that the next append must expect.
    pub end: i64,
    /// The offset below which all records are committed. It is `end` after an accepted append.
    pub high_watermark: i64,
}

/// A mirror and the current state of its logs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MirrorDescription {
    /// What the metadata says.
    pub mirror: Mirror,
    /// The log of each partition; `None` if its leader has not answered.
    pub logs: Vec<Option<LogStatus>>,
}

impl MirrorDescription {
    /// Returns the sum of all lags; `None` if one is unknown.
    pub fn lag(&self) -> Option<i64> {
        self.logs.iter().try_fold(0, |sum: i64, log| Some(sum.saturating_add(log.as_ref()?.lag()?)))
    }

    /// Returns the age of the oldest report on which the lag is based.
    pub fn report_age_ms(&self) -> Option<i64> {
        self.logs.iter().flatten().filter_map(|log| log.report_age_ms).max()
    }
}

/// One log of a mirror, according to its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct LogStatus {
    /// The log start.
    pub start: i64,
    /// The log end.
    pub end: i64,
    /// The offset below which all records are committed.
    pub high_watermark: i64,
    /// The offset below which no transaction is open.
    pub last_stable: i64,
    /// The high watermark of the source in the copier's last report.
    pub source_end: Option<i64>,
    /// The age of that report.
    pub report_age_ms: Option<i64>,
}

impl LogStatus {
    /// Returns how many offsets of the last report are not committed here.
    pub fn lag(&self) -> Option<i64> {
        Some(self.source_end?.saturating_sub(self.high_watermark).max(0))
    }
}
