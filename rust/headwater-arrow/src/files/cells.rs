//! Reads numbers, booleans and dates as people write them in the fields of a table.
//!
//! Each function appends the value as JSON. After `None`, it may have appended a part.

use std::str::FromStr;

use crate::send::spelling;
use crate::values::iso_times::Moment;

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
/// With a plus sign, this many digits are a phone number.
const PHONE_DIGITS_MIN: usize = 7;

/// Which comes first in a date such as `01/02/2012`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DateOrder {
    /// 1 February.
    DayFirst,
    /// 2 January.
    MonthFirst,
}

impl FromStr for DateOrder {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "day-first" => Ok(Self::DayFirst),
            "month-first" => Ok(Self::MonthFirst),
            _ => Err(format!("expects \"day-first\" or \"month-first\", got \"{text}\"")),
        }
    }
}

/// Returns whether the text is an integer as JSON writes it.
#[inline]
pub(super) fn is_plain_integer(text: &[u8]) -> bool {
    match text.strip_prefix(b"-").unwrap_or(text) {
        [b'0'] => true,
        [b'1'..=b'9', rest @ ..] => rest.iter().all(u8::is_ascii_digit),
        _ => false,
    }
}

pub(super) fn boolean(text: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let word = ["true", "false"].into_iter().find(|word| text.eq_ignore_ascii_case(word.as_bytes()))?;
    out.extend_from_slice(word.as_bytes());
    Some(())
}

/// Reads a number whose decimal mark is `mark`. The other mark may group thousands. A leading zero marks an id.
pub(super) fn number(text: &[u8], mark: u8, out: &mut Vec<u8>) -> Option<()> {
    let (is_negative, rest) = match text {
        // The second one is the typographic minus.
        [b'-', rest @ ..] | [0xe2, 0x88, 0x92, rest @ ..] => (true, rest),
        [b'+', rest @ ..] if digits(rest).0.len() < PHONE_DIGITS_MIN => (false, rest),
        _ => (false, text),
    };
    if rest.eq_ignore_ascii_case(b"inf") || rest.eq_ignore_ascii_case(b"infinity") {
        spelling::double(out, if is_negative { f64::NEG_INFINITY } else { f64::INFINITY });
        return Some(());
    }
    let start = out.len();
    if is_negative {
        out.push(b'-');
    }
    let (whole, mut rest) = digits(rest);
    match whole {
        [] | [b'0'] => out.push(b'0'),
        [b'0', ..] => return None,
        _ => {
            out.extend_from_slice(whole);
            if whole.len() <= 3 && !rest.starts_with(&[mark]) {
                rest = thousands(rest, mark, out)?;
            }
        }
    }
    let (fraction, rest) = rest.strip_prefix(&[mark]).map_or((&rest[..0], rest), digits);
    if !fraction.is_empty() {
        out.push(b'.');
        out.extend_from_slice(fraction);
    } else if whole.is_empty() || text.ends_with(b",") {
        return None;
    }
    match rest {
        [] => Some(()),
        [b'e' | b'E', ..] => {
            out.extend_from_slice(rest);
            str::from_utf8(&out[start..]).ok()?.parse::<f64>().ok()?.is_finite().then_some(())
        }
        _ => None,
    }
}

/// Appends the groups of three digits at the start of `rest`, and returns what follows them.
fn thousands<'a>(mut rest: &'a [u8], mark: u8, out: &mut Vec<u8>) -> Option<&'a [u8]> {
    // Not the plain space, which also groups phone numbers and postal codes.
    let separators = [if mark == b'.' { "," } else { "." }, "\u{a0}", "\u{202f}"];
    while let Some(after) = separators.iter().find_map(|separator| rest.strip_prefix(separator.as_bytes())) {
        let (group, after) = digits(after);
        if group.len() != 3 {
            return None;
        }
        out.extend_from_slice(group);
        rest = after;
    }
    Some(rest)
}

/// Reads a date with an optional time, and appends it as a string in ISO 8601.
///
/// Unless the user has chosen the order, points mean that the day comes first.
pub(super) fn date(text: &[u8], order: DateOrder, is_chosen: bool, out: &mut Vec<u8>) -> Option<()> {
    out.push(b'"');
    let start = out.len();
    if Moment::parse(text).is_some() {
        out.extend_from_slice(text);
    } else {
        let time = calendar_day(text, order, is_chosen, out)?;
        if !time.is_empty() {
            time_of_day(time, out)?;
        }
        Moment::parse(&out[start..])?;
    }
    // One time has one spelling: with a `T`, and with seconds.
    if let Some(separator) = out.get_mut(start + "2012-01-02".len()) {
        *separator = b'T';
        let minutes_end = start + "2012-01-02T08:26".len();
        if out.get(minutes_end) != Some(&b':') {
            drop(out.splice(minutes_end..minutes_end, *b":00"));
        }
    }
    out.push(b'"');
    Some(())
}

