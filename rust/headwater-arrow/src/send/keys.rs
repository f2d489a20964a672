//! Reads the key column.
//!
//! Strings and bytes are sent unchanged. Other scalars are sent as text, such as `7`, `true` or `2026-01-02`, which is
//! what stream jobs write, and what a client with a string deserializer expects.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{ArrayRef, Float64Array, LargeStringArray};
use arrow_cast::cast;
use arrow_schema::{ArrowError, DataType, Field};

use super::bytes::{BytesColumn, is_bytes};
use super::json::json_texts;

/// Returns whether a column of this type can contain keys.
pub(super) fn is_key(data_type: &DataType) -> bool {
    match data_type {
        DataType::Dictionary(_, values) => is_key(values),
        DataType::RunEndEncoded(_, values) => is_key(values.data_type()),
        DataType::Interval(_) => false,
        DataType::Boolean => true,
        other => other.is_numeric() || other.is_temporal() || is_bytes(other),
    }
}

/// Returns the bytes of each key.
pub(super) fn key_column(array: &ArrayRef) -> Result<BytesColumn, ArrowError> {
    let texts: ArrayRef = match array.data_type() {
        bytes if is_bytes(bytes) => Arc::clone(array),
        DataType::Dictionary(_, values) => return key_column(&cast(array, values)?),
        DataType::RunEndEncoded(_, values) => return key_column(&cast(array, values.data_type())?),
        float if float.is_floating() => Arc::new(float_texts(array)?),
        time if time.is_temporal() => Arc::new(time_texts(array)?),
        _ => cast(array, &DataType::LargeUtf8)?,
    };
    BytesColumn::new(&texts)
}

/// Returns the text of a float as a key.
pub fn float_key(value: f64) -> String {
    let array: ArrayRef = Arc::new(Float64Array::from(vec![value]));
    float_texts(&array).map_or_else(|_| value.to_string(), |texts| texts.value(0).to_owned())
}

/// Equal numbers must have equal keys, so `-0.0` becomes `0.0`.
fn float_texts(array: &ArrayRef) -> Result<LargeStringArray, ArrowError> {
    let texts = cast(array, &DataType::LargeUtf8)?;
    let texts = texts.as_string::<i64>().iter();
    Ok(texts.map(|text| if text == Some("-0.0") { Some("0.0") } else { text }).collect())
}

/// Uses the format of JSON values. A cast would write one instant differently in each time zone.
fn time_texts(array: &ArrayRef) -> Result<LargeStringArray, ArrowError> {
    let field = Arc::new(Field::new("key", array.data_type().clone(), true));
    let quoted = json_texts(&field, array)?;
    Ok(quoted.iter().map(|text| text.as_deref().map(|text| text.trim_matches('"'))).collect())
}
