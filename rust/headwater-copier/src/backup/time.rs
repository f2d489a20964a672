//! Compares the clock of this machine with the time of the cluster, so that one wrong clock deletes nothing.

use headwater_client::IsolationLevel;
use headwater_client::admin::OffsetSpec;
use headwater_env::TimeRange;
use headwater_error::Explain;

use super::Run;
use crate::error::{Error, Result};
use crate::source::SourceTopic;

/// A larger difference between the clocks is reported.
const DIFFERENCE_MS_MAX: i64 = 3_600_000;

/// The times of a round.
#[derive(Clone, Copy)]
pub(super) struct Times {
    /// What is stored as the time of the round.
    pub(super) now_ms: i64,
    /// The latest time that has passed according to both this machine and the cluster.
    pub(super) expiry_ms: i64,
}

impl Run<'_> {
    /// Returns the times of a round, and takes back those that a clock that was ahead has stored. Call it while `next`
    /// has no changes.
    pub(super) async fn check_time(&mut self, topics: &[SourceTopic]) -> Result<Times> {
        let cluster = self.admin.cluster_time().await.map_err(Error::Source)?;
        let other = match cluster {
            Some(time) => Some(time),
            None => self.newest_timestamp(topics).await.map(TimeRange::from),
        };
        let own_ms = self.job.env().wall_ms();
        if let Some(other) = other
            && self.writer.has_times_after(own_ms.max(other.latest_ms))
        {
            // Both clocks may have jumped back together. The records then still have the true time.
            let newest_ms = self.newest_timestamp(topics).await.unwrap_or(0);
            if self.writer.correct_times(own_ms.max(other.latest_ms).max(newest_ms)) {
                self.next = self.writer.state().clone();
                self.job.warn(
                    "the backup had times from a clock that was ahead, and they now count as the present",
                );
            }
        }
        let now_ms = match cluster {
            Some(time) if own_ms.saturating_sub(time.latest_ms) > DIFFERENCE_MS_MAX => time.latest_ms,
            Some(time) if time.earliest_ms.saturating_sub(own_ms) > DIFFERENCE_MS_MAX => time.earliest_ms,
            _ => own_ms,
        };
        self.writer.clock_correction_ms = now_ms.saturating_sub(own_ms);
        if now_ms != own_ms {
            let side = if own_ms > now_ms { "ahead of" } else { "behind" };
            self.job.warn(
                format!(
                    "the clock of this machine is {side} the cluster's, so the backup uses the cluster's time"
                )
                .with_hint("synchronize both with NTP"),
            );
        }
        Ok(Times { now_ms, expiry_ms: own_ms.min(other.map_or(0, |time| time.earliest_ms)) })
    }

    async fn newest_timestamp(&self, topics: &[SourceTopic]) -> Option<i64> {
        let online =
            topics.iter().flat_map(SourceTopic::partition_names).filter(|name| self.source.queue(name) >= 0);
        let specs = online.map(|name| (name, OffsetSpec::MaxTimestamp)).collect();
        let found =
            self.admin.list_offsets(&specs, IsolationLevel::ReadUncommitted).await.unwrap_or_default();
        if self.options.retention.is_some() && !found.is_empty() && found.values().all(|one| one.is_err()) {
            self.job.warn(
                "the cluster tells neither its time nor that of its newest record, so nothing expires"
                    .with_hint("Kafka tells the latter since 3.0"),
            );
        }
        found.into_values().filter_map(|one| Some(one.ok()??.timestamp)).max()
    }
}
