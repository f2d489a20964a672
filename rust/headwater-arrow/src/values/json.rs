//! A JSON reader that recovers from errors.
//!
//! The reader can find the end of a value even if its contents are invalid: a string ends at its closing quote, an
//! object at its closing brace, and anything else at the next comma, bracket or space. An invalid value therefore does
//! not affect others, and a field that is not selected is skipped without parsing it.
//!
//! Beyond the standard it accepts what Python writes: the words `Infinity`, `-Infinity` and `NaN`, and a byte order
//! mark at the start. `NaN` is how a missing value of pandas arrives, so the reader returns it as `null`.

use std::borrow::Cow;
use std::fmt;

use fearless_simd::{Level, dispatch};

use super::vectors::{self, Missing};
use super::{numbers, search};

/// Maximum number of characters of an invalid value in an error message.
const SHOWN_CHARS: usize = 200;
const INVALID_ESCAPE: &str = "invalid escape";

/// A position in JSON text.
pub(crate) struct Json<'a> {
    text: &'a [u8],
    at: usize,
}

/// The source text of one value, not parsed yet.
#[derive(Clone, Copy)]
pub(crate) enum Value<'a> {
    Text(Text<'a>),
    /// A number, `true`, `false`, `null`, or an invalid word.
    Word(&'a [u8]),
    /// An array or an object.
    Nested(&'a [u8]),
}

/// A string with its quotes and unresolved escapes.
#[derive(Clone, Copy)]
pub(crate) struct Text<'a> {
    quoted: &'a [u8],
    escaped: bool,
}

/// A syntax error and its position.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Malformed {
    problem: &'static str,
    // `None` at the end of the text.
    at: Option<usize>,
}

impl fmt::Display for Malformed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.at {
            Some(at) => write!(formatter, "{} at byte {}", self.problem, at + 1),
            None => write!(formatter, "{} at the end", self.problem),
        }
    }
}

impl From<Malformed> for String {
    fn from(malformed: Malformed) -> String {
        malformed.to_string()
    }
}

/// Appends a JSON value without its white space. The error says why `text` is not one.
pub(crate) fn compact_json(text: &[u8], out: &mut String) -> Result<(), String> {
    let mut json = Json::new(text);
    Ok(json.copy_to(out).and_then(|()| json.end())?)
}

/// Returns the error message for a value of the wrong type.
pub(crate) fn mismatch(expected: &str, value: &Value<'_>) -> String {
    format!("expected {expected}, got {}", shown(value))
}

/// Returns the source text of a value, shortened if necessary.
pub(crate) fn shown(value: &Value<'_>) -> String {
    let source = value.source();
    let start = String::from_utf8_lossy(&source[..source.len().min(4 * SHOWN_CHARS)]);
    match start.char_indices().nth(SHOWN_CHARS) {
        Some((end, _)) => format!("{}…", &start[..end]),
        None => start.into_owned(),
    }
}

/// Reads a number. One that is too large for `T` is a bad value, not infinity.
pub(crate) fn float<T: std::str::FromStr + Copy + Into<f64>>(
    value: &Value<'_>,
    narrowed: fn(f64) -> T,
) -> Option<T> {
    match value {
        Value::Word(word) if numbers::is_number(word) => {
            let number: T = std::str::from_utf8(word).ok()?.parse().ok()?;
            f64::is_finite(number.into()).then_some(number)
        }
        Value::Word(word) => numbers::not_finite(word).map(narrowed),
        Value::Text(text) => numbers::not_finite(text.plain()?).map(narrowed),
        Value::Nested(_) => None,
    }
}

