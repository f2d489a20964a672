//! Columns of primitive types, and the JSON values that each type accepts.
//!
//! | type | accepts |
//! |---|---|
//! | integers | numbers in range without a fraction, also `11.0` and `1.1e1` |
//! | `float`, `double` | numbers, `Infinity` and `-Infinity`; these two and `NaN` as strings, like Spark |
//! | `decimal` | numbers and strings with numbers, rounded to the scale; with scale 0, only integers; the forms of [`encoding`] |
//! | `boolean` | `true`, `false`; as strings, in any case |
//! | `string` | strings; anything else as its JSON text, like Spark |
//! | `binary` | base64 strings, like Spark |
//! | `timestamp` | ISO-8601 strings, also without seconds; without a time zone, in the column's; with one, only if the column has one, like Spark; numbers, see [`encoding`] |
//! | `date` | `YYYY-MM-DD`; days since 1970 |
//! | `time` | `HH:MM:SS` with an optional fraction |
//! | `duration` | ISO-8601 strings with hours, minutes and seconds; integers in the unit of the type |
//! | `variant` | anything, as its JSON text |
//!
//! Numbers and durations also accept a number in a string. For an inferred type, the guard rejects that.

use std::borrow::Cow;
use std::sync::Arc;

use arrow_array::types::{
    ArrowPrimitiveType, Decimal32Type, Decimal64Type, Decimal128Type, Decimal256Type, DecimalType,
    Float32Type, Float64Type, Int8Type, Int16Type, Int32Type, Int64Type, Time64NanosecondType, UInt8Type,
    UInt16Type, UInt32Type, UInt64Type,
};
use arrow_array::{ArrayRef, BinaryArray, BooleanArray, NullArray, PrimitiveArray, StringArray};
use arrow_buffer::{BooleanBufferBuilder, Buffer, NullBuffer, ScalarBuffer};
use arrow_cast::cast;
use arrow_cast::parse::{Parser, parse_decimal};
use arrow_schema::{ArrowError, DataType, Field, TimeUnit};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::row_state::RowState;
use super::values::{Offsets, Values};
use crate::types::type_names;
use crate::values::datum::Datum;
use crate::values::encoding;
use crate::values::iso_times::date;
use crate::values::json::{Json, Text, Value, float, mismatch, shown};
use crate::values::numbers::{Numbers, integer, is_number, is_whole, number_in};
use crate::values::time_zone::Zone;
use crate::values::times::record_duration;
use crate::values::vectors::ShortText;

/// The values of a type without nested fields. The types that the fast path fills have their own variants.
pub(super) enum Leaf {
    /// Also timestamps, durations and times of 64 bits.
    Longs(Primitive<Int64Type>),
    /// Also dates and times of 32 bits.
    Ints(Primitive<Int32Type>),
    Doubles(Primitive<Float64Type>),
    Decimals(Primitive<Decimal128Type>),
    Booleans(Booleans),
    Strings(Strings),
    Other(Box<dyn Values>),
}

fn other(values: impl Values + 'static) -> Leaf {
    Leaf::Other(Box::new(values))
}

/// Creates the values for a type without nested fields.
pub(super) fn leaf(field: &Field) -> Result<Leaf, ArrowError> {
    let data_type = field.data_type();
    Ok(match data_type {
        DataType::Null => other(Nulls(0)),
        DataType::Boolean => Leaf::Booleans(Booleans(BooleanBufferBuilder::new(0))),
        DataType::Int8 => other(whole::<Int8Type>(data_type)),
        DataType::Int16 => other(whole::<Int16Type>(data_type)),
        DataType::Int32 => Leaf::Ints(whole(data_type)),
        DataType::Int64 => Leaf::Longs(whole(data_type)),
        DataType::UInt8 => other(whole::<UInt8Type>(data_type)),
        DataType::UInt16 => other(whole::<UInt16Type>(data_type)),
        DataType::UInt32 => other(whole::<UInt32Type>(data_type)),
        DataType::UInt64 => other(whole::<UInt64Type>(data_type)),
        DataType::Float32 => {
            other(primitive::<Float32Type>(data_type, |value| float(value, |double| double as f32)))
        }
        DataType::Float64 => Leaf::Doubles(primitive(data_type, |value| float(value, |double| double))),
        DataType::Decimal32(precision, scale) => other(decimal::<Decimal32Type>(field, *precision, *scale)),
        DataType::Decimal64(precision, scale) => other(decimal::<Decimal64Type>(field, *precision, *scale)),
        DataType::Decimal128(precision, scale) => Leaf::Decimals(decimal(field, *precision, *scale)),
        DataType::Decimal256(precision, scale) => other(decimal::<Decimal256Type>(field, *precision, *scale)),
        DataType::Date32 => Leaf::Ints(primitive(data_type, |value| match value {
            Value::Text(text) => date(&text.resolve().ok()?),
            Value::Word(word) => encoding::date(word),
            Value::Nested(_) => None,
        })),
        &DataType::Time32(unit) => {
            Leaf::Ints(primitive(data_type, move |value| time_of_day(value, unit)?.try_into().ok()))
        }
        &DataType::Time64(unit) => Leaf::Longs(primitive(data_type, move |value| time_of_day(value, unit))),
        &DataType::Duration(unit) => Leaf::Longs(primitive(data_type, move |value| duration(value, unit))),
        DataType::Timestamp(unit, zone) => Leaf::Longs(time(field, *unit, Zone::parse(zone.as_deref())?)),
        DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => {
            Leaf::Strings(Strings { is_json: encoding::is_json(field), ..Strings::new(data_type) })
        }
        DataType::Binary | DataType::LargeBinary | DataType::BinaryView => other(Bytes::new(data_type)),
        other => return Err(ArrowError::SchemaError(format!("{other} cannot be read from JSON"))),
    })
}

