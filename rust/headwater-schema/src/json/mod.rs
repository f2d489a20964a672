//! JSON Schema, drafts 4 to 2020-12. A `$ref` leads into the schema or its imports, never to the network.

mod check;
mod compare;
mod containers;
mod scalars;

use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) use compare::compare;
use percent_encoding::percent_decode_str;
use serde_json::Value;

use crate::{Format, Import, InvalidSchema, check_memory, check_size, invalid, json_text};

const POINTER_BYTES_MAX: usize = 1024;
/// How many `$ref` in a row are followed.
const REFERENCE_CHAIN_MAX: usize = 32;
/// The schema that accepts everything.
const ANY: Node = Node { value: &Value::Bool(true), document: 0 };

/// A schema with its imports.
#[derive(Clone, Debug)]
pub struct Schema {
    /// The schema itself, and then the imports.
    documents: Vec<Value>,
    /// The document and the JSON pointer of each import, `$id` and anchor. Anchors have the form `DOCUMENT#NAME`.
    targets: BTreeMap<String, (usize, Arc<str>)>,
    text: String,
    pub(crate) memory_bytes: usize,
}

/// A part of a schema.
#[derive(Clone, Copy, Debug)]
pub struct Node<'a> {
    /// Its JSON.
    pub value: &'a Value,
    /// Where it is: 0 for the schema itself, and from 1 on for the imports.
    pub document: usize,
}

impl<'a> Node<'a> {
    fn get(self, key: &str) -> Option<Self> {
        self.value.get(key).map(|value| Self { value, ..self })
    }

    fn list(self, key: &str) -> Option<Vec<Self>> {
        Some(self.value[key].as_array()?.iter().map(|value| Self { value, ..self }).collect())
    }

    fn members(self, key: &str) -> impl Iterator<Item = (&'a str, Node<'a>)> + use<'a> {
        self.value[key]
            .as_object()
            .into_iter()
            .flatten()
            .map(move |(name, value)| (&**name, Self { value, ..self }))
    }
}

impl Schema {
    /// Parses `text`, whose `$ref` may name `imports`.
    pub fn parse(text: &str, imports: &[Import]) -> Result<Self, InvalidSchema> {
        let mut memory_bytes = check_size(text, imports, Format::Json)?;
        let mut documents = vec![json_text::parse(text)?];
        let mut targets = BTreeMap::new();
        for import in imports {
            targets.insert(import.name.clone(), (documents.len(), Arc::<str>::default()));
            documents.push(
                json_text::parse(&import.text).map_err(|error| error.within("reference", &import.name))?,
            );
        }
        for (document, value) in documents.iter().enumerate() {
            walk(value, "", &mut |value, pointer| {
                let anchor = value["$anchor"].as_str().map(|name| format!("#{name}"));
                for id in
                    [value["$id"].as_str(), value["id"].as_str(), anchor.as_deref()].into_iter().flatten()
                {
                    let id = id.trim_end_matches('#');
                    let id = if id.starts_with('#') { format!("{document}{id}") } else { id.to_owned() };
                    memory_bytes += pointer.len();
                    targets.entry(id).or_insert((document, pointer.into()));
                }
                check_memory(memory_bytes).map(drop)
            })?;
        }
        // Instead of resolving relative URLs, a `$ref` without an exact match is found by its file name.
        for (id, target) in targets.clone() {
            targets.entry(file_name(&id).to_owned()).or_insert(target);
        }
        Ok(Self { documents, memory_bytes, targets, text: json_text::compact(text, false) })
    }

