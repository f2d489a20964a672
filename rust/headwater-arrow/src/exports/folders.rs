//! Divides the rows of a table into folders.
//!
//! Each level of folders is a column. [`Level`] adds those that the records lack, such as the month of a time.
//! [`RowGroups`] then collects the rows with equal values, and [`with_constants`] restores the columns when a file is
//! read. The names of the folders and their limits are in `headwater.lake`.

use std::ops::RangeInclusive;
use std::sync::Arc;

use arrow_array::builder::StringBuilder;
use arrow_array::cast::AsArray;
use arrow_array::types::{Date32Type, Int32Type, Int64Type};
use arrow_array::{Array, ArrayRef, BooleanArray, Int64Array, RecordBatch, StringArray, new_null_array};
use arrow_cast::{CastOptions, cast, cast_with_options};
use arrow_schema::{ArrowError, DataType, Field, Schema, TimeUnit};
use arrow_select::filter::filter_record_batch;
use arrow_select::interleave::interleave_record_batch;
use chrono::{DateTime, Datelike, Utc};
use indexmap::IndexSet;

use super::ExportError;
use super::columns::TableColumns;
use super::convert::microseconds;
use crate::values::times::parse_time;

/// The years 1 to 9999, in days since 1970. Readers cannot parse other days in the name of a folder.
const DAYS: RangeInclusive<i64> = -719_162..=2_932_896;
const DAY_HOURS: i64 = 24;
const HOUR_SECONDS: i64 = 3600;
const HOUR_MICROS: i64 = HOUR_SECONDS * 1_000_000;

/// The period of time that one folder holds, in UTC.
#[derive(Clone, Copy, Debug)]
pub enum Period {
    /// Text such as `2026-03-01-09`.
    Hour,
    /// A date.
    Day,
    /// Text such as `2026-03`.
    Month,
    /// An `int`.
    Year,
}

/// A column that a table adds for a level of its folders.
#[derive(Debug)]
pub struct Level {
    /// The name of the new column.
    pub column: String,
    /// The column that it is computed from.
    pub source: String,
    /// `None` copies the source. A period needs timestamps, dates, ISO 8601 text or milliseconds.
    pub period: Option<Period>,
}

impl Level {
    /// Returns the columns with that of this level at the end.
    pub fn add_to_columns(&self, columns: &TableColumns) -> TableColumns {
        let mut fields = columns.0.fields().to_vec();
        fields.push(Arc::new(self.field(&columns.0)));
        TableColumns::new(fields)
    }

    /// Returns the rows with the column of this level. It is null if they lack the source, or a time is invalid.
    ///
    /// # Errors
    /// [`ExportError::Arrow`] if the source cannot hold times.
    pub fn add_to_rows(
        &self,
        rows: &RecordBatch,
        warnings: &mut Vec<String>,
    ) -> Result<RecordBatch, ExportError> {
        let field = self.field(rows.schema_ref());
        let values = match (rows.column_by_name(&self.source), self.period) {
            (None, _) => new_null_array(field.data_type(), rows.num_rows()),
            (Some(source), None) => source.clone(),
            (Some(source), Some(period)) => {
                let hours = hours(source)?;
                if hours.null_count() > source.logical_null_count() {
                    warnings.push(format!(
                        "some values of `{}` are not valid times, so their rows are in the folder for null",
                        self.source
                    ));
                }
                periods(&hours, period)
            }
        };
        with_column(rows, field, values)
    }

    fn field(&self, schema: &Schema) -> Field {
        let data_type = match (self.period, schema.fields().find(&self.source)) {
            (None, Some((_, source))) => {
                return Field::clone(source).with_name(&self.column).with_nullable(true);
            }
            (None, None) | (Some(Period::Hour | Period::Month), _) => DataType::Utf8,
            (Some(Period::Day), _) => DataType::Date32,
            (Some(Period::Year), _) => DataType::Int32,
        };
        Field::new(&self.column, data_type, true)
    }
}