impl<'a> Json<'a> {
    pub(crate) fn new(text: &'a [u8]) -> Json<'a> {
        let mark = if text.starts_with(b"\xef\xbb\xbf") { 3 } else { 0 };
        Json { text, at: mark }
    }

    /// Creates a reader at a position in `text`.
    #[inline]
    pub(crate) fn at(text: &'a [u8], at: usize) -> Json<'a> {
        Json { text, at }
    }

    /// Returns the current position, for [`Json::rewind`].
    pub(crate) fn position(&self) -> usize {
        self.at
    }

    pub(crate) fn rewind(&mut self, position: usize) {
        self.at = position;
    }

    pub(crate) fn malformed(&self, problem: &'static str) -> Malformed {
        Malformed { problem, at: (self.at < self.text.len()).then_some(self.at) }
    }

    /// Returns the next byte that is not whitespace.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        self.at = after_space(self.text, self.at);
        self.text.get(self.at).copied()
    }

    /// Skips `expected` if it comes next, and returns whether it did.
    #[inline]
    fn take(&mut self, expected: u8) -> bool {
        let found = self.peek() == Some(expected);
        self.at += usize::from(found);
        found
    }

    /// Returns whether a string comes next.
    pub(crate) fn at_text(&mut self) -> bool {
        self.peek() == Some(b'"')
    }

    /// Returns whether an object comes next.
    pub(crate) fn at_object(&mut self) -> bool {
        self.peek() == Some(b'{')
    }

    /// Enters an object. Returns whether it has fields; `None` if no object comes next.
    #[inline]
    pub(crate) fn open_object(&mut self) -> Option<bool> {
        self.take(b'{').then(|| !self.take(b'}'))
    }

    /// Enters an array. Returns whether it has elements; `None` if no array comes next.
    pub(crate) fn open_array(&mut self) -> Option<bool> {
        self.take(b'[').then(|| !self.take(b']'))
    }

    /// Called after a field's value. Returns whether another field follows.
    #[inline]
    pub(crate) fn more_fields(&mut self) -> Result<bool, Malformed> {
        match self.peek() {
            Some(b',') => {
                self.at += 1;
                Ok(true)
            }
            Some(b'}') => {
                self.at += 1;
                Ok(false)
            }
            _ => Err(self.malformed("expected `,` or `}`")),
        }
    }

    /// Called after an element. Returns whether another one follows.
    pub(crate) fn more_elements(&mut self) -> Result<bool, Malformed> {
        match self.peek() {
            Some(b',') => {
                self.at += 1;
                Ok(true)
            }
            Some(b']') => {
                self.at += 1;
                Ok(false)
            }
            _ => Err(self.malformed("expected `,` or `]`")),
        }
    }

    /// Reads the name of the next field and the colon.
    #[inline]
    pub(crate) fn name(&mut self) -> Result<Text<'a>, Malformed> {
        if self.peek() != Some(b'"') {
            return Err(self.malformed("expected a field name"));
        }
        let name = self.text()?;
        if self.take(b':') { Ok(name) } else { Err(self.malformed("expected `:`")) }
    }

    /// Skips a null if it comes next, and returns whether it did.
    #[inline]
    pub(crate) fn null(&mut self) -> bool {
        if !matches!(self.peek(), Some(b'n' | b'N')) {
            return false;
        }
        let word = word(&self.text[self.at..]);
        let found = matches!(word, b"null" | b"NaN");
        self.at += if found { word.len() } else { 0 };
        found
    }

