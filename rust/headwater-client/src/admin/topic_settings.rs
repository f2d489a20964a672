//! The settings of a topic that tell a reader which records it can expect.

use headwater_macros::boxed;

use super::{Admin, ConfigEntry, ConfigResource};
use crate::checkpoint::Retention;
use crate::error::ClientError;

/// The settings of a topic; none if the user may not see them.
#[derive(Debug)]
pub struct TopicSettings(pub(super) Vec<ConfigEntry>);

impl TopicSettings {
    /// Returns the value of a setting.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|entry| entry.name == name)?.value.as_deref()
    }

    /// Returns the value of a setting that is an integer.
    pub fn number(&self, name: &str) -> Option<i64> {
        self.text(name)?.parse().ok()
    }
}

impl Admin {
    /// Returns the settings of a topic. A missing permission is not an error.
    #[boxed]
    pub async fn topic_settings(&self, topic: &str) -> Result<TopicSettings, ClientError> {
        let described = self.describe_configs(&[ConfigResource::Topic(topic.to_owned())]).await?;
        match described.into_values().next().transpose() {
            Err(error) if error.is_authorization() => Ok(TopicSettings(Vec::new())),
            entries => Ok(TopicSettings(entries?.unwrap_or_default())),
        }
    }

    /// Returns the retention of a topic. If the user may not see its settings, it promises no record.
    #[boxed]
    pub async fn retention(&self, topic: &str) -> Result<Retention, ClientError> {
        let settings = self.topic_settings(topic).await?;
        if settings.text("cleanup.policy").is_some_and(|policy| !policy.contains("delete")) {
            return Ok(Retention::FOREVER);
        }
        let since_ms = match settings.number("retention.ms") {
            None => return Ok(Retention::UNKNOWN),
            Some(..0) => Retention::FOREVER.since_ms,
            Some(kept_ms) => self.client.env().wall_ms().saturating_sub(kept_ms),
        };
        let limits_size = settings.number("retention.bytes").is_some_and(|bytes| bytes >= 0);
        Ok(Retention { since_ms, limits_size })
    }
}
