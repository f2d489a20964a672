//! Divides rows: by their day, and into good rows and bad records.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use arrow_array::cast::AsArray;
use arrow_array::types::{Int32Type, Int64Type};
use arrow_array::{Array, BooleanArray, Int64Array, RecordBatch};
use arrow_cast::cast;
use arrow_schema::{ArrowError, DataType, TimeUnit};
use arrow_select::filter::filter_record_batch;
use arrow_select::interleave::interleave_record_batch;

use super::ExportError;
use super::convert::microseconds;
use crate::tables::names::{KEY_ERROR, VALUE_ERROR};
use crate::tables::projection::KEY_BYTES;
use crate::values::times::parse_time;

/// The years 1 to 9999, in days since 1970. Readers cannot parse other days in the name of a folder.
const DAYS: RangeInclusive<i64> = -719_162..=2_932_896;
const DAY_MICROS: i64 = 86_400_000_000;

/// Groups rows by the day of `column` in UTC, counted from 1970, and keeps their order within a day. The column has
/// timestamps, dates, ISO 8601 text or milliseconds.
///
/// # Errors
/// The column is missing or has another type.
pub fn split_by_day(
    batches: &[&RecordBatch],
    column: &str,
    warnings: &mut Vec<String>,
) -> Result<Vec<(Option<i64>, RecordBatch)>, ExportError> {
    let mut rows_by_day = BTreeMap::<_, Vec<_>>::new();
    let mut has_invalid = false;
    for (index, batch) in batches.iter().enumerate() {
        let times = batch.column(batch.schema_ref().index_of(column)?);
        for (row, day) in days(times)?.iter().enumerate() {
            let day = day.filter(|day| DAYS.contains(day));
            has_invalid |= day.is_none() && times.is_valid(row);
            rows_by_day.entry(day).or_default().push((index, row));
        }
    }
    if has_invalid {
        warnings.push(format!(
            "some values of `{column}` are not valid times, so their rows are in the partition without a day"
        ));
    }
    rows_by_day.into_iter().map(|(day, rows)| Ok((day, interleave_record_batch(batches, &rows)?))).collect()
}

fn days(times: &dyn Array) -> Result<Int64Array, ArrowError> {
    let numbers = || cast(times, &DataType::Int64).map(|numbers| numbers.as_primitive::<Int64Type>().clone());
    let micros = match times.data_type() {
        DataType::Date32 => return numbers(),
        DataType::Timestamp(unit, _) => microseconds(&numbers()?, *unit).0,
        other if other.is_numeric() => microseconds(&numbers()?, TimeUnit::Millisecond).0,
        _ => {
            let parse = |text: Option<&str>| {
                let text = text.filter(|text| text.as_bytes().get(4) == Some(&b'-'))?;
                i64::try_from(parse_time(text)?.as_nanos().div_euclid(1000)).ok()
            };
            cast(times, &DataType::Utf8)?.as_string::<i32>().iter().map(parse).collect()
        }
    };
    Ok(micros.unary(|micros| micros.div_euclid(DAY_MICROS)))
}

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
