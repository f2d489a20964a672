//! Exports topics as directories of Parquet files.
//!
//! ```text
//! flights.parquet/partition=0/part-00000.parquet
//!                 partition=1/part-00000.parquet
//! ```
//!
//! The partition number is in the folder name and *not* in the files. Readers with hive partitioning (DuckDB, Polars,
//! Spark, pyarrow, pandas) add an integer column `partition` from the folder name. If the files contained the column as
//! well, pyarrow would reject the two types, and the other readers would hide one of the columns.
//!
//! Files are written to a staging directory next to the target, synced, and renamed at the end: see [`staging`].

mod file;
mod properties;
mod publish;
mod staging;

use std::io;
use std::path::{Path, PathBuf};

use file::PartitionFile;
use headwater_env::{Disk, LockError, LockHolder};
use parquet::errors::ParquetError;
use staging::Staging;

use crate::scan::begin_all;
use crate::source::PartitionSource;
use crate::{PartitionScan, ScanError, ScanPlan};

/// A note for users about the `partition` column of exported files.
pub const PARTITION_COLUMN_NOTE: &str = "The partition is in the folder names (`partition=0/`), not in the files; hive-aware readers show it as a column.";

/// Options of an export.
#[derive(Clone, Debug)]
pub struct ExportOptions {
    /// Replace an existing export (default: fail).
    pub overwrite: bool,
    /// zstd level of the pages (default: 1).
    pub zstd_level: i32,
    /// Maximum number of rows in a row group (default: 1 Mi).
    pub row_group_rows: usize,
    /// Maximum size of a row group in bytes, encoded but not compressed, as far as known (default: 128 MiB).
    pub row_group_bytes: usize,
}

impl Default for ExportOptions {
    fn default() -> ExportOptions {
        ExportOptions { overwrite: false, zstd_level: 1, row_group_rows: 1 << 20, row_group_bytes: 128 << 20 }
    }
}

/// The progress of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExportProgress {
    /// The partition being written.
    pub partition: i32,
    /// Rows written, over all partitions.
    pub rows: u64,
    /// Offsets processed, over all partitions.
    pub offsets_done: u64,
    /// Offsets to process, over all partitions. There are fewer rows than offsets if compaction or markers left gaps.
    pub offsets_total: u64,
}

/// The result of an export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportReport {
    /// The target directory.
    pub target: PathBuf,
    /// The result for each partition.
    pub partitions: Vec<PartitionReport>,
}

impl ExportReport {
    /// Returns the number of rows over all partitions.
    pub fn rows(&self) -> u64 {
        self.partitions.iter().map(|partition| partition.rows).sum()
    }

    /// Returns the number of log bytes read over all partitions.
    pub fn bytes_read(&self) -> u64 {
        self.partitions.iter().map(|partition| partition.bytes_read).sum()
    }

    /// Returns the size of all files.
    pub fn bytes_written(&self) -> u64 {
        self.partitions.iter().map(|partition| partition.bytes_written).sum()
    }
}

/// The result for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionReport {
    /// The partition.
    pub partition: i32,
    /// First offset of the exported range.
    pub start: i64,
    /// Offset after the exported range: the high watermark at the start of the export, unless the plan ends earlier.
    pub end: i64,
    /// Number of rows.
    pub rows: u64,
    /// Number of log bytes read.
    pub bytes_read: u64,
    /// Size of the file in bytes.
    pub bytes_written: u64,
    /// Path of the file, relative to the target.
    pub file: PathBuf,
}

