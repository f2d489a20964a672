//! Parses schemas in DDL form: `carrier string, delay long`.
//!
//! ```text
//!  fields  =  field { "," field } [ "," "..." ]
//!  field   =  name [":"] type [ "not" "null" ]
//!  name    =  word | "`" anything "`"
//!  type    =  word [ "(" number { "," number } ")" ] [ "[" … "]" ]
//!          |  ("array" | "list" | …) "<" [ name ":" ] type ">"
//!          |  "struct" "<" fields ">"
//!          |  "map" "<" type "," type ">"
//! ```
//!
//! Type names are those of Spark SQL and Arrow, in any case. `timestamp` has Spark's meaning: microseconds in UTC.
//! `timestamp[us]` and `decimal(10, 2)[base64]` also declare the [`encoding`] of the values.

use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef, Fields, TimeUnit};
use headwater_error::{Explain, Explanation};

use crate::values::encoding;

/// The maximum nesting depth of lists, structs and maps.
pub(crate) const DEPTH_MAX: usize = 64;
/// Ends a list of fields to which inference adds the others.
pub(crate) const REST: &str = "...";

/// A syntax error in the text of a schema.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.explain())]
pub struct DdlError {
    reason: String,
    place: String,
    text: String,
}

impl Explain for DdlError {
    fn explain(&self) -> Explanation {
        let Self { reason, place, text } = self;
        format!("{reason} at {place} of the value schema {text:?}")
            .with_hint("expected names and types, as in \"carrier string, delay long\"")
    }
}

/// Parses a list of fields, or a single `struct<…>` that contains them.
pub(crate) fn schema(text: &str) -> Result<Fields, DdlError> {
    let mut reader = Reader { text, at: 0 };
    if reader.word().is_some_and(|word| word.eq_ignore_ascii_case("struct"))
        && reader.peek() == Some('<')
        && let DataType::Struct(fields) = field("", text)?.data_type()
    {
        return Ok(fields.clone());
    }
    reader.at = 0;
    let fields = reader.fields(0, None)?;
    reader.end()?;
    Ok(fields)
}

/// Parses the type of one field.
pub(crate) fn field(name: &str, text: &str) -> Result<Field, DdlError> {
    let mut reader = Reader { text, at: 0 };
    let field = reader.field(name, 0)?;
    reader.end()?;
    Ok(field)
}

struct Reader<'a> {
    text: &'a str,
    // Always at a character boundary of `text`.
    at: usize,
}

