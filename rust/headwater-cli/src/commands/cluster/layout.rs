//! Distributes replicas and preferred leaders over the nodes of a cluster.

use std::collections::{BTreeMap, BTreeSet};

use headwater_client::Node;
use headwater_client::admin::TopicDescription;
use headwater_record::TopicPartition;

/// The replicas of all partitions; the first of each is the preferred leader.
pub(crate) struct Layout<'a> {
    nodes: Nodes<'a>,
    partitions: BTreeMap<TopicPartition, Vec<i32>>,
}

/// Selects the replicas of a partition that count towards the load of their nodes.
type Counted = fn(&[i32]) -> &[i32];

/// The nodes of the cluster.
struct Nodes<'a> {
    /// The racks of all nodes. Those without one count as one rack, as in the controller.
    racks: BTreeMap<i32, Option<&'a str>>,
    /// The nodes that can get replicas.
    usable: BTreeSet<i32>,
}

impl Nodes<'_> {
    /// Returns how many of `replicas`, except the node itself, are in the rack of a node.
    fn in_rack(&self, id: i32, replicas: &[i32]) -> usize {
        replicas.iter().filter(|other| **other != id && self.racks.get(*other) == self.racks.get(&id)).count()
    }

    /// Returns how often each usable node occurs in `ids`.
    fn load<'a>(&self, ids: impl Iterator<Item = &'a i32>) -> BTreeMap<i32, usize> {
        let mut load: BTreeMap<i32, usize> = self.usable.iter().map(|id| (*id, 0)).collect();
        for id in ids {
            if let Some(count) = load.get_mut(id) {
                *count += 1;
            }
        }
        load
    }

    /// Returns the node for another replica: from the racks with the fewest `replicas`, the one with the lowest load.
    fn choose(&self, load: &BTreeMap<i32, usize>, replicas: &[i32]) -> Option<i32> {
        let free = self.usable.iter().copied().filter(|id| !replicas.contains(id));
        free.min_by_key(|id| (self.in_rack(*id, replicas), load.get(id).copied().unwrap_or(0)))
    }
}

impl<'a> Layout<'a> {
    pub(crate) fn new(nodes: &'a [Node], topics: &[TopicDescription]) -> Self {
        let mut partitions = BTreeMap::new();
        for topic in topics {
            for partition in &topic.partitions {
                let name = TopicPartition::new(topic.name.as_str(), partition.partition);
                partitions.insert(name, partition.replicas.clone());
            }
        }
        let racks = nodes.iter().map(|node| (node.id, node.rack.as_deref())).collect();
        let nodes = Nodes { racks, usable: nodes.iter().map(|node| node.id).collect() };
        Self { nodes, partitions }
    }

    /// Gives these nodes no further replicas.
    pub(crate) fn exclude(&mut self, ids: &[i32]) {
        self.nodes.usable.retain(|id| !ids.contains(id));
    }

    /// Returns the number of nodes that can get replicas.
    pub(crate) fn usable_nodes(&self) -> usize {
        self.nodes.usable.len()
    }

    /// Returns the number of racks that each partition is in.
    pub(crate) fn rack_counts(&self) -> Vec<usize> {
        let racks = |replicas: &Vec<i32>| -> BTreeSet<_> {
            replicas.iter().filter_map(|id| self.nodes.racks.get(id)).collect()
        };
        self.partitions.values().map(|replicas| racks(replicas).len()).collect()
    }

    pub(crate) fn into_partitions(self) -> BTreeMap<TopicPartition, Vec<i32>> {
        self.partitions
    }

    /// Adds replicas to each partition until it has `count`, if there are enough nodes.
    pub(crate) fn fill(&mut self, count: usize) {
        let mut load = self.load(|replicas| replicas);
        for replicas in self.partitions.values_mut() {
            while replicas.len() < count
                && let Some(id) = self.nodes.choose(&load, replicas)
            {
                replicas.push(id);
                *load.entry(id).or_default() += 1;
            }
        }
    }

