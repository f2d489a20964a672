//! Changes the role of replicas (leader or follower) when the metadata changes. This is a separate task, because a
//! failover must not wait until new logs are created.

use std::sync::Arc;

use headwater_controller::{MetadataImage, TopicImage, TopicsImage};
use headwater_env::Env;

use super::{Assignment, Partition};
use crate::node::Node;

/// Follows the metadata until the broker stops. New replicas take their first role when they are created.
pub(crate) async fn change_roles<E: Env>(node: Arc<Node<E>>) {
    let mut images = node.controller.watch();
    let mut before: Option<Arc<MetadataImage>> = None;
    loop {
        let image = images.borrow_and_update().clone();
        apply_roles(&node, before.as_deref(), &image);
        before = Some(image);
        tokio::select! { biased;
            () = node.stop.cancelled() => return,
            changed = images.changed() => if changed.is_err() { return },
        }
    }
}

/// Applies the differences between two images to the existing replicas, or the whole image if there is no earlier one.
pub(super) fn apply_roles<E: Env>(
    node: &Arc<Node<E>>,
    before: Option<&MetadataImage>,
    image: &MetadataImage,
) {
    let no_topics = TopicsImage::default();
    // The state of a broker matters to all partitions: it decides which followers can join an ISR.
    let before = before.filter(|before| Arc::ptr_eq(&before.brokers, &image.brokers));
    let before = before.map_or(&no_topics, |before| &before.topics);
    let table = node.partitions.load_full();
    let mut changed = Vec::new();
    for (old, new) in image.topics.changed_since(before) {
        let Some((topic, entry)) = new.and_then(|topic| Some((topic, table.topic_by_id(topic.id)?))) else {
            continue;
        };
        let is_changed = |partition: &&Arc<Partition<E>>| has_changed(old, topic, partition.id().partition);
        for partition in entry.online().filter(is_changed) {
            take_role(node, image, topic, partition);
            changed.push(partition);
        }
    }
    if !changed.is_empty() {
        node.replication.assign(&changed);
        // Coordinators follow at once.
        node.applied.send_modify(|_| {});
    }
}

fn has_changed(old: Option<&Arc<TopicImage>>, new: &TopicImage, index: i32) -> bool {
    let at = |topic: &TopicImage| topic.partitions.get(usize::try_from(index).ok()?).map(Arc::as_ptr);
    old.is_none_or(|old| old.min_insync_replicas != new.min_insync_replicas || at(old) != at(new))
}

/// Applies the role in the metadata to a replica. If its log is in use, a separate task waits for it: truncating a large
/// log takes seconds, and the roles of the other partitions must not wait for that.
pub(super) fn take_role<E: Env>(
    node: &Arc<Node<E>>,
    image: &MetadataImage,
    topic: &TopicImage,
    partition: &Arc<Partition<E>>,
) {
    let Some(assigned) = topic.partition(partition.id().partition) else { return };
    let assignment = Assignment::of(image, topic, assigned);
    if partition.take_role(&assignment, |leader| node.replication.flushes_of(leader)) {
        return;
    }
    let (node, partition) = (node.clone(), partition.clone());
    node.clone().spawn("change-role", async move {
        let changing = {
            let (node, partition) = (node.clone(), partition.clone());
            move || {
                partition.wait_to_take_role(
                    // The metadata may have changed while this task waited.
                    || current_assignment(&node.controller.image(), &partition),
                    |leader| node.replication.flushes_of(leader),
                );
            }
        };
        node.env.blocking(changing).await;
        node.replication.assign(&[&partition]);
        // Coordinators check again which partitions this broker leads.
        node.applied.send_modify(|_| {});
    });
}

/// Returns the role in the metadata, or `None` if the partition was deleted.
fn current_assignment<E: Env>(image: &MetadataImage, partition: &Partition<E>) -> Option<Assignment> {
    let topic = image.topics.by_id(partition.topic_id())?;
    Some(Assignment::of(image, topic, topic.partition(partition.id().partition)?))
}
