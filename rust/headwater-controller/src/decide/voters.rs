//! Which members of the metadata quorum vote.
//!
//! Voters are chosen one by one: nodes that stay in the cluster before those that leave it, then from the rack with the
//! fewest voters so far, then those that already vote. So the vote only moves if that is an improvement, and choosing
//! again gives the same result. Voters never change if the new ones would survive fewer failures than the old ones,
//! unless fewer voters were configured.

use std::collections::BTreeSet;

use crate::image::MetadataImage;
use crate::records::ConfigResourceKind;

/// The broker setting with the number of voters.
pub const VOTERS_SETTING: &str = "headwater.quorum.voters";
/// The default number of voters. Clusters with fewer nodes have one.
pub(crate) const VOTERS: usize = 3;
const VOTERS_MAX: usize = 5;

/// Whether a member stays in the cluster. Those that are listed first are preferred as voters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outlook {
    /// It runs, or has only been away briefly.
    Stays,
    /// It is about to be removed.
    Drained,
    /// It has been away for long, or was stopped after it was drained.
    Lost,
    /// Its node was unregistered, or has another directory by now.
    Removed,
}

/// A member of the quorum, as its leader sees it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Candidate<'a> {
    pub(crate) raft_id: u64,
    pub(crate) rack: Option<&'a str>,
    pub(crate) outlook: Outlook,
    pub(crate) is_voter: bool,
    pub(crate) is_leader: bool,
    /// Whether it answers, has the log, and its broker is active.
    pub(crate) is_up: bool,
}

impl Candidate<'_> {
    /// Returns whether it may keep its vote, or get one now.
    fn can_vote(&self) -> bool {
        match self.outlook {
            Outlook::Stays => self.is_voter || self.is_up,
            Outlook::Drained | Outlook::Lost => self.is_voter,
            Outlook::Removed => false,
        }
    }
}

/// Returns the configured number of voters, given the value that this node was started with and the current number.
///
/// Only a value for the whole cluster can lower it. Nodes may have been started with different values, and the number
/// would otherwise change with each leader.
pub(crate) fn configured(image: &MetadataImage, own: usize, current: usize) -> usize {
    let shared = image.configs.value(ConfigResourceKind::Broker, "", VOTERS_SETTING);
    shared.and_then(|value| value.trim().parse().ok()).unwrap_or(own.max(current))
}

