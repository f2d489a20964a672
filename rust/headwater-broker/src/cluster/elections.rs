//! Logs the changes of leaders, and reports unclean elections as [losses](super::losses).
//!
//! Every node that has registered derives them from the metadata, so they stay known if the node that has decided them
//! fails. Only that node counts them, as in Kafka. It also logs them if it has not registered yet: after an outage of the
//! whole cluster, no other node would.
//!
//! Partitions with the same change share a line, because a failed node may have led thousands.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use headwater_controller::{Controller, MetadataImage, NO_LEADER, PartitionImage, TopicImage};

use super::losses::{Cause, Losses, summary};

/// Reports the elections that one node decides or sees.
pub(crate) struct Elections {
    losses: Arc<Losses>,
    /// The index of the metadata after which [`watch`](Self::watch) logs them; `u64::MAX` until it is called.
    watched_after: AtomicU64,
}

impl Elections {
    pub(crate) fn new(losses: Arc<Losses>) -> Elections {
        Elections { losses, watched_after: AtomicU64::new(u64::MAX) }
    }

    /// Counts the unclean elections in a change that this node has committed as the leader of the metadata quorum.
    pub(crate) fn on_decision(&self, before: &MetadataImage, image: &MetadataImage) {
        let unclean = changes(before, image).filter(|change| change.is_unclean(image));
        self.losses.add_to_count(Cause::UncleanElection, unclean.count());
        if image.index <= self.watched_after.load(Ordering::Relaxed) {
            self.log(before, image);
        }
    }

    /// Returns a task that logs all elections after this call, until the controller stops.
    ///
    /// The metadata must be current. A node that catches up would report old elections as new ones.
    pub(crate) fn watch(self: Arc<Self>, controller: &Controller) -> impl Future<Output = ()> + use<> {
        let mut images = controller.watch();
        let mut before = controller.image();
        self.watched_after.store(before.index, Ordering::Relaxed);
        async move {
            loop {
                let image = images.borrow_and_update().clone();
                // The first image can be older than `before`, which is published a moment earlier.
                if image.index > before.index {
                    self.log(&before, &image);
                    before = image;
                }
                if images.changed().await.is_err() {
                    return;
                }
            }
        }
    }

    fn log(&self, before: &MetadataImage, image: &MetadataImage) {
        let mut by_leaders: BTreeMap<(i32, i32), Vec<String>> = BTreeMap::new();
        let mut by_description: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for change in changes(before, image) {
            if change.is_unclean(image) {
                by_description.entry(change.describe_unclean()).or_default().push(change.name());
            } else if change.new.leader != change.old.leader && image.brokers.len() > 1 {
                by_leaders.entry((change.old.leader, change.new.leader)).or_default().push(change.name());
            }
        }
        for ((old, new), names) in by_leaders {
            let partitions = summary(names.iter());
            tracing::info!(from = %node(old), to = %node(new), %partitions, "the leader has changed");
        }
        for (description, names) in by_description {
            self.losses.witness(Cause::UncleanElection, description, &names);
        }
    }
}

/// A partition in two images.
struct Change<'a> {
    topic: &'a TopicImage,
    index: usize,
    old: &'a PartitionImage,
    new: &'a PartitionImage,
}

/// Returns the partitions of the topics that differ between two images.
fn changes<'a>(before: &'a MetadataImage, image: &'a MetadataImage) -> impl Iterator<Item = Change<'a>> {
    let topics = image.topics.changed_since(&before.topics).filter_map(|(old, new)| old.zip(new));
    topics.flat_map(|(old_topic, topic)| {
        let partitions = old_topic.partitions.iter().zip(&topic.partitions).enumerate();
        partitions.map(move |(index, (old, new))| Change { topic, index, old, new })
    })
}

impl Change<'_> {
    fn name(&self) -> String {
        format!("{}-{}", self.topic.name, self.index)
    }

    fn is_unclean(&self, image: &MetadataImage) -> bool {
        // The leader of a mirror also starts an unclean epoch when it has truncated its log to copy it again.
        let is_recopied = || self.old.leader == self.new.leader && image.mirrors.get(self.topic.id).is_some();
        self.new.unclean_epoch != self.old.unclean_epoch && !is_recopied()
    }

    fn describe_unclean(&self) -> String {
        let leader = self.new.leader;
        // The elected node may have failed again before this one has seen the election.
        let elected = if leader == NO_LEADER { "a replica".to_owned() } else { format!("node {leader}") };
        let mut complete = [&self.old.isr[..], &self.old.elr].concat();
        complete.retain(|id| *id != leader);
        complete.sort_unstable();
        let others = Vec::from_iter(complete.iter().map(|id| format!("node {id}")));
        let reason = match others.is_empty() {
            true => "because no replica was known to have all records".to_owned(),
            false => format!("in place of {}", others.join(" or ")),
        };
        format!("an unclean election made {elected} the leader, {reason}")
    }
}

fn node(id: i32) -> String {
    if id == NO_LEADER { "none".to_owned() } else { id.to_string() }
}
