//! The expected form of a field's values, and the code that reads each form.

use arrow_schema::{DataType, Field, TimeUnit};
use fearless_simd::{Simd, dispatch};

use super::Record;
use super::digits::{LongerNumbers, Noted};
use super::hour::Hour;
use super::leaves::{
    boolean, decimal, json_text, number, plain_string, string, time, time_in_hour, word_as_text,
};
use super::object::Object;
use super::text::{hash_of, read_string};
use crate::tables::fields::{Column, Content};
use crate::types::shape::{Shape, Undeclared};
use crate::values::encoding::is_json;
use crate::values::iso_times::Times;
use crate::values::json::{Json, after_space};
use crate::values::numbers::Numbers;
use crate::values::scalar::Scalar;
use crate::values::search::eight_bytes;
use crate::values::time_zone::Zone;
use crate::values::vectors::{ShortText, Window, with_window};

/// The keys of a larger map are sorted to find one that occurs twice.
const COMPARED_KEYS_MAX: usize = 16;

/// Reads the values of one field.
pub(super) struct Expected {
    form: Form,
    /// Checks values that do not have the expected form. Nested forms have no shape here, and only accept null instead.
    shape: Option<Shape>,
    longer_numbers: Option<Noted>,
}

/// The form of a value, with the known range of its numbers or times.
#[repr(u8)]
enum Form {
    Number(Option<Numbers>),
    /// With the precision and the scale of the column.
    Decimal(Option<Numbers>, (u8, i8)),
    Text,
    EmptyText,
    /// A string, or a number or a boolean that becomes text.
    Mixed,
    /// With the unit and the zone of a timestamp column.
    Time(Option<Times>, Box<Hour>, Option<(TimeUnit, Zone)>),
    Boolean,
    /// Any value, as its JSON text.
    Json,
    Object(Box<Object>),
    List(Box<Expected>),
    Map(Box<Expected>),
    /// No form fits both the shape and the column, as for a map whose keys each have a shape. The first step checks the
    /// value, and the second converts it.
    TwoSteps(Box<[Expected; 2]>),
    /// It has no column, and is not checked.
    Ignored,
    /// Only the general code can read it.
    Other,
}

impl Form {
    fn new(field: Option<&Field>, shape: Option<&Shape>) -> Form {
        use DataType::{
            Boolean, Date32, Decimal128, Float64, Int32, Int64, LargeUtf8, List, Map, Struct, Timestamp,
            Utf8, Utf8View,
        };
        let numbers = shape.and_then(|shape| match shape {
            Shape::Number(numbers) => Some(*numbers),
            Shape::Declared(Scalar::Long) => Some(Numbers::LONGS),
            Shape::Declared(Scalar::Double) => Some(Numbers::DOUBLES),
            _ => None,
        });
        let times = if let Some(Shape::Time(times)) = shape { Some(*times) } else { None };
        let keys_max =
            if let Some(Shape::Undeclared(objects)) = shape { objects.keys_max } else { usize::MAX };
        let objects = shape.and_then(Shape::as_object);
        let object = |fields| Form::Object(Box::new(Object::new(fields, objects, keys_max)));
        let list = |item, shape| Form::List(Box::new(Expected::new(item, shape)));
        let is_unchecked = shape.is_none();
        let map = |value, shape| Form::Map(Box::new(Expected::new(value, shape)));
        let are_decimals = numbers.is_some_and(Numbers::need_decimals);
        let is_any_value = shape.is_none_or(Shape::is_json);
        match (field.map(Field::data_type), shape) {
            (None, None) => Form::Ignored,
            _ if is_any_value && field.is_none_or(is_json) => Form::Json,
            _ if field.is_some_and(is_json) => Form::Other,
            (None, _) if are_decimals => Form::Decimal(numbers, Default::default()),
            (Some(&Decimal128(precision, scale)), _) if is_unchecked || are_decimals => {
                Form::Decimal(numbers, (precision, scale))
            }
            (None | Some(Int32 | Int64 | Float64), _) if is_unchecked || numbers.is_some() => {
                Form::Number(numbers)
            }
            (None | Some(Utf8 | LargeUtf8 | Utf8View), Some(Shape::Text | Shape::Declared(Scalar::Text))) => {
                Form::Text
            }
            (None | Some(Utf8 | LargeUtf8 | Utf8View), Some(Shape::EmptyText)) => Form::EmptyText,
            (None | Some(Utf8 | LargeUtf8 | Utf8View), None | Some(Shape::Mixed)) => Form::Mixed,
            (None | Some(Date32), None | Some(Shape::Time(_))) => Form::Time(times, Box::default(), None),
            (Some(Timestamp(unit, zone)), None | Some(Shape::Time(_))) => Zone::parse(zone.as_deref())
                .map_or(Form::Other, |zone| Form::Time(times, Box::default(), Some((*unit, zone)))),
            (None | Some(Boolean), None | Some(Shape::Boolean)) => Form::Boolean,
            (None, _) if objects.is_some() => object(None),
            (Some(Struct(fields)), _) if is_unchecked || objects.is_some() => object(Some(fields)),
            (None, Some(Shape::List(shape))) => list(None, Some(&**shape)),
            (Some(List(item)), Some(Shape::List(shape))) => list(Some(&**item), Some(&**shape)),
            (Some(List(item)), None) => list(Some(&**item), None),
            (None, Some(Shape::Map(shape))) => map(None, Some(&**shape)),
            (Some(Map(entries, _)), None | Some(Shape::Map(_)))
                if let Struct(pair) = entries.data_type()
                    && let [_, value] = &pair[..] =>
            {
                map(Some(&**value), if let Some(Shape::Map(shape)) = shape { Some(&**shape) } else { None })
            }
            _ => Form::Other,
        }
    }

