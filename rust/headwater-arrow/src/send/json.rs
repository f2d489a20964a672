//! Encodes rows as JSON in the format of Spark's `to_json`: bytes are base64, and non-finite numbers are the strings
//! `"NaN"`, `"Infinity"` and `"-Infinity"`. Null fields are written as `null`.
//!
//! Based on arrow-json, with one encoder per batch and one buffer for all rows; types with a different format have
//! their own encoders here. Unlike Spark, timestamps keep all their digits, and those with a time zone are written in
//! UTC, because the bytes of a record must not depend on the time zone of the sending machine.

use std::fmt::Display;
use std::sync::{Arc, OnceLock};

use arrow_array::cast::AsArray;
use arrow_array::temporal_conversions::{as_date, as_datetime, as_time};
use arrow_array::types::{
    ArrowPrimitiveType, Date32Type, Date64Type, Float16Type, Float32Type, Float64Type, Int64Type,
    Time32MillisecondType, Time32SecondType, Time64MicrosecondType, Time64NanosecondType,
    TimestampMicrosecondType, TimestampMillisecondType, TimestampNanosecondType, TimestampSecondType,
};
use arrow_array::{Array, ArrayAccessor, ArrayRef, PrimitiveArray, make_array, new_empty_array};
use arrow_buffer::OffsetBuffer;
use arrow_json::writer::{NullableEncoder, make_encoder};
use arrow_json::{Encoder, EncoderFactory, EncoderOptions};
use arrow_schema::{ArrowError, DataType, FieldRef, TimeUnit};
use headwater_error::{Explain, Explanation};

use super::bytes::{BytesColumn, has_duplicates, is_text};
use super::error::RowProblem;
use super::spelling;
use crate::types::retype::fields_inside;
use crate::values::encoding::{DAY, DAYS, is_json, nanos_of};
use crate::values::json::compact_json;

/// The first value that an encoder could not write. The `Encoder` trait cannot return errors, so they are reported
/// here.
type FirstError = Arc<OnceLock<String>>;

/// A row of up to this size is always written, so that its producer can reject it with its size.
const ROW_BYTES_MIN: usize = 32 << 20;

/// The JSON format, with the errors of its encoders.
pub(crate) struct Json {
    options: EncoderOptions,
    first_error: FirstError,
    /// The size at which it gives up on a row.
    pub(super) bytes_max: usize,
}

impl Json {
    fn new(options: EncoderOptions, is_strict: bool, bytes_max: Option<usize>) -> Self {
        let first_error = FirstError::default();
        let bytes_max = bytes_max.unwrap_or(usize::MAX).max(ROW_BYTES_MIN);
        let encoders = SparkEncoders { is_strict, bytes_max, first_error: Arc::clone(&first_error) };
        Self { options: options.with_encoder_factory(Arc::new(encoders)), first_error, bytes_max }
    }

    /// Returns the format of record values, which rejects times that a scan would not read back, and gives up on a row
    /// that far exceeds `bytes_max`.
    pub(super) fn of_records(bytes_max: Option<usize>) -> Self {
        Self::new(EncoderOptions::default().with_explicit_nulls(true), true, bytes_max)
    }

    /// Returns the format of downloads, which also shows those times.
    pub(crate) fn of_downloads() -> Self {
        Self::new(EncoderOptions::default().with_explicit_nulls(true), false, None)
    }

    /// Like [`Json::of_records`], but objects leave out their null fields.
    pub(crate) fn without_null_fields() -> Self {
        Self::new(EncoderOptions::default(), true, None)
    }

    /// Checks whether a column can be written as JSON. The error is the reason.
    pub(crate) fn check(&self, field: &FieldRef) -> Result<(), Explanation> {
        let empty = new_empty_array(field.data_type());
        make_encoder(field, &empty, &self.options).map(|_| ()).map_err(|error| match error {
            ArrowError::JsonError(reason) => reason.into(),
            ArrowError::ExternalError(ref error)
                if let Some(reason) = error.downcast_ref::<Explanation>() =>
            {
                reason.clone()
            }
            other => other.to_string().into(),
        })
    }

    /// Returns a column of one batch.
    pub(crate) fn column<'a>(&'a self, field: &'a FieldRef, array: ArrayRef) -> JsonColumn<'a> {
        JsonColumn { json: self, field, array }
    }
}

/// Returns each value of a column as JSON text, in the format of downloads; `None` for null.
///
/// # Errors
/// JSON has no form for the type, or for a value.
pub fn json_texts(field: &FieldRef, array: &ArrayRef) -> Result<Vec<Option<String>>, ArrowError> {
    let json = Json::of_downloads();
    let column = json.column(field, array.clone());
    let mut rows = column.rows()?;
    let text = |row| Ok(rows.of(row)?.map(|text| String::from_utf8_lossy(text).into_owned()));
    (0..array.len())
        .map(text)
        .collect::<Result<_, RowProblem>>()
        .map_err(|problem| ArrowError::JsonError(problem.to_string()))
}

