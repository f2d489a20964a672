//! Parses Java properties files, such as `client.properties` and `server.properties`.
//!
//! Comments start with `#` or `!`. Key and value are separated by `=`, `:` or blanks. A backslash at the end of a line
//! continues it on the next one. Escapes are `\t`, `\n`, `\r`, `\f` and `\uXXXX`; before any other character the
//! backslash is dropped.
//!
//! Unlike Java, this rejects a line with stray text before its name. Java would read that text as an unknown setting,
//! and so ignore the real one, which may turn on security.

use headwater_error::{Explain, Explanation};

/// What to do about a file with the wrong encoding.
pub(super) const ENCODING_HINT: &str = "save the whole file as UTF-8";
/// What to do about a name for which [`is_name`] does not hold.
pub const NAME_HINT: &str =
    "write `name=value`, with nothing before the name: no other word, quote or invisible character";
/// The usual line breaks, and those that copied text can have. Editors on Windows may start a file with a byte order
/// mark, and two such files may have been joined.
const LINE_BREAKS: [char; 5] = ['\n', '\r', '\u{2028}', '\u{2029}', '\u{feff}'];

/// Returns the text of a file.
///
/// # Errors
/// If it is not in UTF-8, or has a zero byte.
pub fn decode(bytes: &[u8]) -> Result<&str, Explanation> {
    // What PowerShell appends has zero bytes, and could become part of a comment instead of turning on security.
    let text = str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
    text.ok_or_else(|| "it is not text in UTF-8".with_hint(ENCODING_HINT))
}

/// Returns the key and value of every entry, in file order.
///
/// # Errors
/// Names the line of an invalid escape or name, but not its text, which may be part of a password.
pub fn parse(text: &str) -> Result<Vec<(String, String)>, Explanation> {
    let mut pairs = Vec::new();
    let text = text.replace("\r\n", "\n").replace("\n\u{feff}", "\n");
    let mut lines = text.trim_start_matches('\u{feff}').split(LINE_BREAKS).enumerate();
    while let Some((number, line)) = lines.next() {
        let mut entry = line.trim_start().to_owned();
        if entry.is_empty() || entry.starts_with(['#', '!']) {
            continue;
        }
        while is_continued(&entry) {
            entry.pop();
            let Some((_, next)) = lines.next() else { break };
            entry.push_str(next.trim_start());
        }
        let (key, value) = split(&entry);
        let unescaped = |text| unescape(text).map_err(|why| format!("line {}: {why}", number + 1));
        let name = unescaped(key)?;
        if !is_setting(&entry, &name) {
            let hint =
                format!("{NAME_HINT}; a comment starts with `#`, and a line that continues ends with `\\`");
            return Err(format!("line {} is not a setting", number + 1).with_hint(&hint));
        }
        pairs.push((name, unescaped(value)?));
    }
    Ok(pairs)
}

