//! Shapes: what is known about the JSON values of a field, which determines its type.
//!
//! | values of a field | type |
//! |---|---|
//! | numbers | the first of `long`, `double` and `decimal` that keeps all digits, or else `double`, see [`Numbers`] |
//! | `true`, `false` | `boolean` |
//! | dates and timestamps of ISO 8601 | `date`, `timestamp` or `timestamp_ntz`, see [`Times`] |
//! | other strings | `string` |
//! | `""` among numbers, booleans or times | their type, in which it is null |
//! | arrays, objects | `array`, `struct` with inferred element and field types |
//! | objects whose keys are data, or only `{}` | `map`, see [`super::maps`] |
//! | objects or arrays among other values | `variant` |
//! | other values of different types | `string` with the JSON text |
//!
//! Shapes only grow, and the order of merging changes nothing but the order of the fields.

use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef, Fields};
use indexmap::IndexMap;

use super::ddl::map_of;
use super::fields::{self, ValueSchemaError};
use super::type_names;
use crate::values::datum::Datum;
use crate::values::encoding::inferred_json_field;
use crate::values::iso_times::Times;
use crate::values::json::{Json, Malformed, Value, float};
use crate::values::limit::DecodeLimit;
use crate::values::numbers::{Numbers, not_finite};
use crate::values::scalar::Scalar;

/// The maximum number of fields, including nested ones. The keys of maps do not count.
pub(crate) const FIELDS_MAX: usize = 4096;
/// Values nested more deeply than this stay JSON text.
pub(crate) const DEPTH_MAX: usize = 32;
/// How many levels a list or map counts as. Each one doubles the time that DuckDB needs for the whole table.
pub(crate) const LIST_DEPTH: usize = 2;
/// The memory of a field in a shape. This much of its name counts as another field.
const FIELD_BYTES: usize = 512;

/// The type of the values seen for a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    Null,
    Boolean,
    Number(Numbers),
    Time(Times),
    Text,
    /// `""`: either a missing number, boolean or time, or just a string.
    EmptyText,
    /// `"NaN"` or the like: either a non-finite number in standard JSON, or just a string.
    NotFinite,
    /// Values that have no common type, but no objects or arrays.
    Mixed,
    /// Objects or arrays among values of other types.
    Json,
    List(Box<Shape>),
    /// A record that a schema declares.
    Object(FieldShapes),
    /// A JSON object that no schema declares.
    Undeclared(Undeclared),
    /// A type that a schema declares.
    Declared(Scalar),
    Map(Box<Shape>),
    /// A type that the user has fixed.
    Chosen(Chosen),
}

/// The fields of objects, in the order in which they first appear.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FieldShapes(pub(crate) IndexMap<String, Shape>);

impl From<Vec<(String, Shape)>> for FieldShapes {
    fn from(fields: Vec<(String, Shape)>) -> FieldShapes {
        FieldShapes(fields.into_iter().collect())
    }
}

/// Nested objects whose fields no schema declares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Undeclared {
    pub(crate) fields: FieldShapes,
    /// The largest number of keys in one object.
    pub(crate) keys_max: usize,
}

/// A field whose type the user has fixed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Chosen {
    pub(crate) field: FieldRef,
    /// Whether a record or a schema has had the field.
    pub(crate) is_seen: bool,
}

impl Chosen {
    pub(crate) fn new(field: &FieldRef, is_seen: bool) -> Result<Chosen, ValueSchemaError> {
        Ok(Chosen { field: fields::checked(&vec![field.clone()].into())?[0].clone(), is_seen })
    }
}

/// The state of reading the shape of one record.
pub(crate) struct ShapeReadState {
    /// Whether a field was invalid.
    pub(crate) is_bad: bool,
    fields_left: usize,
}

impl ShapeReadState {
    pub(crate) fn new(limit: DecodeLimit) -> ShapeReadState {
        ShapeReadState { is_bad: false, fields_left: (limit.values() / FIELD_BYTES).max(4 * FIELDS_MAX) }
    }

    /// Returns whether the shape is incomplete, because the record has too many different fields.
    pub(crate) fn is_full(&self) -> bool {
        self.fields_left == 0
    }
}