    fn is_nested(&self) -> bool {
        matches!(self, Form::Object(_) | Form::List(_) | Form::Map(_))
    }

    fn reads_empty_text_as_null(&self) -> bool {
        matches!(self, Form::Number(_) | Form::Decimal(..) | Form::Time(..) | Form::Boolean)
    }
}

impl Expected {
    pub(super) fn new(field: Option<&Field>, shape: Option<&Shape>) -> Expected {
        // No value changes a chosen type, but the first one shows that the field exists.
        let shape = shape.filter(|shape| !matches!(shape, Shape::Chosen(chosen) if chosen.is_seen));
        match Form::new(field, shape) {
            Form::Other if field.is_some() && shape.is_some_and(|shape| *shape != Shape::Null) => {
                let steps = [Expected::new(None, shape), Expected::new(field, None)];
                Expected { form: Form::TwoSteps(Box::new(steps)), shape: None, longer_numbers: None }
            }
            form => {
                Expected { shape: shape.filter(|_| !form.is_nested()).cloned(), form, longer_numbers: None }
            }
        }
    }

    /// Reads the value at `at`, and returns its end. After `None`, `column` may have a part of it.
    #[inline(always)]
    pub(super) fn read<S: Simd>(
        &mut self,
        simd: S,
        record: &mut Record<'_>,
        at: usize,
        column: Option<&mut Column>,
    ) -> Option<usize> {
        with_window!(record.text, at, window => self.read_window(simd, record, at, window, column))
    }

    /// Like [`Expected::read`], with the window at `at`. This is inlined into the loops over values, so it only has the
    /// most common forms.
    #[inline(always)]
    pub(super) fn read_window<S: Simd>(
        &mut self,
        simd: S,
        record: &mut Record<'_>,
        at: usize,
        window: &Window,
        mut column: Option<&mut Column>,
    ) -> Option<usize> {
        let content = column.as_deref_mut().map(|column| &mut column.content);
        let length = match &mut self.form {
            Form::Number(numbers) => number(simd, window, numbers, content),
            Form::Text | Form::Mixed => plain_string(simd, (record.text, at), window, content),
            Form::Time(_, hour, timestamps) => {
                time_in_hour(simd, window, hour, timestamps, content, record.state)
            }
            Form::Boolean => boolean(window, content),
            Form::Object(object) if window[0] == b'{' => Some(nested(record, at, object, content)? - at),
            Form::List(item) if window[0] == b'[' => Some(list(record, at, item, content)? - at),
            _ => None,
        };
        let Some(length) = length else { return self.read_less_common(record, at, column) };
        if let Some(column) = column {
            column.nulls.append_non_null();
        }
        Some(at + length)
    }

    /// Like [`Expected::read`], but not inlined.
    #[inline(never)]
    fn read_one(&mut self, record: &mut Record<'_>, at: usize, column: Option<&mut Column>) -> Option<usize> {
        dispatch!(record.level, simd => self.read(simd, record, at, column))
    }

