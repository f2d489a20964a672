//! With `read_committed`, a consumer sees nothing of an open or aborted transaction, and all of a committed one.
//! If the producer got no answer to its commit, the consumer sees either all or nothing.

use std::collections::{BTreeMap, BTreeSet};

use super::{Event, Invariant, Nodes, Violation};
use crate::clients::{PARTITIONS, PAYMENTS};

#[derive(Default)]
pub(super) struct TransactionsAreAtomic {
    /// The transactions whose commit was requested, with the offset of the consumed record of each partition.
    requested: BTreeMap<String, BTreeMap<i32, i64>>,
    committed: BTreeSet<String>,
}

impl Invariant for TransactionsAreAtomic {
    fn on_event(&mut self, event: &Event) {
        match event {
            Event::Committing(value) => drop(self.requested.insert(value.clone(), BTreeMap::new())),
            Event::Committed(value) => drop(self.committed.insert(value.clone())),
            Event::Consumed(record) if &*record.partition.topic == PAYMENTS => {
                let Some(consumed) = self.requested.get_mut(&record.value) else {
                    panic!("a consumer has received {record:?}, which was not committed");
                };
                let first = consumed.entry(record.partition.partition).or_insert(record.offset);
                assert_eq!(*first, record.offset, "{record:?} was written twice");
            }
            _ => {}
        }
    }

    fn at_end(&self, _nodes: &Nodes) -> Result<(), Violation> {
        for (value, consumed) in &self.requested {
            let is_committed = self.committed.contains(value) || !consumed.is_empty();
            if is_committed && consumed.len() != PARTITIONS as usize {
                return Err(format!(
                    "transaction `{value}` is committed, but only {consumed:?} was consumed"
                ));
            }
        }
        Ok(())
    }
}
