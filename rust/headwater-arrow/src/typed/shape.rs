//! Shapes: what is known about the JSON values of a field, which determines its type.
//!
//! | values of a field | type |
//! |---|---|
//! | numbers | the first of `long`, `double` and `decimal` that keeps all digits, see [`Numbers`] |
//! | `true`, `false` | `boolean` |
//! | dates and timestamps of ISO 8601 | `date`, `timestamp` or `timestamp_ntz`, see [`Times`] |
//! | other strings | `string` |
//! | arrays, objects | `array`, `struct` with inferred element and field types |
//! | objects whose keys are data | `map`, see [`super::maps`] |
//! | objects or arrays among other values | `variant` |
//! | other values of different types, or only empty objects | `string` with the JSON text |
//!
//! Shapes only grow, and the order of merging changes nothing but the order of the fields. Exports store shapes
//! in their files, so the serialized form is a file format.
//!
//! A schema that was inferred from other records has a [`Guard`], which reports values that would have changed it.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::sync::Arc;

use arrow_schema::{DataType, Field, Fields};
use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

use super::columns::mismatch;
use super::ddl::map_of;
use super::encoding::json_field;
use super::formats::{Datum, Scalar};
use super::infer::FIELDS_MAX;
use super::iso_times::Times;
use super::json::{Json, Malformed, Text, Value};
use super::limit::DecodeLimit;
use super::maps::Undeclared;
use super::numbers::{Numbers, not_finite};
use super::partial::Chosen;
use super::primitives::date;
use super::row::Problems;
use super::time_zone::Zone;
use super::{Warnings, type_names};

/// Values nested more deeply than this stay JSON text.
pub(super) const DEPTH_MAX: usize = 32;
/// How many levels a list or map counts as. Each one doubles the time that DuckDB needs for the whole table.
pub(super) const LIST_DEPTH: usize = 2;
/// The memory of a field in a shape. This much of its name counts as another field.
const FIELD_BYTES: usize = 512;

/// The type of the values seen for a field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Shape {
    Null,
    Boolean,
    Number(Numbers),
    Time(Times),
    Text,
    /// `"NaN"` or the like: either a non-finite number in standard JSON, or just a string.
    NotFinite,
    /// Values that have no common type, but no objects or arrays.
    Mixed,
    /// Objects or arrays among values of other types.
    Json,
    List(Box<Shape>),
    /// A record that a schema declares.
    Object(Objects),
    Undeclared(Undeclared),
    /// A type that a schema declares.
    Declared(Scalar),
    Map(Box<Shape>),
    /// A type that the user has fixed.
    Chosen(Chosen),
}

/// The fields of objects, in the order in which they first appear.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<(String, Shape)>", into = "Vec<(String, Shape)>")]
pub(crate) struct Objects(pub(crate) IndexMap<String, Shape>);

impl From<Vec<(String, Shape)>> for Objects {
    fn from(fields: Vec<(String, Shape)>) -> Objects {
        Objects(fields.into_iter().collect())
    }
}

impl From<Objects> for Vec<(String, Shape)> {
    fn from(objects: Objects) -> Vec<(String, Shape)> {
        objects.0.into_iter().collect()
    }
}

/// The comparison of values with a shape. It allocates nothing for a value that adds nothing to the shape.
#[derive(Default)]
pub(super) struct Comparison {
    /// Whether the value is invalid, or merging it would change the shape.
    pub(super) is_new: bool,
    /// Whether it has a text that is not the date or timestamp that a schema declares.
    pub(super) has_invalid_time: bool,
    /// The fields that the types of the shape cannot hold.
    pub(super) problems: Problems,
    /// Where the values of these fields are in the text, in order.
    misfits: Vec<Range<usize>>,
    /// The index of each known field of the value, and the position of its value. While a nested object is compared,
    /// its fields follow. The keys of a map have their hash as the index.
    pub(super) found: Vec<(usize, usize)>,
    scratch: String,
    /// Where to report the fields in which inference has seen no values. Without it, they are problems.
    new_fields: Option<Warnings>,
    /// The names of the enclosing fields, each after a dot. Only for `new_fields`.
    path: String,
}

