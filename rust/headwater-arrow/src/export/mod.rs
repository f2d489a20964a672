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
//! Inferred columns match those of the exports next to the target: see [`earlier`].

mod earlier;
mod error;
mod file;
mod layout;
mod properties;
mod publish;
mod staging;
mod table_file;
mod widen;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use earlier::Earlier;
pub use error::ExportError;
use file::PartitionFile;
use headwater_env::Disk;
use layout::{FILE_NAME, STAGED_FILE_NAME, key_of, partition_folder};
pub(crate) use properties::encodings;
use properties::{Inference, Origin, writer_properties};
use staging::Staging;
pub use table_file::TableFile;
use widen::Target;

use crate::partition::PartitionScan;
use crate::source::OpenSources;
use crate::{BadRows, Column, Extent, Inferred, Projection, Scan, ScanPlan, TableOptions};

/// A note for users about the `partition` column of exported files.
pub const PARTITION_COLUMN_NOTE: &str = "The partition is in the folder names (`partition=0/`), not in the files; hive-aware readers show it as a column.";

/// Options of an export.
#[derive(Clone, Debug)]
pub struct ExportOptions {
    /// The columns (default: those of the records).
    pub table: TableOptions,
    /// Replace an existing export (default: fail).
    pub overwrite: bool,
    /// Rewrite earlier exports next to the target if the inferred columns have grown (default: only if the directories
    /// are parts of one table, such as `day=1` and `day=2`).
    pub widen_earlier: bool,
    /// zstd level of the pages (default: 1).
    pub zstd_level: i32,
    /// Maximum number of rows in a row group (default: 1 Mi).
    pub row_group_rows: usize,
    /// Maximum size of a row group in bytes, encoded but not compressed, as far as known (default: 128 MiB).
    pub row_group_bytes: usize,
    /// The options with which `headwater.lake` continues the export, as JSON (default: it cannot be continued).
    pub stored_options: Option<String>,
}

impl Default for ExportOptions {
    fn default() -> ExportOptions {
        ExportOptions {
            table: TableOptions::default(),
            overwrite: false,
            widen_earlier: false,
            zstd_level: 1,
            row_group_rows: 1 << 20,
            row_group_bytes: 128 << 20,
            stored_options: None,
        }
    }
}

/// The progress of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExportProgress {
    /// Offsets processed, over all partitions. Inference reads them once more.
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
    /// The offsets that were read, and where a next export continues.
    pub extent: Arc<Extent>,
    /// The fields of the values, if they were inferred.
    pub inferred: Option<Inferred>,
    /// The earlier exports that were rewritten with the columns of this one.
    pub widened: Vec<PathBuf>,
    /// What the user must know, as sentences.
    pub warnings: Vec<String>,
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
    /// Offset after the exported range.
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

/// Writes the records that `plan` selects to the directory `target` on `disk`. Blocking.
///
/// Writes the columns of `options.table` in order, except `partition`; the plan's projection is not used. Timestamps in
/// seconds become milliseconds. If the process is killed, the target is unchanged, and the next export to the same
/// target removes the staging directory.
///
/// # Errors
/// [`ExportError`].
pub fn export(
    disk: &Disk,
    plan: &ScanPlan,
    open: OpenSources<'_>,
    target: &Path,
    options: &ExportOptions,
    progress: &mut dyn FnMut(ExportProgress),
) -> Result<ExportReport, ExportError> {
    let known = options.table.known()?;
    let extent = Arc::new(Extent::of(plan, &mut open()?)?);
    let staging = Staging::begin(disk, target, options.overwrite)?;
    let report = ExportReport {
        target: target.to_owned(),
        partitions: Vec::new(),
        inferred: None,
        widened: Vec::new(),
        warnings: extent.warnings.clone(),
        extent: extent.clone(),
    };
    let plan = ScanPlan { extent: Some(extent), ..plan.clone() };
    let mut job = Job { disk, plan, open, staging, options, progress, offsets_done: 0, report };
    // A failed export removes its staging directory; that of a killed one is removed by the next export.
    match job.run(known) {
        Ok(()) => job.staging.publish(options.overwrite).map(|()| job.report),
        Err(error) => {
            job.staging.abandon();
            Err(error)
        }
    }
}

/// An export that fills its staging directory.
struct Job<'a> {
    disk: &'a Disk,
    plan: ScanPlan,
    open: OpenSources<'a>,
    staging: Staging<'a>,
    options: &'a ExportOptions,
    progress: &'a mut dyn FnMut(ExportProgress),
    /// The offsets that were read so far, also by inference.
    offsets_done: u64,
    report: ExportReport,
}

