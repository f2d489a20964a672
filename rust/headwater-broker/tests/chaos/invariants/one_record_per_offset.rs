//! A committed offset holds the same record on all replicas, at all times, and for all clients.

use std::collections::BTreeMap;

use headwater_record::{TopicPartition, Uuid};

use super::{Event, Invariant, NodeState, name_of, read_records};
use crate::clients::TEMPORARY;

/// A partition, and the id of its topic if that can be created again. Clients only report names.
type Key = (TopicPartition, Uuid);

#[derive(Default)]
pub(super) struct OneRecordPerOffset {
    /// Values by partition and offset.
    values: BTreeMap<(Key, i64), Vec<u8>>,
    /// How far each replica was checked, by node id, number of starts and partition.
    checked: BTreeMap<(i32, u32, Key), i64>,
}

impl OneRecordPerOffset {
    fn check(&mut self, (partition, offset): (&Key, i64), value: &[u8], reader: impl Fn() -> String) {
        let first = self.values.entry((partition.clone(), offset)).or_insert_with(|| value.to_vec());
        assert!(
            first == value,
            "{} has `{}` instead of `{}` at offset {offset}",
            reader(),
            value.escape_ascii(),
            first.escape_ascii()
        );
    }
}

impl Invariant for OneRecordPerOffset {
    fn on_event(&mut self, event: &Event) {
        if let Event::Acknowledged(record) | Event::Consumed(record) = event {
            let reader = || format!("a client of {}", record.partition);
            self.check(
                (&(record.partition.clone(), Uuid::ZERO), record.offset),
                record.value.as_bytes(),
                reader,
            );
        }
    }

    fn on_node(&mut self, node: &NodeState) {
        for log in node.replicas.iter().map(|replica| &replica.log) {
            let identity = log.identity();
            let id = if identity.topic.starts_with(TEMPORARY) { identity.topic_id } else { Uuid::ZERO };
            let partition = (identity.topic_partition(), id);
            let replica = (node.id, node.starts, partition.clone());
            // The high watermark is lower if the replica was removed and added again.
            let from = self.checked.get(&replica).map_or(0, |checked| log.high_watermark().min(*checked));
            let checked = read_records(log, from, |offset, value| {
                self.check((&partition, offset), value, || name_of(node, log))
            });
            self.checked.insert(replica, checked);
        }
    }
}
