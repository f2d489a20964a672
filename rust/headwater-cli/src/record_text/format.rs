//! `consume --format`: text with placeholders. They use the letters of kcat where kcat has the same placeholder.

use std::io::Write;

use headwater_error::{LAYOUT, printable};

use super::LocatedRecord;
use crate::{escape, timestamp};

/// The placeholders, for the help text.
pub(crate) const PLACEHOLDERS: &str = "\
Placeholders of --format:
  %v value      %k key        %h headers as NAME=VALUE,…
  %t topic      %p partition  %o offset
  %T timestamp in ms since 1970           %D timestamp in UTC, as 2013-01-01T10:15:00.000Z
  %S bytes of the value, -1 for null      %K bytes of the key, -1 for null
  %% a percent sign, and the escapes \\n \\t \\r \\0 \\\\ \\xHH";

#[derive(Debug, Clone, PartialEq, Eq)]
enum Piece {
    Literal(Vec<u8>),
    Value,
    Key,
    Headers,
    Topic,
    Partition,
    Offset,
    Timestamp,
    Date,
    ValueLength,
    KeyLength,
}

/// A parsed format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Format {
    pieces: Vec<Piece>,
}

impl Format {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut pieces = Vec::new();
        let mut rest = text;
        while let Some(index) = rest.find('%') {
            push_literal(&mut pieces, &rest[..index])?;
            let specifier = rest[index + 1..].chars().next();
            pieces.push(match specifier {
                Some('v' | 's') => Piece::Value,
                Some('k') => Piece::Key,
                Some('h') => Piece::Headers,
                Some('t') => Piece::Topic,
                Some('p') => Piece::Partition,
                Some('o') => Piece::Offset,
                Some('T') => Piece::Timestamp,
                Some('D') => Piece::Date,
                Some('S') => Piece::ValueLength,
                Some('K') => Piece::KeyLength,
                Some('%') => Piece::Literal(vec![b'%']),
                Some(other) => {
                    return Err(format!("there is no placeholder `%{other}`; `%%` is a percent sign"));
                }
                None => return Err("the format ends with a single `%`; `%%` is a percent sign".to_owned()),
            });
            rest = &rest[index + 1 + specifier.map_or(0, char::len_utf8)..];
        }
        push_literal(&mut pieces, rest)?;
        Ok(Self { pieces })
    }

    /// Appends one record. `null` replaces keys and values that are null. The others are written as raw bytes, but for
    /// a terminal their control characters are escaped.
    pub(crate) fn write(
        &self,
        out: &mut Vec<u8>,
        located: &LocatedRecord<'_>,
        null: &[u8],
        to_terminal: bool,
    ) {
        let record = &located.record;
        let data = if to_terminal { printable_data } else { raw_data };
        for piece in &self.pieces {
            match piece {
                Piece::Literal(bytes) => out.extend_from_slice(bytes),
                Piece::Value => data(out, record.value.unwrap_or(null)),
                Piece::Key => data(out, record.key.unwrap_or(null)),
                Piece::Headers => write_headers(out, located, null, data),
                Piece::Topic => out.extend_from_slice(located.topic.as_bytes()),
                Piece::Partition => number(out, located.partition.into()),
                Piece::Offset => number(out, record.offset),
                Piece::Timestamp => number(out, record.timestamp),
                Piece::Date if record.timestamp < 0 => out.extend_from_slice(b"-"),
                Piece::Date => out.extend_from_slice(timestamp::show(record.timestamp).as_bytes()),
                Piece::ValueLength => number(out, length(record.value)),
                Piece::KeyLength => number(out, length(record.key)),
            }
        }
    }
}

fn push_literal(pieces: &mut Vec<Piece>, text: &str) -> Result<(), String> {
    if !text.is_empty() {
        pieces.push(Piece::Literal(escape::unescape(text)?));
    }
    Ok(())
}

fn raw_data(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(bytes);
}

/// Appends `bytes` as text for a terminal.
pub(crate) fn printable_data(out: &mut Vec<u8>, bytes: &[u8]) {
    let text = printable(&String::from_utf8_lossy(bytes), LAYOUT);
    out.extend_from_slice(text.as_bytes());
}

fn write_headers(out: &mut Vec<u8>, located: &LocatedRecord<'_>, null: &[u8], data: fn(&mut Vec<u8>, &[u8])) {
    for (index, header) in located.record.headers.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        data(out, header.key);
        out.push(b'=');
        data(out, header.value.unwrap_or(null));
    }
}

fn number(out: &mut Vec<u8>, number: i64) {
    // Writing to a vector cannot fail.
    let _ = write!(out, "{number}");
}

fn length(bytes: Option<&[u8]>) -> i64 {
    bytes.map_or(-1, |bytes| i64::try_from(bytes.len()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use headwater_record::{HeadersView, RecordView};

    use super::*;

    fn show(format: &str, key: Option<&[u8]>, value: Option<&[u8]>) -> Vec<u8> {
        show_on(format, key, value, false)
    }

    fn show_on(format: &str, key: Option<&[u8]>, value: Option<&[u8]>, to_terminal: bool) -> Vec<u8> {
        let record = RecordView {
            offset: 7,
            timestamp: 1_357_035_300_000,
            key,
            value,
            headers: HeadersView::default(),
        };
        let mut out = Vec::new();
        Format::parse(format).unwrap().write(
            &mut out,
            &LocatedRecord { topic: "t", partition: 3, record },
            b"NULL",
            to_terminal,
        );
        out
    }

    #[test]
    fn only_the_format_can_control_a_terminal() {
        let shown = show_on(r"\x1b[1m%v %k", Some(b"a\tb"), Some(b"\x1b]0;title\x07"), true);
        assert_eq!(String::from_utf8(shown).unwrap(), "\u{1b}[1m\\u001b]0;title\\u0007 a\tb");
    }

    #[test]
    fn placeholders_and_escapes() {
        let shown = show(r"%t-%p@%o %k=%v\t%T %D %S %K 100%%\n", Some(b"k"), None);
        assert_eq!(
            String::from_utf8(shown).unwrap(),
            "t-3@7 k=NULL\t1357035300000 2013-01-01T10:15:00.000Z -1 1 100%\n"
        );
    }

    #[test]
    fn values_are_written_unchanged() {
        let value = b"\xff\0%v\\n";
        assert_eq!(show("%v", None, Some(value)), value);
        assert_eq!(show("%s", None, Some(b"")), b"");
    }

    #[test]
    fn invalid_formats_are_rejected() {
        for bad in ["%x", "%", r"\q", "%ü"] {
            assert!(Format::parse(bad).is_err(), "{bad}");
        }
    }
}
