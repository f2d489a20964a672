//! Converts rows to the columns of a table. A value that would change is an error. Only
//! nanoseconds and digits beyond 38 are cut, with a warning.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Float64Type, Int64Type};
use arrow_array::{
    Array, ArrayRef, Int64Array, ListArray, MapArray, RecordBatch, StringArray, StructArray, new_null_array,
};
use arrow_cast::cast;
use arrow_schema::{DataType, Field, Fields, TimeUnit};

use super::ExportError;
use super::bare::{bare, quoted};
use super::columns::{TableColumns, incompatible};
use crate::types::field_index::FieldIndex;
use crate::values::encoding::is_json;
use crate::values::numbers::Numbers;

impl TableColumns {
    /// Returns the rows with these columns, and adds to `warnings`. Missing columns are null. JSON becomes bare text
    /// in a string column, and such text becomes JSON again in a JSON column.
    ///
    /// # Errors
    /// [`ExportError::Incompatible`].
    pub fn convert(
        &self,
        rows: &RecordBatch,
        warnings: &mut Vec<String>,
    ) -> Result<RecordBatch, ExportError> {
        let rows = StructArray::from(rows.clone());
        Ok(convert_struct(&rows, self.0.fields(), "", warnings)?.into())
    }
}

fn convert_struct(
    array: &StructArray,
    fields: &Fields,
    parent: &str,
    warnings: &mut Vec<String>,
) -> Result<StructArray, ExportError> {
    let mut children = Vec::with_capacity(fields.len());
    let own_fields = FieldIndex::new(array.fields());
    for field in fields {
        children.push(match own_fields.find(field.name()) {
            Some((index, own)) => {
                let name = format!("{parent}{}", field.name());
                convert_field(array.column(index), [own, field], &name, warnings)?
            }
            None => new_null_array(field.data_type(), array.len()),
        });
    }
    Ok(StructArray::try_new_with_length(fields.clone(), children, array.nulls().cloned(), array.len())?)
}

fn convert_field(
    array: &ArrayRef,
    [from, to]: [&Field; 2],
    name: &str,
    warnings: &mut Vec<String>,
) -> Result<ArrayRef, ExportError> {
    let converted = convert(array, to.data_type(), name, warnings)?;
    if is_json(from) == is_json(to) || converted.null_count() == converted.len() {
        return Ok(converted);
    }
    let texts = cast(&converted, &DataType::Utf8)?;
    if is_json(to) {
        return Ok(cast(&quoted(texts.as_string()), to.data_type())?);
    }
    let (texts, has_lookalike) = bare(texts.as_string());
    if has_lookalike {
        warnings.push(format!(
            "`{name}` becomes text, in which a string such as \"80\" or \"true\" looks like a number or a \
             boolean"
        ));
    }
    Ok(cast(&texts, to.data_type())?)
}

fn convert(
    array: &ArrayRef,
    to: &DataType,
    name: &str,
    warnings: &mut Vec<String>,
) -> Result<ArrayRef, ExportError> {
    let from = array.data_type();
    let nulls = array.nulls().cloned();
    Ok(match (from, to) {
        _ if from == to => array.clone(),
        _ if array.logical_null_count() == array.len() => new_null_array(to, array.len()),
        // As in a scan, `""` among numbers, booleans or times is null.
        (DataType::Utf8, _)
            if (to.is_primitive() || *to == DataType::Boolean)
                && array.as_string::<i32>().iter().flatten().all(str::is_empty) =>
        {
            new_null_array(to, array.len())
        }
        (DataType::Struct(_), DataType::Struct(fields)) => {
            Arc::new(convert_struct(array.as_struct(), fields, &format!("{name}."), warnings)?)
        }
        (DataType::List(own) | DataType::LargeList(own), DataType::List(item)) => {
            let lists = cast(array, &DataType::List(own.clone()))?;
            let lists = lists.as_list::<i32>();
            let values = convert_field(lists.values(), [own, item], name, warnings)?;
            Arc::new(ListArray::try_new(item.clone(), lists.offsets().clone(), values, nulls)?)
        }
        (DataType::Map(..), DataType::Map(field, _)) if let DataType::Struct(pair) = field.data_type() => {
            let maps = array.as_map();
            let own = maps.entries().fields();
            let entries = maps.entries().columns();
            let [keys, values] =
                [0, 1].map(|at| convert_field(&entries[at], [&own[at], &pair[at]], name, warnings));
            let entries = StructArray::try_new(pair.clone(), vec![keys?, values?], None)?;
            Arc::new(MapArray::try_new(field.clone(), maps.offsets().clone(), entries, nulls, false)?)
        }
        (DataType::Map(..), DataType::Struct(fields)) if has_only_empty_objects(array) => {
            let empty = StructArray::new_empty_fields(array.len(), nulls);
            Arc::new(convert_struct(&empty, fields, name, warnings)?)
        }
        (DataType::Map(..), DataType::Utf8) if has_only_empty_objects(array) => {
            let texts = (0..array.len()).map(|row| array.is_valid(row).then_some("{}"));
            Arc::new(texts.collect::<StringArray>())
        }
        (DataType::Decimal256(..), DataType::Float64) => {
            let texts = cast(array, &DataType::Utf8)?;
            if !survive_double(texts.as_string()) {
                warnings.push(format!(
                    "`{name}` is rounded to `double`, because only Arrow and pandas have decimals of over 38 digits"
                ));
            }
            cast(&texts, to)?
        }
        // One unit for all durations, because `value_schema` can name another one in a later export.
        (DataType::Timestamp(unit, _), DataType::Timestamp(..))
        | (DataType::Duration(unit), DataType::Int64) => {
            if *to == DataType::Int64 {
                warnings.push(format!(
                    "`{name}` becomes a number of microseconds, because tables have no durations"
                ));
            }
            let (micros, loss) = microseconds(cast(array, &DataType::Int64)?.as_primitive(), *unit);
            if let Some(loss) = loss {
                warnings.push(format!("tables store microseconds, so `{name}` loses {loss}"));
            }
            cast(&micros, to)?
        }
        _ => {
            let converted = convert_scalars(array, to).filter(|new| new.null_count() == array.null_count());
            converted.ok_or_else(|| incompatible(name, from, to))?
        }
    })
}

