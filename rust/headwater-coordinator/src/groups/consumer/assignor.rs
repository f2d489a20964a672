//! The assignors, which compute the target of a group.
//!
//! Members with the same subscription form a *class*. Most groups have one class, so the work depends on the number of
//! partitions plus the number of members, and not on their product.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use headwater_record::Uuid;

use crate::groups::Partitions;

/// How many classes `uniform` may examine to improve the balance. Only groups with hundreds of different subscriptions
/// reach this limit. All their partitions are assigned, and the next assignment continues to balance them.
const BALANCE_STEPS_MAX: usize = 20_000_000;

/// A way to divide partitions among the members of a consumer group (KIP-848).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assignor {
    /// Balances the number of partitions, and moves as few as it can.
    Uniform,
    /// Gives a member the same partition numbers of topics with equal sizes and subscribers.
    Range,
}

/// A topic to assign.
pub(super) struct Subscribed {
    pub(super) id: Uuid,
    pub(super) partitions: i32,
    /// The classes that subscribe to it: sorted, and at least one.
    pub(super) classes: Vec<usize>,
}

/// A member to assign to.
pub(super) struct Subscriber<'a> {
    /// Classes are numbered from 0, without gaps.
    pub(super) class: usize,
    /// Its last target. After an interrupted write, it can overlap with those of other members.
    pub(super) previous: &'a Partitions,
}

impl Assignor {
    /// Returns the name that clients and settings use.
    pub fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    /// Returns the assignor with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        [Assignor::Uniform, Assignor::Range].into_iter().find(|assignor| assignor.name() == name)
    }

    /// Returns the partitions of each member. `topics` are sorted by id.
    pub(super) fn assign(self, topics: &[Subscribed], members: &[Subscriber<'_>]) -> Vec<Partitions> {
        let targets = match self {
            Assignor::Uniform => uniform(topics, members),
            Assignor::Range => range(topics, members),
        };
        debug_assert_eq!(
            targets.iter().map(Partitions::len).sum::<usize>(),
            topics.iter().map(|topic| (0..topic.partitions).len()).sum::<usize>(),
            "each partition is assigned to one member"
        );
        targets
    }
}

