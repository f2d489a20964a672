//! Finds the end of a log from its files, while another process may be writing them.

use std::io;
use std::path::Path;

use headwater_env::{Disk, OpenMode, crashsafe};

use crate::descriptors::FileKind;
use crate::file_names::{file_path, parse_name};
use crate::offset_index::OffsetEntry;
use crate::scan::{Walk, verify_crc};
use crate::sparse_index::{INDEX_FILE_SIZE_MAX, IndexEntry};

/// Returns the offset after the last intact batch in the folder of a partition. Takes no lock, and reads only the end
/// of the last segment. Blocking.
///
/// # Errors
/// If the folder has no segment, or the last one cannot be opened.
pub fn read_end_offset(disk: &Disk, folder: &Path) -> io::Result<i64> {
    let entries = disk.read_dir(folder)?;
    let files = entries.iter().filter_map(|entry| parse_name(&entry.name));
    let (base, _) =
        files.filter(|(_, suffix)| *suffix == FileKind::Log.suffix()).max().ok_or(io::ErrorKind::NotFound)?;
    let path = file_path(folder, base, FileKind::Log);
    let index = crashsafe::read_file(disk, &path.with_extension("index"), INDEX_FILE_SIZE_MAX as usize)
        .unwrap_or_default();
    let indexed = index.chunks(OffsetEntry::SIZE).rev().filter_map(OffsetEntry::decode);
    let file = disk.open(&path, OpenMode::Read)?;
    let size = file.len()?;
    let mut buffer = Vec::new();
    // After a crash or during a truncation, the last entries of the index can point beyond the batches.
    for position in indexed.map(|entry| u64::from(entry.position)).chain([0]) {
        let mut walk = Walk::new(&file, position, size).starting_at(base);
        let mut end = None;
        while let Ok(Some(found)) = walk.next()
            && verify_crc(&file, &found, &mut buffer).is_ok()
        {
            end = Some(found.header.next_offset());
        }
        if let Some(end) = end {
            return Ok(end);
        }
    }
    Ok(base)
}
