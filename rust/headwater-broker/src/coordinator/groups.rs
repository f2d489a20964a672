//! The group coordinator: one group shard per partition of `__consumer_offsets`.

use std::sync::Arc;
use std::time::Duration;

use headwater_coordinator::groups::{GroupConfig, GroupShard};

use super::{Coordinator, CoordinatorContext, OFFSETS, RuntimeSettings};
use crate::metrics::CoordinatorMetrics;

/// Coordinates all groups whose partitions this broker leads.
pub(crate) type GroupCoordinator = Coordinator<GroupShard>;

impl GroupCoordinator {
    /// Creates a coordinator without partitions; [`Leadership`](super::Leadership) loads them.
    pub(crate) fn of_groups(context: &Arc<CoordinatorContext>, metrics: &CoordinatorMetrics) -> Self {
        let config = &context.config;
        let settings = RuntimeSettings {
            commit_timeout: Duration::from_millis(config.count("offsets.commit.timeout.ms") as u64),
            load_buffer_bytes: config.count("offsets.load.buffer.size"),
            log_records_min: config.long("headwater.coordinator.log.records.min"),
        };
        let group_config = GroupConfig {
            session_timeout_ms_min: config.int("group.min.session.timeout.ms"),
            session_timeout_ms_max: config.int("group.max.session.timeout.ms"),
            initial_rebalance_delay_ms: config.int("group.initial.rebalance.delay.ms"),
            size_max: config.count("group.max.size"),
            offset_metadata_units_max: config.count("offset.metadata.max.bytes"),
            offsets_retention_ms: config.long("offsets.retention.minutes").saturating_mul(60_000),
            offsets_retention_check_interval_ms: config.long("offsets.retention.check.interval.ms"),
        };
        Coordinator::new(context, metrics, settings, &OFFSETS, move || GroupShard::new(group_config.clone()))
    }
}
