//! Writes the Parquet files of a table.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use arrow_array::{ArrayRef, RecordBatch};
use arrow_schema::{FieldRef, Schema};
use headwater_env::{Disk, DiskFile, OpenMode};
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::{ArrowColumnChunk, ArrowColumnWriter, ArrowWriterOptions, compute_leaves};
use parquet::basic::ZstdLevel;
use parquet::errors::ParquetError;
use parquet::file::metadata::KeyValue;
use parquet::file::properties::{WriterProperties, WriterPropertiesBuilder};
use parquet::file::writer::SerializedFileWriter;

use super::ExportError;
use super::columns::TableColumns;
use super::encodings::{defaults, record_columns, with_column};
use super::footer::{tail_size, use_type_order};
use crate::interrupt::Uninterrupted;
use crate::pool::{Pool, PoolHandle, Task};
use crate::tables::projection::Column;

pub(super) const MANIFEST_KEY: &str = "headwater.table";
const ROW_GROUP_ROWS_MAX: usize = 1 << 20;
/// The size of a row group as Arrow: this much for each column, within these limits. Repeated values take almost no
/// space in the file, but readers expand them.
const ROW_GROUP_BYTES_PER_COLUMN: usize = 1 << 20;
const ROW_GROUP_BYTES: RangeInclusive<usize> = 32 << 20..=256 << 20;
/// The most memory for the rows of the groups that are being encoded.
const ENCODING_BYTES_MAX: usize = 256 << 20;
/// A smaller row group is not worth another thread.
const PARALLEL_BYTES_MIN: usize = 256 << 10;

/// A Parquet file being written. Its methods fail with [`ExportError::Write`].
///
/// The rows of a group are collected, and then each of its columns is encoded by one task of the pool. The file is only
/// open while groups are written to it, so an export can have more unfinished files than the process may open.
pub struct TableFile {
    path: PathBuf,
    /// Each field, and which column of the record it is.
    columns: Vec<(FieldRef, Option<Column>)>,
    level: ZstdLevel,
    writer: SerializedFileWriter<AppendFile>,
    workers: PoolHandle,
    group_bytes: usize,
    /// The batches of the row group that is being collected.
    open_batches: Vec<RecordBatch>,
    /// Their size as Arrow.
    open_bytes: usize,
    /// The tasks of each group that is not in the file yet, and its size as Arrow.
    encoding: VecDeque<(Vec<Task<EncodedColumn>>, usize)>,
    /// The size as Arrow of the groups in the file.
    written_bytes: usize,
}

/// The chunks of a column and its nested ones.
type EncodedColumn = Result<Vec<ArrowColumnChunk>, ParquetError>;

impl TableFile {
    /// Creates the file, which must not exist. Field ids in the metadata of the columns are written too.
    ///
    /// The columns must be [`TableColumns::with_plain_types`], so that converting rows to them makes JSON bare text.
    pub fn create(
        disk: &Disk,
        path: &Path,
        columns: &TableColumns,
        zstd_level: i32,
        pool: &Pool,
    ) -> Result<Self, ExportError> {
        let level = ZstdLevel::try_new(zstd_level)?;
        disk.open(path, OpenMode::CreateNew).map_err(|error| failed(path, error.into()))?;
        let file = AppendFile { disk: disk.clone(), path: path.to_owned(), file: None, position: 0 };
        let (writer, _) = writer(file, columns, defaults(level))?.into_serialized_writer()?;
        let group_bytes = writer.schema_descr().num_columns() * ROW_GROUP_BYTES_PER_COLUMN;
        Ok(TableFile {
            path: path.to_owned(),
            columns: columns
                .with_plain_types()
                .0
                .fields()
                .iter()
                .cloned()
                .zip(record_columns(&columns.0))
                .collect(),
            level,
            writer,
            workers: PoolHandle::new(pool),
            group_bytes: group_bytes.clamp(*ROW_GROUP_BYTES.start(), *ROW_GROUP_BYTES.end()),
            open_batches: Vec::new(),
            open_bytes: 0,
            encoding: VecDeque::new(),
            written_bytes: 0,
        })
    }

    /// Appends rows, and returns the estimated size of the file in bytes.
    pub fn write(&mut self, batch: &RecordBatch) -> Result<usize, ExportError> {
        let sizes = batch.columns().iter().flat_map(|column| column.to_data().get_slice_memory_size());
        self.open_bytes += sizes.sum::<usize>();
        if batch.num_rows() > 0 {
            self.open_batches.push(batch.clone());
        }
        let rows: usize = self.open_batches.iter().map(RecordBatch::num_rows).sum();
        if self.open_bytes >= self.group_bytes || rows >= ROW_GROUP_ROWS_MAX {
            let groups_max = (ENCODING_BYTES_MAX / self.group_bytes).min(self.workers.pool.threads());
            self.encode_open_group(groups_max).map_err(|error| failed(&self.path, error))?;
        }
        // The other rows will probably compress as well as those in the file.
        let ratio = if self.written_bytes == 0 {
            0.25
        } else {
            self.writer.bytes_written() as f64 / self.written_bytes as f64
        };
        let unwritten = self.open_bytes + self.encoding.iter().map(|(_, bytes)| bytes).sum::<usize>();
        Ok(self.writer.bytes_written() + (unwritten as f64 * ratio) as usize)
    }

