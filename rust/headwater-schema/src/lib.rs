//! Avro, Protobuf and JSON Schema: parsing, canonical forms, and the compatibility of two versions.
//!
//! Schemas are untrusted. Their size, their depth and the work of a comparison have limits.
//!
//! Deliberately absent: I/O, and the encoding of values.

pub mod avro;
mod compatibility;
pub mod json;
mod json_text;
mod memory;
pub mod protobuf;

use std::fmt;
use std::str::FromStr;

use compatibility::Report;
pub use compatibility::{Direction, Problem};
use headwater_error::{Explain, Explanation};
pub use json_text::{parse_json, parse_json_within};
pub use memory::json_memory;
pub use prost_reflect;
use serde::{Deserialize, Serialize};

/// The size of a schema together with its imports.
pub const TEXT_BYTES_MAX: usize = 4 << 20;
/// The estimated memory of a parsed schema together with its imports: about 25,000 fields, or 12,000 in Protobuf.
pub const MEMORY_BYTES_MAX: usize = 32 << 20;
/// The number of a schema's direct and indirect imports.
pub const IMPORTS_MAX: usize = 200;

/// A language for schemas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Format {
    /// Apache Avro.
    #[default]
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    Json,
}

impl Format {
    /// Estimates the memory of a schema without parsing it. While it is parsed, it can take three times as much.
    pub fn memory_bytes(self, text: &str) -> usize {
        match self {
            Self::Avro | Self::Json => json_memory(text.as_bytes()),
            Self::Protobuf => memory::protobuf_memory(text.as_bytes()),
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

impl FromStr for Format {
    type Err = InvalidSchema;

    fn from_str(name: &str) -> Result<Self, InvalidSchema> {
        serde_json::from_value(name.to_ascii_uppercase().into()).or_else(|_| {
            invalid(format!("unknown schema type `{name}`").with_hint("use AVRO, PROTOBUF or JSON"))
        })
    }
}

/// A schema that another one refers to. In a list, each comes after those that it uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Import {
    /// The name of the type in Avro, of the file in Protobuf, and the URL in JSON Schema.
    pub name: String,
    /// The schema.
    pub text: String,
}

/// Why a text is not a schema.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidSchema(pub Explanation);

impl Explain for InvalidSchema {
    fn explain(&self) -> Explanation {
        self.0.clone()
    }
}

impl InvalidSchema {
    fn within(self, place: &str, name: &str) -> Self {
        Self(self.context(&format!("{place} `{name}`")))
    }
}

fn invalid<T>(reason: impl Into<Explanation>) -> Result<T, InvalidSchema> {
    Err(InvalidSchema(reason.into()))
}

/// Checks that `text` is not empty, and that it is within the limits together with `imports`. Returns their memory.
fn check_size(text: &str, imports: &[Import], format: Format) -> Result<usize, InvalidSchema> {
    let bytes = text.len() + imports.iter().map(|import| import.text.len()).sum::<usize>();
    if text.trim().is_empty() {
        invalid("the schema is empty")
    } else if imports.len() > IMPORTS_MAX {
        invalid(format!("the schema has more than {IMPORTS_MAX} references"))
    } else if bytes > TEXT_BYTES_MAX {
        invalid(format!("the schema and its references have more than {TEXT_BYTES_MAX} bytes"))
    } else {
        let texts = imports.iter().map(|import| &*import.text).chain([text]);
        check_memory(texts.map(|text| format.memory_bytes(text)).sum())
    }
}

fn check_memory(bytes: usize) -> Result<usize, InvalidSchema> {
    if bytes > MEMORY_BYTES_MAX {
        return invalid(format!(
            "the schema and its references need more than {MEMORY_BYTES_MAX} bytes of memory"
        ));
    }
    Ok(bytes)
}

/// A schema of any format, with its imports.
#[derive(Clone, Debug)]
pub enum Schema {
    /// Apache Avro.
    Avro(avro::Schema),
    /// Protocol Buffers.
    Protobuf(protobuf::Schema),
    /// JSON Schema.
    Json(json::Schema),
}

impl Schema {
    /// Parses `text`, which may refer to `imports`.
    pub fn parse(format: Format, text: &str, imports: &[Import]) -> Result<Self, InvalidSchema> {
        match format {
            Format::Avro => avro::Schema::parse(text, imports).map(Self::Avro),
            Format::Protobuf => protobuf::Schema::parse(text, imports).map(Self::Protobuf),
            Format::Json => json::Schema::parse(text, imports).map(Self::Json),
        }
    }

    /// Checks for mistakes that do not prevent reading, but that a new schema must not have.
    pub fn validate(&self) -> Result<(), InvalidSchema> {
        match self {
            Self::Avro(schema) => avro::validate(schema),
            Self::Protobuf(_) => Ok(()),
            Self::Json(schema) => schema.validate(),
        }
    }

    /// Returns its language.
    pub fn format(&self) -> Format {
        match self {
            Self::Avro(_) => Format::Avro,
            Self::Protobuf(_) => Format::Protobuf,
            Self::Json(_) => Format::Json,
        }
    }

    /// Returns an estimate of its memory, including the imports.
    pub fn memory_bytes(&self) -> usize {
        match self {
            Self::Avro(schema) => schema.memory_bytes,
            Self::Protobuf(schema) => schema.memory_bytes,
            Self::Json(schema) => schema.memory_bytes,
        }
    }

    /// Returns the canonical text, which does not depend on the layout of the original.
    pub fn text(&self) -> &str {
        match self {
            Self::Avro(schema) => &schema.text,
            Self::Protobuf(schema) => &schema.text,
            Self::Json(schema) => schema.text(),
        }
    }

    /// Returns a text that also does not depend on any order without a meaning, or on how names are qualified.
    pub fn normalized(&self) -> String {
        match self {
            Self::Avro(schema) => schema.normalized(),
            Self::Protobuf(schema) => schema.normalized(),
            Self::Json(schema) => json_text::compact(schema.text(), true),
        }
    }

    /// Returns why this schema cannot follow `old`. `is_lenient` assumes that JSON has no undeclared properties.
    pub fn problems(&self, old: &Self, direction: Direction, is_lenient: bool) -> Vec<Problem> {
        let mut report = Report::new(direction);
        let (reader, writer) = if direction == Direction::Backward { (self, old) } else { (old, self) };
        match (reader, writer) {
            (Self::Avro(reader), Self::Avro(writer)) => avro::compare(reader, writer, &mut report),
            (Self::Protobuf(reader), Self::Protobuf(writer)) => {
                protobuf::compare(reader, writer, &mut report)
            }
            (Self::Json(reader), Self::Json(writer)) => {
                json::compare(reader, writer, is_lenient, &mut report)
            }
            (reader, writer) => {
                report.differs(
                    "SCHEMA_TYPE_CHANGED",
                    "",
                    reader.format(),
                    format_args!("the format {}", writer.format()),
                );
            }
        }
        report.finish()
    }
}