/// Converts a JSON value; `None` if the type does not accept it.
type Convert<T> = Box<dyn Fn(&Value<'_>) -> Option<T> + Send>;

/// Numbers and times: one native value per row.
pub(super) struct Primitive<P: ArrowPrimitiveType> {
    pub(super) data_type: DataType,
    read: Convert<P::Native>,
    /// Returns how to declare a type that accepts a rejected value, if one might.
    advice: fn(&Value<'_>) -> Option<&'static str>,
    /// The declared unit of numbers in a timestamp column, in nanoseconds.
    number_unit: Option<i128>,
    /// Whether the strings of a decimal column are base64.
    is_base64: bool,
    pub(super) values: Vec<P::Native>,
}

fn primitive<P: ArrowPrimitiveType>(
    data_type: &DataType,
    read: impl Fn(&Value<'_>) -> Option<P::Native> + Send + 'static,
) -> Primitive<P> {
    let data_type = data_type.clone();
    let read = Box::new(read);
    Primitive { data_type, read, advice: |_| None, number_unit: None, is_base64: false, values: Vec::new() }
}

fn whole<P: ArrowPrimitiveType<Native: TryFrom<i128>>>(data_type: &DataType) -> Primitive<P> {
    primitive(data_type, |value| match value {
        Value::Word(word) => integer(word),
        _ => None,
    })
}

fn decimal<P: DecimalType>(field: &Field, precision: u8, scale: i8) -> Primitive<P> {
    // `1234` is valid base64 too, so the text alone cannot tell the encoding.
    let is_base64 = encoding::of(field) == Some(encoding::BASE64);
    let read = move |value: &Value<'_>| {
        let text = match value {
            Value::Word(word) => str::from_utf8(word).ok().filter(|_| is_number(word))?.into(),
            Value::Text(text) if is_base64 => encoding::decimal(&text.resolve().ok()?, scale.into())?.into(),
            Value::Text(text) => text.resolve().ok()?,
            Value::Nested(object) => encoding::scaled_decimal(object)?.into(),
        };
        let number = parse_decimal::<P>(&text, precision, scale).ok()?;
        (scale > 0 || is_whole(text.trim_ascii().as_bytes())).then_some(number)
    };
    let advice = |value: &Value<'_>| {
        let is_padded = matches!(value, Value::Text(text) if text.plain()?.ends_with(b"="));
        is_padded.then_some(" (for the decimals of Kafka Connect, add `[base64]` to the type)")
    };
    Primitive { advice, is_base64, ..primitive(field.data_type(), read) }
}

fn time(field: &Field, unit: TimeUnit, zone: Zone) -> Primitive<Int64Type> {
    /// Shorter strings of digits are more likely a year or a date than a time since 1970.
    const DIGITS_MIN: usize = "YYYYMMDD".len() + 1;
    let number_unit = encoding::of(field).and_then(encoding::unit_nanos);
    let column_unit = encoding::unit_nanos(encoding::unit_name(unit));
    let read = move |value: &Value<'_>| {
        let text = match value {
            Value::Word(number) => {
                return encoding::time(number, number_unit)?.div_euclid(column_unit?).try_into().ok();
            }
            Value::Text(text) => text.resolve().ok()?,
            Value::Nested(_) => return None,
        };
        let Some(time) = zone.time(&text) else {
            let nanos = encoding::time(text.as_bytes(), number_unit).filter(|_| text.len() >= DIGITS_MIN)?;
            return nanos.div_euclid(column_unit?).try_into().ok();
        };
        match unit {
            TimeUnit::Second => Some(time.timestamp()),
            TimeUnit::Millisecond => Some(time.timestamp_millis()),
            TimeUnit::Microsecond => Some(time.timestamp_micros()),
            TimeUnit::Nanosecond => time.timestamp_nanos_opt(),
        }
    };
    let advice: fn(&Value<'_>) -> _ = match number_unit {
        Some(_) => |_| None,
        None => |value| {
            matches!(value, Value::Word(word) if is_number(word))
                .then_some(" (name the unit of the number in the type, as in `timestamp[ms, UTC]`)")
        },
    };
    Primitive { advice, number_unit, ..primitive(field.data_type(), read) }
}