/// A date as it is written, and the text after it.
struct DateParts<'a> {
    first: &'a [u8],
    second: &'a [u8],
    third: &'a [u8],
    separator: u8,
    rest: &'a [u8],
}

impl<'a> DateParts<'a> {
    fn of(text: &'a [u8]) -> Option<Self> {
        let (first, rest) = part(text);
        let (&separator, rest) = rest.split_first().filter(|(byte, _)| b"/.- ".contains(byte))?;
        let (second, rest) = part(rest);
        let after_comma = rest.strip_prefix(b", ").filter(|_| separator == b' ');
        let (third, rest) = digits(after_comma.or_else(|| rest.strip_prefix(&[separator]))?);
        Some(Self { first, second, third, separator, rest })
    }
}

/// What a year of two digits leaves open.
pub(super) struct ShortYear {
    /// The first number can be the year too, as in `13/01/12`.
    pub(super) may_be_first: bool,
    /// Excel reads it as a year of the 1900s, and POSIX as one of the 2000s.
    pub(super) has_unclear_century: bool,
}

impl ShortYear {
    /// Returns `None` if a valid date has a year of four digits.
    pub(super) fn of(date: &[u8]) -> Option<Self> {
        let parts = DateParts::of(date)?;
        let value = |part: &[u8]| str::from_utf8(part).ok()?.parse::<u16>().ok();
        if parts.third.len() != 2 || (parts.first.len() == 4 && value(parts.first).is_some()) {
            return None;
        }
        let year = value(parts.third)?;
        let has_month = value(parts.second).is_some_and(|month| month <= 12);
        Some(Self {
            may_be_first: parts.first.len() == 2 && has_month && (1..=31).contains(&year),
            has_unclear_century: (30..69).contains(&year),
        })
    }
}

/// Appends `YYYY-MM-DD`, and returns what follows the date.
fn calendar_day<'a>(
    text: &'a [u8],
    order: DateOrder,
    is_chosen: bool,
    out: &mut Vec<u8>,
) -> Option<&'a [u8]> {
    let DateParts { first, second, third, separator, rest } = DateParts::of(text)?;
    let named = month_number(second).map(|month| (month, first));
    let named = named.or_else(|| month_number(first).map(|month| (month, second)));
    let is_day_first = order == DateOrder::DayFirst || (separator == b'.' && !is_chosen);
    let [year, month, day]: [&[u8]; 3] = match &named {
        Some((month, day)) => [third, &month[..], *day],
        None if separator == b' ' => return None,
        None if first.len() == 4 => [first, second, third],
        None if is_day_first => [third, second, first],
        None => [third, first, second],
    };
    match year.len() {
        4 => {}
        // As in POSIX. `1.2.10` is a version.
        2 if separator != b'.' || (day.len() == 2 && month.len() == 2) => {
            out.extend_from_slice(if year < &b"69"[..] { b"20" } else { b"19" })
        }
        _ => return None,
    }
    out.extend_from_slice(year);
    for number in [month, day] {
        out.push(b'-');
        two_digits(number, out)?;
    }
    Some(rest)
}

/// Appends `THH:MM` and the rest of a time such as ` 8:26:05 PM`.
fn time_of_day(text: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let text = [", ", " ", "T"].iter().find_map(|separator| text.strip_prefix(separator.as_bytes()))?;
    let (hour, rest) = digits(text);
    out.push(b'T');
    let (before, suffix) = rest.split_at(rest.len().saturating_sub(2));
    let is_afternoon = suffix.eq_ignore_ascii_case(b"pm");
    if is_afternoon || suffix.eq_ignore_ascii_case(b"am") {
        let hour = str::from_utf8(hour).ok()?.parse::<u8>().ok().filter(|hour| *hour <= 12)?;
        let hour = hour % 12 + 12 * u8::from(is_afternoon);
        out.extend_from_slice(&[b'0' + hour / 10, b'0' + hour % 10]);
        out.extend_from_slice(before.trim_ascii_end());
    } else {
        two_digits(hour, out)?;
        out.extend_from_slice(rest);
    }
    Some(())
}

fn month_number(name: &[u8]) -> Option<[u8; 2]> {
    let is_it = |month: &&str| {
        name.eq_ignore_ascii_case(month.as_bytes()) || name.eq_ignore_ascii_case(&month.as_bytes()[..3])
    };
    let number = MONTHS.iter().position(is_it)? as u8 + 1;
    Some([b'0' + number / 10, b'0' + number % 10])
}

fn two_digits(number: &[u8], out: &mut Vec<u8>) -> Option<()> {
    match number {
        [one] => out.extend_from_slice(&[b'0', *one]),
        [_, _] => out.extend_from_slice(number),
        _ => return None,
    }
    Some(())
}

#[inline]
fn digits(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().position(|byte| !byte.is_ascii_digit()).unwrap_or(text.len()))
}

fn part(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().position(|byte| !byte.is_ascii_alphanumeric()).unwrap_or(text.len()))
}