/// A column of one batch to write as JSON.
pub(crate) struct JsonColumn<'a> {
    json: &'a Json,
    field: &'a FieldRef,
    array: ArrayRef,
}

impl JsonColumn<'_> {
    pub(crate) fn rows(&self) -> Result<JsonRows<'_>, ArrowError> {
        let encoder = make_encoder(self.field, &self.array, &self.json.options)?;
        Ok(JsonRows { encoder, buffer: Vec::new(), first_error: &self.json.first_error })
    }

    /// Returns false if all rows can certainly be written. This is far quicker than writing them.
    pub(super) fn may_fail(&self) -> bool {
        may_fail(self.field, &self.array)
    }
}

fn may_fail(field: &FieldRef, array: &ArrayRef) -> bool {
    match array.data_type() {
        _ if is_json(field) => true,
        DataType::Map(..) => true,
        DataType::Dictionary(..) => may_fail(field, array.as_any_dictionary().values()),
        time if time.is_temporal() => arrow_cast::cast(array, &DataType::Int64).map_or(true, |counts| {
            let counts = counts.as_primitive::<Int64Type>().iter().flatten();
            let (min, max) = counts.fold((0, 0), |(min, max), count| (count.min(min), count.max(max)));
            !is_in_range(min, time) || !is_in_range(max, time)
        }),
        other => {
            let data = array.to_data();
            let mut children = fields_inside(other).into_iter().zip(data.child_data());
            children.any(|(field, child)| may_fail(field, &make_array(child.clone())))
        }
    }
}

/// The rows of a column, written one after the other into the same buffer.
pub(crate) struct JsonRows<'a> {
    encoder: NullableEncoder<'a>,
    buffer: Vec<u8>,
    first_error: &'a FirstError,
}

impl JsonRows<'_> {
    pub(crate) fn of(&mut self, row: usize) -> Result<Option<&[u8]>, RowProblem> {
        if self.encoder.is_null(row) {
            return Ok(None);
        }
        self.buffer.clear();
        self.encoder.encode(row, &mut self.buffer);
        match self.first_error.get() {
            None => Ok(Some(&self.buffer)),
            Some(reason) => Err(RowProblem::NoJson { reason: reason.clone() }),
        }
    }
}

/// Creates encoders for the types whose format differs from arrow-json's.
#[derive(Debug)]
struct SparkEncoders {
    /// Whether to reject times that a scan would not read back. Downloads show them.
    is_strict: bool,
    bytes_max: usize,
    first_error: FirstError,
}

impl EncoderFactory for SparkEncoders {
    fn make_default_encoder<'a>(
        &self,
        field: &'a FieldRef,
        array: &'a dyn Array,
        options: &'a EncoderOptions,
    ) -> Result<Option<NullableEncoder<'a>>, ArrowError> {
        let encoder = match array.data_type() {
            text if is_json(field) && is_text(text) => self.json_text(field, array)?,
            // arrow-json encodes the items with the field of their list, which lacks the extension type.
            DataType::List(item)
            | DataType::LargeList(item)
            | DataType::FixedSizeList(item, _)
            | DataType::ListView(item)
            | DataType::LargeListView(item)
                if is_json(item) && !is_json(field) =>
            {
                return make_encoder(item, array, options).map(Some);
            }
            DataType::Duration(unit) => duration(array, *unit)?,
            DataType::Interval(_) => {
                return Err(ArrowError::ExternalError(Box::new(
                    "no type reads an interval back".with_hint("cast it to a duration or a string"),
                )));
            }
            DataType::Decimal32(_, ..0)
            | DataType::Decimal64(_, ..0)
            | DataType::Decimal128(_, ..0)
            | DataType::Decimal256(_, ..0) => {
                return Err(ArrowError::ExternalError(Box::new(
                    "a decimal has a negative scale".with_hint("cast it to the scale 0"),
                )));
            }
            DataType::Struct(fields)
                if has_duplicates(fields.iter().map(|field| field.name().as_bytes())) =>
            {
                return Err(ArrowError::JsonError("a struct has two fields with the same name".into()));
            }
            DataType::Utf8 => self.limited(array.as_string::<i32>(), spelling::text),
            DataType::LargeUtf8 => self.limited(array.as_string::<i64>(), spelling::text),
            DataType::Utf8View => self.limited(array.as_string_view(), spelling::text),
            DataType::Binary => self.limited(array.as_binary::<i32>(), spelling::bytes),
            DataType::LargeBinary => self.limited(array.as_binary::<i64>(), spelling::bytes),
            DataType::BinaryView => self.limited(array.as_binary_view(), spelling::bytes),
            DataType::FixedSizeBinary(_) => self.limited(array.as_fixed_size_binary(), spelling::bytes),
            DataType::Float16 => {
                float::<Float16Type>(array, |out, value| spelling::float(out, value.to_f32()))
            }
            DataType::Float32 => float::<Float32Type>(array, spelling::float),
            DataType::Float64 => float::<Float64Type>(array, spelling::double),
            DataType::Dictionary(..) => return dictionary(field, array, options).map(Some),
            DataType::Map(..) => self.map(field, array, options)?,
            other => match self.temporal(other, field, array) {
                Some(encoder) => encoder,
                None => return Ok(None),
            },
        };
        Ok(Some(NullableEncoder::new(encoder, array.nulls().cloned())))
    }
}

