//! Finds a text in upper or lower case, in linear time. JSON is searched as it reads: `M\u00fcnchen` is `München`.

use memchr::{memchr, memchr_iter};
use regex::bytes::{Regex, RegexBuilder};

pub(crate) struct Text {
    pattern: Regex,
    /// Whether the user has typed a backslash, and so may be looking for an escape.
    has_backslash: bool,
    /// Whether a short escape, such as `\n`, can stand for a part of the text.
    has_escapable: bool,
}

impl Text {
    pub(crate) fn new(text: &str) -> Result<Self, regex::Error> {
        let resolved = regex::escape(&String::from_utf8_lossy(&unescaped(text.as_bytes())));
        let pattern = RegexBuilder::new(&format!("{}|{resolved}", regex::escape(text)))
            .case_insensitive(true)
            .build()?;
        let has_escapable = text.contains(|char| matches!(char, ..' ' | '"' | '\\' | '/'));
        Ok(Self { pattern, has_backslash: text.contains('\\'), has_escapable })
    }

    pub(crate) fn is_in(&self, bytes: &[u8]) -> bool {
        let is_in_bytes = self.pattern.is_match(bytes);
        let may_change = |at: usize| is_in_bytes || self.has_escapable || bytes.get(at + 1) == Some(&b'u');
        if !memchr_iter(b'\\', bytes).any(may_change) {
            return is_in_bytes;
        }
        // Other text can contain JSON, as a log line does, but also a path like `C:\temp`.
        let is_json = || serde_json::from_slice::<serde::de::IgnoredAny>(bytes).is_ok();
        let text = unescaped(bytes);
        // A string can contain JSON itself, as in an outbox table or a change event of MongoDB.
        self.pattern.is_match(&text)
            || memchr(b'\\', &text).is_some()
                && bytes.windows(3).any(|three| three == br#"{\""#)
                && self.pattern.is_match(&unescaped(&text))
            || is_in_bytes && (self.has_backslash || !is_json())
    }
}

/// Resolves the escapes of JSON, and keeps invalid ones.
fn unescaped(mut rest: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(rest.len());
    while let Some(at) = memchr(b'\\', rest) {
        let (character, length) = escape(&rest[at..]).unwrap_or(('\\', 1));
        out.extend_from_slice(&rest[..at]);
        out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        rest = &rest[at + length..];
    }
    out.extend_from_slice(rest);
    out
}

/// Returns the character of the escape at the start of `text`, and the length of the escape.
fn escape(text: &[u8]) -> Option<(char, usize)> {
    if let Some(index) = br#""\/bfnrt"#.iter().position(|letter| Some(letter) == text.get(1)) {
        return Some((b"\"\\/\x08\x0c\n\r\t"[index].into(), 2));
    }
    let unit = |six: &[u8; 6]| u16::from_str_radix(str::from_utf8(six.strip_prefix(br"\u")?).ok()?, 16).ok();
    let (escapes, _) = text.as_chunks();
    let character = char::decode_utf16(escapes.iter().map_while(unit)).next()?.ok()?;
    Some((character, 6 * character.len_utf16()))
}
