//! The options of the commands that read records, with the names of `headwater.scan`.

use std::path::PathBuf;

use clap::Args;
use headwater_arrow::{
    BadRows, Definition, Envelope, FieldSource, Format, OnDataLoss, PartArguments, ReadAs, ScanBound,
    Schemas, TableArguments, TableOptions, ValueSchema, ValueSchemaError,
};
use headwater_client::{IsolationLevel, SecuritySettings};
use headwater_env::Disk;
use headwater_error::Explanation;
use headwater_registry::Registry;
use serde::{Serialize, Serializer};
use tokio::runtime::Handle;

use crate::client_flags::ClientFlags;
use crate::failure::Failure;
use crate::options::key_value;
use crate::session::Session;

#[derive(Clone, Debug, Args, Serialize)]
#[command(next_help_heading = "Typed values")]
pub(crate) struct FormatFlags {
    /// `auto` for the format that the records have, `bytes` for none, `json`, `avro`, `protobuf`, `json-schema`,
    /// `csv`, or `string`, `short`, `int`, `long`, `float` or `double` for Kafka's serializers [default: `auto` for a table,
    /// `bytes` for `consume`]
    #[arg(long, value_name = "FORMAT")]
    value_format: Option<ReadAs>,
    /// An `.avsc` or `.proto` file (`FILE#Message`); for a table also fields and types, such as `carrier string, delay
    /// long`. With `, ...` at the end, the other fields are inferred [default: from the registry and the records]
    #[arg(long, value_name = "SCHEMA")]
    value_schema: Option<String>,
    /// The character between the fields of `csv`, such as `;` or `\t` [default: `,`]
    #[arg(long, value_name = "CHAR")]
    csv_delimiter: Option<String>,
    /// Decode the keys, with the same formats [default: text or bytes for a table, `bytes` for `consume`]
    #[arg(long, value_name = "FORMAT")]
    key_format: Option<ReadAs>,
    /// An `.avsc` or `.proto` file for the keys; for a table also a type
    #[arg(long, value_name = "SCHEMA", requires = "key_format")]
    key_schema: Option<String>,
    /// `none` reads each value as it is, `connect` the payload of Kafka Connect's JSON, and `debezium` the row of a
    /// change event, with `__op` [default: `auto`, which recognizes the envelope of a table]
    #[arg(long, value_name = "KIND", value_parser = ["auto", "none", "connect", "debezium"], hide_possible_values = true)]
    envelope: Option<String>,
    #[command(flatten)]
    schema_registry: RegistryFlags,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct StorageFlags {
    /// Setting of an object store, such as `profile=work` or `account_name=shop`; may be repeated [default: from the
    /// variables and the login of its cloud]
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value, help_heading = "Object stores")]
    pub(crate) storage_option: Vec<(String, String)>,
}

/// Writes the Python argument `storage_options`.
impl Serialize for StorageFlags {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.storage_option.iter().cloned())
    }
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
    pub(crate) fn has_login(&self, cluster: &SecuritySettings) -> bool {
        !self.schema_registry_config.is_empty()
            || !cluster.registry_settings().is_empty()
            || self.schema_registry.as_ref().is_some_and(|url| url.contains('@'))
    }

    /// Returns the given registry, or else that in the settings of the cluster, if any.
    pub(crate) fn open(
        &self,
        session: &Session,
        cluster: &SecuritySettings,
    ) -> Result<Option<Registry>, Failure> {
        let registry = match &self.schema_registry {
            Some(url) => {
                Registry::at_url(&session.env, url, &self.schema_registry_config, None, cluster).map(Some)
            }
            None => Registry::of_client_settings(&session.env, cluster),
        };
        registry.map_err(Failure::usage)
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
        let envelope = match &self.envelope {
            Some(name) => Envelope::parse(name).map_err(Failure::usage)?,
            None => None,
        };
        let key_type = |text: &str| ValueSchema::parse(&format!("key {text}"));
        let arguments = TableArguments {
            value: part(self.value_format, self.value_schema.as_deref(), FieldSource::parse)?,
            key: part(self.key_format, self.key_schema.as_deref(), key_type)?,
            envelope,
            csv_delimiter: self.csv_delimiter.clone(),
            names_registry: self.schema_registry.schema_registry.is_some(),
            ..TableArguments::default()
        };
        let mut table = arguments.into_options().map_err(|problem| Failure::usage(with_flags(problem)))?;
        if table.decoding.uses_registry() {
            let registry = match self.schema_registry.open(session, &client.security())? {
                Some(registry) => registry,
                None => Registry::in_cluster(client.side_admin(session)?),
            };
            table.decoding.registry = Some(Schemas::new(registry, Handle::current()));
        }
        Ok(table)
    }
}

