//! Decides what belongs to a log. The data directory and the folder of a partition may also have files of the user.
//!
//! A name such as `week-1` proves nothing. A folder is a directory's own if its `partition.metadata` says so:
//!
//! ```text
//!   version: 0
//!   topic_id: 4L6g3nShT-eMCtK--X86sw
//!   headwater_folder: orders-0 CQkJCQkJCQkJCQkJCQkJCQ      the name of the folder, and `directory.id`
//! ```
//!
//! Apache Kafka neither writes nor reads the last line. A copy of the folder has another name or another directory.
//! Inside a folder, only the files with the exact names that a log writes belong to it.

use std::io;
use std::path::{Path, PathBuf};

use headwater_env::crashsafe::{self, TEMPORARY_SUFFIX};
use headwater_env::{DirEntry, Disk, OpenMode};
use headwater_record::Uuid;

use crate::checkpoint::read_text;
use crate::descriptors::FileKind;
use crate::epoch_cache;
use crate::file_names::{CLEANED_SUFFIX, REBUILT_SUFFIX, SNAPSHOT_SUFFIX, parse_name};
use crate::replacement::Replacement;
use crate::segment_range::SegmentRange;

/// The file with the topic id.
pub(crate) const METADATA_FILE: &str = "partition.metadata";
/// Marks the folder of a log that may lack records at its end that it once had on stable storage.
pub(crate) const INCOMPLETE_FILE: &str = "headwater-incomplete";
/// Exists while a log is truncated. If the process is killed meanwhile, the next open syncs what was cut. Otherwise a
/// later power cut could bring the removed records back.
pub(crate) const TRUNCATION_FILE: &str = "truncation.tmp";

/// The content of `partition.metadata`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FolderMetadata {
    /// [`Uuid::ZERO`] if the log was deleted, and the folder only remains because it has other files.
    pub(crate) topic_id: Uuid,
    /// The name of the folder and the id of the data directory for which the file was written.
    origin: Option<(String, Uuid)>,
}

impl FolderMetadata {
    /// Creates the metadata for `folder`. A log outside a data directory has no `directory_id`.
    pub(crate) fn new(topic_id: Uuid, folder: &Path, directory_id: Option<Uuid>) -> Self {
        Self { topic_id, origin: directory_id.map(|id| (name_of(folder), id)) }
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut lines = text.strip_prefix("version: 0\ntopic_id: ")?.lines();
        let topic_id = lines.next()?.trim_end().parse().ok()?;
        let origin = lines.next().and_then(|line| {
            let (name, id) = line.strip_prefix("headwater_folder: ")?.rsplit_once(' ')?;
            Some((name.to_owned(), id.parse().ok()?))
        });
        Some(Self { topic_id, origin })
    }

    /// Returns `None` if the file is missing or damaged.
    pub(crate) fn read(disk: &Disk, folder: &Path) -> io::Result<Option<Self>> {
        Ok(read_text(disk, &folder.join(METADATA_FILE))?.as_deref().and_then(Self::parse))
    }

    pub(crate) fn write(&self, disk: &Disk, folder: &Path) -> io::Result<()> {
        crashsafe::write_file(disk, &folder.join(METADATA_FILE), self.text().as_bytes())
    }

    /// Like [`FolderMetadata::write`], but leaves the sync of the folder to the caller.
    pub(crate) fn write_new(&self, disk: &Disk, folder: &Path) -> io::Result<()> {
        crashsafe::replace_file(disk, &folder.join(METADATA_FILE), self.text().as_bytes())
    }

    fn text(&self) -> String {
        let mut text = format!("version: 0\ntopic_id: {}", self.topic_id);
        if let Some((name, directory_id)) = &self.origin {
            text += &format!("\nheadwater_folder: {name} {directory_id}");
        }
        text
    }

    /// Returns whether this data directory has written the file for this folder.
    pub(crate) fn is_own(&self, folder: &Path, directory_id: Uuid) -> bool {
        self.origin == Some((name_of(folder), directory_id))
    }

    /// Returns whether the file was written for a folder with another name.
    pub(crate) fn is_copy(&self, folder: &Path) -> bool {
        self.origin.as_ref().is_some_and(|(name, _)| *name != name_of(folder))
    }
}

fn name_of(folder: &Path) -> String {
    folder.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// The entries of a partition's folder.
pub(crate) struct Contents {
    /// The files of the log, sorted by name.
    pub(crate) own: Vec<PathBuf>,
    /// Whether the folder has anything else.
    pub(crate) has_others: bool,
}

impl Contents {
    pub(crate) fn list(disk: &Disk, folder: &Path) -> io::Result<Self> {
        let (own, others): (Vec<_>, Vec<_>) = disk.read_dir(folder)?.into_iter().partition(is_own_file);
        let own = own.into_iter().map(|entry| folder.join(entry.name)).collect();
        Ok(Self { own, has_others: !others.is_empty() })
    }

    pub(crate) fn has_segments(&self) -> bool {
        self.segments().next().is_some()
    }

    /// Returns whether its only segment, if it has one, is the empty one of a new log.
    pub(crate) fn is_new(&self, disk: &Disk) -> bool {
        let is_empty = |path| {
            disk.open(path, OpenMode::Read).and_then(|file| file.len()).is_ok_and(|length| length == 0)
        };
        self.segments().all(|(base_offset, path)| base_offset == 0 && is_empty(path))
    }

    fn segments(&self) -> impl Iterator<Item = (i64, &PathBuf)> {
        self.own.iter().filter_map(|path| match parse_name(&name_of(path)) {
            Some((base_offset, ".log")) => Some((base_offset, path)),
            _ => None,
        })
    }
}

fn is_own_file(DirEntry { name, is_dir }: &DirEntry) -> bool {
    !is_dir && (is_lasting_file(name) || is_temporary_file(name) || Replacement::parse(name).is_some())
}

fn is_lasting_file(name: &str) -> bool {
    match parse_name(name) {
        Some((_, suffix)) => {
            suffix == SNAPSHOT_SUFFIX || FileKind::ALL.iter().any(|kind| kind.suffix() == suffix)
        }
        None => {
            [METADATA_FILE, epoch_cache::FILE_NAME, INCOMPLETE_FILE].contains(&name)
                || SegmentRange::parse(name).is_some()
        }
    }
}

/// Returns whether a log writes a file with this name during a change, and no longer needs it after a crash.
pub(crate) fn is_temporary_file(name: &str) -> bool {
    let is_next_version = |suffix| name.strip_suffix(suffix).is_some_and(is_lasting_file);
    name == TRUNCATION_FILE
        || parse_name(name).is_some_and(|(_, suffix)| suffix == REBUILT_SUFFIX)
        || is_next_version(TEMPORARY_SUFFIX)
        || is_next_version(CLEANED_SUFFIX)
}
