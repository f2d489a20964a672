//! Reads the usual values without nested fields.
//!
//! Each function checks the value at `at`, appends it to the `content` of its column if there is one, and returns its
//! end. The caller checks what follows. After `None`, nothing was appended, and the general code can try.

use arrow_schema::TimeUnit;

use super::Record;
use super::hour::Hour;
use super::text::{read_json, read_string, word_end};
use crate::tables::fields::Content;
use crate::tables::fields::primitives::Leaf;
use crate::values::decimal::{Decimal, WideDecimal};
use crate::values::iso_times::{Moment, Times};
use crate::values::json::ascii_text;
use crate::values::numbers::Numbers;
use crate::values::search::eight_bytes;
use crate::values::time_zone::Zone;

#[inline(always)]
pub(super) fn number(
    record: &mut Record<'_>,
    at: usize,
    known: Option<Numbers>,
    content: Option<&mut Content>,
) -> Option<usize> {
    let (number, end) = Decimal::parse(record.text, at)?;
    if known.is_some_and(|known| !known.cover(number)) {
        return None;
    }
    match content {
        None => {}
        Some(Content::Leaf(Leaf::Longs(longs))) => longs.values.push(number.long()?),
        Some(Content::Leaf(Leaf::Doubles(doubles))) => doubles.values.push(number.double()?.0),
        Some(Content::Leaf(Leaf::Ints(ints))) => ints.values.push(number.long()?.try_into().ok()?),
        Some(_) => return None,
    }
    Some(end)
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

#[inline(always)]
pub(super) fn string(text: &[u8], at: usize, content: Option<&mut Content>) -> Option<usize> {
    let Some(plain) = ascii_text(text, at) else { return with_text(text, at, content, read_string) };
    match content {
        None => {}
        Some(Content::Leaf(Leaf::Strings(strings))) => strings.push_str(plain).ok()?,
        Some(_) => return None,
    }
    Some(at + plain.len() + 2)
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

#[inline(never)]
pub(super) fn time(
    record: &mut Record<'_>,
    at: usize,
    known: Option<Times>,
    hour: &mut Hour,
    timestamps: Option<&(TimeUnit, Zone)>,
    content: Option<&mut Content>,
) -> Option<usize> {
    let (moment, end) = match hour.read(record.text, at) {
        Some(found) => found,
        None => {
            let plain = ascii_text(record.text, at)?;
            let moment = Moment::parse(plain.as_bytes())?;
            if known.is_some_and(|known| known.and(moment.times) != known) {
                return None;
            }
            let end = at + plain.len() + 2;
            hour.note(&record.text[at..end], moment);
            (moment, end)
        }
    };
    match (content, timestamps) {
        (None, _) => {}
        (Some(Content::Leaf(Leaf::Ints(days))), None) => days.values.push(moment.days()?),
        (Some(Content::Leaf(Leaf::Longs(counts))), Some((unit, zone)))
            if zone.needs_no_rules(moment.has_zone()) =>
        {
            let (count, is_rounded) = moment.count(*unit)?;
            counts.values.push(count);
            record.state.is_rounded |= is_rounded;
        }
        _ => return None,
    }
    Some(end)
}

#[inline(always)]
pub(super) fn boolean(text: &[u8], at: usize, content: Option<&mut Content>) -> Option<usize> {
    let bytes = eight_bytes(text, at).to_le_bytes();
    let is_true = bytes.starts_with(b"true");
    let is_false = bytes.starts_with(b"false");
    // Not `||`: a branch on the value itself would be hard to predict.
    if !(is_true | is_false) {
        return None;
    }
    if let Some(Content::Leaf(Leaf::Booleans(booleans))) = content {
        booleans.0.append(is_true);
    }
    Some(at + 4 + usize::from(is_false))
}
