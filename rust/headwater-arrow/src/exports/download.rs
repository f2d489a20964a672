//! A scan as one file that is produced piece by piece: an Arrow IPC stream, Parquet, CSV or JSON Lines.

pub(crate) mod formulas;

use std::borrow::Cow;
use std::mem::take;
use std::ops::Range;
use std::sync::Arc;

use arrow_array::builder::StringBuilder;
use arrow_array::cast::AsArray;
use arrow_array::{
    Array, ArrayRef, OffsetSizeTrait, RecordBatch, RecordBatchReader, StringArray, StructArray,
};
use arrow_cast::base64::{BASE64_STANDARD, b64_encode};
use arrow_cast::display::array_value_to_string;
use arrow_cast::{CastOptions, cast_with_options};
use arrow_ipc::writer::StreamWriter;
use arrow_schema::{ArrowError, DataType, Field, Fields, Schema, TimeUnit};
use headwater_error::{Explain, Explanation};
use parquet::arrow::ArrowWriter;
use parquet::basic::ZstdLevel;
use parquet::errors::ParquetError;

use self::formulas::{escape_formula, is_formula};
use super::columns::TableColumns;
use super::encodings::encodings;
use super::footer::use_type_order;
use crate::scans::error::ScanError;
use crate::scans::extent::Extent;
use crate::scans::filter_check::find_fields;
use crate::scans::inference::InferenceScan;
use crate::scans::plan::ScanPlan;
use crate::scans::read_cache::ReadCache;
use crate::scans::scan::Scan;
use crate::send::json::Json;
use crate::sources::Source;
use crate::tables::inferred::Inferred;
use crate::tables::options::TableOptions;
use crate::tables::projection::{Column, ProjectionError};
use crate::tables::requested_types::cast_batch;
use crate::types::retype::map_types;

/// A row group stays in memory until it is complete. A lower limit for decompressed batches also applies to it.
const ROW_GROUP_BYTES_MAX: usize = 16 << 20;
/// With the buffers of its columns, which can be far larger than the encoded rows, it may take this many times as much.
const ROW_GROUP_MEMORY_FACTOR: usize = 3;
/// Each Parquet column, also a nested one, has its own dictionary and compressor.
const PARQUET_COLUMNS_MAX: usize = 500;
/// The footer stays in memory until the end, with an entry for each column of each row group.
const PARQUET_CHUNKS_MAX: usize = 50_000;

/// The format of a [`Download`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileFormat {
    /// An Arrow IPC stream.
    Arrow,
    /// Parquet with zstd.
    Parquet,
    /// CSV with a header. Lists, maps and structs are JSON.
    Csv {
        /// How it shows bytes.
        bytes: BytesAsText,
        /// Whether text stays unchanged even if a spreadsheet would run it.
        exact_text: bool,
    },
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
    /// The columns are invalid.
    #[error(transparent)]
    Columns(#[from] ProjectionError),
    /// No record has a field of the filter, so it may be misspelled.
    #[error("{0}")]
    UnseenField(Explanation),
    /// Choose [`BytesAsText::Base64`] for this column.
    #[error("the column `{0}` has bytes that are not UTF-8")]
    NotText(String),
    /// Choose Arrow: the named part needs too much memory in this format.
    #[error("{}", self.explain())]
    TooLarge(String),
    /// Choose another format.
    #[error(transparent)]
    Arrow(#[from] ArrowError),
    /// Choose another format.
    #[error(transparent)]
    Parquet(#[from] ParquetError),
}

impl Explain for DownloadError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Scan(error) => error.explain(),
            Self::Columns(error) => error.explain(),
            Self::UnseenField(problem) => problem.clone(),
            Self::TooLarge(what) => {
                format!("{what} is too large for this format").with_hint("download Arrow, or fewer columns")
            }
            _ => self.to_string().into(),
        }
    }
}