    /// Returns the text without white space, with the keys in their original order.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the top level.
    pub fn root(&self) -> Node<'_> {
        Node { value: &self.documents[0], document: 0 }
    }

    /// Follows `$ref` until a node has none. Returns `None` if a target is missing, or the references form a circle.
    pub fn resolve<'a>(&'a self, node: Node<'a>) -> Option<Node<'a>> {
        let chain = std::iter::successors(Some(node), |node| self.target(*node));
        chain.take(REFERENCE_CHAIN_MAX).find(|node| node.get("$ref").is_none())
    }

    fn target(&self, node: Node) -> Option<Node<'_>> {
        let reference = node.value["$ref"].as_str().filter(|text| text.len() <= POINTER_BYTES_MAX)?;
        let (url, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let find = |id: &str| self.targets.get(id).map(|(document, pointer)| (*document, &**pointer));
        let (document, base) = match url {
            "" => (node.document, ""),
            _ if url.contains("://json-schema.org/") => return Some(ANY),
            _ => find(url).or_else(|| find(file_name(url)))?,
        };
        let pointer = if fragment.is_empty() || fragment.starts_with('/') {
            format!("{base}{}", percent_decode_str(fragment).decode_utf8_lossy())
        } else {
            find(&format!("{document}#{fragment}"))?.1.to_owned()
        };
        Some(Node { value: self.documents.get(document)?.pointer(&pointer)?, document })
    }

    pub(crate) fn validate(&self) -> Result<(), InvalidSchema> {
        walk(self.root().value, "", &mut |value, pointer| {
            if !value.is_object() && !value.is_boolean() {
                return invalid(format!("`#{pointer}` must be an object or a boolean"));
            }
            if let Some((key, _)) =
                value.as_object().into_iter().flatten().find(|(key, value)| !is_valid(key, value))
            {
                return invalid(format!("`#{pointer}` has an invalid `{key}`"));
            }
            match self.resolve(Node { value, document: 0 }) {
                Some(_) => Ok(()),
                None => invalid(format!("`#{pointer}` refers to {}, which is not defined", value["$ref"])),
            }
        })
    }
}

fn file_name(url: &str) -> &str {
    url.rsplit('/').next().unwrap_or(url)
}

/// Returns whether a keyword may have this value in any draft.
fn is_valid(keyword: &str, value: &Value) -> bool {
    match keyword {
        "type" => scalars::named_types(value).is_some(),
        "properties" | "patternProperties" | "definitions" | "$defs" | "dependencies" => value.is_object(),
        "allOf" | "anyOf" | "oneOf" | "prefixItems" | "enum" => value.is_array(),
        "required" => value.as_array().is_some_and(|names| names.iter().all(Value::is_string)),
        "minLength" | "maxLength" | "minItems" | "maxItems" | "minProperties" | "maxProperties" => {
            value.as_f64().is_some_and(|count| count >= 0.0 && count.fract() == 0.0)
        }
        "minimum" | "maximum" => value.is_number(),
        "exclusiveMinimum" | "exclusiveMaximum" => value.is_number() || value.is_boolean(),
        "multipleOf" => value.as_f64().is_some_and(|factor| factor > 0.0),
        "uniqueItems" => value.is_boolean(),
        "pattern" | "$ref" | "$id" | "$schema" => value.is_string(),
        _ => true,
    }
}

type Visitor<'a> = dyn FnMut(&Value, &str) -> Result<(), InvalidSchema> + 'a;

/// Visits a schema and all schemas in it, each with its JSON pointer.
fn walk(schema: &Value, pointer: &str, visit: &mut Visitor) -> Result<(), InvalidSchema> {
    if pointer.len() > POINTER_BYTES_MAX {
        return invalid(format!("the path of a property has more than {POINTER_BYTES_MAX} bytes"));
    }
    visit(schema, pointer)?;
    for (key, value) in schema.as_object().into_iter().flatten() {
        match (&**key, value) {
            (
                "properties" | "patternProperties" | "definitions" | "$defs" | "dependentSchemas",
                Value::Object(all),
            ) => {
                for (name, one) in all {
                    walk(
                        one,
                        &format!("{pointer}/{key}/{}", name.replace('~', "~0").replace('/', "~1")),
                        visit,
                    )?;
                }
            }
            ("allOf" | "anyOf" | "oneOf" | "items" | "prefixItems", Value::Array(all)) => {
                for (index, one) in all.iter().enumerate() {
                    walk(one, &format!("{pointer}/{key}/{index}"), visit)?;
                }
            }
            ("items" | "additionalItems" | "contains" | "additionalProperties" | "propertyNames", _)
            | ("not" | "if" | "then" | "else", _) => walk(value, &format!("{pointer}/{key}"), visit)?,
            _ => {}
        }
    }
    Ok(())
}
