//! Prints a valid schema like Avro's Java library, whose form registries store. Unlike the "parsing canonical form"
//! of the specification, it keeps defaults, aliases and logical types.

use std::collections::{BTreeMap, BTreeSet};

use super::parse::STRUCTURE;
use super::{Kind, split_name};
use crate::json_text::{compact, map_items, members, object, quoted, unquoted};
use crate::{Import, InvalidSchema, invalid};

/// The order of attributes. `*` stands for all others.
const NAMED_ORDER: &[&str] =
    &["type", "name", "namespace", "doc", "fields", "symbols", "size", "default", "*", "aliases"];
const UNNAMED_ORDER: &[&str] = &["type", "items", "values", "*"];
const FIELD_ORDER: &[&str] = &["name", "type", "doc", "default", "order", "aliases", "*"];
/// The depth of types. That of a single text is lower, but a chain of imported types can have any length.
const DEPTH_MAX: usize = 150;

pub(super) fn canonical(text: &str) -> String {
    Printer::default().ty(text.trim(), "")
}

pub(super) fn resolved(text: &str, imports: &[Import]) -> Result<String, InvalidSchema> {
    let mut printer = Printer::default();
    for import in imports {
        let mut own = Printer::default();
        own.ty(import.text.trim(), "");
        printer.definitions.extend(own.definitions);
    }
    let text = printer.ty(text, "");
    if printer.is_too_deep {
        invalid(format!("its types are nested more than {DEPTH_MAX} levels deep"))
    } else {
        Ok(text)
    }
}

/// A namespace and a simple name.
type Name = (String, String);

#[derive(Default)]
struct Printer<'a> {
    definitions: BTreeMap<Name, &'a str>,
    printed: BTreeSet<Name>,
    depth: usize,
    is_too_deep: bool,
}

impl<'a> Printer<'a> {
    /// Prints the type in `text`, which appears inside the namespace `outer`.
    fn ty(&mut self, text: &'a str, outer: &str) -> String {
        if self.depth == DEPTH_MAX {
            self.is_too_deep = true;
        }
        self.depth += 1;
        let members = members(text);
        let kind = string(&members, "type").unwrap_or_else(|| unquoted(text));
        let printed = match &*kind {
            _ if self.is_too_deep => String::new(),
            _ if text.starts_with('[') => map_items(text, |branch| self.ty(branch, outer)),
            "record" | "error" | "enum" | "fixed" if !members.is_empty() => {
                let name = string(&members, "name").unwrap_or_default();
                let namespace = string(&members, "namespace");
                self.named(text, split_name(&name, namespace.as_deref().unwrap_or(outer)), outer)
            }
            "array" if !members.is_empty() => self.unnamed(members, Some("items"), outer),
            "map" if !members.is_empty() => self.unnamed(members, Some("values"), outer),
            _ if Kind::primitive(&kind).is_none() => self.reference(&kind, outer),
            _ if members.iter().any(|(key, _)| is_custom(key)) => self.unnamed(members, None, outer),
            _ => quoted(&kind),
        };
        self.depth -= 1;
        printed
    }

    fn unnamed(&mut self, members: Vec<(String, &'a str)>, child: Option<&str>, outer: &str) -> String {
        in_order(members, UNNAMED_ORDER, |key, value| {
            if Some(key) == child {
                Some(self.ty(value, outer))
            } else if key == "type" || is_custom(key) {
                Some(compact(value, false))
            } else {
                None
            }
        })
    }

    fn reference(&mut self, name: &str, outer: &str) -> String {
        let names = [split_name(name, outer), split_name(name, "")];
        match names.into_iter().find_map(|name| Some((*self.definitions.get(&owned(name))?, name))) {
            Some((text, name)) if !self.printed.contains(&owned(name)) => self.named(text, name, outer),
            _ => relative(names[0], outer),
        }
    }

    fn named(&mut self, text: &'a str, full @ (namespace, name): (&str, &str), outer: &str) -> String {
        if !self.printed.insert(owned(full)) {
            return relative(full, outer);
        }
        self.definitions.insert(owned(full), text);
        let mut members = members(text);
        let kind = string(&members, "type").unwrap_or_default();
        members.retain(|(key, _)| key != "namespace");
        members.push(("namespace".into(), ""));
        in_order(members, NAMED_ORDER, |key, value| match (&*kind, key) {
            (_, "name") => Some(quoted(name)),
            (_, "namespace") => (namespace != outer).then(|| quoted(namespace)),
            ("record" | "error", "fields") => Some(map_items(value, |one| self.field(one, namespace))),
            _ => Some(compact(value, false)),
        })
    }

    fn field(&mut self, text: &'a str, namespace: &str) -> String {
        in_order(members(text), FIELD_ORDER, |key, value| match (key, value) {
            ("type", _) => Some(self.ty(value, namespace)),
            ("order", "\"ascending\"") | ("doc", "null") | ("aliases", "[]") => None,
            _ => Some(compact(value, false)),
        })
    }
}

/// Avro's own attributes are dropped from a type for which they have no meaning.
fn is_custom(key: &str) -> bool {
    key != "doc" && !STRUCTURE.contains(&key)
}

fn owned((namespace, name): (&str, &str)) -> Name {
    (namespace.to_owned(), name.to_owned())
}

fn relative((namespace, name): (&str, &str), outer: &str) -> String {
    if namespace == outer && Kind::primitive(name).is_none() {
        quoted(name)
    } else {
        quoted(&format!("{namespace}.{name}"))
    }
}

fn string(members: &[(String, &str)], key: &str) -> Option<String> {
    serde_json::from_str(members.iter().find(|(own, _)| own == key)?.1).ok()
}

fn in_order<'a>(
    mut members: Vec<(String, &'a str)>,
    order: &[&str],
    mut print: impl FnMut(&str, &'a str) -> Option<String>,
) -> String {
    let rank = |key: &str| order.iter().position(|own| *own == key);
    members.sort_by_key(|(key, _)| rank(key).or_else(|| rank("*")));
    object(members.into_iter().filter_map(|(key, value)| print(&key, value).map(|value| (key, value))))
}