fn range(topics: &[Subscribed], members: &[Subscriber<'_>]) -> Vec<Partitions> {
    let mut targets = vec![Partitions::new(); members.len()];
    let mut known: BTreeMap<&[usize], Vec<usize>> = BTreeMap::new();
    for topic in topics {
        let subscribes = |member: &usize| topic.classes.binary_search(&members[*member].class).is_ok();
        let subscribers =
            known.entry(&topic.classes).or_insert_with(|| (0..members.len()).filter(subscribes).collect());
        let mut indexes = 0..topic.partitions;
        for (rank, member) in subscribers.iter().enumerate().take(indexes.len()) {
            let count = indexes.len().div_ceil(subscribers.len() - rank);
            targets[*member].extend(indexes.by_ref().take(count).map(|index| (topic.id, index)));
        }
    }
    targets
}

/// A partition index and the position of its topic. Slots sort by partition first, so that a member takes and gives up
/// partitions evenly across all topics.
type Slot = (i32, usize);

fn uniform(topics: &[Subscribed], members: &[Subscriber<'_>]) -> Vec<Partitions> {
    let mut is_kept: Vec<Vec<bool>> =
        topics.iter().map(|topic| vec![false; (0..topic.partitions).len()]).collect();
    let mut held: Vec<Vec<Slot>> = Vec::with_capacity(members.len());
    for member in members {
        let mut kept: Vec<Slot> = Vec::new();
        for &(id, index) in member.previous {
            let Ok(topic) = topics.binary_search_by_key(&id, |topic| topic.id) else { continue };
            let Ok(position) = usize::try_from(index) else { continue };
            let is_subscribed = topics[topic].classes.binary_search(&member.class).is_ok();
            // The partition may no longer exist, or an earlier member may have kept it.
            if is_subscribed && is_kept[topic].get(position) == Some(&false) {
                is_kept[topic][position] = true;
                kept.push((index, topic));
            }
        }
        kept.sort_unstable();
        held.push(kept);
    }
    let mut loads = Loads::new(members, &held);
    // Topics with few subscribers leave the least choice, so they come first.
    let mut order: Vec<usize> = (0..topics.len()).collect();
    order.sort_by_key(|topic| topics[*topic].classes.len());
    for topic in order {
        for (index, _) in (0..).zip(&is_kept[topic]).filter(|(_, is_kept)| !**is_kept) {
            let Some((_, member)) = loads.lightest_for(&topics[topic]) else { break };
            held[member].push((index, topic));
            loads.change(member, 1);
        }
    }
    let mut steps = 0;
    while balance(topics, &mut held, &mut loads, &mut steps) {}
    held.iter()
        .map(|slots| slots.iter().map(|(index, topic)| (topics[*topic].id, *index)).collect())
        .collect()
}

/// Offers the partitions of the fullest members to subscribers that have at least two fewer. Members first offer those
/// that they got last, which they do not use yet. Returns whether any partition has moved.
fn balance(topics: &[Subscribed], held: &mut [Vec<Slot>], loads: &mut Loads, steps: &mut usize) -> bool {
    let lowest = loads.counts.iter().copied().min().unwrap_or(0);
    let mut fullest: BinaryHeap<(usize, usize)> = loads.counts.iter().copied().zip(0..).collect();
    let mut offered = Vec::new();
    let mut has_moved = false;
    while *steps < BALANCE_STEPS_MAX
        && let Some((load, member)) = fullest.pop()
        && load > lowest + 1
    {
        let Some(slot) = held[member].pop() else { continue };
        *steps += topics[slot.1].classes.len();
        match loads.lightest_for(&topics[slot.1]) {
            Some((lighter, taker)) if lighter + 1 < loads.counts[member] => {
                held[taker].push(slot);
                loads.change(taker, 1);
                loads.change(member, -1);
                has_moved = true;
            }
            _ => offered.push((member, slot)),
        }
        fullest.push((loads.counts[member], member));
    }
    for (member, slot) in offered.into_iter().rev() {
        held[member].push(slot);
    }
    has_moved
}

/// How many partitions each member has.
struct Loads {
    counts: Vec<usize>,
    class_of: Vec<usize>,
    /// The pairs of count and member in each class.
    ranked: Vec<BTreeSet<(usize, usize)>>,
    /// The least loaded entry of each class in `ranked`, for a fast search through many classes.
    lightest: Vec<(usize, usize)>,
}

impl Loads {
    fn new(members: &[Subscriber<'_>], held: &[Vec<Slot>]) -> Self {
        let classes = members.iter().map(|member| member.class + 1).max().unwrap_or(0);
        let mut loads = Loads {
            counts: held.iter().map(Vec::len).collect(),
            class_of: members.iter().map(|member| member.class).collect(),
            ranked: vec![BTreeSet::new(); classes],
            lightest: vec![(0, 0); classes],
        };
        for member in 0..members.len() {
            loads.change(member, 0);
        }
        loads
    }

    /// Returns the count and the position of the subscriber with the fewest partitions.
    fn lightest_for(&self, topic: &Subscribed) -> Option<(usize, usize)> {
        topic.classes.iter().map(|class| self.lightest[*class]).min_by_key(|(count, _)| *count)
    }

    fn change(&mut self, member: usize, by: isize) {
        let class = self.class_of[member];
        let count = &mut self.counts[member];
        self.ranked[class].remove(&(*count, member));
        *count = count.saturating_add_signed(by);
        self.ranked[class].insert((*count, member));
        self.lightest[class] = self.ranked[class].first().copied().unwrap_or_default();
    }
}
