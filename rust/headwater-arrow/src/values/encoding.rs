//! Times, dates and decimals that JSON values contain in another form than the usual text.
//!
//! A number in a timestamp column counts from 1970. Its unit is that of the type, as in `timestamp[ms]`. A plain
//! `timestamp` names no unit, and writers use all four, so there the size of the number decides. That only works in a
//! range of years; other numbers are rejected instead of being read as the wrong time.

use std::collections::HashMap;
use std::ops::{Range, RangeInclusive};

use arrow_array::types::Decimal128Type;
use arrow_buffer::i256;
use arrow_cast::parse::parse_decimal;
use arrow_schema::{DataType, Field, TimeUnit};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::numbers::{integer, is_number};

/// The key in the metadata of a field: `s`, `ms`, `us` or `ns` for a timestamp, or [`BASE64`] for a decimal.
const KEY: &str = "headwater.encoding";
/// Kafka Connect's encoding of decimals: the unscaled value in big-endian two's complement, as base64.
pub(crate) const BASE64: &str = "base64";
/// The name of Arrow's extension type for JSON text.
const JSON_EXTENSION: &str = "arrow.json";
/// The key in the metadata of a JSON field whose type comes from inference.
const INFERRED_KEY: &str = "headwater.inferred";
/// The key in the metadata of a table's `long` column that holds durations. Its value is their unit.
const DURATION_KEY: &str = "headwater.duration";

/// The memory for the two members of a decimal of variable scale.
const SCALED_DECIMAL_BYTES_MAX: usize = 8 << 10;
/// The names of the units, and their length in nanoseconds.
const UNITS: [(&str, i128); 4] = [("s", SECOND), ("ms", 1_000_000), ("us", 1_000), ("ns", 1)];
pub(crate) const SECOND: i128 = 1_000_000_000;
pub(crate) const DAY: i128 = 86_400 * SECOND;
/// The years 1980 to 2199. No number lies in this range in two units, and 9999-12-31, the usual stand-in for "never",
/// lies in it in none.
const UNAMBIGUOUS: Range<i128> = 315_532_800 * SECOND..7_258_118_400 * SECOND;
/// The years 1 to 9999, in days since 1970.
pub(crate) const DAYS: RangeInclusive<i128> = -719_162..=2_932_896;

/// Returns the encoding that a field declares.
pub(crate) fn of(field: &Field) -> Option<&str> {
    field.metadata().get(KEY).map(String::as_str)
}

/// Returns the field with this encoding.
pub(crate) fn declare(field: Field, encoding: &str) -> Field {
    field.with_metadata(HashMap::from([(KEY.to_owned(), encoding.to_owned())]))
}

/// Returns the name of a unit.
pub(crate) fn unit_name(unit: TimeUnit) -> &'static str {
    match unit {
        TimeUnit::Second => "s",
        TimeUnit::Millisecond => "ms",
        TimeUnit::Microsecond => "us",
        TimeUnit::Nanosecond => "ns",
    }
}

/// Returns the length of a unit in nanoseconds.
pub(crate) fn unit_nanos(name: &str) -> Option<i128> {
    UNITS.iter().find(|(unit, _)| *unit == name).map(|(_, nanos)| *nanos)
}

/// Returns the length of one of Arrow's units in nanoseconds.
#[inline]
pub(crate) fn nanos_of(unit: TimeUnit) -> i64 {
    match unit {
        TimeUnit::Second => 1_000_000_000,
        TimeUnit::Millisecond => 1_000_000,
        TimeUnit::Microsecond => 1_000,
        TimeUnit::Nanosecond => 1,
    }
}

/// Returns whether a string field holds JSON text.
pub(crate) fn is_json(field: &Field) -> bool {
    field.extension_type_name() == Some(JSON_EXTENSION)
}

/// Returns a field that holds JSON text.
pub(crate) fn json_field(name: &str) -> Field {
    let metadata = [("ARROW:extension:name", JSON_EXTENSION), ("ARROW:extension:metadata", "")];
    let metadata = metadata.map(|(key, value)| (key.to_owned(), value.to_owned()));
    Field::new(name, DataType::Utf8, true).with_metadata(HashMap::from(metadata))
}

/// Returns a field that holds JSON text, and that the user has not chosen. Spark reads it as a string.
pub(crate) fn inferred_json_field(name: &str) -> Field {
    let mut field = json_field(name);
    field.metadata_mut().insert(INFERRED_KEY.to_owned(), "true".to_owned());
    field
}

/// Returns whether a field of a table holds durations, as numbers of microseconds.
pub(crate) fn is_stored_duration(field: &Field) -> bool {
    field.metadata().contains_key(DURATION_KEY)
}

