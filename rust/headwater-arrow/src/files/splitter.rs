//! Splits a stream of bytes into lines, or into the elements of a JSON array.

use std::str::FromStr;

use headwater_error::{Explain, Explanation};
use serde::de::IgnoredAny;

use super::records::{RecordFields, Records, RecordsBuilder};
use crate::values::json::{Json, Value, after_space, compact_json, shown};
use crate::values::search;

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// An indented value may be this many times larger than its record.
const INDENTATION_FACTOR_MAX: usize = 16;

/// What a file of text consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextFormat {
    /// Lines of any text.
    Text,
    /// One JSON value in each line.
    JsonLines,
    /// One JSON array, or a sequence of other JSON values.
    Json,
}

impl FromStr for TextFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "text" => Ok(Self::Text),
            "jsonl" => Ok(Self::JsonLines),
            "json" => Ok(Self::Json),
            _ => Err(format!("expects \"text\", \"jsonl\" or \"json\", got \"{text}\"")),
        }
    }
}

/// What comes next in a file of [`TextFormat::Json`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    Start,
    Values,
    Element,
    Comma,
    End,
}

/// Holds the unfinished row between the pieces of a file. Blank lines are not rows.
pub struct Splitter {
    format: TextFormat,
    fields: RecordFields,
    pending: Vec<u8>,
    expected: Expected,
    has_begun: bool,
    /// The current line was too long, and its row has been reported.
    skips_line: bool,
    rows: u64,
}

impl Splitter {
    /// Creates a splitter for one file.
    pub fn new(format: TextFormat, fields: RecordFields) -> Self {
        Self {
            format,
            fields,
            pending: Vec::new(),
            expected: Expected::Start,
            has_begun: false,
            skips_line: false,
            rows: 0,
        }
    }