type BoxedEncoder<'a> = Box<dyn Encoder + 'a>;

/// An encoder that is a closure.
struct ClosureEncoder<F>(F);

impl<F: FnMut(usize, &mut Vec<u8>)> Encoder for ClosureEncoder<F> {
    fn encode(&mut self, index: usize, out: &mut Vec<u8>) {
        (self.0)(index, out);
    }
}

fn encoder<'a>(write: impl FnMut(usize, &mut Vec<u8>) + 'a) -> BoxedEncoder<'a> {
    Box::new(ClosureEncoder(write))
}

fn float<'a, T: ArrowPrimitiveType>(
    array: &'a dyn Array,
    write: impl Fn(&mut Vec<u8>, T::Native) + 'a,
) -> BoxedEncoder<'a> {
    let values = array.as_primitive::<T>();
    encoder(move |index, out| write(out, values.value(index)))
}

/// Returns an encoder for durations in ISO 8601.
fn duration<'a>(array: &dyn Array, unit: TimeUnit) -> Result<BoxedEncoder<'a>, ArrowError> {
    let counts = arrow_cast::cast(array, &DataType::Int64)?.as_primitive::<Int64Type>().clone();
    let unit_nanos = i128::from(nanos_of(unit));
    Ok(encoder(move |index, out| spelling::duration(out, i128::from(counts.value(index)) * unit_nanos)))
}

/// Returns whether a date or a time is one that a scan reads back: in the years 1 to 9999, or within a day.
fn is_in_range(count: i64, data_type: &DataType) -> bool {
    let day = |unit| (i128::from(count) * i128::from(nanos_of(unit))).div_euclid(DAY);
    match data_type {
        DataType::Date32 => DAYS.contains(&count.into()),
        DataType::Date64 => DAYS.contains(&day(TimeUnit::Millisecond)),
        DataType::Timestamp(unit, _) => DAYS.contains(&day(*unit)),
        DataType::Time32(unit) | DataType::Time64(unit) => day(*unit) == 0,
        _ => true,
    }
}

/// Returns an encoder for dictionaries. Unlike arrow-json's, it supports nulls among the dictionary's values.
fn dictionary<'a>(
    field: &'a FieldRef,
    array: &'a dyn Array,
    options: &'a EncoderOptions,
) -> Result<NullableEncoder<'a>, ArrowError> {
    let dictionary = array.as_any_dictionary();
    let mut values = make_encoder(field, dictionary.values(), options)?;
    let keys = if dictionary.values().is_empty() { Vec::new() } else { dictionary.normalized_keys() };
    let encoder = encoder(move |index, out| values.encode(keys[index], out));
    Ok(NullableEncoder::new(encoder, array.logical_nulls()))
}

