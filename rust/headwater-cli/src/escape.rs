//! Backslash escapes in separators and formats: `\n`, `\t`, `\r`, `\0`, `\\`, `\xHH`.

/// The bytes of an argument after unescaping. A separate type, because clap treats `Vec` as a repeatable argument.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Unescaped(pub(crate) Vec<u8>);

/// Parses an argument with escapes; it may be empty.
pub(crate) fn argument(text: &str) -> Result<Unescaped, String> {
    unescape(text).map(Unescaped)
}

/// Replaces the escapes in `text`.
pub(crate) fn unescape(text: &str) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some(index) = rest.find('\\') {
        bytes.extend_from_slice(&rest.as_bytes()[..index]);
        let (byte, after) = escape(&rest[index + 1..])?;
        bytes.push(byte);
        rest = after;
    }
    bytes.extend_from_slice(rest.as_bytes());
    Ok(bytes)
}

/// Returns the byte that an escape stands for, and the text that follows it. `after` starts after the backslash.
fn escape(after: &str) -> Result<(u8, &str), String> {
    let byte = match after.bytes().next() {
        Some(b'n') => b'\n',
        Some(b't') => b'\t',
        Some(b'r') => b'\r',
        Some(b'0') => 0,
        Some(b'\\') => b'\\',
        Some(b'x') => {
            let digits =
                after.get(1..3).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
            let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
            return byte
                .map(|byte| (byte, &after[3..]))
                .ok_or_else(|| "`\\x` needs two hexadecimal digits".to_owned());
        }
        _ => return Err("unknown escape; expected `\\n`, `\\t`, `\\r`, `\\0`, `\\\\` or `\\xHH`".to_owned()),
    };
    Ok((byte, &after[1..]))
}

/// Parses a separator of at least one byte.
pub(crate) fn separator(text: &str) -> Result<Unescaped, String> {
    let bytes = unescape(text)?;
    if bytes.is_empty() { Err("a separator cannot be empty".to_owned()) } else { Ok(Unescaped(bytes)) }
}

/// Parses a delimiter of exactly one byte.
pub(crate) fn delimiter(text: &str) -> Result<u8, String> {
    match unescape(text)?[..] {
        [byte] => Ok(byte),
        _ => Err("expected one byte".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_are_replaced() {
        assert_eq!(unescape(r"a\tb\n\0\\\x7fü").as_deref(), Ok("a\tb\n\0\\\u{7f}ü".as_bytes()));
        for bad in [r"\", r"\q", r"\x", r"\x1", r"\xzz", r"\x+1", r"\xü"] {
            assert!(unescape(bad).is_err(), "{bad}");
        }
        assert_eq!(delimiter(r"\0"), Ok(0));
        assert!(delimiter("ab").is_err());
        assert!(separator("").is_err());
    }
}
