//! Removes the folder of a partition: a durable rename, after which its files are deleted in the background, or kept.
//!
//! A folder that also has files of the user stays where it is, and only the files of the log are deleted. Its topic id is
//! erased last, so that the next start repeats an interrupted deletion.
//!
//! On Windows, a folder cannot be renamed while any file in it is open. The log is closed all the same, and the rename is
//! repeated until it succeeds. A new partition with the same name has to wait for it. If the process ends meanwhile,
//! the next start finds the folder of an unknown topic, as after a crash just before the removal.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use headwater_env::Disk;
use headwater_record::{TopicPartition, Uuid};

use super::{NAME_LENGTH_MAX, Shared};
use crate::context::open_failed;
use crate::error::StorageError;
use crate::folder::{Contents, FolderMetadata, METADATA_FILE};
use crate::pacing::HELD_RETRY;
use crate::replacement::ignore_missing;

/// What happens to the records in a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Removal {
    Delete,
    /// They are kept, in case someone needs them.
    SetAside,
}

impl Removal {
    /// Returns the end of the folder's new name, as in Kafka.
    fn suffix(self) -> &'static str {
        match self {
            Removal::Delete => "-delete",
            Removal::SetAside => "-stray",
        }
    }
}

/// The partitions whose folders could not be renamed yet. A task retries while there is an entry.
pub(super) type Delayed = BTreeMap<TopicPartition, Removal>;

