//! After a quiet period, every replica uses the current settings of its topic. `segment.ms` stands for all of them.

use headwater_controller::ConfigResourceKind;

use super::{Invariant, Nodes, Violation, name_of};

pub(super) struct SettingsTakeEffect;

impl Invariant for SettingsTakeEffect {
    fn at_end(&self, nodes: &Nodes) -> Result<(), Violation> {
        for node in nodes.observe() {
            for log in node.replicas.iter().map(|replica| &replica.log) {
                let config = log.config();
                let set =
                    node.image.configs.value(ConfigResourceKind::Topic, &log.identity().topic, "segment.ms");
                let set = set.map_or(604_800_000, |set| set.trim().parse::<i64>().unwrap());
                // The segments of a compacted topic also roll within `max.compaction.lag.ms`.
                let limit =
                    if config.cleanup_policy.compact { config.max_compaction_lag_ms } else { i64::MAX };
                let used = config.segment_ms;
                if used != set.min(limit) {
                    return Err(format!("{} uses segment.ms={used} instead of {set}", name_of(&node, log)));
                }
            }
        }
        Ok(())
    }
}