/// Returns the rows without those whose time in `column` is before `first_day`, which is counted from 1970.
///
/// # Errors
/// [`ExportError::Arrow`] if the column cannot hold times.
pub fn rows_since(rows: &RecordBatch, column: &str, first_day: i64) -> Result<RecordBatch, ExportError> {
    let Some(times) = rows.column_by_name(column) else { return Ok(rows.clone()) };
    let is_kept = |hour: Option<i64>| hour.is_none_or(|hour| hour.div_euclid(DAY_HOURS) >= first_day);
    let kept: Vec<bool> = hours(times)?.iter().map(is_kept).collect();
    Ok(filter_record_batch(rows, &BooleanArray::from(kept))?)
}

/// Returns the hours since 1970, with null for an invalid time.
fn hours(times: &dyn Array) -> Result<Int64Array, ArrowError> {
    let numbers = || cast(times, &DataType::Int64).map(|numbers| numbers.as_primitive::<Int64Type>().clone());
    let micros = match times.data_type() {
        DataType::Date32 => numbers()?.unary_opt(|day| day.checked_mul(DAY_HOURS * HOUR_MICROS)),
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
    Ok(micros.unary_opt(|micros| {
        let hour = micros.div_euclid(HOUR_MICROS);
        DAYS.contains(&hour.div_euclid(DAY_HOURS)).then_some(hour)
    }))
}

fn periods(hours: &Int64Array, period: Period) -> ArrayRef {
    match period {
        Period::Hour => Arc::new(formatted(hours, "%Y-%m-%d-%H")),
        Period::Day => Arc::new(hours.unary::<_, Date32Type>(|hour| hour.div_euclid(DAY_HOURS) as i32)),
        Period::Month => Arc::new(formatted(hours, "%Y-%m")),
        Period::Year => Arc::new(hours.unary_opt::<_, Int32Type>(|hour| Some(start_of(hour)?.year()))),
    }
}

fn start_of(hour: i64) -> Option<DateTime<Utc>> {
    DateTime::from_timestamp(hour * HOUR_SECONDS, 0)
}

fn formatted(hours: &Int64Array, pattern: &str) -> StringArray {
    let mut texts = StringBuilder::new();
    // Neighbouring rows mostly have the same hour.
    let mut last_hour = None;
    let mut last_text = None;
    for hour in hours {
        if hour != last_hour {
            last_hour = hour;
            last_text = hour.and_then(start_of).map(|time| time.format(pattern).to_string());
        }
        texts.append_option(last_text.as_deref());
    }
    texts.finish()
}

/// The value that all rows of a folder have in one column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FolderValue {
    /// A boolean.
    Boolean(bool),
    /// An integer.
    Integer(i64),
    /// Text, or a date such as `2026-03-01`.
    Text(String),
}

impl FolderValue {
    fn at(column: &dyn Array, row: usize) -> Result<Option<FolderValue>, ArrowError> {
        if column.is_null(row) {
            return Ok(None);
        }
        let one = column.slice(row, 1);
        Ok(Some(match one.data_type() {
            DataType::Boolean => Self::Boolean(one.as_boolean().value(0)),
            other if other.is_integer() => {
                Self::Integer(cast(&one, &DataType::Int64)?.as_primitive::<Int64Type>().value(0))
            }
            _ => Self::Text(cast(&one, &DataType::Utf8)?.as_string::<i32>().value(0).to_owned()),
        }))
    }

    fn repeated(&self, count: usize) -> ArrayRef {
        match self {
            Self::Boolean(value) => Arc::new(BooleanArray::from(vec![*value; count])),
            Self::Integer(value) => Arc::new(Int64Array::from_value(*value, count)),
            Self::Text(value) => Arc::new(StringArray::new_repeated(value, count)),
        }
    }
}

/// Returns the rows with one value in each of `columns`, which replace those of the same names.
///
/// # Errors
/// [`ExportError::Arrow`] if a value does not have the type of its column.
pub fn with_constants(
    rows: &RecordBatch,
    columns: &TableColumns,
    values: &[FolderValue],
) -> Result<RecordBatch, ExportError> {
    let strict = CastOptions { safe: false, ..CastOptions::default() };
    let mut rows = rows.clone();
    for (field, value) in columns.0.fields().iter().zip(values) {
        let constant = cast_with_options(&value.repeated(rows.num_rows()), field.data_type(), &strict)?;
        rows = with_column(&rows, Field::clone(field), constant)?;
    }
    Ok(rows)
}

