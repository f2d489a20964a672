//! Replaces the files of adjacent segments with those of one new segment, atomically even if the power fails.
//!
//! ```text
//!   1. write and sync    0.log.cleaned, 0.index.cleaned, ...        the next open removes them
//!   2. commit: rename    0.log.cleaned ─► 0.log.300.replacement     from here on, the next open does the rest
//!   3. rename the new indexes; remove the segments and snapshots between the offsets 0 and 300
//!   4. rename            0.log.300.replacement ─► 0.log
//! ```
//!
//! The folder is synced after each step. Steps 3 and 4 write no data, and can be repeated. The new log file is itself
//! the commit record, so nothing is removed unless its replacement exists.
//!
//! Between steps 2 and 4, the files do not match each other. So whatever reads the folder of a closed log first calls
//! [`finish_interrupted`].

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use headwater_env::Disk;

use crate::descriptors::FileKind;
use crate::file_names::{cleaned_path, file_path, parse_name, segment_paths};

/// A new segment for the offsets `base..end`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Replacement {
    pub(crate) base: i64,
    pub(crate) end: i64,
}

impl Replacement {
    pub(crate) fn parse(name: &str) -> Option<Replacement> {
        let (base, suffix) = parse_name(name)?;
        let end = suffix.strip_prefix(".log.")?.strip_suffix(".replacement")?.parse().ok()?;
        (base < end).then_some(Replacement { base, end })
    }

    /// Returns the path that the new log file gets in step 2.
    pub(crate) fn path(self, folder: &Path) -> PathBuf {
        folder.join(format!("{:020}.log.{}.replacement", self.base, self.end))
    }

    /// Makes the commit durable, and performs steps 3 and 4. `offsets` are those in the names of the folder's files.
    /// Needs no file descriptor.
    pub(crate) fn finish(
        self,
        disk: &Disk,
        folder: &Path,
        offsets: &BTreeSet<i64>,
        sync_folder: &dyn Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        sync_folder()?;
        for kind in FileKind::ALL.into_iter().filter(|kind| *kind != FileKind::Log) {
            let from = cleaned_path(folder, self.base, kind);
            let to = file_path(folder, self.base, kind);
            ignore_missing(disk.displace(&from, &to))?;
        }
        for path in offsets.range(self.base + 1..self.end).flat_map(|offset| segment_paths(folder, *offset)) {
            ignore_missing(disk.remove_file(&path))?;
        }
        sync_folder()?;
        disk.displace(&self.path(folder), &file_path(folder, self.base, FileKind::Log))?;
        sync_folder()
    }
}

/// Finishes a replacement that was committed before a crash. Writes nothing if there is none, or no such folder.
pub(crate) fn finish_interrupted(disk: &Disk, folder: &Path) -> io::Result<()> {
    let entries = match disk.read_dir(folder) {
        Ok(entries) => entries,
        Err(error) => return ignore_missing(Err(error)),
    };
    let names = || entries.iter().map(|entry| entry.name.as_str());
    for replacement in names().filter_map(Replacement::parse) {
        let offsets = names().filter_map(parse_name).map(|(offset, _)| offset).collect();
        let finished = replacement.finish(disk, folder, &offsets, &|| disk.sync_dir(folder));
        // Files may be missing, because another reader of a stopped broker's directory may have finished first.
        if let Err(error) = ignore_missing(finished) {
            let message = format!("cannot finish an interrupted compaction: {error}");
            return Err(io::Error::new(error.kind(), message));
        }
    }
    Ok(())
}

/// Treats a missing file as success.
pub(crate) fn ignore_missing(outcome: io::Result<()>) -> io::Result<()> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        outcome => outcome,
    }
}