fn time_of_day(value: &Value<'_>, unit: TimeUnit) -> Option<i64> {
    let Value::Text(text) = value else { return None };
    let nanos = Time64NanosecondType::parse(&text.resolve().ok().filter(|text| text.contains(':'))?)?;
    Some(nanos / encoding::nanos_of(unit))
}

fn duration(value: &Value<'_>, unit: TimeUnit) -> Option<i64> {
    let nanos = match value {
        Value::Text(text) => record_duration(&text.resolve().ok()?)?.as_nanos(),
        other => return integer(other.source()),
    };
    let length = i128::from(encoding::nanos_of(unit));
    (nanos % length == 0).then(|| (nanos / length).try_into().ok())?
}

/// Returns a decoded value in the type of the column, if it can be converted without formatting it as text.
#[inline]
fn native<P: ArrowPrimitiveType>(
    datum: &Datum<'_>,
    data_type: &DataType,
    state: &mut RowState,
) -> Option<P::Native> {
    let same = |value: &dyn std::any::Any| value.downcast_ref().copied();
    match (datum, data_type) {
        (Datum::Integer(value), DataType::Int64) => same(value),
        (Datum::Integer(value), DataType::Int32) => same(&i32::try_from(*value).ok()?),
        (Datum::Float(value), DataType::Float32) => same(value),
        (Datum::Float(value), DataType::Float64) => same(&f64::from(*value)),
        (Datum::Double(value), DataType::Float64) => same(value),
        (Datum::Date(value), DataType::Date32) => same(value),
        (&Datum::Time(count, from), DataType::Time64(to)) => same(&in_unit(count, 0, from, *to, state)?),
        (&Datum::Timestamp { count, unit, nanos, utc }, DataType::Timestamp(to, zone))
            if utc == zone.is_some() =>
        {
            same(&in_unit(count, nanos, unit, *to, state)?)
        }
        _ => None,
    }
}

/// Converts a count, which has further `nanos`, to another unit.
fn in_unit(count: i64, nanos: u16, from: TimeUnit, to: TimeUnit, state: &mut RowState) -> Option<i64> {
    let from = encoding::nanos_of(from);
    let to = encoding::nanos_of(to);
    let nanos = i64::from(nanos);
    if from >= to {
        state.is_rounded |= nanos % to != 0;
        return count.checked_mul(from / to)?.checked_add(nanos / to);
    }
    state.is_rounded |= nanos != 0 || count % (to / from) != 0;
    Some(count.div_euclid(to / from))
}

