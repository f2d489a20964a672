//! A scan as one file that is produced piece by piece: an Arrow IPC stream, Parquet, CSV or JSON Lines.

use std::mem::take;
use std::sync::Arc;

use arrow_array::builder::StringBuilder;
use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, RecordBatch, RecordBatchReader, StructArray};
use arrow_cast::base64::{BASE64_STANDARD, b64_encode};
use arrow_cast::{CastOptions, cast_with_options};
use arrow_ipc::writer::StreamWriter;
use arrow_schema::{ArrowError, DataType, Field, Schema, TimeUnit};
use parquet::arrow::ArrowWriter;
use parquet::basic::ZstdLevel;
use parquet::errors::ParquetError;

use crate::export::{TableColumns, encodings};
use crate::retype::map_types;
use crate::send::json::Json;
use crate::source::OpenSources;
use crate::{Extent, InferError, Inferred, ProjectionError, Scan, ScanError, ScanPlan, TableOptions};

/// A row group stays in memory until it is complete.
const ROW_GROUP_BYTES_MAX: usize = 16 << 20;

/// The format of a [`Download`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileFormat {
    /// An Arrow IPC stream.
    Arrow,
    /// Parquet with zstd.
    Parquet,
    /// CSV with a header. Lists, maps and structs are JSON.
    Csv(BytesAsText),
    /// One JSON object per line.
    JsonLines(BytesAsText),
}

/// How text formats show bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BytesAsText {
    /// As they are. Invalid UTF-8 is an error.
    #[default]
    Utf8,
    /// In Base64.
    Base64,
}

