//! Removes the folder of a partition: a durable rename, after which its files are deleted in the background, or kept.
//!
//! On Windows, a folder cannot be renamed while any file in it is open. The log is closed all the same, and the rename is
//! repeated until it succeeds. A new partition with the same name has to wait for it. If the process ends meanwhile,
//! the next start finds the folder of an unknown topic, as after a crash just before the removal.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use headwater_env::{Disk, crashsafe};
use headwater_record::{TopicPartition, Uuid};

use super::{NAME_LENGTH_MAX, Shared, metadata};
use crate::error::StorageError;
use crate::pacing::HELD_RETRY;

/// What happens to the records in a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Removal {
    Delete,
    /// They are kept, in case someone needs them.
    SetAside,
}

/// The partitions whose folders could not be renamed yet. A task retries while there is an entry.
pub(super) type Delayed = BTreeMap<TopicPartition, Removal>;

impl Shared {
    /// Closes a log and renames its folder. Returns the new path, or `None` if there is no folder or it is held.
    pub(super) fn remove_folder(
        self: &Arc<Self>,
        partition: &TopicPartition,
        removal: Removal,
    ) -> Result<Option<PathBuf>, StorageError> {
        self.health.check()?;
        let log = self.logs().remove(partition);
        if let Some(log) = log {
            log.abandon();
        }
        let mut delayed = self.delayed.lock();
        // Waiting for each folder would delay the deletion of a large topic by minutes.
        match self.move_folder(&self.env.disk().with_patience(Duration::ZERO), partition, removal) {
            Err(error) if error.is_held() => {
                tracing::info!(%error, "removing the folder of a partition later");
                if delayed.insert(partition.clone(), removal).is_none() {
                    self.retry_later(partition.clone());
                }
                Ok(None)
            }
            outcome => outcome.inspect(|_| _ = delayed.remove(partition)),
        }
    }

    /// Renames the folder of a partition if that was delayed.
    pub(super) fn finish_removal(&self, disk: &Disk, partition: &TopicPartition) -> Result<(), StorageError> {
        let mut delayed = self.delayed.lock();
        if let Some(removal) = delayed.get(partition) {
            self.move_folder(disk, partition, *removal)?;
            delayed.remove(partition);
        }
        Ok(())
    }

    /// Tries the delayed renames for the last time.
    pub(super) fn finish_removals(&self) {
        let disk = self.env.disk().with_patience(Duration::ZERO);
        for (partition, removal) in std::mem::take(&mut *self.delayed.lock()) {
            if let Err(error) = self.move_folder(&disk, &partition, removal) {
                tracing::warn!(%error, "cannot remove the folder of a partition, retrying at the next start");
            }
        }
    }

    fn retry_later(self: &Arc<Self>, partition: TopicPartition) {
        let (weak, env) = (Arc::downgrade(self), self.env.clone());
        self.env.spawn("log-removal", async move {
            loop {
                tokio::time::sleep(HELD_RETRY).await;
                let Some(shared) = weak.upgrade() else { return };
                let (disk, partition) = (env.disk().with_patience(Duration::ZERO), partition.clone());
                let outcome = env.blocking(move || shared.finish_removal(&disk, &partition)).await;
                if !matches!(outcome, Err(StorageError::Temporary { .. })) {
                    return;
                }
            }
        });
    }

    fn move_folder(
        &self,
        disk: &Disk,
        partition: &TopicPartition,
        removal: Removal,
    ) -> Result<Option<PathBuf>, StorageError> {
        self.health.check()?;
        let folder = self.directory.join(partition.to_string());
        if self.folder_of(partition)?.is_none_or(|found| found != folder) {
            return Ok(None);
        }
        self.reserve.make_room();
        let why = if removal == Removal::Delete { "delete" } else { "stray" };
        let moved = self.directory.join(name_of_moved(partition, &metadata::random_uuid(&self.env), why));
        let context = self.own_context();
        crashsafe::rename(disk, &folder, &moved)
            .map_err(|error| context.write_failed(&folder, "rename", error))?;
        self.checkpoints().carried.remove(partition);
        self.unopened.lock().remove(partition);
        match self.write_checkpoints() {
            // The folder is already renamed. Continue, because deleting it may free the space that the checkpoints
            // need.
            Err(error @ StorageError::Temporary { .. }) => {
                tracing::warn!(%error, "writing checkpoints later")
            }
            other => other?,
        }
        if removal == Removal::Delete {
            self.flusher.pacer.remove_folder(moved.clone());
        }
        Ok(Some(moved))
    }
}

/// Returns `<topic>-<partition>.<uuid in hex>-<why>`, with the topic truncated to fit into a file name.
fn name_of_moved(partition: &TopicPartition, id: &Uuid, why: &str) -> String {
    use std::fmt::Write;
    let mut suffix = String::from(".");
    for byte in id.as_bytes() {
        // Writing into a String cannot fail.
        write!(suffix, "{byte:02x}").ok();
    }
    suffix.push('-');
    suffix.push_str(why);
    let mut name = partition.to_string();
    let mut length = name.len().min(NAME_LENGTH_MAX - suffix.len());
    while !name.is_char_boundary(length) {
        length -= 1;
    }
    name.truncate(length);
    name + &suffix
}