impl Comparison {
    /// Creates a comparison for the records that a guard checks.
    pub(super) fn new(guard: Option<&Guard>, warnings: &Warnings) -> Comparison {
        let new_fields = guard.filter(|guard| guard.allows_new_fields).map(|_| warnings.clone());
        Comparison { new_fields, ..Comparison::default() }
    }

    fn clear(&mut self) {
        self.problems.clear();
        self.misfits.clear();
        self.found.clear();
    }

    /// Returns the compared text with nulls for the values that do not fit; `None` if all fit.
    pub(super) fn without_misfits(&self, text: &[u8]) -> Option<Vec<u8>> {
        self.misfits.first()?;
        let (mut kept, mut start) = (Vec::with_capacity(text.len()), 0);
        for misfit in &self.misfits {
            kept.extend_from_slice(&text[start..misfit.start]);
            kept.extend_from_slice(b"null");
            start = misfit.end;
        }
        kept.extend_from_slice(&text[start..]);
        Some(kept)
    }

    /// Compares the value of a known field.
    fn compare_field(&mut self, name: &str, shape: &Shape, json: &mut Json<'_>) -> Result<(), Malformed> {
        let (known, parent) = (self.problems.len(), self.path.len());
        let (enclosing, start) = (self.misfits.len(), json.position());
        if self.new_fields.is_some() {
            self.path.extend([".", name]);
        }
        let misfit = shape.compare(json, self);
        self.path.truncate(parent);
        self.problems.add_parent(known, name);
        if let Some(reason) = misfit? {
            self.problems.add(name, format!(": {reason}"));
            self.misfits.truncate(enclosing);
            self.misfits.push(start..json.position());
        }
        Ok(())
    }

    fn add_unknown(&mut self, name: Text<'_>) {
        let Some(warnings) = &self.new_fields else { return self.problems.add_unknown(name) };
        // A name that no column can have is not just new.
        let Some(text) = name.resolve().ok().filter(|text| !text.contains('\0')) else {
            return self.problems.add_unknown(name);
        };
        let parent = self.path.len();
        self.path.extend([".", &text]);
        warnings.add_new_field(&self.path[1..], false);
        self.path.truncate(parent);
    }

    /// Notes if a name occurs twice in the object whose fields begin at `start` in `found`.
    fn check_unique(&mut self, start: usize) {
        let found = &mut self.found[start..];
        if !found.is_sorted_by(|one, next| one.0 < next.0) {
            found.sort_unstable();
            self.is_new |= found.windows(2).any(|pair| pair[0].0 == pair[1].0);
        }
    }
}

/// The state of reading the shape of one record.
pub(super) struct Survey {
    /// Whether a field was invalid.
    pub(super) is_bad: bool,
    fields_left: usize,
}

impl Survey {
    pub(super) fn new(limit: DecodeLimit) -> Survey {
        Survey { is_bad: false, fields_left: (limit.values() / FIELD_BYTES).max(4 * FIELDS_MAX) }
    }

    /// Returns whether the shape is incomplete, because the record has too many different fields.
    pub(super) fn is_full(&self) -> bool {
        self.fields_left == 0
    }
}

impl Objects {
    /// Reads the shape of an object. Leaves out invalid fields, and notes them in `survey`.
    pub(super) fn read(json: &mut Json<'_>, depth: usize, survey: &mut Survey) -> Result<Objects, Malformed> {
        let mut fields = Objects::default();
        let mut more = json.open_object().ok_or_else(|| json.malformed("expected a JSON object"))?;
        while more {
            survey.fields_left =
                survey.fields_left.checked_sub(1).ok_or_else(|| json.malformed("too many fields"))?;
            // Arrow's C interface cannot pass a name with a NUL character.
            let name = json.name()?.resolve().ok().filter(|name| !name.contains('\0'));
            let start = json.position();
            let shape = Shape::read(json, depth + 1, survey).or_else(|_| {
                survey.is_bad = true;
                json.rewind(start);
                json.value().map(|_| Shape::Null)
            })?;
            survey.is_bad |= name.as_ref().is_none_or(|name| fields.0.contains_key(&**name));
            if let Some(name) = name {
                fields.add(name.into_owned(), shape);
            }
            more = json.more_fields()?;
        }
        Ok(fields)
    }

