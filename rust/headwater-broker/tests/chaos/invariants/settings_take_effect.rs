//! After a quiet period, every replica uses the current settings of its topic. `segment.ms` stands for all of them.

use headwater_controller::ConfigResourceKind;

use super::{Invariant, Nodes, Violation, name_of};

pub(super) struct SettingsTakeEffect;

impl Invariant for SettingsTakeEffect {
    fn at_end(&self, nodes: &Nodes) -> Result<(), Violation> {
        for node in nodes.observe() {
            for log in node.replicas.iter().map(|replica| &replica.log) {
                let set =
                    node.image.configs.value(ConfigResourceKind::Topic, &log.identity().topic, "segment.ms");
                let (set, used) = (set.unwrap_or("604800000"), log.config().segment_ms);
                if set.parse() != Ok(used) {
                    return Err(format!("{} uses segment.ms={used} instead of {set}", name_of(&node, log)));
                }
            }
        }
        Ok(())
    }
}
