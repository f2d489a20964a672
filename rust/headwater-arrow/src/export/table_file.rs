//! A data file of a table that follows a topic. The caller chooses its rows, and commits it.

use std::path::Path;

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use headwater_env::Disk;
use parquet::basic::ZstdLevel;

use super::file::PartitionFile;
use super::{ExportError, ExportOptions, encodings};

/// A Parquet file being written, with the same encodings as an export.
pub struct TableFile(PartitionFile);

impl TableFile {
    /// Creates the file, which must not exist. Field ids in the metadata of the schema are written too.
    ///
    /// # Errors
    /// [`ExportError`].
    pub fn create(disk: &Disk, path: &Path, schema: &SchemaRef, level: i32) -> Result<Self, ExportError> {
        let level = ZstdLevel::try_new(level).map_err(|_| ExportError::BadLevel { level })?;
        let ExportOptions { row_group_rows, row_group_bytes, .. } = ExportOptions::default();
        let properties = encodings(schema, level)
            .set_max_row_group_row_count(Some(row_group_rows))
            .set_max_row_group_bytes(Some(row_group_bytes));
        PartitionFile::create(disk, path, schema, properties.build()).map(Self)
    }

    /// Appends rows, and returns the estimated size of the file in bytes.
    ///
    /// # Errors
    /// [`ExportError`].
    pub fn write(&mut self, batch: &RecordBatch) -> Result<usize, ExportError> {
        self.0.write(batch).map(|()| self.0.estimated_size())
    }

    /// Ends the row group, which frees its memory.
    ///
    /// # Errors
    /// [`ExportError`].
    pub fn end_row_group(&mut self) -> Result<(), ExportError> {
        self.0.end_row_group()
    }

    /// Writes the footer and syncs the file. Returns its size in bytes.
    ///
    /// # Errors
    /// [`ExportError`].
    pub fn finish(self) -> Result<u64, ExportError> {
        self.0.finish()
    }
}
