//! Divides rows into good rows and bad records.

use arrow_array::cast::AsArray;
use arrow_array::types::{Int32Type, Int64Type, TimestampMillisecondType};
use arrow_array::{Array, BooleanArray, RecordBatch};
use arrow_select::filter::filter_record_batch;

use super::ExportError;
use crate::tables::names::{KEY_ERROR, VALUE_ERROR};
use crate::tables::projection::KEY_BYTES;
use crate::types::problems::Problems;

type Bytes<'a> = Option<&'a [u8]>;

/// A record that cannot be decoded: its partition, offset, key, value and headers, and the reason.
pub type BadRecord<'a> = (i32, i64, Bytes<'a>, Bytes<'a>, Vec<(&'a str, Bytes<'a>)>, &'a str);

/// Returns the number of rows whose key or value has an error.
pub fn count_bad(rows: &RecordBatch) -> usize {
    let errors =
        Vec::from_iter([VALUE_ERROR, KEY_ERROR].into_iter().filter_map(|name| rows.column_by_name(name)));
    (0..rows.num_rows()).filter(|row| errors.iter().any(|errors| errors.is_valid(*row))).count()
}

/// Returns the rows without errors, and the records of the others.
///
/// # Errors
/// [`ExportError::Arrow`].
///
/// # Panics
/// If the rows do not come from [`Projection::with_records`](crate::tables::projection::Projection::with_records).
pub fn split_bad(rows: &RecordBatch) -> Result<(RecordBatch, Vec<BadRecord<'_>>), ExportError> {
    let errors = [VALUE_ERROR, KEY_ERROR].map(|name| rows.column_by_name(name));
    let mut is_good = vec![true; rows.num_rows()];
    let mut bad = Vec::new();
    for (row, is_good) in is_good.iter_mut().enumerate() {
        let Some(errors) = errors.into_iter().flatten().find(|errors| errors.is_valid(row)) else { continue };
        *is_good = false;
        bad.push((
            rows["__partition"].as_primitive::<Int32Type>().value(row),
            rows["__offset"].as_primitive::<Int64Type>().value(row),
            bytes(&rows[KEY_BYTES], row),
            bytes(&rows["__value"], row),
            headers(&rows["__headers"], row),
            errors.as_string::<i32>().value(row),
        ));
    }
    Ok((filter_record_batch(rows, &BooleanArray::from(is_good))?, bad))
}

/// Returns the partition, the offset and the timestamp in ms of each row with an error.
///
/// # Panics
/// Like [`split_bad`].
pub fn places_of_bad(rows: &RecordBatch) -> Vec<(i32, i64, i64)> {
    let errors = [VALUE_ERROR, KEY_ERROR].map(|name| rows.column_by_name(name));
    let is_bad = |row: &usize| errors.iter().flatten().any(|errors| errors.is_valid(*row));
    let partitions = rows["__partition"].as_primitive::<Int32Type>();
    let offsets = rows["__offset"].as_primitive::<Int64Type>();
    let timestamps = rows["__timestamp"].as_primitive::<TimestampMillisecondType>();
    let place = |row| (partitions.value(row), offsets.value(row), timestamps.value(row));
    (0..rows.num_rows()).filter(is_bad).map(place).collect()
}

/// Returns the partition, the offset and the reason of the first record that was decoded, but does not fit its columns.
///
/// # Errors
/// Those of [`split_bad`], whose rows it needs.
pub fn first_misfit(rows: &RecordBatch) -> Result<Option<(i32, i64, String)>, ExportError> {
    let (_, bad) = split_bad(rows)?;
    let misfit = bad.into_iter().find(|(.., reason)| Problems::are_listed_in(reason));
    Ok(misfit.map(|(partition, offset, .., reason)| (partition, offset, reason.to_owned())))
}

/// Returns the names and values in a row of the column `__headers`.
pub(super) fn headers(column: &dyn Array, row: usize) -> Vec<(&str, Bytes<'_>)> {
    let lists = column.as_list::<i32>();
    let pairs = lists.values().as_struct();
    let ends = lists.value_offsets();
    let header = |at| (pairs.column(0).as_string::<i32>().value(at), bytes(pairs.column(1), at));
    (ends[row] as usize..ends[row + 1] as usize).map(header).collect()
}

pub(super) fn bytes(array: &dyn Array, row: usize) -> Bytes<'_> {
    array.is_valid(row).then(|| match array.as_string_opt::<i32>() {
        Some(texts) => texts.value(row).as_bytes(),
        None => array.as_binary::<i32>().value(row),
    })
}
