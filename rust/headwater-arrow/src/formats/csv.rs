//! Lines of CSV, one for each record. A line becomes a JSON object of strings, which the chosen types then convert.
//!
//! Quotes follow RFC 4180. The crate `csv-core` is not used: it accepts any misplaced quote, and does not tell an empty
//! field from `""`.

use std::borrow::Cow;
use std::collections::BTreeSet;

use arrow_schema::DataType;
use headwater_error::{Explain, Explanation};

use crate::values::encoding;
use crate::values::missing::is_missing;

/// Fields without quotes that are null: the empty one, and a missing value of pandas as Python prints it.
const NULLS: [&str; 3] = ["", "NaN", "nan"];

/// The words that are values of a boolean or a floating-point column.
const VALUE_WORDS: [&str; 4] = ["true", "false", "inf", "infinity"];

/// A shorter name is part of another word by chance.
const SIMILAR_LETTERS_MIN: usize = 3;

/// The columns and the delimiter of a topic's lines.
#[derive(Debug)]
pub struct Csv {
    columns: Vec<Column>,
    delimiter: char,
}

#[derive(Debug)]
struct Column {
    name: String,
    /// The [`letters`] of the name.
    letters: String,
    /// The name as JSON, with a colon.
    key: String,
    /// Whether every field is a value, with its spaces.
    is_text: bool,
    /// Whether it holds numbers, times or booleans, so that another word can only be its name.
    rejects_words: bool,
}

impl Column {
    fn new(field: &arrow_schema::Field) -> Column {
        use DataType::{Binary, BinaryView, Boolean, Duration, LargeBinary, LargeUtf8, Utf8, Utf8View};
        let data_type = field.data_type();
        let is_primitive = data_type.is_numeric() || data_type.is_temporal() || *data_type == Boolean;
        let has_letters = matches!(data_type, Duration(_)) || encoding::of(field) == Some(encoding::BASE64);
        Column {
            name: field.name().clone(),
            letters: letters(field.name()).collect(),
            key: format!("{}:", serde_json::Value::from(field.name().as_str())),
            is_text: matches!(data_type, Utf8 | LargeUtf8 | Utf8View | Binary | LargeBinary | BinaryView),
            rejects_words: is_primitive && !has_letters,
        }
    }

    /// Returns whether a text is its name, such as `Order ID` for `order_id`.
    fn has_name(&self, text: &str) -> bool {
        let is_word = || text.starts_with(char::is_alphabetic);
        text.eq_ignore_ascii_case(&self.name) || is_word() && letters(text).eq(self.letters.chars())
    }

    /// Returns whether a word contains its name or is a part of it, such as `Degrees (C)` or `deg` for `degrees`.
    fn resembles(&self, word: &str) -> bool {
        let word = String::from_iter(letters(word));
        word.len().min(self.letters.len()) >= SIMILAR_LETTERS_MIN
            && (word.contains(&self.letters) || self.letters.contains(&word))
    }

    /// Returns the text that the column converts; `None` for null.
    fn value<'a>(&self, field: &'a Field<'_>) -> Option<&'a str> {
        let text: &str = &field.text;
        if self.is_text {
            return (field.is_quoted || !NULLS.contains(&text)).then_some(text);
        }
        let text = text.trim_ascii();
        (field.is_quoted && text == "NaN" || !is_missing(text)).then_some(text)
    }
}

/// Returns the letters and digits of a name, in lower case.
fn letters(name: &str) -> impl Iterator<Item = char> {
    name.chars().filter(|char| char.is_alphanumeric()).flat_map(char::to_lowercase)
}

/// Returns whether a field can be a name, but no number, time or boolean.
fn is_word(text: &str) -> bool {
    text.starts_with(|first: char| first.is_alphabetic() || "_#%".contains(first))
        && !is_missing(text)
        && !VALUE_WORDS.iter().any(|word| word.eq_ignore_ascii_case(text))
}

/// How likely a header is in the place of a line.
#[derive(Clone, Copy)]
enum Header {
    /// Above another line of the same value.
    Expected,
    /// At offset 0.
    Possible,
    Unexpected,
}

struct Field<'a> {
    text: Cow<'a, str>,
    is_quoted: bool,
    is_last: bool,
}

