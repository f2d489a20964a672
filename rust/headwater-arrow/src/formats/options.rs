//! The options that say how keys and values are encoded.

use std::collections::HashSet;
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

use headwater_env::{Disk, crashsafe};
use headwater_error::{Explain, Explanation};
use headwater_schema::prost_reflect::MessageDescriptor;
use headwater_schema::{Format as Language, Import, Schema};

/// The largest schema file.
const FILE_BYTES_MAX: usize = 16 << 20;

/// The key or the value of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl Part {
    /// Returns `key` or `value`.
    pub fn name(self) -> &'static str {
        if self == Part::Key { "key" } else { "value" }
    }

    /// Returns the name of the header that may hold the schema id.
    pub fn header(self) -> &'static str {
        if self == Part::Key { "__key_schema_id" } else { "__value_schema_id" }
    }
}

/// The encoding of keys or of values.
#[derive(Clone, Debug, Default)]
pub struct Encoding {
    /// The format.
    pub format: Format,
    /// The schema of records that name none, or one that no registry knows.
    pub definition: Option<Definition>,
}

impl From<Format> for Encoding {
    fn from(format: Format) -> Encoding {
        Encoding { format, definition: None }
    }
}

/// The format of keys or values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Format {
    /// JSON without a schema id.
    #[default]
    Json,
    /// Avro.
    Avro,
    /// Protobuf.
    Protobuf,
    /// JSON with the id of a JSON Schema.
    JsonSchema,
    /// That of the schema which a record names, otherwise JSON.
    Auto,
    /// A line of CSV. Only the values of tables can have it, so only [`ReadAs`] reads its name.
    #[serde(skip_deserializing)]
    Csv,
    /// Text in UTF-8.
    String,
    /// An integer of 2 bytes. Numbers are big-endian, as Kafka's serializers write them.
    Short,
    /// An integer of 4 bytes.
    Int,
    /// An integer of 8 bytes.
    Long,
    /// A floating-point number of 4 bytes.
    Float,
    /// A floating-point number of 8 bytes.
    Double,
}

impl Format {
    /// Returns the name in options.
    pub fn name(self) -> &'static str {
        match self {
            Format::Json => "json",
            Format::Avro => "avro",
            Format::Protobuf => "protobuf",
            Format::JsonSchema => "json-schema",
            Format::Auto => "auto",
            Format::Csv => "csv",
            Format::String => "string",
            Format::Short => "short",
            Format::Int => "int",
            Format::Long => "long",
            Format::Float => "float",
            Format::Double => "double",
        }
    }

    /// Returns whether records of this format may name a schema.
    pub fn has_schemas(self) -> bool {
        matches!(self, Format::Avro | Format::Protobuf | Format::JsonSchema | Format::Auto)
    }

    /// Returns whether a record of this format names its own fields, and so may be an envelope.
    pub fn has_fields(self) -> bool {
        self == Format::Json || self.has_schemas()
    }

    pub(super) fn of(schema: &Schema) -> Format {
        match schema {
            Schema::Avro(_) => Format::Avro,
            Schema::Protobuf(_) => Format::Protobuf,
            Schema::Json(_) => Format::JsonSchema,
        }
    }
}

impl FromStr for Format {
    type Err = String;

    fn from_str(name: &str) -> Result<Format, String> {
        use Format::{Auto, Avro, Double, Float, Int, Json, JsonSchema, Long, Protobuf, Short};
        let all = [Json, Avro, Protobuf, JsonSchema, Auto, Format::String, Short, Int, Long, Float, Double];
        let found = all.into_iter().find(|format| format.name() == name);
        found.ok_or_else(|| {
            let [names @ .., last] = all.map(|format| format!("{:?}", format.name()));
            format!("expects {} or {last}, got {name:?}", names.join(", "))
        })
    }
}

/// What a reader's option `value_format` or `key_format` asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadAs {
    /// The bytes as they are.
    Bytes,
    /// The content in this format.
    Decoded(Format),
}

impl ReadAs {
    /// Returns the name in options.
    pub fn name(self) -> &'static str {
        self.format().map_or("bytes", Format::name)
    }

    /// Returns the format; `None` for bytes.
    pub fn format(self) -> Option<Format> {
        match self {
            ReadAs::Bytes => None,
            ReadAs::Decoded(format) => Some(format),
        }
    }
}

impl FromStr for ReadAs {
    type Err = String;

    fn from_str(name: &str) -> Result<ReadAs, String> {
        if let Some(own) =
            [ReadAs::Bytes, ReadAs::Decoded(Format::Csv)].into_iter().find(|own| own.name() == name)
        {
            return Ok(own);
        }
        let with_own = |expects: String| {
            let with_bytes = expects.replacen("expects ", r#"expects "bytes", "#, 1);
            with_bytes.replacen(r#""string""#, r#""csv", "string""#, 1)
        };
        name.parse().map(ReadAs::Decoded).map_err(with_own)
    }
}

impl serde::Serialize for ReadAs {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(self.name())
    }
}

/// What surrounds the rows of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Envelope {
    /// Nothing: each value is a row, even if it looks like an envelope. Options call this `none`.
    Absent,
    /// Kafka Connect's `{"schema": …, "payload": …}`.
    Connect,
    /// Debezium's change event, which may be inside that of Kafka Connect.
    Debezium,
    /// The same, if it was recognized and not chosen. An event with an added field is bad, because flattening loses it.
    Recognized,
    /// For readers that keep a table: opens either one where a value has it, and rejects change events of other formats.
    Changes,
}

