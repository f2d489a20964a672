//! No answer moves a consumer back, or tells it that a committed offset does not exist. A leader that was replaced
//! during a pause would do both if it answered from its old log.
//!
//! End offsets are only promised to be current if the leader was replaced because it was fenced or silent. Any other
//! leader learns of a reassignment or a preferred election only with the next metadata.

use std::collections::BTreeSet;
use std::sync::Arc;

use headwater_controller::{Demotion, MetadataImage};

use super::{Event, Invariant, NodeState};
use crate::clients::EVENTS;

#[derive(Default)]
pub(super) struct PositionsNeverMoveBack {
    newest: Option<Arc<MetadataImage>>,
    /// The partitions of [`EVENTS`] and their former leaders, if those were neither fenced nor silent when they last lost the lead.
    handed_over: BTreeSet<(i32, i32)>,
}

impl Invariant for PositionsNeverMoveBack {
    fn on_event(&mut self, event: &Event) {
        match event {
            Event::Moved { partition, from, to, cause } => {
                assert!(*to >= Some(*from), "{cause} moves a consumer of {partition} from {from} to {to:?}");
            }
            Event::EndListed { partition, node_id, known, listed } => assert!(
                listed >= known || self.handed_over.contains(&(partition.partition, *node_id)),
                "node {node_id} says that {partition} ends at {listed}, after {known} was committed"
            ),
            _ => {}
        }
    }

    fn on_node(&mut self, node: &NodeState) {
        let image = &node.image;
        if self.newest.as_ref().is_some_and(|newest| newest.index >= image.index) {
            return;
        }
        let Some(before) = self.newest.replace(image.clone()) else { return };
        let Some(topic) = before.topics.by_name(EVENTS) else { return };
        for (index, former) in (0..).zip(&topic.partitions) {
            if image.topics.partition(EVENTS, index).is_some_and(|now| now.leader != former.leader) {
                let is_silent = image.brokers.demoted().contains(&(former.leader, Demotion::Silent));
                match image.brokers.is_unfenced(former.leader) && !is_silent {
                    true => self.handed_over.insert((index, former.leader)),
                    false => self.handed_over.remove(&(index, former.leader)),
                };
            }
        }
    }
}