/// Returns the stored number of a date, a time or a decimal for a column of numbers, even if it is out of range.
fn stored(datum: &Datum<'_>, data_type: &DataType) -> Option<Datum<'static>> {
    match datum {
        Datum::Invalid(invalid) if data_type.is_numeric() || matches!(data_type, DataType::Duration(_)) => {
            let json = str::from_utf8(&invalid.json).ok()?;
            let text = invalid.text.as_deref()?;
            if !data_type.is_numeric() {
                return Some(Datum::Text(text.to_owned().into()));
            }
            [json, text]
                .into_iter()
                .find(|form| is_number(form.as_bytes()))
                .map(|number| Datum::Decimal(number.into()))
        }
        _ if !data_type.is_integer() => None,
        Datum::Date(days) => Some(Datum::Integer((*days).into())),
        Datum::Time(count, _) | Datum::Timestamp { count, .. } => Some(Datum::Integer(*count)),
        _ => None,
    }
}

/// Returns whether a column drops digits of a value that it reads through text.
fn is_rounded(datum: &Datum<'_>, data_type: &DataType) -> bool {
    let places = |text: &str| {
        let fraction =
            text.split_once('.').and_then(|(_, rest)| rest.split(|char: char| !char.is_ascii_digit()).next());
        fraction.unwrap_or_default().trim_end_matches('0').len()
    };
    match (datum, data_type) {
        (&Datum::Integer(value), DataType::Float64) => value as f64 as i128 != i128::from(value),
        (&Datum::Integer(value), DataType::Float32) => value as f32 as i128 != i128::from(value),
        (Datum::Decimal(digits), DataType::Decimal128(_, scale) | DataType::Decimal256(_, scale)) => {
            places(digits) > *scale as usize
        }
        (Datum::Decimal(digits), DataType::Float64) => {
            Numbers::of(digits.as_bytes()).is_some_and(|number| !number.keep_digits_in(data_type))
        }
        (Datum::Timestamp { nanos, .. }, DataType::Int64) => *nanos != 0,
        _ => false,
    }
}

/// Returns whether a floating-point column keeps all digits of a number.
fn keeps_digits(number: &[u8], data_type: &DataType) -> bool {
    let word = Value::Word(number);
    let as_printed = || float(&word, |double| double as f32)?.to_string().parse::<f64>().ok();
    Numbers::of(number).is_some_and(|number| number.keep_digits_in(&DataType::Float64))
        && (*data_type == DataType::Float64 || as_printed() == float(&word, |double| double))
}

impl<P: ArrowPrimitiveType> Primitive<P> {
    /// Returns the number in a string, if the column holds numbers.
    #[inline]
    fn number_in_text<'a>(&self, value: &Value<'a>) -> Option<Cow<'a, [u8]>> {
        let Value::Text(text) = value else { return None };
        let holds_numbers = self.data_type.is_numeric() || matches!(self.data_type, DataType::Duration(_));
        if !holds_numbers || self.is_base64 {
            return None;
        }
        match text.plain() {
            Some(plain) => number_in(plain),
            None => Some(number_in(text.resolve().ok()?.as_bytes())?.into_owned().into()),
        }
    }
}

impl Primitive<Decimal128Type> {
    /// Appends a decimal if the column holds it exactly, and returns whether it did.
    pub(super) fn push_decimal(&mut self, unscaled: i128, scale: u8) -> bool {
        let DataType::Decimal128(precision, own_scale) = self.data_type else { return false };
        let rescaled = || {
            let zeros = u8::try_from(own_scale).ok()?.checked_sub(scale)?;
            let number = unscaled.checked_mul(10i128.checked_pow(zeros.into())?)?;
            Decimal128Type::is_valid_decimal_precision(number, precision).then_some(number)
        };
        let Some(number) = rescaled() else { return false };
        self.values.push(number);
        true
    }
}

impl<P: ArrowPrimitiveType> Values for Primitive<P> {
    #[inline]
    fn put(&mut self, datum: &Datum<'_>, state: &mut RowState) -> Result<(), String> {
        let Some(value) = native::<P>(datum, &self.data_type, state) else {
            self.convert(stored(datum, &self.data_type).as_ref().unwrap_or(datum), state)?;
            state.is_rounded |= is_rounded(datum, &self.data_type);
            return Ok(());
        };
        self.values.push(value);
        Ok(())
    }

    fn read(&mut self, json: &mut Json<'_>, state: &mut RowState) -> Result<(), String> {
        let written = json.value()?;
        let number = self.number_in_text(&written);
        let value = number.as_deref().map_or(written, Value::Word);
        match (self.read)(&value) {
            Some(value) => self.values.push(value),
            None => {
                let advice = (self.advice)(&written).unwrap_or_default();
                return Err(mismatch(&type_names::data_type(&self.data_type), &written) + advice);
            }
        }
        if let DataType::Timestamp(unit, _) | DataType::Time32(unit) | DataType::Time64(unit) = self.data_type
        {
            let time = if let [b'"', text @ .., b'"'] = value.source() { text } else { value.source() };
            state.is_rounded |= encoding::loses_digits(time, self.number_unit, encoding::nanos_of(unit));
        } else if self.data_type.is_decimal() {
            let text = if let Value::Text(text) = &value { text.plain() } else { Some(value.source()) };
            let number = text.and_then(Numbers::of).filter(|_| !self.is_base64);
            state.is_rounded |= number.is_some_and(|number| !number.keep_digits_in(&self.data_type));
        } else if let Some(number) = &number
            && self.data_type.is_floating()
        {
            state.is_rounded |= !keeps_digits(number, &self.data_type);
        }
        Ok(())
    }