impl Job<'_> {
    fn run(&mut self, known: Option<Projection>) -> Result<(), ExportError> {
        let target = &self.report.target;
        let target = std::path::absolute(target).map_err(|error| ExportError::write(target, error))?;
        if known.is_none() && (self.options.widen_earlier || key_of(&target).is_some()) {
            self.staging.claim(&self.report.extent.topic, &target)?;
        }
        let mut earlier = Earlier::find(self.disk, &target, &self.report.extent);
        match known {
            Some(projection) => self.write(projection.for_parquet(), None)?,
            None => self.infer_and_write(&mut earlier)?,
        }
        let projection = &self.plan.projection;
        self.report.warnings.extend(earlier.warnings(projection.schema(), self.report.inferred.is_some()));
        for name in projection.names().filter(|name| Column::from_name(name).is_none()) {
            if target.ancestors().filter_map(key_of).any(|key| key.eq_ignore_ascii_case(name)) {
                self.report.warnings.push(format!(
                    "a directory `{name}=…` hides the column `{name}` from readers with hive partitioning; give the \
                     directory another name"
                ));
            }
        }
        Ok(())
    }

    fn infer_and_write(&mut self, earlier: &mut Earlier) -> Result<(), ExportError> {
        let inferred = self.infer(earlier.inferred())?;
        let mut table = self.options.table.clone();
        self.report.warnings.extend(table.warnings(&inferred));
        if earlier.has_error_column() {
            table.bad_rows.get_or_insert(BadRows::Column);
        }
        let projection = table.inferred(&inferred, table.coverage())?.for_parquet();
        let inference = Inference { inferred, columns: table.columns };
        let target = Target { inference: &inference, projection: &projection };
        let rewrite = earlier.take_narrower(target, self.options.widen_earlier)?;
        self.write(projection.clone(), Some(&inference))?;
        self.report.widened = rewrite.apply(self.disk, &self.staging, self.options, &*self.plan.interrupt)?;
        self.report.inferred = Some(inference.inferred);
        Ok(())
    }

    /// Adds the fields of the records to the `earlier` ones. The first export looks at the whole topic, so that exports
    /// of its other parts will fit.
    fn infer(&mut self, earlier: Option<Inferred>) -> Result<Inferred, ExportError> {
        let sample = self.options.table.sample();
        let to_write = self.report.extent.offsets();
        let whole =
            self.plan.whole_topic().filter(|_| earlier.is_none() && (sample.is_none() || to_write == 0));
        let mut inferred = earlier.unwrap_or_default();
        inferred.add_scan(
            &self.options.table,
            whole.as_ref().unwrap_or(&self.plan),
            (self.open)()?,
            sample,
            &mut |done, total| {
                if sample.is_none() {
                    self.offsets_done = total;
                    (self.progress)(ExportProgress { offsets_done: done, offsets_total: total + to_write });
                }
            },
        )?;
        Ok(inferred)
    }

    fn write(&mut self, projection: Projection, inference: Option<&Inference>) -> Result<(), ExportError> {
        self.plan.projection = projection;
        let offsets_total = self.offsets_done + self.report.extent.offsets();
        for mut scan in Scan::new(self.plan.clone(), (self.open)()?)?.into_partitions() {
            let report = self.write_partition(&mut scan, inference, offsets_total)?;
            self.report.partitions.push(report);
            self.offsets_done += scan.offsets_done();
            (self.progress)(ExportProgress { offsets_done: self.offsets_done, offsets_total });
        }
        Ok(())
    }

    fn write_partition(
        &mut self,
        scan: &mut PartitionScan,
        inference: Option<&Inference>,
        offsets_total: u64,
    ) -> Result<PartitionReport, ExportError> {
        let Extent { topic, topic_id, .. } = &*self.report.extent;
        let origin = Origin {
            topic: topic.clone(),
            topic_id: topic_id.to_string(),
            partition: scan.partition(),
            range: scan.range(),
            // An end time leaves out records inside the range, so no offset marks the end of such an export.
            options: self.options.stored_options.clone().filter(|_| self.plan.end.time_ms.is_none()),
        };
        let folder = partition_folder(origin.partition);
        let directory = self.staging.create_folder(&folder)?;
        let schema = self.plan.projection.schema();
        let properties = writer_properties(&origin, inference, schema, self.options)?;
        let mut file =
            PartitionFile::create(self.disk, &directory.join(STAGED_FILE_NAME), schema, properties)?;
        let mut rows = 0;
        while let Some(batch) = scan.next_batch()? {
            file.write(&batch)?;
            rows += batch.num_rows() as u64;
            (self.progress)(ExportProgress {
                offsets_done: self.offsets_done + scan.offsets_done(),
                offsets_total,
            });
        }
        let bytes_written = file.finish()?;
        Ok(PartitionReport {
            partition: origin.partition,
            start: origin.range.start,
            end: origin.range.end,
            rows,
            bytes_read: scan.bytes(),
            bytes_written,
            file: folder.join(FILE_NAME),
        })
    }
}