/// Reads a format and a schema, which is a file or the types that `parse` reads. A schema implies the format `auto`.
fn part<T>(
    format: Option<ReadAs>,
    schema: Option<&str>,
    parse: fn(&str) -> Result<T, ValueSchemaError>,
) -> Result<PartArguments<T>, Failure> {
    let Some(schema) = schema else { return Ok(PartArguments { format, ..PartArguments::default() }) };
    let format = format.unwrap_or(ReadAs::Decoded(Format::Auto));
    let definition = Definition::read(&Disk::REAL, format.format().unwrap_or(Format::Auto), schema);
    let definition = definition.map_err(Failure::usage)?;
    let types = match definition {
        Some(_) => None,
        None => Some(parse(schema).map_err(Failure::usage)?),
    };
    Ok(PartArguments { format: Some(format), definition, types })
}

/// Spells the arguments that a problem mentions as options of the command line.
fn with_flags(mut problem: Explanation) -> Explanation {
    let arguments = problem.arguments().to_vec();
    for (name, value) in arguments {
        let flag = name.replace('_', "-");
        let (argument, option) = match value {
            Some(value) => (format!("`{name}=\"{value}\"`"), format!("`--{flag} {value}`")),
            None => (format!("`{name}`"), format!("`--{flag}`")),
        };
        problem = problem.map_text(&|text| text.replace(&argument, &option));
    }
    problem
}

// The options that `sql` and `export` share. A doc comment would replace the description of the command.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct TableFlags {
    /// Where to start: `earliest`, `latest`, an offset, `-5` for five before the end, offsets by partition (`0:17,1:4`,
    /// or the `end_offsets` of an export), a date and time (UTC by default), or `@MILLISECONDS` [default: earliest]
    #[arg(long, value_name = "WHERE", allow_negative_numbers = true, help_heading = "Records to read")]
    start: Option<ScanBound>,
    /// Where to stop (exclusive), in the forms of `--start` [default: latest]
    #[arg(long, value_name = "WHERE", allow_negative_numbers = true, help_heading = "Records to read")]
    end: Option<ScanBound>,
    /// Partitions to read [default: all]
    #[arg(
        short,
        long,
        value_name = "N[,N…]",
        value_delimiter = ',',
        value_parser = clap::value_parser!(i32).range(0..),
        help_heading = "Records to read"
    )]
    partitions: Option<Vec<i32>>,
    /// Columns to read, in this order; `__fields` selects all fields of typed values [default: the fields,
    /// and `__key` and `__headers` if records have them]
    #[arg(long, value_name = "NAME[,NAME…]", value_delimiter = ',', help_heading = "Records to read")]
    columns: Option<Vec<String>>,
    /// Add the columns `__topic`, `__partition`, `__offset`, `__timestamp` and `__timestamp_type`
    #[arg(long, help_heading = "Records to read")]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    include_metadata: bool,
    /// Keep only the last row of each key, and remove deleted keys; needs pyarrow
    #[arg(long, help_heading = "Records to read")]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    current_state: bool,
    /// What to do if requested records no longer exist: `fail`, `warn` and continue, or a list of the causes to accept:
    /// `deleted,truncated,recreated,not-copied`
    #[arg(long, value_name = "HOW", default_value = "fail", help_heading = "Records to read")]
    on_data_loss: OnDataLoss,
    /// What the current state does if times do not order the changes of several partitions: `fail`, or `warn` and
    /// continue [default: fail]
    #[arg(long, value_name = "HOW", help_heading = "Records to read")]
    on_unknown_order: Option<String>,
    /// `read_committed`, or `read_uncommitted` to include records of open and aborted transactions [default:
    /// read_committed]
    #[arg(long, value_name = "LEVEL", help_heading = "Records to read")]
    isolation_level: Option<IsolationLevel>,
    /// Threads that do the work [default: one for each core]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256), help_heading = "Records to read")]
    threads: Option<u16>,
    /// Read the data directory of a stopped server instead of connecting to a running one
    #[arg(short, long, value_name = "DIR", help_heading = "Reading without a server")]
    data: Option<PathBuf>,
    /// Read a backup in a directory or at the URL of a bucket instead of connecting to a server
    #[arg(long, value_name = "LOCATION", conflicts_with = "data", help_heading = "Reading without a server")]
    backup: Option<String>,
    /// Read the backup as it was at a time, such as 2026-07-01T10:15Z, or at the manifest with this number
    #[arg(
        long,
        value_name = "TIME|MANIFEST",
        requires = "backup",
        help_heading = "Reading without a server"
    )]
    at: Option<String>,
    #[command(flatten)]
    storage_options: StorageFlags,
    #[command(flatten)]
    #[serde(flatten)]
    formats: FormatFlags,
    /// What to do with a value that does not fit the schema: `fail`, or `column` to set its bad fields to null and keep
    /// it in the column `__value_raw`, with the reason in `__value_error` [default: `column` if inference finds such
    /// values, otherwise `fail`]
    #[arg(long, value_name = "HOW", help_heading = "Typed values")]
    bad_rows: Option<BadRows>,
}
