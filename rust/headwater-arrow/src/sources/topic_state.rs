//! Looks up what [`headwater_client::checkpoint::resume`] must know about a topic, besides the bounds of its partitions.

use std::str::FromStr;

use headwater_client::checkpoint::{Compaction, Retention};
use headwater_client::{Admin, Origin};
use headwater_env::TimeRange;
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
        let settings = wait(&self.runtime, interrupt, self.admin.topic_settings(topic))?;
        let number = |name| settings.number(name);
        Ok(settings.text("cleanup.policy").filter(|policy| policy.contains("compact")).map(|_| Compaction {
            tombstones_ms: number("delete.retention.ms").unwrap_or(i64::MAX),
            versions_ms: number("min.compaction.lag.ms").filter(|ms| *ms > 0 && needs == Needs::History),
            ..Compaction::default()
        }))
    }

    /// Returns whether the topic is not compacted; false if the user may not see its settings.
    pub(crate) fn is_append_only(&self, topic: &str, interrupt: &dyn Interrupt) -> Result<bool, SourceError> {
        let settings = wait(&self.runtime, interrupt, self.admin.topic_settings(topic))?;
        Ok(settings.text("cleanup.policy").is_some_and(|policy| !policy.contains("compact")))
    }

    pub(crate) fn wait_for_retention(
        &self,
        topic: &str,
        interrupt: &dyn Interrupt,
    ) -> Result<Retention, SourceError> {
        wait(&self.runtime, interrupt, self.admin.retention(topic))
    }
}
