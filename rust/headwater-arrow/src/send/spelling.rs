//! Appends single values as JSON, so that a value is spelled the same in a row of a table and in any other object.
//!
//! Times are counted in nanoseconds. Writing to a `Vec` cannot fail, so the results of `write!` are dropped.

use std::fmt::Debug;
use std::io::Write;

use arrow_array::temporal_conversions::{date32_to_datetime, time64ns_to_time};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chrono::DateTime;
use lexical_core::{FormattedSize, ToLexical};

pub use super::keys::float_key;
use crate::values::encoding::{DAY, DAYS, SECOND};
use crate::values::search::plain_end;

/// A time that a scan would not read back: it is outside the years 1 to 9999, or a time of day outside a day.
#[derive(Debug)]
pub struct OutOfRange;

/// Appends a string.
#[inline]
pub fn text(out: &mut Vec<u8>, text: &str) {
    if plain_end(text.as_bytes(), 0) < text.len() {
        drop(serde_json::to_writer(out, text));
        return;
    }
    out.push(b'"');
    out.extend_from_slice(text.as_bytes());
    out.push(b'"');
}

/// Appends bytes as a string in base64.
pub fn bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(b'"');
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    let written = STANDARD.encode_slice(bytes, &mut out[start..]).unwrap_or(0);
    out.truncate(start + written);
    out.push(b'"');
}

/// Appends an integer.
pub fn integer(out: &mut Vec<u8>, value: i64) {
    number(out, value);
}

/// Appends a double with the fewest digits that identify it. NaN and the infinities are strings.
pub fn double(out: &mut Vec<u8>, value: f64) {
    match value {
        f64::INFINITY => out.extend_from_slice(b"\"Infinity\""),
        f64::NEG_INFINITY => out.extend_from_slice(b"\"-Infinity\""),
        _ if value.is_nan() => out.extend_from_slice(b"\"NaN\""),
        _ => number(out, value),
    }
}

/// Like [`double`], for a float of 32 bits, which needs fewer digits.
pub fn float(out: &mut Vec<u8>, value: f32) {
    if value.is_finite() { number(out, value) } else { double(out, value.into()) }
}

fn number(out: &mut Vec<u8>, value: impl ToLexical) {
    let mut buffer = [0; f64::FORMATTED_SIZE_DECIMAL];
    out.extend_from_slice(lexical_core::write(value, &mut buffer));
}

/// Appends a time since 1970, with `Z` if it has a time zone.
///
/// # Errors
/// It is outside the years 1 to 9999.
pub fn timestamp(out: &mut Vec<u8>, nanos: i128, has_zone: bool) -> Result<(), OutOfRange> {
    if !DAYS.contains(&nanos.div_euclid(DAY)) {
        return Err(OutOfRange);
    }
    let time = DateTime::from_timestamp(nanos.div_euclid(SECOND) as i64, nanos.rem_euclid(SECOND) as u32);
    iso_8601(out, &time.ok_or(OutOfRange)?.naive_utc(), if has_zone { "Z" } else { "" });
    Ok(())
}

/// Appends a date, given in days since 1970.
///
/// # Errors
/// It is outside the years 1 to 9999.
pub fn date(out: &mut Vec<u8>, days: i32) -> Result<(), OutOfRange> {
    let midnight = date32_to_datetime(days).filter(|_| DAYS.contains(&days.into()));
    iso_8601(out, &midnight.ok_or(OutOfRange)?.date(), "");
    Ok(())
}

/// Appends a time since midnight.
///
/// # Errors
/// It is outside the day.
pub fn time_of_day(out: &mut Vec<u8>, nanos: i64) -> Result<(), OutOfRange> {
    iso_8601(out, &time64ns_to_time(nanos).ok_or(OutOfRange)?, "");
    Ok(())
}

/// Appends a duration in ISO 8601. Its seconds must fit into 64 bits.
pub fn duration(out: &mut Vec<u8>, nanos: i128) {
    let duration = jiff::SignedDuration::new((nanos / SECOND) as i64, (nanos % SECOND) as i32);
    drop(write!(out, "\"{duration}\""));
}

/// Appends a date or a time of chrono, whose `Debug` format is ISO 8601 with only the necessary digits.
pub(super) fn iso_8601(out: &mut Vec<u8>, time: &impl Debug, suffix: &str) {
    drop(write!(out, "\"{time:?}{suffix}\""));
}