    /// Replaces all replicas on the `drained` nodes, which must be excluded, by others.
    ///
    /// # Errors
    /// A partition for which there are too few nodes.
    pub(crate) fn drain(&mut self, drained: &[i32]) -> Result<(), TopicPartition> {
        let mut load = self.load(|replicas| replicas);
        for (partition, replicas) in &mut self.partitions {
            for index in 0..replicas.len() {
                if drained.contains(&replicas[index]) {
                    let staying: Vec<i32> =
                        replicas.iter().copied().filter(|id| !drained.contains(id)).collect();
                    let id = self.nodes.choose(&load, &staying).ok_or_else(|| partition.clone())?;
                    replicas[index] = id;
                    *load.entry(id).or_default() += 1;
                }
            }
        }
        Ok(())
    }

    /// Moves replicas out of racks that have more of a partition than necessary.
    pub(crate) fn spread_over_racks(&mut self) {
        let mut load = self.load(|replicas| replicas);
        let nodes = &self.nodes;
        for replicas in self.partitions.values_mut() {
            // Of the replicas in the fullest rack, a follower is moved, because it comes last.
            while let Some(index) =
                (0..replicas.len()).max_by_key(|index| nodes.in_rack(replicas[*index], replicas))
                && let Some(to) = nodes.choose(&load, replicas)
                && nodes.in_rack(to, replicas) < nodes.in_rack(replicas[index], replicas)
            {
                load.entry(replicas[index]).and_modify(|count| *count -= 1);
                *load.entry(to).or_default() += 1;
                replicas[index] = to;
            }
        }
    }

    /// Moves replicas, and then preferred leadership, from the nodes with the most to those with the fewest.
    pub(crate) fn even_out(&mut self) {
        self.even_out_by(
            |replicas| replicas,
            |nodes, replicas, from, to| {
                if replicas.contains(&to) {
                    return false;
                }
                let Some(index) = replicas.iter().position(|id| *id == from) else { return false };
                let mut others = replicas.clone();
                others.remove(index);
                if nodes.in_rack(to, &others) > nodes.in_rack(from, &others) {
                    return false;
                }
                replicas[index] = to;
                true
            },
        );
        self.even_out_by(
            |replicas| replicas.get(..1).unwrap_or_default(),
            |_, replicas, from, to| {
                let Some(index) = replicas.iter().position(|id| *id == to) else { return false };
                if replicas.first() != Some(&from) {
                    return false;
                }
                replicas.swap(0, index);
                true
            },
        );
    }

    /// Returns how many of the ids that `counted` selects belong to each node.
    fn load(&self, counted: Counted) -> BTreeMap<i32, usize> {
        self.nodes.load(self.partitions.values().flat_map(|replicas| counted(replicas)))
    }

