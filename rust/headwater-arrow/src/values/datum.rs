//! A decoded value of any format, and its JSON text.

use std::borrow::Cow;
use std::collections::HashSet;
use std::fmt::Display;
use std::io::Write;
use std::sync::Arc;

use arrow_array::temporal_conversions::{date32_to_datetime, time64ns_to_time};
use arrow_schema::TimeUnit;
use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use chrono::DateTime;

use super::encoding::{SECOND, nanos_of};

/// The names of a record's fields. Columns recognize them by their address.
pub(crate) type Names = Arc<Vec<String>>;

/// A value that borrows from the record and from its schema.
#[derive(Clone, Debug, Default)]
#[repr(u64)] // A separate tag is faster to match than one that is packed into a capacity.
pub(crate) enum Datum<'a> {
    #[default]
    Null,
    Boolean(bool),
    Integer(i64),
    Float(f32),
    Double(f64),
    /// The digits, with a decimal point and without an exponent.
    Decimal(String),
    Text(Cow<'a, str>),
    /// The string of a `google.protobuf.Value`. A text column keeps its quotes, which tell `"true"` from `true`.
    Quoted(Cow<'a, str>),
    Bytes(Cow<'a, [u8]>),
    /// Days since 1970.
    Date(i32),
    /// The stored count since midnight, and its unit.
    Time(i64, TimeUnit),
    /// The stored count since 1970. Protobuf's timestamps have microseconds, and up to 999 further `nanos`.
    Timestamp {
        count: i64,
        unit: TimeUnit,
        nanos: u16,
        utc: bool,
    },
    /// The JSON text of a default.
    Json(&'a str),
    List(Vec<Datum<'a>>),
    Map(Vec<(Cow<'a, str>, Datum<'a>)>),
    Record(&'a Names, Box<[Datum<'a>]>),
    Invalid(Box<Invalid>),
}

/// A value that is not valid for its type. The rest of the record is readable.
#[derive(Clone, Debug)]
pub(crate) struct Invalid {
    pub(crate) reason: String,
    /// The value as it is stored.
    pub(crate) json: Vec<u8>,
    /// What a string column gets, if the value only lies outside the range of its logical type.
    pub(crate) text: Option<String>,
}

impl<'a> Datum<'a> {
    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Datum::Null)
    }

    /// Returns whether the reader of a repeated field gets this single value. proto3 does not store empty strings.
    pub(crate) fn is_element(&self) -> bool {
        match self {
            Datum::Text(text) => !text.is_empty(),
            Datum::Bytes(bytes) => !bytes.is_empty(),
            other => !other.is_null(),
        }
    }

    /// Replaces the value. Unlike an assignment, this does not call the destructor of a null.
    #[inline(always)]
    pub(crate) fn fill(&mut self, value: Datum<'a>) {
        if !self.is_null() {
            *self = Datum::Null;
        }
        std::mem::forget(std::mem::replace(self, value));
    }

    /// Returns a map whose keys are text. Of equal keys, the last one counts.
    pub(crate) fn map(entries: Vec<(Datum<'a>, Datum<'a>)>) -> Datum<'a> {
        let mut seen = HashSet::new();
        let entries = entries.into_iter().rev().map(|(key, value)| (key.into_key(), value));
        let mut entries: Vec<_> = entries.filter(|(key, _)| seen.insert(key.clone())).collect();
        entries.reverse();
        Datum::Map(entries)
    }

    /// Returns the text of a map's key.
    #[inline]
    pub(crate) fn into_key(self) -> Cow<'a, str> {
        match self {
            Datum::Text(key) => key,
            other => String::from_utf8_lossy(&other.to_json()).trim_matches('"').to_owned().into(),
        }
    }

    /// Takes a field out of a record; null if there is none.
    pub(crate) fn take(&mut self, name: &str) -> Datum<'a> {
        let Datum::Record(names, fields) = self else { return Datum::Null };
        let index = names.iter().position(|known| known == name);
        index.map(|index| std::mem::take(&mut fields[index])).unwrap_or_default()
    }

    /// Returns the reason of the first invalid value inside.
    pub(crate) fn invalid(&self) -> Option<&str> {
        match self {
            Datum::Invalid(invalid) => Some(&invalid.reason),
            Datum::List(items) => items.iter().find_map(Datum::invalid),
            Datum::Record(_, fields) => fields.iter().find_map(Datum::invalid),
            Datum::Map(entries) => entries.iter().find_map(|(_, value)| value.invalid()),
            _ => None,
        }
    }

    /// Returns the value in the JSON forms that columns read.
    pub(crate) fn to_json(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.write(&mut out);
        out
    }

    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Datum::Null => word(out, "null"),
            Datum::Invalid(invalid) => out.extend_from_slice(&invalid.json),
            Datum::Json(text) => out.extend_from_slice(text.as_bytes()),
            Datum::Boolean(value) => word(out, value),
            Datum::Integer(value) => word(out, value),
            Datum::Decimal(digits) => word(out, digits),
            Datum::Float(value) if value.is_finite() => word(out, format_args!("{value:?}")),
            Datum::Float(value) => Datum::Double(f64::from(*value)).write(out),
            Datum::Double(value) if value.is_finite() => word(out, format_args!("{value:?}")),
            Datum::Double(value) => text(out, &value.to_string().replace("inf", "Infinity")),
            Datum::Text(value) | Datum::Quoted(value) => text(out, value),
            Datum::Bytes(bytes) => word(out, format_args!("\"{}\"", Base64Display::new(bytes, &STANDARD))),
            Datum::Date(days) => moment(out, date32_to_datetime(*days).map(|time| time.date()), "", days),
            Datum::Time(count, unit) => moment(out, time64ns_to_time(count * nanos_of(*unit)), "", count),
            &Datum::Timestamp { count, unit, nanos, utc } => {
                let nanos = i128::from(count) * i128::from(nanos_of(unit)) + i128::from(nanos);
                let time = DateTime::from_timestamp(
                    nanos.div_euclid(SECOND) as i64,
                    nanos.rem_euclid(SECOND) as u32,
                );
                moment(out, time.map(|time| time.naive_utc()), if utc { "Z" } else { "" }, count);
            }
            Datum::List(items) => nested(out, b"[]", items.iter().map(|item| (None, item))),
            Datum::Map(entries) => {
                nested(out, b"{}", entries.iter().map(|(key, value)| (Some(&**key), value)))
            }
            Datum::Record(names, fields) => {
                nested(out, b"{}", names.iter().map(|name| Some(&**name)).zip(fields))
            }
        }
    }
}

fn word(out: &mut Vec<u8>, word: impl Display) {
    let _ = write!(out, "{word}");
}

fn text(out: &mut Vec<u8>, text: &str) {
    let _ = serde_json::to_writer(out, text);
}

/// Writes a time as ISO 8601, or its number if it lies outside the calendar.
fn moment(out: &mut Vec<u8>, time: Option<impl std::fmt::Debug>, zone: &str, number: impl Display) {
    match time {
        Some(time) => word(out, format_args!("\"{time:?}{zone}\"")),
        None => word(out, number),
    }
}

fn nested<'a>(
    out: &mut Vec<u8>,
    brackets: &[u8; 2],
    items: impl Iterator<Item = (Option<&'a str>, &'a Datum<'a>)>,
) {
    out.push(brackets[0]);
    for (index, (name, value)) in items.enumerate() {
        if index > 0 {
            out.push(b',');
        }
        if let Some(name) = name {
            text(out, name);
            out.push(b':');
        }
        value.write(out);
    }
    out.push(brackets[1]);
}
