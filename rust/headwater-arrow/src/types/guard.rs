//! Checks records against a schema that was inferred from other records.

use std::sync::Arc;

use arrow_schema::{DataType, Fields};

use super::comparison::Comparison;
use super::shape::{FieldShapes, Shape, Undeclared};
use super::type_names;
use super::warnings::Warnings;
use crate::values::json::Json;

/// Checks that an inferred schema can hold the values that inference has not seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Guard {
    fields: Arc<FieldShapes>,
    /// Whether the user has selected some fields, so that the values of the others do not matter.
    pub(crate) is_partial: bool,
    /// Whether these are the columns of a table, which also take the values of another declared type that fit them.
    pub(crate) is_table: bool,
    /// Whether a field in which inference has seen no values only causes a warning.
    pub(crate) allows_new_fields: bool,
}

impl Guard {
    pub(crate) fn new(fields: FieldShapes) -> Guard {
        Guard { fields: Arc::new(fields), is_partial: false, is_table: false, allows_new_fields: false }
    }

    /// Returns the widest shapes that have the guarded types. A value that adds nothing to them passes the guard.
    pub(crate) fn widest(&self) -> FieldShapes {
        let mut fields = FieldShapes::clone(&self.fields);
        fields.visit(&|shape| match shape {
            Shape::Number(numbers) => *numbers = numbers.of_same_type(),
            Shape::EmptyText => *shape = Shape::Text,
            Shape::Undeclared(objects) => objects.keys_max = usize::MAX,
            Shape::Chosen(chosen) => chosen.is_seen = true,
            _ => {}
        });
        fields
    }

    /// Returns the shape of a table's column.
    pub(crate) fn column(&self, name: &str) -> Option<&Shape> {
        self.fields.0.get(name).filter(|_| self.is_table)
    }

    /// Returns a guard that only checks `selected`, which are some of its fields. It has them in this order.
    pub(crate) fn only(&self, selected: &Fields) -> Guard {
        let shape = |name: &String| (name.clone(), self.fields.0.get(name).cloned().unwrap_or(Shape::Json));
        let fields = FieldShapes(selected.iter().map(|field| shape(field.name())).collect());
        Guard { fields: Arc::new(fields), is_partial: true, ..self.clone() }
    }

    /// Returns the names of the fields of a schema that the inferred types cannot hold, with the reasons.
    pub(crate) fn misfits(&self, declared: &FieldShapes, warnings: &Warnings) -> Vec<(String, String)> {
        let reason = |(name, shape): (&String, &Shape)| {
            let known = self.fields.0.get(name);
            if known.is_none() && self.is_partial {
                return None;
            }
            let known_part = self.allows_new_fields.then(|| shape.without_new_fields(known, name, warnings));
            let Some(known) = known else {
                return known_part.is_none().then(|| " is not in the inferred schema".to_owned());
            };
            let shape = known_part.as_ref().unwrap_or(shape);
            let [own, inferred, both] = [shape, known, &known.clone().merge(shape.clone())]
                .map(|shape| type_names::of_field(&shape.field(name, &DataType::Null)));
            (inferred != both).then(|| format!(": expected {inferred}, got {own}"))
        };
        declared.0.iter().filter_map(|field| Some((field.0.clone(), reason(field)?))).collect()
    }

    /// Checks a valid object. `found` has the index and the position of its selected fields, which saves parsing the
    /// others again.
    pub(crate) fn compare(&self, value: &[u8], found: &[(usize, usize)], result: &mut Comparison) {
        if !self.is_partial {
            return self.fields.compare_value(value, false, result);
        }
        result.clear();
        let mut json = Json::new(value);
        for (index, position) in found {
            let Some((name, shape)) = self.fields.0.get_index(*index) else { continue };
            json.rewind(*position);
            // The column has already reported an invalid value.
            let _ = result.compare_field(name, shape, &mut json);
        }
    }
}

impl Shape {
    /// Returns the shape without the fields that `known` lacks, and reports these. `path` leads to the shape.
    fn without_new_fields(&self, known: Option<&Shape>, path: &str, warnings: &Warnings) -> Shape {
        let inside = |item: &Shape, known| Box::new(item.without_new_fields(Some(known), path, warnings));
        match (self, known) {
            (Shape::Null, _) => Shape::Null,
            (_, None) => {
                warnings.add_new_field(path, false);
                Shape::Null
            }
            (_, Some(known)) if known.is_empty() && !self.is_empty() => {
                warnings.add_new_field(path, true);
                Shape::Null
            }
            (Shape::List(item), Some(Shape::List(known))) => Shape::List(inside(item, known)),
            (Shape::Map(item), Some(Shape::Map(known))) => Shape::Map(inside(item, known)),
            (
                Shape::Object(own),
                Some(Shape::Object(fields) | Shape::Undeclared(Undeclared { fields, .. })),
            ) => {
                let known_part = own.0.iter().filter_map(|(name, shape)| {
                    let known = fields.0.get(name);
                    let shape = shape.without_new_fields(known, &format!("{path}.{name}"), warnings);
                    known.map(|_| (name.clone(), shape))
                });
                Shape::Object(FieldShapes(known_part.collect()))
            }
            _ => self.clone(),
        }
    }
}
