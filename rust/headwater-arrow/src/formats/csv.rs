//! Lines of CSV, one for each record. A line becomes a JSON object of strings, which the chosen types then convert.
//!
//! Quotes follow RFC 4180. The crate `csv-core` is not used: it accepts any misplaced quote, and does not tell an empty
//! field from `""`.

use std::borrow::Cow;
use std::collections::BTreeSet;

use headwater_error::{Explain, Explanation};

/// Fields without quotes that are null: the empty one, and a missing value of pandas as Python prints it.
const NULLS: [&str; 3] = ["", "NaN", "nan"];

/// The columns and the delimiter of a topic's lines.
#[derive(Debug)]
pub struct Csv {
    names: Vec<String>,
    /// The names as JSON, each with a colon.
    keys: Vec<String>,
    delimiter: char,
}

struct Field<'a> {
    text: Cow<'a, str>,
    is_quoted: bool,
    is_last: bool,
}

impl Csv {
    /// Creates the format. The default delimiter is a comma, and `\t` stands for a tab.
    pub(crate) fn new(names: Vec<String>, delimiter: Option<&str>) -> Result<Csv, Explanation> {
        let given = delimiter.unwrap_or(",").replace(r"\t", "\t");
        let Some(delimiter) = given.parse().ok().filter(|one| !matches!(one, '"' | '\r' | '\n')) else {
            let problem = format!(
                "`csv_delimiter` expects one character that is no quote or line break, got {given:?}"
            );
            return Err(problem.explain().mentions("csv_delimiter", None));
        };
        let keys = names.iter().map(|name| format!("{}:", serde_json::Value::from(&**name))).collect();
        Ok(Csv { names, keys, delimiter })
    }

    /// Returns whether a value is only the header: a line with the names of the columns, in any case.
    pub(crate) fn is_header(&self, value: &[u8]) -> bool {
        text_of(value).ok().and_then(|text| self.after_header(text)).is_some_and(str::is_empty)
    }

    /// Replaces `out` with the JSON object of a value. A header may come before its line.
    pub(super) fn to_json(&self, value: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
        let text = text_of(value)?;
        let mut rest = self.after_header(text).unwrap_or(text);
        let mut count = 0;
        // The columns whose names the line begins with.
        let mut named = BTreeSet::new();
        out.clear();
        loop {
            let field = self.take_field(&mut rest)?;
            if let Some(key) = self.keys.get(count) {
                out.push(if count == 0 { b'{' } else { b',' });
                out.extend_from_slice(key.as_bytes());
                let text = Some(&*field.text).filter(|text| field.is_quoted || !NULLS.contains(text));
                serde_json::to_writer(&mut *out, &text).map_err(|error| error.to_string())?;
            }
            if named.len() == count {
                named.extend(self.names.iter().position(|name| field.text.trim().eq_ignore_ascii_case(name)));
            }
            count += 1;
            if field.is_last {
                break;
            }
        }
        out.push(b'}');
        if !rest.trim_ascii().is_empty() {
            return Err("expected one line of CSV, got several".to_owned());
        }
        if count != self.keys.len() {
            let Csv { keys, delimiter, .. } = self;
            return Err(format!(
                "expected {} fields with the delimiter {delimiter:?}, got {count}",
                keys.len()
            ));
        }
        if named.len() == count && count > 1 {
            return Err("this header has the columns in another order than the schema".to_owned());
        }
        Ok(())
    }

    /// Returns the text after the first line, if that is the header.
    fn after_header<'a>(&self, mut text: &'a str) -> Option<&'a str> {
        for (index, name) in self.names.iter().enumerate() {
            let field = self.take_field(&mut text).ok()?;
            let is_last = index + 1 == self.names.len();
            if field.is_last != is_last || !field.text.trim().eq_ignore_ascii_case(name) {
                return None;
            }
        }
        Some(text)
    }

    /// Takes a field, and the delimiter or the line break after it.
    fn take_field<'a>(&self, rest: &mut &'a str) -> Result<Field<'a>, &'static str> {
        let quoted = rest.strip_prefix('"');
        let (text, after) = match quoted {
            Some(quoted) => unquote(quoted).ok_or("a quote is not closed")?,
            None => {
                let (text, after) =
                    rest.split_at(rest.find([self.delimiter, '\r', '\n']).unwrap_or(rest.len()));
                (text.into(), after)
            }
        };
        let next_field = after.strip_prefix(self.delimiter);
        let next_line =
            || Some(after.trim_start_matches(['\r', '\n'])).filter(|next| next.len() < after.len());
        *rest = match next_field.or_else(next_line) {
            Some(next) => next,
            None if after.is_empty() => after,
            None => return Err("text follows a closing quote"),
        };
        Ok(Field { text, is_quoted: quoted.is_some(), is_last: next_field.is_none() })
    }
}

/// Returns a value as text, without a byte order mark.
fn text_of(value: &[u8]) -> Result<&str, &'static str> {
    let text = str::from_utf8(value).map_err(|_| "not UTF-8")?;
    Ok(text.strip_prefix('\u{feff}').unwrap_or(text))
}

/// Returns the contents up to the closing quote, and the text after it.
fn unquote(text: &str) -> Option<(Cow<'_, str>, &str)> {
    let mut end = text.find('"')?;
    let mut has_quotes = false;
    while text[end + 1..].starts_with('"') {
        has_quotes = true;
        end += 2 + text[end + 2..].find('"')?;
    }
    let contents = &text[..end];
    let contents = if has_quotes { contents.replace("\"\"", "\"").into() } else { contents.into() };
    Some((contents, &text[end + 1..]))
}