    #[inline(never)]
    fn read_less_common(
        &mut self,
        record: &mut Record<'_>,
        at: usize,
        mut column: Option<&mut Column>,
    ) -> Option<usize> {
        let text = record.text;
        let content = column.as_deref_mut().map(|column| &mut column.content);
        let end = match &mut self.form {
            Form::TwoSteps(steps) => return in_two_steps(record, at, steps, column),
            _ if text.get(at) == Some(&b'n') => None,
            Form::Decimal(numbers, column) => decimal(record, at, *numbers, *column, content),
            Form::Text => string(text, at, content),
            Form::EmptyText if text.get(at..at + 2) == Some(b"\"\"") => string(text, at, content),
            Form::Mixed if text.get(at) == Some(&b'"') => string(text, at, content),
            Form::Mixed => word_as_text(text, at, content),
            Form::Time(times, hour, timestamps) => time(record, at, *times, hour, timestamps, content),
            Form::Json => json_text(text, at, content),
            Form::Map(value) if text.get(at) == Some(&b'{') => Some(map(record, at, value, content)?),
            Form::Ignored => return skip(text, at),
            _ => None,
        };
        match (end, column) {
            (None, column) => return self.read_other(record, at, column),
            (_, Some(column)) => column.nulls.append_non_null(),
            _ => {}
        }
        end
    }

    /// Reads a value that does not have the expected form: a null, or else with the general code.
    #[inline(always)]
    fn read_other(
        &mut self,
        record: &mut Record<'_>,
        at: usize,
        column: Option<&mut Column>,
    ) -> Option<usize> {
        let text = record.text;
        let null_length = match eight_bytes(text, at).to_le_bytes() {
            [b'n', b'u', b'l', b'l', ..] => Some("null".len()),
            [b'N', b'a', b'N', ..] => Some("NaN".len()),
            [b'"', b'"', ..] if self.form.reads_empty_text_as_null() => Some(2),
            _ => None,
        };
        if let Some(length) = null_length
            && !matches!(self.shape, Some(Shape::Chosen(_)))
        {
            column.into_iter().for_each(Column::null);
            return Some(at + length);
        }
        self.read_with_general_code(record, at, column)
    }

    #[inline(never)]
    fn read_with_general_code(
        &mut self,
        record: &mut Record<'_>,
        at: usize,
        column: Option<&mut Column>,
    ) -> Option<usize> {
        let text = record.text;
        if after_space(text, at) > at {
            return self.read_one(record, after_space(text, at), column);
        }
        let mut json = Json::at(text, at);
        let is_covered = |shape: &Shape| shape.covers(&mut json, &mut record.scratch.comparison);
        if self.form.is_nested()
            || !(self.shape.as_ref().is_none_or(is_covered) || self.is_longer_number(record, at))
        {
            return None;
        }
        let Some(column) = column else { return skip(text, at) };
        json.rewind(at);
        column.read(&mut json, record.state).ok().filter(|()| record.state.problems.is_empty())?;
        Some(json.position())
    }

    /// Returns whether the value is a number that only adds digits to the shape, and whether that is allowed.
    fn is_longer_number(&mut self, record: &mut Record<'_>, at: usize) -> bool {
        let longer_numbers = &mut record.scratch.longer_numbers;
        if longer_numbers.are_allowed
            && let Form::Number(Some(known)) = &mut self.form
            && let Some(Shape::Number(of_shape)) = &mut self.shape
            && let Some(Shape::Number(number)) =
                Json::at(record.text, at).value().ok().and_then(Shape::of_leaf)
        {
            let is_accepted = longer_numbers.accept(number, known, &mut self.longer_numbers);
            *of_shape = *known;
            return is_accepted;
        }
        false
    }

    /// Removes the notes of longer numbers, and returns the part of the shape that they have changed.
    pub(super) fn take_digits(&mut self, longer_numbers: &LongerNumbers) -> Option<Shape> {
        match &mut self.form {
            Form::Number(Some(known)) => {
                longer_numbers.settle(self.longer_numbers.take()?, known);
                Some(self.shape.insert(Shape::Number(*known)).clone())
            }
            Form::Object(object) => {
                let fields = object.take_digits(longer_numbers);
                (!fields.0.is_empty()).then_some(Shape::Undeclared(Undeclared { fields, keys_max: 0 }))
            }
            Form::List(item) => item.take_digits(longer_numbers).map(Box::new).map(Shape::List),
            Form::Map(value) => value.take_digits(longer_numbers).map(Box::new).map(Shape::Map),
            Form::TwoSteps(steps) => steps[0].take_digits(longer_numbers),
            _ => None,
        }
    }
}

fn skip(text: &[u8], at: usize) -> Option<usize> {
    let mut json = Json::at(text, at);
    json.value().ok().map(|_| json.position())
}

