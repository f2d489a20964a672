//! Checking a stopped broker's files offline: every CRC, index entry, offset, snapshot and checkpoint.
//!
//! Nothing is repaired, except that records which a power failure has left in the journal are written to their
//! segments, and a committed compaction is finished. Each finding names a file and, if possible, a position. The files
//! are read directly instead of opening the logs, so that problems that an open would silently repair are found, too.

mod partition;
mod replicas;
mod segment;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use headwater_env::Disk;
pub use replicas::compare_replicas;
pub(crate) use segment::{Expectations, SegmentCheck};

use crate::config::OpenHints;
use crate::journal::restore_for_reading;
use crate::log_dir::{FoundLog, Metadata, StoredOffsets, find_logs};

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The next start repairs this by itself, such as an incomplete tail after an unclean shutdown.
    Note,
    /// Damage or data loss.
    Error,
}

/// One problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Its severity.
    pub severity: Severity,
    /// The file or folder.
    pub file: PathBuf,
    /// Position in the file, in bytes.
    pub position: Option<u64>,
    /// What is wrong.
    pub what: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.file.display())?;
        if let Some(position) = self.position {
            write!(formatter, " at byte {position}")?;
        }
        write!(formatter, ": {}", self.what)
    }
}

/// Statistics and findings of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VerifyReport {
    /// Partitions that were checked.
    pub partitions: u64,
    /// Segments that were checked.
    pub segments: u64,
    /// Batches with a valid CRC.
    pub batches: u64,
    /// Records in them, by their headers.
    pub records: u64,
    /// Bytes in them.
    pub bytes: u64,
    /// The findings, in the order in which they were found.
    pub findings: Vec<Finding>,
}

impl VerifyReport {
    /// Adds the statistics and findings of another report.
    pub fn merge(&mut self, other: VerifyReport) {
        self.partitions += other.partitions;
        self.segments += other.segments;
        self.batches += other.batches;
        self.records += other.records;
        self.bytes += other.bytes;
        self.findings.extend(other.findings);
    }

    /// Returns whether there are no findings of severity [`Severity::Error`].
    pub fn has_no_errors(&self) -> bool {
        self.findings.iter().all(|finding| finding.severity != Severity::Error)
    }

    fn note(&mut self, file: &Path, position: Option<u64>, what: impl Into<String>) {
        self.add(Severity::Note, file, position, what.into());
    }

    fn error(&mut self, file: &Path, position: Option<u64>, what: impl Into<String>) {
        self.add(Severity::Error, file, position, what.into());
    }

    fn add(&mut self, severity: Severity, file: &Path, position: Option<u64>, what: String) {
        self.findings.push(Finding { severity, file: file.to_owned(), position, what });
    }
}

/// Checks a data directory with all its partitions. The caller must ensure that no broker is using it.
///
/// # Errors
/// If an existing file or folder cannot be read.
pub fn verify_directory(disk: &Disk, directory: &Path) -> io::Result<VerifyReport> {
    let mut report = VerifyReport::default();
    match Metadata::read(disk, directory) {
        Ok(Some(_)) => {}
        Ok(None) => report.error(&directory.join("meta.properties"), None, "missing"),
        Err(error) => report.error(directory, None, error.to_string()),
    }
    let StoredOffsets { offsets, clean_shutdown, damaged } =
        StoredOffsets::read(disk, directory).map_err(io::Error::other)?;
    if !clean_shutdown && let Some(damage) = restore_for_reading(disk, directory)? {
        report.error(&damage.file, Some(damage.position), damage.reason);
    }
    for (path, reason) in damaged {
        report.error(&path, None, reason);
    }
    for FoundLog { topic_partition, folder, .. } in find_logs(disk, directory)? {
        let stored = offsets.get(&topic_partition).copied().unwrap_or_default();
        partition::verify(disk, &folder, OpenHints { clean_shutdown, ..stored }, &mut report)?;
    }
    Ok(report)
}

/// Checks one partition's folder against the values of the directory's checkpoints.
///
/// # Errors
/// If an existing file or folder cannot be read.
pub fn verify_partition(disk: &Disk, folder: &Path, hints: OpenHints) -> io::Result<VerifyReport> {
    let mut report = VerifyReport::default();
    partition::verify(disk, folder, hints, &mut report)?;
    Ok(report)
}