/// Why an export failed. The target is unchanged then.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The target exists: choose another one, or set `overwrite`.
    #[error("{} already exists", target.display())]
    Exists {
        /// The target.
        target: PathBuf,
    },
    /// The target exists but is not an export. Such a directory is never overwritten.
    #[error("{} is not an export: it contains `{found}`", target.display())]
    NotAnExport {
        /// The target.
        target: PathBuf,
        /// The entry that is not part of an export.
        found: String,
    },
    /// Another export to the same target is running: wait for it.
    #[error("another export to {} is running ({holder})", target.display())]
    Busy {
        /// The target.
        target: PathBuf,
        /// The process.
        holder: LockHolder,
    },
    /// The target is not a valid directory name.
    #[error("invalid export target {}: the path must end with a directory name", target.display())]
    BadTarget {
        /// The target.
        target: PathBuf,
    },
    /// The zstd level is invalid.
    #[error("invalid zstd level {level}")]
    BadLevel {
        /// The level.
        level: i32,
    },
    /// The topic could not be read.
    #[error(transparent)]
    Scan(#[from] ScanError),
    /// A file or directory could not be written.
    #[error("cannot write {}: {source}", path.display())]
    Write {
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The Parquet writer failed.
    #[error("cannot write {}: {source}", path.display())]
    Parquet {
        /// The file.
        path: PathBuf,
        /// Why.
        source: ParquetError,
    },
}

impl ExportError {
    fn write(path: &Path, source: io::Error) -> ExportError {
        ExportError::Write { path: path.to_owned(), source }
    }

    fn lock(target: &Path, error: LockError) -> ExportError {
        match error {
            LockError::Held { holder, .. } => ExportError::Busy { target: target.to_owned(), holder },
            LockError::Io { path, source } => ExportError::Write { path, source },
        }
    }
}

/// Writes the partitions that `plan` selects from `sources` to the directory `target` on `disk`. Blocking.
///
/// Writes the plan's columns in order, except `partition`; the layout does not matter. Timestamps in seconds become
/// milliseconds. If the process is killed, the target is unchanged, and the next export to the same target removes the
/// staging directory.
///
/// # Errors
/// [`ExportError`].
pub fn export<D: Disk>(
    disk: &D,
    plan: &ScanPlan,
    sources: Vec<Box<dyn PartitionSource>>,
    target: &Path,
    options: &ExportOptions,
    progress: &mut dyn FnMut(ExportProgress),
) -> Result<ExportReport, ExportError> {
    let plan = ScanPlan { projection: plan.projection.for_parquet(), ..plan.clone() };
    let chosen = plan.choose(sources).map_err(|partitions| ScanError::UnknownPartitions { partitions })?;
    let staging = Staging::begin(disk, target, options.overwrite)?;
    // A failed export removes its staging directory; that of a killed one is removed by the next export.
    match write_partitions(disk, &plan, chosen, &staging, options, progress) {
        Ok(partitions) => {
            staging.publish(options.overwrite)?;
            Ok(ExportReport { target: target.to_owned(), partitions })
        }
        Err(error) => {
            staging.abandon();
            Err(error)
        }
    }
}

fn write_partitions<D: Disk>(
    disk: &D,
    plan: &ScanPlan,
    sources: Vec<Box<dyn PartitionSource>>,
    staging: &Staging<'_, D>,
    options: &ExportOptions,
    progress: &mut dyn FnMut(ExportProgress),
) -> Result<Vec<PartitionReport>, ExportError> {
    let scans = begin_all(plan, sources)?;
    let length = |scan: &PartitionScan| (scan.range().end - scan.range().start) as u64;
    let mut reporter =
        ProgressReporter { rows: 0, before: 0, total: scans.iter().map(length).sum(), progress };
    let mut reports = Vec::with_capacity(scans.len());
    for scan in scans {
        let passed = length(&scan);
        reports.push(write_partition(disk, plan, scan, staging, options, &mut reporter)?);
        reporter.before += passed;
    }
    Ok(reports)
}

struct ProgressReporter<'a> {
    rows: u64,
    before: u64,
    total: u64,
    progress: &'a mut dyn FnMut(ExportProgress),
}

impl ProgressReporter<'_> {
    fn report(&mut self, scan: &PartitionScan) {
        let here = (scan.position() - scan.range().start) as u64;
        (self.progress)(ExportProgress {
            partition: scan.partition(),
            rows: self.rows,
            offsets_done: self.before + here,
            offsets_total: self.total,
        });
    }
}

fn write_partition<D: Disk>(
    disk: &D,
    plan: &ScanPlan,
    mut scan: PartitionScan,
    staging: &Staging<'_, D>,
    options: &ExportOptions,
    reporter: &mut ProgressReporter<'_>,
) -> Result<PartitionReport, ExportError> {
    let folder = PathBuf::from(format!("partition={}", scan.partition()));
    let directory = staging.create_folder(&folder)?;
    let relative = folder.join("part-00000.parquet");
    let path = staging.path().join(&relative);
    let properties = properties::writer_properties(&scan, &plan.projection, options)?;
    let mut file = PartitionFile::create(disk, &path, plan.projection.schema(), properties)?;
    let rows_before = reporter.rows;
    while let Some(batch) = scan.next_batch()? {
        file.write(&batch)?;
        reporter.rows += batch.num_rows() as u64;
        reporter.report(&scan);
    }
    let bytes_written = file.finish()?;
    disk.sync_dir(&directory).map_err(|error| ExportError::write(&directory, error))?;
    reporter.report(&scan);
    Ok(PartitionReport {
        partition: scan.partition(),
        start: scan.range().start,
        end: scan.range().end,
        rows: reporter.rows - rows_before,
        bytes_read: scan.bytes(),
        bytes_written,
        file: relative,
    })
}
