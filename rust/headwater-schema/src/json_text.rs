//! JSON as text. `serde_json::Value` sorts keys and rounds numbers, but a stored schema must keep both.

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;

use crate::{InvalidSchema, MEMORY_BYTES_MAX, json_memory};

/// serde_json parses the string under this key as JSON, with a new limit of depth. Repeating that overflows the stack.
const RESERVED_KEY: &str = "$serde_json::private::RawValue";

/// Parses untrusted JSON, which may be nested 128 levels deep and take [`MEMORY_BYTES_MAX`].
pub fn parse_json(json: &[u8]) -> serde_json::Result<Value> {
    parse_json_within(json, MEMORY_BYTES_MAX)
}

/// Like [`parse_json`], with another limit for the memory of the result.
pub fn parse_json_within(json: &[u8], bytes_max: usize) -> serde_json::Result<Value> {
    if json_memory(json) > bytes_max {
        return Err(serde::de::Error::custom(format_args!(
            "its values need more than {bytes_max} bytes of memory"
        )));
    }
    let mut before: &[u8] = b"";
    let mut inside: &[u8] = b"";
    for after in json.split(|byte| *byte == b'"') {
        if matches!(inside, [b'$' | b'\\', ..])
            && !before.ends_with(b"\\")
            && after.trim_ascii_start().starts_with(b":")
            && unquoted(&format!("\"{}\"", String::from_utf8_lossy(inside))) == RESERVED_KEY
        {
            return Err(serde::de::Error::custom(format_args!("the key `{RESERVED_KEY}` is reserved")));
        }
        before = inside;
        inside = after;
    }
    serde_json::from_slice(json)
}

/// Parses `text`, which may be nested 128 levels deep.
pub(crate) fn parse(text: &str) -> Result<Value, InvalidSchema> {
    parse_json(text.as_bytes()).map_err(|error| InvalidSchema(format!("invalid JSON: {error}").into()))
}

/// Returns the members of an object in their order.
pub(crate) fn members(text: &str) -> Vec<(String, &str)> {
    let sorted: BTreeMap<String, &RawValue> = serde_json::from_str(text).unwrap_or_default();
    let mut members: Vec<_> = sorted.into_iter().map(|(key, value)| (key, value.get())).collect();
    // All values are slices of `text`.
    members.sort_by_key(|(_, value)| value.as_ptr());
    members
}

/// Returns an array with `print` applied to each item.
pub(crate) fn map_items<'a>(text: &'a str, mut print: impl FnMut(&'a str) -> String) -> String {
    let items: Vec<&RawValue> = serde_json::from_str(text).unwrap_or_default();
    format!("[{}]", items.into_iter().map(|item| print(item.get())).collect::<Vec<_>>().join(","))
}

pub(crate) fn object(members: impl IntoIterator<Item = (String, String)>) -> String {
    let members: Vec<_> =
        members.into_iter().map(|(key, value)| format!("{}:{value}", quoted(&key))).collect();
    format!("{{{}}}", members.join(","))
}

pub(crate) fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

pub(crate) fn unquoted(text: &str) -> String {
    serde_json::from_str(text).unwrap_or_default()
}

/// Removes white space and needless escapes from a text that [`parse`] has accepted.
pub(crate) fn compact(text: &str, sorts_keys: bool) -> String {
    match text.trim_start().bytes().next() {
        Some(b'{') => {
            let mut members = members(text);
            if sorts_keys {
                members.sort();
            }
            object(members.into_iter().map(|(key, value)| (key, compact(value, sorts_keys))))
        }
        Some(b'[') => map_items(text, |item| compact(item, sorts_keys)),
        Some(b'"') => quoted(&unquoted(text)),
        _ => text.trim().to_owned(),
    }
}