impl Csv {
    /// Creates the format. The default delimiter is a comma, and `\t` stands for a tab.
    pub(crate) fn new<'a>(
        fields: impl Iterator<Item = &'a arrow_schema::Field>,
        delimiter: Option<&str>,
    ) -> Result<Csv, Explanation> {
        let given = delimiter.unwrap_or(",").replace(r"\t", "\t");
        let Some(delimiter) = given.parse().ok().filter(|one| !matches!(one, '"' | '\r' | '\n')) else {
            let problem = format!(
                "`csv_delimiter` expects one character that is no quote or line break, got {given:?}"
            );
            return Err(problem.explain().mentions("csv_delimiter", None));
        };
        Ok(Csv { columns: fields.map(Column::new).collect(), delimiter })
    }

    /// Returns whether the value at an offset is only a header.
    pub(crate) fn is_header(&self, value: &[u8], offset: i64) -> bool {
        self.is_only_header(value, if offset == 0 { Header::Possible } else { Header::Unexpected })
    }

    /// Returns whether a bad value may be a header with other names, such as `Stadt,Grad`, or not, as `Oslo,warm`.
    pub(crate) fn may_be_header(&self, value: &[u8]) -> bool {
        self.is_only_header(value, Header::Expected)
    }

    fn is_only_header(&self, value: &[u8], header: Header) -> bool {
        text_of(value).ok().and_then(|text| self.after_header(text, header)).is_some_and(str::is_empty)
    }

    /// Replaces `out` with the JSON object of a value. A header may come before its line.
    pub(super) fn to_json(&self, value: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
        let text = text_of(value)?;
        let has_lines = text.trim_ascii_end().contains(['\r', '\n']);
        let after_header = has_lines.then(|| self.after_header(text, Header::Expected)).flatten();
        let mut rest = after_header.filter(|line| !line.is_empty()).unwrap_or(text);
        let is_spaced = self.is_spaced(rest);
        let mut count = 0;
        // The columns whose names the line begins with.
        let mut named = BTreeSet::new();
        out.clear();
        loop {
            let field = self.take_field(&mut rest)?;
            if let Some(column) = self.columns.get(count) {
                out.push(if count == 0 { b'{' } else { b',' });
                out.extend_from_slice(column.key.as_bytes());
                serde_json::to_writer(&mut *out, &column.value(&field)).map_err(|error| error.to_string())?;
            }
            if named.len() == count {
                let text = field.text.trim();
                named.extend(self.columns.iter().position(|column| text.eq_ignore_ascii_case(&column.name)));
            }
            count += 1;
            if field.is_last {
                break;
            }
            rest = rest.strip_prefix(' ').filter(|_| is_spaced).unwrap_or(rest);
        }
        out.push(b'}');
        if !rest.trim_ascii().is_empty() {
            return Err("expected one line of CSV, got several".to_owned());
        }
        let Csv { columns, delimiter } = self;
        if count != columns.len() {
            return Err(format!(
                "expected {} fields with the delimiter {delimiter:?}, got {count}",
                columns.len()
            ));
        }
        if named.len() == count && count > 1 {
            return Err("this header has the columns in another order than the schema".to_owned());
        }
        Ok(())
    }

    /// Returns whether a space follows each delimiter of a line, and so belongs to it.
    fn is_spaced(&self, mut line: &str) -> bool {
        while let Ok(field) = self.take_field(&mut line) {
            if field.is_last {
                return !self.delimiter.is_whitespace();
            }
            let Some(rest) = line.strip_prefix(' ') else { break };
            line = rest;
        }
        false
    }

    /// Returns the text after the first line, if that is a header.
    ///
    /// A header has words where the columns need numbers, times or booleans. So has a bad line, which must not be
    /// skipped. Therefore a header must also have a name of the schema, unless its place makes it likely. With
    /// only columns of text, it must have most of them.
    fn after_header<'a>(&self, mut text: &'a str, header: Header) -> Option<&'a str> {
        let line = text;
        let mut names = 0;
        let mut words = BTreeSet::new();
        let mut has_similar = false;
        let mut is_ended = false;
        for column in &self.columns {
            let field = self.take_name(&mut text).filter(|_| !is_ended)?;
            let name = field.text.trim();
            let is_named = column.has_name(name);
            // pandas leaves the name of its index empty.
            if column.rejects_words && !name.is_empty() {
                (is_named || is_word(name)).then_some(())?;
                words.insert(name.to_owned());
                has_similar |= column.resembles(name);
            }
            names += usize::from(is_named);
            is_ended = field.is_last;
        }
        let is_likely = match header {
            Header::Expected => true,
            // The usual bad line has one word among its numbers, or the same word in each column.
            Header::Possible => has_similar || words.len() > 1,
            Header::Unexpected => false,
        };
        let is_header = 2 * names > self.columns.len() || !words.is_empty() && (is_likely || names > 0);
        (is_ended && is_header && !self.has_misplaced_name(line)).then_some(text)
    }

    /// Returns whether a line names a column in the place of another.
    fn has_misplaced_name(&self, mut line: &str) -> bool {
        self.columns.iter().any(|own| {
            self.take_name(&mut line).is_some_and(|field| {
                let name = field.text.trim();
                !own.has_name(name) && self.columns.iter().any(|other| other.has_name(name))
            })
        })
    }

    /// Like [`Csv::take_field`], but allows a space before a quote.
    fn take_name<'a>(&self, rest: &mut &'a str) -> Option<Field<'a>> {
        if rest.starts_with(" \"") && self.delimiter != ' ' {
            let text: &'a str = rest;
            *rest = &text[1..];
        }
        self.take_field(rest).ok()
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
