//! Looks up what [`headwater_client::checkpoint::resume`] must know about a topic, besides the bounds of its partitions.

use std::str::FromStr;

use headwater_client::admin::{ConfigEntry, ConfigResource};
use headwater_client::checkpoint::Compaction;
use headwater_client::{Admin, ClientError, Origin};
use headwater_env::TimeRange;
use headwater_macros::boxed;
use tokio::runtime::Handle;

use super::error::SourceError;
use super::wait::wait;
use crate::interrupt::Interrupt;

/// What a reader needs of a compacted topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// The last version of each key, and every deletion.
    State,
    /// Every version of each key.
    History,
}

impl FromStr for Needs {
    type Err = String;

    fn from_str(name: &str) -> Result<Needs, String> {
        match name {
            "state" => Ok(Needs::State),
            "history" => Ok(Needs::History),
            _ => Err(format!(r#"expects "state" or "history", got {name:?}"#)),
        }
    }
}

/// Which records the settings of a topic keep.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// No record with this timestamp or a later one has expired by its age, in ms.
    pub(crate) since_ms: i64,
    /// Whether records are also deleted when a partition is too large.
    pub(crate) limits_size: bool,
}

impl Retention {
    /// Any record may have expired.
    pub(crate) const UNKNOWN: Retention = Retention { since_ms: i64::MAX, limits_size: false };
    const FOREVER: Retention = Retention { since_ms: i64::MIN, limits_size: false };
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

    pub(crate) fn time(&self, interrupt: &dyn Interrupt) -> Result<Option<TimeRange>, SourceError> {
        wait(&self.runtime, interrupt, self.admin.cluster_time())
    }

    /// Returns the settings of a compacted topic; `None` for other topics, and if the user may not see them.
    pub(crate) fn compaction(
        &self,
        topic: &str,
        needs: Needs,
        interrupt: &dyn Interrupt,
    ) -> Result<Option<Compaction>, SourceError> {
        let entries = wait(&self.runtime, interrupt, self.settings(topic))?;
        let number = |name| number(&entries, name);
        Ok(value(&entries, "cleanup.policy").filter(|policy| policy.contains("compact")).map(|_| {
            Compaction {
                tombstones_ms: number("delete.retention.ms").unwrap_or(i64::MAX),
                versions_ms: number("min.compaction.lag.ms").filter(|ms| *ms > 0 && needs == Needs::History),
                ..Compaction::default()
            }
        }))
    }

    /// Returns whether the topic is not compacted; false if the user may not see its settings.
    pub(crate) fn is_append_only(&self, topic: &str, interrupt: &dyn Interrupt) -> Result<bool, SourceError> {
        let entries = wait(&self.runtime, interrupt, self.settings(topic))?;
        Ok(value(&entries, "cleanup.policy").is_some_and(|policy| !policy.contains("compact")))
    }

    /// Returns the retention of a topic. If the user may not see its settings, it promises no record.
    ///
    /// # Errors
    /// The cluster does not answer, or refuses.
    #[boxed]
    pub async fn retention(&self, topic: &str) -> Result<Retention, ClientError> {
        let entries = self.settings(topic).await?;
        if value(&entries, "cleanup.policy").is_some_and(|policy| !policy.contains("delete")) {
            return Ok(Retention::FOREVER);
        }
        let since_ms = match number(&entries, "retention.ms") {
            None => return Ok(Retention::UNKNOWN),
            Some(..0) => Retention::FOREVER.since_ms,
            Some(kept_ms) => self.admin.client().env().wall_ms().saturating_sub(kept_ms),
        };
        let limits_size = number(&entries, "retention.bytes").is_some_and(|bytes| bytes >= 0);
        Ok(Retention { since_ms, limits_size })
    }

    pub(crate) fn wait_for_retention(
        &self,
        topic: &str,
        interrupt: &dyn Interrupt,
    ) -> Result<Retention, SourceError> {
        wait(&self.runtime, interrupt, self.retention(topic))
    }

    async fn settings(&self, topic: &str) -> Result<Vec<ConfigEntry>, ClientError> {
        let described = self.admin.describe_configs(&[ConfigResource::Topic(topic.to_owned())]).await?;
        match described.into_values().next().transpose() {
            Err(error) if error.is_authorization() => Ok(Vec::new()),
            entries => Ok(entries?.unwrap_or_default()),
        }
    }
}

fn value<'a>(entries: &'a [ConfigEntry], name: &str) -> Option<&'a str> {
    entries.iter().find(|entry| entry.name == name)?.value.as_deref()
}

fn number(entries: &[ConfigEntry], name: &str) -> Option<i64> {
    value(entries, name)?.parse().ok()
}
