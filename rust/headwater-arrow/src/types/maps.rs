//! Decides which JSON objects are maps, because their keys are data and not the names of fields.
//!
//! There are three signs, of which an object needs two: it has many different keys, each record has only a small part
//! of them, and one type holds all their values. The decision waits for the end of an inference, so that the order of
//! the records does not matter, unless the fields exceed their limit before. A map stays a map, and
//! a struct of an exported table stays a struct.

use super::shape::{FIELDS_MAX, Objects, Shape, Undeclared};

/// More different keys than this are many. DuckDB has the same threshold.
const MANY_KEYS: usize = 200;
/// Objects are sparse if all together have over this many times the keys of the largest one.
const SPARSE_FACTOR: usize = 10;

impl Undeclared {
    fn values(&self) -> Shape {
        self.fields.0.values().cloned().fold(Shape::Null, Shape::merge)
    }

    fn is_map(&self) -> bool {
        let keys = self.fields.0.len();
        match (keys > MANY_KEYS, keys > self.keys_max.saturating_mul(SPARSE_FACTOR)) {
            (true, true) => true,
            (false, false) => false,
            _ => !has_mixed(&self.values()),
        }
    }
}

fn has_mixed(shape: &Shape) -> bool {
    shape.is_mixed() || shape.inner().is_some_and(|fields| fields.0.values().any(has_mixed))
}

/// Turns the objects whose keys are data into maps, except for the `published` ones. While there are too many fields,
/// those with the most keys follow.
pub(crate) fn find_maps(fields: &mut Objects, published: &Objects) {
    convert(fields, published, &Undeclared::is_map);
    let mut keys_max = FIELDS_MAX;
    while keys_max > SPARSE_FACTOR && fields.count() > FIELDS_MAX {
        convert(fields, published, &|objects| objects.fields.0.len() > keys_max);
        keys_max /= 2;
    }
}

fn convert(fields: &mut Objects, published: &Objects, is_map: &dyn Fn(&Undeclared) -> bool) {
    for (name, shape) in &mut fields.0 {
        match (published.0.get(name).and_then(Shape::inner), shape.inner_mut()) {
            (Some(published), Some(inner)) => convert(inner, published, is_map),
            _ => shape.visit(&|shape| {
                if let Shape::Undeclared(objects) = shape
                    && is_map(objects)
                {
                    *shape = Shape::Map(Box::new(objects.values()));
                }
            }),
        }
    }
}
