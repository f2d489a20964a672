//! Schemas that fix some fields and leave the others to inference: `price decimal(10, 2), ...`.
//!
//! The chosen types are shapes that inference starts from, and that no value changes. So inference does not look into
//! these fields, and its result describes all columns, also for another process.

use arrow_schema::{DataType, Field, FieldRef, Fields};
use serde::{Deserialize, Serialize};

use super::maps::Undeclared;
use super::shape::{DEPTH_MAX, LIST_DEPTH, Objects, Shape};
use super::warnings::is_similar;
use super::{Inferred, ValueSchema, ValueSchemaError};
use crate::export::TableColumns;
use crate::retype::map_types;

/// Ends a list of fields to which inference adds the others.
pub(super) const REST: &str = "...";

/// The fields that the user has fixed, if the others are inferred.
#[derive(Clone, Debug, Default)]
pub struct PartialSchema(pub(super) Objects);

impl PartialSchema {
    /// Returns the field that stands for all others.
    pub fn rest() -> Field {
        Field::new(REST, DataType::Null, true)
    }

    /// Returns `None` unless one of the fields is [`PartialSchema::rest`].
    pub(crate) fn new(fields: &Fields) -> Result<Option<PartialSchema>, ValueSchemaError> {
        Ok(objects(fields, 1)?.map(PartialSchema))
    }
}

pub(super) fn is_rest(field: &FieldRef) -> bool {
    field.name() == REST && field.data_type().is_null()
}

fn objects(fields: &Fields, depth: usize) -> Result<Option<Objects>, ValueSchemaError> {
    if !fields.iter().any(is_rest) {
        return Ok(None);
    }
    let mut objects = Objects::default();
    for field in fields.iter().filter(|field| !is_rest(field)) {
        if objects.0.contains_key(field.name()) {
            return Err(ValueSchemaError::Twice { name: field.name().clone() });
        }
        let shape = match partial_shape(field.data_type(), depth)? {
            Some(shape) => shape,
            None => Shape::Chosen(Chosen::new(field, false)?),
        };
        objects.0.insert(field.name().clone(), shape);
    }
    Ok(Some(objects))
}

/// Returns `None` if the type leaves nothing to inference.
fn partial_shape(data_type: &DataType, depth: usize) -> Result<Option<Shape>, ValueSchemaError> {
    let inside =
        |item: &Field| partial_shape(item.data_type(), depth + LIST_DEPTH).map(|shape| shape.map(Box::new));
    Ok(match data_type {
        _ if depth > DEPTH_MAX => None,
        DataType::Struct(fields) => objects(fields, depth + 1)?.map(Shape::Object),
        DataType::List(item) => inside(item)?.map(Shape::List),
        DataType::Map(entries, _)
            if let DataType::Struct(pair) = entries.data_type()
                && let [key, value] = &pair[..]
                && *key.data_type() == DataType::Utf8 =>
        {
            inside(value)?.map(Shape::Map)
        }
        _ => None,
    })
}

/// A field whose type the user has fixed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "(String, bool)", into = "(String, bool)")]
pub(crate) struct Chosen {
    pub(super) field: FieldRef,
    /// Whether a record or a schema has had the field.
    pub(super) is_seen: bool,
}

impl Chosen {
    fn new(field: &FieldRef, is_seen: bool) -> Result<Chosen, ValueSchemaError> {
        Ok(Chosen { field: ValueSchema::new(&vec![field.clone()].into())?.fields[0].clone(), is_seen })
    }
}

impl TryFrom<(String, bool)> for Chosen {
    type Error = &'static str;

    fn try_from((text, is_seen): (String, bool)) -> Result<Chosen, &'static str> {
        let chosen = |columns: TableColumns| Chosen::new(columns.0.fields().first()?, is_seen).ok();
        TableColumns::from_text(&text).and_then(chosen).ok_or("invalid type")
    }
}

impl From<Chosen> for (String, bool) {
    fn from(chosen: Chosen) -> (String, bool) {
        (TableColumns::new(vec![chosen.field]).to_text(), chosen.is_seen)
    }
}

