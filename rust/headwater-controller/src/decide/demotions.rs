//! Decides from the reports of the nodes which of them are demoted, and whether the quorum's leader is cut off.
//!
//! Replication needs connections in both directions between all replicas of a partition. A node that lacks them with
//! the leader of the quorum loses its session. If two other nodes lack them, one of the two is demoted, so that it
//! leaves their common ISRs. So is a node that keeps its session because only large packets are lost.

use std::collections::{BTreeMap, BTreeSet};

use super::configs::ConfigPolicy;
use super::election::{Event, decide_change};
use crate::image::MetadataImage;
use crate::records::{Demotion, MetadataRecord};

/// The topic setting that says whether writes wait for the disk.
const FLUSH_SETTING: &str = "headwater.flush";

/// What a node has found out about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeReport {
    /// Whether its disk has been much slower than those of the others.
    pub has_slow_disk: bool,
    /// The nodes that have not answered it for a few seconds.
    pub unreached: Vec<i32>,
    /// Whether it has only answered for the last few seconds. The receiver of the report sets this.
    pub has_just_returned: bool,
}

/// The reports of the nodes that answer the leader of the quorum, and its own, by node id.
pub(crate) type Reports = BTreeMap<i32, NodeReport>;

/// Returns the pairs of reporting nodes of which one does not reach the other.
///
/// Leaves out nodes that have just returned, because the reports may still describe the time when they were away.
pub(crate) fn broken_links(reports: &Reports) -> BTreeSet<[i32; 2]> {
    let links =
        reports.iter().flat_map(|(id, report)| report.unreached.iter().map(move |other| [*id, *other]));
    links
        .filter(|link| link.iter().all(|id| reports.get(id).is_some_and(|report| !report.has_just_returned)))
        .map(|[one, other]| [one.min(other), one.max(other)])
        .collect()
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
    // The node with the most broken links goes first, so that few are needed.
    let rank = |id: &i32, broken: &BTreeSet<[i32; 2]>| {
        let links = broken.iter().filter(|link| link.contains(id)).count();
        (links, reports[id].has_slow_disk, earlier.iter().any(|(other, _)| other == id), *id)
    };
    let worst = |broken: &BTreeSet<[i32; 2]>| {
        let links = broken.iter().filter(|link| is_lasting || !link.contains(&leader));
        links.flatten().copied().filter(|id| *id != leader).max_by_key(|id| rank(id, broken))
    };
    while let Some(worst) = worst(&broken) {
        demoted.insert(worst, Demotion::BrokenLink);
        broken.retain(|link| !link.contains(&worst));
    }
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
    let can_lead = |id| image.brokers.is_active(id);
    for topic in image.topics.iter().filter(|_| !demoted.is_empty()) {
        let waits_for_disk =
            policy.configured(image, &topic.name, FLUSH_SETTING).is_none_or(|flush| flush != "none");
        for (index, partition) in (0..).zip(&topic.partitions) {
            let mut isr = partition.isr.clone();
            for (id, _) in
                demoted.iter().filter(|(_, reason)| waits_for_disk || *reason != Demotion::SlowDisk)
            {
                let others = isr.iter().filter(|other| *other != id && can_lead(**other)).count();
                if others >= partition.needed_in_sync(topic.min_insync_replicas) {
                    isr.retain(|other| other != id);
                }
            }
            if isr != partition.isr {
                let event = Event {
                    isr,
                    lost: None,
                    can_lead: &can_lead,
                    demoted,
                    can_stay: &|_| true,
                    unclean: false,
                };
                records.extend(
                    decide_change(topic, index, partition, event).map(MetadataRecord::PartitionChange),
                );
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
    fn the_leader_needs_links_with_a_majority() {
        let is_cut_off = |unreached| is_cut_off(1, &reports(unreached), &[1, 2, 3].into());
        assert!(is_cut_off(&[&[], &[1], &[1]]) && is_cut_off(&[&[3], &[1]]));
        assert!(is_cut_off(&[&[2, 3], &[], &[]]), "only large packets are lost");
        assert!(!is_cut_off(&[&[], &[1], &[]]) && !is_cut_off(&[&[2, 3]]));
    }
}
