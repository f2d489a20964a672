//! The share group finishes every record: a worker accepts it, or it gets a dead letter because a worker has rejected it
//! or its deliveries are used up.

use std::collections::{BTreeMap, BTreeSet};

use headwater_record::DecompressBuffer;

use super::{Event, Invariant, Nodes, Violation, read_batches};
use crate::clients::{DEAD_LETTERS, DELIVERIES_MAX, EVENTS, QueueEvent, Record};
use crate::share_requests::{ACCEPT, REJECT};

#[derive(Default)]
pub(super) struct QueuedRecordsAreFinished {
    has_group: bool,
    written: Vec<Record>,
    acknowledgements: BTreeSet<(Record, i8)>,
    start_offsets: BTreeMap<i32, i64>,
}

impl Invariant for QueuedRecordsAreFinished {
    fn on_event(&mut self, event: &Event) {
        match event {
            Event::Acknowledged(record) if &*record.partition.topic == EVENTS => {
                self.written.push(record.clone())
            }
            Event::Queue(QueueEvent::Started) => self.has_group = true,
            Event::Queue(QueueEvent::Acknowledging(record, kind)) => {
                _ = self.acknowledgements.insert((record.clone(), *kind))
            }
            Event::Queue(QueueEvent::StartOffset(index, offset)) => {
                _ = self.start_offsets.insert(*index, *offset)
            }
            Event::Queue(QueueEvent::Delivered { record, count, .. }) => {
                assert!((1..=DELIVERIES_MAX).contains(count), "delivery {count} of {record:?}");
            }
            _ => {}
        }
    }

    fn at_end(&self, nodes: &Nodes) -> Result<(), Violation> {
        let letters = dead_letters(nodes);
        for record in self.written.iter().filter(|_| self.has_group) {
            if self.start_offsets.get(&record.partition.partition) <= Some(&record.offset) {
                return Err(format!("the share group has not finished {record:?}"));
            }
            let was_sent = |kind| self.acknowledgements.contains(&(record.clone(), kind));
            match letters.get(&record.value) {
                None if !was_sent(ACCEPT) => return Err(format!("the share group has skipped {record:?}")),
                Some(count) if *count != DELIVERIES_MAX.to_string() && !was_sent(REJECT) => {
                    return Err(format!("{record:?} was archived after {count} deliveries"));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Returns the delivery counts in the dead letters, by the values of their records.
fn dead_letters(nodes: &Nodes) -> BTreeMap<String, String> {
    let mut letters = BTreeMap::new();
    let text = |bytes: Option<&[u8]>| bytes.unwrap().escape_ascii().to_string();
    for node in nodes.observe() {
        for replica in node.replicas.iter().filter(|replica| &*replica.log.identity().topic == DEAD_LETTERS) {
            read_batches(&replica.log, 0, |batch| {
                for record in
                    batch.records(&mut DecompressBuffer::new(), 1 << 24).unwrap().map(Result::unwrap)
                {
                    let count =
                        record.headers.iter().find(|header| header.key == b"__dlq.errors.delivery.count");
                    letters.insert(text(record.value), text(count.unwrap().value));
                }
            });
        }
    }
    letters
}