    fn skip(&mut self, count: usize) {
        self.values.resize(self.values.len() + count, P::Native::default());
    }

    fn truncate(&mut self, len: usize) {
        self.values.truncate(len);
    }

    fn finish(&mut self, nulls: Option<NullBuffer>) -> Result<ArrayRef, ArrowError> {
        let values = ScalarBuffer::from(take(&mut self.values));
        let array = PrimitiveArray::<P>::try_new(values, nulls)?;
        if !PrimitiveArray::<P>::is_compatible(&self.data_type) {
            // Dates, times and durations are collected as integers.
            return cast(&array, &self.data_type);
        }
        Ok(Arc::new(array.with_data_type(self.data_type.clone())))
    }
}

/// Returns the values and reserves the same capacity for the next batch.
fn take<T>(values: &mut Vec<T>) -> Vec<T> {
    let next = Vec::with_capacity(values.len());
    std::mem::replace(values, next)
}

/// The number of rows of a field that was always null.
struct Nulls(usize);

impl Values for Nulls {
    fn read(&mut self, json: &mut Json<'_>, _: &mut RowState) -> Result<(), String> {
        Err(mismatch("null", &json.value()?))
    }

    fn skip(&mut self, count: usize) {
        self.0 += count;
    }

    fn truncate(&mut self, len: usize) {
        self.0 = self.0.min(len);
    }

    fn finish(&mut self, _: Option<NullBuffer>) -> Result<ArrayRef, ArrowError> {
        Ok(Arc::new(NullArray::new(std::mem::take(&mut self.0))))
    }
}

pub(super) struct Booleans(pub(super) BooleanBufferBuilder);

impl Values for Booleans {
    fn put(&mut self, datum: &Datum<'_>, state: &mut RowState) -> Result<(), String> {
        let Datum::Boolean(value) = datum else { return self.convert(datum, state) };
        self.0.append(*value);
        Ok(())
    }

    fn read(&mut self, json: &mut Json<'_>, _: &mut RowState) -> Result<(), String> {
        let value = json.value()?;
        let is = |text: Text<'_>, word: &[u8]| {
            text.plain().is_some_and(|text| text.trim_ascii().eq_ignore_ascii_case(word))
        };
        match value {
            Value::Word(b"true") => self.0.append(true),
            Value::Word(b"false") => self.0.append(false),
            Value::Text(text) if is(text, b"true") => self.0.append(true),
            Value::Text(text) if is(text, b"false") => self.0.append(false),
            _ => return Err(mismatch("boolean", &value)),
        }
        Ok(())
    }

    fn skip(&mut self, count: usize) {
        self.0.append_n(count, false);
    }

    fn truncate(&mut self, len: usize) {
        self.0.truncate(len);
    }

    fn finish(&mut self, nulls: Option<NullBuffer>) -> Result<ArrayRef, ArrowError> {
        Ok(Arc::new(BooleanArray::new(self.0.finish(), nulls)))
    }
}

/// Strings, stored in one buffer. Converted to views or large strings at the end.
pub(crate) struct Strings {
    data_type: DataType,
    /// Whether the column holds JSON text, in which strings keep their quotes.
    pub(super) is_json: bool,
    text: String,
    offsets: Offsets<i32>,
}

impl Strings {
    pub(crate) fn new(data_type: &DataType) -> Strings {
        Strings { data_type: data_type.clone(), is_json: false, text: String::new(), offsets: Offsets::new() }
    }

    pub(crate) fn push(&mut self, text: Text<'_>) -> Result<(), String> {
        text.resolve_to(&mut self.text)?;
        self.offsets.add(self.text.len())
    }

    #[inline(always)]
    pub(crate) fn push_str(&mut self, text: &str) -> Result<(), String> {
        self.text.push_str(text);
        self.offsets.add(self.text.len())
    }

    #[inline(always)]
    pub(super) fn push_short(&mut self, text: ShortText<'_>) -> Result<(), String> {
        text.append_to(&mut self.text);
        self.offsets.add(self.text.len())
    }

