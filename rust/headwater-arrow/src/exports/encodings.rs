//! Chooses how each column of a Parquet file is stored, by its name, its type and a sample of its values.
//!
//! Only columns that readers filter by have statistics: partition, offset, timestamp and typed columns. Floats have
//! none: their bounds leave out NaN, so DuckDB 1.5 would skip rows that match a condition.
//!
//! Values that rarely repeat have no dictionary. Integers that increase, such as offsets, are stored as deltas, except
//! for Iceberg: before 1.10, its reader for Spark rejects that encoding. Everything else uses the writer's defaults, for
//! compatibility with older readers.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, downcast_primitive_array};
use arrow_buffer::{ArrowNativeType, ToByteSlice};
use arrow_schema::{DataType, Field, Schema};
use parquet::arrow::PARQUET_FIELD_ID_META_KEY;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::file::properties::{EnabledStatistics, WriterProperties, WriterPropertiesBuilder};
use parquet::schema::types::ColumnPath;

use crate::tables::names::VALUE_RAW;
use crate::tables::projection::Column;

/// The number of rows in a sample.
const SAMPLE_ROWS: usize = 1024;
/// In a smaller row group, a dictionary costs little.
const SAMPLED_GROUP_ROWS_MIN: usize = 8 * SAMPLE_ROWS;
/// A dictionary pays off if each value occurs this often.
const REPEATS_MIN: usize = 8;

/// Returns the settings for all columns of `schema`, without looking at values.
pub(crate) fn encodings(schema: &Schema, level: ZstdLevel) -> WriterPropertiesBuilder {
    let columns = schema.fields().iter().zip(record_columns(schema));
    columns.fold(defaults(level), |builder, (field, column)| with_column(builder, field, column, &[]))
}

/// Returns the settings that all columns share.
pub(super) fn defaults(level: ZstdLevel) -> WriterPropertiesBuilder {
    WriterProperties::builder()
        .set_created_by(concat!("headwater version ", env!("CARGO_PKG_VERSION")).to_owned())
        .set_compression(Compression::ZSTD(level))
        .set_statistics_enabled(EnabledStatistics::None)
}

/// Returns for each field which column of the record it is.
pub(super) fn record_columns(schema: &Schema) -> Vec<Option<Column>> {
    let names = Column::ALL.map(|column| (column.name_in(schema), column));
    let column = |name: &str| names.iter().find(|(own, _)| *own == name).map(|(_, column)| *column);
    schema.fields().iter().map(|field| column(field.name())).collect()
}

/// Adds the settings for one field, whose values in a row group are `arrays`.
pub(super) fn with_column(
    builder: WriterPropertiesBuilder,
    field: &Field,
    column: Option<Column>,
    arrays: &[ArrayRef],
) -> WriterPropertiesBuilder {
    // The types matter, because a selection of fields alone can have the names of a raw table.
    let (statistics, values) = match (column, field.data_type()) {
        (Some(Column::Offset | Column::Timestamp), DataType::Int64 | DataType::Timestamp(..)) => {
            (EnabledStatistics::Page, Values::Increasing)
        }
        (Some(Column::Value), DataType::Binary) => (EnabledStatistics::None, Values::Distinct),
        (Some(Column::Key | Column::Topic | Column::TimestampType), _) => {
            (EnabledStatistics::None, Values::of(arrays))
        }
        _ if field.name() == VALUE_RAW || field.data_type().is_floating() => {
            (EnabledStatistics::None, Values::of(arrays))
        }
        _ => (EnabledStatistics::Chunk, Values::of(arrays)),
    };
    let path = ColumnPath::from(field.name().as_str());
    let builder = builder.set_column_statistics_enabled(path.clone(), statistics);
    let is_for_iceberg = field.metadata().contains_key(PARQUET_FIELD_ID_META_KEY);
    match values {
        Values::Repeated => builder,
        Values::Increasing if !is_for_iceberg => builder
            .set_column_dictionary_enabled(path.clone(), false)
            .set_column_encoding(path, Encoding::DELTA_BINARY_PACKED),
        Values::Increasing | Values::Distinct => builder.set_column_dictionary_enabled(path, false),
    }
}

/// What the values of a column are like.
enum Values {
    /// Also if they are few or nested.
    Repeated,
    Distinct,
    /// They are distinct integers or timestamps, and mostly in order.
    Increasing,
}

impl Values {
    fn of(arrays: &[ArrayRef]) -> Values {
        let rows: usize = arrays.iter().map(Array::len).sum();
        if rows < SAMPLED_GROUP_ROWS_MIN {
            return Values::Repeated;
        }
        let stride = rows / SAMPLE_ROWS;
        let mut sample = Vec::with_capacity(SAMPLE_ROWS);
        let mut start = 0;
        // One row of each stride, at an irregular place, so that values which repeat in a cycle can meet.
        let mut wanted =
            (0..SAMPLE_ROWS).map(|at| at * stride + hash(at.to_le_bytes()) as usize % stride).peekable();
        for array in arrays {
            while let Some(row) = wanted.next_if(|row| *row < start + array.len()) {
                sample.extend(array.is_valid(row - start).then(|| number_for(array, row - start)));
            }
            start += array.len();
        }
        let steps_back = sample.windows(2).filter(|pair| pair[1] < pair[0]).count();
        sample.sort_unstable();
        let equal_pairs: usize =
            sample.chunk_by(PartialEq::eq).map(|run| run.len() * (run.len() - 1) / 2).sum();
        // If each value occurs `n` times in the group, about `n / 2` of its copies pair with each sampled value, and
        // one of `stride` copies is in the sample.
        if 2 * equal_pairs * stride >= REPEATS_MIN * sample.len() {
            return Values::Repeated;
        }
        let is_integer = matches!(arrays[0].data_type(), DataType::Int64 | DataType::Timestamp(..));
        if is_integer && 8 * steps_back < sample.len() { Values::Increasing } else { Values::Distinct }
    }
}

/// Returns an integer itself, and a hash for another value. All values of an unusual type get the same number.
fn number_for(array: &dyn Array, row: usize) -> i64 {
    downcast_primitive_array!(
        array => array.value(row).to_i64().unwrap_or_else(|| hash(array.value(row).to_byte_slice()) as i64),
        DataType::Utf8 => hash(array.as_string::<i32>().value(row)) as i64,
        DataType::Binary => hash(array.as_binary::<i32>().value(row)) as i64,
        _ => 0,
    )
}

/// Returns a hash that is the same in every run.
fn hash(bytes: impl AsRef<[u8]>) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(bytes.as_ref())
}
