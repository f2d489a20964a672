//! JSON as *bare* text, in which a string has no quotes. Spark and Polars read mixed values in this form.
//!
//! Files store JSON like this, because `s = 'http'` would find no row in JSON text, and no reader would report that.
//! The price is that a string such as `"80"` has the same text as another value, and is read back as that value.

use arrow_array::StringArray;
use arrow_array::builder::StringBuilder;

use crate::values::json::{Json, Value, compact_json};

/// Removes the quotes of the strings among JSON values. Also returns whether one of them now looks like another value.
pub(super) fn bare(values: &StringArray) -> (StringArray, bool) {
    let (mut texts, mut has_lookalike) = (StringBuilder::new(), false);
    for value in values {
        let string = value.filter(|json| json.starts_with('"')).and_then(|json| {
            let Ok(Value::Text(text)) = Json::new(json.as_bytes()).value() else { return None };
            text.resolve().ok()
        });
        has_lookalike = has_lookalike || string.as_deref().is_some_and(is_other_value);
        texts.append_option(string.as_deref().or(value));
    }
    (texts.finish(), has_lookalike)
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
