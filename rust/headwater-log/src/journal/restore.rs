//! Writes the content of the journal to the segments, before the logs are opened.
//!
//! After a power failure, the segments may lack bytes that the journal has. Restoring twice has the same result as
//! restoring once.
//!
//! If a segment cannot be written, its entries move to a separate file, `headwater-<partition>.unrestored`. Only
//! that log stays closed, and the next start tries again.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use headwater_env::{Disk, DiskFile, OpenMode, crashsafe};
use headwater_record::TopicPartition;

use super::entry::{self, Entry, entries};
use super::{Journal, PREFIX, file_path, numbers};
use crate::aligned_buffer::AlignedBuffer;
use crate::descriptors::FileKind;
use crate::error::{Damage, StorageError};
use crate::file_names;
use crate::log::mark_incomplete;
use crate::log_dir::find_logs;

/// Upper bound for the size of a journal file. Larger files were not written by this program.
const FILE_SIZE_MAX: usize = 1 << 30;
/// Bytes copied at once.
const CHUNK_SIZE: usize = 1 << 20;

/// Suffix and file number of the entries that could not be restored.
const UNRESTORED: (&str, u64) = (".unrestored", u64::MAX);

/// Bytes of a journal file that belong to a segment.
#[derive(Clone, Debug)]
struct Piece {
    journal: PathBuf,
    data: Range<usize>,
    position: u64,
}

/// The bytes that the journal has for one segment, in the order in which they were appended.
pub(crate) struct SegmentPatch {
    partition: TopicPartition,
    base_offset: i64,
    path: PathBuf,
    pieces: Vec<Piece>,
}

/// The content of the journal of a directory.
#[derive(Default)]
pub(crate) struct Restore {
    /// One patch per segment.
    pub(crate) patches: Vec<SegmentPatch>,
    /// The first damaged entry. It is unknown which log it belonged to.
    pub(crate) damage: Option<Damage>,
    /// The partitions with entries that an earlier start could not restore.
    unrestored: Vec<TopicPartition>,
}

impl Restore {
    /// Reads the journal of a directory.
    pub(crate) fn read(disk: &Disk, directory: &Path) -> io::Result<Restore> {
        let partition_of = |name: &str| {
            TopicPartition::from_folder_name(name.strip_prefix(PREFIX)?.strip_suffix(UNRESTORED.0)?)
        };
        let unrestored: Vec<_> =
            disk.read_dir(directory)?.iter().filter_map(|entry| partition_of(&entry.name)).collect();
        let earlier =
            unrestored.iter().map(|partition| (unrestored_path(directory, partition), UNRESTORED.1));
        let current =
            numbers(disk, directory)?.into_iter().map(|number| (file_path(directory, number), number));
        let mut found: BTreeMap<(String, i64), Vec<Piece>> = BTreeMap::new();
        let mut damage = None;
        for (journal, number) in earlier.chain(current) {
            let bytes = crashsafe::read_file(disk, &journal, FILE_SIZE_MAX)?;
            let (entries, damaged_at) = entries(&bytes, number);
            if damage.is_none()
                && let Some(position) = damaged_at
            {
                let reason = "invalid entry, the newest records of any partition may be missing".to_owned();
                damage = Some(Damage { file: journal.clone(), position: position as u64, reason });
            }
            for entry in entries {
                match entry {
                    Entry::Write { folder, base_offset, position, data } => {
                        let piece = Piece { journal: journal.clone(), data, position };
                        found.entry((folder.to_owned(), base_offset)).or_default().push(piece);
                    }
                    Entry::Discard { folder, below } => {
                        found.retain(|(of, base_offset), _| of != folder || *base_offset >= below);
                    }
                    Entry::Padding => {}
                    // Ignoring it, or the entries after it, could lose acknowledged records.
                    Entry::Unknown { kind } => {
                        let journal = journal.display();
                        let hint = "use the version of Headwater that wrote it";
                        let message = format!("{journal} has an entry of unknown kind {kind}; {hint}");
                        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
                    }
                }
            }
        }
        let mut patches = Vec::new();
        for ((folder, base_offset), pieces) in found {
            // Accept only partition names, to prevent path traversal.
            if !folder.contains('/')
                && let Some(partition) = TopicPartition::from_folder_name(&folder)
            {
                let path = file_names::file_path(&directory.join(folder), base_offset, FileKind::Log);
                patches.push(SegmentPatch { partition, base_offset, path, pieces });
            }
        }
        Ok(Restore { patches, damage, unrestored })
    }
}

