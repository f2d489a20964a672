//! The sticky strategies: as balanced as the subscriptions allow, and members keep as many partitions as possible.
//!
//! Existing assignments stay if they are valid. Each free partition goes to the subscriber with the smallest share.
//! Then partitions move from larger to smaller shares until no move improves the balance. Each move reduces the sum of
//! squared share sizes, so this ends.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use headwater_record::TopicPartition;

use super::{Member, Shares, empty, partitions};

/// The latest claim on a partition.
#[derive(Clone, Copy)]
struct Claim {
    generation: i32,
    /// The index of the member; `None` if several members claim the partition.
    owner: Option<usize>,
}

/// Returns the owner of each partition, as an index into `members`. If several members claim a partition, the latest
/// generation wins; claims of the same generation cancel each other out.
pub(super) fn owners<'a>(members: &[&'a Member]) -> HashMap<&'a TopicPartition, usize> {
    let mut claims: HashMap<&TopicPartition, Claim> = HashMap::new();
    for (index, member) in members.iter().enumerate() {
        for partition in &member.owned {
            let own = Claim { generation: member.generation, owner: Some(index) };
            let claim = claims.entry(partition).or_insert(own);
            if claim.generation < member.generation {
                *claim = own;
            } else if claim.generation == member.generation && claim.owner != Some(index) {
                claim.owner = None;
            }
        }
    }
    claims.into_iter().filter_map(|(partition, claim)| Some((partition, claim.owner?))).collect()
}

pub(super) fn assign(members: &[&Member], counts: &BTreeMap<Arc<str>, usize>) -> Shares {
    let before = owners(members);
    let subscribers: HashMap<&Arc<str>, Vec<usize>> = counts
        .keys()
        .map(|topic| {
            (topic, (0..members.len()).filter(|index| members[*index].topics.contains(topic)).collect())
        })
        .collect();
    let mut sizes = vec![0_usize; members.len()];
    let mut held: BTreeMap<TopicPartition, usize> = BTreeMap::new();
    let mut free = Vec::new();
    for partition in partitions(counts) {
        let candidates = &subscribers[&partition.topic];
        match before.get(&partition).filter(|index| candidates.contains(index)) {
            Some(index) => {
                sizes[*index] += 1;
                held.insert(partition, *index);
            }
            None if candidates.is_empty() => {}
            None => free.push(partition),
        }
    }
    // Start with the partitions that have few subscribers; the others can even out the shares.
    free.sort_by_key(|partition| subscribers[&partition.topic].len());
    for partition in free {
        if let Some(index) = smallest(&subscribers[&partition.topic], &sizes) {
            sizes[index] += 1;
            held.insert(partition, index);
        }
    }
    balance(&mut held, &mut sizes, &subscribers, &before);
    let mut shares = empty(members);
    for (partition, index) in held {
        shares.entry(members[index].id.clone()).or_default().insert(partition);
    }
    shares
}

fn balance(
    held: &mut BTreeMap<TopicPartition, usize>,
    sizes: &mut [usize],
    subscribers: &HashMap<&Arc<str>, Vec<usize>>,
    before: &HashMap<&TopicPartition, usize>,
) {
    loop {
        let mut moved = false;
        // From the end, so that a member keeps its first partitions.
        for (partition, holder) in held.iter_mut().rev() {
            let candidates = &subscribers[&partition.topic];
            let own = before.get(partition).copied().filter(|index| candidates.contains(index));
            // Prefer the former owner if that improves the balance, otherwise the smallest share.
            let improves = |index: &usize| sizes[*index] + 1 < sizes[*holder];
            let target = own.filter(improves).or_else(|| smallest(candidates, sizes));
            let Some(target) = target.filter(improves) else { continue };
            sizes[*holder] -= 1;
            sizes[target] += 1;
            *holder = target;
            moved = true;
        }
        if !moved {
            return;
        }
    }
}

fn smallest(candidates: &[usize], sizes: &[usize]) -> Option<usize> {
    candidates.iter().copied().min_by_key(|index| sizes[*index])
}
