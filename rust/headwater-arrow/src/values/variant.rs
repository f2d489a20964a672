//! Converts between JSON text and the binary variants of Spark and Parquet (`VariantEncoding.md` of parquet-format).
//!
//! A variant has two parts. Its metadata lists the names of all fields, and its value refers to them by index. A value
//! begins with a byte whose two low bits are its basic type. All numbers are little-endian.

use std::borrow::Cow;
use std::fmt::Write;

use arrow_array::builder::{BinaryBuilder, StringBuilder};
use arrow_array::{BinaryArray, StringArray};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chrono::{DateTime, NaiveDate};
use indexmap::IndexSet;

use super::encoding::uuid_text;
use super::json::{Json, Value};
use super::numbers;

/// The deepest nesting. It limits the recursion.
const DEPTH_MAX: usize = 500;
/// The most bytes of a column with 32-bit offsets.
const COLUMN_BYTES_MAX: usize = i32::MAX as usize;
const VERSION: u8 = 1;
const SHORT_TEXT_BYTES_MAX: usize = 63;

// The basic types.
const PRIMITIVE: u8 = 0;
const SHORT_TEXT: u8 = 1;
const OBJECT: u8 = 2;
const ARRAY: u8 = 3;

// The primitive types.
const NULL: u8 = 0;
const TRUE: u8 = 1;
const FALSE: u8 = 2;
const INT8: u8 = 3;
const INT16: u8 = 4;
const INT32: u8 = 5;
const INT64: u8 = 6;
const DOUBLE: u8 = 7;
const DECIMAL4: u8 = 8;
const DECIMAL8: u8 = 9;
const DECIMAL16: u8 = 10;
const DATE: u8 = 11;
const TIMESTAMP: u8 = 12;
const TIMESTAMP_NTZ: u8 = 13;
const FLOAT: u8 = 14;
const BINARY: u8 = 15;
const TEXT: u8 = 16;
const TIME: u8 = 17;
const TIMESTAMP_NANOS: u8 = 18;
const TIMESTAMP_NTZ_NANOS: u8 = 19;
const UUID: u8 = 20;

/// The types of integers, with their bytes.
const INTEGERS: [(u8, usize); 4] = [(INT8, 1), (INT16, 2), (INT32, 4), (INT64, 8)];
/// The types of decimals, with their bytes and their most digits.
const DECIMALS: [(u8, usize, usize); 3] = [(DECIMAL4, 4, 9), (DECIMAL8, 8, 18), (DECIMAL16, 16, 38)];

const DAMAGED: &str = "the variant is damaged";
const TOO_DEEP: &str = "the value is nested too deeply";
const TOO_LARGE: &str = "the values of one batch exceed 2 GiB";

/// Returns the values and the metadata of the variants for JSON texts. Both are empty for a null.
///
/// Numbers get the types that Spark's `parse_json` chooses. Of two fields with the same name, the last one counts.
///
/// # Errors
/// A text is not JSON, or exceeds a limit.
pub fn variants_from_json(texts: &StringArray) -> Result<(BinaryArray, BinaryArray), String> {
    let mut values = BinaryBuilder::new();
    let mut metadata = BinaryBuilder::new();
    let mut encoder = Encoder::default();
    let mut names = Vec::new();
    for text in texts {
        encoder.value.clear();
        encoder.names.clear();
        names.clear();
        if let Some(text) = text {
            let mut json = Json::new(text.as_bytes());
            encoder.add(&mut json, 0)?;
            json.end()?;
            encoder.write_metadata(&mut names);
        }
        for (column, bytes) in [(&mut values, &encoder.value), (&mut metadata, &names)] {
            if column.values_slice().len() + bytes.len() > COLUMN_BYTES_MAX {
                return Err(TOO_LARGE.into());
            }
            column.append_value(bytes);
        }
    }
    Ok((values.finish(), metadata.finish()))
}

/// Returns the JSON texts of variants. Bytes, times and numbers that are not finite become strings, as in `send`.
///
/// # Errors
/// A variant is damaged, or exceeds a limit.
pub fn variants_to_json(values: &BinaryArray, metadata: &BinaryArray) -> Result<StringArray, String> {
    let mut texts = StringBuilder::new();
    let mut text = String::new();
    for (value, metadata) in values.iter().zip(metadata) {
        let Some((value, metadata)) = value.zip(metadata) else {
            texts.append_null();
            continue;
        };
        text.clear();
        let room = COLUMN_BYTES_MAX - texts.values_slice().len();
        Decoder { metadata, out: &mut text, room, values_left: value.len() }.write(value, 0)?;
        texts.append_value(&text);
    }
    Ok(texts.finish())
}