impl SparkEncoders {
    /// Returns an encoder for strings or bytes, which stops once the row is too large. Views and dictionaries can repeat
    /// a value without taking memory, so a small table may stand for terabytes.
    fn limited<'a, A: ArrayAccessor + 'a>(
        &self,
        array: A,
        write: impl Fn(&mut Vec<u8>, A::Item) + 'a,
    ) -> BoxedEncoder<'a> {
        let bytes_max = self.bytes_max;
        let first_error = Arc::clone(&self.first_error);
        encoder(move |index, out| {
            if out.len() <= bytes_max {
                write(out, array.value(index));
            } else {
                first_error
                    .get_or_init(|| format!("its JSON has over {bytes_max} bytes, too many for a record"));
            }
        })
    }

    /// Returns an encoder for strings that already are JSON.
    fn json_text<'a>(&self, field: &'a FieldRef, array: &dyn Array) -> Result<BoxedEncoder<'a>, ArrowError> {
        let texts = BytesColumn::new(&make_array(array.to_data()))?;
        let first_error = Arc::clone(&self.first_error);
        let mut compact = String::new();
        Ok(encoder(move |index, out| {
            compact.clear();
            match compact_json(texts.get(index).unwrap_or(b"null"), &mut compact) {
                Ok(()) => out.extend_from_slice(compact.as_bytes()),
                Err(reason) => {
                    drop(first_error.set(format!("column `{}` is not JSON: {reason}", field.name())))
                }
            }
        }))
    }

    /// Returns an encoder for maps. Unlike arrow-json's, it keeps entries whose value is null.
    fn map<'a>(
        &self,
        field: &'a FieldRef,
        array: &'a dyn Array,
        options: &'a EncoderOptions,
    ) -> Result<BoxedEncoder<'a>, ArrowError> {
        let map = array.as_map();
        if !is_text(map.keys().data_type()) {
            let found = map.keys().data_type();
            return Err(ArrowError::JsonError(format!("the keys of a map must be strings, not {found}")));
        }
        let mut keys = make_encoder(field, map.keys(), options)?;
        let mut values = make_encoder(&map.entries().fields()[1], map.values(), options)?;
        let names = BytesColumn::new(map.keys())?;
        let offsets: &OffsetBuffer<i32> = map.offsets();
        let first_error = Arc::clone(&self.first_error);
        Ok(encoder(move |index, out| {
            out.push(b'{');
            let range = offsets[index] as usize..offsets[index + 1] as usize;
            if has_duplicates(range.clone().filter_map(|entry| names.get(entry))) {
                first_error
                    .get_or_init(|| format!("column `{}` has a map with the same key twice", field.name()));
            }
            for entry in range.clone() {
                if entry != range.start {
                    out.push(b',');
                }
                if keys.is_null(entry) {
                    first_error.get_or_init(|| "a map has a null key, which JSON cannot hold".into());
                    return;
                }
                keys.encode(entry, out);
                out.push(b':');
                if values.is_null(entry) { out.extend_from_slice(b"null") } else { values.encode(entry, out) }
            }
            out.push(b'}');
        }))
    }

    /// Returns an encoder for dates and times in ISO 8601, with UTC for timestamps with a time zone. `None` for other
    /// types.
    fn temporal<'a>(
        &self,
        data_type: &DataType,
        field: &FieldRef,
        array: &'a dyn Array,
    ) -> Option<BoxedEncoder<'a>> {
        Some(match data_type {
            DataType::Date32 => self.text::<Date32Type, _>(field, array, "", as_date::<Date32Type>),
            DataType::Date64 => self.text::<Date64Type, _>(field, array, "", as_date::<Date64Type>),
            DataType::Time32(TimeUnit::Second) => {
                self.text::<Time32SecondType, _>(field, array, "", as_time::<Time32SecondType>)
            }
            DataType::Time32(_) => {
                self.text::<Time32MillisecondType, _>(field, array, "", as_time::<Time32MillisecondType>)
            }
            DataType::Time64(TimeUnit::Microsecond) => {
                self.text::<Time64MicrosecondType, _>(field, array, "", as_time::<Time64MicrosecondType>)
            }
            DataType::Time64(_) => {
                self.text::<Time64NanosecondType, _>(field, array, "", as_time::<Time64NanosecondType>)
            }
            DataType::Timestamp(unit, zone) => {
                let zone = if zone.is_some() { "Z" } else { "" };
                match unit {
                    TimeUnit::Second => self.timestamp::<TimestampSecondType>(field, array, zone),
                    TimeUnit::Millisecond => self.timestamp::<TimestampMillisecondType>(field, array, zone),
                    TimeUnit::Microsecond => self.timestamp::<TimestampMicrosecondType>(field, array, zone),
                    TimeUnit::Nanosecond => self.timestamp::<TimestampNanosecondType>(field, array, zone),
                }
            }
            _ => return None,
        })
    }

    fn timestamp<'a, T: ArrowPrimitiveType<Native = i64>>(
        &self,
        field: &FieldRef,
        array: &'a dyn Array,
        zone: &'static str,
    ) -> BoxedEncoder<'a> {
        self.text::<T, _>(field, array, zone, as_datetime::<T>)
    }

    fn text<'a, T: ArrowPrimitiveType, M: std::fmt::Debug + 'a>(
        &self,
        field: &FieldRef,
        array: &'a dyn Array,
        suffix: &'static str,
        convert: fn(i64) -> Option<M>,
    ) -> BoxedEncoder<'a>
    where
        i64: From<T::Native>,
        T::Native: Display,
    {
        let values: &PrimitiveArray<T> = array.as_primitive::<T>();
        let first_error = Arc::clone(&self.first_error);
        let name = field.name().clone();
        let is_strict = self.is_strict;
        encoder(move |index, out| {
            let value = values.value(index);
            let is_allowed = !is_strict || is_in_range(value.into(), values.data_type());
            match convert(i64::from(value)).filter(|_| is_allowed) {
                Some(time) => spelling::iso_8601(out, &time, suffix),
                None => drop(
                    first_error.set(format!("column `{name}` is {value}, out of range for {}", T::DATA_TYPE)),
                ),
            }
        })
    }
}
