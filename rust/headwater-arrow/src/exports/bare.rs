//! JSON as *bare* text, in which a string has no quotes. Spark and Polars read mixed values in this form.
//!
//! Files store JSON like this, because `s = 'http'` would find no row in JSON text, and no reader would report that.
//! The drawback is that a string such as `"80"` has the same text as another value, and is read back as that value.

use std::borrow::Cow;

use arrow_array::builder::StringBuilder;
use arrow_array::cast::AsArray;
use arrow_array::{Array, RecordBatch, StringArray, make_array};
use arrow_cast::cast;
use arrow_schema::{DataType, Field};

use crate::types::retype::fields_inside;
use crate::values::encoding::is_json;
use crate::values::json::{Json, Value, compact_json};

/// Removes the quotes of the strings among JSON values. Also returns whether one of them now looks like another value.
pub(super) fn bare(values: &StringArray) -> (StringArray, bool) {
    let mut texts = StringBuilder::new();
    let mut has_lookalike = false;
    for value in values {
        let string = value.and_then(unquoted);
        has_lookalike = has_lookalike || string.as_deref().is_some_and(is_other_value);
        texts.append_option(string.as_deref().or(value));
    }
    (texts.finish(), has_lookalike)
}

/// Returns whether the JSON in these rows has a string that would be read back from a file as another value.
pub fn has_lookalikes(rows: &RecordBatch) -> bool {
    fn search(field: &Field, array: &dyn Array) -> bool {
        if is_json(field) {
            return cast(array, &DataType::Utf8).is_ok_and(|texts| {
                texts
                    .as_string::<i32>()
                    .iter()
                    .flatten()
                    .filter_map(unquoted)
                    .any(|text| is_other_value(&text))
            });
        }
        let data = array.to_data();
        let mut children = fields_inside(field.data_type()).into_iter().zip(data.child_data());
        children.any(|(field, child)| search(field, &make_array(child.clone())))
    }

    rows.schema_ref().fields().iter().zip(rows.columns()).any(|(field, column)| search(field, column))
}

/// Returns the text of a JSON string, and `None` for any other value.
fn unquoted(json: &str) -> Option<Cow<'_, str>> {
    match json.starts_with('"').then(|| Json::new(json.as_bytes()).value())? {
        Ok(Value::Text(text)) => text.resolve().ok(),
        _ => None,
    }
}

/// Reverses [`bare`]. A second `bare` gives the same texts again, so a file keeps them when it is rewritten.
pub(super) fn quoted(texts: &StringArray) -> StringArray {
    let json = |text: &str| {
        if is_other_value(text) { text.to_owned() } else { serde_json::Value::from(text).to_string() }
    };
    texts.iter().map(|text| text.map(json)).collect()
}

/// Returns whether this is exactly the text that a JSON column has for a value other than a string or null.
fn is_other_value(text: &str) -> bool {
    let may_be_value = matches!(text.as_bytes(), [b'{' | b'[' | b'-' | b'0'..=b'9', ..] | b"true" | b"false");
    let mut compact = String::new();
    may_be_value && compact_json(text.as_bytes(), &mut compact).is_ok() && compact == text
}
