//! Columns of primitive types, and the JSON values that each type accepts.
//!
//! | type | accepts |
//! |---|---|
//! | integers | numbers in range without a fraction, also `11.0` and `1.1e1` |
//! | `float`, `double` | numbers, `NaN`, `Infinity` and `-Infinity`; the last three also as strings, like Spark |
//! | `decimal` | numbers and strings with numbers, rounded to the scale; with scale 0, only integers; the forms of [`encoding`] |
//! | `boolean` | `true`, `false` |
//! | `string` | strings; anything else as its JSON text, like Spark |
//! | `binary` | base64 strings, like Spark |
//! | `timestamp` | ISO-8601 strings, also without seconds; without a time zone, in the column's; with one, only if the column has one, like Spark; numbers, see [`encoding`] |
//! | `date` | `YYYY-MM-DD`; days since 1970 |
//! | `time` | `HH:MM:SS` with an optional fraction |

use std::sync::Arc;

use arrow_array::types::{
    ArrowPrimitiveType, ArrowTimestampType, Date32Type, Decimal32Type, Decimal64Type, Decimal128Type,
    Decimal256Type, DecimalType, Float32Type, Float64Type, Int8Type, Int16Type, Int32Type, Int64Type,
    Time64MicrosecondType, TimestampMicrosecondType, TimestampMillisecondType, TimestampNanosecondType,
    TimestampSecondType, UInt8Type, UInt16Type, UInt32Type, UInt64Type,
};
use arrow_array::{ArrayRef, BinaryArray, BooleanArray, NullArray, PrimitiveArray, StringArray};
use arrow_buffer::{BooleanBufferBuilder, Buffer, NullBuffer, ScalarBuffer};
use arrow_cast::cast;
use arrow_cast::parse::{Parser, parse_decimal};
use arrow_schema::{ArrowError, DataType, Field, TimeUnit};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::columns::{Column, Offsets, Values, mismatch, nullable, shown};
use super::formats::Datum;
use super::json::{Json, Text, Value};
use super::numbers::{integer, is_number, is_whole, not_finite};
use super::row::RowState;
use super::time_zone::Zone;
use super::{encoding, type_names};

/// The supported types, for error messages.
pub(super) const EXPECTED: &str = "expected boolean, integers, floats, decimal, string, binary, date, timestamp \
                                   (in a known time zone or none), or a list, struct or map (with string keys) of these";

/// Returns whether a type without nested fields is supported.
pub(super) fn reads(data_type: &DataType) -> bool {
    match data_type {
        DataType::Boolean
        | DataType::Int8
        | DataType::Int16
        | DataType::Int32
        | DataType::Int64
        | DataType::UInt8
        | DataType::UInt16
        | DataType::UInt32
        | DataType::UInt64
        | DataType::Float32
        | DataType::Float64
        | DataType::Utf8
        | DataType::LargeUtf8
        | DataType::Utf8View
        | DataType::Binary
        | DataType::LargeBinary
        | DataType::BinaryView
        | DataType::Date32
        | DataType::Time64(TimeUnit::Microsecond)
        | DataType::Timestamp(_, None) => true,
        DataType::Timestamp(_, Some(zone)) => Zone::parse(Some(zone)).is_ok(),
        DataType::Decimal32(_, scale)
        | DataType::Decimal64(_, scale)
        | DataType::Decimal128(_, scale)
        | DataType::Decimal256(_, scale) => *scale >= 0,
        _ => false,
    }
}

/// Creates the column for a type without nested fields.
pub(super) fn leaf(field: &Field) -> Result<Box<dyn Column>, ArrowError> {
    let data_type = field.data_type();
    Ok(match data_type {
        DataType::Null => nullable(Nulls(0)),
        DataType::Boolean => nullable(Booleans(BooleanBufferBuilder::new(0))),
        DataType::Int8 => whole::<Int8Type>(data_type),
        DataType::Int16 => whole::<Int16Type>(data_type),
        DataType::Int32 => whole::<Int32Type>(data_type),
        DataType::Int64 => whole::<Int64Type>(data_type),
        DataType::UInt8 => whole::<UInt8Type>(data_type),
        DataType::UInt16 => whole::<UInt16Type>(data_type),
        DataType::UInt32 => whole::<UInt32Type>(data_type),
        DataType::UInt64 => whole::<UInt64Type>(data_type),
        DataType::Float32 => {
            primitive::<Float32Type>(data_type, |value| float(value, |double| double as f32))
        }
        DataType::Float64 => primitive::<Float64Type>(data_type, |value| float(value, |double| double)),
        DataType::Decimal32(precision, scale) => decimal::<Decimal32Type>(field, *precision, *scale),
        DataType::Decimal64(precision, scale) => decimal::<Decimal64Type>(field, *precision, *scale),
        DataType::Decimal128(precision, scale) => decimal::<Decimal128Type>(field, *precision, *scale),
        DataType::Decimal256(precision, scale) => decimal::<Decimal256Type>(field, *precision, *scale),
        DataType::Date32 => primitive::<Date32Type>(data_type, |value| match value {
            Value::Text(text) => date(&text.resolve().ok()?),
            Value::Word(word) => encoding::date(word),
            Value::Nested(_) => None,
        }),
        DataType::Time64(_) => primitive::<Time64MicrosecondType>(data_type, |value| match value {
            Value::Text(text) => {
                Time64MicrosecondType::parse(&text.resolve().ok().filter(|text| text.contains(':'))?)
            }
            _ => None,
        }),
        DataType::Timestamp(unit, zone) => {
            let zone = Zone::parse(zone.as_deref())?;
            match unit {
                TimeUnit::Second => time::<TimestampSecondType>(field, zone),
                TimeUnit::Millisecond => time::<TimestampMillisecondType>(field, zone),
                TimeUnit::Microsecond => time::<TimestampMicrosecondType>(field, zone),
                TimeUnit::Nanosecond => time::<TimestampNanosecondType>(field, zone),
            }
        }
        DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => nullable(Strings::new(data_type)),
        DataType::Binary | DataType::LargeBinary | DataType::BinaryView => nullable(Bytes::new(data_type)),
        other => return Err(ArrowError::SchemaError(format!("{other} cannot be read from JSON"))),
    })
}

