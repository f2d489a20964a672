//! Writes the content of the journal to the segments, before the logs are opened.
//!
//! After a power failure, the segments may lack bytes that the journal has. Restoring twice has the same result as
//! restoring once.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use headwater_env::{Disk, DiskFile, OpenMode, crashsafe};
use headwater_record::TopicPartition;

use super::entry::{Entry, entries};
use super::{file_path, numbers};
use crate::descriptors::FileKind;
use crate::segment;

/// Upper bound for the size of a journal file. Larger files were not written by this program.
const FILE_SIZE_MAX: usize = 1 << 30;
/// Bytes copied at once.
const CHUNK_SIZE: usize = 1 << 20;

/// Bytes of a journal file that belong to a segment.
#[derive(Clone, Debug)]
struct Piece {
    journal: PathBuf,
    data: Range<usize>,
    position: u64,
}

/// The bytes that the journal has for one segment, in the order in which they were appended.
pub(crate) struct SegmentPatch {
    path: PathBuf,
    pieces: Vec<Piece>,
}

/// Reads the journal of a directory. Returns one patch per segment.
pub(crate) fn read_patches<D: Disk>(disk: &D, directory: &Path) -> io::Result<Vec<SegmentPatch>> {
    let mut found: BTreeMap<(String, i64), Vec<Piece>> = BTreeMap::new();
    for number in numbers(disk, directory)? {
        let journal = file_path(directory, number);
        let bytes = crashsafe::read_file(disk, &journal, FILE_SIZE_MAX)?;
        for entry in entries(&bytes, number) {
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
                    let (journal, hint) = (journal.display(), "use the version of Headwater that wrote it");
                    let message = format!("{journal} has an entry of unknown kind {kind}; {hint}");
                    return Err(io::Error::new(io::ErrorKind::InvalidData, message));
                }
            }
        }
    }
    // Accept only partition names, to prevent path traversal.
    let is_partition =
        |folder: &str| !folder.contains('/') && TopicPartition::from_folder_name(folder).is_some();
    let patches = found.into_iter().filter(|((folder, _), _)| is_partition(folder));
    Ok(patches
        .map(|((folder, base_offset), pieces)| SegmentPatch {
            path: segment::file_path(&directory.join(folder), base_offset, FileKind::Log),
            pieces,
        })
        .collect())
}

impl SegmentPatch {
    /// The segment's file.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Durably writes the bytes to the segment. Does nothing if the segment was deleted.
    ///
    /// Also writes bytes that the segment seems to have: after a failed write to the disk, they may only be in the page
    /// cache, where a later fsync ignores them.
    pub(crate) fn apply<D: Disk>(&self, disk: &D) -> io::Result<()> {
        let Some(file) = self.open(disk, OpenMode::ReadWrite)? else { return Ok(()) };
        self.for_each_chunk(disk, |bytes, position| file.write_all_at(bytes, position))?;
        file.sync()
    }

    /// Writes the bytes that a reader would miss. Needs no write permission if the segment is complete.
    fn apply_missing<D: Disk>(&self, disk: &D) -> io::Result<()> {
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

    fn open<D: Disk>(&self, disk: &D, mode: OpenMode) -> io::Result<Option<D::File>> {
        match disk.open(&self.path, mode) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            file => file.map(Some),
        }
    }

    /// Calls `visit` with the bytes from the journal and their positions in the segment.
    fn for_each_chunk<D: Disk>(
        &self,
        disk: &D,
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
pub(crate) fn restore_for_reading<D: Disk>(disk: &D, directory: &Path) -> io::Result<()> {
    read_patches(disk, directory)?.iter().try_for_each(|patch| patch.apply_missing(disk))
}
