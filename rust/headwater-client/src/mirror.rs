//! The parameters and results of the calls of [`Admin`](crate::Admin) for mirrors, which only Headwater has.

use std::collections::BTreeMap;

use bytes::Bytes;
pub use headwater_mirror::{
    Aborted, Change, Gap, Mirror, MirrorPartition, MirrorState, Notes, PartitionChange, PointGroup,
    PointPartition, PointSummary, Promotion, RecoveryPoint, Report, Source, Start, StopKind, Stopped,
};
pub use headwater_record::control::BARRIER_PRODUCER_ID;
use headwater_record::{RecordId, Uuid};
use serde::Serialize;

use crate::Origin;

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
    /// The record at the end, if the append was not accepted.
    pub last_record: Option<RecordId>,
}

/// The parts of a recovery point by the name of their topic, each with the topic's id.
pub type PointTopics = BTreeMap<String, (Uuid, RecoveryPoint)>;

/// A mirror and the current state of its logs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MirrorDescription {
    /// What the metadata says.
    pub mirror: Mirror,
    /// The log of each partition; `None` if its leader has not answered.
    pub logs: Vec<Option<LogStatus>>,
}

impl MirrorDescription {
    /// Returns what commands and the REST API show.
    pub fn status(&self) -> MirrorStatus {
        let Mirror { topic, source, state, is_continuous, partitions, .. } = &self.mirror;
        let point = self.mirror.recovery_point.as_ref();
        let status = |(partition, (state, log)): (i32, (&MirrorPartition, &Option<LogStatus>))| {
            let promotion = state.promotion.as_ref();
            let end = promotion.map(|promotion| promotion.end).or(log.map(|log| log.high_watermark));
            let source_end =
                log.and_then(|log| log.source_end).or(state.report.map(|report| report.source_end));
            let gap =
                |Gap { offsets, reason }: Gap| GapStatus { start: offsets.start, end: offsets.end, reason };
            // A stopped partition gets no more reports, so its last one could show a lag of 0 although records
            // are missing.
            let lag = match (source_end, end) {
                (Some(source_end), Some(end)) if state.stopped.is_none() => {
                    Some(source_end.saturating_sub(end).max(0))
                }
                _ => None,
            };
            PartitionStatus {
                partition,
                start: log.map(|log| log.start),
                end,
                source_end,
                recovery_point: point.map(|point| point.partition(partition as usize).end),
                lag,
                report_age_ms: log.and_then(|log| log.report_age_ms),
                stopped: state.stopped.as_ref().map(|stop| stop.reason().into()),
                gaps: state.gaps.iter().cloned().map(gap).collect(),
                aborted: promotion.map(|promotion| promotion.aborted.clone()).unwrap_or_default(),
                aborted_count: promotion.map_or(0, |promotion| promotion.aborted_count),
            }
        };
        let partitions: Vec<_> = (0..).zip(partitions.iter().zip(&self.logs)).map(status).collect();
        let notes = self.mirror.notes.as_ref();
        let mut stopped_groups = Vec::new();
        let mut stopped_topics = Vec::new();
        if state.is_copy() {
            for group in point.into_iter().flat_map(RecoveryPoint::stopped_groups) {
                stopped_groups.push(group.name.clone().unwrap_or_else(|| "(hidden)".into()));
            }
            if let Some(notes) = notes {
                stopped_topics.clone_from(&notes.stopped_topics);
            }
        }
        MirrorStatus {
            topic: topic.clone(),
            source_topic: source.topic.clone(),
            source_cluster_id: source.cluster_id.clone(),
            state: *state,
            continuous: *is_continuous,
            lag: partitions.iter().try_fold(0, |sum: i64, one| Some(sum.saturating_add(one.lag?))),
            report_age_ms: self.report_age_ms(),
            recovery_point: point.map(|point| PointStatus {
                time_ms: point.time_ms,
                exact: point.is_exact,
                beyond: partitions
                    .iter()
                    .try_fold(0, |sum: i64, one| Some(sum.saturating_add(one.beyond()?))),
            }),
            stopped_groups,
            stopped_topics,
            partitions,
            schema_problems: notes.map(|notes| notes.schema_problems.clone()).unwrap_or_default(),
        }
    }

    /// Returns the origins of the topic, nearest first. While the topic is a mirror, the end of a partition in its
    /// source is the mirror's high watermark, or 0 if the leader has not answered.
    pub fn origins(&self) -> Vec<Origin> {
        let high_watermarks = self.logs.iter().map(|log| log.map_or(0, |log| log.high_watermark));
        self.mirror.origins(&Vec::from_iter(high_watermarks))
    }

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

/// A mirror as users see it. `None` means unknown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MirrorStatus {
    /// Its name.
    pub topic: String,
    /// The name of its source; empty for a read-only topic that never was a mirror.
    pub source_topic: String,
    /// The id of the source's cluster.
    pub source_cluster_id: String,
    /// Who may write to it.
    pub state: MirrorState,
    /// Whether a copier should be running at all times.
    pub continuous: bool,
    /// The sum of the lags.
    pub lag: Option<i64>,
    /// The age of the oldest report on which the lag is based.
    pub report_age_ms: Option<i64>,
    /// The last recovery point, if there is one.
    pub recovery_point: Option<PointStatus>,
    /// The selected groups whose offsets are not copied.
    pub stopped_groups: Vec<String>,
    /// Up to 10 topics of its copier that are offline in the source, or that this cluster has refused.
    pub stopped_topics: Vec<String>,
    /// Its partitions, by index.
    pub partitions: Vec<PartitionStatus>,
    /// How the registry differs from that of the source, according to the copier's last report.
    pub schema_problems: Vec<String>,
}

/// A [`RecoveryPoint`] as users see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct PointStatus {
    /// When it was taken, in ms since 1970.
    pub time_ms: i64,
    /// Whether it splits no transaction.
    pub exact: bool,
    /// The number of copied offsets after it.
    pub beyond: Option<i64>,
}

/// One partition of a [`MirrorStatus`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PartitionStatus {
    /// Its index.
    pub partition: i32,
    /// The log start.
    pub start: Option<i64>,
    /// The offset after the copied records.
    pub end: Option<i64>,
    /// The end of the source in the copier's last report.
    pub source_end: Option<i64>,
    /// Its end at the last recovery point.
    pub recovery_point: Option<i64>,
    /// The number of offsets from `end` to `source_end`; unknown after a stop. A promotion gives them up.
    pub lag: Option<i64>,
    /// The age of that report.
    pub report_age_ms: Option<i64>,
    /// Why copying has stopped, if it has.
    pub stopped: Option<String>,
    /// The losses that an operator has accepted.
    pub gaps: Vec<GapStatus>,
    /// The first transactions that the promotion has aborted.
    pub aborted: Vec<Aborted>,
    /// The number of all of them.
    pub aborted_count: usize,
}

impl PartitionStatus {
    fn beyond(&self) -> Option<i64> {
        Some(self.end?.saturating_sub(self.recovery_point?).max(0))
    }
}

/// A [`Gap`] as users see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GapStatus {
    /// Its first offset.
    pub start: i64,
    /// The offset after it.
    pub end: i64,
    /// Why it could not be copied.
    pub reason: String,
}