    fn add(&mut self, name: String, shape: Shape) {
        let known = self.0.entry(name).or_insert(Shape::Null);
        *known = std::mem::replace(known, Shape::Null).merge(shape);
    }

    pub(super) fn merge(&mut self, other: Objects) {
        other.0.into_iter().for_each(|(name, shape)| self.add(name, shape));
    }

    /// Compares a value with the shape. With `is_partial`, fields that the shape does not have are no problem.
    pub(super) fn compare_value(&self, value: &[u8], is_partial: bool, result: &mut Comparison) {
        (result.is_new, result.has_invalid_time) = (false, false);
        result.clear();
        let mut json = Json::new(value);
        result.is_new |= self.compare(&mut json, is_partial, result).and_then(|()| json.end()).is_err();
    }

    fn compare(
        &self,
        json: &mut Json<'_>,
        is_partial: bool,
        result: &mut Comparison,
    ) -> Result<(), Malformed> {
        let mut more = json.open_object().ok_or_else(|| json.malformed("expected a JSON object"))?;
        let enclosing = result.found.len();
        let mut guess = 0;
        while more {
            let name = json.name()?;
            if let Some((index, name, shape)) = self.find(name, guess) {
                guess = index + 1;
                result.found.push((index, json.position()));
                if !shape.skip_usual(json) {
                    result.compare_field(name, shape, json)?;
                }
            } else {
                result.is_new = true;
                if !matches!(json.value()?, Value::Word(b"null")) && !is_partial {
                    result.add_unknown(name);
                }
            }
            more = json.more_fields()?;
        }
        result.check_unique(enclosing);
        Ok(())
    }

    /// Compares a nested object, and returns how many of the known fields it has.
    fn compare_nested(&self, json: &mut Json<'_>, result: &mut Comparison) -> Result<usize, Malformed> {
        let enclosing = result.found.len();
        self.compare(json, false, result)?;
        Ok(result.found.drain(enclosing..).len())
    }

    /// Calls `change` for the shapes of all levels, the outer ones first.
    pub(super) fn visit(&mut self, change: &dyn Fn(&mut Shape)) {
        self.0.values_mut().for_each(|shape| shape.visit(change));
    }

    /// Looks up a field. Most objects have the same field order, so `guess` is usually its index.
    #[inline]
    fn find(&self, name: Text<'_>, guess: usize) -> Option<(usize, &String, &Shape)> {
        match self.0.get_index(guess) {
            Some((known, shape)) if name.plain() == Some(known.as_bytes()) => Some((guess, known, shape)),
            _ => self.0.get_full(&*name.resolve().ok()?),
        }
    }

    /// Returns the reason of the first invalid value in a record that its column cannot hold. With `widens`, the column
    /// of a value that is only out of range becomes text instead.
    pub(super) fn admit<'a>(&mut self, record: &'a Datum<'_>, widens: bool) -> Option<&'a str> {
        let Datum::Record(names, fields) = record else { return record.invalid() };
        let reasons =
            names.iter().zip(fields).map(|(name, field)| self.0.get_mut(name)?.admit(field, widens));
        reasons.fold(None, Option::or)
    }

    /// Returns the number of fields, including nested ones. A very long name counts as several.
    pub(super) fn count(&self) -> usize {
        self.0
            .iter()
            .map(|(name, shape)| 1 + name.len() / FIELD_BYTES + shape.inner().map_or(0, Objects::count))
            .sum()
    }

