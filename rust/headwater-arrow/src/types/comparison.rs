//! Compares JSON values with a shape: whether they would change it, and whether its types hold them.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;

use arrow_schema::DataType;
use base64::prelude::{BASE64_STANDARD, Engine};

use super::problems::Problems;
use super::shape::{FieldShapes, Shape};
use super::warnings::Warnings;
use crate::values::decimal::Decimal;
use crate::values::iso_times::{Times, date};
use crate::values::json::{Json, Malformed, Text, Value, mismatch};
use crate::values::scalar::Scalar;
use crate::values::time_zone::Zone;

/// The comparison of values with a shape. It allocates nothing for a value that adds nothing to the shape.
#[derive(Default)]
pub(crate) struct Comparison {
    /// Whether the value is invalid, or merging it would change the shape.
    pub(crate) is_new: bool,
    /// Whether the value is malformed, or has a known field twice.
    pub(crate) is_malformed: bool,
    /// Whether it has a text that is not the date, the timestamp or the base64 that its field declares.
    pub(crate) has_invalid_text: bool,
    /// The fields that the types of the shape cannot hold.
    pub(crate) problems: Problems,
    /// Where the values of these fields are in the text, in order.
    misfits: Vec<Range<usize>>,
    /// The index of each known field of the value, and the position of its value. While a nested object is compared,
    /// its fields follow. The keys of a map have their hash as the index.
    found: Vec<(usize, usize)>,
    scratch: String,
    /// Where to report the fields in which inference has seen no values. Without it, they are problems.
    new_fields: Option<Warnings>,
    /// The names of the enclosing fields, each after a dot. Only for `new_fields`.
    path: String,
}

impl Comparison {
    /// Creates a comparison. With `new_fields`, the fields in which inference has seen no values only cause a warning.
    pub(crate) fn new(new_fields: Option<Warnings>) -> Comparison {
        Comparison { new_fields, ..Comparison::default() }
    }

    /// Returns whether the compared value is valid and adds nothing to the shape.
    pub(crate) fn is_covered(&self) -> bool {
        !self.is_new && !self.has_invalid_text && self.problems.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.is_malformed = false;
        self.problems.clear();
        self.misfits.clear();
        self.found.clear();
    }

    /// Returns the compared text with nulls for the values that do not fit; `None` if all fit.
    pub(crate) fn without_misfits(&self, text: &[u8]) -> Option<Vec<u8>> {
        if self.misfits.is_empty() {
            return None;
        }
        let mut cleared = Vec::with_capacity(text.len());
        let mut start = 0;
        for misfit in &self.misfits {
            cleared.extend_from_slice(&text[start..misfit.start]);
            cleared.extend_from_slice(b"null");
            start = misfit.end;
        }
        cleared.extend_from_slice(&text[start..]);
        Some(cleared)
    }

    /// Compares the value of a known field.
    pub(super) fn compare_field(
        &mut self,
        name: &str,
        shape: &Shape,
        json: &mut Json<'_>,
    ) -> Result<(), Malformed> {
        let known = self.problems.len();
        let parent = self.path.len();
        let enclosing = self.misfits.len();
        let start = json.position();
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

    /// Sets `is_new` if a name occurs twice in the object whose fields begin at `start` in `found`.
    fn check_unique(&mut self, start: usize) {
        let found = &mut self.found[start..];
        if !found.is_sorted_by(|one, next| one.0 < next.0) {
            found.sort_unstable();
            let has_duplicates = found.windows(2).any(|pair| pair[0].0 == pair[1].0);
            self.is_new |= has_duplicates;
            self.is_malformed |= has_duplicates;
        }
    }
}

impl FieldShapes {
    /// Compares a value with the shape. With `is_partial`, fields that the shape does not have are no problem.
    pub(crate) fn compare_value(&self, value: &[u8], is_partial: bool, result: &mut Comparison) {
        result.is_new = false;
        result.has_invalid_text = false;
        result.clear();
        let mut json = Json::new(value);
        let has_failed = self.compare(&mut json, is_partial, result).and_then(|()| json.end()).is_err();
        result.is_new |= has_failed;
        result.is_malformed |= has_failed;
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
                if !shape.skip_if_covered(json) {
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

    /// Looks up a field. Most objects have the same field order, so `guess` is usually its index.
    #[inline]
    pub(super) fn find(&self, name: Text<'_>, guess: usize) -> Option<(usize, &String, &Shape)> {
        match self.0.get_index(guess) {
            Some((known, shape)) if name.plain() == Some(known.as_bytes()) => Some((guess, known, shape)),
            _ => self.0.get_full(&*name.resolve().ok()?),
        }
    }
}

impl Shape {
    /// Reads the next value. Returns whether it is valid and adds nothing to the shape.
    pub(crate) fn covers(&self, json: &mut Json<'_>, result: &mut Comparison) -> bool {
        result.is_new = false;
        result.has_invalid_text = false;
        result.clear();
        self.compare(json, result) == Ok(None) && result.is_covered()
    }

    /// Skips the next value if it has a common form and adds nothing to the shape. Returns whether it did.
    #[inline]
    pub(super) fn skip_if_covered(&self, json: &mut Json<'_>) -> bool {
        match self {
            Shape::Number(numbers) => json.skip_with(|rest| {
                let (number, end) = Decimal::parse(rest, 0)?;
                (matches!(rest.get(end), Some(b',' | b'}' | b']')) && numbers.cover(number)).then_some(end)
            }),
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
            _ if self.is_json() => {
                result.scratch.clear();
                return json.copy_to(&mut result.scratch).map(|()| None);
            }
            Shape::Chosen(chosen) => {
                result.is_new |= !chosen.is_seen;
                return json.value().map(|_| None);
            }
            _ if let Some(warnings) = &result.new_fields
                && self.is_empty()
                && (*self == Shape::Null || json.at_object()) =>
            {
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
            _ if self.skip_if_covered(json) => return Ok(None),
            Shape::Map(value) if let Some(mut more) = json.open_object() => {
                let mut misfit = None;
                let enclosing = result.found.len();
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
        if let (Shape::Declared(scalar), Value::Text(text)) = (self, value)
            && text.plain() != Some(b"")
        {
            result.has_invalid_text |= match scalar {
                Scalar::Date => text.resolve().is_ok_and(|text| date(&text).is_none()),
                Scalar::Timestamp { .. } => text.resolve().is_ok_and(|text| Zone::UTC.time(&text).is_none()),
                Scalar::Base64 => text.resolve().is_ok_and(|text| BASE64_STANDARD.decode(&*text).is_err()),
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
        // Text may look like a time by chance, and a column of strings keeps it as it is.
        if matches!((self, &merged), (Shape::EmptyText, Shape::Time(_))) {
            return Ok(None);
        }
        let known = self.data_type(&DataType::Null);
        // As in an exported table, text holds a later number or boolean, so that a running reader continues.
        if merged == Shape::Mixed && known == DataType::Utf8 && result.new_fields.is_some() {
            return Ok(None);
        }
        // A `long` column accepts `11.0`, and rejects every number that it cannot hold by itself.
        let fits = !matches!(merged, Shape::Mixed | Shape::Json)
            && merged.is_rounded() == self.is_rounded()
            && (known == DataType::Int64 || known == merged.data_type(&DataType::Null));
        Ok((!fits).then(|| mismatch(&self.expected(), &value)))
    }
}

/// Returns whether a value is `null` or `{}`.
fn is_empty_value(value: &Value<'_>) -> bool {
    matches!(value.source(), b"null")
        || matches!(value.source(), [b'{', inside @ .., b'}'] if inside.trim_ascii().is_empty())
}
