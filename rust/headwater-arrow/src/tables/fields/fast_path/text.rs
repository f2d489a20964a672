//! Checks JSON text in one pass, and copies it if there is an `out`. After `None`, `out` may have a part of it.

use std::ops::Range;

use fearless_simd::{Level, Simd, dispatch};

use crate::values::decimal::Decimal;
use crate::values::json::{Json, after_space, ascii_text, escape};
use crate::values::search::{eight_bytes, utf8};
use crate::values::vectors::plain_text;

/// The general code, which is not recursive, reads the values below this level.
const DEPTH_MAX: usize = 32;

/// Returns the hash of the key in this range. The bytes around it do not matter.
#[inline(always)]
pub(super) fn hash_of(text: &[u8], Range { mut start, end }: Range<usize>) -> u64 {
    // Any odd number with well mixed bits will do. This one is 2^64 divided by the golden ratio.
    const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
    const ONES_AND_ZEROS: &[u8] = [[u8::MAX; 16], [0; 16]].as_flattened();
    let mix = |hash: u64, bytes: u64| {
        let product = u128::from(hash ^ bytes) * u128::from(FACTOR);
        product as u64 ^ (product >> 64) as u64
    };
    let mut hash = !FACTOR;
    while end - start > 16 {
        hash = mix(hash, eight_bytes(text, start));
        start += 8;
    }
    // Most keys have up to sixteen bytes, and their hash has no branch that depends on their length.
    let masks = &ONES_AND_ZEROS[16 - (end - start)..];
    let masked = |at| eight_bytes(text, start + at) & eight_bytes(masks, at);
    mix(mix(hash, masked(0)), masked(8))
}

/// Reads the string at `at` and resolves its escapes. Returns its end.
pub(super) fn read_string(text: &[u8], at: usize, out: Option<&mut String>) -> Option<usize> {
    dispatch!(Level::new(), simd => read_string_with(simd, text, at, out))
}

#[inline(always)]
fn read_string_with<S: Simd>(simd: S, text: &[u8], at: usize, mut out: Option<&mut String>) -> Option<usize> {
    let mut at = (text.get(at) == Some(&b'"')).then_some(at + 1)?;
    loop {
        let plain = match *text.get(at)? {
            b'"' => return Some(at + 1),
            b'\\' => {
                let (char, length) = escape(&text[at + 1..]).ok()?;
                out.iter_mut().for_each(|out| out.push(char));
                at += 1 + length;
                continue;
            }
            ..b' ' => return None,
            _ => plain_text(simd, text, at)?,
        };
        out.iter_mut().for_each(|out| out.push_str(plain));
        at += plain.len();
    }
}

/// Returns the end of the usual number, the boolean or the null at `at`. The caller must check what follows it.
#[inline(always)]
pub(super) fn word_end(text: &[u8], at: usize) -> Option<usize> {
    match eight_bytes(text, at).to_le_bytes() {
        [b'n', b'u', b'l', b'l', ..] | [b't', b'r', b'u', b'e', ..] => Some(at + 4),
        [b'f', b'a', b'l', b's', b'e', ..] => Some(at + 5),
        _ => Decimal::parse(text, at).map(|(_, end)| end),
    }
}

/// Reads the value at `at` like [`Json::copy_to`], and returns its end. The caller must check what follows it.
pub(super) fn read_json(text: &[u8], at: usize, out: Option<&mut String>) -> Option<usize> {
    let mut copier = Copier { text, at, copied: at, out };
    copier.value(0)?;
    copier.flush()?;
    Some(copier.at)
}

/// Copies the parts of a value that need no change in as few pieces as possible.
struct Copier<'a> {
    text: &'a [u8],
    at: usize,
    /// The text from here up to `at` is valid, and still has to be copied.
    copied: usize,
    out: Option<&'a mut String>,
}

