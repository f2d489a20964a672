//! Builds the model from JSON.

use std::collections::{BTreeMap, BTreeSet};

use headwater_error::Explain;
use serde_json::{Map, Value};

use super::{Definition, Field, Kind, Named, Type, split_name};
use crate::{InvalidSchema, invalid, json_text};

/// The size of all full names together. Each repeats its namespace, so they can be much larger than the text.
const NAME_BYTES_MAX: usize = 16 << 20;
/// The attributes that the model has its own place for.
pub(super) const STRUCTURE: [&str; 9] =
    ["type", "name", "namespace", "aliases", "fields", "symbols", "size", "items", "values"];

type Result<T> = std::result::Result<T, InvalidSchema>;

#[derive(Default)]
pub(super) struct Parser {
    pub(super) named: Vec<Named>,
    indexes: BTreeMap<String, usize>,
    /// How many types earlier documents have defined. Only these may be defined again.
    imported: usize,
    pub(super) name_bytes: usize,
}

impl Parser {
    pub(super) fn document(&mut self, text: &str) -> Result<Type> {
        self.imported = self.named.len();
        self.ty(&json_text::parse(text)?, "")
    }

    fn ty(&mut self, json: &Value, namespace: &str) -> Result<Type> {
        let kind = match json {
            Value::String(name) => self.look_up(name, namespace)?,
            Value::Array(branches) => self.union(branches, namespace)?,
            Value::Object(_) => match string(json, "type")? {
                "record" | "error" | "enum" | "fixed" => self.define(json, namespace)?,
                "array" => Kind::Array(Box::new(self.ty(required(json, "items")?, namespace)?)),
                "map" => Kind::Map(Box::new(self.ty(required(json, "values")?, namespace)?)),
                name => self.look_up(name, namespace)?,
            },
            _ => {
                return invalid(format!(
                    "expected a type name in quotes, a union or an object, got `{json}`"
                ));
            }
        };
        Ok(Type {
            properties: if matches!(kind, Kind::Named(_)) { Map::new() } else { properties(json) },
            kind,
        })
    }

    fn full_name(&mut self, name: &str, outer: &str) -> Result<String> {
        let (namespace, name) = split_name(name, outer);
        self.name_bytes += namespace.len() + name.len();
        if self.name_bytes > NAME_BYTES_MAX {
            return invalid(format!("the full names of the types have more than {NAME_BYTES_MAX} bytes"));
        }
        Ok(if namespace.is_empty() { name.to_owned() } else { format!("{namespace}.{name}") })
    }

    fn look_up(&mut self, name: &str, namespace: &str) -> Result<Kind> {
        if let Some(kind) = Kind::primitive(name) {
            return Ok(kind);
        }
        let full_name = self.full_name(name, namespace)?;
        match self.indexes.get(&full_name).or_else(|| self.indexes.get(name)) {
            Some(index) => Ok(Kind::Named(*index)),
            None => invalid(
                format!("unknown type `{name}`")
                    .with_hint("define it before its first use, or add a reference"),
            ),
        }
    }

    fn union(&mut self, branches: &[Value], namespace: &str) -> Result<Kind> {
        if branches.iter().any(Value::is_array) {
            return invalid("a union cannot contain another union");
        }
        let branches =
            branches.iter().map(|branch| self.ty(branch, namespace)).collect::<Result<Vec<_>>>()?;
        check_unique("union branch", branches.iter().map(|branch| branch.kind.name(&self.named)))?;
        Ok(Kind::Union(branches))
    }

