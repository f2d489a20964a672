//! The round-robin strategy: each partition goes to the next member that subscribes to its topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Member, Shares, empty, partitions};

pub(super) fn assign(members: &[&Member], counts: &BTreeMap<Arc<str>, usize>) -> Shares {
    let mut shares = empty(members);
    let mut turn = 0;
    for partition in partitions(counts) {
        let next = (0..members.len())
            .map(|step| (turn + step) % members.len())
            .find(|index| members[*index].topics.contains(&partition.topic));
        if let Some(index) = next {
            shares.entry(members[index].id.clone()).or_default().insert(partition);
            turn = index + 1;
        }
    }
    shares
}