/// Returns the raft ids of the next voters; `None` if they stay as they are.
pub(crate) fn choose(members: &[Candidate<'_>], configured: usize) -> Option<BTreeSet<u64>> {
    let voters: Vec<&Candidate<'_>> = members.iter().filter(|member| member.is_voter).collect();
    let size = size(members, voters.len(), configured);
    debug_assert!(size % 2 == 1, "the number of voters is odd");
    let mut chosen: Vec<&Candidate<'_>> = Vec::new();
    while chosen.len() < size {
        let is_free = |member: &&Candidate<'_>| chosen.iter().all(|other| other.raft_id != member.raft_id);
        let next = members.iter().filter(is_free).filter(|member| member.can_vote());
        // A single voter must be running.
        let next = next.filter(|member| size > 1 || member.is_up).min_by_key(|member| {
            let in_rack = chosen.iter().filter(|other| other.rack == member.rack).count();
            (member.outlook, in_rack, !member.is_voter, !member.is_up, !member.is_leader)
        });
        chosen.push(next?);
    }
    let needed = spare_votes(&voters).unwrap_or(0).min(configured / 2);
    let is_same = chosen.len() == voters.len() && chosen.iter().all(|member| member.is_voter);
    let is_safe = spare_votes(&chosen).is_some_and(|spare| spare >= needed);
    (is_safe && !is_same).then(|| chosen.iter().map(|member| member.raft_id).collect())
}

/// Returns how many members should vote. The number is odd, because one more voter would tolerate no more failures.
fn size(members: &[Candidate<'_>], voters: usize, configured: usize) -> usize {
    let is_available = |member: &&Candidate<'_>| match voters >= VOTERS_MAX {
        // A node whose disk is being replaced cannot vote yet, but soon will.
        true => member.outlook == Outlook::Stays || (member.outlook == Outlook::Drained && member.is_voter),
        false => member.outlook == Outlook::Stays && member.can_vote(),
    };
    if configured >= VOTERS_MAX && members.iter().filter(is_available).count() >= VOTERS_MAX {
        return VOTERS_MAX;
    }
    let nodes = members.iter().filter(|member| member.outlook != Outlook::Removed);
    // Drained nodes get no vote, so they only count if they have one.
    let nodes =
        nodes.filter(|member| voters >= VOTERS || member.is_voter || member.outlook == Outlook::Stays);
    if nodes.count() >= VOTERS { VOTERS } else { 1 }
}

/// Returns how many more of these voters can fail; `None` if no majority of them is up.
fn spare_votes(voters: &[&Candidate<'_>]) -> Option<usize> {
    let up = voters.iter().filter(|voter| voter.is_up && voter.outlook != Outlook::Removed).count();
    up.checked_sub(voters.len() / 2 + 1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Parses one word per member: its rack, then `V` for a voter, `*` for the leader, `-` if it is down, and `D`, `L`
    /// or `R` if it is drained, lost or removed.
    fn members(text: &str) -> Vec<Candidate<'_>> {
        let outlooks = [('D', Outlook::Drained), ('L', Outlook::Lost), ('R', Outlook::Removed)];
        let words = (1..).zip(text.split(' '));
        words
            .map(|(raft_id, word)| Candidate {
                raft_id,
                rack: Some(&word[..1]),
                outlook: outlooks
                    .iter()
                    .find(|(sign, _)| word.contains(*sign))
                    .map_or(Outlook::Stays, |one| one.1),
                is_voter: word.contains('V'),
                is_leader: word.contains('*'),
                is_up: !word.contains('-'),
            })
            .collect()
    }

    #[test]
    fn the_vote_moves_where_that_is_an_improvement() {
        for (text, configured, expected, reason) in [
            ("aV* a", 3, &[][..], "two nodes have one voter"),
            ("aV* a a-", 3, &[], "the third node is not ready"),
            ("aV* a a", 3, &[1, 2, 3], "three nodes have three"),
            ("aV* aV aV a a", 3, &[], "further nodes are learners"),
            ("aV* aV- aV a", 3, &[], "a voter restarts"),
            ("aV* aVL- aV a", 3, &[1, 3, 4], "a voter is lost"),
            ("aV* aVL- aV", 3, &[], "there is no other"),
            ("aV* aV aV aV", 3, &[1, 2, 3], "an even number"),
            ("aV aV* bV b c c", 3, &[2, 3, 5], "each rack gets a vote"),
            ("aV* aV bV b c-", 3, &[], "the third rack is down"),
            ("aV* aV aV b", 3, &[1, 2, 4], "two racks"),
            ("aV* a bV cV-", 3, &[], "a rack keeps its vote through a restart"),
            ("aV* bV cVD a c", 3, &[1, 2, 5], "the vote of a drained node stays in its rack"),
            ("aV* bV cVD a", 3, &[1, 2, 4], "or leaves it"),
            ("aV* aV aVD", 3, &[], "no node can take the vote"),
            ("aV* aV aVD aD", 3, &[], "nor can a drained one"),
            ("aV* aVD aVL- a", 3, &[1, 2, 4], "a lost voter is replaced before a drained one"),
            ("aV* aV aVR- a", 3, &[1, 2, 4], "a new directory replaces the old one in one change"),
            ("aVR aV aV*", 3, &[3], "only the leader votes when two nodes remain"),
            ("aVR* aV- aV", 3, &[3], "the leader leaves, and another node is down"),
            ("aV* aV aV a", 5, &[], "four nodes have three voters"),
            ("aV* aV bV a b c c", 5, &[1, 2, 3, 5, 6], "five voters in three racks"),
            ("aV* aV aV aV aVD", 5, &[], "three voters would survive fewer failures"),
            ("aV* aV aV aV aVL-", 5, &[1, 2, 3], "three voters survive as many"),
            ("aV* aV aV aV aVR- a-", 5, &[], "a disk is being replaced"),
            ("aV* aV bV bV cV", 3, &[1, 3, 5], "fewer were configured"),
            ("aV* aV bV bV cV-", 3, &[], "but not while one of them is down"),
        ] {
            let chosen: Vec<u64> = choose(&members(text), configured).into_iter().flatten().collect();
            assert_eq!(chosen, expected, "{text}: {reason}");
        }
    }

    proptest! {
        #[test]
        fn changes_come_to_an_end_and_never_weaken_the_quorum(
            words in prop::collection::vec("[abcd]V?(|||D|L|R)(|||-)", 0..8),
            configured in prop::sample::select(&[3_usize, 5][..]),
        ) {
            let text = ["aV*".to_owned()].into_iter().chain(words).collect::<Vec<_>>().join(" ");
            let mut members = members(&text);
            let spare = |members: &[Candidate<'_>]| {
                let spare = spare_votes(&members.iter().filter(|member| member.is_voter).collect::<Vec<_>>());
                spare.map(|spare| spare.min(configured / 2))
            };
            for _ in 0..3 {
                let Some(chosen) = choose(&members, configured) else { return Ok(()) };
                let before = spare(&members);
                members.iter_mut().for_each(|member| member.is_voter = chosen.contains(&member.raft_id));
                prop_assert!(spare(&members) >= before.max(Some(0)));
            }
            prop_assert!(false, "the voters still change");
        }
    }
}
