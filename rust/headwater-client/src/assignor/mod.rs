//! Assignment strategies: how the leader of a group distributes partitions among the members. All strategies are pure
//! functions of the members and the partition counts.
//!
//! `range` and `roundrobin` return exactly the assignments of Kafka's clients. The sticky strategies give the same
//! guarantees as Kafka's (balance first, then stickiness), but may break ties differently. Absent: rack awareness.

mod range;
mod round_robin;
mod sticky;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use headwater_record::TopicPartition;

use crate::config::AssignmentStrategy;

/// A member of a group, as its leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Its member id.
    pub id: String,
    /// Its `group.instance.id`, if it is a static member.
    pub instance_id: Option<String>,
    /// Its subscribed topics.
    pub topics: BTreeSet<Arc<str>>,
    /// Partitions that it claims to own.
    pub owned: BTreeSet<TopicPartition>,
    /// Generation in which it got these partitions, -1 if unknown.
    pub generation: i32,
}

impl Member {
    /// Kafka's order: static members by instance id, then dynamic members by member id.
    fn order(&self, other: &Self) -> Ordering {
        match (&self.instance_id, &other.instance_id) {
            (Some(one), Some(two)) => one.cmp(two),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => self.id.cmp(&other.id),
        }
    }
}

/// The assigned partitions of each member, by member id.
pub type Shares = BTreeMap<String, BTreeSet<TopicPartition>>;

/// Distributes the partitions of all subscribed topics. `counts` contains the number of partitions per topic; topics
/// that are missing there have none.
pub fn assign(
    strategy: AssignmentStrategy,
    members: &[Member],
    counts: &BTreeMap<Arc<str>, usize>,
) -> Shares {
    let mut members: Vec<&Member> = members.iter().collect();
    members.sort_by(|one, other| one.order(other));
    match strategy {
        AssignmentStrategy::Range => range::assign(&members, counts),
        AssignmentStrategy::RoundRobin => round_robin::assign(&members, counts),
        AssignmentStrategy::Sticky => sticky::assign(&members, counts),
        AssignmentStrategy::CooperativeSticky => {
            let mut shares = sticky::assign(&members, counts);
            withhold_moving(&members, &mut shares);
            shares
        }
    }
}

/// Removes partitions that move to another member: their owner must revoke them first, then the next rebalance assigns
/// them.
fn withhold_moving(members: &[&Member], shares: &mut Shares) {
    let owners = sticky::owners(members);
    let owners: HashMap<&TopicPartition, &str> =
        owners.iter().map(|(partition, index)| (*partition, members[*index].id.as_str())).collect();
    for (id, share) in shares {
        share.retain(|partition| owners.get(partition).is_none_or(|owner| owner == id));
    }
}

fn empty(members: &[&Member]) -> Shares {
    members.iter().map(|member| (member.id.clone(), BTreeSet::new())).collect()
}

fn partitions<'a>(counts: &'a BTreeMap<Arc<str>, usize>) -> impl Iterator<Item = TopicPartition> + 'a {
    counts.iter().flat_map(|(topic, count)| {
        (0..*count).map(move |partition| TopicPartition::new(Arc::clone(topic), partition as i32))
    })
}

#[cfg(test)]
mod tests;