    /// Appends the path of every field that is JSON, or else text, because no other type holds all its values.
    pub(super) fn find_mixed(&self, prefix: &str, is_json: bool, paths: &mut Vec<String>) {
        for (name, shape) in &self.0 {
            if let Some(fields) = shape.inner() {
                fields.find_mixed(&format!("{prefix}{name}."), is_json, paths);
            } else if shape.is_mixed() && is_json == (*shape.element() == Shape::Json) {
                paths.push(format!("`{prefix}{name}`"));
            }
        }
    }

    /// Returns the fields. Those that were always null get the type `null`.
    pub(crate) fn fields(&self, null: &DataType) -> Fields {
        self.0.iter().map(|(name, shape)| shape.field(name, null)).collect()
    }
}

impl Shape {
    /// Reads the shape of the next value.
    fn read(json: &mut Json<'_>, depth: usize, survey: &mut Survey) -> Result<Shape, Malformed> {
        if depth > DEPTH_MAX {
            return json.copy_to(&mut String::new()).map(|()| Shape::Json);
        }
        if json.at_object() {
            let fields = Objects::read(json, depth, survey)?;
            return Ok(Shape::Undeclared(Undeclared { keys_max: fields.0.len(), fields }));
        }
        if let Some(mut more) = json.open_array() {
            let (mut item, before, mut kept) = (Shape::Null, survey.fields_left, 0);
            while more {
                item = item.merge(Shape::read(json, depth + LIST_DEPTH, survey)?);
                // Merging frees the fields that elements share. Counting after each element would be quadratic.
                if before - survey.fields_left > 2 * kept && !survey.is_full() {
                    kept = item.inner().map_or(0, Objects::count);
                    survey.fields_left = before.saturating_sub(kept);
                }
                more = json.more_elements()?;
            }
            return Ok(Shape::List(Box::new(item)));
        }
        let value = json.value()?;
        Shape::of_leaf(value).ok_or_else(|| json.malformed("expected a value"))
    }

    /// Returns the shape of a value without looking into it; `None` if it is invalid.
    fn of_leaf(value: Value<'_>) -> Option<Shape> {
        Some(match value {
            Value::Word(b"null") => Shape::Null,
            Value::Word(b"true" | b"false") => Shape::Boolean,
            Value::Word(word) => Shape::Number(Numbers::of(word)?),
            Value::Text(text) if text.plain().and_then(not_finite).is_some() => Shape::NotFinite,
            Value::Text(text) => Times::of(text.resolve().ok()?.as_bytes()).map_or(Shape::Text, Shape::Time),
            Value::Nested(_) => Shape::Json,
        })
    }

    pub(super) fn merge(self, other: Shape) -> Shape {
        match (self, other) {
            (Shape::Chosen(chosen), _) => Shape::Chosen(Chosen { is_seen: true, ..chosen }),
            (Shape::Null, shape) | (shape, Shape::Null) => shape,
            (known, other) if known.rejects(&other) => known,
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
            (one, other) if one.is_nested() || other.is_nested() => Shape::Json,
            (Shape::Declared(scalar), other) | (other, Shape::Declared(scalar)) => other
                .beside(scalar)
                .and_then(|other| scalar.merge(other))
                .map_or(Shape::Mixed, Shape::Declared),
            _ => Shape::Mixed,
        }
    }

    fn admit<'a>(&mut self, datum: &'a Datum<'_>, widens: bool) -> Option<&'a str> {
        match (&mut *self, datum) {
            (Shape::Object(fields), _) => fields.admit(datum, widens),
            (Shape::Chosen(_), _) => None,
            (Shape::List(item), Datum::List(items)) => {
                items.iter().map(|value| item.admit(value, widens)).fold(None, Option::or)
            }
            (Shape::Map(item), Datum::Map(entries)) => {
                entries.iter().map(|(_, value)| item.admit(value, widens)).fold(None, Option::or)
            }
            (_, Datum::Invalid(invalid)) if invalid.text.is_none() => datum.invalid(),
            (Shape::Mixed | Shape::Json | Shape::Declared(Scalar::Text), _) => None,
            (shape, Datum::Invalid(_)) if widens && !shape.has_chosen() => {
                *self = Shape::Mixed;
                None
            }
            _ => datum.invalid(),
        }
    }

