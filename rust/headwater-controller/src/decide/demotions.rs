//! Decides from the reports of the nodes which of them are demoted, and whether the quorum's leader is cut off.
//!
//! Replication needs connections in both directions between all replicas of a partition. A node that lacks them with
//! the leader of the quorum loses its session. If two other nodes lack them, one of the two is demoted, so that it
//! leaves their common ISRs. So is a node that keeps its session although replication with it makes no progress.

use std::collections::{BTreeMap, BTreeSet};

use super::configs::ConfigPolicy;
use super::election::{Event, decide_change};
use super::topics::COORDINATOR_TOPICS;
use crate::image::MetadataImage;
use crate::records::{Demotion, MetadataRecord};

/// The topic setting that says whether writes wait for the disk.
const FLUSH_SETTING: &str = "headwater.flush";

/// What a node has found out about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeReport {
    /// Whether its disk has been much slower than those of the others.
    pub has_slow_disk: bool,
    /// The nodes that have not answered it for a few seconds, or with which replication makes no progress.
    pub unreached: Vec<i32>,
    /// Whether its own fetches from one of these nodes make no progress.
    pub cannot_fetch: bool,
    /// Whether it has only answered for the last few seconds. The receiver of the report sets this.
    pub has_just_returned: bool,
}

/// The reports of the nodes that answer the leader of the quorum, and its own, by node id.
pub(crate) type Reports = BTreeMap<i32, NodeReport>;

/// Returns the pairs of reporting nodes of which one does not reach the other.
///
/// Leaves out nodes that have just returned, because the reports may still describe the time when they were away.
pub(crate) fn broken_links(reports: &Reports) -> BTreeSet<[i32; 2]> {
    let is_settled = |id: i32| reports.get(&id).is_some_and(|report| !report.has_just_returned);
    let mut links = BTreeSet::new();
    for (&id, report) in reports {
        for &other in &report.unreached {
            if is_settled(id) && is_settled(other) {
                links.insert([id.min(other), id.max(other)]);
            }
        }
    }
    links
}

/// Returns the nodes to demote, sorted by id. `earlier` are those that are demoted now. A broken link with the leader
/// always counts against a node, but only demotes it if it `is_lasting`.
pub(crate) fn choose(
    (leader, is_lasting): (i32, bool),
    reports: &Reports,
    earlier: &[(i32, Demotion)],
) -> Vec<(i32, Demotion)> {
    let slow = reports.iter().filter(|(_, report)| report.has_slow_disk);
    let mut demoted: BTreeMap<_, _> = slow.map(|(id, _)| (*id, Demotion::SlowDisk)).collect();
    let mut broken = broken_links(reports);
    // The node with the most broken links goes first, so that few are needed. Of the two ends of a link, the one that
    // cannot fetch is the better choice: it is of no use as a leader or as a follower.
    let rank = |id: &i32, broken: &BTreeSet<[i32; 2]>| {
        let links = broken.iter().filter(|link| link.contains(id)).count();
        let was_demoted = earlier.iter().any(|(other, _)| other == id);
        (links, reports[id].has_slow_disk, was_demoted, reports[id].cannot_fetch, *id)
    };
    let worst = |broken: &BTreeSet<[i32; 2]>| {
        let links = broken.iter().filter(|link| is_lasting || !link.contains(&leader));
        links.flatten().copied().filter(|id| *id != leader).max_by_key(|id| rank(id, broken))
    };
    while let Some(worst) = worst(&broken) {
        demoted.insert(worst, Demotion::BrokenLink);
        broken.retain(|link| !link.contains(&worst));
    }
    debug_assert_ne!(demoted.get(&leader), Some(&Demotion::BrokenLink), "the leader hands over instead");
    demoted.into_iter().collect()
}

/// Returns the records that store the demotions, and take those nodes out of the ISRs that do not need them.
///
/// The leaders of the partitions keep them out from then on. They cannot do this first step, because a demoted leader
/// may take long to learn of its demotion.
pub(crate) fn apply(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    demoted: &[(i32, Demotion)],
) -> Vec<MetadataRecord> {
    let mut records = vec![MetadataRecord::Demotions(demoted.to_vec())];
    if demoted.is_empty() {
        return records;
    }
    let is_active = |id| image.brokers.is_active(id);
    let is_linked = |id| is_active(id) && !demoted.contains(&(id, Demotion::BrokenLink));
    for topic in image.topics.iter() {
        let waits_for_disk =
            policy.configured(image, &topic.name, FLUSH_SETTING).is_none_or(|flush| flush != "none");
        for (index, partition) in (0..).zip(&topic.partitions) {
            let mut isr = partition.isr.clone();
            let leaves = |(id, reason): &&(i32, Demotion)| match reason {
                Demotion::SlowDisk => waits_for_disk,
                Demotion::BrokenLink => true,
                // A silent coordinator may still answer its members until its session expires. So it keeps its partition,
                // or a group would have two coordinators.
                Demotion::Silent => *id != partition.leader || !COORDINATOR_TOPICS.contains(&&*topic.name),
            };
            for (id, _) in demoted.iter().filter(leaves) {
                let others = isr.iter().filter(|other| *other != id && is_active(**other)).count();
                if others >= partition.needed_in_sync(topic.min_insync_replicas) {
                    isr.retain(|other| other != id);
                }
            }
            // A leader with a broken link steps down even if the ISR needs it, because no other replica may be able to
            // catch up from it.
            let steps_down = demoted.contains(&(partition.leader, Demotion::BrokenLink))
                && isr.iter().chain(&partition.elr).any(|id| is_linked(*id));
            if isr != partition.isr || steps_down {
                let event = Event {
                    isr,
                    lost: None,
                    can_lead: if steps_down { &is_linked } else { &is_active },
                    demoted,
                    can_stay: &|_| true,
                    unclean: false,
                };
                if let Some(change) = decide_change(topic, index, partition, event) {
                    records.push(MetadataRecord::PartitionChange(change));
                }
            }
        }
    }
    records
}