    /// Ends the row group and writes it, which frees its memory.
    pub fn end_row_group(&mut self) -> Result<(), ExportError> {
        self.encode_open_group(0).map_err(|error| failed(&self.path, error))
    }

    /// Writes the footer and syncs the file. Returns its size in bytes.
    pub fn finish(&mut self) -> Result<u64, ExportError> {
        self.end_row_group()?;
        self.writer.finish().map_err(|error| failed(&self.path, error))?;
        let columns = self.writer.schema_descr().num_columns();
        self.writer.inner_mut().rewrite_orders(columns).map_err(|error| failed(&self.path, error.into()))?;
        self.writer.inner_mut().sync_and_close().map_err(|error| failed(&self.path, error.into()))?;
        Ok(self.writer.inner().position)
    }

    /// Starts to encode the open group, and writes the oldest groups until at most `groups_max` are left.
    fn encode_open_group(&mut self, groups_max: usize) -> Result<(), ParquetError> {
        let batches = std::mem::take(&mut self.open_batches);
        let bytes = std::mem::take(&mut self.open_bytes);
        if !batches.is_empty() {
            let calling_thread = PoolHandle::new(&Pool::default());
            let workers = if bytes < PARALLEL_BYTES_MIN { &calling_thread } else { &self.workers };
            let level = self.level;
            let tasks = self.columns.iter().cloned().enumerate().map(|(index, (field, column))| {
                let arrays = Vec::from_iter(batches.iter().map(|batch| batch.column(index).clone()));
                workers.spawn(move || encode(field, column, arrays, level))
            });
            self.encoding.push_back((tasks.collect(), bytes));
        }
        drop(batches);
        while self.encoding.len() > groups_max
            && let Some((tasks, bytes)) = self.encoding.pop_front()
        {
            let mut group = self.writer.next_row_group()?;
            for task in tasks {
                let chunks =
                    task.wait(&Uninterrupted).map_err(|reason| ParquetError::External(reason.into()))??;
                chunks.into_iter().try_for_each(|chunk| chunk.append_to_row_group(&mut group))?;
            }
            group.close()?;
            self.written_bytes += bytes;
        }
        self.writer.inner_mut().file = None;
        Ok(())
    }
}

/// Encodes one column of a row group, with the settings that suit its values.
fn encode(field: FieldRef, column: Option<Column>, arrays: Vec<ArrayRef>, level: ZstdLevel) -> EncodedColumn {
    let properties = with_column(defaults(level), &field, column, &arrays).build();
    // A writer has the same settings for all its row groups, so the column is encoded for a file of its own.
    let options = ArrowWriterOptions::new().with_properties(properties).with_skip_arrow_metadata(true);
    let alone = ArrowWriter::try_new_with_options(io::sink(), Schema::new([field.clone()]).into(), options)?;
    let mut writers = alone.into_serialized_writer()?.1.create_column_writers(0)?;
    for array in arrays {
        writers
            .iter_mut()
            .zip(compute_leaves(&field, &array)?)
            .try_for_each(|(writer, leaf)| writer.write(&leaf))?;
    }
    writers.into_iter().map(ArrowColumnWriter::close).collect()
}

/// Returns a Parquet file without rows that has `text` in its footer.
///
/// # Errors
/// [`ExportError::Parquet`].
pub fn manifest_file(columns: &TableColumns, text: String) -> Result<Vec<u8>, ExportError> {
    let mut writer = writer(Vec::new(), columns, WriterProperties::builder())?;
    writer.append_key_value_metadata(KeyValue::new(MANIFEST_KEY.to_owned(), text));
    let mut file = writer.into_inner()?;
    use_type_order(&mut file);
    Ok(file)
}

fn writer<W: Write + Send>(
    out: W,
    columns: &TableColumns,
    properties: WriterPropertiesBuilder,
) -> Result<ArrowWriter<W>, ParquetError> {
    // Polars follows the Arrow schema in the footer, and has no operations for Arrow's JSON type.
    ArrowWriter::try_new(out, columns.with_plain_types().with_pandas_types().0, Some(properties.build()))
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
    disk: Disk,
    path: PathBuf,
    /// `None` until the next write opens it.
    file: Option<DiskFile>,
    position: u64,
}

impl AppendFile {
    fn opened(&mut self) -> io::Result<&DiskFile> {
        let file = self.file.take().map_or_else(|| self.disk.open(&self.path, OpenMode::ReadWrite), Ok)?;
        Ok(self.file.insert(file))
    }

    /// Applies [`use_type_order`] to a finished file with this many Parquet columns.
    fn rewrite_orders(&mut self, columns: usize) -> io::Result<()> {
        let mut tail = vec![0; tail_size(columns)];
        let position = self.position - tail.len() as u64;
        let file = self.opened()?;
        file.read_exact_at(&mut tail, position)?;
        use_type_order(&mut tail);
        file.write_all_at(&tail, position)
    }

    /// Also syncs what earlier descriptors have written.
    fn sync_and_close(&mut self) -> io::Result<()> {
        self.opened()?.sync()?;
        self.file = None;
        Ok(())
    }
}

impl Write for AppendFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let position = self.position;
        self.opened()?.write_all_at(bytes, position)?;
        self.position += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
