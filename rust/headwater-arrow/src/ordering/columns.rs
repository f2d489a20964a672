//! Reads changes from Arrow columns.
//!
//! The columns have the names of the fields: `partition`, `offset`, `time`, `timestamp` and `is_deletion`, and for
//! keyed changes also `key` and `sent_key`. Only `offset` and `sent_key` may have nulls.

use arrow_array::cast::AsArray;
use arrow_array::types::{Int32Type, Int64Type};
use arrow_array::{Array, ArrayRef, RecordBatch};
use arrow_cast::cast;
use arrow_schema::{ArrowError, DataType};

use super::{Change, KeyedChange, Times};

/// Returns the change in each row.
///
/// # Errors
/// A column is missing, or has invalid values.
pub fn read_changes(rows: &RecordBatch) -> Result<Vec<Change>, ArrowError> {
    let offsets = cast(column(rows, "offset")?, &DataType::Int64)?;
    let partitions = required(rows, "partition", &DataType::Int32)?;
    let times = required(rows, "time", &DataType::Int64)?;
    let timestamps = required(rows, "timestamp", &DataType::Int64)?;
    let deletions = required(rows, "is_deletion", &DataType::Boolean)?;

    let partitions: &[i32] = partitions.as_primitive::<Int32Type>().values();
    let times: &[i64] = times.as_primitive::<Int64Type>().values();
    let timestamps: &[i64] = timestamps.as_primitive::<Int64Type>().values();
    let deletions = deletions.as_boolean().values();
    let changes = offsets.as_primitive::<Int64Type>().iter().enumerate().map(|(row, offset)| Change {
        partition: partitions[row],
        offset,
        times: Times { time: times[row], timestamp: timestamps[row] },
        is_deletion: deletions.value(row),
    });
    Ok(changes.collect())
}

/// Returns the change in each row with its key. `sent_key` is ignored unless it has bytes.
///
/// # Errors
/// A column is missing, or has invalid values.
pub fn read_keyed_changes(rows: &RecordBatch) -> Result<Vec<KeyedChange<'_>>, ArrowError> {
    let keys = required(rows, "key", &DataType::Int64)?;
    let keys: &[i64] = keys.as_primitive::<Int64Type>().values();
    let sent_keys = bytes_of(column(rows, "sent_key")?);
    let mut keyed = Vec::with_capacity(keys.len());
    for ((change, &key), sent_key) in read_changes(rows)?.into_iter().zip(keys).zip(sent_keys) {
        let key = usize::try_from(key).ok().filter(|&key| key < keys.len()).ok_or_else(|| invalid("key"))?;
        keyed.push(KeyedChange { key, sent_key, change });
    }
    Ok(keyed)
}

fn bytes_of(column: &ArrayRef) -> Box<dyn Iterator<Item = Option<&[u8]>> + '_> {
    match column.data_type() {
        DataType::Binary => Box::new(column.as_binary::<i32>().iter()),
        DataType::LargeBinary => Box::new(column.as_binary::<i64>().iter()),
        DataType::BinaryView => Box::new(column.as_binary_view().iter()),
        _ => Box::new(std::iter::repeat(None)),
    }
}

fn required(rows: &RecordBatch, name: &str, data_type: &DataType) -> Result<ArrayRef, ArrowError> {
    let values = cast(column(rows, name)?, data_type)?;
    if values.null_count() == 0 { Ok(values) } else { Err(invalid(name)) }
}

fn column<'a>(rows: &'a RecordBatch, name: &str) -> Result<&'a ArrayRef, ArrowError> {
    rows.column_by_name(name).ok_or_else(|| invalid(name))
}

fn invalid(name: &str) -> ArrowError {
    ArrowError::InvalidArgumentError(format!("the column `{name}` of the changes is missing or invalid"))
}
