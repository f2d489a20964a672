//! Lets threads that change the same directory share its syncs.

use std::sync::atomic::{AtomicU64, Ordering};

use headwater_env::sync::Mutex;

/// The syncs of one directory, which are counted from 1.
#[derive(Default)]
pub(crate) struct SharedSync {
    started: AtomicU64,
    /// The last one that has succeeded. Locked during a sync.
    succeeded: Mutex<u64>,
}

/// Stands for a change that may not be durable yet.
#[must_use]
pub(crate) struct Change {
    earlier_syncs: u64,
}

impl SharedSync {
    /// Call this after a change.
    pub(crate) fn changed(&self) -> Change {
        Change { earlier_syncs: self.started.load(Ordering::SeqCst) }
    }

    /// Calls `sync`, unless one that has started after the change has succeeded.
    pub(crate) fn cover<E>(&self, change: Change, sync: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        let mut succeeded = self.succeeded.lock();
        if *succeeded <= change.earlier_syncs {
            let number = self.started.fetch_add(1, Ordering::SeqCst) + 1;
            sync()?;
            *succeeded = number;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_covers_the_changes_before_its_start() {
        let syncs = SharedSync::default();
        let needs_sync = |change| syncs.cover(change, || Err(())).is_err();
        let [first, second, third] = [(); 3].map(|()| syncs.changed());
        assert!(needs_sync(first));
        let mut during = None;
        let sync = || {
            during = Some(syncs.changed());
            Ok::<_, ()>(())
        };
        syncs.cover(second, sync).unwrap();
        assert!(!needs_sync(third));
        assert!(needs_sync(during.unwrap()));
    }
}