    /// Reads an infinity, if one comes next. The caller has ruled out a null.
    pub(crate) fn infinity(&mut self) -> Option<&'a str> {
        self.peek();
        let word = word(&self.text[self.at..]);
        numbers::not_finite(word)?;
        self.at += word.len();
        str::from_utf8(word).ok()
    }

    /// Skips the next value if `length_of` finds it at the start of the remaining text. Returns whether it did.
    #[inline]
    pub(crate) fn skip_with(&mut self, length_of: impl FnOnce(&[u8]) -> Option<usize>) -> bool {
        self.peek();
        let length = length_of(&self.text[self.at..]);
        self.at += length.unwrap_or(0);
        length.is_some()
    }

    /// Skips the next value if it is an ASCII string without escapes that `accepts`. Returns whether it did.
    #[inline]
    pub(crate) fn skip_ascii_text(&mut self, accepts: impl FnOnce(&[u8]) -> bool) -> bool {
        self.skip_with(|rest| {
            let text = ascii_text(rest, 0)?;
            accepts(text.as_bytes()).then_some(text.len() + 2)
        })
    }

    /// Reads the next value if it is a string with the valid JSON of an array or an object, and returns that JSON.
    pub(crate) fn nested_in_text(&mut self) -> Option<Cow<'a, str>> {
        let mut ahead = Json::at(self.text, self.at);
        let Value::Text(text) = ahead.value().ok()? else { return None };
        let inner = text.resolve().ok().filter(|inner| inner.trim_start().starts_with(['{', '[']))?;
        compact_json(inner.as_bytes(), &mut String::new()).ok()?;
        self.at = ahead.at;
        Some(inner)
    }

    /// Reads the next value of any type.
    #[inline]
    pub(crate) fn value(&mut self) -> Result<Value<'a>, Malformed> {
        match self.peek() {
            Some(b'"') => self.text().map(Value::Text),
            Some(b'{') => self.nested(b'{', b'}').map(Value::Nested),
            Some(b'[') => self.nested(b'[', b']').map(Value::Nested),
            _ => self.word().map(Value::Word),
        }
    }

    /// Checks that only whitespace follows.
    pub(crate) fn end(&mut self) -> Result<(), Malformed> {
        if self.peek().is_none() { Ok(()) } else { Err(self.malformed("trailing characters")) }
    }

    #[inline]
    fn word(&mut self) -> Result<&'a [u8], Malformed> {
        let word = word(&self.text[self.at..]);
        if word.is_empty() {
            return Err(self.malformed("expected a value"));
        }
        self.at += word.len();
        Ok(if word == b"NaN" { b"null" } else { word })
    }

    /// Reads a string; the current byte is its opening quote.
    #[inline]
    fn text(&mut self) -> Result<Text<'a>, Malformed> {
        let start = self.at;
        let mut escaped = false;
        let mut at = start + 1;
        loop {
            let Some(found) = search::find(self.text, at, *b"\"\\") else {
                self.at = self.text.len();
                return Err(self.malformed("expected `\"`"));
            };
            if self.text[found] == b'"' {
                at = found;
                break;
            }
            escaped = true;
            at = found + 2;
        }
        self.at = at + 1;
        Ok(Text { quoted: &self.text[start..self.at], escaped })
    }

    /// Reads up to the bracket that closes the current one. Brackets of the other kind are not checked.
    fn nested(&mut self, open: u8, close: u8) -> Result<&'a [u8], Malformed> {
        let start = self.at;
        let end = vectors::nested_end(self.text, start, [open, close]);
        self.at = *end.as_ref().unwrap_or(&self.text.len());
        match end {
            Ok(end) => Ok(&self.text[start..end]),
            Err(Missing::Quote) => Err(self.malformed("expected `\"`")),
            Err(Missing::Bracket) if close == b'}' => Err(self.malformed("expected `}`")),
            Err(Missing::Bracket) => Err(self.malformed("expected `]`")),
        }
    }

    /// Appends the next value to `out` as JSON without whitespace. Not recursive, so any depth is possible.
    pub(crate) fn copy_to(&mut self, out: &mut String) -> Result<(), Malformed> {
        let mut closing: Vec<char> = Vec::new();
        loop {
            match self.peek() {
                Some(open @ (b'{' | b'[')) => {
                    let close = if open == b'{' { '}' } else { ']' };
                    self.at += 1;
                    out.push(open.into());
                    if !self.take(close as u8) {
                        closing.push(close);
                        self.copy_name(close, out)?;
                        continue;
                    }
                    out.push(close);
                }
                Some(b'"') => {
                    let text = self.text()?;
                    self.copy_text(text, out)?;
                }
                _ => self.copy_word(out)?,
            }
            while let Some(&close) = closing.last() {
                if if close == '}' { self.more_fields()? } else { self.more_elements()? } {
                    out.push(',');
                    self.copy_name(close, out)?;
                    break;
                }
                out.push(close);
                closing.pop();
            }
            if closing.is_empty() {
                return Ok(());
            }
        }
    }

    /// Copies the name of the next field if the enclosing value is an object.
    fn copy_name(&mut self, close: char, out: &mut String) -> Result<(), Malformed> {
        if close == '}' {
            let name = self.name()?;
            self.copy_text(name, out)?;
            out.push(':');
        }
        Ok(())
    }

    fn copy_text(&mut self, text: Text<'a>, out: &mut String) -> Result<(), Malformed> {
        match text.resolve().map_err(|problem| self.malformed(problem))? {
            Cow::Borrowed(plain) => out.extend(["\"", plain, "\""]),
            Cow::Owned(resolved) => out.push_str(&serde_json::Value::from(resolved).to_string()),
        }
        Ok(())
    }

    fn copy_word(&mut self, out: &mut String) -> Result<(), Malformed> {
        let start = self.at;
        let word = self.word()?;
        match std::str::from_utf8(word) {
            Ok(text) if matches!(text, "null" | "true" | "false") || numbers::is_number(word) => {
                out.push_str(text);
            }
            // Written as a string, as is usual in standard JSON.
            Ok(text) if numbers::not_finite(word).is_some() => {
                out.extend(["\"", text, "\""]);
            }
            _ => {
                self.at = start;
                return Err(self.malformed("expected a value"));
            }
        }
        Ok(())
    }
}

/// Returns the contents of the string at `at`, if it is ASCII without escapes.
pub(crate) fn ascii_text(text: &[u8], at: usize) -> Option<&str> {
    if text.get(at) != Some(&b'"') {
        return None;
    }
    let contents = dispatch!(Level::new(), simd => vectors::plain_ascii(simd, text, at + 1));
    (text.get(at + 1 + contents.len()) == Some(&b'"')).then_some(contents)
}

/// Returns the position of the first byte from `at` on that is not whitespace.
#[inline(always)]
pub(crate) fn after_space(text: &[u8], mut at: usize) -> usize {
    while let Some(b' ' | b'\n' | b'\r' | b'\t') = text.get(at) {
        at += 1;
    }
    at
}