    /// Returns the type of these values in a field that a schema has `declared`.
    fn beside(&self, declared: Scalar) -> Option<Scalar> {
        match (self, declared) {
            (Shape::Declared(scalar), _) => Some(*scalar),
            (Shape::Text | Shape::Time(_), Scalar::Date | Scalar::Time | Scalar::Timestamp { .. })
            | (Shape::NotFinite, Scalar::Float | Scalar::Double) => Some(declared),
            (Shape::Text | Shape::NotFinite | Shape::Time(_), Scalar::Text) => Some(Scalar::Text),
            (Shape::Number(numbers), _) => match numbers.data_type() {
                DataType::Int64 => Some(Scalar::Long),
                DataType::Float64 => Some(Scalar::Double),
                _ => None,
            },
            _ => None,
        }
    }

    /// Skips the next value if it has a common form and adds nothing to the shape. Returns whether it did.
    #[inline]
    fn skip_usual(&self, json: &mut Json<'_>) -> bool {
        match self {
            Shape::Number(numbers) => json.skip_with(|rest| numbers.covered_length(rest)),
            Shape::Text => json.skip_ascii_text(|_| true),
            Shape::Time(times) => {
                json.skip_ascii_text(|text| Times::of(text).is_some_and(|one| times.and(one) == *times))
            }
            _ => false,
        }
    }

    /// Compares the next value with the shape. Returns the reason if the shape's type cannot hold it.
    fn compare(&self, json: &mut Json<'_>, result: &mut Comparison) -> Result<Option<String>, Malformed> {
        match self {
            Shape::Json => {
                result.scratch.clear();
                return json.copy_to(&mut result.scratch).map(|()| None);
            }
            Shape::Chosen(chosen) => {
                result.is_new |= !chosen.is_seen;
                return json.value().map(|_| None);
            }
            _ if let Some(warnings) = result.new_fields.as_ref().filter(|_| self.is_empty()) => {
                if !is_empty_value(&json.value()?) {
                    warnings.add_new_field(&result.path[1..], true);
                }
                return Ok(None);
            }
            Shape::Object(fields) if json.at_object() => {
                return fields.compare_nested(json, result).map(|_| None);
            }
            Shape::Undeclared(objects) if json.at_object() => {
                result.is_new |= objects.fields.compare_nested(json, result)? > objects.keys_max;
                return Ok(None);
            }
            _ if self.skip_usual(json) => return Ok(None),
            Shape::Map(value) if let Some(mut more) = json.open_object() => {
                let (mut misfit, enclosing) = (None, result.found.len());
                while more {
                    let key = json.name()?.resolve();
                    result.is_new |= key.is_err();
                    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(key);
                    result.found.push((hash as usize, json.position()));
                    misfit = misfit.or(value.compare(json, result)?);
                    more = json.more_fields()?;
                }
                result.check_unique(enclosing);
                result.found.truncate(enclosing);
                return Ok(misfit);
            }
            Shape::List(item) if let Some(mut more) = json.open_array() => {
                let mut misfit = None;
                while more {
                    misfit = misfit.or(item.compare(json, result)?);
                    more = json.more_elements()?;
                }
                return Ok(misfit);
            }
            _ => {}
        }
        let value = json.value()?;
        if let (Shape::Declared(scalar), Value::Text(text)) = (self, value) {
            result.has_invalid_time |= match scalar {
                Scalar::Date => text.resolve().is_ok_and(|text| date(&text).is_none()),
                Scalar::Timestamp { .. } => text.resolve().is_ok_and(|text| Zone::UTC.time(&text).is_none()),
                _ => false,
            };
        }
        let merged = match (self, Shape::of_leaf(value)) {
            (_, Some(Shape::Null)) => return Ok(None),
            // Their types can have thousands of fields, which is too much work for each wrong element of a list.
            (Shape::List(_) | Shape::Object(_) | Shape::Undeclared(_) | Shape::Map(_), _) => {
                result.is_new = true;
                return Ok(Some(mismatch(&self.expected(), &value)));
            }
            (_, None) => Shape::Json,
            (_, Some(leaf)) => self.clone().merge(leaf),
        };
        if merged == *self {
            return Ok(None);
        }
        result.is_new = true;
        let known = self.data_type(&DataType::Null);
        // As in an exported table, text holds a later number or boolean, so that a running reader continues.
        if merged == Shape::Mixed && known == DataType::Utf8 && result.new_fields.is_some() {
            return Ok(None);
        }
        // A `long` column accepts `11.0`, and rejects every number that it cannot hold by itself.
        let fits = !matches!(merged, Shape::Mixed | Shape::Json)
            && (known == DataType::Int64 || known == merged.data_type(&DataType::Null));
        Ok((!fits).then(|| mismatch(&self.expected(), &value)))
    }