/// The bytes of a table. All calls block.
pub struct Download {
    scan: Scan,
    /// `None` after the end, and after an error: a file that lacks rows must not get a valid footer.
    writer: Option<Writer>,
    /// The parts of the last batch that are not written yet, in reverse order.
    unwritten: Vec<RecordBatch>,
    /// The limit of a piece of text, and of a row group.
    bytes_max: usize,
    warnings: Vec<String>,
}

enum Writer {
    Arrow(Box<StreamWriter<Vec<u8>>>),
    /// With the types of the file, and the same columns under their names in it.
    Parquet(Box<ArrowWriter<Vec<u8>>>, TableColumns, TableColumns),
    Csv {
        bytes: BytesAsText,
        exact_text: bool,
        needs_header: bool,
    },
    JsonLines(BytesAsText),
}

impl Download {
    /// Fixes the extent of `plan`, and infers the columns if `table` asks for that.
    ///
    /// # Errors
    /// [`DownloadError`].
    pub fn begin(
        mut plan: ScanPlan,
        mut source: Source,
        table: &TableOptions,
        format: FileFormat,
    ) -> Result<Self, DownloadError> {
        let known = table.known()?;
        // A download cannot warn after it has begun, so it skips no deleted records by default.
        let extent = Extent { skips_deleted: false, ..Extent::of(&plan, &mut *source)? };
        let mut warnings = extent.warnings();
        plan.extent = Some(Arc::new(extent));
        if let Some(selector) = plan.selector.as_ref().filter(|one| !one.search().has_seen_fields()) {
            find_fields(selector, &plan, &mut *source, &mut ReadCache::default())?;
            if let Some(problem) = selector.search().unseen_field() {
                return Err(DownloadError::UnseenField(problem));
            }
        }
        plan.projection = match known {
            Some(projection) if table.columns.is_none() => projection.rejecting_tombstones(),
            Some(projection) => projection,
            None => {
                let mut inferred = Inferred::default();
                InferenceScan::new(table, &plan).run(
                    &mut inferred,
                    &mut *source,
                    &mut ReadCache::default(),
                )?;
                warnings.extend(table.warnings(&source.topic().name, &inferred));
                table.inferred(&inferred, table.coverage())?
            }
        };
        let bytes_max = plan.limits.decompressed;
        let scan = Scan::new(plan, source)?;
        let schema = scan.schema();
        let writer = match format {
            FileFormat::Arrow => Writer::Arrow(Box::new(StreamWriter::try_new(Vec::new(), &schema)?)),
            FileFormat::Parquet => {
                let properties = encodings(&schema, ZstdLevel::default())
                    .set_max_row_group_bytes(Some(ROW_GROUP_BYTES_MAX.min(bytes_max)));
                let leaves =
                    schema.flattened_fields().into_iter().filter(|field| !field.data_type().is_nested());
                if leaves.count() > PARQUET_COLUMNS_MAX {
                    return Err(DownloadError::TooLarge(format!(
                        "a table with over {PARQUET_COLUMNS_MAX} columns"
                    )));
                }
                let columns = parquet_columns(&schema);
                let stored = columns.distinct(&Fields::empty(), &[]);
                let footer = stored.with_pandas_types().0;
                let writer = ArrowWriter::try_new(Vec::new(), footer, Some(properties.build()))?;
                Writer::Parquet(Box::new(writer), columns, stored)
            }
            FileFormat::Csv { bytes, exact_text } => Writer::Csv { bytes, exact_text, needs_header: true },
            FileFormat::JsonLines(bytes) => Writer::JsonLines(bytes),
        };
        Ok(Self { scan, writer: Some(writer), unwritten: Vec::new(), bytes_max, warnings })
    }

    /// Returns what the user must know about the pieces so far, as sentences. Each is returned once.
    pub fn take_warnings(&mut self) -> Vec<String> {
        [take(&mut self.warnings), self.scan.take_warnings()].concat()
    }

