//! The types that a JSON Schema declares. Inference adds what it leaves open, so undeclared properties are kept.
//!
//! Deliberately absent: validation.

use std::collections::HashMap;

use headwater_schema::json::{Node, Schema};
use serde_json::Value;

use crate::types::shape::{DEPTH_MAX, FIELDS_MAX, FieldShapes, LIST_DEPTH, Shape};
use crate::values::json::Json;
use crate::values::numbers::Numbers;
use crate::values::scalar::Scalar;

pub(super) fn shape(schema: &Schema) -> Shape {
    let mut positions = HashMap::new();
    find_positions(&mut Json::new(schema.text().as_bytes()), schema.root().value, &mut positions);
    Expansion { schema, positions, enclosing: Vec::new(), steps_left: FIELDS_MAX }.shape(
        schema.root(),
        0,
        false,
    )
}

/// Records where each part of a schema is in its text, because parsed objects are sorted by name. `serde_json` has
/// already limited the depth.
fn find_positions(
    json: &mut Json<'_>,
    value: &Value,
    positions: &mut HashMap<*const Value, usize>,
) -> Option<()> {
    positions.insert(value, json.position());
    if let Some(mut more) = json.open_object() {
        while more {
            let name = json.name().ok()?.resolve().ok()?;
            find_positions(json, &value[&*name], positions)?;
            more = json.more_fields().ok()?;
        }
    } else if let Some(mut more) = json.open_array() {
        let mut index = 0;
        while more {
            find_positions(json, &value[index], positions)?;
            more = json.more_elements().ok()?;
            index += 1;
        }
    } else {
        json.value().ok()?;
    }
    Some(())
}

/// Returns the shape of the values that fit both shapes, as `allOf` requires.
fn intersection(one: Shape, other: Shape) -> Shape {
    match (one, other) {
        (Shape::Null, shape) | (shape, Shape::Null) => shape,
        (Shape::Mixed | Shape::Json, shape) | (shape, Shape::Mixed | Shape::Json) => shape,
        (Shape::Declared(Scalar::Text), time @ Shape::Declared(_))
        | (time @ Shape::Declared(_), Shape::Declared(Scalar::Text)) => time,
        (Shape::Number(one), Shape::Number(other)) => {
            Shape::Number(if one.data_type().is_integer() { one } else { other })
        }
        (Shape::List(one), Shape::List(other)) => Shape::List(Box::new(intersection(*one, *other))),
        (Shape::Map(one), Shape::Map(other)) => Shape::Map(Box::new(intersection(*one, *other))),
        (Shape::Object(mut one), Shape::Object(other)) => {
            for (name, shape) in other.0 {
                let known = one.0.entry(name).or_insert(Shape::Null);
                *known = intersection(std::mem::replace(known, Shape::Null), shape);
            }
            Shape::Object(one)
        }
        (one, other) => one.merge(other),
    }
}

/// Returns the type that the keywords of a schema without `type` apply to.
fn implied_type(schema: &Value) -> Option<&'static str> {
    match schema["format"].as_str() {
        _ if schema.get("type").is_some() => None,
        Some("date" | "date-time") => Some("string"),
        _ => schema.get("properties").map(|_| "object"),
    }
}

struct Expansion<'a> {
    schema: &'a Schema,
    positions: HashMap<*const Value, usize>,
    enclosing: Vec<*const Value>,
    steps_left: usize,
}

impl<'a> Expansion<'a> {
    fn step(&mut self, count: usize) -> bool {
        self.steps_left = self.steps_left.saturating_sub(count);
        self.steps_left > 0
    }

    /// Returns the shape of a node. One that `refines` another inside `allOf` does not have to repeat its `type`.
    fn shape(&mut self, node: Node<'a>, depth: usize, refines: bool) -> Shape {
        if !self.step(1) || depth > DEPTH_MAX {
            return Shape::Null;
        }
        let node = self.schema.resolve(node).filter(|node| !self.enclosing.contains(&&raw const *node.value));
        let Some(node) = node else { return Shape::Null };
        self.enclosing.push(node.value);
        let list = |key: &str| node.value[key].as_array().into_iter().flatten();
        let mut shape = Shape::Null;
        let names = list("type").take(self.steps_left).chain([&node.value["type"]]).filter_map(Value::as_str);
        for name in names.chain(implied_type(node.value).filter(|_| refines)) {
            shape = shape.merge(self.of_type(name, node, depth, refines));
        }
        for value in list("allOf").take(self.steps_left) {
            shape = intersection(shape, self.shape(Node { value, ..node }, depth + 1, true));
        }
        // Every value has the declared type, whichever branch it fits.
        if !matches!(shape, Shape::Declared(_)) {
            for value in ["anyOf", "oneOf"].into_iter().flat_map(list).take(self.steps_left) {
                shape = shape.merge(self.shape(Node { value, ..node }, depth + 1, false));
            }
        }
        self.enclosing.pop();
        shape
    }

    fn of_type(&mut self, name: &str, node: Node<'a>, depth: usize, refines: bool) -> Shape {
        let child = |value| Node { value, ..node };
        let number = |example: &[u8]| Numbers::of(example).map_or(Shape::Null, Shape::Number);
        let properties = node.value["properties"].as_object();
        let others = &node.value["additionalProperties"];
        match (name, node.value["format"].as_str()) {
            ("boolean", _) => Shape::Boolean,
            ("integer", _) => number(b"0"),
            ("number", _) => number(b"0.5"),
            ("string", Some("date")) => Shape::Declared(Scalar::Date),
            ("string", Some("date-time")) => Shape::Declared(Scalar::Timestamp { nanos: false, utc: true }),
            ("string", _) => Shape::Declared(Scalar::Text),
            ("array", _) => {
                Shape::List(Box::new(self.shape(child(&node.value["items"]), depth + LIST_DEPTH, refines)))
            }
            ("object", _) if properties.is_none() && others.is_object() && depth > 0 => {
                Shape::Map(Box::new(self.shape(child(others), depth + LIST_DEPTH, refines)))
            }
            ("object", _) => {
                let mut properties: Vec<_> = properties.into_iter().flatten().take(self.steps_left).collect();
                properties.sort_by_cached_key(|(_, value)| {
                    self.positions.get(&std::ptr::from_ref(*value)).copied()
                });
                let properties = properties.into_iter().map_while(|(name, value)| {
                    let is_usable = self.step(name.len() / 64) && !name.contains('\0');
                    is_usable.then(|| (name.clone(), self.shape(child(value), depth + 1, refines)))
                });
                Shape::Object(FieldShapes(properties.collect()))
            }
            _ => Shape::Null,
        }
    }
}