    /// Names the values of the shape, for a message about one that does not fit.
    pub(super) fn expected(&self) -> String {
        match self {
            Shape::Null => "null".to_owned(),
            Shape::List(_) => "an array".to_owned(),
            Shape::Object(_) | Shape::Undeclared(_) | Shape::Map(_) => "an object".to_owned(),
            other => type_names::data_type(&other.data_type(&DataType::Null)),
        }
    }

    /// Returns whether any of the values is an object or an array.
    pub(super) fn is_nested(&self) -> bool {
        matches!(self, Shape::Json | Shape::List(_) | Shape::Object(_) | Shape::Undeclared(_) | Shape::Map(_))
    }

    /// Returns whether only nulls and `{}` were seen, so that the column has the text of any value.
    fn is_empty(&self) -> bool {
        match self {
            Shape::Object(fields) | Shape::Undeclared(Undeclared { fields, .. }) => fields.0.is_empty(),
            other => *other == Shape::Null,
        }
    }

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
                let kept = own.0.iter().filter_map(|(name, shape)| {
                    let known = fields.0.get(name);
                    let shape = shape.without_new_fields(known, &format!("{path}.{name}"), warnings);
                    known.map(|_| (name.clone(), shape))
                });
                Shape::Object(Objects(kept.collect()))
            }
            _ => self.clone(),
        }
    }

    /// Returns the shape itself, or that of the innermost elements of lists.
    fn element(&self) -> &Shape {
        match self {
            Shape::List(item) | Shape::Map(item) => item.element(),
            other => other,
        }
    }

    /// Returns whether the values or their elements are kept as text or JSON because no other type holds all of them.
    pub(super) fn is_mixed(&self) -> bool {
        match self.element() {
            Shape::Number(numbers) => numbers.data_type() == DataType::Utf8,
            Shape::Time(times) => times.data_type() == DataType::Utf8,
            other => matches!(other, Shape::Mixed | Shape::Json),
        }
    }

    pub(super) fn visit(&mut self, change: &dyn Fn(&mut Shape)) {
        change(self);
        match self {
            Shape::List(item) | Shape::Map(item) => item.visit(change),
            Shape::Object(fields) | Shape::Undeclared(Undeclared { fields, .. }) => fields.visit(change),
            _ => {}
        }
    }

    pub(super) fn as_object(&self) -> Option<&Objects> {
        match self {
            Shape::Object(fields) | Shape::Undeclared(Undeclared { fields, .. }) => Some(fields),
            _ => None,
        }
    }

    /// Returns the fields of the objects, also if these are the elements of lists or maps.
    pub(super) fn inner(&self) -> Option<&Objects> {
        self.element().as_object()
    }

    pub(super) fn inner_mut(&mut self) -> Option<&mut Objects> {
        match self {
            Shape::List(item) | Shape::Map(item) => item.inner_mut(),
            Shape::Object(fields) | Shape::Undeclared(Undeclared { fields, .. }) => Some(fields),
            _ => None,
        }
    }

    fn field(&self, name: &str, null: &DataType) -> Field {
        match self {
            Shape::Json => json_field(name),
            Shape::Chosen(chosen) => Field::clone(&chosen.field).with_name(name),
            _ => Field::new(name, self.data_type(null), true),
        }
    }

    pub(super) fn data_type(&self, null: &DataType) -> DataType {
        match self {
            Shape::Null => null.clone(),
            Shape::Chosen(chosen) => chosen.field.data_type().clone(),
            Shape::Boolean => DataType::Boolean,
            Shape::Declared(scalar) => scalar.data_type(),
            Shape::Map(value) => map_of(DataType::Utf8, value.field("value", null)),
            Shape::Number(numbers) => numbers.data_type(),
            Shape::List(item) => DataType::List(Arc::new(item.field("element", null))),
            Shape::Time(times) => times.data_type(),
            Shape::Object(fields) | Shape::Undeclared(Undeclared { fields, .. }) if !fields.0.is_empty() => {
                DataType::Struct(fields.fields(null))
            }
            _ => DataType::Utf8,
        }
    }
}