#[inline(never)]
fn in_two_steps(
    record: &mut Record<'_>,
    at: usize,
    [check, convert]: &mut [Expected; 2],
    column: Option<&mut Column>,
) -> Option<usize> {
    let end = check.read_one(record, at, None)?;
    if column.is_none() { Some(end) } else { convert.read_one(record, at, column) }
}

#[inline(always)]
fn nested(
    record: &mut Record<'_>,
    at: usize,
    object: &mut Object,
    content: Option<&mut Content>,
) -> Option<usize> {
    let Some(Content::Structs(structs)) = content else { return object.read(record, at, None) };
    let rows = structs.row.rows;
    let end = object.read(record, at, Some(&mut structs.row));
    if end.is_none() {
        structs.row.truncate(rows);
    }
    end
}

#[inline(always)]
fn list(
    record: &mut Record<'_>,
    at: usize,
    item: &mut Expected,
    content: Option<&mut Content>,
) -> Option<usize> {
    dispatch!(record.level, simd => list_with(simd, record, at, item, content))
}

#[inline(always)]
fn list_with<S: Simd>(
    simd: S,
    record: &mut Record<'_>,
    at: usize,
    item: &mut Expected,
    content: Option<&mut Content>,
) -> Option<usize> {
    let text = record.text;
    let mut lists = if let Some(Content::Lists(lists)) = content { Some(lists) } else { None };
    let mut at = after_space(text, at + 1);
    if text.get(at) != Some(&b']') {
        loop {
            if let Some(lists) = &lists {
                record.state.add_bytes(lists.width).ok()?;
            }
            at = after_space(
                text,
                item.read(simd, record, at, lists.as_mut().map(|lists| &mut lists.elements))?,
            );
            match text.get(at)? {
                b',' => at = after_space(text, at + 1),
                b']' => break,
                _ => return None,
            }
        }
    }
    if let Some(lists) = lists {
        lists.offsets.add(lists.elements.len()).ok()?;
    }
    Some(at + 1)
}

#[inline(never)]
fn map(
    record: &mut Record<'_>,
    at: usize,
    value: &mut Expected,
    content: Option<&mut Content>,
) -> Option<usize> {
    dispatch!(record.level, simd => map_with(simd, record, at, value, content))
}

#[inline(always)]
fn map_with<S: Simd>(
    simd: S,
    record: &mut Record<'_>,
    at: usize,
    value: &mut Expected,
    content: Option<&mut Content>,
) -> Option<usize> {
    let text = record.text;
    let enclosing = record.scratch.hashes.len();
    let mut maps = if let Some(Content::Maps(maps)) = content { Some(maps) } else { None };
    let mut at = after_space(text, at + 1);
    if text.get(at) != Some(&b'}') {
        loop {
            let (hash, end) = with_window!(text, at, window => match ShortText::find(simd, window) {
                Some(key) => {
                    if let Some(maps) = &mut maps {
                        maps.keys.push_short(key).ok()?;
                    }
                    (hash_of(window, 1..1 + key.len()), at + key.len() + 2)
                }
                None => {
                    let key = &mut record.scratch.text;
                    key.clear();
                    let end = read_string(text, at, Some(key))?;
                    if let Some(maps) = &mut maps {
                        maps.keys.push_str(key).ok()?;
                    }
                    (hash_of(key.as_bytes(), 0..key.len()), end)
                }
            });
            if let Some(maps) = &maps {
                record.state.add_bytes(maps.width).ok()?;
            }
            record.scratch.hashes.push(hash);
            let colon = Some(after_space(text, end)).filter(|at| text.get(*at) == Some(&b':'))?;
            let values = maps.as_mut().map(|maps| &mut maps.values);
            at = after_space(text, value.read(simd, record, after_space(text, colon + 1), values)?);
            match text.get(at)? {
                b',' => at = after_space(text, at + 1),
                b'}' => break,
                _ => return None,
            }
        }
    }
    if has_duplicates(&mut record.scratch.hashes[enclosing..]) {
        return None;
    }
    record.scratch.hashes.truncate(enclosing);
    if let Some(maps) = maps {
        maps.offsets.add(maps.keys.len()).ok()?;
    }
    Some(at + 1)
}

#[inline]
fn has_duplicates(hashes: &mut [u64]) -> bool {
    if hashes.len() <= COMPARED_KEYS_MAX {
        return (1..hashes.len()).any(|at| hashes[..at].contains(&hashes[at]));
    }
    hashes.sort_unstable();
    hashes.windows(2).any(|pair| pair[0] == pair[1])
}
