//! With `read_committed`, a consumer sees nothing of an open or aborted transaction, and all of a committed one.
//! If the producer got no answer to its commit, the consumer sees either all or nothing. A fenced producer commits
//! nothing.

use std::collections::{BTreeMap, BTreeSet};

use super::{Event, Invariant, Nodes, Violation};
use crate::RunSettings;
use crate::clients::PAYMENTS;

pub(super) struct TransactionsAreAtomic {
    partitions: usize,
    /// The transactions whose commit was requested, with the offset of the consumed record of each partition.
    requested: BTreeMap<String, BTreeMap<i32, i64>>,
    committed: BTreeSet<String>,
}

impl TransactionsAreAtomic {
    pub(super) fn new(plan: RunSettings) -> TransactionsAreAtomic {
        let partitions = plan.partitions as usize;
        TransactionsAreAtomic { partitions, requested: BTreeMap::new(), committed: BTreeSet::new() }
    }
}

impl Invariant for TransactionsAreAtomic {
    fn on_event(&mut self, event: &Event) {
        match event {
            Event::Committing(value) => drop(self.requested.insert(value.clone(), BTreeMap::new())),
            Event::Committed(value) => {
                assert!(self.requested.contains_key(value), "a fenced producer has committed `{value}`");
                self.committed.insert(value.clone());
            }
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
            if is_committed && consumed.len() != self.partitions {
                return Err(format!(
                    "transaction `{value}` is committed, but only {consumed:?} was consumed"
                ));
            }
        }
        Ok(())
    }
}