    fn define(&mut self, json: &Value, outer: &str) -> Result<Kind> {
        let (namespace, simple) =
            split_name(string(json, "name")?, json["namespace"].as_str().unwrap_or(outer));
        check_name(simple)?;
        let name = self.full_name(simple, namespace)?;
        let index = self.named.len();
        let earlier = self.indexes.insert(name.clone(), index);
        if earlier.is_some_and(|earlier| earlier >= self.imported) || Kind::primitive(&name).is_some() {
            return invalid(
                format!("the type `{name}` is already defined").with_hint("refer to it by its name"),
            );
        }
        let aliases = strings(json, "aliases")?;
        let aliases = aliases.iter().map(|alias| self.full_name(alias, namespace)).collect::<Result<_>>()?;
        // The fields may refer to the type itself.
        self.named.push(Named {
            name,
            aliases,
            properties: properties(json),
            definition: Definition::Fixed(0),
        });
        self.named[index].definition = match string(json, "type")? {
            "enum" => enumeration(json)?,
            "fixed" => match json["size"].as_u64().filter(|size| i32::try_from(*size).is_ok()) {
                Some(size) => Definition::Fixed(size as usize),
                None => return invalid(format!("`{simple}` needs a `size` in bytes")),
            },
            _ => self.record(json, namespace)?,
        };
        Ok(Kind::Named(index))
    }

    fn record(&mut self, json: &Value, namespace: &str) -> Result<Definition> {
        let Some(fields) = json["fields"].as_array() else {
            return invalid("a record needs a list of `fields`");
        };
        let fields = fields.iter().map(|json| {
            let name = string(json, "name")?;
            self.field(name, json, namespace).map_err(|error| error.within("field", name))
        });
        let fields = fields.collect::<Result<Vec<_>>>()?;
        check_unique("field", fields.iter().map(|field| &*field.name))?;
        Ok(Definition::Record(fields))
    }

    fn field(&mut self, name: &str, json: &Value, namespace: &str) -> Result<Field> {
        check_name(name)?;
        let ty = self.ty(required(json, "type")?, namespace)?;
        let aliases = strings(json, "aliases")?;
        Ok(Field { name: name.to_owned(), aliases, ty, default: json.get("default").cloned() })
    }
}

fn enumeration(json: &Value) -> Result<Definition> {
    required(json, "symbols")?;
    let symbols = strings(json, "symbols")?;
    for symbol in &symbols {
        check_name(symbol)?;
    }
    check_unique("symbol", symbols.iter().map(String::as_str))?;
    match json["default"].as_str().map(str::to_owned) {
        Some(default) if !symbols.contains(&default) => {
            invalid(format!("the default `{default}` is not a symbol"))
        }
        default => Ok(Definition::Enum { symbols, default }),
    }
}

fn properties(json: &Value) -> Map<String, Value> {
    let others = json.as_object().into_iter().flatten().filter(|(key, _)| !STRUCTURE.contains(&key.as_str()));
    others.map(|(key, value)| (key.clone(), value.clone())).collect()
}

fn required<'a>(json: &'a Value, key: &str) -> Result<&'a Value> {
    json.get(key).ok_or_else(|| InvalidSchema(format!("`{key}` is missing").into()))
}

fn string<'a>(json: &'a Value, key: &str) -> Result<&'a str> {
    required(json, key)?.as_str().ok_or_else(|| InvalidSchema(format!("`{key}` must be a string").into()))
}

fn strings(json: &Value, key: &str) -> Result<Vec<String>> {
    let Some(list) = json.get(key) else { return Ok(Vec::new()) };
    serde_json::from_value(list.clone()).or_else(|_| invalid(format!("`{key}` must be a list of strings")))
}

/// Accepts the letters of all scripts, as Avro's Java library does.
pub(super) fn check_name(name: &str) -> Result<()> {
    let starts_well = name.starts_with(|first: char| first.is_alphabetic() || first == '_');
    if starts_well && name.chars().all(|one| one.is_alphanumeric() || one == '_') {
        return Ok(());
    }
    invalid(
        format!("invalid name `{name}`")
            .with_hint("use letters, digits and `_`, and do not start with a digit"),
    )
}

fn check_unique<'a>(what: &str, names: impl Iterator<Item = &'a str>) -> Result<()> {
    let mut seen = BTreeSet::new();
    for name in names {
        if !seen.insert(name) {
            return invalid(format!("duplicate {what} `{name}`"));
        }
    }
    Ok(())
}