/// Returns the bytes that an unsigned number needs.
fn width_of(number: usize) -> usize {
    (1..4).find(|width| number >> (8 * width) == 0).unwrap_or(4)
}

fn put(out: &mut Vec<u8>, number: usize, width: usize) {
    out.extend_from_slice(&(number as u64).to_le_bytes()[..width]);
}

#[derive(Default)]
struct Encoder<'a> {
    value: Vec<u8>,
    names: IndexSet<Cow<'a, str>>,
}

impl<'a> Encoder<'a> {
    fn add(&mut self, json: &mut Json<'a>, depth: usize) -> Result<(), String> {
        if depth > DEPTH_MAX {
            return Err(TOO_DEEP.into());
        }
        let start = self.value.len();
        if let Some(mut has_more) = json.open_object() {
            let mut fields = Vec::new();
            while has_more {
                let (id, _) = self.names.insert_full(json.name()?.resolve()?);
                fields.push((id, self.value.len() - start));
                self.add(json, depth + 1)?;
                has_more = json.more_fields()?;
            }
            // The sort is stable, so the last field of a name comes first, and is the one that stays.
            fields.reverse();
            fields.sort_by(|(one, _), (other, _)| self.names[*one].cmp(&self.names[*other]));
            fields.dedup_by_key(|(id, _)| *id);
            let (ids, offsets): (Vec<_>, Vec<_>) = fields.into_iter().unzip();
            self.insert_header(start, Some(&ids), &offsets);
        } else if let Some(mut has_more) = json.open_array() {
            let mut offsets = Vec::new();
            while has_more {
                offsets.push(self.value.len() - start);
                self.add(json, depth + 1)?;
                has_more = json.more_elements()?;
            }
            self.insert_header(start, None, &offsets);
        } else {
            match json.value()? {
                Value::Text(text) => self.add_text(&text.resolve()?),
                word => self.add_word(word.source()).ok_or_else(|| json.malformed("expected a value"))?,
            }
        }
        Ok(())
    }

    /// Completes the object or, without `ids`, the array whose values begin at `start`.
    fn insert_header(&mut self, start: usize, ids: Option<&[usize]>, offsets: &[usize]) {
        let bytes = self.value.len() - start;
        let is_large = offsets.len() > usize::from(u8::MAX);
        let offset_width = width_of(bytes);
        let id_width = width_of(ids.into_iter().flatten().copied().max().unwrap_or(0));
        let offset_bits = offset_width as u8 - 1;
        let id_bits = id_width as u8 - 1;
        let mut header = vec![match ids {
            Some(_) => (u8::from(is_large) << 6) | (id_bits << 4) | (offset_bits << 2) | OBJECT,
            None => (u8::from(is_large) << 4) | (offset_bits << 2) | ARRAY,
        }];
        put(&mut header, offsets.len(), if is_large { 4 } else { 1 });
        ids.into_iter().flatten().for_each(|id| put(&mut header, *id, id_width));
        offsets.iter().chain([&bytes]).for_each(|offset| put(&mut header, *offset, offset_width));
        self.value.splice(start..start, header);
    }

    fn add_primitive(&mut self, kind: u8, bytes: &[u8]) {
        self.value.push((kind << 2) | PRIMITIVE);
        self.value.extend_from_slice(bytes);
    }

    fn add_text(&mut self, text: &str) {
        if text.len() <= SHORT_TEXT_BYTES_MAX {
            self.value.push(((text.len() as u8) << 2) | SHORT_TEXT);
        } else {
            self.add_primitive(TEXT, &(text.len() as u32).to_le_bytes());
        }
        self.value.extend_from_slice(text.as_bytes());
    }

    fn add_word(&mut self, word: &[u8]) -> Option<()> {
        match word {
            b"null" => self.add_primitive(NULL, &[]),
            b"true" => self.add_primitive(TRUE, &[]),
            b"false" => self.add_primitive(FALSE, &[]),
            _ if numbers::is_number(word) => self.add_number(std::str::from_utf8(word).ok()?)?,
            _ => self.add_primitive(DOUBLE, &numbers::not_finite(word)?.to_le_bytes()),
        }
        Some(())
    }

