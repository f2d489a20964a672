//! Converts columns to the types that a reader requests, where this is cheap.
//!
//! A requested schema is only a preference: types that would need an expensive conversion are ignored, as the PyCapsule
//! interface allows.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{TimestampMicrosecondType, TimestampMillisecondType};
use arrow_array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow_cast::{CastOptions, cast_with_options};
use arrow_schema::{ArrowError, DataType, FieldRef, Schema, SchemaRef, TimeUnit};

use crate::types::field_index::FieldIndex;
use crate::types::retype::with_type;

/// Returns `schema` with the types from `requested` that are cheap to convert to: milliseconds to microseconds, and
/// strings and bytes to their large and view variants. Fields are matched by name.
pub fn as_requested(schema: &Schema, requested: &Schema) -> SchemaRef {
    let requested = FieldIndex::new(requested.fields());
    let field = |field: &FieldRef| match requested
        .find(field.name())
        .and_then(|(_, requested)| cheap(field.data_type(), requested.data_type()))
    {
        Some(data_type) => Arc::new(field.as_ref().clone().with_data_type(data_type)),
        None => field.clone(),
    };
    Arc::new(Schema::new(schema.fields().iter().map(field).collect::<Vec<_>>()))
}

fn cheap(from: &DataType, to: &DataType) -> Option<DataType> {
    match (from, to) {
        (DataType::Timestamp(TimeUnit::Millisecond, zone), DataType::Timestamp(TimeUnit::Microsecond, _)) => {
            Some(DataType::Timestamp(TimeUnit::Microsecond, zone.clone()))
        }
        (DataType::Utf8, DataType::LargeUtf8 | DataType::Utf8View)
        | (DataType::Binary, DataType::LargeBinary | DataType::BinaryView) => Some(to.clone()),
        _ => None,
    }
}

/// Converts a batch to a schema returned by [`as_requested`].
///
/// # Errors
/// An Arrow error, which would be a bug in this crate.
pub fn cast_batch(batch: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch, ArrowError> {
    let columns = batch.columns().iter().zip(schema.fields());
    let columns = columns.map(|(column, field)| cast_column(column.clone(), field.data_type()));
    let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    RecordBatch::try_new_with_options(schema.clone(), columns.collect::<Result<_, _>>()?, &options)
}

pub(crate) fn cast_column(column: ArrayRef, to: &DataType) -> Result<ArrayRef, ArrowError> {
    match (column.data_type(), to) {
        (from, to) if from == to => Ok(column),
        (DataType::Timestamp(TimeUnit::Millisecond, _), DataType::Timestamp(TimeUnit::Microsecond, zone)) => {
            // Saturate: Arrow's cast would turn a time that microseconds cannot represent, 290,000 years from now, into
            // a null, but the column is not nullable.
            let millis = column.as_primitive::<TimestampMillisecondType>();
            let micros = millis.unary::<_, TimestampMicrosecondType>(|time| time.saturating_mul(1000));
            Ok(Arc::new(micros.with_timezone_opt(zone.clone())))
        }
        // Only field names differ; Arrow's cast would match struct fields by name.
        (from, to) if from.is_nested() => with_type(column, to),
        // By default, bytes that are not UTF-8 would become null.
        (DataType::Binary | DataType::BinaryView, _) => {
            cast_with_options(&column, to, &CastOptions { safe: false, ..CastOptions::default() })
        }
        _ => arrow_cast::cast(&column, to),
    }
}