/// Returns whether the leader lacks connections in both directions with a majority of the voters, although one of them
/// answers. It still leads if only the connections to it are blocked, but gets no heartbeats from brokers.
pub(crate) fn is_cut_off(leader: i32, reports: &Reports, voters: &BTreeSet<i32>) -> bool {
    let others = voters.iter().filter(|id| **id != leader && reports.contains_key(id));
    let broken = broken_links(reports);
    let (blocked, linked): (Vec<i32>, Vec<i32>) =
        others.partition(|id| broken.contains(&[leader.min(**id), leader.max(**id)]));
    !blocked.is_empty() && linked.len() < voters.len() / 2
}

/// Returns whether the leader is the likely cause of its broken links: only its own fetches make no progress, and the
/// nodes at the other ends have no further broken link. It cannot demote itself, so its successor must.
pub(crate) fn is_to_blame(leader: i32, reports: &Reports) -> bool {
    let broken = broken_links(reports);
    let links = |id: i32| broken.iter().filter(move |link| link.contains(&id));
    let is_sound = |id: &i32| *id == leader || (!reports[id].cannot_fetch && links(*id).count() == 1);
    links(leader).count() > 0 && reports[&leader].cannot_fetch && links(leader).flatten().all(is_sound)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the reports of the nodes from 1 on, given the nodes that each does not reach.
    fn reports(unreached: &[&[i32]]) -> Reports {
        (1..)
            .zip(unreached.iter().map(|ids| NodeReport { unreached: ids.to_vec(), ..NodeReport::default() }))
            .collect()
    }

    #[test]
    fn one_end_of_each_broken_link_is_demoted() {
        let demoted = |unreached, earlier: &[_]| {
            Vec::from_iter(choose((1, false), &reports(unreached), earlier).into_iter().map(|(id, _)| id))
        };
        assert_eq!(demoted(&[&[], &[3], &[]], &[]), [3]);
        assert_eq!(demoted(&[&[], &[3], &[]], &[(2, Demotion::BrokenLink)]), [2]);
        assert_eq!(demoted(&[&[], &[], &[2], &[2], &[2]], &[]), [2]);
        assert_eq!(demoted(&[&[], &[1], &[9]], &[]), [0; 0], "the sessions decide");
        assert_eq!(demoted(&[&[], &[1, 3], &[]], &[]), [2], "its link with the leader counts");
        assert_eq!(choose((1, true), &reports(&[&[2], &[], &[]]), &[]), [(2, Demotion::BrokenLink)]);
    }

    #[test]
    fn the_node_that_cannot_fetch_is_suspected_first() {
        let stalled = |unreached| {
            let mut reports = reports(unreached);
            reports.values_mut().for_each(|report| report.cannot_fetch = !report.unreached.is_empty());
            reports
        };
        assert_eq!(choose((1, false), &stalled(&[&[], &[3], &[]]), &[]), [(2, Demotion::BrokenLink)]);
        assert!(is_to_blame(1, &stalled(&[&[2], &[], &[]])));
        assert!(!is_to_blame(1, &stalled(&[&[2], &[], &[2]])), "no node can fetch from 2");
        assert!(!is_to_blame(1, &stalled(&[&[2], &[1], &[]])), "2 would hand over, too");
        assert!(!is_to_blame(1, &reports(&[&[2], &[], &[]])), "2 gets no metadata");
    }

    #[test]
    fn the_leader_needs_links_with_a_majority() {
        let is_cut_off = |unreached| is_cut_off(1, &reports(unreached), &[1, 2, 3].into());
        assert!(is_cut_off(&[&[], &[1], &[1]]) && is_cut_off(&[&[3], &[1]]));
        assert!(is_cut_off(&[&[2, 3], &[], &[]]), "only large packets are lost");
        assert!(!is_cut_off(&[&[], &[1], &[]]) && !is_cut_off(&[&[2, 3]]));
    }
}