impl Envelope {
    /// Returns the name in options.
    pub fn name(self) -> &'static str {
        match self {
            Envelope::Absent => "none",
            Envelope::Connect => "connect",
            Envelope::Debezium => "debezium",
            Envelope::Recognized => "recognized",
            Envelope::Changes => "changes",
        }
    }

    /// Reads the option `envelope`. Returns `None` for `auto`, which leaves the choice to the reader.
    ///
    /// # Errors
    /// What was expected.
    pub fn parse(name: &str) -> Result<Option<Envelope>, String> {
        use Envelope::{Absent, Changes, Connect, Debezium, Recognized};
        match [Absent, Connect, Debezium, Recognized, Changes]
            .into_iter()
            .find(|envelope| envelope.name() == name)
        {
            None if name != "auto" => {
                Err(format!(r#"expects "auto", "none", "connect" or "debezium", got {name:?}"#))
            }
            found => Ok(found),
        }
    }

    /// Returns whether the row is taken out of something else.
    pub fn is_opened(self) -> bool {
        self != Envelope::Absent
    }

    /// Returns whether every value must be a change event of Debezium.
    pub(crate) fn is_debezium(self) -> bool {
        matches!(self, Envelope::Debezium | Envelope::Recognized)
    }

    /// Returns whether the values are known to have an envelope, and so cannot be bytes, numbers or bare JSON.
    pub(crate) fn is_expected(self) -> bool {
        self == Envelope::Connect || self.is_debezium()
    }
}

/// An Avro or Protobuf schema that the user has given.
#[derive(Clone, Debug)]
pub struct Definition {
    pub(super) schema: Arc<Schema>,
    pub(super) message: Option<MessageDescriptor>,
}

impl Definition {
    /// Reads the path or the text of an `.avsc` or `.proto` file. `#Name` after it chooses a Protobuf message. Returns
    /// `None` for anything else, such as a list of columns.
    ///
    /// # Errors
    /// The message for the user.
    pub fn read(disk: &Disk, format: Format, given: &str) -> Result<Option<Definition>, Explanation> {
        let is_name = |name: &str| name.chars().all(|char| char.is_alphanumeric() || "._".contains(char));
        let named = given.rsplit_once('#').filter(|(_, name)| is_name(name));
        let source = named.map_or(given, |(source, _)| source).trim();
        let is_file = source.ends_with(".avsc") || source.ends_with(".proto");
        let (language, needed) = match source {
            _ if source.ends_with(".avsc")
                || source.starts_with(['{', '[', '"']) && format != Format::Json =>
            {
                (Language::Avro, Format::Avro)
            }
            _ if is_file || source.contains('{') && format != Format::Json => {
                (Language::Protobuf, Format::Protobuf)
            }
            _ => return Ok(None),
        };
        if ![needed, Format::Auto].contains(&format) {
            return Err(
                format!("this schema needs the format `{}`, not `{}`", needed.name(), format.name()).into()
            );
        }
        let mut text = source.to_owned();
        let mut imports = Vec::new();
        if is_file {
            text = read_text(disk, Path::new(source))
                .map_err(|error| format!("cannot read `{source}`: {error}"))?;
            add_imports(disk, Path::new(source), &text, &mut HashSet::new(), &mut imports);
        }
        let schema = Schema::parse(language, &text, &imports).map_err(|error| error.explain())?;
        let message =
            named.map(|(_, name)| message(&schema, name).ok_or(format!("there is no message `{name}`")));
        Ok(Some(Definition { message: message.transpose()?, schema: Arc::new(schema) }))
    }
}

fn message(schema: &Schema, name: &str) -> Option<MessageDescriptor> {
    let Schema::Protobuf(schema) = schema else { return None };
    let pool = schema.file.parent_pool();
    let package = schema.file.package_name();
    pool.get_message_by_name(name).or_else(|| pool.get_message_by_name(&format!("{package}.{name}")))
}

fn read_text(disk: &Disk, path: &Path) -> std::io::Result<String> {
    let bytes = crashsafe::read_file(disk, path, FILE_BYTES_MAX)?;
    String::from_utf8(bytes).map_err(std::io::Error::other)
}

/// Adds the files that `text` imports from the directory of `root` or one above it. The parser reports missing ones.
fn add_imports(disk: &Disk, root: &Path, text: &str, seen: &mut HashSet<String>, imports: &mut Vec<Import>) {
    let statements = text.split([';', '\n']).filter(|statement| statement.trim_start().starts_with("import"));
    for name in statements.filter_map(|statement| statement.split(['"', '\'']).nth(1)) {
        if seen.insert(name.to_owned())
            && let Some(text) =
                root.ancestors().skip(1).find_map(|above| read_text(disk, &above.join(name)).ok())
        {
            add_imports(disk, root, &text, seen, imports);
            imports.push(Import { name: name.to_owned(), text });
        }
    }
}