impl Copier<'_> {
    #[inline]
    fn flush(&mut self) -> Option<()> {
        if let Some(out) = &mut self.out {
            out.push_str(utf8(&self.text[self.copied..self.at])?);
        }
        Some(())
    }

    /// Leaves out spaces, and returns the byte after them.
    #[inline(always)]
    fn peek(&mut self) -> Option<u8> {
        if *self.text.get(self.at)? <= b' ' {
            self.flush()?;
            self.at = after_space(self.text, self.at);
            self.copied = self.at;
        }
        self.text.get(self.at).copied()
    }

    #[inline(always)]
    fn take(&mut self, expected: u8) -> Option<()> {
        (self.peek()? == expected).then(|| self.at += 1)
    }

    #[inline(always)]
    fn value(&mut self, depth: usize) -> Option<()> {
        match self.peek()? {
            b'"' => self.string(),
            b'{' if depth < DEPTH_MAX => self.nested(b'}', depth + 1),
            b'[' if depth < DEPTH_MAX => self.nested(b']', depth + 1),
            _ => word_end(self.text, self.at).map(|end| self.at = end).or_else(|| self.rewrite()),
        }
    }

    fn nested(&mut self, close: u8, depth: usize) -> Option<()> {
        self.at += 1;
        let mut more = self.peek()? != close;
        while more {
            if close == b'}' {
                self.peek()?;
                self.string()?;
                self.take(b':')?;
            }
            self.value(depth)?;
            more = self.take(b',').is_some();
        }
        self.take(close)
    }

    #[inline(always)]
    fn string(&mut self) -> Option<()> {
        ascii_text(self.text, self.at).map(|plain| self.at += plain.len() + 2).or_else(|| self.other_string())
    }

    #[inline(never)]
    fn other_string(&mut self) -> Option<()> {
        let end = read_string(self.text, self.at, None)?;
        // Each of the other escapes is the only way to write its character.
        let may_change = |pair: &[u8]| matches!(pair, [b'\\', b'u' | b'/']);
        if self.out.is_some() && self.text[self.at..end].windows(2).any(may_change) {
            return self.rewrite();
        }
        self.at = end;
        Some(())
    }

    /// Lets the general code copy the next value.
    #[inline(never)]
    fn rewrite(&mut self) -> Option<()> {
        self.flush()?;
        let mut json = Json::at(self.text, self.at);
        json.copy_to(self.out.as_deref_mut().unwrap_or(&mut String::new())).ok()?;
        self.at = json.position();
        self.copied = json.position();
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;
    use crate::values::json::Value;

    /// Returns valid JSON, in which a few bytes may be replaced.
    fn texts() -> impl Strategy<Value = Vec<u8>> {
        let string =
            r#""([a-z /\x7f]{1,9}|[é語😀]|\\["\\/bfnrt]|\\u00(0a|1f|22|e9)|\\ud83d(\\ude00)?){0,4}""#;
        let word = r"null|true|false|NaN|-?[0-9]{1,21}(\.[0-9]{1,3})?([eE]-?[0-9]{1,3})?";
        let value = prop_oneof![string, word].prop_recursive(3, 12, 3, move |inner| {
            let member =
                (string, " ?: ?", inner.clone()).prop_map(|(key, colon, value)| key + &colon + &value);
            prop_oneof![
                (vec(inner, 0..3), " ?,\n?").prop_map(|(items, comma)| format!("[{}]", items.join(&comma))),
                (vec(member, 0..3), " ?").prop_map(|(all, gap)| format!("{{{gap}{}{gap}}}", all.join(","))),
            ]
        });
        let damage = vec((0usize..60, select(b"{}[]\",:\\ \x01\xffx1".to_vec())), 0..2);
        (value, select(vec![0, 0, 0, DEPTH_MAX - 1]), damage).prop_map(|(value, depth, damage)| {
            let mut text = ["[".repeat(depth), value, "]".repeat(depth)].concat().into_bytes();
            damage
                .into_iter()
                .for_each(|(at, byte)| text.get_mut(at).into_iter().for_each(|old| *old = byte));
            text
        })
    }

    proptest! {
            #![proptest_config(ProptestConfig::with_cases(1000))]
            #[test]
            fn text_is_read_as_by_the_general_code(text in texts()) {
    let mut json = Json::new(&text);
    let mut expected = String::new();
    let mut found = String::new();
                let is_valid = json.copy_to(&mut expected).is_ok() && json.position() == text.len();
                prop_assert_eq!(read_json(&text, 0, None) == Some(text.len()), is_valid);
                prop_assert_eq!(read_json(&text, 0, Some(&mut found)) == Some(text.len()), is_valid);
                prop_assert!(!is_valid || found == expected, "{found} for {expected}");
                if let (Some(b'"'), Ok(Value::Text(string))) = (text.first(), Json::new(&text).value()) {
                    found.clear();
                    let found = read_string(&text, 0, Some(&mut found)).map(|_| found);
                    prop_assert_eq!(found, string.resolve().ok().map(String::from));
                }
            }
        }
}