    /// Returns the rows of the next piece. As text, they can be fifty times as large as their columns.
    fn next_rows(&mut self, is_text: bool) -> Result<Option<RecordBatch>, DownloadError> {
        if self.unwritten.is_empty() {
            self.unwritten.extend(self.scan.next_batch()?);
        }
        let Some(mut batch) = self.unwritten.pop() else { return Ok(None) };
        while is_text && text_bytes(&StructArray::from(batch.clone())) > self.bytes_max {
            let half = batch.num_rows() / 2;
            if half == 0 {
                let cell = |column: Column| {
                    array_value_to_string(batch.column_by_name(column.name_in(batch.schema_ref()))?, 0).ok()
                };
                let place = cell(Column::Offset).zip(cell(Column::Partition));
                let row = place.map(|(offset, partition)| {
                    format!("the row at offset {offset} of partition {partition}")
                });
                return Err(DownloadError::TooLarge(row.unwrap_or_else(|| "a row".to_owned())));
            }
            self.unwritten.push(batch.slice(half, batch.num_rows() - half));
            batch = batch.slice(0, half);
        }
        Ok(Some(batch))
    }

    /// Returns the next piece, which may be empty; `None` at the end.
    ///
    /// # Errors
    /// [`DownloadError`].
    pub fn next_piece(&mut self) -> Result<Option<Vec<u8>>, DownloadError> {
        let Some(mut writer) = self.writer.take() else { return Ok(None) };
        let Some(batch) = self.next_rows(matches!(writer, Writer::Csv { .. } | Writer::JsonLines(_)))? else {
            return Ok(Some(match writer {
                Writer::Arrow(writer) => writer.into_inner()?,
                Writer::Parquet(writer, ..) => {
                    let mut tail = writer.into_inner()?;
                    use_type_order(&mut tail);
                    tail
                }
                // CSV without rows still has a header.
                mut text => text.write(&RecordBatch::new_empty(self.scan.schema()), self.bytes_max)?,
            }));
        };
        let piece = writer.write(&batch, self.bytes_max)?;
        self.writer = Some(writer);
        Ok(Some(piece))
    }
}

impl Writer {
    fn write(&mut self, batch: &RecordBatch, bytes_max: usize) -> Result<Vec<u8>, DownloadError> {
        let mut piece = Vec::new();
        match self {
            Self::Arrow(writer) => {
                writer.get_mut().reserve(batch.get_array_memory_size());
                writer.write(batch)?;
                piece = take(writer.get_mut());
            }
            Self::Parquet(writer, columns, stored) => {
                let rows = columns.convert(batch, &mut Vec::new());
                let rows = rows.map_err(|error| ArrowError::ExternalError(error.into()))?;
                writer.write(&cast_batch(&rows, &stored.0)?)?;
                if writer.memory_size() > ROW_GROUP_MEMORY_FACTOR * ROW_GROUP_BYTES_MAX.min(bytes_max) {
                    writer.flush()?;
                }
                let groups = writer.flushed_row_groups();
                if groups.first().is_some_and(|group| groups.len() * group.num_columns() > PARQUET_CHUNKS_MAX)
                {
                    return Err(DownloadError::TooLarge("the table".to_owned()));
                }
                piece = take(writer.inner_mut());
            }
            Self::Csv { bytes, exact_text, needs_header } => {
                let batch = as_text(batch, *bytes)?;
                let columns =
                    batch.schema_ref().fields().iter().zip(batch.columns()).map(|(field, column)| {
                        let (name, column) = if *exact_text {
                            (Cow::from(field.name()), column.clone())
                        } else {
                            (escape_formula(field.name()), without_formulas(column))
                        };
                        Ok((name, csv_column(column)?))
                    });
                let batch = RecordBatch::try_from_iter(columns.collect::<Result<Vec<_>, ArrowError>>()?)?;
                arrow_csv::WriterBuilder::new()
                    .with_header(take(needs_header))
                    .build(&mut piece)
                    .write(&batch)?;
            }
            Self::JsonLines(bytes) => {
                for_each_json(Arc::new(StructArray::from(as_text(batch, *bytes)?)), |row| {
                    piece.extend_from_slice(row.unwrap_or_default());
                    piece.push(b'\n');
                })?;
            }
        }
        Ok(piece)
    }
}