/// Returns whether a value is `null` or `{}`.
fn is_empty_value(value: &Value<'_>) -> bool {
    matches!(value.source(), b"null")
        || matches!(value.source(), [b'{', inside @ .., b'}'] if inside.trim_ascii().is_empty())
}

/// The check that an inferred schema holds a value that the inference has not seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Guard {
    fields: Arc<Objects>,
    /// Whether the user has selected some fields, so that the values of the others do not matter.
    is_partial: bool,
    /// All inferred fields, if they are checked even after a selection.
    pub(super) allowed: Option<Arc<Objects>>,
    /// Whether these are the columns of a table, which also take the values of another declared type that fit them.
    pub(super) is_table: bool,
    /// Whether a field in which inference has seen no values only causes a warning.
    pub(super) allows_new_fields: bool,
}

impl Guard {
    pub(super) fn new(fields: Objects, is_strict: bool) -> Guard {
        let fields = Arc::new(fields);
        let allowed = is_strict.then(|| Arc::clone(&fields));
        Guard { fields, is_partial: false, allowed, is_table: false, allows_new_fields: false }
    }

    /// Returns the shape of a table's column.
    pub(super) fn column(&self, name: &str) -> Option<&Shape> {
        self.fields.0.get(name).filter(|_| self.is_table)
    }

    /// Returns a guard that only checks `selected`, which are some of its fields. It has them in this order.
    pub(crate) fn only(&self, selected: &Fields) -> Guard {
        let shape = |name: &String| (name.clone(), self.fields.0.get(name).cloned().unwrap_or(Shape::Json));
        let fields = Objects(selected.iter().map(|field| shape(field.name())).collect());
        Guard { fields: Arc::new(fields), is_partial: true, ..self.clone() }
    }

    /// Returns the names of the fields of a schema that the inferred types cannot hold, with the reasons.
    pub(super) fn misfits(&self, declared: &Objects, warnings: &Warnings) -> Vec<(String, String)> {
        let reason = |(name, shape): (&String, &Shape)| {
            let known = self.allowed.as_ref().unwrap_or(&self.fields).0.get(name);
            if known.is_none() && self.allowed.is_none() && self.is_partial {
                return None;
            }
            let kept = self.allows_new_fields.then(|| shape.without_new_fields(known, name, warnings));
            let Some(known) = known else {
                return kept.is_none().then(|| " is not in the inferred schema".to_owned());
            };
            let shape = kept.as_ref().unwrap_or(shape);
            let [own, inferred, both] = [shape, known, &known.clone().merge(shape.clone())]
                .map(|shape| type_names::of_field(&shape.field(name, &DataType::Null)));
            (inferred != both).then(|| format!(": expected {inferred}, got {own}"))
        };
        declared.0.iter().filter_map(|field| Some((field.0.clone(), reason(field)?))).collect()
    }

    /// Checks a valid object. `found` has the index and the position of its selected fields, which saves parsing the
    /// others again.
    pub(super) fn compare(&self, value: &[u8], found: &[(usize, usize)], result: &mut Comparison) {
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