/// Returns the field in which a table stores durations. Its metadata tells them from numbers with another unit.
pub(crate) fn stored_duration_field(name: &str) -> Field {
    let metadata = HashMap::from([(DURATION_KEY.to_owned(), "us".to_owned())]);
    Field::new(name, DataType::Int64, true).with_metadata(metadata)
}

/// Returns the usual text of a UUID; `None` unless it has 16 bytes.
pub(crate) fn uuid_text(bytes: &[u8]) -> Option<String> {
    let mut text = format!("{:032x}", u128::from_be_bytes(bytes.try_into().ok()?));
    [20, 16, 12, 8].into_iter().for_each(|at| text.insert(at, '-'));
    Some(text)
}

/// Reverses [`uuid_text`], also for upper case.
pub(crate) fn uuid_bytes(text: &[u8]) -> Option<[u8; 16]> {
    let text = str::from_utf8(text).ok()?;
    let bytes = u128::from_str_radix(&text.replace('-', ""), 16).ok()?.to_be_bytes();
    uuid_text(&bytes)?.eq_ignore_ascii_case(text).then_some(bytes)
}

/// Declares the unit of a timestamp field, so that it stays if the type changes. Microseconds are the unit of a plain
/// `timestamp`, so they declare nothing.
pub(crate) fn with_unit(field: Field) -> Field {
    match (field.data_type(), of(&field)) {
        (DataType::Timestamp(unit, _), None) if *unit != TimeUnit::Microsecond => {
            let unit = unit_name(*unit);
            declare(field, unit)
        }
        _ => field,
    }
}

/// Returns the nanoseconds since 1970 that a number stands for, in a unit of `unit_nanos` or by its size.
pub(crate) fn time(number: &[u8], unit_nanos: Option<i128>) -> Option<i128> {
    let text = str::from_utf8(number).ok().filter(|_| is_number(number))?;
    let billionths = parse_decimal::<Decimal128Type>(text, 29, 9).ok()?;
    let in_unit = |nanos: i128| billionths.checked_mul(nanos).map(|product| product.div_euclid(SECOND));
    match unit_nanos {
        Some(nanos) => in_unit(nanos).filter(|time| DAYS.contains(&time.div_euclid(DAY))),
        None if billionths == 0 => Some(0),
        None => UNITS.iter().filter_map(|(_, nanos)| in_unit(*nanos)).find(|time| UNAMBIGUOUS.contains(time)),
    }
}

/// Returns the days since 1970 that a number stands for: itself, or the day of a time at midnight UTC.
pub(crate) fn date(number: &[u8]) -> Option<i32> {
    let midnight = || time(number, None).filter(|time| time % DAY == 0).map(|time| time / DAY);
    integer(number).filter(|days| DAYS.contains(days)).or_else(midnight)?.try_into().ok()
}

/// Returns a [`BASE64`] decimal as the text of a number.
pub(crate) fn decimal(encoded: &str, scale: i64) -> Option<String> {
    Some(format!("{}e{}", unscaled(&STANDARD.decode(encoded).ok()?)?, scale.checked_neg()?))
}

/// Reads an integer in big-endian two's complement.
pub(crate) fn unscaled(bytes: &[u8]) -> Option<i256> {
    let mut wide = [if *bytes.first()? < 0x80 { 0 } else { 0xff }; 32];
    wide[32usize.checked_sub(bytes.len())?..].copy_from_slice(bytes);
    Some(i256::from_be_bytes(wide))
}

/// Returns Debezium's decimal of variable scale, `{"scale": 2, "value": "BNI="}`, as the text of a number.
pub(crate) fn scaled_decimal(object: &[u8]) -> Option<String> {
    let object = headwater_schema::parse_json_within(object, SCALED_DECIMAL_BYTES_MAX).ok()?;
    decimal(object.get("value")?.as_str()?, object.get("scale")?.as_i64()?)
}

/// Returns whether a column whose unit has `column_nanos` drops digits of a valid time. Like [`time`], it reads an
/// integer in a unit of `unit_nanos` or by its size. The last digits of a float are noise, and do not count.
pub(crate) fn loses_digits(time: &[u8], unit_nanos: Option<i128>, column_nanos: i64) -> bool {
    let dropped = column_nanos.ilog10() as usize;
    if time.iter().skip(1).all(u8::is_ascii_digit) {
        let by_size = || 18usize.saturating_sub(time.len()).next_multiple_of(3);
        let absent = unit_nanos.map_or_else(by_size, |nanos| nanos.ilog10() as usize);
        return time.iter().rev().take(dropped.saturating_sub(absent)).any(|digit| *digit != b'0');
    }
    let Some(point) = time.iter().rposition(|byte| *byte == b'.') else { return false };
    let fraction = time[point + 1..].iter().take_while(|byte| byte.is_ascii_digit());
    fraction.skip(9 - dropped).any(|digit| *digit != b'0') && time.contains(&b':')
}