/// Converts timestamps in seconds, which Parquet lacks. Finer ones stay, because few clients see a late warning.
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

/// Casts the columns to the types that text formats write.
fn as_text(batch: &RecordBatch, bytes: BytesAsText) -> Result<RecordBatch, DownloadError> {
    let text_type = |data_type| match data_type {
        DataType::Binary if bytes == BytesAsText::Utf8 => DataType::Utf8,
        DataType::LargeUtf8 | DataType::Utf8View => DataType::Utf8,
        // arrow-csv needs a database of time zones for names, even for `UTC`.
        DataType::Timestamp(unit, Some(_)) => DataType::Timestamp(unit, Some("+00:00".into())),
        other => other,
    };
    let strict = CastOptions { safe: false, ..CastOptions::default() };
    let mut columns = Vec::new();
    for (field, column) in batch.schema_ref().fields().iter().zip(batch.columns()) {
        let cast = cast_with_options(column, &map_types(field.data_type(), &text_type), &strict);
        let cast = cast.map_err(|_| DownloadError::NotText(field.name().clone()))?;
        columns.push((field.name(), cast));
    }
    Ok(RecordBatch::try_from_iter(columns)?)
}

fn without_formulas(column: &ArrayRef) -> ArrayRef {
    match column.as_string_opt::<i32>() {
        Some(texts) if texts.iter().flatten().any(is_formula) => {
            Arc::new(texts.iter().map(|text| text.map(escape_formula)).collect::<StringArray>())
        }
        _ => column.clone(),
    }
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
    let json = Json::of_downloads();
    let count = array.len();
    let field = Arc::new(Field::new("", array.data_type().clone(), true));
    let column = json.column(&field, array);
    let mut rows = column.rows()?;
    for row in 0..count {
        visit(rows.of(row).map_err(|problem| ArrowError::JsonError(problem.to_string()))?);
    }
    Ok(())
}

/// Estimates the size of an array as JSON.
fn text_bytes(array: &dyn Array) -> usize {
    fn used<O: OffsetSizeTrait>(offsets: &[O]) -> Range<usize> {
        offsets[0].as_usize()..offsets[offsets.len() - 1].as_usize()
    }
    let escaped = |bytes: &[u8]| bytes.len() + 5 * bytes.iter().filter(|byte| **byte < b' ').count();
    let items = |all: &dyn Array, range: Range<usize>| text_bytes(&all.slice(range.start, range.len()));
    let contents = match array.data_type() {
        DataType::Struct(fields) => {
            let columns = fields.iter().zip(array.as_struct().columns());
            columns
                .map(|(field, column)| array.len() * escaped(field.name().as_bytes()) + text_bytes(column))
                .sum()
        }
        DataType::List(_) => items(array.as_list::<i32>().values(), used(array.as_list::<i32>().offsets())),
        DataType::LargeList(_) => {
            items(array.as_list::<i64>().values(), used(array.as_list::<i64>().offsets()))
        }
        DataType::Map(..) => items(array.as_map().entries(), used(array.as_map().offsets())),
        DataType::Utf8 => {
            escaped(&array.as_string::<i32>().values()[used(array.as_string::<i32>().offsets())])
        }
        DataType::Binary => {
            escaped(&array.as_binary::<i32>().values()[used(array.as_binary::<i32>().offsets())])
        }
        other => array.len() * other.primitive_width().unwrap_or_default(),
    };
    contents + array.len() * r#""":null,"#.len()
}
