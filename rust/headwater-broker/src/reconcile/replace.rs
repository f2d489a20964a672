//! Replaces the log of a damaged replica. The reconciler does this, so that it never overlaps with the deletion of the
//! same replica.

use std::sync::Arc;

use headwater_log::{LogIdentity, SegmentRebuild};
use headwater_record::Uuid;
use tokio::sync::{mpsc, oneshot};

use super::{Loaded, Reconciler, SlotRequest};
use crate::partition::{Slot, TopicEntry};

/// What a damaged log is replaced with.
pub(crate) enum NewLog {
    /// The same log with these segments.
    Rebuilt(Vec<SegmentRebuild>),
    /// An empty log, which then copies the leader's.
    Empty,
}

pub(super) struct Replacement {
    topic_id: Uuid,
    index: i32,
    log: NewLog,
    done: oneshot::Sender<bool>,
}

/// Sends replacements to the reconciler.
pub(crate) struct Replacements(pub(super) mpsc::Sender<Replacement>);

impl Replacements {
    /// Replaces the log of a replica. Returns `false` if the replica was removed, or if it must keep its records
    /// because no other replica has them.
    pub(crate) async fn replace(&self, topic_id: Uuid, index: i32, log: NewLog) -> bool {
        let (done, answer) = oneshot::channel();
        self.0.send(Replacement { topic_id, index, log, done }).await.is_ok() && answer.await.unwrap_or(false)
    }
}

impl Reconciler {
    pub(super) async fn replace(&mut self, Replacement { topic_id, index, log, done }: Replacement) {
        let table = self.context.partitions.table_owned();
        let (Some(entry), Some(topic)) =
            (table.topic_by_id(topic_id), self.image.topics.by_id(topic_id).cloned())
        else {
            return;
        };
        match entry.slots.get(index as usize) {
            Some(Slot::Online(old)) => {
                old.leave();
                self.context.replication.assign(&[old]);
            }
            Some(Slot::Offline) => {}
            _ => return,
        }
        // Report the loss only now that the replica has stopped fetching. The report begins a new leader epoch, in
        // which the leader forgets which offsets the old log has confirmed.
        let (rebuilt, is_replaced) = match log {
            NewLog::Rebuilt(segments) => (Some(segments), true),
            NewLog::Empty if self.report_lost(&topic, index).await => (None, true),
            NewLog::Empty => (Some(Vec::new()), false),
        };
        let settings = Arc::new(self.context.config.topic_settings(&self.image, &topic.name));
        let log_dir = self.context.partitions.log_dir.clone();
        let config = settings.log.clone();
        let identity = LogIdentity::new(topic.name.clone(), topic_id, index);
        let id = identity.topic_partition();
        let open = move || match rebuilt {
            Some(segments) => log_dir.reopen(identity, config, segments).map(Some),
            None => Ok(log_dir.delete_log(&identity.topic_partition()).map(|()| None)?),
        };
        let opened = self.context.env.blocking(open).await.transpose();
        let log = opened.map(|opened| Loaded::new(&self.context, &id, opened));

        // Use the latest metadata, because the new replica must not take an older role than the old one had. The next pass
        // applies all other changes.
        let image = self.context.cluster.controller.image();
        let topic = image.topics.by_id(topic_id).unwrap_or(&topic);
        let Some(partition) = topic.partition(index) else { return };
        let request = SlotRequest {
            is_ours: true,
            log,
            ..SlotRequest::new(self.context.cluster.node_id, index, partition)
        };
        let mut slots = entry.slots.clone();
        slots[index as usize] = self.build_slot(&image, topic, &settings, request).await;
        let new = Arc::new(TopicEntry { name: entry.name.clone(), id: topic_id, slots });
        let entries =
            table.topics().map(|entry| if entry.id == topic_id { new.clone() } else { entry.clone() });
        self.publish(entries.collect()).await;
        self.context.replication.assign(&new.replica(index).into_iter().collect::<Vec<_>>());
        done.send(is_replaced).ok();
    }
}