    fn add_number(&mut self, number: &str) -> Option<()> {
        if let Ok(integer) = number.parse::<i64>() {
            let fits = |(_, width): &(u8, usize)| matches!(integer >> (8 * width - 1), -1 | 0);
            let (kind, width) = INTEGERS.into_iter().find(fits)?;
            self.add_primitive(kind, &integer.to_le_bytes()[..width]);
            return Some(());
        }
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        // This fails for a number with an exponent.
        let decimal = format!("{whole}{fraction}").parse::<i128>().ok().and_then(|unscaled| {
            let digits = unscaled.unsigned_abs().checked_ilog10().map_or(1, |log| log as usize + 1);
            let fits = |(_, _, digits_max): &(u8, usize, usize)| digits.max(fraction.len()) <= *digits_max;
            Some((unscaled, DECIMALS.into_iter().find(fits)?))
        });
        match decimal {
            Some((unscaled, (kind, width, _))) => {
                self.add_primitive(kind, &[fraction.len() as u8]);
                self.value.extend_from_slice(&unscaled.to_le_bytes()[..width]);
            }
            None => self.add_primitive(DOUBLE, &number.parse::<f64>().ok()?.to_le_bytes()),
        }
        Some(())
    }

    fn write_metadata(&self, out: &mut Vec<u8>) {
        let bytes: usize = self.names.iter().map(|name| name.len()).sum();
        let width = width_of(bytes.max(self.names.len()));
        out.push(((width as u8 - 1) << 6) | VERSION);
        put(out, self.names.len(), width);
        let mut offset = 0;
        for name in &self.names {
            put(out, offset, width);
            offset += name.len();
        }
        put(out, offset, width);
        self.names.iter().for_each(|name| out.extend_from_slice(name.as_bytes()));
    }
}

type Decoded<T> = Result<T, &'static str>;

fn part(bytes: &[u8], start: usize, length: usize) -> Decoded<&[u8]> {
    bytes.get(start..).and_then(|rest| rest.get(..length)).ok_or(DAMAGED)
}

fn unsigned(bytes: &[u8], start: usize, width: usize) -> Decoded<usize> {
    Ok(part(bytes, start, width)?.iter().rev().fold(0, |number, byte| (number << 8) | usize::from(*byte)))
}

fn signed(bytes: &[u8], width: usize) -> Decoded<i128> {
    let number =
        part(bytes, 0, width)?.iter().rev().fold(0, |number, byte| (number << 8) | i128::from(*byte));
    let unused_bits = 128 - 8 * width;
    Ok((number << unused_bits) >> unused_bits)
}

struct Decoder<'a> {
    metadata: &'a [u8],
    out: &'a mut String,
    /// The most bytes of `out`.
    room: usize,
    /// Each value has at least one byte. Without this count, values that overlap could take exponential time.
    values_left: usize,
}

impl<'a> Decoder<'a> {
    fn write(&mut self, value: &[u8], depth: usize) -> Decoded<()> {
        if depth > DEPTH_MAX {
            return Err(TOO_DEEP);
        }
        self.values_left = self.values_left.checked_sub(1).ok_or(DAMAGED)?;
        let (first, rest) = value.split_first().ok_or(DAMAGED)?;
        let info = first >> 2;
        match first & 3 {
            PRIMITIVE => self.write_primitive(info, rest)?,
            SHORT_TEXT => self.write_text(part(rest, 0, info.into())?)?,
            basic => self.write_nested(basic == OBJECT, info.into(), rest, depth)?,
        }
        if self.out.len() > self.room { Err(TOO_LARGE) } else { Ok(()) }
    }

    fn write_nested(&mut self, is_object: bool, info: usize, bytes: &[u8], depth: usize) -> Decoded<()> {
        let is_large = info & (if is_object { 16 } else { 4 }) != 0;
        let count_width = if is_large { 4 } else { 1 };
        let id_width = if is_object { ((info >> 2) & 3) + 1 } else { 0 };
        let offset_width = (info & 3) + 1;
        let count = unsigned(bytes, 0, count_width)?;
        let offsets_at = count_width + count * id_width;
        let values = bytes.get(offsets_at + (count + 1) * offset_width..).ok_or(DAMAGED)?;
        self.out.push(if is_object { '{' } else { '[' });
        for index in 0..count {
            if index > 0 {
                self.out.push(',');
            }
            if is_object {
                self.write_text(self.name(unsigned(bytes, count_width + index * id_width, id_width)?)?)?;
                self.out.push(':');
            }
            let offset = unsigned(bytes, offsets_at + index * offset_width, offset_width)?;
            self.write(values.get(offset..).ok_or(DAMAGED)?, depth + 1)?;
        }
        self.out.push(if is_object { '}' } else { ']' });
        Ok(())
    }