fn survive_double(numbers: &StringArray) -> bool {
    let survives = |number: Numbers| number.keep_digits_in(&DataType::Float64);
    numbers.iter().flatten().all(|text| Numbers::of(text.as_bytes()).is_some_and(survives))
}

fn has_only_empty_objects(maps: &ArrayRef) -> bool {
    maps.as_map().offsets().lengths().all(|entries| entries == 0)
}

/// Returns `None`, or additional nulls, if a value does not fit.
fn convert_scalars(array: &ArrayRef, to: &DataType) -> Option<ArrayRef> {
    match (array.data_type(), to) {
        (from, _) if from.is_nested() || to.is_nested() => None,
        (DataType::Utf8, _) if *to != DataType::Binary => None,
        // Arrow rejects `24:00:00`, which PostgreSQL allows.
        (DataType::Time64(TimeUnit::Microsecond), DataType::Utf8) => {
            let micros = cast(array, &DataType::Int64).ok()?;
            let texts = micros.as_primitive::<Int64Type>().iter().map(|micros| micros.map(time_of_day));
            Some(Arc::new(texts.collect::<StringArray>()))
        }
        (DataType::Decimal128(..), DataType::Float64) => {
            let texts = cast(array, &DataType::Utf8).ok()?;
            survive_double(texts.as_string()).then(|| cast(&texts, to).ok())?
        }
        (from, _) if from.is_numeric() && to.is_numeric() && !(from.is_floating() && to.is_floating()) => {
            let converted = cast_number(array, to)?;
            let [before, after] = [array, &converted].map(|numbers| cast_number(numbers, from));
            (before == after).then_some(converted)
        }
        _ => cast(array, to).ok(),
    }
}

/// Casts between floats and decimals through text, because a direct cast changes the last digits.
fn cast_number(array: &ArrayRef, to: &DataType) -> Option<ArrayRef> {
    let from = array.data_type();
    if from.is_floating() && !to.is_integer() {
        let floats = cast(array, &DataType::Float64).ok()?;
        // Adding zero turns -0.0 into 0.0.
        let texts = floats.as_primitive::<Float64Type>().iter().map(|float| Some((float? + 0.0).to_string()));
        cast(&texts.collect::<StringArray>(), to).ok()
    } else if to.is_floating() && !from.is_integer() {
        cast(&cast(array, &DataType::Utf8).ok()?, to).ok()
    } else {
        cast(array, to).ok()
    }
}

/// Returns the times in microseconds, and what is lost.
pub(super) fn microseconds(times: &Int64Array, unit: TimeUnit) -> (Int64Array, Option<&'static str>) {
    let factor = match unit {
        TimeUnit::Second => 1_000_000,
        TimeUnit::Millisecond => 1000,
        TimeUnit::Microsecond => return (times.clone(), None),
        TimeUnit::Nanosecond => {
            let is_cut = times.iter().flatten().any(|time| time % 1000 != 0);
            return (times.unary(|time| time.div_euclid(1000)), is_cut.then_some("its nanoseconds"));
        }
    };
    // This overflows if a producer gives nanoseconds as the time of a record.
    let micros: Int64Array = times.unary_opt(|time| time.checked_mul(factor));
    let has_overflow = micros.null_count() > times.null_count();
    (micros, has_overflow.then_some("times that are over 292,000 years away, which become null"))
}

fn time_of_day(micros: i64) -> String {
    let sign = if micros < 0 { "-" } else { "" };
    let micros = micros.unsigned_abs();
    let seconds = micros / 1_000_000;
    format!(
        "{sign}{:02}:{:02}:{:02}.{:06}",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60,
        micros % 1_000_000
    )
}
