//! Prints a valid schema like Avro's Java library, whose form registries store. Unlike the "parsing canonical form"
//! of the specification, it keeps defaults, aliases and logical types.

use super::{Kind, split_name};
use crate::json_text::{compact, map_items, members, object, quoted, unquoted};

/// The order of attributes. `*` stands for all others.
const NAMED_ORDER: &[&str] =
    &["type", "name", "namespace", "doc", "fields", "symbols", "size", "default", "*", "aliases"];
const UNNAMED_ORDER: &[&str] = &["type", "items", "values", "*"];
const FIELD_ORDER: &[&str] = &["name", "type", "doc", "default", "order", "aliases", "*"];

/// Prints the type in `text`, which appears inside the namespace `outer`.
pub(super) fn canonical(text: &str, outer: &str) -> String {
    if text.starts_with('[') {
        return map_items(text, |branch| canonical(branch, outer));
    }
    let members = members(text);
    let kind = string(&members, "type").unwrap_or_else(|| unquoted(text));
    match &*kind {
        _ if members.len() <= 1 => reference(&kind, outer),
        "record" | "error" | "enum" | "fixed" => named(members, &kind, outer),
        _ => in_order(members, UNNAMED_ORDER, |key, value| match (&*kind, key) {
            ("array", "items") | ("map", "values") => Some(canonical(value, outer)),
            _ => Some(compact(value, false)),
        }),
    }
}

fn reference(name: &str, outer: &str) -> String {
    match name.rsplit_once('.') {
        Some((namespace, simple)) if namespace == outer && Kind::primitive(simple).is_none() => {
            quoted(simple)
        }
        _ => quoted(name),
    }
}

fn named(mut members: Vec<(String, &str)>, kind: &str, outer: &str) -> String {
    let (name, namespace) = (string(&members, "name").unwrap_or_default(), string(&members, "namespace"));
    let (namespace, name) = split_name(&name, namespace.as_deref().unwrap_or(outer));
    members.retain(|(key, _)| key != "namespace");
    members.push(("namespace".into(), ""));
    in_order(members, NAMED_ORDER, |key, value| match (kind, key) {
        (_, "name") => Some(quoted(name)),
        (_, "namespace") => (namespace != outer).then(|| quoted(namespace)),
        ("record" | "error", "fields") => Some(map_items(value, |one| field(one, namespace))),
        _ => Some(compact(value, false)),
    })
}

fn field(text: &str, namespace: &str) -> String {
    in_order(members(text), FIELD_ORDER, |key, value| match (key, value) {
        ("type", _) => Some(canonical(value, namespace)),
        ("order", "\"ascending\"") | ("doc", "null") | ("aliases", "[]") => None,
        _ => Some(compact(value, false)),
    })
}

fn string(members: &[(String, &str)], key: &str) -> Option<String> {
    serde_json::from_str(members.iter().find(|(own, _)| own == key)?.1).ok()
}

fn in_order(
    mut members: Vec<(String, &str)>,
    order: &[&str],
    print: impl Fn(&str, &str) -> Option<String>,
) -> String {
    let rank = |key: &str| order.iter().position(|own| *own == key);
    members.sort_by_key(|(key, _)| rank(key).or_else(|| rank("*")));
    object(members.into_iter().filter_map(|(key, value)| print(&key, value).map(|value| (key, value))))
}