    /// Appends the string that `write` adds to the text of the column, or nothing if it returns `None`.
    #[inline]
    pub(super) fn push_with<T>(&mut self, write: impl FnOnce(&mut String) -> Option<T>) -> Option<T> {
        let start = self.text.len();
        let result = write(&mut self.text).filter(|_| self.offsets.add(self.text.len()).is_ok());
        if result.is_none() {
            self.text.truncate(start);
        }
        result
    }

    pub(crate) fn len(&self) -> usize {
        self.offsets.len()
    }

    /// Returns the strings, starting with row `start`.
    pub(crate) fn texts_from(&self, start: usize) -> impl Iterator<Item = &str> {
        self.offsets.ranges_from(start).map(|range| &self.text[range])
    }
}

impl Values for Strings {
    fn put(&mut self, datum: &Datum<'_>, state: &mut RowState) -> Result<(), String> {
        let text: &str = match datum {
            Datum::Text(text) if !self.is_json => text,
            Datum::Quoted(text) => &serde_json::Value::from(&**text).to_string(),
            Datum::Invalid(invalid) if !self.is_json => invalid.text.as_ref().ok_or(&invalid.reason)?,
            _ => {
                let json = datum.to_json();
                return state.add_bytes(json.len()).and_then(|()| self.read(&mut Json::new(&json), state));
            }
        };
        state.add_bytes(text.len()).and_then(|()| self.push_str(text))
    }

    fn read(&mut self, json: &mut Json<'_>, _: &mut RowState) -> Result<(), String> {
        if self.is_json || !json.at_text() {
            // Only JSON needs quotes around these words.
            if !self.is_json
                && let Some(word) = json.infinity()
            {
                return self.push_str(word);
            }
            json.copy_to(&mut self.text)?;
            return self.offsets.add(self.text.len());
        }
        let value = json.value()?;
        let Value::Text(text) = value else { return Err(mismatch("string", &value)) };
        self.push(text).map_err(|reason| format!("{reason} in {}", shown(&value)))
    }

    fn skip(&mut self, count: usize) {
        self.offsets.skip(count);
    }

    fn truncate(&mut self, len: usize) {
        self.text.truncate(self.offsets.truncate(len));
    }

    fn finish(&mut self, nulls: Option<NullBuffer>) -> Result<ArrayRef, ArrowError> {
        let next = String::with_capacity(self.text.len());
        let text = std::mem::replace(&mut self.text, next);
        let offsets = self.offsets.finish();
        assert!(
            nulls.as_ref().is_none_or(|nulls| nulls.len() + 1 == offsets.len()),
            "a null bit for each row"
        );
        // SAFETY: the text is a `String`, and each offset is a length that it had. It was only cut at such offsets.
        let array = unsafe { StringArray::new_unchecked(offsets, Buffer::from(text.into_bytes()), nulls) };
        cast(&array, &self.data_type)
    }
}

/// Base64 strings, decoded to bytes.
struct Bytes {
    data_type: DataType,
    bytes: Vec<u8>,
    offsets: Offsets<i32>,
}

impl Bytes {
    fn new(data_type: &DataType) -> Bytes {
        Bytes { data_type: data_type.clone(), bytes: Vec::new(), offsets: Offsets::new() }
    }
}

impl Values for Bytes {
    fn put(&mut self, datum: &Datum<'_>, state: &mut RowState) -> Result<(), String> {
        let bytes = match datum {
            Datum::Bytes(bytes) => bytes,
            Datum::Text(text) => text.as_bytes(),
            _ => return self.convert(datum, state),
        };
        state.add_bytes(bytes.len())?;
        self.bytes.extend_from_slice(bytes);
        self.offsets.add(self.bytes.len())
    }

    fn read(&mut self, json: &mut Json<'_>, _: &mut RowState) -> Result<(), String> {
        let value = json.value()?;
        let Value::Text(text) = value else { return Err(mismatch("binary", &value)) };
        if STANDARD.decode_vec(&*text.resolve()?, &mut self.bytes).is_err() {
            return Err(format!("{}, which is not base64", mismatch("binary", &value)));
        }
        self.offsets.add(self.bytes.len())
    }

    fn skip(&mut self, count: usize) {
        self.offsets.skip(count);
    }

    fn truncate(&mut self, len: usize) {
        self.bytes.truncate(self.offsets.truncate(len));
    }

    fn finish(&mut self, nulls: Option<NullBuffer>) -> Result<ArrayRef, ArrowError> {
        let offsets = self.offsets.finish();
        let array = BinaryArray::try_new(offsets, Buffer::from(take(&mut self.bytes)), nulls)?;
        cast(&array, &self.data_type)
    }
}
