//! Checks that the arguments of a reader fit together. Python and the command line share these rules.

use std::sync::Arc;

use headwater_error::{Explain, Explanation};

use super::BadRows;
use super::options::{FieldSource, TableOptions};
use super::survey::RecordOptions;
use super::value_schema::ValueSchema;
use crate::formats::csv::Csv;
use crate::formats::decoding::Decoding;
use crate::formats::options::{Definition, Encoding, Envelope, Format, Part, ReadAs};

/// The user's arguments for the columns of a table. The default leaves keys and values as bytes.
#[derive(Default)]
pub struct TableArguments {
    /// The names of the columns.
    pub columns: Option<Vec<String>>,
    /// `value_format` and `value_schema`.
    pub value: PartArguments<FieldSource>,
    /// `key_format` and `key_schema`.
    pub key: PartArguments<ValueSchema>,
    /// The envelope around the rows. Any envelope but `none` implies the format `auto`.
    pub envelope: Option<Envelope>,
    /// The delimiter of the format `csv`.
    pub csv_delimiter: Option<String>,
    /// How to handle bad values.
    pub bad_rows: Option<BadRows>,
    /// The number of records to infer the fields from.
    pub sample: Option<usize>,
    /// Whether the user has named a schema registry.
    pub names_registry: bool,
    /// Whether `sample` and the registry may be left unused, because the user has not chosen the format.
    pub allows_unused: bool,
    /// Whether a decoded table has its topic, partition, offset and time only if `columns` names them.
    pub omits_metadata: bool,
    /// Whether the records decide if a table has keys and headers, and if parts without a format are text.
    pub surveys: bool,
}

/// The format and the schema of keys or of values.
pub struct PartArguments<T> {
    /// The format (default: bytes).
    pub format: Option<ReadAs>,
    /// The `.avsc` or `.proto` file in the schema.
    pub definition: Option<Definition>,
    /// The types in the schema.
    pub types: Option<T>,
}

impl<T> Default for PartArguments<T> {
    fn default() -> Self {
        PartArguments { format: None, definition: None, types: None }
    }
}

impl<T> PartArguments<T> {
    /// Returns the encoding, which is `None` for bytes, and the types.
    fn split(self, part: Part) -> Result<(Option<Encoding>, Option<T>), Explanation> {
        let PartArguments { format, definition, types } = self;
        match format.and_then(ReadAs::format) {
            Some(format) => Ok((Some(Encoding { format, definition }), types)),
            None if definition.is_none() && types.is_none() => Ok((None, None)),
            None => Err(needs_format(&format!("{}_schema", part.name()), part)),
        }
    }
}

impl TableArguments {
    /// Returns the options. The caller adds a registry if [`Decoding::uses_registry`].
    ///
    /// # Errors
    /// An argument has no effect. The explanation mentions the arguments by their names in Python.
    pub fn into_options(mut self) -> Result<TableOptions, Explanation> {
        if self.envelope.is_some_and(Envelope::is_opened) {
            let format = self.value.format.get_or_insert(ReadAs::Decoded(Format::Auto));
            if *format == ReadAs::Bytes {
                return Err(needs_format("envelope", Part::Value));
            }
        }
        // `value_format="bytes"` asks for the records as they are.
        let surveys = self.surveys && self.value.format != Some(ReadAs::Bytes);
        let record = RecordOptions {
            omits_metadata: self.omits_metadata,
            omits_unused: surveys,
            text_keys: surveys && self.key.format.is_none(),
            text_values: surveys && self.value.format.is_none(),
        };
        let (value, fields) = self.value.split(Part::Value)?;
        let (key, key_type) = self.key.split(Part::Key)?;
        let fields = match (&value, fields, self.sample) {
            (_, _, Some(0)) => return Err("sample expects a number of records ≥ 1, got 0".into()),
            (None, _, Some(_)) if !self.allows_unused => return Err(needs_format("sample", Part::Value)),
            (None, ..) => None,
            (_, None, sample) => Some(FieldSource::Records { sample }),
            (_, Some(FieldSource::Partial { chosen, .. }), sample) => {
                Some(FieldSource::Partial { chosen, sample })
            }
            (_, fixed, None) => fixed,
            (_, _, Some(_)) => {
                let problem = "`sample` has no effect with `value_schema`".with_hint(
                    "leave it out, or end the schema with `, ...` to infer the other fields from the sample",
                );
                return Err(problem.mentions("value_schema", None).mentions("sample", None));
            }
        };
        let is_csv =
            |encoding: &Option<Encoding>| encoding.as_ref().is_some_and(|one| one.format == Format::Csv);
        if is_csv(&key) {
            let problem = "only values can have the format `csv`"
                .with_hint(r#"`key_format="string"` reads keys as text"#);
            return Err(problem.mentions("key_format", Some("string")));
        }
        let csv = match (is_csv(&value), self.csv_delimiter.as_deref()) {
            (true, delimiter) => {
                Some(Arc::new(Csv::new(csv_schema(fields.as_ref())?.own_fields(), delimiter)?))
            }
            (false, None) => None,
            (false, Some(_)) => {
                let problem = r#"`csv_delimiter` needs `value_format="csv"`"#.explain();
                return Err(problem.mentions("csv_delimiter", None).mentions("value_format", Some("csv")));
            }
        };
        let decoding = Decoding {
            csv,
            value: value.unwrap_or_default(),
            key,
            envelope: self.envelope,
            ..Decoding::default()
        };
        if self.names_registry && !self.allows_unused && !decoding.uses_registry() {
            let problem =
                "`schema_registry` needs a format with schemas, such as `value_format=\"auto\"`".explain();
            return Err(problem.mentions("schema_registry", None).mentions("value_format", Some("auto")));
        }
        Ok(TableOptions {
            columns: self.columns,
            fields,
            key_type,
            bad_rows: self.bad_rows,
            decoding,
            record,
            recognized: None,
        })
    }
}

fn csv_schema(fields: Option<&FieldSource>) -> Result<&ValueSchema, Explanation> {
    match fields {
        Some(FieldSource::Chosen(schema)) => Ok(schema),
        _ => Err("the format `csv` needs the names and types of all columns"
            .with_hint("list them in `value_schema`, in their order, as in \"city string, degrees double\"")
            .mentions("value_schema", None)),
    }
}

fn needs_format(argument: &str, part: Part) -> Explanation {
    let format = format!("{}_format", part.name());
    format!("`{argument}` has no effect with `{format}=\"bytes\"`")
        .with_hint("remove it, or choose another format, such as `json` or `avro`")
        .mentions(&format, Some("bytes"))
        .mentions(argument, None)
}
