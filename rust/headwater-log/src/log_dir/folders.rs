//! Finds the folders of partitions among the entries of a data directory. [`crate::folder`] explains the proof.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use headwater_env::Disk;
use headwater_macros::boxed;
use headwater_record::{TopicPartition, Uuid};

use super::metadata::Metadata;
use super::offsets::{Offsets, StoredOffsets};
use super::{LogDir, Shared};
use crate::context::read_failed;
use crate::error::OpenError;
use crate::folder::{Contents, FolderMetadata};

/// A folder with the name of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundLog {
    /// The partition, from the folder's name.
    pub topic_partition: TopicPartition,
    /// The topic id, from `partition.metadata`; `None` if the file is missing or damaged, or was written for a folder
    /// with another name.
    pub topic_id: Option<Uuid>,
    /// Whether `partition.metadata` proves that this data directory has created the folder.
    pub is_own: bool,
    /// Whether the checkpoints list the partition. They do not list a new one at once.
    pub is_listed: bool,
    /// The folder.
    pub folder: PathBuf,
}

/// Returns the folders that may have a log. Leaves out those whose log was deleted.
pub(super) fn candidates(
    disk: &Disk,
    directory: &Path,
    id: Option<Uuid>,
    listed: &Offsets,
) -> io::Result<Vec<FoundLog>> {
    let mut found = Vec::new();
    for entry in disk.read_dir(directory)?.into_iter().filter(|entry| entry.is_dir) {
        let Some(topic_partition) = TopicPartition::from_folder_name(&entry.name) else { continue };
        let folder = directory.join(&entry.name);
        // An unreadable file is reported if the log is opened.
        let metadata = FolderMetadata::read(disk, &folder).ok().flatten();
        if metadata.as_ref().is_some_and(|metadata| metadata.topic_id.is_zero()) {
            continue;
        }
        let is_own = metadata.as_ref().zip(id).is_some_and(|(metadata, id)| metadata.is_own(&folder, id));
        let topic_id =
            metadata.filter(|metadata| !metadata.is_copy(&folder)).map(|metadata| metadata.topic_id);
        let is_listed = listed.contains_key(&topic_partition);
        found.push(FoundLog { topic_partition, topic_id, is_own, is_listed, folder });
    }
    Ok(found)
}

/// Returns the logs in a data directory, for callers that do not have the metadata of the cluster. Blocking.
///
/// These are the folders that the directory has created, or that its checkpoints list. Apache Kafka does not mark its
/// folders, so in a directory without marked ones, each folder with a topic id or a segment counts.
///
/// # Errors
/// If the directory cannot be listed.
pub fn find_logs(disk: &Disk, directory: &Path) -> io::Result<Vec<FoundLog>> {
    // Ignore damage of these files, because the callers report it.
    let id = Metadata::read(disk, directory).ok().flatten().map(|metadata| metadata.directory_id);
    let listed = StoredOffsets::read(disk, directory).unwrap_or_default().offsets;
    let mut found = candidates(disk, directory, id, &listed)?;
    let has_marks = found.iter().any(|one| one.is_own);
    let looks_like_log = |one: &FoundLog| {
        one.topic_id.is_some() || Contents::list(disk, &one.folder).is_ok_and(|files| files.has_segments())
    };
    found.retain(|one| one.is_own || one.is_listed || (!has_marks && looks_like_log(one)));
    // Leave out an unlisted folder whose topic id differs from that of the listed ones. The user may have put back the
    // folder of an earlier topic with the same name.
    let listed_ids = found.iter().filter(|one| one.is_listed);
    let listed_ids: BTreeMap<_, _> =
        listed_ids.filter_map(|one| Some((one.topic_partition.topic.clone(), one.topic_id?))).collect();
    found.retain(|one| {
        one.is_listed || listed_ids.get(&one.topic_partition.topic).is_none_or(|id| Some(*id) == one.topic_id)
    });
    Ok(found)
}

/// Up to this many names are looked up one by one. For more, it is faster to list the directory.
const LOOKUPS_MAX: usize = 1000;

