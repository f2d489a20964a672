//! Writes the Parquet files of a table.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use arrow_array::RecordBatch;
use arrow_schema::{DataType, Schema};
use headwater_env::{Disk, DiskFile, OpenMode};
use parquet::arrow::ArrowWriter;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::metadata::KeyValue;
use parquet::file::properties::{EnabledStatistics, WriterProperties, WriterPropertiesBuilder};
use parquet::schema::types::ColumnPath;

use super::{ExportError, TableColumns};
use crate::Column;
use crate::typed::VALUE_RAW;

pub(super) const MANIFEST_KEY: &str = "headwater.table";
const ROW_GROUP_ROWS_MAX: usize = 1 << 20;
const ROW_GROUP_BYTES_MAX: usize = 128 << 20;
/// A row group also ends at this size as Arrow. Repeated values take almost no space in the file, but readers expand them.
const ROW_GROUP_ARROW_BYTES_MAX: usize = 256 << 20;

/// A Parquet file being written. Its methods fail with [`ExportError::Write`].
pub struct TableFile {
    path: PathBuf,
    writer: ArrowWriter<AppendFile>,
    /// The size of the batches that have rows in the open row group.
    arrow_bytes: usize,
}

impl TableFile {
    /// Creates the file, which must not exist. Field ids in the metadata of the columns are written too.
    pub fn create(
        disk: &Disk,
        path: &Path,
        columns: &TableColumns,
        zstd_level: i32,
    ) -> Result<Self, ExportError> {
        let properties = encodings(&columns.0, ZstdLevel::try_new(zstd_level)?)
            .set_max_row_group_row_count(Some(ROW_GROUP_ROWS_MAX))
            .set_max_row_group_bytes(Some(ROW_GROUP_BYTES_MAX));
        let file = disk.open(path, OpenMode::CreateNew).map_err(|error| failed(path, error.into()))?;
        let writer = ArrowWriter::try_new(
            AppendFile { file, position: 0 },
            columns.0.clone(),
            Some(properties.build()),
        )?;
        Ok(TableFile { path: path.to_owned(), writer, arrow_bytes: 0 })
    }

    /// Appends rows, and returns the estimated size of the file in bytes.
    pub fn write(&mut self, batch: &RecordBatch) -> Result<usize, ExportError> {
        self.writer.write(batch).map_err(|error| failed(&self.path, error))?;
        if self.writer.in_progress_rows() <= batch.num_rows() {
            self.arrow_bytes = 0;
        }
        let sizes = batch.columns().iter().flat_map(|column| column.to_data().get_slice_memory_size());
        self.arrow_bytes += sizes.sum::<usize>();
        if self.arrow_bytes >= ROW_GROUP_ARROW_BYTES_MAX {
            self.end_row_group()?;
        }
        Ok(self.writer.bytes_written() + self.writer.in_progress_size())
    }

    /// Ends the row group, which frees its memory.
    pub fn end_row_group(&mut self) -> Result<(), ExportError> {
        self.writer.flush().map_err(|error| failed(&self.path, error))
    }

    /// Writes the footer and syncs the file. Returns its size in bytes.
    pub fn finish(&mut self) -> Result<u64, ExportError> {
        self.writer.finish().map_err(|error| failed(&self.path, error))?;
        self.writer.inner().file.sync().map_err(|error| failed(&self.path, error.into()))?;
        Ok(self.writer.inner().position)
    }
}

/// Returns a Parquet file without rows that has `text` in its footer.
///
/// # Errors
/// [`ExportError::Parquet`].
pub fn manifest_file(columns: &TableColumns, text: String) -> Result<Vec<u8>, ExportError> {
    let mut writer = ArrowWriter::try_new(Vec::new(), columns.0.clone(), None)?;
    writer.append_key_value_metadata(KeyValue::new(MANIFEST_KEY.to_owned(), text));
    Ok(writer.into_inner()?)
}

/// Returns how the columns are stored.
///
/// Only columns that readers filter by have statistics: partition, offset, timestamp and typed columns. Offsets and
/// timestamps increase almost steadily, so they are stored as deltas. Values rarely repeat, so they have no dictionary.
/// Everything else uses the writer's defaults, for compatibility with older readers.
pub(crate) fn encodings(schema: &Schema, level: ZstdLevel) -> WriterPropertiesBuilder {
    let mut builder = WriterProperties::builder()
        .set_created_by(concat!("headwater version ", env!("CARGO_PKG_VERSION")).to_owned())
        .set_compression(Compression::ZSTD(level))
        .set_statistics_enabled(EnabledStatistics::None);
    let names = Column::ALL.map(|column| (column.name_in(schema), column));
    for field in schema.fields() {
        let path = ColumnPath::from(field.name().as_str());
        let column = names.iter().find(|(name, _)| name == field.name()).map(|(_, column)| *column);
        // The types matter, because a selection of fields alone can have the names of a raw table.
        builder = match (column, field.data_type()) {
            (Some(Column::Offset | Column::Timestamp), DataType::Int64 | DataType::Timestamp(..)) => builder
                .set_column_statistics_enabled(path.clone(), EnabledStatistics::Page)
                .set_column_dictionary_enabled(path.clone(), false)
                .set_column_encoding(path, Encoding::DELTA_BINARY_PACKED),
            (Some(Column::Value), DataType::Binary) => builder.set_column_dictionary_enabled(path, false),
            (Some(Column::Key | Column::Topic | Column::TimestampType), _) => builder,
            _ if field.name() == VALUE_RAW => builder,
            _ => builder.set_column_statistics_enabled(path, EnabledStatistics::Chunk),
        };
    }
    builder
}

/// Keeps the kind of an I/O error, such as a full disk.
fn failed(path: &Path, error: ParquetError) -> ExportError {
    let source = match error {
        ParquetError::External(inner) => inner.downcast().map_or_else(io::Error::other, |error| *error),
        other => io::Error::other(other),
    };
    ExportError::Write { path: path.to_owned(), source }
}

/// Appends to a file of the environment's disk. The Parquet writer buffers small writes.
struct AppendFile {
    file: DiskFile,
    position: u64,
}

impl Write for AppendFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write_all_at(bytes, self.position)?;
        self.position += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
