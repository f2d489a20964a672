//! Decides which JSON objects are maps, because their keys are data and not the names of fields.
//!
//! An object is a map if it meets two of three criteria: it has many different keys, each record has only a small part
//! of them, and one type holds all their values. The decision waits for the end of an inference, so that the order of
//! the records does not matter, unless the fields exceed their limit before. A map stays a map. A struct of an exported
//! table stays a struct, but gets no further fields once its keys turn out to be data.

use super::shape::{FIELDS_MAX, FieldShapes, Shape, Undeclared};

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
        is_data(keys > MANY_KEYS, is_sparse(keys, self.keys_max), || self.values())
    }

    /// Returns whether the unknown keys of `new` are data that would take too many columns of a table.
    pub(super) fn has_too_many_keys(&self, new: &Undeclared) -> bool {
        let added = new.fields.0.keys().filter(|key| !self.fields.0.contains_key(*key)).count();
        if added == 0 {
            return false;
        }
        let keys = self.fields.0.len() + added;
        // Each key is assumed to take as many columns as the known ones do.
        let columns = keys * self.fields.count().max(1) / self.fields.0.len().max(1);
        let are_many = keys > MANY_KEYS || keys > SPARSE_FACTOR && columns > FIELDS_MAX / 4;
        let is_sparse = is_sparse(keys, self.keys_max.max(new.keys_max));
        columns > MANY_KEYS && is_data(are_many, is_sparse, || self.values().merge(new.values()))
    }
}

/// Returns whether the keys of whole records take so many columns that they are probably data. A record is never a map,
/// because its few real fields would lose their columns.
pub(crate) fn has_data_keys(fields: &FieldShapes) -> bool {
    fields.0.len() > MANY_KEYS && fields.count() > FIELDS_MAX / 4
}

fn is_sparse(keys: usize, keys_max: usize) -> bool {
    keys > keys_max.saturating_mul(SPARSE_FACTOR)
}

/// Returns whether two of the three criteria for a map are met.
fn is_data(are_many: bool, is_sparse: bool, values: impl FnOnce() -> Shape) -> bool {
    match (are_many, is_sparse) {
        (true, true) => true,
        (false, false) => false,
        _ => !has_mixed(&values()),
    }
}

fn has_mixed(shape: &Shape) -> bool {
    shape.is_mixed() || shape.inner().is_some_and(|fields| fields.0.values().any(has_mixed))
}

/// Turns the objects whose keys are data into maps, except for the `published` ones. If there are still too many
/// fields, the objects with the most keys become maps too.
pub(crate) fn find_maps(fields: &mut FieldShapes, published: &FieldShapes) {
    convert(fields, published, &Undeclared::is_map);
    let mut keys_max = FIELDS_MAX;
    while keys_max > SPARSE_FACTOR && fields.count() > FIELDS_MAX {
        convert(fields, published, &|objects| objects.fields.0.len() > keys_max);
        keys_max /= 2;
    }
}

fn convert(fields: &mut FieldShapes, published: &FieldShapes, is_map: &dyn Fn(&Undeclared) -> bool) {
    for (name, shape) in &mut fields.0 {
        let stored = published.0.get(name).and_then(Shape::inner).filter(|stored| !stored.0.is_empty());
        match (stored, shape.inner_mut()) {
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
