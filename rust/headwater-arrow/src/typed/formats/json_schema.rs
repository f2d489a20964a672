//! The types that a JSON Schema declares. Inference adds what it leaves open, so undeclared properties are kept.
//!
//! Deliberately absent: validation.

use headwater_schema::json::{Node, Schema};
use serde_json::Value;

use super::Scalar;
use crate::typed::infer::FIELDS_MAX;
use crate::typed::numbers::Numbers;
use crate::typed::shape::{DEPTH_MAX, LIST_DEPTH, Objects, Shape};

pub(super) fn shape(schema: &Schema) -> Shape {
    Expansion { schema, enclosing: Vec::new(), steps_left: FIELDS_MAX }.shape(schema.root(), 0)
}

struct Expansion<'a> {
    schema: &'a Schema,
    enclosing: Vec<*const Value>,
    steps_left: usize,
}

impl<'a> Expansion<'a> {
    fn step(&mut self, count: usize) -> bool {
        self.steps_left = self.steps_left.saturating_sub(count);
        self.steps_left > 0
    }

    fn shape(&mut self, node: Node<'a>, depth: usize) -> Shape {
        if !self.step(1) || depth > DEPTH_MAX {
            return Shape::Null;
        }
        let node = self.schema.resolve(node).filter(|node| !self.enclosing.contains(&&raw const *node.value));
        let Some(node) = node else { return Shape::Null };
        self.enclosing.push(node.value);
        let list = |key: &str| node.value[key].as_array().into_iter().flatten();
        let mut shape = Shape::Null;
        for name in list("type").take(self.steps_left).chain([&node.value["type"]]).filter_map(Value::as_str)
        {
            shape = shape.merge(self.of_type(name, node, depth));
        }
        for value in ["allOf", "anyOf", "oneOf"].into_iter().flat_map(list).take(self.steps_left) {
            shape = shape.merge(self.shape(Node { value, ..node }, depth + 1));
        }
        self.enclosing.pop();
        shape
    }

    fn of_type(&mut self, name: &str, node: Node<'a>, depth: usize) -> Shape {
        let child = |value| Node { value, ..node };
        let number = |example: &[u8]| Numbers::of(example).map_or(Shape::Null, Shape::Number);
        let (properties, others) =
            (node.value["properties"].as_object(), &node.value["additionalProperties"]);
        match (name, node.value["format"].as_str()) {
            ("boolean", _) => Shape::Boolean,
            ("integer", _) => number(b"0"),
            ("number", _) => number(b"0.5"),
            ("string", Some("date")) => Shape::Declared(Scalar::Date),
            ("string", Some("date-time")) => Shape::Declared(Scalar::Timestamp { nanos: false, utc: true }),
            ("string", _) => Shape::Declared(Scalar::Text),
            ("array", _) => {
                Shape::List(Box::new(self.shape(child(&node.value["items"]), depth + LIST_DEPTH)))
            }
            ("object", _) if properties.is_none() && others.is_object() && depth > 0 => {
                Shape::Map(Box::new(self.shape(child(others), depth + LIST_DEPTH)))
            }
            ("object", _) => {
                let properties = properties.into_iter().flatten().map_while(|(name, value)| {
                    let is_usable = self.step(name.len() / 64) && !name.contains('\0');
                    is_usable.then(|| (name.clone(), self.shape(child(value), depth + 1)))
                });
                Shape::Object(Objects(properties.collect()))
            }
            _ => Shape::Null,
        }
    }
}