impl FieldShapes {
    /// Reads the shape of an object. Leaves out invalid fields, and notes them in `read_state`.
    pub(crate) fn read(
        json: &mut Json<'_>,
        depth: usize,
        read_state: &mut ShapeReadState,
    ) -> Result<FieldShapes, Malformed> {
        FieldShapes::read_new(json, None, depth, read_state).map(|objects| objects.fields)
    }

    /// Like [`FieldShapes::read`], but may leave out the fields that add nothing to `known`. It then does not notice if
    /// one of them occurs twice.
    pub(crate) fn read_new(
        json: &mut Json<'_>,
        known: Option<&FieldShapes>,
        depth: usize,
        read_state: &mut ShapeReadState,
    ) -> Result<Undeclared, Malformed> {
        let mut fields = FieldShapes::default();
        let mut more = json.open_object().ok_or_else(|| json.malformed("expected a JSON object"))?;
        let mut guess = 0;
        let mut left_out = 0;
        while more {
            read_state.fields_left =
                read_state.fields_left.checked_sub(1).ok_or_else(|| json.malformed("too many fields"))?;
            let name = json.name()?;
            let earlier = known.and_then(|known| known.find(name, guess)).map(|(index, _, shape)| {
                guess = index + 1;
                shape
            });
            if earlier.is_some_and(|earlier| earlier.skip_if_covered(json)) {
                left_out += 1;
                more = json.more_fields()?;
                continue;
            }
            // Arrow's C interface cannot pass a name with a NUL character.
            let name = name.resolve().ok().filter(|name| !name.contains('\0'));
            let start = json.position();
            let shape = Shape::read(json, earlier, depth + 1, read_state).or_else(|_| {
                read_state.is_bad = true;
                json.rewind(start);
                json.value().map(|_| Shape::Null)
            })?;
            read_state.is_bad |= name.as_ref().is_none_or(|name| fields.0.contains_key(&**name));
            if let Some(name) = name {
                fields.add(name.into_owned(), shape);
            }
            more = json.more_fields()?;
        }
        Ok(Undeclared { keys_max: fields.0.len() + left_out, fields })
    }

    fn add(&mut self, name: String, shape: Shape) {
        let known = self.0.entry(name).or_insert(Shape::Null);
        *known = std::mem::replace(known, Shape::Null).merge(shape);
    }

    pub(crate) fn merge(&mut self, other: FieldShapes) {
        for (name, shape) in other.0 {
            self.add(name, shape);
        }
    }

    /// Merges only the numbers of `other` that have more digits before the point, and change no type.
    pub(crate) fn merge_digits(&mut self, other: &FieldShapes) {
        for (name, shape) in &other.0 {
            if let Some(known) = self.0.get_mut(name) {
                known.merge_digits(shape);
            }
        }
    }

    /// Calls `change` for the shapes of all levels, the outer ones first.
    pub(crate) fn visit(&mut self, change: &dyn Fn(&mut Shape)) {
        self.0.values_mut().for_each(|shape| shape.visit(change));
    }

    /// Returns the reason of the first invalid value in a record that its column cannot hold. With `widens`, the column
    /// of a time that is only out of range becomes text instead.
    pub(crate) fn check_invalid_values<'a>(
        &mut self,
        record: &'a Datum<'_>,
        widens: bool,
    ) -> Option<&'a str> {
        let Datum::Record(names, fields) = record else { return record.invalid() };
        let reasons = names
            .iter()
            .zip(fields)
            .map(|(name, field)| self.0.get_mut(name)?.check_invalid_values(field, widens));
        reasons.fold(None, Option::or)
    }

    /// Returns the number of fields, including nested ones. A very long name counts as several.
    pub(crate) fn count(&self) -> usize {
        self.0
            .iter()
            .map(|(name, shape)| 1 + name.len() / FIELD_BYTES + shape.inner().map_or(0, FieldShapes::count))
            .sum()
    }

    /// Appends the path of every field whose values or elements are `wanted`.
    pub(crate) fn find_paths(&self, prefix: &str, wanted: fn(&Shape) -> bool, paths: &mut Vec<String>) {
        for (name, shape) in &self.0 {
            if wanted(shape.element()) {
                paths.push(format!("{prefix}{name}"));
            } else if let Some(fields) = shape.inner() {
                fields.find_paths(&format!("{prefix}{name}."), wanted, paths);
            }
        }
    }

    /// Returns the fields. Those that were always null get the type `null`.
    pub(crate) fn fields(&self, null: &DataType) -> Fields {
        self.0.iter().map(|(name, shape)| shape.field(name, null)).collect()
    }
}