impl Objects {
    /// Fixes the fields that `other` has fixed. An earlier read may have fixed others: they are inferred again, unless
    /// a table has stored them (`is_published`).
    pub(super) fn choose(&mut self, other: &Objects, is_published: bool) {
        self.0.retain(|name, shape| {
            if other.0.get(name).is_some_and(Shape::has_chosen) {
                return true;
            }
            let is_absent = matches!(shape, Shape::Chosen(Chosen { is_seen: false, .. }));
            shape.visit(&|shape| match shape {
                // The schema no longer names the field, so its absence needs no warning.
                Shape::Chosen(chosen) if is_published => chosen.is_seen = true,
                Shape::Chosen(_) => *shape = Shape::Null,
                _ => {}
            });
            is_published || !is_absent
        });
        for (name, chosen) in other.0.iter().filter(|(_, shape)| shape.has_chosen()) {
            let known = self.0.entry(name.clone()).or_insert(Shape::Null);
            *known = std::mem::replace(known, Shape::Null).choose(chosen, is_published);
        }
    }

    /// Appends a warning for each chosen field that no record has had.
    fn find_absent(&self, prefix: &str, warnings: &mut Vec<String>) {
        for (name, shape) in &self.0 {
            if let Shape::Chosen(Chosen { is_seen: false, .. }) = shape {
                let similar =
                    self.0.iter().find(|(other, shape)| !shape.has_chosen() && is_similar(name, other));
                let hint = similar.map(|(other, _)| format!("; did you mean `{other}`?")).unwrap_or_default();
                warnings.push(format!(
                    "value_schema has the field `{prefix}{name}`, but the records so far do not{hint}"
                ));
            } else if let Some(fields) = shape.inner() {
                fields.find_absent(&format!("{prefix}{name}."), warnings);
            }
        }
    }
}

impl Shape {
    /// Returns whether the user has fixed this type, or that of a field in it.
    pub(crate) fn has_chosen(&self) -> bool {
        match self {
            Shape::Chosen(_) => true,
            Shape::List(item) | Shape::Map(item) => item.has_chosen(),
            Shape::Object(fields) => fields.0.values().any(Shape::has_chosen),
            _ => false,
        }
    }

    /// Returns whether the shape only comes from the user's schema, and from no record.
    pub(super) fn is_unseen(&self) -> bool {
        match self {
            Shape::Chosen(chosen) => !chosen.is_seen,
            _ => self
                .inner()
                .is_some_and(|fields| self.has_chosen() && fields.0.values().all(Shape::is_unseen)),
        }
    }

    /// Returns whether merging `other` would replace a chosen type. Such values are bad when they are decoded.
    pub(super) fn rejects(&self, other: &Shape) -> bool {
        use Shape::{List, Map, Object};
        let is_alike = matches!(
            (self, other),
            (List(_), List(_)) | (Map(_), Map(_)) | (Object(_) | Map(_), Object(_) | Shape::Undeclared(_))
        );
        !is_alike && self.has_chosen()
    }

    fn choose(self, chosen: &Shape, is_published: bool) -> Shape {
        match (self, chosen) {
            (Shape::Chosen(old), Shape::Chosen(new)) => {
                Shape::Chosen(Chosen { field: new.field.clone(), ..old })
            }
            (old, Shape::Chosen(new)) => Shape::Chosen(Chosen { is_seen: old != Shape::Null, ..new.clone() }),
            (
                Shape::Object(mut fields) | Shape::Undeclared(Undeclared { mut fields, .. }),
                Shape::Object(new),
            ) => {
                fields.choose(new, is_published);
                Shape::Object(fields)
            }
            (Shape::List(item), Shape::List(new)) => Shape::List(Box::new(item.choose(new, is_published))),
            (Shape::Map(item), Shape::Map(new)) => Shape::Map(Box::new(item.choose(new, is_published))),
            _ => chosen.clone(),
        }
    }
}

impl Inferred {
    /// Returns a copy whose chosen timestamps have `zone` instead of UTC, and so read times without a zone in it.
    #[must_use]
    pub fn in_zone(&self, zone: &str) -> Inferred {
        let mut copy = self.clone();
        copy.fields.visit(&|shape| {
            let Shape::Chosen(Chosen { field, .. }) = shape else { return };
            let data_type = map_types(field.data_type(), &|data_type| match data_type {
                DataType::Timestamp(unit, Some(own)) if &*own == "UTC" => {
                    DataType::Timestamp(unit, Some(zone.into()))
                }
                other => other,
            });
            *field = Field::clone(field).with_data_type(data_type).into();
        });
        copy
    }

    /// Returns a sentence for each chosen field that the records lack.
    pub(crate) fn absent_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.records > 0 {
            self.fields.find_absent("", &mut warnings);
        }
        warnings
    }
}