    /// Gives all nodes about the same number of the ids that `counted` selects: first in each topic, because topics
    /// differ in size and traffic, then in total. `change` tries to move one id of a partition between two nodes, and
    /// returns whether it did.
    fn even_out_by(&mut self, counted: Counted, change: fn(&Nodes<'_>, &mut Vec<i32>, i32, i32) -> bool) {
        let nodes = &self.nodes;
        let mut topics: BTreeMap<&str, Vec<&mut Vec<i32>>> = BTreeMap::new();
        for (partition, replicas) in &mut self.partitions {
            topics.entry(&partition.topic).or_default().push(replicas);
        }
        let move_in = |topic: &mut Vec<&mut Vec<i32>>, from, to| {
            for replicas in topic {
                if change(nodes, replicas, from, to) {
                    return true;
                }
            }
            false
        };
        for topic in topics.values_mut() {
            let load = nodes.load(topic.iter().flat_map(|replicas| counted(replicas)));
            exchange(load, |from, to| move_in(topic, from, to));
        }
        let load = nodes.load(topics.values().flatten().flat_map(|replicas| counted(replicas)));
        exchange(load, |from, to| {
            for topic in topics.values_mut() {
                let count = |id| topic.iter().filter(|replicas| counted(replicas).contains(&id)).count();
                if count(from) > count(to) && move_in(topic, from, to) {
                    return true;
                }
            }
            false
        });
    }

    /// Returns the partitions whose replicas differ from those in `topics`, with their new replicas.
    pub(crate) fn changes(&self, topics: &[TopicDescription]) -> BTreeMap<TopicPartition, Vec<i32>> {
        let before = Layout::new(&[], topics).partitions;
        let changed = self
            .partitions
            .iter()
            .filter(|(partition, replicas)| before.get(*partition).is_some_and(|before| before != *replicas));
        changed.map(|(partition, replicas)| (partition.clone(), replicas.clone())).collect()
    }
}

/// Calls `try_move` with a node that has a high load and one that has a low load, until all have about the same or
/// nothing can be moved.
fn exchange(mut load: BTreeMap<i32, usize>, mut try_move: impl FnMut(i32, i32) -> bool) {
    // Pairs of nodes between which nothing could be moved. An attempt is slow with many partitions, so these are
    // skipped while other pairs make progress.
    let mut stuck = BTreeSet::new();
    let mut has_changed = false;
    loop {
        let mut pairs = Vec::new();
        for (from, most) in &load {
            let lighter =
                load.iter().filter(|(to, least)| **least + 1 < *most && !stuck.contains(&(*from, **to)));
            pairs.extend(lighter.map(|(to, least)| (most - least, *from, *to)));
        }
        let Some((_, from, to)) = pairs.into_iter().max() else {
            if !has_changed || stuck.is_empty() {
                return;
            }
            has_changed = false;
            stuck.clear();
            continue;
        };
        if try_move(from, to) {
            load.entry(from).and_modify(|count| *count -= 1);
            load.entry(to).and_modify(|count| *count += 1);
            has_changed = true;
        } else {
            stuck.insert((from, to));
        }
    }
}

#[cfg(test)]
mod tests {
    use headwater_client::PartitionMetadata;
    use headwater_record::Uuid;

    use super::*;

    fn node(id: i32, rack: Option<&str>) -> Node {
        Node { id, host: "localhost".to_owned(), port: 9092, rack: rack.map(str::to_owned) }
    }

    fn topic(replicas: &[&[i32]]) -> [TopicDescription; 1] {
        let partition = |(partition, replicas): (i32, &&[i32])| PartitionMetadata {
            partition,
            leader: replicas.first().copied(),
            leader_epoch: 0,
            replicas: replicas.to_vec(),
            isr: replicas.to_vec(),
            offline: Vec::new(),
        };
        let partitions = (0..).zip(replicas).map(partition).collect();
        [TopicDescription { name: "t".to_owned(), topic_id: Uuid::ZERO, internal: false, partitions }]
    }

    fn filled(replicas: &[&[i32]], nodes: &[Node], count: usize) -> Vec<Vec<i32>> {
        let topics = topic(replicas);
        let mut layout = Layout::new(nodes, &topics);
        layout.fill(count);
        layout.changes(&topics).into_values().collect()
    }

    #[test]
    fn new_replicas_spread_over_the_nodes() {
        let nodes = [0, 1, 2].map(|id| node(id, None));
        assert_eq!(filled(&[&[0], &[0], &[0], &[0, 1]], &nodes, 2), [[0, 2], [0, 1], [0, 2]]);
    }

    #[test]
    fn new_replicas_prefer_another_rack() {
        let nodes = [node(0, Some("a")), node(1, Some("a")), node(2, Some("b"))];
        assert_eq!(filled(&[&[0], &[2]], &nodes, 2), [[0, 2], [2, 1]]);
        assert_eq!(filled(&[&[0]], &nodes, 3), [[0, 2, 1]]);
    }

