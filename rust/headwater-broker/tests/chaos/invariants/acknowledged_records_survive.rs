//! Every replica has every acknowledged record, once and in the order of its producer, and the consumer group receives
//! it. In a compacted topic, a later record with the same key may have replaced it. Records that an administrator
//! wanted to delete may be missing.

use std::collections::{BTreeMap, BTreeSet};

use super::{Event, Invariant, Nodes, Violation, name_of, read_records};
use crate::clients::{BULK, BURSTS, CHANGING, COMPACTED, EVENTS, Record, key_of};

#[derive(Default)]
pub(super) struct AcknowledgedRecordsSurvive {
    acknowledged: BTreeSet<Record>,
    consumed: BTreeSet<Record>,
}

impl Invariant for AcknowledgedRecordsSurvive {
    fn on_event(&mut self, event: &Event) {
        match event {
            Event::Acknowledged(record) => drop(self.acknowledged.insert(record.clone())),
            Event::Consumed(record) => drop(self.consumed.insert(record.clone())),
            Event::Deleting { partition, before } => {
                self.acknowledged.retain(|record| record.partition != *partition || record.offset >= *before);
            }
            _ => {}
        }
    }

    fn at_end(&self, nodes: &Nodes) -> Result<(), Violation> {
        for node in nodes.observe() {
            let logs = node.replicas.iter().map(|replica| &replica.log);
            for log in logs
                .filter(|log| [EVENTS, COMPACTED, BULK, BURSTS, CHANGING].contains(&&*log.identity().topic))
            {
                let partition = log.identity().topic_partition();
                let mut stored = BTreeMap::new();
                read_records(log, 0, |offset, value| {
                    drop(stored.insert(offset, value.escape_ascii().to_string()))
                });
                let mut acknowledged =
                    self.acknowledged.iter().filter(|record| record.partition == partition);
                if let Some(lost) = acknowledged.find(|record| !is_stored(record, &stored)) {
                    return Err(format!("{} has lost {lost:?}", name_of(&node, log)));
                }
                if let Some(value) = first_out_of_order(&stored) {
                    return Err(format!("{} has `{value}` twice or out of order", name_of(&node, log)));
                }
            }
        }
        let unread =
            self.acknowledged.difference(&self.consumed).find(|record| &*record.partition.topic == EVENTS);
        unread.map_or(Ok(()), |record| Err(format!("no consumer has received {record:?}")))
    }
}

fn is_stored(record: &Record, stored: &BTreeMap<i64, String>) -> bool {
    match &*record.partition.topic {
        COMPACTED => stored.range(record.offset..).any(|(_, value)| key_of(value) == key_of(&record.value)),
        _ => stored.get(&record.offset) == Some(&record.value),
    }
}

fn first_out_of_order(stored: &BTreeMap<i64, String>) -> Option<&String> {
    let mut last = BTreeMap::new();
    stored.values().find(|value| {
        let (producer, number) = value.split_once('/').unwrap();
        last.insert(producer, number) >= Some(number)
    })
}
