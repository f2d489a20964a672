//! Two members of a consumer group never use a partition at the same time.

use std::collections::BTreeMap;

use super::{Event, Invariant};
use crate::clients::Ownership;

#[derive(Default)]
pub(super) struct NoPartitionHasTwoOwners {
    members: BTreeMap<usize, Ownership>,
}

impl Invariant for NoPartitionHasTwoOwners {
    fn on_event(&mut self, event: &Event) {
        let Event::Owns(new) = event else { return };
        self.members.remove(&new.member);
        for other in self.members.values().filter(|other| new.from < other.until.min(new.until)) {
            assert!(
                other.partitions.is_disjoint(&new.partitions),
                "a partition has two owners: {other:?}, {new:?}"
            );
        }
        self.members.insert(new.member, new.clone());
    }
}