/// Returns whether a text only has the characters of the names of settings.
pub fn is_name(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// Returns whether an entry starts with the name of its setting. A word without a dot or a value, such as `[default]`,
/// cannot hide a setting.
fn is_setting(entry: &str, name: &str) -> bool {
    let (key, _) = split(entry);
    if key == entry.trim_end() {
        return !name.contains('.');
    }
    name.starts_with(char::is_alphabetic) && is_name(name) && !starts_with_stray_word(entry)
}

/// Returns whether an entry is like `export a.b=c`: a word, and then what seems to be an entry of its own.
fn starts_with_stray_word(entry: &str) -> bool {
    let (word, _) = split(entry);
    let rest = entry[word.len()..].trim();
    let (name, _) = split(rest);
    // `acks all` and `listeners SSL://:9093` are settings.
    let is_entry = name.contains(['.', '_']) || rest.contains(['=', ' ', '\t']);
    !word.contains('.') && !name.is_empty() && is_entry
}

/// Returns whether a line ends with an odd number of backslashes, so that the last one is not itself escaped.
fn is_continued(line: &str) -> bool {
    line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

fn split(entry: &str) -> (&str, &str) {
    let mut escaped = false;
    for (index, character) in entry.char_indices() {
        if !escaped && (character == '=' || character == ':' || character.is_whitespace()) {
            let value = entry[index..].trim_start();
            return (&entry[..index], value.strip_prefix(['=', ':']).unwrap_or(value).trim());
        }
        escaped = character == '\\' && !escaped;
    }
    (entry, "")
}

fn unescape(text: &str) -> Result<String, String> {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(index) = rest.find('\\') {
        plain.push_str(&rest[..index]);
        rest = &rest[index + 1..];
        let mut characters = rest.chars();
        let Some(character) = characters.next() else { break };
        rest = characters.as_str();
        plain.push(match character {
            't' => '\t',
            'n' => '\n',
            'r' => '\r',
            'f' => '\u{c}',
            'u' => {
                let digits =
                    rest.get(..4).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
                let code = digits.and_then(|digits| u32::from_str_radix(digits, 16).ok());
                let found = code
                    .and_then(char::from_u32)
                    .ok_or("`\\u` must be followed by the four hexadecimal digits of a character; in a path, write `/` or `\\\\` for each `\\`")?;
                rest = &rest[4..];
                found
            }
            other => other,
        });
    }
    plain.push_str(rest);
    Ok(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> Vec<(String, String)> {
        parse(text).unwrap()
    }

    fn pair(key: &str, value: &str) -> (String, String) {
        (key.to_owned(), value.to_owned())
    }

    #[test]
    fn a_typical_file() {
        let text = "# comment\r\n! another\n\nnode.id=1\n  log.dirs = /a,\\\n     /b  \nlisteners:PLAINTEXT://:9092\nempty=\nalone\n";
        assert_eq!(
            pairs(text),
            [
                pair("node.id", "1"),
                pair("log.dirs", "/a,/b"),
                pair("listeners", "PLAINTEXT://:9092"),
                pair("empty", ""),
                pair("alone", "")
            ]
        );
    }

    #[test]
    fn escapes_are_replaced() {
        assert_eq!(pairs(r"a\.b = c\\d\u00fc\t."), [pair("a.b", "c\\dü\t.")]);
        assert_eq!(pairs("a=b\\\\\nc=d"), [pair("a", "b\\"), pair("c", "d")]);
        assert_eq!(pairs("a=b\\"), [pair("a", "b")]);
        for bad in [r"a=\u12", r"a=\ud800", r"a=\u+123"] {
            assert!(parse(bad).unwrap_err().message().starts_with("line 1: "), "{bad}");
        }
    }

    #[test]
    fn stray_text_before_a_name_is_an_error() {
        for before in ["export ", "set ", "- ", "1. ", "$ echo ", "\"", "'", "\u{200b}", "> ", "//", "--"] {
            for entry in ["a.b=secret", "a.b: secret", "a.b secret", "A_B=secret", "listeners=secret"] {
                let error = parse(&format!("\u{feff}acks=1\r\n\u{feff}{before}{entry}")).unwrap_err();
                assert_eq!(error.message(), "line 2 is not a setting", "{before}{entry}");
            }
        }
    }

    #[test]
    fn a_name_without_a_separator_is_an_error() {
        for entry in ["a.b＝c", "a.b\u{200b}c", "a.b-c", "a.b "] {
            assert_eq!(parse(entry).unwrap_err().message(), "line 1 is not a setting", "{entry}");
        }
    }

    #[test]
    fn blanks_can_separate_a_name_from_its_value() {
        let text =
            "acks all\nlisteners SSL://a.b:1\nretries = 1.0\nsasl.jaas.config a.B required c=d;\n[section]";
        let values = pairs(text).into_iter().map(|(_, value)| value).collect::<Vec<_>>();
        assert_eq!(values, ["all", "SSL://a.b:1", "1.0", "a.B required c=d;", ""]);
    }

    #[test]
    fn a_comment_ends_at_any_line_break() {
        for line_break in LINE_BREAKS {
            assert_eq!(pairs(&format!("# comment{line_break}a=b")), [pair("a", "b")]);
        }
    }
}
