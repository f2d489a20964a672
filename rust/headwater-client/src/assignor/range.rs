//! The range strategy: each subscriber gets consecutive partitions of each topic, and the first subscribers get one
//! more.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_record::TopicPartition;

use super::{Member, Shares, empty};

pub(super) fn assign(members: &[&Member], counts: &BTreeMap<Arc<str>, usize>) -> Shares {
    let mut shares = empty(members);
    for (topic, count) in counts {
        let subscribers: Vec<&&Member> =
            members.iter().filter(|member| member.topics.contains(topic)).collect();
        if subscribers.is_empty() {
            continue;
        }
        let each = count / subscribers.len();
        let more = count % subscribers.len();
        let mut next = 0;
        for (index, member) in subscribers.into_iter().enumerate() {
            let end = next + each + usize::from(index < more);
            let share = shares.entry(member.id.clone()).or_default();
            share.extend(
                (next..end).map(|partition| TopicPartition::new(Arc::clone(topic), partition as i32)),
            );
            next = end;
        }
    }
    shares
}
