//! One Parquet file on the environment's disk.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use headwater_env::{Disk, DiskFile, OpenMode};
use parquet::arrow::ArrowWriter;
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;

use super::ExportError;

/// Size of the write buffer in bytes.
const BUFFER_SIZE: usize = 1 << 20;
/// A row group also ends at this size as Arrow. Repeated values take almost no space in the file, but readers expand them.
const ROW_GROUP_ARROW_BYTES_MAX: usize = 256 << 20;

/// A Parquet file being written.
pub(super) struct PartitionFile {
    path: PathBuf,
    writer: ArrowWriter<AppendFile>,
    /// The size of the batches that have rows in the open row group.
    arrow_bytes: usize,
}

impl PartitionFile {
    pub(super) fn create(
        disk: &Disk,
        path: &Path,
        schema: &SchemaRef,
        properties: WriterProperties,
    ) -> Result<PartitionFile, ExportError> {
        let file = disk.open(path, OpenMode::CreateNew).map_err(|error| ExportError::write(path, error))?;
        let file = AppendFile { file, position: 0, buffer: Vec::with_capacity(BUFFER_SIZE) };
        let writer = ArrowWriter::try_new(file, schema.clone(), Some(properties))
            .map_err(|error| failed(path, error))?;
        Ok(PartitionFile { path: path.to_owned(), writer, arrow_bytes: 0 })
    }

    pub(super) fn write(&mut self, batch: &RecordBatch) -> Result<(), ExportError> {
        self.writer.write(batch).map_err(|error| failed(&self.path, error))?;
        if self.writer.in_progress_rows() <= batch.num_rows() {
            self.arrow_bytes = 0;
        }
        let sizes = batch.columns().iter().flat_map(|column| column.to_data().get_slice_memory_size());
        self.arrow_bytes += sizes.sum::<usize>();
        if self.arrow_bytes >= ROW_GROUP_ARROW_BYTES_MAX { self.end_row_group() } else { Ok(()) }
    }

    /// Returns the bytes that were written, and an estimate for those of the open row group.
    pub(super) fn estimated_size(&self) -> usize {
        self.writer.bytes_written() + self.writer.in_progress_size()
    }

    pub(super) fn end_row_group(&mut self) -> Result<(), ExportError> {
        self.writer.flush().map_err(|error| failed(&self.path, error))
    }

    /// Writes the footer and syncs the file. Returns the file's size in bytes.
    pub(super) fn finish(self) -> Result<u64, ExportError> {
        let PartitionFile { path, writer, .. } = self;
        let mut file = writer.into_inner().map_err(|error| failed(&path, error))?;
        file.flush().and_then(|()| file.file.sync()).map_err(|error| ExportError::write(&path, error))?;
        Ok(file.position)
    }
}

/// Converts a Parquet error; I/O errors such as a full disk become write errors.
fn failed(path: &Path, error: ParquetError) -> ExportError {
    match error {
        ParquetError::External(inner) => match inner.downcast::<io::Error>() {
            Ok(error) => ExportError::write(path, *error),
            Err(inner) => {
                ExportError::Parquet { path: path.to_owned(), source: ParquetError::External(inner) }
            }
        },
        source => ExportError::Parquet { path: path.to_owned(), source },
    }
}

/// Appends to a file of the environment's disk.
struct AppendFile {
    file: DiskFile,
    position: u64,
    buffer: Vec<u8>,
}

impl AppendFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, self.position)?;
        self.position += bytes.len() as u64;
        Ok(())
    }
}

impl Write for AppendFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() + bytes.len() > BUFFER_SIZE {
            self.flush()?;
        }
        if bytes.len() >= BUFFER_SIZE {
            self.append(bytes)?;
        } else {
            self.buffer.extend_from_slice(bytes);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let buffer = std::mem::take(&mut self.buffer);
        let written = self.append(&buffer);
        self.buffer = buffer;
        self.buffer.clear();
        written
    }
}