/// Numbers and times: one native value per row.
struct Primitive<P: ArrowPrimitiveType, F> {
    data_type: DataType,
    read: F,
    /// Returns how to declare a type that accepts a rejected value, if one might.
    advice: fn(&Value<'_>) -> Option<&'static str>,
    values: Vec<P::Native>,
}

fn primitive<P: ArrowPrimitiveType>(
    data_type: &DataType,
    read: impl Fn(&Value<'_>) -> Option<P::Native> + Send + 'static,
) -> Box<dyn Column> {
    nullable(Primitive::<P, _> { data_type: data_type.clone(), read, advice: |_| None, values: Vec::new() })
}

fn whole<P: ArrowPrimitiveType<Native: TryFrom<i128>>>(data_type: &DataType) -> Box<dyn Column> {
    primitive::<P>(data_type, |value| match value {
        Value::Word(word) => integer(word),
        _ => None,
    })
}

/// Reads a number. One that is too large for `T` is a bad value, not infinity.
pub(super) fn float<T: std::str::FromStr + Copy + Into<f64>>(
    value: &Value<'_>,
    narrowed: fn(f64) -> T,
) -> Option<T> {
    match value {
        Value::Word(word) if is_number(word) => {
            let number: T = std::str::from_utf8(word).ok()?.parse().ok()?;
            f64::is_finite(number.into()).then_some(number)
        }
        Value::Word(word) => not_finite(word).map(narrowed),
        Value::Text(text) => not_finite(text.plain()?).map(narrowed),
        Value::Nested(_) => None,
    }
}

fn decimal<P: DecimalType>(field: &Field, precision: u8, scale: i8) -> Box<dyn Column> {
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
    nullable(Primitive::<P, _> { data_type: field.data_type().clone(), read, advice, values: Vec::new() })
}

fn time<P: ArrowTimestampType>(field: &Field, zone: Zone) -> Box<dyn Column> {
    /// Shorter strings of digits are more likely a year or a date than a time since 1970.
    const DIGITS_MIN: usize = "YYYYMMDD".len() + 1;
    let number_unit = encoding::of(field).and_then(encoding::unit_nanos);
    let column_unit = encoding::unit_nanos(encoding::unit_name(P::UNIT));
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
        match P::UNIT {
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
    nullable(Primitive::<P, _> { data_type: field.data_type().clone(), read, advice, values: Vec::new() })
}

/// Returns a decoded value if it has exactly the type of the column.
#[inline]
fn native<P: ArrowPrimitiveType>(datum: &Datum<'_>, data_type: &DataType) -> Option<P::Native> {
    let same = |value: &dyn std::any::Any| value.downcast_ref().copied();
    match (datum, data_type) {
        (Datum::Integer(value), DataType::Int64) | (Datum::Time(value), DataType::Time64(_)) => same(value),
        (Datum::Integer(value), DataType::Int32) => same(&i32::try_from(*value).ok()?),
        (Datum::Float(value), DataType::Float32) => same(value),
        (Datum::Float(value), DataType::Float64) => same(&f64::from(*value)),
        (Datum::Double(value), DataType::Float64) => same(value),
        (Datum::Date(value), DataType::Date32) => same(value),
        (Datum::Timestamp { count, nanos, utc }, DataType::Timestamp(unit, zone)) => {
            let own = if *nanos { TimeUnit::Nanosecond } else { TimeUnit::Microsecond };
            same(count).filter(|_| own == *unit && *utc == zone.is_some())
        }
        _ => None,
    }
}

pub(super) fn date(text: &str) -> Option<i32> {
    let bytes = text.as_bytes();
    (bytes.len() == 10 && bytes[4] == b'-' && bytes[7] == b'-').then(|| Date32Type::parse(text))?
}

impl<P, F> Values for Primitive<P, F>
where
    P: ArrowPrimitiveType,
    F: Fn(&Value<'_>) -> Option<P::Native> + Send,
{
    fn put(&mut self, datum: &Datum<'_>, state: &mut RowState) -> Result<(), String> {
        let Some(value) = native::<P>(datum, &self.data_type) else { return self.convert(datum, state) };
        self.values.push(value);
        Ok(())
    }

    fn read(&mut self, json: &mut Json<'_>, _: &mut RowState) -> Result<(), String> {
        let value = json.value()?;
        match (self.read)(&value) {
            Some(value) => self.values.push(value),
            None => {
                let advice = (self.advice)(&value).unwrap_or_default();
                return Err(mismatch(&type_names::data_type(&self.data_type), &value) + advice);
            }
        }
        Ok(())
    }

    fn skip(&mut self) {
        self.values.push(P::Native::default());
    }

    fn truncate(&mut self, len: usize) {
        self.values.truncate(len);
    }

    fn finish(&mut self, nulls: Option<NullBuffer>) -> Result<ArrayRef, ArrowError> {
        let values = ScalarBuffer::from(take(&mut self.values));
        let array = PrimitiveArray::<P>::try_new(values, nulls)?;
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

    fn skip(&mut self) {
        self.0 += 1;
    }

    fn truncate(&mut self, len: usize) {
        self.0 = self.0.min(len);
    }

    fn finish(&mut self, _: Option<NullBuffer>) -> Result<ArrayRef, ArrowError> {
        Ok(Arc::new(NullArray::new(std::mem::take(&mut self.0))))
    }
}

struct Booleans(BooleanBufferBuilder);

impl Values for Booleans {
    fn put(&mut self, datum: &Datum<'_>, state: &mut RowState) -> Result<(), String> {
        let Datum::Boolean(value) = datum else { return self.convert(datum, state) };
        self.0.append(*value);
        Ok(())
    }

    fn read(&mut self, json: &mut Json<'_>, _: &mut RowState) -> Result<(), String> {
        let value = json.value()?;
        match value {
            Value::Word(b"true") => self.0.append(true),
            Value::Word(b"false") => self.0.append(false),
            _ => return Err(mismatch("boolean", &value)),
        }
        Ok(())
    }

    fn skip(&mut self) {
        self.0.append(false);
    }

    fn truncate(&mut self, len: usize) {
        self.0.truncate(len);
    }

    fn finish(&mut self, nulls: Option<NullBuffer>) -> Result<ArrayRef, ArrowError> {
        Ok(Arc::new(BooleanArray::new(self.0.finish(), nulls)))
    }
}

/// Strings, stored in one buffer. Converted to views or large strings at the end.
pub(super) struct Strings {
    data_type: DataType,
    text: String,
    offsets: Offsets<i32>,
}

impl Strings {
    pub(super) fn new(data_type: &DataType) -> Strings {
        Strings { data_type: data_type.clone(), text: String::new(), offsets: Offsets::new() }
    }

    pub(super) fn push(&mut self, text: Text<'_>) -> Result<(), String> {
        text.resolve_to(&mut self.text)?;
        self.offsets.add(self.text.len())
    }

    pub(super) fn push_str(&mut self, text: &str) -> Result<(), String> {
        self.text.push_str(text);
        self.offsets.add(self.text.len())
    }

    pub(super) fn len(&self) -> usize {
        self.offsets.len()
    }

    /// Returns the strings, starting with row `start`.
    pub(super) fn texts_from(&self, start: usize) -> impl Iterator<Item = &str> {
        self.offsets.ranges_from(start).map(|range| &self.text[range])
    }
}

impl Values for Strings {
    fn put(&mut self, datum: &Datum<'_>, state: &mut RowState) -> Result<(), String> {
        match datum {
            Datum::Text(text) => state.add_bytes(text.len()).and_then(|()| self.push_str(text)),
            _ => self.convert(datum, state),
        }
    }

    fn read(&mut self, json: &mut Json<'_>, _: &mut RowState) -> Result<(), String> {
        if !json.at_text() {
            json.copy_to(&mut self.text)?;
            return self.offsets.add(self.text.len());
        }
        let value = json.value()?;
        let Value::Text(text) = value else { return Err(mismatch("string", &value)) };
        self.push(text).map_err(|reason| format!("{reason} in {}", shown(&value)))
    }

    fn skip(&mut self) {
        self.offsets.skip();
    }

    fn truncate(&mut self, len: usize) {
        self.text.truncate(self.offsets.truncate(len));
    }

    fn finish(&mut self, nulls: Option<NullBuffer>) -> Result<ArrayRef, ArrowError> {
        let next = String::with_capacity(self.text.len());
        let text = std::mem::replace(&mut self.text, next);
        let offsets = self.offsets.finish();
        let array = StringArray::try_new(offsets, Buffer::from(text.into_bytes()), nulls)?;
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

    fn skip(&mut self) {
        self.offsets.skip();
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