/// Returns the text up to the next byte that ends a word.
#[inline]
fn word(text: &[u8]) -> &[u8] {
    let ends = |byte: &u8| *byte <= b' ' || matches!(byte, b',' | b':' | b'"' | b'[' | b']' | b'{' | b'}');
    &text[..text.iter().position(ends).unwrap_or(text.len())]
}

impl<'a> Value<'a> {
    /// Returns the source text of the value.
    pub(crate) fn source(&self) -> &'a [u8] {
        match self {
            Value::Text(text) => text.quoted,
            Value::Word(source) | Value::Nested(source) => source,
        }
    }
}

impl<'a> Text<'a> {
    /// Returns the contents without quotes, if they have no escapes.
    #[inline]
    pub(crate) fn plain(&self) -> Option<&'a [u8]> {
        (!self.escaped).then(|| self.inner())
    }

    fn inner(&self) -> &'a [u8] {
        &self.quoted[1..self.quoted.len() - 1]
    }

    /// Returns the string with escapes resolved.
    pub(crate) fn resolve(&self) -> Result<Cow<'a, str>, &'static str> {
        if !self.escaped {
            return checked(self.inner()).map(Cow::Borrowed);
        }
        let mut out = String::with_capacity(self.quoted.len());
        self.resolve_to(&mut out)?;
        Ok(Cow::Owned(out))
    }

    /// Appends the string to `out`. After an error, part of it may have been appended.
    #[inline]
    pub(crate) fn resolve_to(&self, out: &mut String) -> Result<(), &'static str> {
        let mut rest = self.inner();
        if self.escaped {
            while let Some(at) = search::find(rest, 0, *b"\\") {
                out.push_str(checked(&rest[..at])?);
                let (char, length) = escape(&rest[at + 1..])?;
                out.push(char);
                rest = &rest[at + 1 + length..];
            }
        }
        out.push_str(checked(rest)?);
        Ok(())
    }
}

/// Checks that the text may appear unescaped in a string.
#[inline]
fn checked(bytes: &[u8]) -> Result<&str, &'static str> {
    // No early exit, so that the compiler can vectorize the loop.
    if bytes.iter().fold(false, |found, byte| found | (*byte < b' ')) {
        return Err("control character");
    }
    std::str::from_utf8(bytes).map_err(|_| "invalid UTF-8")
}

/// Returns the character for the escape after a backslash, and the length of the escape.
#[inline(always)]
pub(crate) fn escape(text: &[u8]) -> Result<(char, usize), &'static str> {
    const CHARS: [u8; 256] = {
        let mut chars = [0; 256];
        let letters = br#""\/bfnrt"#;
        let mut at = 0;
        while at < letters.len() {
            chars[letters[at] as usize] = b"\"\\/\x08\x0c\n\r\t"[at];
            at += 1;
        }
        chars
    };
    match text.first().map(|letter| CHARS[usize::from(*letter)]) {
        Some(char @ 1..) => Ok((char.into(), 1)),
        _ => unicode_escape(text),
    }
}

/// Decodes `uXXXX` or a surrogate pair. Writers produce unpaired surrogates when they cut text within a character.
#[inline(always)]
fn unicode_escape(text: &[u8]) -> Result<(char, usize), &'static str> {
    let unit = code_unit(text).ok_or(INVALID_ESCAPE)?;
    if (0xd800..0xdc00).contains(&unit)
        && let Some(low @ 0xdc00..0xe000) = text[5..].strip_prefix(b"\\").and_then(code_unit)
    {
        let pair = 0x1_0000 + ((unit - 0xd800) << 10) + (low - 0xdc00);
        return Ok((char::from_u32(pair).ok_or(INVALID_ESCAPE)?, 11));
    }
    Ok((char::from_u32(unit).ok_or("an unpaired surrogate")?, 5))
}

/// Returns the number in `uXXXX`.
#[inline(always)]
fn code_unit(text: &[u8]) -> Option<u32> {
    // A table, because a branch between digits and letters would be hard to predict.
    const VALUES: [i8; 256] = {
        let mut values = [-1; 256];
        let mut byte = 0;
        while byte < values.len() {
            if let Some(value) = (byte as u8 as char).to_digit(16) {
                values[byte] = value as i8;
            }
            byte += 1;
        }
        values
    };
    let digits = text.strip_prefix(b"u")?.first_chunk::<4>()?;
    digits.iter().fold(0, |unit, digit| unit << 4 | i32::from(VALUES[usize::from(*digit)])).try_into().ok()
}