impl Shape {
    /// Reads the shape of the next value. See [`FieldShapes::read_new`] for `known`.
    fn read(
        json: &mut Json<'_>,
        known: Option<&Shape>,
        depth: usize,
        read_state: &mut ShapeReadState,
    ) -> Result<Shape, Malformed> {
        if depth > DEPTH_MAX {
            return json.copy_to(&mut String::new()).map(|()| Shape::Json);
        }
        if json.at_object() {
            let known =
                if let Some(Shape::Undeclared(objects)) = known { Some(&objects.fields) } else { None };
            return FieldShapes::read_new(json, known, depth, read_state).map(Shape::Undeclared);
        }
        if let Some(mut more) = json.open_array() {
            let mut item = Shape::Null;
            let before = read_state.fields_left;
            let mut retained_fields = 0;
            while more {
                item = item.merge(Shape::read(json, None, depth + LIST_DEPTH, read_state)?);
                // Merging frees the fields that elements share. Counting after each element would be quadratic.
                if before - read_state.fields_left > 2 * retained_fields && !read_state.is_full() {
                    retained_fields = item.inner().map_or(0, FieldShapes::count);
                    read_state.fields_left = before.saturating_sub(retained_fields);
                }
                more = json.more_elements()?;
            }
            return Ok(Shape::List(Box::new(item)));
        }
        let value = json.value()?;
        Shape::of_leaf(value).ok_or_else(|| json.malformed("expected a value"))
    }

    /// Returns the shape of a value without looking into it; `None` if it is invalid.
    pub(crate) fn of_leaf(value: Value<'_>) -> Option<Shape> {
        Some(match value {
            Value::Word(b"null") => Shape::Null,
            Value::Word(b"true" | b"false") => Shape::Boolean,
            Value::Word(word) => {
                let is_in_range = || float(&value, |double| double).is_some();
                Shape::Number(Numbers::of(word).filter(|number| !number.are_rounded() || is_in_range())?)
            }
            Value::Text(text) if text.plain() == Some(b"") => Shape::EmptyText,
            Value::Text(text) if text.plain().and_then(not_finite).is_some() => Shape::NotFinite,
            Value::Text(text) => Times::of(text.resolve().ok()?.as_bytes()).map_or(Shape::Text, Shape::Time),
            Value::Nested(_) => Shape::Json,
        })
    }