impl<'a> Reader<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    fn skip_space(&mut self) {
        self.at = self.text.len() - self.rest().trim_start().len();
    }

    fn peek(&mut self) -> Option<char> {
        self.skip_space();
        self.rest().chars().next()
    }

    /// Skips `expected` if it comes next, and returns whether it did.
    fn take(&mut self, expected: char) -> bool {
        let found = self.peek() == Some(expected);
        if found {
            self.at += expected.len_utf8();
        }
        found
    }

    fn expect(&mut self, expected: char) -> Result<(), DdlError> {
        if self.take(expected) { Ok(()) } else { Err(self.error(&format!("expected `{expected}`"))) }
    }

    fn end(&mut self) -> Result<(), DdlError> {
        if self.peek().is_none() { Ok(()) } else { Err(self.error("expected `,` or the end")) }
    }

    fn error(&mut self, reason: &str) -> DdlError {
        self.skip_space();
        let place = match self.rest() {
            "" => "the end".to_owned(),
            _ => format!("character {}", self.text[..self.at].chars().count() + 1),
        };
        DdlError { reason: reason.to_owned(), place, text: self.text.to_owned() }
    }

    fn word(&mut self) -> Option<&'a str> {
        self.skip_space();
        let rest = self.rest();
        let end = rest
            .find(|char: char| !(char.is_alphanumeric() || char == '_' || char == '$'))
            .unwrap_or(rest.len());
        self.at += end;
        (end > 0).then(|| &rest[..end])
    }

    fn name(&mut self) -> Result<String, DdlError> {
        if !self.take('`') {
            return self.word().map(str::to_owned).ok_or_else(|| self.error("expected a field name"));
        }
        let mut name = String::new();
        loop {
            let rest = self.rest();
            let Some(end) = rest.find('`') else { return Err(self.error("a name's closing ` is missing")) };
            name.push_str(&rest[..end]);
            self.at += end + 1;
            if !self.rest().starts_with('`') {
                return Ok(name);
            }
            name.push('`');
            self.at += 1;
        }
    }

    /// Parses fields up to the end, or up to `closing`.
    fn fields(&mut self, depth: usize, closing: Option<char>) -> Result<Fields, DdlError> {
        let mut fields: Vec<FieldRef> = Vec::new();
        while self.peek() != closing {
            if self.rest().starts_with(REST) {
                self.at += REST.len();
                fields.push(Arc::new(rest()));
                return match self.peek() == closing {
                    true => Ok(fields.into()),
                    false => Err(self.error("expected no more fields after `...`")),
                };
            }
            let name = self.name()?;
            self.take(':');
            fields.push(Arc::new(self.field(&name, depth)?));
            self.skip_not_null();
            if !self.take(',') {
                break;
            }
        }
        Ok(fields.into())
    }

    /// Skips `not null`, which has no effect: any field can be missing in any record.
    fn skip_not_null(&mut self) {
        let before = self.at;
        let is_not_null = self.word().is_some_and(|word| word.eq_ignore_ascii_case("not"))
            && self.word().is_some_and(|word| word.eq_ignore_ascii_case("null"));
        if !is_not_null {
            self.at = before;
        }
    }

    /// Parses a type with its encoding.
    fn field(&mut self, name: &str, depth: usize) -> Result<Field, DdlError> {
        let before = self.at;
        if self.word().is_some_and(|word| word.eq_ignore_ascii_case("variant")) {
            return Ok(encoding::json_field(name));
        }
        self.at = before;
        let field = Field::new(name, self.data_type(depth)?, true);
        let encoding = match field.data_type() {
            DataType::Timestamp(unit, _) if self.text[..self.at].ends_with(']') => encoding::unit_name(*unit),
            decimal if decimal.is_decimal() && self.take('[') => {
                if self.word() != Some(encoding::BASE64) {
                    return Err(self.error("expected `base64`"));
                }
                self.expect(']')?;
                encoding::BASE64
            }
            _ => return Ok(field),
        };
        Ok(encoding::declare(field, encoding))
    }

    fn data_type(&mut self, depth: usize) -> Result<DataType, DdlError> {
        if depth > DEPTH_MAX {
            return Err(self.error(&format!("types are nested deeper than {DEPTH_MAX} levels")));
        }
        self.skip_space();
        let before = self.at;
        let Some(word) = self.word() else { return Err(self.error("expected a type name")) };
        let word = word.to_ascii_lowercase();
        match word.as_str() {
            "array" | "list" | "large_list" => {
                self.expect('<')?;
                let item = Arc::new(self.item(depth + 1)?);
                self.expect('>')?;
                Ok(if word == "large_list" { DataType::LargeList(item) } else { DataType::List(item) })
            }
            "struct" => {
                self.expect('<')?;
                let fields = self.fields(depth + 1, Some('>'))?;
                self.expect('>')?;
                Ok(DataType::Struct(fields))
            }
            "map" => {
                self.expect('<')?;
                let key = self.data_type(depth + 1)?;
                self.expect(',')?;
                let value = self.field("value", depth + 1)?;
                self.expect('>')?;
                Ok(map_of(key, value))
            }
            "decimal" | "dec" | "numeric" | "decimal128" => self.decimal(38, DataType::Decimal128),
            "decimal32" => self.decimal(9, DataType::Decimal32),
            "decimal64" => self.decimal(18, DataType::Decimal64),
            "decimal256" => self.decimal(76, DataType::Decimal256),
            "timestamp" if self.peek() == Some('[') => self.timestamp(),
            "duration" | "time" | "time32" | "time64" if self.peek() == Some('[') => {
                let unit = self.unit()?;
                self.expect(']')?;
                Ok(match unit {
                    _ if word == "duration" => DataType::Duration(unit),
                    TimeUnit::Second | TimeUnit::Millisecond => DataType::Time32(unit),
                    _ => DataType::Time64(unit),
                })
            }
            _ => {
                let Some(found) = simple(&word) else {
                    self.at = before;
                    return Err(self.error(&format!("unknown type `{word}`")));
                };
                if word == "date32" && self.take('[') {
                    self.word();
                    self.expect(']')?;
                }
                Ok(found)
            }
        }
    }

    /// Parses the type of a list's elements, which may have a name as in Arrow: `list<item: int64>`.
    fn item(&mut self, depth: usize) -> Result<Field, DdlError> {
        let before = self.at;
        if self.name().is_err() || !self.take(':') {
            self.at = before;
        }
        let item = self.field("element", depth)?;
        self.skip_not_null();
        Ok(item)
    }

    /// Parses `(precision, scale)`. Both or the scale can be omitted, as in Spark: `decimal` is `decimal(10, 0)`.
    fn decimal(&mut self, precision_max: u8, make: fn(u8, i8) -> DataType) -> Result<DataType, DdlError> {
        if !self.take('(') {
            return Ok(make(10.min(precision_max), 0));
        }
        let precision: u8 = self.number()?;
        let scale: i8 = if self.take(',') { self.number()? } else { 0 };
        if precision == 0 || precision > precision_max || scale < 0 || scale as u8 > precision {
            let expected =
                format!("expected a precision from 1 to {precision_max} and a scale from 0 to the precision");
            return Err(self.error(&expected));
        }
        self.expect(')')?;
        Ok(make(precision, scale))
    }

    fn number<T: std::str::FromStr>(&mut self) -> Result<T, DdlError> {
        self.skip_space();
        let before = self.at;
        let number = self.word().and_then(|word| word.parse().ok());
        number.ok_or_else(|| {
            self.at = before;
            self.error("expected a small number")
        })
    }

    /// Parses `[` and a unit of time.
    fn unit(&mut self) -> Result<TimeUnit, DdlError> {
        self.expect('[')?;
        Ok(match self.word() {
            Some("s") => TimeUnit::Second,
            Some("ms") => TimeUnit::Millisecond,
            Some("us" | "µs") => TimeUnit::Microsecond,
            Some("ns") => TimeUnit::Nanosecond,
            _ => return Err(self.error("expected s, ms, us or ns")),
        })
    }

    /// Parses `[us]`, `[us, tz=UTC]` or `[us, UTC]`.
    fn timestamp(&mut self) -> Result<DataType, DdlError> {
        let unit = self.unit()?;
        let zone = if self.take(',') {
            self.skip_space();
            let rest = self.rest();
            let end = rest.find(']').unwrap_or(rest.len());
            self.at += end;
            let zone = rest[..end].trim();
            Some(zone.strip_prefix("tz=").unwrap_or(zone).into())
        } else {
            None
        };
        self.expect(']')?;
        Ok(DataType::Timestamp(unit, zone))
    }
}

