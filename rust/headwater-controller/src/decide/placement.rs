//! Placement of the replicas of new partitions.
//!
//! Leaders are assigned round-robin to the brokers, alternating between racks. Followers start at the next broker, and
//! shift by one in each round, so that the partitions of one leader do not all have the same second replica. A rack
//! gets a second replica of a partition only when every rack has one. The first broker is derived from the topic id.
//! This spreads topics with a single partition over the cluster, and is still deterministic.
//!
//! If there are fewer active brokers than replicas, the remaining replicas are placed on fenced brokers, which copy the
//! partition when they return. So a topic that is created during a restart has all its replicas. Drained brokers get
//! none.

use std::collections::{BTreeMap, BTreeSet};

use headwater_record::Uuid;

use crate::error::TopicError;
use crate::image::MetadataImage;
use crate::records::BrokerState;

/// Selects `replication_factor` brokers, active ones first, for `count` partitions starting with index `first`.
///
/// # Errors
/// `InvalidReplicationFactor` when there are too few brokers, or no active one.
pub(crate) fn place(
    image: &MetadataImage,
    topic_id: Uuid,
    first: usize,
    count: usize,
    replication_factor: usize,
) -> Result<Vec<Vec<i32>>, TopicError> {
    let ring = ring(image, replication_factor);
    let brokers = image.undrained_brokers().count();
    if ring.is_empty() || replication_factor > brokers {
        let drained = match image.brokers.len() - brokers {
            0 => String::new(),
            count => format!(", not counting {count} drained"),
        };
        return Err(TopicError::InvalidReplicationFactor(format!(
            "a replication factor of {replication_factor} needs as many brokers, and there {} {brokers}, {} of them active{drained}",
            if brokers == 1 { "is" } else { "are" },
            ring.len()
        )));
    }
    let inactive = image.undrained_brokers().filter(|broker| broker.state != BrokerState::Active);
    let inactive: Vec<i32> = inactive.map(|broker| broker.node_id).collect();
    let chosen = |partition| {
        let mut replicas = choose(&ring, start(topic_id), partition, replication_factor.min(ring.len()));
        replicas.extend(inactive.iter().take(replication_factor - replicas.len()));
        debug_assert_eq!(replicas.len(), replication_factor);
        debug_assert_eq!(super::duplicate(&replicas), None);
        replicas
    };
    Ok((first..first + count).map(chosen).collect())
}

/// Returns the position of the first broker for a topic.
fn start(topic_id: Uuid) -> usize {
    let [.., high, low] = *topic_id.as_bytes();
    usize::from(high) << 8 | usize::from(low)
}

struct Candidate<'a> {
    broker: i32,
    rack: Option<&'a str>,
}

/// Returns the active brokers in round-robin order: one of each rack, then the next of each. Leaves out the demoted
/// ones, if enough others remain.
fn ring(image: &MetadataImage, replication_factor: usize) -> Vec<Candidate<'_>> {
    let active = || image.undrained_brokers().filter(|broker| broker.state == BrokerState::Active);
    let is_fit = |node_id| !image.brokers.is_demoted(node_id);
    let needs_all = active().filter(|broker| is_fit(broker.node_id)).count() < replication_factor;
    let mut racks: BTreeMap<Option<&str>, Vec<i32>> = BTreeMap::new();
    for broker in active().filter(|broker| needs_all || is_fit(broker.node_id)) {
        racks.entry(broker.rack.as_deref()).or_default().push(broker.node_id);
    }
    let longest = racks.values().map(Vec::len).max().unwrap_or(0);
    let mut ring = Vec::new();
    for row in 0..longest {
        for (&rack, ids) in &racks {
            if let Some(&broker) = ids.get(row) {
                ring.push(Candidate { broker, rack });
            }
        }
    }
    ring
}

fn choose(ring: &[Candidate<'_>], start: usize, partition: usize, replication_factor: usize) -> Vec<i32> {
    let leader = (start + partition) % ring.len();
    let others = ring.len() - 1;
    let shift = (start + partition) / ring.len();
    let order: Vec<&Candidate<'_>> = std::iter::once(leader)
        .chain((0..others).map(|step| (leader + 1 + (shift + step) % others) % ring.len()))
        .map(|index| &ring[index])
        .collect();
    let mut chosen = Vec::with_capacity(replication_factor);
    let mut racks = BTreeSet::new();
    while chosen.len() < replication_factor {
        let before = chosen.len();
        for candidate in &order {
            if chosen.len() < replication_factor
                && !chosen.contains(&candidate.broker)
                && racks.insert(candidate.rack)
            {
                chosen.push(candidate.broker);
            }
        }
        // Each round takes at most one broker per rack. `place` has checked that there are enough brokers.
        racks.clear();
        if chosen.len() == before && order.len() <= chosen.len() {
            break;
        }
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::super::testing::{cluster, replay, uuid};
    use super::*;
    use crate::error::INVALID_REPLICATION_FACTOR;
    use crate::records::{BrokerStateRecord, MetadataRecord};

    #[test]
    fn leaders_take_turns() {
        let image = cluster(3, &[]);
        let placed = place(&image, Uuid::ZERO, 0, 6, 1).unwrap();
        let leaders: Vec<i32> = placed.iter().map(|replicas| replicas[0]).collect();
        assert_eq!(leaders, [1, 2, 3, 1, 2, 3]);
    }

    #[test]
    fn fenced_brokers_get_replicas_only_if_too_few_are_active() {
        let mut image = cluster(3, &[]);
        let epoch = image.brokers.get(2).unwrap().epoch;
        let fenced = BrokerStateRecord { node_id: 2, epoch, state: BrokerState::Fenced };
        replay(&mut image, &[MetadataRecord::BrokerState(fenced)]);
        for replicas in place(&image, uuid(9), 0, 6, 3).unwrap() {
            assert_eq!(replicas[2], 2, "{replicas:?}");
        }
        assert!(place(&image, uuid(9), 0, 6, 2).unwrap().iter().all(|replicas| !replicas.contains(&2)));
        assert!(place(&image, uuid(9), 0, 1, 4).is_err());
    }

    #[test]
    fn replicas_are_distinct_and_spread_over_racks() {
        let image = cluster(6, &["a", "b", "c"]);
        for replicas in place(&image, uuid(9), 0, 30, 3).unwrap() {
            let racks: BTreeSet<_> =
                replicas.iter().map(|id| image.brokers.get(*id).unwrap().rack.clone()).collect();
            assert_eq!(racks.len(), 3, "{replicas:?}");
        }
        for mut replicas in place(&image, uuid(9), 0, 30, 5).unwrap() {
            replicas.sort_unstable();
            replicas.dedup();
            assert_eq!(replicas.len(), 5);
        }
    }

    #[test]
    fn followers_of_one_leader_differ() {
        let image = cluster(4, &[]);
        let placed = place(&image, Uuid::ZERO, 0, 12, 2).unwrap();
        let seconds: BTreeSet<i32> = placed.iter().filter(|r| r[0] == 1).map(|r| r[1]).collect();
        assert_eq!(seconds.len(), 3);
    }

    #[test]
    fn the_error_for_too_few_brokers_reports_their_number() {
        let image = cluster(2, &[]);
        let error = place(&image, Uuid::ZERO, 0, 1, 3).unwrap_err();
        assert_eq!(error.kafka_code(), INVALID_REPLICATION_FACTOR);
        assert!(error.to_string().contains("there are 2, 2 of them active"), "{error}");
    }
}
