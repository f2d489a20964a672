//! Changes the role of replicas (leader or follower) when the metadata changes. This is a separate task, because a
//! failover must not wait until new logs are created.

use std::sync::Arc;

use headwater_controller::{Controller, MetadataImage, TopicImage, TopicsImage};
use headwater_env::Env;

use crate::metrics::Metrics;
use crate::partition::{Assignment, LocalPartitions, Partition};
use crate::replication::Replication;
use crate::tasks::Tasks;

/// Applies the roles in the metadata to the replicas of this broker.
pub(crate) struct RoleChanges {
    pub(crate) env: Env,
    pub(crate) tasks: Arc<Tasks>,
    pub(crate) controller: Controller,
    pub(crate) partitions: Arc<LocalPartitions>,
    pub(crate) replication: Arc<Replication>,
    pub(crate) metrics: Metrics,
}

impl RoleChanges {
    /// Follows the metadata until the broker stops. New replicas take their first role when they are created.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut images = self.controller.watch();
        let mut before: Option<Arc<MetadataImage>> = None;
        loop {
            let image = images.borrow_and_update().clone();
            self.apply(before.as_deref(), &image);
            if let Some(before) = &before {
                self.count_isr_changes(before, &image);
            }
            before = Some(image);
            tokio::select! { biased;
                () = self.tasks.stop.cancelled() => return,
                changed = images.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Counts the ISR changes of the partitions that this broker leads afterwards, so that only one broker counts each.
    fn count_isr_changes(&self, before: &MetadataImage, image: &MetadataImage) {
        let node_id = self.partitions.log_dir.node_id();
        let has_other = |isr: &[i32], other: &[i32]| u64::from(isr.iter().any(|id| !other.contains(id)));
        let topics = image.topics.changed_since(&before.topics).filter_map(|(old, new)| old.zip(new));
        for (old, new) in topics.filter(|(old, new)| old.id == new.id) {
            for (old, new) in old.partitions.iter().zip(&new.partitions) {
                if new.leader == node_id && !Arc::ptr_eq(old, new) {
                    self.metrics.isr_shrinks.inc_by(has_other(&old.isr, &new.isr));
                    self.metrics.isr_expands.inc_by(has_other(&new.isr, &old.isr));
                }
            }
        }
    }

    /// Applies the differences between two images to the existing replicas, or the whole image if there is no earlier
    /// one.
    pub(super) fn apply(self: &Arc<Self>, before: Option<&MetadataImage>, image: &MetadataImage) {
        let no_topics = TopicsImage::default();
        // The state of a broker matters to all partitions: it decides which followers can join an ISR.
        let before = before.filter(|before| Arc::ptr_eq(&before.brokers, &image.brokers));
        let before = before.map_or(&no_topics, |before| &before.topics);
        let table = self.partitions.table_owned();
        let mut changed = Vec::new();
        for (old, new) in image.topics.changed_since(before) {
            let Some(topic) = new else { continue };
            let Some(entry) = table.topic_by_id(topic.id) else { continue };
            let is_changed = |partition: &&Arc<Partition>| has_changed(old, topic, partition.id().partition);
            for partition in entry.online().filter(is_changed) {
                self.take_role(image, topic, partition);
                changed.push(partition);
            }
        }
        if !changed.is_empty() {
            self.replication.assign(&changed);
            // Load and unload coordinators without waiting for the next partition table.
            self.partitions.notify_roles_changed();
        }
    }

    /// Applies the role in the metadata to a replica. If its log is in use, a separate task waits for it: truncating a
    /// large log takes seconds, and the roles of the other partitions must not wait for that.
    pub(super) fn take_role(
        self: &Arc<Self>,
        image: &MetadataImage,
        topic: &TopicImage,
        partition: &Arc<Partition>,
    ) {
        let Some(assigned) = topic.partition(partition.id().partition) else { return };
        let assignment = Assignment::of(image, topic, assigned);
        if partition.take_role(&assignment, |leader| self.replication.flushes_of(leader)) {
            return;
        }
        let roles = self.clone();
        let partition = partition.clone();
        self.tasks.spawn("change-role", async move {
            let changing = {
                let roles = roles.clone();
                let partition = partition.clone();
                move || {
                    partition.wait_to_take_role(
                        // The metadata may have changed while this task waited.
                        || current_assignment(&roles.controller.image(), &partition),
                        |leader| roles.replication.flushes_of(leader),
                    );
                }
            };
            roles.env.blocking(changing).await;
            roles.replication.assign(&[&partition]);
            // Coordinators check again which partitions this broker leads.
            roles.partitions.notify_roles_changed();
        });
    }
}

/// Returns the role in the metadata, or `None` if the partition was deleted.
fn current_assignment(image: &MetadataImage, partition: &Partition) -> Option<Assignment> {
    let topic = image.topics.by_id(partition.topic_id())?;
    Some(Assignment::of(image, topic, topic.partition(partition.id().partition)?))
}

fn has_changed(old: Option<&Arc<TopicImage>>, new: &TopicImage, index: i32) -> bool {
    let at = |topic: &TopicImage| topic.partitions.get(usize::try_from(index).ok()?).map(Arc::as_ptr);
    old.is_none_or(|old| old.min_insync_replicas != new.min_insync_replicas || at(old) != at(new))
}