    pub(crate) fn merge(self, other: Shape) -> Shape {
        match (self, other) {
            (Shape::Chosen(chosen), _) => Shape::Chosen(Chosen { is_seen: true, ..chosen }),
            (Shape::Null, shape) | (shape, Shape::Null) => shape,
            (known, other) if known.rejects(&other) => known,
            (Shape::EmptyText, shape) | (shape, Shape::EmptyText) if !shape.is_nested() => shape,
            (Shape::Boolean, Shape::Boolean) => Shape::Boolean,
            (Shape::NotFinite, Shape::NotFinite) => Shape::NotFinite,
            (Shape::Number(one), Shape::Number(other)) => Shape::Number(one.and(other)),
            (Shape::Number(numbers), Shape::NotFinite) | (Shape::NotFinite, Shape::Number(numbers)) => {
                Shape::Number(numbers.and(Numbers::NOT_FINITE))
            }
            (Shape::Time(one), Shape::Time(other)) => Shape::Time(one.and(other)),
            (
                Shape::Text | Shape::NotFinite | Shape::Time(_),
                Shape::Text | Shape::NotFinite | Shape::Time(_),
            ) => Shape::Text,
            (Shape::Undeclared(mut one), Shape::Undeclared(other)) => {
                one.fields.merge(other.fields);
                Shape::Undeclared(Undeclared { keys_max: one.keys_max.max(other.keys_max), ..one })
            }
            // A JSON Schema can declare an object without naming a field.
            (Shape::Object(fields), shape @ Shape::Undeclared(_))
            | (shape @ Shape::Undeclared(_), Shape::Object(fields))
                if fields.0.is_empty() =>
            {
                shape
            }
            (Shape::Undeclared(one), other) => Shape::Object(one.fields).merge(other),
            (one, Shape::Undeclared(other)) => one.merge(Shape::Object(other.fields)),
            (Shape::List(one), Shape::List(other)) => Shape::List(Box::new(one.merge(*other))),
            (Shape::Object(mut one), Shape::Object(other)) => {
                one.merge(other);
                Shape::Object(one)
            }
            (Shape::Map(one), Shape::Map(other)) => Shape::Map(Box::new(one.merge(*other))),
            (Shape::Map(value), Shape::Object(fields)) | (Shape::Object(fields), Shape::Map(value)) => {
                Shape::Map(Box::new(fields.0.into_values().fold(*value, Shape::merge)))
            }
            (json @ Shape::Declared(Scalar::Json), _) | (_, json @ Shape::Declared(Scalar::Json)) => json,
            (one, other) if one.is_nested() || other.is_nested() => Shape::Json,
            (Shape::Declared(scalar), Shape::Number(numbers))
            | (Shape::Number(numbers), Shape::Declared(scalar)) => {
                Shape::of_declared_and_numbers(scalar, numbers)
            }
            (Shape::Declared(scalar), other) | (other, Shape::Declared(scalar)) => other
                .as_declared(scalar)
                .and_then(|other| scalar.merge(other))
                .map_or(Shape::Mixed, Shape::Declared),
            _ => Shape::Mixed,
        }
    }

    fn merge_digits(&mut self, other: &Shape) {
        match (self, other) {
            (Shape::Number(known), Shape::Number(other)) => {
                *known = known.with_digits_of(*other).unwrap_or(*known)
            }
            (Shape::List(known), Shape::List(other)) => known.merge_digits(other),
            (Shape::Map(known), Shape::Undeclared(other)) => {
                other.fields.0.values().for_each(|value| known.merge_digits(value));
            }
            (
                Shape::Object(fields) | Shape::Undeclared(Undeclared { fields, .. }),
                Shape::Undeclared(other),
            ) => {
                fields.merge_digits(&other.fields);
            }
            _ => {}
        }
    }

    fn check_invalid_values<'a>(&mut self, datum: &'a Datum<'_>, widens: bool) -> Option<&'a str> {
        match (&mut *self, datum) {
            (Shape::Object(fields), _) => fields.check_invalid_values(datum, widens),
            (Shape::Chosen(_), _) => None,
            (Shape::List(item), Datum::List(items)) => {
                items.iter().map(|value| item.check_invalid_values(value, widens)).fold(None, Option::or)
            }
            (Shape::Map(item), Datum::Map(entries)) => entries
                .iter()
                .map(|(_, value)| item.check_invalid_values(value, widens))
                .fold(None, Option::or),
            (_, Datum::Invalid(invalid)) if invalid.text.is_none() => datum.invalid(),
            (Shape::Mixed | Shape::Json | Shape::Declared(Scalar::Text | Scalar::Json), _) => None,
            (Shape::Number(_) | Shape::Declared(Scalar::Decimal(..)), _) => datum.invalid(),
            (shape, Datum::Invalid(_)) if widens && !shape.has_chosen() => {
                *self = Shape::Mixed;
                None
            }
            _ => datum.invalid(),
        }
    }

    /// Returns the type that these values get in a field whose type a schema has `declared`.
    fn as_declared(&self, declared: Scalar) -> Option<Scalar> {
        match (self, declared) {
            (Shape::Declared(scalar), _) => Some(*scalar),
            (Shape::Text | Shape::Time(_), Scalar::Date | Scalar::Time | Scalar::Timestamp { .. })
            | (Shape::NotFinite, Scalar::Float | Scalar::Double) => Some(declared),
            (Shape::Text | Shape::NotFinite | Shape::Time(_), Scalar::Text | Scalar::Base64) => {
                Some(declared)
            }
            _ => None,
        }
    }

