//! Reads a Parquet file one page at a time, because another program may have put all its rows into one row group.

use std::collections::HashMap;
use std::io::{self, BufReader, Read};
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::{Field, Schema, SchemaRef};
use bytes::Bytes;
use headwater_env::sync::Mutex;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder,
};
use parquet::basic::LogicalType;
use parquet::errors::ParquetError;
use parquet::file::metadata::ParquetMetaData;
use parquet::file::reader::{ChunkReader, Length};

use super::ReadRange;
use crate::exports::ExportError;

/// The rows of a file. Holds one page and the dictionary of each column in memory.
pub(super) struct Pages {
    reader: ParquetRecordBatchReader,
    file: File,
    /// Replaces the schema of the reader.
    schema: SchemaRef,
}

impl Pages {
    pub(super) fn open(
        size: u64,
        read: Box<ReadRange>,
        footer: &Arc<ParquetMetaData>,
        batch_rows: usize,
    ) -> Result<Self, ExportError> {
        // The reader would return none of these rows.
        if footer.file_metadata().num_rows() == 0
            && footer.row_groups().iter().any(|group| group.num_rows() > 0)
        {
            let problem = "the footer is damaged: it counts no rows, but its row groups do";
            return Err(ParquetError::General(problem.to_owned()).into());
        }
        let file = File { size, shared: Arc::new(Mutex::new(Shared { read, failure: None })) };
        let metadata = ArrowReaderMetadata::try_new(footer.clone(), ArrowReaderOptions::new())?;
        let stored = footer.file_metadata().schema_descr().root_schema().get_fields();
        // The reader would return a UUID as bytes, and JSON as a string.
        let fields = metadata.schema().fields().iter().zip(stored).map(|(field, stored)| {
            let mut field = Field::clone(field);
            let extension = match stored.get_basic_info().logical_type_ref() {
                Some(LogicalType::Uuid) => "arrow.uuid",
                Some(LogicalType::Json) => "arrow.json",
                _ => return field,
            };
            field.set_metadata(HashMap::from([("ARROW:extension:name".to_owned(), extension.to_owned())]));
            field
        });
        let schema = Arc::new(Schema::new(Vec::from_iter(fields)));
        let reader = ParquetRecordBatchReaderBuilder::new_with_metadata(file.clone(), metadata);
        Ok(Self { reader: reader.with_batch_size(batch_rows).build()?, file, schema })
    }

    pub(super) fn next_batch(&mut self) -> Result<Option<RecordBatch>, ExportError> {
        let batch = self.reader.next().transpose();
        if let Some(failure) = self.file.shared.lock().failure.take() {
            return Err(failure);
        }
        let Some(batch) = batch? else { return Ok(None) };
        Ok(Some(RecordBatch::try_new(self.schema.clone(), batch.columns().to_vec())?))
    }
}

#[derive(Clone)]
struct File {
    size: u64,
    shared: Arc<Mutex<Shared>>,
}

struct Shared {
    read: Box<ReadRange>,
    /// The error of `read`, of which the reader would keep only the text.
    failure: Option<ExportError>,
}

impl Length for File {
    fn len(&self) -> u64 {
        self.size
    }
}

impl ChunkReader for File {
    type T = BufReader<Cursor>;

    fn get_read(&self, start: u64) -> Result<Self::T, ParquetError> {
        Ok(BufReader::new(Cursor { file: self.clone(), position: start }))
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        let cut_off = || ParquetError::EOF("the file is cut off".to_owned());
        let end = start.checked_add(length as u64).filter(|end| *end <= self.size).ok_or_else(cut_off)?;
        let mut shared = self.shared.lock();
        match (shared.read)(start..end) {
            Ok(bytes) if bytes.len() == length => Ok(bytes),
            Ok(_) => Err(cut_off()),
            Err(failure) => {
                shared.failure = Some(failure);
                Err(cut_off())
            }
        }
    }
}

/// Reads the header of a page, whose length is not known in advance.
struct Cursor {
    file: File,
    position: u64,
}

impl Read for Cursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.size.saturating_sub(self.position).min(buffer.len() as u64) as usize;
        let bytes = self.file.get_bytes(self.position, length).map_err(io::Error::other)?;
        buffer[..length].copy_from_slice(&bytes);
        self.position += length as u64;
        Ok(length)
    }
}
