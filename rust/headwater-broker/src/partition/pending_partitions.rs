//! A set of partitions that a task has to process.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use headwater_env::sync::{Mutex, MutexGuard};
use headwater_record::Uuid;
use tokio::sync::Notify;

/// A set of partitions, by topic id and index. A single task waits for entries and takes them.
#[derive(Debug, Default)]
pub(crate) struct PendingPartitions {
    partitions: Mutex<BTreeSet<(Uuid, i32)>>,
    changed: Notify,
}

impl PendingPartitions {
    /// Adds a partition.
    pub(crate) fn mark(&self, topic_id: Uuid, partition: i32) {
        if self.lock().insert((topic_id, partition)) {
            self.changed.notify_one();
        }
    }

    /// Takes all partitions, without waiting for any.
    pub(crate) fn take_now(&self) -> BTreeSet<(Uuid, i32)> {
        std::mem::take(&mut *self.lock())
    }

    /// Waits for partitions and takes them all.
    pub(crate) async fn take(&self) -> BTreeSet<(Uuid, i32)> {
        loop {
            let taken = self.take_now();
            if !taken.is_empty() {
                return taken;
            }
            self.changed.notified().await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<(Uuid, i32)>> {
        self.partitions.lock()
    }
}

/// The sets that a partition adds itself to on its next change. Each registration fires only once, so sets that are no
/// longer used do not accumulate.
#[derive(Debug, Default)]
pub(super) struct Watchers(Mutex<Vec<Weak<PendingPartitions>>>);

impl Watchers {
    /// Adds a set, unless it was already added.
    pub(super) fn add(&self, pending: &Arc<PendingPartitions>) {
        let mut watchers = self.lock();
        watchers.retain(|watcher| watcher.strong_count() > 0);
        if !watchers.iter().any(|watcher| watcher.as_ptr() == Arc::as_ptr(pending)) {
            watchers.push(Arc::downgrade(pending));
        }
    }

    /// Adds the partition to all registered sets, and unregisters them.
    pub(super) fn mark(&self, topic_id: Uuid, partition: i32) {
        let watchers = std::mem::take(&mut *self.lock());
        for pending in watchers.iter().filter_map(Weak::upgrade) {
            pending.mark(topic_id, partition);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Weak<PendingPartitions>>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_marked_once_in_each_set() {
        let watchers = Watchers::default();
        let pending = Arc::new(PendingPartitions::default());
        watchers.add(&Arc::default());
        watchers.add(&pending);
        watchers.add(&pending);
        assert_eq!(watchers.lock().len(), 1, "the first set no longer exists");
        watchers.mark(Uuid::ZERO, 3);
        assert_eq!(pending.take_now(), BTreeSet::from([(Uuid::ZERO, 3)]));
        watchers.mark(Uuid::ZERO, 3);
        assert_eq!(pending.take_now(), BTreeSet::new());
    }
}