    /// Names the values of the shape, for a message about one that does not fit.
    pub(crate) fn expected(&self) -> String {
        match self {
            Shape::Null => "null".to_owned(),
            Shape::List(_) => "an array".to_owned(),
            Shape::Object(_) | Shape::Undeclared(_) | Shape::Map(_) => "an object".to_owned(),
            other => type_names::data_type(&other.data_type(&DataType::Null)),
        }
    }

    /// Returns whether any of the values is an object or an array.
    pub(crate) fn is_nested(&self) -> bool {
        self.is_json()
            || matches!(self, Shape::List(_) | Shape::Object(_) | Shape::Undeclared(_) | Shape::Map(_))
    }

    /// Returns whether the type is `variant`, which holds any value.
    pub(crate) fn is_json(&self) -> bool {
        matches!(self, Shape::Json | Shape::Declared(Scalar::Json))
    }

    /// Returns whether only nulls and `{}` were seen, which say nothing about a type.
    pub(super) fn is_empty(&self) -> bool {
        match self {
            Shape::Object(fields) | Shape::Undeclared(Undeclared { fields, .. }) => fields.0.is_empty(),
            other => *other == Shape::Null,
        }
    }

    /// Returns the shape itself, or that of the innermost elements of lists.
    pub(super) fn element(&self) -> &Shape {
        match self {
            Shape::List(item) | Shape::Map(item) => item.element(),
            other => other,
        }
    }

    /// Returns whether the values or their elements are kept as text or JSON because no other type holds all of them.
    pub(crate) fn is_mixed(&self) -> bool {
        match self.element() {
            Shape::Time(times) => times.data_type() == DataType::Utf8,
            other => matches!(other, Shape::Mixed | Shape::Json),
        }
    }

    pub(crate) fn visit(&mut self, change: &dyn Fn(&mut Shape)) {
        change(self);
        match self {
            Shape::List(item) | Shape::Map(item) => item.visit(change),
            Shape::Object(fields) | Shape::Undeclared(Undeclared { fields, .. }) => fields.visit(change),
            _ => {}
        }
    }

    pub(crate) fn as_object(&self) -> Option<&FieldShapes> {
        match self {
            Shape::Object(fields) | Shape::Undeclared(Undeclared { fields, .. }) => Some(fields),
            _ => None,
        }
    }

    /// Returns the fields of the objects, also if these are the elements of lists or maps.
    pub(crate) fn inner(&self) -> Option<&FieldShapes> {
        self.element().as_object()
    }

    pub(crate) fn inner_mut(&mut self) -> Option<&mut FieldShapes> {
        match self {
            Shape::List(item) | Shape::Map(item) => item.inner_mut(),
            Shape::Object(fields) | Shape::Undeclared(Undeclared { fields, .. }) => Some(fields),
            _ => None,
        }
    }

    pub(super) fn field(&self, name: &str, null: &DataType) -> Field {
        match self {
            _ if self.is_json() => inferred_json_field(name),
            Shape::Chosen(chosen) => Field::clone(&chosen.field).with_name(name),
            _ => Field::new(name, self.data_type(null), true),
        }
    }

    pub(crate) fn data_type(&self, null: &DataType) -> DataType {
        match self {
            Shape::Null => null.clone(),
            Shape::Chosen(chosen) => chosen.field.data_type().clone(),
            Shape::Boolean => DataType::Boolean,
            Shape::Declared(scalar) => scalar.data_type(),
            Shape::Map(value) => map_of(DataType::Utf8, value.field("value", null)),
            Shape::Number(numbers) => numbers.data_type(),
            Shape::List(item) => DataType::List(Arc::new(item.field("element", null))),
            Shape::Time(times) => times.data_type(),
            // Parquet, Spark and DuckDB have no struct without fields.
            Shape::Object(_) | Shape::Undeclared(_) if self.is_empty() => {
                map_of(DataType::Utf8, Shape::Null.field("value", null))
            }
            Shape::Object(fields) | Shape::Undeclared(Undeclared { fields, .. }) => {
                DataType::Struct(fields.fields(null))
            }
            _ => DataType::Utf8,
        }
    }
}