    /// Returns the rows that end in `bytes`. The last call passes no bytes.
    ///
    /// # Errors
    /// The JSON is so damaged that the next row cannot be found.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<Records, Explanation> {
        let mut text = std::mem::take(&mut self.pending);
        text.extend_from_slice(bytes);
        if !std::mem::replace(&mut self.has_begun, true) && text.starts_with(BYTE_ORDER_MARK) {
            text.drain(..BYTE_ORDER_MARK.len());
        }
        let fields = self.fields.clone();
        let mut records = RecordsBuilder::new(&fields, text.len());
        let used = match self.format {
            TextFormat::Json => self
                .values(&text, bytes.is_empty(), &mut records)
                .map_err(|problem| problem.context(&format!("row {}", self.rows + 1)))?,
            _ => self.lines(&text, bytes.is_empty(), &mut records),
        };
        text.drain(..used);
        self.pending = text;
        Ok(records.finish())
    }

    /// Returns how many bytes it has used.
    fn lines(&mut self, text: &[u8], is_last: bool, records: &mut RecordsBuilder<'_>) -> usize {
        let mut at = 0;
        while let Some(end) = search::find(text, at, *b"\n") {
            if !std::mem::take(&mut self.skips_line) {
                self.line(&text[at..end], records);
            }
            at = end + 1;
        }
        // A carriage return may follow the longest line.
        if !self.skips_line && !is_last && text.len() - at <= self.fields.bytes_max.saturating_add(1) {
            return at;
        }
        if !std::mem::replace(&mut self.skips_line, true) {
            self.line(&text[at..], records);
        }
        text.len()
    }

    fn line(&mut self, line: &[u8], records: &mut RecordsBuilder<'_>) {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let is_too_long = line.len() > self.fields.bytes_max;
        if line.trim_ascii().is_empty() && !is_too_long {
            return;
        }
        self.rows += 1;
        let appended = match str::from_utf8(line) {
            _ if is_too_long => Err(self.fields.too_large()),
            Err(_) => Err(not_utf8()),
            Ok(_) if self.format == TextFormat::Text => {
                records.out.extend_from_slice(line);
                Ok(())
            }
            Ok(text) if serde_json::from_str::<IgnoredAny>(text).is_ok() => {
                records.out.extend_from_slice(line.trim_ascii());
                Ok(())
            }
            // It may have the `NaN` of Python.
            Ok(_) => append_compact(line, &mut records.out).map_err(|problem| {
                let hint = "values with several lines need `format=\"json\"`";
                problem.and_hint((self.rows == 1).then_some(hint)).mentions("format", None)
            }),
        };
        self.end_row(line, appended, records);
    }

    fn end_row(&self, source: &[u8], appended: Result<(), Explanation>, records: &mut RecordsBuilder<'_>) {
        match appended {
            Ok(()) => records.end_row(self.rows, None),
            Err(problem) => {
                records.out.extend_from_slice(source);
                records.end_bad_row(self.rows, problem);
            }
        }
    }

    /// Returns how many bytes it has used.
    fn values(
        &mut self,
        text: &[u8],
        is_last: bool,
        records: &mut RecordsBuilder<'_>,
    ) -> Result<usize, Explanation> {
        let mut at = after_space(text, 0);
        while let Some(&byte) = text.get(at) {
            let mut end = at + 1;
            self.expected = match (self.expected, byte) {
                (Expected::Start, b'[') | (Expected::Comma, b',') => Expected::Element,
                (Expected::Element | Expected::Comma, b']') => Expected::End,
                (Expected::Comma, _) => return Err(invalid("expected `,` or `]`", &text[at..])),
                (Expected::End, _) => {
                    let hint = "if each line is one record, choose `format=\"jsonl\"`";
                    return Err(invalid("the array has ended", &text[at..])
                        .with_hint(hint)
                        .mentions("format", None));
                }
                (before, _) => {
                    let mut json = Json::at(text, at);
                    let value = json.value();
                    end = json.position();
                    if end >= text.len() && !is_last {
                        return self.wait_for_more(text.len() - at).map(|()| at);
                    }
                    value.map_err(|problem| match str::from_utf8(&text[at..]) {
                        Err(error) if error.valid_up_to() == 0 => not_utf8(),
                        _ if end >= text.len() => invalid("the file ends within a value", &text[at..]),
                        _ => invalid(&problem.to_string(), &text[at..]),
                    })?;
                    self.rows += 1;
                    let appended = append_compact(&text[at..end], &mut records.out);
                    self.end_row(&text[at..end], appended, records);
                    if before == Expected::Element { Expected::Comma } else { Expected::Values }
                }
            };
            at = after_space(text, end);
        }
        if is_last && matches!(self.expected, Expected::Element | Expected::Comma) {
            return Err("the file ends before the `]` of its array".into());
        }
        Ok(at)
    }

    fn wait_for_more(&self, pending_bytes: usize) -> Result<(), Explanation> {
        if pending_bytes <= self.fields.bytes_max.saturating_mul(INDENTATION_FACTOR_MAX) {
            return Ok(());
        }
        Err(self.fields.too_large().with_hint("only an array at the top of a file is split into records"))
    }
}

/// Appends a JSON value without its white space, or nothing.
fn append_compact(source: &[u8], out: &mut Vec<u8>) -> Result<(), Explanation> {
    let mut compact = String::with_capacity(source.len());
    compact_json(source, &mut compact).map_err(|problem| {
        if str::from_utf8(source).is_ok() { invalid(&problem, source) } else { not_utf8() }
    })?;
    out.extend_from_slice(compact.as_bytes());
    Ok(())
}

fn invalid(problem: &str, source: &[u8]) -> Explanation {
    let line = &source[..search::find(source, 0, *b"\r\n").unwrap_or(source.len())];
    format!("invalid JSON: {problem}: {}", shown(&Value::Word(line))).into()
}

fn not_utf8() -> Explanation {
    "the text is not UTF-8"
        .with_hint("name its encoding, such as `encoding=\"cp1252\"` or `encoding=\"utf-16\"`")
        .mentions("encoding", None)
}