/// Appends a column, and removes an earlier one of its name.
fn with_column(rows: &RecordBatch, field: Field, values: ArrayRef) -> Result<RecordBatch, ExportError> {
    let mut fields = rows.schema_ref().fields().to_vec();
    let mut arrays = rows.columns().to_vec();
    if let Some(index) = fields.iter().position(|other| other.name() == field.name()) {
        fields.remove(index);
        arrays.remove(index);
    }
    fields.push(Arc::new(field));
    arrays.push(values);
    Ok(RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays)?)
}

/// Rows, grouped by their values in some columns.
///
/// A group is only copied on request, so the caller can refuse too many groups at little cost.
pub struct RowGroups {
    batches: Vec<RecordBatch>,
    /// The indexes of the columns that decide.
    columns: Vec<usize>,
    /// The batch and the row of the members of each group, in their original order.
    members: Vec<Vec<(usize, usize)>>,
}

impl RowGroups {
    /// Groups batches of one schema by columns with text, integers, booleans or dates.
    ///
    /// The groups are in the order of their first rows.
    ///
    /// # Errors
    /// [`ExportError::Arrow`] if a column is missing.
    pub fn new(batches: Vec<RecordBatch>, names: &[String]) -> Result<RowGroups, ExportError> {
        let mut group_of_row = vec![0; batches.iter().map(RecordBatch::num_rows).sum()];
        let mut columns = Vec::new();
        if let Some(first) = batches.first() {
            for name in names {
                let column = first.schema_ref().index_of(name)?;
                subdivide_by_column(&mut group_of_row, &batches, column)?;
                columns.push(column);
            }
        }
        let mut members = vec![Vec::new(); group_of_row.iter().max().map_or(0, |last| last + 1)];
        let places =
            batches.iter().enumerate().flat_map(|(at, rows)| (0..rows.num_rows()).map(move |row| (at, row)));
        for (group, place) in group_of_row.into_iter().zip(places) {
            members[group].push(place);
        }
        Ok(RowGroups { batches, columns, members })
    }

    /// Returns the number of groups.
    pub fn count(&self) -> usize {
        self.members.len()
    }

    /// Returns the value of a group in each of the columns; `None` is null.
    ///
    /// # Errors
    /// [`ExportError::Arrow`].
    ///
    /// # Panics
    /// If there is no such group.
    pub fn values(&self, group: usize) -> Result<Vec<Option<FolderValue>>, ExportError> {
        let (batch, row) = self.members[group][0];
        let value = |column: &usize| Ok(FolderValue::at(self.batches[batch].column(*column), row)?);
        self.columns.iter().map(value).collect()
    }

    /// Returns the rows of a group.
    ///
    /// # Errors
    /// [`ExportError::Arrow`].
    ///
    /// # Panics
    /// If there is no such group.
    pub fn rows(&self, group: usize) -> Result<RecordBatch, ExportError> {
        Ok(interleave_record_batch(&Vec::from_iter(&self.batches), &self.members[group])?)
    }
}

fn subdivide_by_column(
    group_of_row: &mut [usize],
    batches: &[RecordBatch],
    column: usize,
) -> Result<(), ArrowError> {
    let as_type = |data_type: DataType| -> Result<Vec<ArrayRef>, ArrowError> {
        batches.iter().map(|rows| cast(rows.column(column), &data_type)).collect()
    };
    let data_type = batches[0].column(column).data_type();
    if data_type.is_integer() || matches!(data_type, DataType::Boolean | DataType::Date32) {
        let arrays = as_type(DataType::Int64)?;
        subdivide(group_of_row, arrays.iter().flat_map(|array| array.as_primitive::<Int64Type>()));
    } else {
        let arrays = as_type(DataType::Utf8)?;
        subdivide(group_of_row, arrays.iter().flat_map(|array| array.as_string::<i32>()));
    }
    Ok(())
}

/// Numbers the groups again, so that two rows only stay together if they also have the same value.
fn subdivide<T: Copy + Eq + std::hash::Hash>(group_of_row: &mut [usize], values: impl Iterator<Item = T>) {
    let mut groups = IndexSet::new();
    let mut last = 0;
    for (group, value) in group_of_row.iter_mut().zip(values) {
        let key = (*group, value);
        // Most rows continue a run, which needs no hashing.
        if groups.get_index(last) != Some(&key) {
            last = groups.insert_full(key).0;
        }
        *group = last;
    }
}
