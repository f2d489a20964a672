//! Recognizes the dates and timestamps of ISO 8601 in JSON strings.
//!
//! Only `2024-05-01` and `2024-05-01T09:00[:00[.123456789]][Z|+02[[:]00]]` count, also with a space for the `T`. A
//! chosen type accepts more forms, but inference must not take an id or a version for a time.

use std::ops::RangeInclusive;

use arrow_array::types::Date32Type;
use arrow_cast::parse::Parser;
use arrow_schema::DataType;
use chrono::{Datelike, NaiveDate};
use serde::{Deserialize, Serialize};

use super::scalar::Scalar;

/// The years that 64 bits of nanoseconds cover in every time zone.
const NANOSECOND_YEARS: RangeInclusive<i32> = 1678..=2261;

/// What the strings of a field name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    Date,
    Local,
    Zoned,
    /// Only some have a zone. A timestamp column would have to invent one for the others.
    PartlyZoned,
}

/// The properties of a field's dates and timestamps that determine its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Times {
    kind: Kind,
    /// Microseconds would drop digits of some.
    needs_nanos: bool,
    /// The column can count nanoseconds.
    pub(crate) allows_nanos: bool,
}

impl Times {
    /// Returns the properties of one string; `None` if it is not a valid date or timestamp.
    #[inline]
    pub(crate) fn of(text: &[u8]) -> Option<Times> {
        let (day, rest) = text.split_at_checked("2024-05-01".len())?;
        let day = calendar_day(day).filter(|day| day.year() > 0)?;
        let allows_nanos = NANOSECOND_YEARS.contains(&day.year());
        let (fraction, zone) = match rest {
            [] => return Some(Times { kind: Kind::Date, needs_nanos: false, allows_nanos }),
            [b'T' | b' ', time @ ..] => fraction_and_zone(time)?,
            _ => return None,
        };
        let kind = match (zone, (day.year(), day.ordinal())) {
            ([], _) => Kind::Local,
            (b"Z" | b"+00:00", _) => Kind::Zoned,
            // In UTC, these can lie outside the years 1 to 9999.
            ([b'+', ..], (1, 1)) | ([b'-', ..], (9999, 365)) => return None,
            ([b'+' | b'-', offset @ ..], _) if is_offset(offset) => Kind::Zoned,
            _ => return None,
        };
        Some(Times { kind, needs_nanos: fraction.iter().skip(6).any(|digit| *digit != b'0'), allows_nanos })
    }

    /// Combines the properties of two sets of strings.
    pub(crate) fn and(self, other: Times) -> Times {
        let kind = match (self.kind, other.kind) {
            (one, other) if one == other => one,
            (Kind::Date | Kind::Local, Kind::Date | Kind::Local) => Kind::Local,
            _ => Kind::PartlyZoned,
        };
        Times {
            kind,
            needs_nanos: self.needs_nanos || other.needs_nanos,
            allows_nanos: self.allows_nanos && other.allows_nanos,
        }
    }

    /// Returns the type of the times. It has microseconds if nanoseconds are not needed, or not possible.
    pub(crate) fn data_type(self) -> DataType {
        let nanos = self.needs_nanos && self.allows_nanos;
        match self.kind {
            Kind::Date => DataType::Date32,
            Kind::Local | Kind::Zoned => {
                Scalar::Timestamp { nanos, utc: self.kind == Kind::Zoned }.data_type()
            }
            Kind::PartlyZoned => DataType::Utf8,
        }
    }
}

/// Returns the type of PostgreSQL for a string of plain JSON.
pub fn sql_type_of_text(text: &str) -> &'static str {
    match Times::of(text.as_bytes()).map(|times| times.kind) {
        Some(Kind::Date) => "date",
        Some(Kind::Local) => "timestamp",
        Some(Kind::Zoned) => "timestamptz",
        _ => "text",
    }
}

/// Returns the days since 1970 of `YYYY-MM-DD`.
pub(crate) fn date(text: &str) -> Option<i32> {
    let bytes = text.as_bytes();
    (bytes.len() == 10 && bytes[4] == b'-' && bytes[7] == b'-').then(|| Date32Type::parse(text))?
}

#[inline]
fn calendar_day(text: &[u8]) -> Option<NaiveDate> {
    let [_, _, _, _, b'-', _, _, b'-', _, _] = text else { return None };
    NaiveDate::from_ymd_opt(number(&text[..4])? as i32, number(&text[5..7])?, number(&text[8..])?)
}

/// Checks a time of day. Returns the digits after its point, and what follows the time.
fn fraction_and_zone(time: &[u8]) -> Option<(&[u8], &[u8])> {
    let rest = skip_below(60, skip_below(24, time)?.strip_prefix(b":")?)?;
    let Some(seconds) = rest.strip_prefix(b":") else { return Some((&[], rest)) };
    let rest = skip_below(60, seconds)?;
    let Some(fraction) = rest.strip_prefix(b".") else { return Some((&[], rest)) };
    let length = fraction.iter().take_while(|byte| byte.is_ascii_digit()).count();
    (1..=9).contains(&length).then(|| fraction.split_at(length))
}

fn is_offset(text: &[u8]) -> bool {
    match skip_below(24, text) {
        None => false,
        Some([]) => true,
        Some([b':', minutes @ ..] | minutes) => matches!(skip_below(60, minutes), Some([])),
    }
}

/// Returns what follows a number of two digits, if that is below `limit`.
fn skip_below(limit: u32, text: &[u8]) -> Option<&[u8]> {
    let (digits, rest) = text.split_at_checked(2)?;
    (number(digits)? < limit).then_some(rest)
}

#[inline]
fn number(digits: &[u8]) -> Option<u32> {
    digits.iter().try_fold(0, |number, digit| Some(number * 10 + char::from(*digit).to_digit(10)?))
}
