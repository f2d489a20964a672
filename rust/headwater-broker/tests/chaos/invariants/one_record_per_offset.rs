//! A committed offset holds the same record on all replicas, at all times, and for all clients.

use std::collections::BTreeMap;

use headwater_record::TopicPartition;

use super::{Event, Invariant, NodeState, name_of, read_records};

/// Partitions are identified by name, because the only topic that is created again has no records.
#[derive(Default)]
pub(super) struct OneRecordPerOffset {
    /// Values by partition and offset.
    values: BTreeMap<(TopicPartition, i64), Vec<u8>>,
    /// How far each replica was checked, by node id, number of starts and partition.
    checked: BTreeMap<(i32, u32, TopicPartition), i64>,
}

impl OneRecordPerOffset {
    fn check(
        &mut self,
        (partition, offset): (&TopicPartition, i64),
        value: &[u8],
        reader: impl Fn() -> String,
    ) {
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
            self.check((&record.partition, record.offset), record.value.as_bytes(), reader);
        }
    }

    fn on_node(&mut self, node: &NodeState) {
        for log in node.replicas.iter().map(|replica| &replica.log) {
            let partition = log.identity().topic_partition();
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
