//! Reads a Parquet file through a function that returns byte ranges, so the file can be on any store.

mod pages;

use std::ops::Range;
use std::sync::Arc;

use arrow_array::RecordBatch;
use bytes::Bytes;
use parquet::DecodeResult;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::ArrowReaderOptions;
use parquet::arrow::push_decoder::{ParquetPushDecoder, ParquetPushDecoderBuilder};
use parquet::errors::ParquetError;
use parquet::file::metadata::{PageIndexPolicy, ParquetMetaData, ParquetMetaDataPushDecoder};

use self::pages::Pages;
use super::ExportError;
use super::columns::TableColumns;
use super::file::MANIFEST_KEY;

/// The size of a batch, as far as the metadata of the file shows it.
const BATCH_BYTES: i64 = 8 << 20;

type ReadRange = dyn Fn(Range<u64>) -> Result<Bytes, ExportError> + Send;

/// The rows of a file.
pub struct FileRows(Source);

enum Source {
    /// Holds the selected columns of one row group in memory, still compressed. That takes few requests.
    RowGroups(Box<ParquetPushDecoder>, Box<ReadRange>),
    Pages(Box<Pages>),
}

impl FileRows {
    /// Opens a file of `size` bytes, to read those of `columns` that it has, in batches of up to `rows_max` rows.
    /// With `rows`, it only reads the rows at these indexes.
    ///
    /// # Errors
    /// [`ExportError::Parquet`], and those of `read`.
    pub fn open(
        size: u64,
        read: Box<ReadRange>,
        columns: &TableColumns,
        rows_max: usize,
        rows: Option<Range<usize>>,
    ) -> Result<Self, ExportError> {
        let footer = Arc::new(footer(size, &*read)?);
        let schema = footer.file_metadata().schema_descr();
        let fields = schema.root_schema().get_fields();
        let selected = (0..fields.len()).filter(|at| columns.0.fields().find(fields[*at].name()).is_some());
        // Other programs compact tables too, and store Arrow types such as views and dictionaries.
        let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
        let mut decoder = ParquetPushDecoderBuilder::try_new_decoder_with_options(footer.clone(), options)?
            .with_projection(ProjectionMask::roots(schema, selected))
            .with_batch_size(batch_rows(&footer, rows_max));
        if let Some(rows) = rows {
            decoder = decoder.with_offset(rows.start).with_limit(rows.len());
        }
        Ok(FileRows(Source::RowGroups(Box::new(decoder.build()?), read)))
    }

    /// Opens a local file of any program, to read all columns with their stored types. Also returns its rows.
    ///
    /// # Errors
    /// Those of [`FileRows::open`].
    pub fn open_foreign(
        size: u64,
        read: Box<ReadRange>,
        rows_max: usize,
    ) -> Result<(Self, i64), ExportError> {
        let footer = Arc::new(footer(size, &*read)?);
        let pages = Pages::open(size, read, &footer, batch_rows(&footer, rows_max))?;
        Ok((FileRows(Source::Pages(Box::new(pages))), footer.file_metadata().num_rows()))
    }

    /// Returns the next batch with the types of the file, or `None` at the end.
    ///
    /// # Errors
    /// Those of [`FileRows::open`].
    pub fn next_batch(&mut self) -> Result<Option<RecordBatch>, ExportError> {
        match &mut self.0 {
            Source::RowGroups(decoder, read) => loop {
                match decoder.try_decode()? {
                    DecodeResult::NeedsData(ranges) => {
                        decoder.push_ranges(ranges.clone(), read_all(&**read, ranges)?)?;
                    }
                    DecodeResult::Data(batch) => return Ok(Some(batch)),
                    DecodeResult::Finished => return Ok(None),
                }
            },
            Source::Pages(pages) => pages.next_batch(),
        }
    }
}

/// Returns the text in a file from [`manifest_file`](super::manifest_file); `None` if the file is something else.
pub fn manifest_text(file: Vec<u8>) -> Option<String> {
    let size = file.len() as u64;
    let file = Bytes::from(file);
    let footer = footer(size, &move |range| Ok(file.slice(range.start as usize..range.end as usize))).ok()?;
    footer.file_metadata().key_value_metadata()?.iter().find(|entry| entry.key == MANIFEST_KEY)?.value.clone()
}

fn batch_rows(footer: &ParquetMetaData, rows_max: usize) -> usize {
    let groups = footer.row_groups().iter().filter(|group| group.num_rows() > 0);
    let fitting = groups.map(|group| {
        (BATCH_BYTES.saturating_mul(group.num_rows()) / group.total_byte_size().max(1)).max(1) as usize
    });
    fitting.fold(rows_max, usize::min)
}

fn footer(size: u64, read: &ReadRange) -> Result<ParquetMetaData, ExportError> {
    let mut decoder =
        ParquetMetaDataPushDecoder::try_new(size)?.with_page_index_policy(PageIndexPolicy::Skip);
    loop {
        match decoder.try_decode()? {
            DecodeResult::NeedsData(ranges)
                if ranges.iter().all(|range| range.start <= range.end && range.end <= size) =>
            {
                decoder.push_ranges(ranges.clone(), read_all(read, ranges)?)?;
            }
            DecodeResult::Data(footer) => return Ok(footer),
            _ => return Err(ParquetError::EOF("the footer is damaged".to_owned()).into()),
        }
    }
}

fn read_all(read: &ReadRange, ranges: Vec<Range<u64>>) -> Result<Vec<Bytes>, ExportError> {
    let read_whole = |range: Range<u64>| {
        let bytes = read(range.clone())?;
        let is_whole = range.start + bytes.len() as u64 == range.end;
        if is_whole { Ok(bytes) } else { Err(ParquetError::EOF("the file is cut off".to_owned()).into()) }
    };
    ranges.into_iter().map(read_whole).collect()
}
