//! Settings of the share consumer. Locks, delivery limits and the isolation level are configs of the group.

use headwater_error::Explain;

use super::consumer::RESET;
use super::value::{BYTES, FLAG, TEXT, TIMEOUT};
use super::{AutoOffsetReset, ClientConfig, ConfigError, settings};

settings! {
    /// Settings of [`ShareConsumer`](crate::ShareConsumer).
    pub struct ShareConsumerConfig embeds client: ClientConfig {
        /// The share group.
        "group.id" group_id: String = String::new(), TEXT;
        /// Where a group that does not exist yet starts, unless its config `share.auto.offset.reset` is set.
        "auto.offset.reset" auto_offset_reset: AutoOffsetReset = AutoOffsetReset::Earliest, RESET;
        /// Maximum bytes of a fetch response; its first batch may be larger.
        "fetch.max.bytes" fetch_max_bytes: usize = 52_428_800, BYTES;
        /// Milliseconds in which a waiting poll asks each broker once.
        "fetch.max.wait.ms" fetch_max_wait_ms: u64 = 250, TIMEOUT;
        /// Whether the checksum of every batch is verified.
        "check.crcs" check_crcs: bool = true, FLAG;
        /// Whether reading a missing topic may create it, if the broker allows it.
        "allow.auto.create.topics" allow_auto_create_topics: bool = false, FLAG;
        /// The rack of this consumer, for the broker's assignor.
        "client.rack" client_rack: String = String::new(), TEXT;
        /// Milliseconds for each call that prepares a new group, retries included.
        "default.api.timeout.ms" default_api_timeout_ms: u64 = 60_000, TIMEOUT;
    }
}

impl ShareConsumerConfig {
    /// Returns the value of `share.auto.offset.reset` for a new group.
    pub(crate) fn start(&self) -> String {
        (RESET.show)(&self.auto_offset_reset)
    }

    /// Checks that the settings agree with each other.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.group_id.is_empty() {
            return Err(ConfigError::Conflict("a share consumer needs a group".into()));
        }
        if self.auto_offset_reset == AutoOffsetReset::None {
            let conflict =
                "share groups do not support auto.offset.reset=none".with_hint("use earliest or latest");
            return Err(ConfigError::Conflict(conflict));
        }
        self.client.validate()
    }
}
