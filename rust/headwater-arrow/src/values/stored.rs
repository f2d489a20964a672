//! Reads the members of stored JSON objects. Each function returns `None` for damaged input.

use serde::de::DeserializeOwned;
use serde_json::Value;

/// Reads a member that has a type of the standard library.
pub(crate) fn required<T: DeserializeOwned>(object: &Value, name: &str) -> Option<T> {
    T::deserialize(object.get(name)?).ok()
}

/// Like [`required`], for a member that has its default if it is left out.
pub(crate) fn optional<T: DeserializeOwned + Default>(object: &Value, name: &str) -> Option<T> {
    if object.as_object()?.contains_key(name) { required(object, name) } else { Some(T::default()) }
}

/// Reads each element of an array.
pub(crate) fn elements<T, C: FromIterator<T>>(array: &Value, read: fn(&Value) -> Option<T>) -> Option<C> {
    array.as_array()?.iter().map(read).collect()
}

/// Reads each member of an object, and parses its name.
pub(crate) fn members<K: std::str::FromStr, T, C: FromIterator<(K, T)>>(
    object: &Value,
    read: fn(&Value) -> Option<T>,
) -> Option<C> {
    object.as_object()?.iter().map(|(name, value)| Some((name.parse().ok()?, read(value)?))).collect()
}