/// Why a download has ended early.
#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    /// The records could not be read.
    #[error(transparent)]
    Scan(#[from] ScanError),
    /// No schema could be inferred.
    #[error(transparent)]
    Infer(#[from] InferError),
    /// The columns are invalid.
    #[error(transparent)]
    Columns(#[from] ProjectionError),
    /// Choose [`BytesAsText::Base64`] for this column.
    #[error("the column `{0}` has bytes that are not UTF-8")]
    NotText(String),
    /// Choose another format.
    #[error(transparent)]
    Arrow(#[from] ArrowError),
    /// Choose another format.
    #[error(transparent)]
    Parquet(#[from] ParquetError),
}

/// The bytes of a table. All calls block.
pub struct Download {
    scan: Scan,
    /// `None` after the end, and after an error: a file that lacks rows must not get a valid footer.
    writer: Option<Writer>,
    /// What the user must know about the table, as sentences.
    pub warnings: Vec<String>,
}

enum Writer {
    Arrow(Box<StreamWriter<Vec<u8>>>),
    Parquet(Box<ArrowWriter<Vec<u8>>>, TableColumns),
    Csv { bytes: BytesAsText, needs_header: bool },
    JsonLines(BytesAsText),
}

impl Download {
    /// Fixes the extent of `plan`, and infers the columns if `table` asks for that.
    ///
    /// # Errors
    /// [`DownloadError`].
    pub fn begin(
        mut plan: ScanPlan,
        open: OpenSources<'_>,
        table: &TableOptions,
        format: FileFormat,
    ) -> Result<Self, DownloadError> {
        let (known, mut sources) = (table.known()?, open()?);
        let extent = Extent::of(&plan, &mut sources)?;
        let mut warnings = extent.warnings.clone();
        plan.extent = Some(Arc::new(extent));
        plan.projection = match known {
            Some(projection) => projection,
            None => {
                let mut inferred = Inferred::default();
                inferred.add_scan(table, &plan, sources, table.sample(), &mut |_, _| {})?;
                warnings.extend(table.warnings(&inferred));
                sources = open()?;
                table.inferred(&inferred, table.coverage())?
            }
        };
        let scan = Scan::new(plan, sources)?;
        let schema = scan.schema();
        let writer = match format {
            FileFormat::Arrow => Writer::Arrow(Box::new(StreamWriter::try_new(Vec::new(), &schema)?)),
            FileFormat::Parquet => {
                let properties = encodings(&schema, ZstdLevel::default())
                    .set_max_row_group_bytes(Some(ROW_GROUP_BYTES_MAX));
                let columns = parquet_columns(&schema);
                let writer = ArrowWriter::try_new(Vec::new(), columns.0.clone(), Some(properties.build()))?;
                Writer::Parquet(Box::new(writer), columns)
            }
            FileFormat::Csv(bytes) => Writer::Csv { bytes, needs_header: true },
            FileFormat::JsonLines(bytes) => Writer::JsonLines(bytes),
        };
        Ok(Self { scan, writer: Some(writer), warnings })
    }

    /// Returns the next piece, which may be empty; `None` at the end.
    ///
    /// # Errors
    /// [`DownloadError`].
    pub fn next_piece(&mut self) -> Result<Option<Vec<u8>>, DownloadError> {
        let Some(mut writer) = self.writer.take() else { return Ok(None) };
        let Some(batch) = self.scan.next_batch()? else {
            return Ok(Some(match writer {
                Writer::Arrow(writer) => writer.into_inner()?,
                Writer::Parquet(writer, _) => writer.into_inner()?,
                // CSV without rows still has a header.
                mut text => text.write(&RecordBatch::new_empty(self.scan.schema()))?,
            }));
        };
        let piece = writer.write(&batch)?;
        self.writer = Some(writer);
        Ok(Some(piece))
    }
}

impl Writer {
    fn write(&mut self, batch: &RecordBatch) -> Result<Vec<u8>, DownloadError> {
        let mut piece = Vec::new();
        match self {
            Self::Arrow(writer) => {
                writer.get_mut().reserve(batch.get_array_memory_size());
                writer.write(batch)?;
                piece = take(writer.get_mut());
            }
            Self::Parquet(writer, columns) => {
                let rows = columns.convert(batch, &mut Vec::new());
                writer.write(&rows.map_err(|error| ArrowError::ExternalError(error.into()))?)?;
                piece = take(writer.inner_mut());
            }
            Self::Csv { bytes, needs_header } => {
                let batch = as_text(batch, *bytes, csv_column)?;
                arrow_csv::WriterBuilder::new()
                    .with_header(take(needs_header))
                    .build(&mut piece)
                    .write(&batch)?;
            }
            Self::JsonLines(bytes) => {
                for_each_json(Arc::new(StructArray::from(as_text(batch, *bytes, Ok)?)), |row| {
                    piece.extend_from_slice(row.unwrap_or_default());
                    piece.push(b'\n');
                })?;
            }
        }
        Ok(piece)
    }
}

/// Converts timestamps in seconds, which Parquet lacks. Finer ones stay, because a running download cannot warn.
fn parquet_columns(schema: &Schema) -> TableColumns {
    let stored = |data_type| match data_type {
        DataType::Timestamp(TimeUnit::Second, zone) => DataType::Timestamp(TimeUnit::Microsecond, zone),
        DataType::LargeList(item) => DataType::List(item),
        other => other,
    };
    let fields = schema
        .fields()
        .iter()
        .map(|field| Field::clone(field).with_data_type(map_types(field.data_type(), &stored)));
    TableColumns::new(Vec::from_iter(fields))
}

/// Casts the columns to the types that text formats write, and then applies `finish` to each.
fn as_text(
    batch: &RecordBatch,
    bytes: BytesAsText,
    finish: fn(ArrayRef) -> Result<ArrayRef, ArrowError>,
) -> Result<RecordBatch, DownloadError> {
    let text_type = |data_type| match data_type {
        DataType::Binary if bytes == BytesAsText::Utf8 => DataType::Utf8,
        // arrow-csv needs a database of time zones for names, even for `UTC`.
        DataType::Timestamp(unit, Some(_)) => DataType::Timestamp(unit, Some("+00:00".into())),
        other => other,
    };
    let (strict, mut columns) = (CastOptions { safe: false, ..CastOptions::default() }, Vec::new());
    for (field, column) in batch.schema_ref().fields().iter().zip(batch.columns()) {
        let cast = cast_with_options(column, &map_types(field.data_type(), &text_type), &strict);
        columns
            .push((field.name(), finish(cast.map_err(|_| DownloadError::NotText(field.name().clone()))?)?));
    }
    Ok(RecordBatch::try_from_iter(columns)?)
}

fn csv_column(column: ArrayRef) -> Result<ArrayRef, ArrowError> {
    if let Some(bytes) = column.as_binary_opt::<i32>() {
        return Ok(Arc::new(b64_encode(&BASE64_STANDARD, bytes)));
    }
    if !column.data_type().is_nested() {
        return Ok(column);
    }
    let mut texts = StringBuilder::new();
    for_each_json(column, |row| texts.append_option(row.map(String::from_utf8_lossy)))?;
    Ok(Arc::new(texts.finish()))
}

fn for_each_json(array: ArrayRef, mut visit: impl FnMut(Option<&[u8]>)) -> Result<(), ArrowError> {
    let (json, count) = (Json::with_nulls(), array.len());
    let field = Arc::new(Field::new("", array.data_type().clone(), true));
    let column = json.column(&field, array);
    let mut rows = column.rows()?;
    for row in 0..count {
        visit(rows.of(row).map_err(|problem| ArrowError::JsonError(problem.to_string()))?);
    }
    Ok(())
}