impl Shared {
    /// Closes a log and renames its folder. Returns the new path, or `None` if it was not renamed. The rename
    /// is durable after [`Shared::note_removals`].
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
        // Do not wait for held files. A wait for each folder would delay the deletion of a large topic by minutes.
        let outcome = self.move_folder(&self.env.disk().with_patience(Duration::ZERO), partition, removal);
        if outcome.is_err() {
            // Keep the folder in the checkpoints, so that the next start does not take it for a copy that the user saved.
            self.checkpoints().carried.entry(partition.clone()).or_default();
        }
        match outcome {
            Err(error) if error.is_held() => {
                tracing::info!(%error, "removing the folder of a partition later");
                if delayed.insert(partition.clone(), removal).is_none() {
                    self.retry_later(partition.clone());
                }
                Ok(None)
            }
            Err(error) => Err(error),
            Ok(moved) => {
                delayed.remove(partition);
                Ok(moved)
            }
        }
    }

    /// Takes the removed folders out of the checkpoints, after [`Shared::finish_moves`]. These list every partition, so
    /// writing them after each folder of a large topic would take minutes.
    pub(super) fn note_removals(&self, removal: Removal, moved: Vec<PathBuf>) -> Result<(), StorageError> {
        self.finish_moves(removal, moved)?;
        match self.write_checkpoints() {
            // The names are already free, and deleting the files may free the space that the checkpoints need.
            Err(error @ StorageError::Temporary { .. }) => {
                tracing::warn!(%error, "writing checkpoints later");
                Ok(())
            }
            outcome => outcome,
        }
    }

    /// Makes the new names of these folders durable, and only then starts to delete their files.
    fn finish_moves(&self, removal: Removal, moved: Vec<PathBuf>) -> Result<(), StorageError> {
        if !moved.is_empty() {
            self.sync_directory()?;
        }
        for folder in moved.into_iter().filter(|_| removal == Removal::Delete) {
            self.flusher.pacer.remove_folder(folder);
        }
        Ok(())
    }

    /// Renames the folder of a partition if that was delayed.
    pub(super) fn finish_removal(&self, disk: &Disk, partition: &TopicPartition) -> Result<(), StorageError> {
        let mut delayed = self.delayed.lock();
        if let Some(&removal) = delayed.get(partition) {
            let moved = self.move_folder(disk, partition, removal)?;
            delayed.remove(partition);
            self.note_removals(removal, Vec::from_iter(moved))?;
        }
        Ok(())
    }

    /// Continues to delete the folders that an earlier process has renamed.
    pub(super) fn continue_deletions(&self) -> io::Result<()> {
        let mark = self.mark_of_moved();
        for entry in self.env.disk().read_dir(&self.directory)? {
            if entry.is_dir
                && let Some(rest) = entry.name.strip_suffix(Removal::Delete.suffix())
                && let Some((_, id)) = rest.rsplit_once('.')
                && id.starts_with(&mark)
            {
                self.flusher.pacer.remove_folder(self.directory.join(&entry.name));
            }
        }
        Ok(())
    }

    /// Tries the delayed renames for the last time.
    pub(super) fn finish_removals(&self) {
        let disk = self.env.disk().with_patience(Duration::ZERO);
        for (partition, removal) in std::mem::take(&mut *self.delayed.lock()) {
            let moved = self.move_folder(&disk, &partition, removal);
            if let Err(error) = moved.and_then(|moved| self.finish_moves(removal, Vec::from_iter(moved))) {
                tracing::warn!(%error, "cannot remove the folder of a partition, retrying at the next start");
            }
        }
    }

    fn retry_later(self: &Arc<Self>, partition: TopicPartition) {
        let weak = Arc::downgrade(self);
        let env = self.env.clone();
        self.env.spawn("log-removal", async move {
            loop {
                tokio::time::sleep(HELD_RETRY).await;
                let Some(shared) = weak.upgrade() else { return };
                let disk = env.disk().with_patience(Duration::ZERO);
                let partition = partition.clone();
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
        self.own_context().check_in_place()?;
        self.health.check()?;
        let folder = self.directory.join(partition.to_string());
        if self.folder_of(partition)?.is_none_or(|found| found != folder) {
            return Ok(None);
        }
        self.reserve.make_room();
        let context = self.own_context();
        let contents = Contents::list(disk, &folder).map_err(|error| open_failed(&folder, error))?;
        let moved = if removal == Removal::Delete && contents.has_others {
            self.delete_in_place(disk, &folder, contents.own)?;
            None
        } else {
            let moved = self.directory.join(self.name_of_moved(partition, removal));
            disk.rename(&folder, &moved).map_err(|error| context.write_failed(&folder, "rename", error))?;
            Some(moved)
        };
        self.checkpoints().carried.remove(partition);
        self.unopened.lock().remove(partition);
        Ok(moved)
    }

    /// Deletes the files of a log, and marks its folder as free for a new one.
    fn delete_in_place(&self, disk: &Disk, folder: &Path, files: Vec<PathBuf>) -> Result<(), StorageError> {
        let context = self.own_context();
        for path in files.iter().filter(|path| !path.ends_with(METADATA_FILE)) {
            ignore_missing(disk.remove_file(path))
                .map_err(|error| context.write_failed(path, "remove", error))?;
        }
        context.try_sync_dir(folder)?;
        FolderMetadata::new(Uuid::ZERO, folder, Some(self.id()))
            .write(disk, folder)
            .map_err(|error| context.write_failed(&folder.join(METADATA_FILE), "write", error))
    }

    /// Returns `<topic>-<partition>.<32 hexadecimal digits><suffix>`, with the topic truncated to fit into a file name.
    fn name_of_moved(&self, partition: &TopicPartition, removal: Removal) -> String {
        let suffix = format!(".{}{:016x}{}", self.mark_of_moved(), self.env.random_u64(), removal.suffix());
        let mut name = partition.to_string();
        name.truncate(name.floor_char_boundary(NAME_LENGTH_MAX - suffix.len()));
        name + &suffix
    }

    /// Returns the first 16 digits in the name of a moved folder. They come from `directory.id`, and so prove that this
    /// directory has moved it.
    fn mark_of_moved(&self) -> String {
        format!("{:016x}", u128::from_be_bytes(*self.id().as_bytes()) >> 64)
    }
}
