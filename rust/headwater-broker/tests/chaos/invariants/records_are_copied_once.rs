//! The output of the exactly-once job equals its input: each record once, and in the same order.

use std::collections::{BTreeMap, BTreeSet};

use super::{Event, Invariant, Nodes, Violation};
use crate::clients::{COPIES, EVENTS};

#[derive(Default)]
pub(super) struct RecordsAreCopiedOnce {
    /// Values by partition and offset.
    input: BTreeMap<(i32, i64), String>,
    output: BTreeMap<(i32, i64), String>,
    copied: BTreeSet<String>,
}

impl Invariant for RecordsAreCopiedOnce {
    fn on_event(&mut self, event: &Event) {
        match event {
            Event::Acknowledged(record) if &*record.partition.topic == EVENTS => {
                self.input.insert((record.partition.partition, record.offset), record.value.clone());
            }
            Event::Consumed(record) if &*record.partition.topic == COPIES => {
                let position = (record.partition.partition, record.offset);
                let is_redelivered = self.output.insert(position, record.value.clone()).is_some();
                assert!(
                    is_redelivered || self.copied.insert(record.value.clone()),
                    "{record:?} is a second copy"
                );
            }
            _ => {}
        }
    }

    fn at_end(&self, nodes: &Nodes) -> Result<(), Violation> {
        if nodes.observe().all(|node| node.image.topics.by_name(COPIES).is_none()) {
            return Ok(());
        }
        let mut copies = self.output.values();
        let mut pairs = self.input.iter().map(|original| (original, copies.next()));
        match pairs.find(|((_, value), copy)| Some(*value) != *copy) {
            Some((original, copy)) => Err(format!("the job has written {copy:?} for {original:?}")),
            None => Ok(()),
        }
    }
}