impl LogDir {
    /// Returns the partitions that cannot be created, because a file or folder of someone else has their name. `topics`
    /// has valid topic names and their numbers of partitions. The errors are [`OpenError::Foreign`].
    #[boxed]
    pub async fn taken_names(&self, topics: Vec<(String, usize)>) -> Vec<(TopicPartition, OpenError)> {
        let this = self.clone();
        self.0.env.blocking(move || this.list_taken_names(&topics)).await
    }

    fn list_taken_names(&self, topics: &[(String, usize)]) -> Vec<(TopicPartition, OpenError)> {
        let mut taken = Vec::new();
        for partition in self.possibly_taken(topics) {
            if self.log(&partition).is_none()
                && let Err(error @ OpenError::Foreign { .. }) = self.0.check_unused(&partition)
            {
                taken.push((partition, error));
            }
        }
        taken
    }

    /// Returns all partitions of `topics` if they are few, or else those whose names the directory lists.
    fn possibly_taken(&self, topics: &[(String, usize)]) -> Vec<TopicPartition> {
        if topics.iter().map(|(_, count)| *count).fold(0, usize::saturating_add) <= LOOKUPS_MAX {
            let partitions = topics.iter().flat_map(|(topic, count)| {
                (0..).take(*count).map(|index| TopicPartition::new(topic.as_str(), index))
            });
            return partitions.collect();
        }
        let key =
            |topic: &str| if self.ignores_case() { topic.to_ascii_lowercase() } else { topic.to_owned() };
        let by_key = BTreeMap::from_iter(topics.iter().map(|wanted| (key(&wanted.0), wanted)));
        let wanted = |listed: TopicPartition| {
            let (topic, count) = by_key.get(&key(&listed.topic))?;
            let is_wanted = usize::try_from(listed.partition).is_ok_and(|index| index < *count);
            is_wanted.then(|| TopicPartition::new(topic.as_str(), listed.partition))
        };
        // If the directory cannot be listed, the creation of a log reports that.
        let entries = self.0.env.disk().read_dir(self.path()).unwrap_or_default();
        entries
            .iter()
            .filter_map(|entry| TopicPartition::from_folder_name(&entry.name))
            .filter_map(wanted)
            .collect()
    }
}

impl Shared {
    /// Checks that a new log can use the folder of `partition`: it is missing, or empty, or remains of a deleted log.
    pub(super) fn check_unused(&self, partition: &TopicPartition) -> Result<(), OpenError> {
        let disk = self.env.disk();
        let folder = self.directory.join(partition.to_string());
        let Some(found) = self.folder_of(partition)? else { return Ok(()) };
        let read = || Ok((Contents::list(disk, &found)?, FolderMetadata::read(disk, &found)?));
        let (contents, metadata) = match read() {
            Err(error) if is_not_a_usable_folder(&error) => return Err(OpenError::Foreign { folder: found }),
            read => read.map_err(|error| read_failed(&found, error))?,
        };
        let is_free = match metadata {
            Some(metadata) if !metadata.is_own(&found, self.id()) => false,
            Some(_) if found != folder => return Err(OpenError::NameTaken { folder, other: found }),
            Some(metadata) if metadata.topic_id.is_zero() && !contents.has_segments() => true,
            Some(_) => return Err(OpenError::Exists { folder }),
            // A crash during the creation of a log leaves such a folder.
            None => found == folder && !contents.has_others && contents.is_new(disk),
        };
        if is_free { Ok(()) } else { Err(OpenError::Foreign { folder: found }) }
    }
}

fn is_not_a_usable_folder(error: &io::Error) -> bool {
    use io::ErrorKind::{
        FileTooLarge, InvalidInput, IsADirectory, NotADirectory, NotFound, PermissionDenied,
    };
    matches!(error.kind(), NotADirectory | NotFound | PermissionDenied)
        // `partition.metadata` is not a small, regular file.
        || matches!(error.kind(), FileTooLarge | InvalidInput | IsADirectory)
}