impl Journal {
    /// Removes the journal after its patches were applied, and keeps the entries of those that have `failed`. Returns
    /// the logs that must stay closed.
    pub(crate) fn finish_restore(
        &self,
        restore: &Restore,
        failed: Vec<(SegmentPatch, io::Error)>,
    ) -> Result<BTreeMap<TopicPartition, StorageError>, StorageError> {
        let disk = self.context.env.disk();
        if let Some(damage) = &restore.damage {
            tracing::error!(%damage, "damaged journal");
            for found in find_logs(disk, &self.directory).into_iter().flatten() {
                // Ignore errors: the mark is only needed if this process ends before it has reported the loss.
                mark_incomplete(disk, &found.folder).ok();
            }
        }
        let mut kept = BTreeMap::new();
        let mut errors = BTreeMap::new();
        for (patch, error) in failed {
            let buffer: &mut AlignedBuffer = kept.entry(patch.partition.clone()).or_default();
            patch
                .encode(disk, buffer)
                .map_err(|error| self.context.write_failed(&patch.path, "restore", error))?;
            errors.insert(patch.partition, StorageError::Write { path: patch.path, error: Arc::new(error) });
        }
        for (partition, bytes) in &kept {
            let path = unrestored_path(&self.directory, partition);
            crashsafe::write_file(disk, &path, bytes)
                .map_err(|error| self.context.write_failed(&path, "write", error))?;
        }
        for partition in &restore.unrestored {
            if !kept.contains_key(partition) {
                self.discard_unrestored(partition)?;
            }
        }
        self.remove()?;
        Ok(errors)
    }

    /// Durably removes the entries of a log that could not be restored, if there are any.
    pub(crate) fn discard_unrestored(&self, partition: &TopicPartition) -> Result<(), StorageError> {
        let disk = self.context.env.disk();
        let path = unrestored_path(&self.directory, partition);
        if !disk.exists(&path).unwrap_or(false) {
            return Ok(());
        }
        crashsafe::remove_file_durably(disk, &path)
            .map_err(|error| self.context.write_failed(&path, "remove", error))
    }
}

fn unrestored_path(directory: &Path, partition: &TopicPartition) -> PathBuf {
    directory.join(format!("{PREFIX}{partition}{}", UNRESTORED.0))
}

impl SegmentPatch {
    /// Appends the bytes to `buffer` as entries.
    fn encode(&self, disk: &Disk, buffer: &mut AlignedBuffer) -> io::Result<()> {
        let folder = self.partition.to_string();
        self.for_each_chunk(disk, |bytes, position| {
            let start = entry::begin_write(buffer, UNRESTORED.1, &folder, self.base_offset, position);
            buffer.push(bytes);
            entry::finish(buffer, start);
            Ok(())
        })
    }

    /// Durably writes the bytes to the segment. Does nothing if the segment was deleted.
    ///
    /// Also writes bytes that the segment seems to have: after a failed write to the disk, they may only be in the page
    /// cache, where a later fsync ignores them.
    pub(crate) fn apply(&self, disk: &Disk) -> io::Result<()> {
        let Some(file) = self.open(disk, OpenMode::ReadWrite)? else { return Ok(()) };
        self.for_each_chunk(disk, |bytes, position| file.write_all_at(bytes, position))?;
        file.sync()
    }

    /// Writes the bytes that a reader would miss. Needs no write permission if the segment is complete.
    fn apply_missing(&self, disk: &Disk) -> io::Result<()> {
        let Some(file) = self.open(disk, OpenMode::Read)? else { return Ok(()) };
        let mut present = Vec::new();
        self.for_each_chunk(disk, |bytes, position| {
            present.resize(bytes.len(), 0);
            if file.read_at(&mut present, position)? == bytes.len() && present == bytes {
                return Ok(());
            }
            disk.open(&self.path, OpenMode::ReadWrite)?.write_all_at(bytes, position)
        })
    }

    fn open(&self, disk: &Disk, mode: OpenMode) -> io::Result<Option<DiskFile>> {
        match disk.open(&self.path, mode) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            file => file.map(Some),
        }
    }

    /// Calls `visit` with the bytes from the journal and their positions in the segment.
    fn for_each_chunk(
        &self,
        disk: &Disk,
        mut visit: impl FnMut(&[u8], u64) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut bytes = Vec::new();
        for piece in &self.pieces {
            let journal = disk.open(&piece.journal, OpenMode::Read)?;
            for start in piece.data.clone().step_by(CHUNK_SIZE) {
                bytes.resize(CHUNK_SIZE.min(piece.data.end - start), 0);
                journal.read_exact_at(&mut bytes, start as u64)?;
                visit(&bytes, piece.position + (start - piece.data.start) as u64)?;
            }
        }
        Ok(())
    }
}

/// Restores the segments of a directory for a reader, which does not need them to be durable. The journal remains.
/// Returns its first damaged entry.
pub(crate) fn restore_for_reading(disk: &Disk, directory: &Path) -> io::Result<Option<Damage>> {
    let restore = Restore::read(disk, directory)?;
    for patch in &restore.patches {
        patch.apply_missing(disk)?;
    }
    Ok(restore.damage)
}