    fn name(&self, id: usize) -> Decoded<&'a [u8]> {
        let width = usize::from(self.metadata.first().ok_or(DAMAGED)? >> 6) + 1;
        let number = |index: usize| unsigned(self.metadata, 1 + index * width, width);
        let count = number(0)?;
        let start = number(id + 1)?;
        let end = number(id + 2)?;
        let length = end.checked_sub(start).filter(|_| id < count).ok_or(DAMAGED)?;
        part(self.metadata, 1 + (count + 2) * width + start, length)
    }

    fn write_text(&mut self, text: &[u8]) -> Decoded<()> {
        let text = std::str::from_utf8(text).map_err(|_| "a string is not valid UTF-8")?;
        self.show(format_args!("{}", serde_json::Value::from(text)))
    }

    fn show(&mut self, text: std::fmt::Arguments<'_>) -> Decoded<()> {
        self.out.write_fmt(text).map_err(|_| DAMAGED)
    }

    fn write_primitive(&mut self, kind: u8, bytes: &[u8]) -> Decoded<()> {
        const OUT_OF_RANGE: &str = "a date or a time is out of range";
        let sized = || part(bytes, 4, unsigned(bytes, 0, 4)?);
        let long = || signed(bytes, 8).map(|number| number as i64);
        let zone = if matches!(kind, TIMESTAMP | TIMESTAMP_NANOS) { "Z" } else { "" };
        // The Debug format of chrono is ISO 8601.
        match kind {
            NULL => self.show(format_args!("null")),
            TRUE | FALSE => self.show(format_args!("{}", kind == TRUE)),
            INT8..=INT64 => self.show(format_args!("{}", signed(bytes, 1 << (kind - INT8))?)),
            DOUBLE => self.write_float(f64::from_bits(long()? as u64)),
            FLOAT => self.write_float(f32::from_bits(signed(bytes, 4)? as u32)),
            DECIMAL4..=DECIMAL16 => {
                let (scale, unscaled) = bytes.split_first().ok_or(DAMAGED)?;
                self.write_decimal(signed(unscaled, 4 << (kind - DECIMAL4))?, usize::from(*scale))
            }
            DATE => {
                let day = NaiveDate::from_epoch_days(signed(bytes, 4)? as i32).ok_or(OUT_OF_RANGE)?;
                self.show(format_args!("\"{day:?}\""))
            }
            TIME => {
                let time = DateTime::from_timestamp_micros(long()?).ok_or(OUT_OF_RANGE)?.time();
                self.show(format_args!("\"{time:?}\""))
            }
            TIMESTAMP | TIMESTAMP_NTZ => {
                let time = DateTime::from_timestamp_micros(long()?).ok_or(OUT_OF_RANGE)?.naive_utc();
                self.show(format_args!("\"{time:?}{zone}\""))
            }
            TIMESTAMP_NANOS | TIMESTAMP_NTZ_NANOS => {
                let time = DateTime::from_timestamp_nanos(long()?).naive_utc();
                self.show(format_args!("\"{time:?}{zone}\""))
            }
            BINARY => self.show(format_args!("\"{}\"", STANDARD.encode(sized()?))),
            TEXT => self.write_text(sized()?),
            UUID => self.show(format_args!("\"{}\"", uuid_text(part(bytes, 0, 16)?).ok_or(DAMAGED)?)),
            _ => Err("the variant has an unknown type"),
        }
    }

    fn write_float(&mut self, number: impl Into<f64> + std::fmt::Debug + Copy) -> Decoded<()> {
        match number.into() {
            f64::INFINITY => self.show(format_args!("\"Infinity\"")),
            f64::NEG_INFINITY => self.show(format_args!("\"-Infinity\"")),
            wide if wide.is_nan() => self.show(format_args!("\"NaN\"")),
            _ => self.show(format_args!("{number:?}")),
        }
    }

    fn write_decimal(&mut self, unscaled: i128, scale: usize) -> Decoded<()> {
        let digits = format!("{:0width$}", unscaled.unsigned_abs(), width = scale + 1);
        let (whole, fraction) = digits.split_at(digits.len() - scale);
        let sign = if unscaled < 0 { "-" } else { "" };
        let point = if scale > 0 { "." } else { "" };
        self.show(format_args!("{sign}{whole}{point}{fraction}"))
    }
}
