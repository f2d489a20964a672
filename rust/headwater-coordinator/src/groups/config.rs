//! The settings of group coordination, by their Kafka names.

use super::{Catalog, ConsumerConfig, ShareConfig};

/// Settings of group coordination. `Default` gives Kafka's defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`, default 6,000.
    pub session_timeout_ms_min: i32,
    /// `group.max.session.timeout.ms`, default 1,800,000 (30 minutes).
    pub session_timeout_ms_max: i32,
    /// `group.initial.rebalance.delay.ms`, default 3,000: how long an empty group waits for more members.
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`, default unbounded: the maximum number of members in a group.
    pub size_max: usize,
    /// `offset.metadata.max.bytes`, default 4,096. Counted in UTF-16 units, as Kafka does.
    pub offset_metadata_units_max: usize,
    /// `offsets.retention.minutes` in milliseconds, default 7 days.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`, default 600,000 (10 minutes).
    pub offsets_retention_check_interval_ms: i64,
    /// The settings of consumer groups.
    pub consumer: ConsumerConfig,
    /// The settings of share groups.
    pub share: ShareConfig,
    /// Topics and group configs. The shard replaces them when a request brings newer ones.
    pub catalog: Catalog,
}

/// The maximum size of the records for one commit, in bytes. The coordinator holds them in memory.
pub(crate) const COMMIT_BYTES_MAX: usize = 16 << 20;

/// The maximum size of a member's protocol names and metadata in a JoinGroup request, in bytes. They stay in memory
/// until the member leaves or its session expires. The log accepts less than this, 1 MiB by default, for the whole
/// group.
pub const MEMBER_METADATA_BYTES_MAX: usize = 4 << 20;

/// How long a new member may wait for the rebalance to end before it is removed.
///
/// It has no member id yet and cannot send heartbeats. If its client disconnected and joined again, the abandoned
/// member would otherwise block the group indefinitely. Same value as in Kafka, where it is not configurable either.
pub(crate) const NEW_MEMBER_JOIN_TIMEOUT_MS: i32 = 5 * 60 * 1000;

impl Default for GroupConfig {
    fn default() -> Self {
        GroupConfig {
            session_timeout_ms_min: 6_000,
            session_timeout_ms_max: 1_800_000,
            initial_rebalance_delay_ms: 3_000,
            size_max: usize::MAX,
            offset_metadata_units_max: 4_096,
            offsets_retention_ms: 7 * 24 * 60 * 60 * 1000,
            offsets_retention_check_interval_ms: 600_000,
            consumer: ConsumerConfig::default(),
            share: ShareConfig::default(),
            catalog: Catalog::default(),
        }
    }
}