/// Returns a map type with the field names that Arrow and Spark use.
pub(crate) fn map_of(key: DataType, value: Field) -> DataType {
    let pair = vec![Field::new("key", key, false), value];
    DataType::Map(Arc::new(Field::new("entries", DataType::Struct(pair.into()), false)), false)
}

/// Returns a type without parameters.
fn simple(word: &str) -> Option<DataType> {
    Some(match word {
        "boolean" | "bool" => DataType::Boolean,
        "byte" | "tinyint" | "int8" => DataType::Int8,
        "short" | "smallint" | "int16" => DataType::Int16,
        "int" | "integer" | "int32" => DataType::Int32,
        "long" | "bigint" | "int64" => DataType::Int64,
        "uint8" => DataType::UInt8,
        "uint16" => DataType::UInt16,
        "uint32" => DataType::UInt32,
        "uint64" => DataType::UInt64,
        "float" | "real" | "float32" => DataType::Float32,
        "double" | "float64" => DataType::Float64,
        "string" | "varchar" | "utf8" | "str" => DataType::Utf8,
        "large_string" | "large_utf8" => DataType::LargeUtf8,
        "string_view" | "utf8_view" => DataType::Utf8View,
        "binary" => DataType::Binary,
        "large_binary" => DataType::LargeBinary,
        "binary_view" => DataType::BinaryView,
        "date" | "date32" => DataType::Date32,
        "time" => DataType::Time64(TimeUnit::Microsecond),
        "timestamp" | "timestamp_ltz" => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
        "timestamp_ntz" => DataType::Timestamp(TimeUnit::Microsecond, None),
        _ => return None,
    })
}

/// Returns the field that stands for all others.
pub(crate) fn rest() -> Field {
    Field::new(REST, DataType::Null, true)
}

pub(crate) fn is_rest(field: &FieldRef) -> bool {
    field.name() == REST && field.data_type().is_null()
}
