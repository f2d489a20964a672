//! Looks up what [`headwater_client::checkpoint::resume`] must know about a topic, besides the bounds of its partitions.

use std::ops::Range;

use headwater_client::admin::{ConfigEntry, ConfigResource};
use headwater_client::checkpoint::Compaction;
use headwater_client::{Admin, ClientError, Origin};
use headwater_record::batches;
use tokio::runtime::Handle;

use super::error::SourceError;
use super::{PartitionSource, wait};
use crate::interrupt::Interrupt;

/// The bytes of one read in the search for a gap.
const READ_BYTES: usize = 1 << 20;
/// How far before a checkpoint that search begins, to find a record that tells the age of a gap.
const OFFSETS_BEFORE: i64 = 8;
/// The age that is assumed if compaction has removed all of these records too.
const UNKNOWN_AGE_MS: i64 = 365 * 86_400_000;

/// What a reader needs of a compacted topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// The last version of each key, and every deletion.
    State,
    /// Every version of each key.
    History,
}

/// The running cluster that a source belongs to.
#[derive(Clone)]
pub struct Cluster {
    /// A client of it.
    pub admin: Admin,
    /// The runtime of that client.
    pub runtime: Handle,
}

impl Cluster {
    pub(crate) fn origins(&self, topic: &str, interrupt: &dyn Interrupt) -> Result<Vec<Origin>, SourceError> {
        wait(&self.runtime, interrupt, self.admin.origins(topic))
    }

    /// Returns the settings of a compacted topic; `None` for other topics, and if the user may not see them.
    pub(crate) fn compaction(
        &self,
        topic: &str,
        needs: Needs,
        interrupt: &dyn Interrupt,
    ) -> Result<Option<Compaction>, SourceError> {
        let entries = wait(&self.runtime, interrupt, self.settings(topic))?;
        let value = |name: &str| entries.iter().find(|entry| entry.name == name)?.value.as_deref();
        let number = |name: &str| value(name)?.parse::<i64>().ok();
        Ok(value("cleanup.policy").filter(|policy| policy.contains("compact")).map(|_| Compaction {
            tombstones_ms: number("delete.retention.ms").unwrap_or(i64::MAX),
            versions_ms: number("min.compaction.lag.ms").filter(|ms| *ms > 0 && needs == Needs::History),
            ..Compaction::default()
        }))
    }

    async fn settings(&self, topic: &str) -> Result<Vec<ConfigEntry>, ClientError> {
        let described = self.admin.describe_configs(&[ConfigResource::Topic(topic.to_owned())]).await?;
        match described.into_values().next().transpose() {
            Err(error) if error.is_authorization() => Ok(Vec::new()),
            entries => Ok(entries?.unwrap_or_default()),
        }
    }

    /// Returns the highest possible age of the first record that is missing in `unread`.
    ///
    /// The search ends at the first batch that is younger than `kept_ms`, so it is short for a reader that keeps up.
    pub(crate) fn gap_age_ms(
        &self,
        source: &mut dyn PartitionSource,
        unread: Range<i64>,
        kept_ms: i64,
        interrupt: &dyn Interrupt,
    ) -> Result<Option<i64>, SourceError> {
        let now_ms = self.admin.client().env().wall_ms();
        let (mut next, mut age_ms) = ((unread.start - OFFSETS_BEFORE).max(0), UNKNOWN_AGE_MS);
        while next < unread.end {
            interrupt.check()?;
            let before = next;
            let raw = match source.read(next, READ_BYTES, interrupt) {
                Err(SourceError::OffsetOutOfRange { start, .. }) if start > next => {
                    next = start;
                    continue;
                }
                raw => raw?,
            };
            for batch in batches(&raw.bytes).map_while(Result::ok) {
                let header = batch.header();
                if header.base_offset > next.max(unread.start) {
                    return Ok(Some(age_ms));
                }
                (next, age_ms) = (header.last_offset() + 1, now_ms.saturating_sub(header.max_timestamp));
                if age_ms <= kept_ms {
                    return Ok(None);
                }
                if next > unread.start && header.record_count <= header.last_offset_delta {
                    return Ok(Some(age_ms));
                }
            }
            next = next.max(raw.end_offset.unwrap_or(next));
            if next <= before {
                // The log is damaged or truncated, which the read itself reports.
                break;
            }
        }
        Ok(None)
    }
}
