//! Schemas that fix some fields and leave the others to inference: `price decimal(10, 2), ...`.
//!
//! The chosen types are shapes that inference starts from, and that no value changes. So inference does not look into
//! these fields, and its result describes all columns, also for another process.

use arrow_schema::{DataType, Field, Fields};
use headwater_error::nearest;

use super::ddl::{is_rest, rest};
use super::fields::ValueSchemaError;
use super::retype::map_types;
use super::shape::{Chosen, DEPTH_MAX, FieldShapes, LIST_DEPTH, Shape, Undeclared};

/// The fields that the user has fixed, if the others are inferred.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartialSchema(pub(crate) FieldShapes);

impl PartialSchema {
    /// Returns the field that stands for all others.
    pub fn rest() -> Field {
        rest()
    }

    /// Returns `None` unless one of the fields is [`PartialSchema::rest`].
    pub(crate) fn new(fields: &Fields) -> Result<Option<PartialSchema>, ValueSchemaError> {
        Ok(objects(fields, 1)?.map(PartialSchema))
    }
}

fn objects(fields: &Fields, depth: usize) -> Result<Option<FieldShapes>, ValueSchemaError> {
    if !fields.iter().any(is_rest) {
        return Ok(None);
    }
    let mut objects = FieldShapes::default();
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

impl FieldShapes {
    /// Fixes the fields that `other` has fixed. An earlier read may have fixed others: they are inferred again, unless
    /// a table has stored them (`is_published`).
    pub(crate) fn choose(&mut self, other: &FieldShapes, is_published: bool) {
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

    /// Gives the chosen timestamps `zone` instead of UTC.
    pub(crate) fn move_to_zone(&mut self, zone: &str) {
        self.visit(&|shape| {
            let Shape::Chosen(Chosen { field, .. }) = shape else { return };
            let data_type = map_types(field.data_type(), &|data_type| match data_type {
                DataType::Timestamp(unit, Some(own)) if &*own == "UTC" => {
                    DataType::Timestamp(unit, Some(zone.into()))
                }
                other => other,
            });
            *field = Field::clone(field).with_data_type(data_type).into();
        });
    }

    /// Appends a warning for each chosen field that no record has had.
    pub(crate) fn find_absent(&self, prefix: &str, warnings: &mut Vec<String>) {
        for (name, shape) in &self.0 {
            if let Shape::Chosen(Chosen { is_seen: false, .. }) = shape {
                let others = self.0.iter().filter(|(_, shape)| !shape.has_chosen());
                let similar = nearest(name, others.map(|(other, _)| other.as_str()));
                let hint = similar.map(|other| format!("; did you mean `{other}`?")).unwrap_or_default();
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
    pub(crate) fn is_unseen(&self) -> bool {
        match self {
            Shape::Chosen(chosen) => !chosen.is_seen,
            _ => self
                .inner()
                .is_some_and(|fields| self.has_chosen() && fields.0.values().all(Shape::is_unseen)),
        }
    }

    /// Returns whether merging `other` would replace a chosen type. Such values are bad when they are decoded.
    pub(crate) fn rejects(&self, other: &Shape) -> bool {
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
