//! Appends single values as JSON, so that a value is spelled the same in a row of a table and in any other object.
//!
//! Times are counted in nanoseconds. Writing to a `Vec` cannot fail, so the results of `write!` are dropped.

use std::fmt::Debug;
use std::io::Write;
use std::ops::Range;

use arrow_array::temporal_conversions::{date32_to_datetime, time64ns_to_time};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chrono::{DateTime, Datelike, Timelike};
use lexical_core::ToLexical;

pub use super::keys::float_key;
use crate::values::encoding::{DAY, DAYS, SECOND};
use crate::values::search::has_special;

/// Magnitudes that both zmij and lexical write without an exponent. zmij is faster, but spells exponents differently.
const PLAIN: Range<f64> = 1e-4..1e9;

/// A time that a scan would not read back: it is outside the years 1 to 9999, or a time of day outside a day.
#[derive(Debug)]
pub struct OutOfRange;

/// Appends a string.
#[inline]
pub fn text(out: &mut Vec<u8>, text: &str) {
    if !plain_text(out, text.as_bytes()) {
        escaped_text(out, text);
    }
}

/// Appends a string if it needs no escapes, and returns whether it did.
///
/// Most strings are short, and a loop over bytes or a call of `memcpy` would take most of their time. So this checks
/// and copies whole words, of which the last one overlaps the one before it.
#[inline(always)]
fn plain_text(out: &mut Vec<u8>, text: &[u8]) -> bool {
    let length = text.len();
    out.reserve(length + 2);
    let room = &mut out.spare_capacity_mut()[..length + 2];
    room[0].write(b'"');
    room[length + 1].write(b'"');
    let mut copy = |at: usize, bytes: &[u8]| {
        room[at + 1..][..bytes.len()].write_copy_of_slice(bytes);
    };
    let needs_escapes = if let Some(last) = text.last_chunk::<8>() {
        let mut found = has_special(*last);
        for (index, word) in text.as_chunks::<8>().0.iter().enumerate() {
            found |= has_special(*word);
            copy(8 * index, word);
        }
        copy(length - 8, last);
        found
    } else if let (Some(first), Some(last)) = (text.first_chunk::<4>(), text.last_chunk::<4>()) {
        copy(0, first);
        copy(length - 4, last);
        let word = u64::from(u32::from_le_bytes(*first)) << 32 | u64::from(u32::from_le_bytes(*last));
        has_special(word.to_le_bytes())
    } else if length > 0 {
        let mut word = [b' '; 8];
        for (index, at) in [0, length / 2, length - 1].into_iter().enumerate() {
            word[index] = text[at];
            copy(at, &[text[at]]);
        }
        has_special(word)
    } else {
        false
    };
    if !needs_escapes {
        // SAFETY: both quotes are written, and the copies cover all bytes between them.
        unsafe { out.set_len(out.len() + length + 2) };
    }
    !needs_escapes
}

#[inline(never)]
fn escaped_text(out: &mut Vec<u8>, text: &str) {
    drop(serde_json::to_writer(out, text));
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
#[inline]
pub fn integer(out: &mut Vec<u8>, value: i64) {
    number(out, value);
}

/// Appends a double with the fewest digits that identify it. NaN and the infinities are strings.
pub fn double(out: &mut Vec<u8>, value: f64) {
    match value {
        _ if PLAIN.contains(&value.abs()) => plain_number(out, value),
        f64::INFINITY => out.extend_from_slice(b"\"Infinity\""),
        f64::NEG_INFINITY => out.extend_from_slice(b"\"-Infinity\""),
        _ if value.is_nan() => out.extend_from_slice(b"\"NaN\""),
        _ => number(out, value),
    }
}

/// Like [`double`], for a float of 32 bits, which needs fewer digits.
pub fn float(out: &mut Vec<u8>, value: f32) {
    match value {
        _ if PLAIN.contains(&f64::from(value.abs())) => plain_number(out, value),
        _ if value.is_finite() => number(out, value),
        _ => double(out, value.into()),
    }
}

#[inline]
fn plain_number(out: &mut Vec<u8>, value: impl zmij::Float) {
    out.extend_from_slice(zmij::Buffer::new().format_finite(value).as_bytes());
}

/// Writes in place, because a copy of the digits would have to wait for each of them.
#[inline]
fn number<T: ToLexical>(out: &mut Vec<u8>, value: T) {
    let start = out.len();
    out.resize(start + T::FORMATTED_SIZE_DECIMAL, 0);
    let length = lexical_core::write(value, &mut out[start..]).len();
    out.truncate(start + length);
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
    let time = time.ok_or(OutOfRange)?.naive_utc();
    let fields = [time.year() as u32, time.month(), time.day(), time.hour(), time.minute(), time.second()];
    calendar_time(out, fields, time.nanosecond(), has_zone);
    Ok(())
}

/// Like [`timestamp`], for the six fields from the year to the second. The fraction has 0, 3, 6 or 9 digits.
pub fn calendar_time(out: &mut Vec<u8>, fields: [u32; 6], nanos: u32, has_zone: bool) {
    let mut text = *b"\"0000-00-00T00:00:00.000000000";
    let mut put = |end: usize, digits: usize, mut number: u32| {
        for digit in text[end - digits..end].iter_mut().rev() {
            *digit = b'0' + (number % 10) as u8;
            number /= 10;
        }
    };
    put(5, 4, fields[0]);
    for (index, field) in fields.into_iter().enumerate().skip(1) {
        put(5 + 3 * index, 2, field);
    }
    put(30, 9, nanos);
    let length = match nanos {
        0 => 20,
        _ if nanos.is_multiple_of(1_000_000) => 24,
        _ if nanos.is_multiple_of(1_000) => 27,
        _ => 30,
    };
    out.extend_from_slice(&text[..length]);
    if has_zone {
        out.push(b'Z');
    }
    out.push(b'"');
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