    #[test]
    fn a_new_node_gets_its_share_of_replicas_and_leaders() {
        let nodes = [1, 2, 3, 4].map(|id| node(id, None));
        let topics = topic(&[&[1, 2, 3][..]; 8]);
        let mut layout = Layout::new(&nodes, &topics);
        layout.even_out();
        assert_eq!(layout.load(|replicas| replicas).into_values().collect::<Vec<_>>(), [6; 4]);
        assert_eq!(layout.load(|replicas| &replicas[..1]).into_values().collect::<Vec<_>>(), [2; 4]);
        let balanced = layout.changes(&topics);
        layout.even_out();
        assert_eq!(layout.changes(&topics), balanced, "nothing is left to do");
    }

    #[test]
    fn each_topic_is_spread_and_so_is_the_total() {
        let nodes = [1, 2, 3, 4].map(|id| node(id, None));
        let named = |name: &str, count| TopicDescription {
            name: name.to_owned(),
            ..topic(&vec![&[1][..]; count])[0].clone()
        };
        let topics = [named("a", 49), named("b", 1), named("c", 1), named("d", 1), named("small", 4)];
        let mut layout = Layout::new(&nodes, &topics);
        layout.even_out();
        let small = layout.partitions.iter().filter(|(partition, _)| &*partition.topic == "small");
        assert_eq!(small.map(|(_, replicas)| replicas[0]).collect::<BTreeSet<_>>().len(), 4);
        assert_eq!(layout.load(|replicas| replicas).into_values().collect::<Vec<_>>(), [14; 4]);
        let balanced = layout.changes(&topics);
        layout.even_out();
        assert_eq!(layout.changes(&topics), balanced, "nothing is left to do");
    }

    #[test]
    fn replicas_stay_in_different_racks() {
        let nodes = [node(1, Some("a")), node(2, Some("b")), node(3, Some("b"))];
        let topics = topic(&[&[1, 2][..]; 6]);
        let mut layout = Layout::new(&nodes, &topics);
        layout.even_out();
        assert!(layout.partitions.values().all(|replicas| replicas.contains(&1)));
        assert_eq!(layout.load(|replicas| replicas)[&3], 3);
    }

    #[test]
    fn replicas_in_one_rack_are_spread_even_if_the_load_is_even() {
        let nodes = [(1, "a"), (2, "a"), (3, "b"), (4, "b"), (5, "c"), (6, "c")]
            .map(|(id, rack)| node(id, Some(rack)));
        let topics = topic(&[&[1, 2, 3], &[4, 5, 6], &[1, 3, 5], &[2, 4, 6]]);
        let mut layout = Layout::new(&nodes, &topics);
        layout.spread_over_racks();
        assert_eq!(layout.changes(&topics).len(), 2);
        layout.even_out();
        assert_eq!(layout.rack_counts(), [3; 4]);
        assert_eq!(layout.load(|replicas| replicas).into_values().collect::<Vec<_>>(), [2; 6]);
    }

    #[test]
    fn many_partitions_are_distributed_quickly() {
        let nodes = [(1, "a"), (2, "b"), (3, "c"), (4, "c")].map(|(id, rack)| node(id, Some(rack)));
        let topics = topic(&vec![&[1, 2, 3][..]; 10_000]);
        let mut layout = Layout::new(&nodes, &topics);
        layout.even_out();
        assert_eq!(layout.load(|replicas| replicas)[&4], 5_000);
    }

    #[test]
    fn a_drained_node_has_no_replicas() {
        let nodes = [1, 2, 3].map(|id| node(id, None));
        let topics = topic(&[&[1, 2, 4], &[4, 1, 3]]);
        let mut layout = Layout::new(&nodes, &topics);
        layout.drain(&[4]).unwrap();
        assert_eq!(layout.changes(&topics).into_values().collect::<Vec<_>>(), [[1, 2, 3], [2, 1, 3]]);
        let mut layout = Layout::new(&nodes[..2], &topics);
        assert_eq!(layout.drain(&[4]), Err(TopicPartition::new("t", 0)));
    }
}
