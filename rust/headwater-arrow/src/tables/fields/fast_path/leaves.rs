//! Reads the usual values without nested fields.
//!
//! Each function checks a value, and appends it to the `content` of its column if there is one. It returns the end of the
//! value at `at`, or the length of the one with which a `window` begins. The caller checks what follows. After `None`,
//! nothing was appended, and the general code can try.

use arrow_schema::TimeUnit;
use fearless_simd::Simd;

use super::Record;
use super::hour::Hour;
use super::text::{read_json, read_string, word_end};
use crate::tables::fields::Content;
use crate::tables::fields::primitives::Leaf;
use crate::tables::fields::row_state::RowState;
use crate::values::decimal::{Mantissa, WideDecimal};
use crate::values::iso_times::{Moment, Times};
use crate::values::json::ascii_text;
use crate::values::numbers::Numbers;
use crate::values::time_zone::Zone;
use crate::values::vectors::{ShortText, Window, plain_text};

#[inline(always)]
pub(super) fn number<S: Simd>(
    simd: S,
    window: &Window,
    known: &Option<Numbers>,
    content: Option<&mut Content>,
) -> Option<usize> {
    let mantissa = Mantissa::find(simd, window)?;
    let is_covered = match known {
        Some(known) => known.cover_short(mantissa),
        None => !mantissa.has_exponent(),
    };
    if is_covered && content.is_none() {
        return Some(mantissa.length);
    }
    let (number, length) = mantissa.decimal()?;
    if !is_covered
        && let Some(known) = known
        && !known.cover(number)
    {
        return None;
    }
    match content {
        None => {}
        Some(Content::Leaf(Leaf::Longs(longs))) => longs.values.push(number.long()?),
        Some(Content::Leaf(Leaf::Doubles(doubles))) => doubles.values.push(number.double()?.0),
        Some(Content::Leaf(Leaf::Ints(ints))) => ints.values.push(number.long()?.try_into().ok()?),
        Some(_) => return None,
    }
    Some(length)
}

#[inline(never)]
pub(super) fn decimal(
    record: &mut Record<'_>,
    at: usize,
    known: Option<Numbers>,
    (precision, scale): (u8, i8),
    content: Option<&mut Content>,
) -> Option<usize> {
    let (number, end) = WideDecimal::parse(record.text, at)?;
    if known.is_some_and(|known| !known.cover_wide(number)) {
        return None;
    }
    match content {
        None => {}
        Some(Content::Leaf(Leaf::Decimals(decimals))) => {
            decimals.values.push(number.scaled(precision, scale)?)
        }
        Some(_) => return None,
    }
    Some(end)
}

/// Reads a string without escapes. `window` begins at `at`.
#[inline(always)]
pub(super) fn plain_string<S: Simd>(
    simd: S,
    (text, at): (&[u8], usize),
    window: &Window,
    content: Option<&mut Content>,
) -> Option<usize> {
    let strings = match content {
        None => None,
        Some(Content::Leaf(Leaf::Strings(strings))) => Some(strings),
        Some(_) => return None,
    };
    if let Some(short) = ShortText::find(simd, window) {
        if let Some(strings) = strings {
            strings.push_short(short).ok()?;
        }
        return Some(short.len() + 2);
    }
    if window[0] != b'"' {
        return None;
    }
    let long = plain_text(simd, text, at + 1)?;
    if text.get(at + 1 + long.len()) != Some(&b'"') {
        return None;
    }
    if let Some(strings) = strings {
        strings.push_str(long).ok()?;
    }
    Some(long.len() + 2)
}

pub(super) fn string(text: &[u8], at: usize, content: Option<&mut Content>) -> Option<usize> {
    with_text(text, at, content, read_string)
}

/// Reads a number or a boolean for a column of strings.
pub(super) fn word_as_text(text: &[u8], at: usize, content: Option<&mut Content>) -> Option<usize> {
    with_text(text, at, content, |text, at, out| {
        let end = word_end(text, at).filter(|_| text[at] != b'n')?;
        if let Some(out) = out {
            out.push_str(str::from_utf8(&text[at..end]).ok()?);
        }
        Some(end)
    })
}

/// Reads any value but null for a column of JSON text.
pub(super) fn json_text(text: &[u8], at: usize, content: Option<&mut Content>) -> Option<usize> {
    // A null may also follow after spaces.
    text.get(at).filter(|first| **first > b' ' && !matches!(first, b'n' | b'N'))?;
    with_text(text, at, content, read_json)
}

/// Lets `read` write the next string of a column.
#[inline(never)]
fn with_text(
    text: &[u8],
    at: usize,
    content: Option<&mut Content>,
    read: impl FnOnce(&[u8], usize, Option<&mut String>) -> Option<usize>,
) -> Option<usize> {
    match content {
        None => read(text, at, None),
        Some(Content::Leaf(Leaf::Strings(strings))) => strings.push_with(|out| read(text, at, Some(out))),
        Some(_) => None,
    }
}

/// Reads a timestamp of the same hour as an earlier one.
#[inline(always)]
pub(super) fn time_in_hour<S: Simd>(
    simd: S,
    window: &Window,
    hour: &Hour,
    timestamps: &Option<(TimeUnit, Zone)>,
    content: Option<&mut Content>,
    state: &mut RowState,
) -> Option<usize> {
    let length = hour.length(simd, window)?;
    if let Some(content) = content {
        push_moment(hour.moment(window)?, timestamps, content, state)?;
    }
    Some(length)
}

pub(super) fn time(
    record: &mut Record<'_>,
    at: usize,
    known: Option<Times>,
    hour: &mut Hour,
    timestamps: &Option<(TimeUnit, Zone)>,
    content: Option<&mut Content>,
) -> Option<usize> {
    let plain = ascii_text(record.text, at)?;
    let moment = Moment::parse(plain.as_bytes())?;
    if known.is_some_and(|known| known.and(moment.times) != known) {
        return None;
    }
    let end = at + plain.len() + 2;
    hour.note(&record.text[at..end], moment);
    if let Some(content) = content {
        push_moment(moment, timestamps, content, record.state)?;
    }
    Some(end)
}

#[inline(always)]
fn push_moment(
    moment: Moment,
    timestamps: &Option<(TimeUnit, Zone)>,
    content: &mut Content,
    state: &mut RowState,
) -> Option<()> {
    match (content, timestamps) {
        (Content::Leaf(Leaf::Ints(days)), None) => days.values.push(moment.days()?),
        (Content::Leaf(Leaf::Longs(counts)), Some((unit, zone)))
            if zone.needs_no_rules(moment.has_zone()) =>
        {
            let (count, is_rounded) = moment.count(*unit)?;
            counts.values.push(count);
            state.is_rounded |= is_rounded;
        }
        _ => return None,
    }
    Some(())
}

#[inline(always)]
pub(super) fn boolean(window: &Window, content: Option<&mut Content>) -> Option<usize> {
    let is_true = window.starts_with(b"true");
    let is_false = window.starts_with(b"false");
    // Not `||`: a branch on the value itself would be hard to predict.
    if !(is_true | is_false) {
        return None;
    }
    if let Some(Content::Leaf(Leaf::Booleans(booleans))) = content {
        booleans.0.append(is_true);
    }
    Some(4 + usize::from(is_false))
}
