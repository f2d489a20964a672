//! Options that decode keys and values, and turn them into typed columns.

use clap::Args;
use headwater_arrow::{
    BadRows, Decoding, Definition, Encoding, FieldSource, Format, Schemas, TableOptions, ValueSchema,
    ValueSchemaError,
};
use headwater_env::Disk;
use headwater_registry::Registry;
use serde::{Serialize, Serializer};
use tokio::runtime::Handle;

use crate::client_flags::ClientFlags;
use crate::failure::Failure;
use crate::options::key_value;
use crate::session::Session;

#[derive(Clone, Debug, Args, Serialize)]
#[command(next_help_heading = "Typed values")]
#[command(group = clap::ArgGroup::new("decoded").multiple(true))]
pub(crate) struct FormatFlags {
    /// Decode the values: `json`, `avro`, `protobuf`, `json-schema`, `auto` for the format of each record's schema, or
    /// `string`, `short`, `int`, `long`, `float` or `double` for Kafka's serializers
    #[arg(long, value_name = "FORMAT", group = "decoded")]
    value_format: Option<Format>,
    /// An `.avsc` or `.proto` file (`FILE#Message`); for a table also fields and types, such as `carrier string, delay
    /// long`. With `, ...` at the end, the other fields are inferred [default: from the registry and the records]
    #[arg(long, value_name = "SCHEMA")]
    value_schema: Option<String>,
    /// Decode the keys, with the same formats
    #[arg(long, value_name = "FORMAT")]
    key_format: Option<Format>,
    /// An `.avsc` or `.proto` file for the keys; for a table also a type
    #[arg(long, value_name = "SCHEMA", requires = "key_format")]
    key_schema: Option<String>,
    /// `connect` reads the payload of Kafka Connect's JSON; `debezium` reads the row of a change event and adds `__op`;
    /// in `export` and `sql`, `auto` recognizes the envelope
    #[arg(long, value_name = "KIND", group = "decoded", value_parser = ["connect", "debezium", "auto"], hide_possible_values = true)]
    envelope: Option<String>,
    #[command(flatten)]
    schema_registry: RegistryFlags,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct RegistryFlags {
    /// Another schema registry: `https://[USER:PASSWORD@]HOST` [default: that of the cluster]
    #[arg(long, value_name = "URL")]
    schema_registry: Option<String>,
    /// Setting for that registry, such as `ssl.ca.location=ca.pem` or `basic.auth.user.info=USER:PASSWORD`;
    /// may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value, requires = "schema_registry")]
    schema_registry_config: Vec<(String, String)>,
}

impl RegistryFlags {
    /// Returns whether the URL or the settings may contain credentials.
    pub(crate) fn has_login(&self) -> bool {
        !self.schema_registry_config.is_empty()
            || self.schema_registry.as_ref().is_some_and(|url| url.contains('@'))
    }

    /// Returns the given registry, if any.
    pub(crate) fn open(&self, session: &Session) -> Result<Option<Registry>, Failure> {
        let open = |url| Registry::at_url(&session.env, url, &self.schema_registry_config);
        self.schema_registry.as_deref().map(open).transpose().map_err(Failure::usage)
    }
}

/// Writes the Python argument `schema_registry`.
impl Serialize for RegistryFlags {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let Some(url) = self.schema_registry.clone() else { return to.serialize_none() };
        to.collect_map(self.schema_registry_config.iter().cloned().chain([("url".to_owned(), url)]))
    }
}

impl FormatFlags {
    /// Returns the options of a table with all columns.
    pub(crate) fn table(&self, session: &Session, client: &ClientFlags) -> Result<TableOptions, Failure> {
        if self.value_schema.is_some() && self.value_format.is_none() && self.envelope.is_none() {
            return Err(Failure::usage("`--value-schema` needs `--value-format`"));
        }
        let envelope = self.envelope.as_deref().map(str::parse).transpose().map_err(Failure::usage)?;
        let (value, fields) = encoding(
            self.value_format.or(envelope.and(Some(Format::Auto))),
            &self.value_schema,
            FieldSource::parse,
        )?;
        let (key, key_type) =
            encoding(self.key_format, &self.key_schema, |text| ValueSchema::parse(&format!("key {text}")))?;
        let fields = value.is_some().then(|| fields.unwrap_or(FieldSource::Records { sample: None }));
        let mut decoding =
            Decoding { value: value.unwrap_or_default(), key, envelope, ..Decoding::default() };
        let registry = match (decoding.uses_registry(), self.schema_registry.open(session)?) {
            (false, Some(_)) => {
                return Err(Failure::usage("`--schema-registry` needs a format with schemas")
                    .hint("add `--value-format auto`"));
            }
            (true, Some(registry)) => Some(registry),
            (true, None) => Some(Registry::in_cluster(client.side_admin(session)?)),
            _ => None,
        };
        decoding.registry = registry.map(|registry| Schemas::new(registry, Handle::current()));
        Ok(TableOptions { fields, key_type, decoding, ..TableOptions::default() })
    }
}

/// Reads a schema: a file, or the types that `parse` reads.
fn encoding<T>(
    format: Option<Format>,
    schema: &Option<String>,
    parse: fn(&str) -> Result<T, ValueSchemaError>,
) -> Result<(Option<Encoding>, Option<T>), Failure> {
    let (Some(format), Some(schema)) = (format, schema) else {
        return Ok((format.map(Encoding::from), None));
    };
    let definition = Definition::read(&Disk::REAL, format, schema).map_err(Failure::usage)?;
    let fields = definition.is_none().then(|| parse(schema));
    Ok((Some(Encoding { format, definition }), fields.transpose().map_err(Failure::usage)?))
}

#[derive(Clone, Debug, Args, Serialize)]
#[command(next_help_heading = "Typed values")]
pub(crate) struct ValueFlags {
    #[command(flatten)]
    #[serde(flatten)]
    formats: FormatFlags,
    /// What to do with a value that does not fit the schema: `fail`, or `column` to set its bad fields to null and keep
    /// it in the column `__value_raw`, with the reason in `__value_error` [default: `column` if inference finds such
    /// values, otherwise `fail`]
    #[arg(long, value_name = "HOW")]
    bad_rows: Option<BadRows>,
}
