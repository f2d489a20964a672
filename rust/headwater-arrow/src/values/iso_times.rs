//! Recognizes the dates and timestamps of ISO 8601 in JSON strings.
//!
//! Only `2024-05-01` and `2024-05-01T09:00[:00[.123456789]][Z|+02[[:]00]]` count, also with a space for the `T`. A
//! chosen type accepts more forms, but inference must not take an id or a version for a time.

use std::ops::RangeInclusive;

use arrow_array::types::Date32Type;
use arrow_cast::parse::Parser;
use arrow_schema::{DataType, TimeUnit};
use chrono::{Datelike, NaiveDate};

use super::scalar::Scalar;
use super::search::{POWERS_OF_TEN, append_digits};

/// The years that 64 bits of nanoseconds cover in every time zone.
const NANOSECOND_YEARS: RangeInclusive<i32> = 1678..=2261;

/// Whether the strings of a field are dates, or timestamps with or without a zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Date,
    Local,
    Zoned,
    /// Only some have a zone. A timestamp column would have to invent one for the others.
    PartlyZoned,
}

/// The properties of a field's dates and timestamps that determine its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Times {
    pub(crate) kind: Kind,
    /// Microseconds would drop digits of some.
    pub(crate) needs_nanos: bool,
    /// The column can count nanoseconds.
    pub(crate) allows_nanos: bool,
}

/// A date or a timestamp.
#[derive(Clone, Copy)]
pub(crate) struct Moment {
    pub(crate) times: Times,
    day: NaiveDate,
    /// Since the start of the day; in UTC if the text has a zone.
    seconds: i32,
    nanos: u32,
}

impl Moment {
    /// Returns `None` if the text is not a valid date or timestamp.
    #[inline(always)]
    pub(crate) fn parse(text: &[u8]) -> Option<Moment> {
        let (day, rest) = text.split_at_checked("2024-05-01".len())?;
        let day = calendar_day(day).filter(|day| day.year() > 0)?;
        let (seconds, nanos, zone) = match rest {
            [] => (0, 0, rest),
            [b'T' | b' ', time @ ..] => time_of_day(time)?,
            _ => return None,
        };
        let (kind, offset) = match (zone, (day.year(), day.ordinal())) {
            ([], _) => (if rest.is_empty() { Kind::Date } else { Kind::Local }, 0),
            (b"Z" | b"+00:00", _) => (Kind::Zoned, 0),
            // In UTC, these can lie outside the years 1 to 9999.
            ([b'+', ..], (1, 1)) | ([b'-', ..], (9999, 365)) => return None,
            ([b'+', offset @ ..], _) => (Kind::Zoned, offset_seconds(offset)?),
            ([b'-', offset @ ..], _) => (Kind::Zoned, -offset_seconds(offset)?),
            _ => return None,
        };
        let needs_nanos = nanos % 1000 != 0;
        let allows_nanos = NANOSECOND_YEARS.contains(&day.year());
        Some(Moment {
            times: Times { kind, needs_nanos, allows_nanos },
            day,
            seconds: seconds - offset,
            nanos,
        })
    }

    /// Returns the moment that is `seconds` later, with another fraction of a second. It keeps its [`Times`].
    #[inline(always)]
    pub(crate) fn shifted(self, seconds: i32, nanos: u32) -> Moment {
        Moment { seconds: self.seconds + seconds, nanos, ..self }
    }

    pub(crate) fn has_zone(self) -> bool {
        self.times.kind == Kind::Zoned
    }

    /// Returns the days since 1970, if it is a date.
    #[inline]
    pub(crate) fn days(self) -> Option<i32> {
        (self.times.kind == Kind::Date).then(|| self.day.to_epoch_days())
    }

    /// Returns the time since 1970 in `unit`, and whether that drops digits.
    #[inline(always)]
    pub(crate) fn count(self, unit: TimeUnit) -> Option<(i64, bool)> {
        let seconds = i64::from(self.day.to_epoch_days()) * 86_400 + i64::from(self.seconds);
        let in_unit = |per_second: u32| {
            let nanos_per_unit = 1_000_000_000 / per_second;
            let count =
                seconds.checked_mul(per_second.into())?.checked_add((self.nanos / nanos_per_unit).into())?;
            Some((count, !self.nanos.is_multiple_of(nanos_per_unit)))
        };
        match unit {
            TimeUnit::Second => in_unit(1),
            TimeUnit::Millisecond => in_unit(1_000),
            TimeUnit::Microsecond => in_unit(1_000_000),
            TimeUnit::Nanosecond => in_unit(1_000_000_000),
        }
    }
}

impl Times {
    /// Returns the properties of one string; `None` if it is not a valid date or timestamp.
    pub(crate) fn of(text: &[u8]) -> Option<Times> {
        Moment::parse(text).map(|moment| moment.times)
    }

    /// Combines the properties of two sets of strings.
    #[inline]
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

#[inline(always)]
fn calendar_day(text: &[u8]) -> Option<NaiveDate> {
    let (century, rest) = two_digits(text, 100)?;
    let (year, rest) = two_digits(rest, 100)?;
    let (month, rest) = two_digits(rest.strip_prefix(b"-")?, 100)?;
    let (day, _) = two_digits(rest.strip_prefix(b"-")?, 100)?;
    NaiveDate::from_ymd_opt(100 * century + year, month as u32, day as u32)
}

/// Reads a time of day. Returns its seconds, its further nanoseconds, and what follows it.
#[inline(always)]
fn time_of_day(time: &[u8]) -> Option<(i32, u32, &[u8])> {
    let (hour, rest) = two_digits(time, 24)?;
    let (minute, rest) = two_digits(rest.strip_prefix(b":")?, 60)?;
    let seconds = 3600 * hour + 60 * minute;
    let Some(rest) = rest.strip_prefix(b":") else { return Some((seconds, 0, rest)) };
    let (second, rest) = two_digits(rest, 60)?;
    let Some(rest) = rest.strip_prefix(b".") else { return Some((seconds + second, 0, rest)) };
    let start = time.len() - rest.len();
    let (fraction, end) = append_digits(0, time, start);
    let missing = 9usize.checked_sub(end - start).filter(|_| end > start)?;
    Some((seconds + second, (fraction * POWERS_OF_TEN[missing]) as u32, &time[end..]))
}

/// Reads `02`, `0200` or `02:00`.
fn offset_seconds(text: &[u8]) -> Option<i32> {
    match two_digits(text, 24)? {
        (hours, []) => Some(3600 * hours),
        (hours, [b':', minutes @ ..] | minutes) => two_digits(minutes, 60)
            .filter(|(_, rest)| rest.is_empty())
            .map(|(minutes, _)| 3600 * hours + 60 * minutes),
    }
}

/// Reads a number of two digits that is below `limit`, and returns it with what follows.
#[inline(always)]
fn two_digits(text: &[u8], limit: i32) -> Option<(i32, &[u8])> {
    let [tens @ b'0'..=b'9', ones @ b'0'..=b'9', rest @ ..] = text else { return None };
    Some((i32::from(10 * (tens - b'0') + (ones - b'0')), rest)).filter(|(number, _)| *number < limit)
}
