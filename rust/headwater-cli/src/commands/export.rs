//! The arguments of `headwater export`, with the names of `headwater.lake.Exporter`, which does the work.

use std::time::Duration;

use clap::Args;
use headwater_arrow::parse_duration;
use serde::Serialize;

use crate::client_flags::ClientFlags;
use crate::failure::Failure;
use crate::options::examples;
use crate::python::PythonCommand;
use crate::values::TableFlags;

/// Write topics to Parquet files, Iceberg tables or Delta tables
///
/// Exports the committed records that exist when the command starts. The target stores its offsets and options, so the
/// next export to it adds only the new records, each exactly once, also after a crash.
///
/// With a pattern or several topics, `--to` is a folder or a namespace, and each topic gets a table in it. `--follow`
/// picks up new topics. A topic that fails is reported, and the others continue.
///
/// Each field of the values becomes a column, and the record's own columns begin with `__`. The format is recognized as
/// in `headwater sql`, and `--value-format bytes` leaves the values as they are. DuckDB, Polars, pandas and Spark read
/// the directory.
///
/// A value that does not fit its column stops that table before the commit. For an export that runs unattended, choose
/// `--bad-rows column` or `--dead-letters`.
///
/// Iceberg and Delta need the wheel's extra `iceberg` or `delta`. An export with `--current-state` is experimental.
#[derive(Debug, Args, Serialize)]
#[command(after_help = examples!(
    "headwater export flights --to flights",
    "headwater export 'shop.*' --to lake --follow --hold-retention --bad-rows column",
    "headwater export flights --to july --start 2013-07-01 --end 2013-08-01",
    "headwater export flights --to flights --value-schema 'carrier string, delay long'",
    "headwater export flights --to flights --retype --value-schema 'gate string, ...'",
    "headwater export flights --to flights --data ./data --overwrite",
    "headwater export flights --to lake/flights --partition-by __timestamp",
    "headwater export flights --to lake/flights --partition-by 'origin,month(time)'",
    "headwater export shop.public.orders --to lake/orders --current-state --format delta",
    "headwater export flights --to s3://lake/flights --format iceberg --follow",
    "headwater export 'shop.*' --to lake --drop card --hash shop.customers:email",
))]
pub(crate) struct Export {
    /// Names of the topics, or patterns in which `*` stands for any text
    #[arg(value_name = "TOPIC", required = true)]
    topics: Vec<String>,
    /// Topics to leave out, as names or patterns
    #[arg(long, value_name = "TOPIC[,…]", value_delimiter = ',')]
    exclude: Vec<String>,
    /// Directory to write, or a URL with `s3://`, `gs://`, `az://` or `abfss://`
    #[arg(short = 'o', long, value_name = "DIR", help_heading = "Target table")]
    to: String,
    /// `parquet`, `iceberg` or `delta` [default: that of the existing table, or `parquet`]
    #[arg(long, value_name = "FORMAT", help_heading = "Target table")]
    format: Option<String>,
    /// Iceberg catalog from `.pyiceberg.yaml`; `--to` is then `NAMESPACE.TABLE`, or `NAMESPACE` for many topics
    #[arg(long, value_name = "NAME", help_heading = "Target table")]
    catalog: Option<String>,
    /// Write a folder for each value of these columns, such as `origin,month(time)`. A time takes the unit `hour`,
    /// `day`, `month` or `year` in UTC, by default `day`; that of the record is `__timestamp`
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',', help_heading = "Target table")]
    partition_by: Option<Vec<String>>,
    /// Replace an existing local Parquet export instead of continuing it
    #[arg(long, help_heading = "Target table")]
    overwrite: bool,
    /// First give the table the types that hold all its values, and repair its bad rows. Numbers and times only become
    /// text if `--value-schema` says so
    #[arg(long, conflicts_with = "overwrite", help_heading = "Target table")]
    retype: bool,
    /// Keep the table up to date until Ctrl-C
    #[arg(short, long, conflicts_with_all = ["end", "data"], help_heading = "Commits and maintenance")]
    follow: bool,
    /// Time between two commits while following [default: 1m]
    #[arg(long, value_name = "DURATION", requires = "follow", value_parser = parse_duration, help_heading = "Commits and maintenance")]
    #[serde(serialize_with = "crate::python::seconds")]
    commit_interval: Option<Duration>,
    /// Maximum number of records in one commit [default: 2000000, or all for a new local table without `--follow`]
    #[arg(long, value_name = "COUNT", help_heading = "Commits and maintenance")]
    commit_records: Option<u64>,
    /// Merge small files into large ones; a file stream on a Parquet directory then repeats their rows [default: while
    /// following, for Iceberg and Delta]
    #[arg(long, help_heading = "Commits and maintenance")]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    merge: bool,
    /// Leave small files as they are
    #[arg(long, conflicts_with = "merge", help_heading = "Commits and maintenance")]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    no_merge: bool,
    /// Serve metrics for Prometheus at `http://HOST:PORT/metrics`, without TLS or a login
    #[arg(long, value_name = "HOST:PORT", requires = "follow", help_heading = "Commits and maintenance")]
    metrics: Option<String>,
    /// Delete a period of `--partition-by`, such as a day, when all of it is older than this [default: never]
    #[arg(long, value_name = "DURATION", conflicts_with = "current_state", value_parser = parse_duration, help_heading = "Commits and maintenance")]
    #[serde(serialize_with = "crate::python::seconds")]
    retention: Option<Duration>,
    /// Commit the offsets of the export to this group, so that lag monitors show it
    #[arg(long, value_name = "GROUP", help_heading = "Commits and maintenance")]
    group: Option<String>,
    /// Keep the records in the cluster until they are exported: add the group to `retention.groups` of each topic.
    /// Without `--group`, the group is named after `--to`
    #[arg(long, help_heading = "Commits and maintenance")]
    hold_retention: bool,
    /// Send the records that cannot be decoded or do not fit to this topic, instead of the table
    #[arg(long, value_name = "TOPIC", help_heading = "Typed values")]
    dead_letters: Option<String>,
    /// Also store the original bytes of each key and value, so that `headwater copy` can send the records back
    #[arg(long, help_heading = "Typed values")]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    original_values: bool,
    /// Never store these fields, such as `email` or `address.street`. `TOPIC:` limits a rule to a name or a pattern, and
    /// a final `?` allows that no topic has the field yet; needs pyarrow
    #[arg(long, value_name = "[TOPIC:]FIELD[,…]", value_delimiter = ',', help_heading = "Rules")]
    drop: Option<Vec<String>>,
    /// Replace these fields with their HMAC-SHA256, whose secret is in `HEADWATER_HASH_SECRET`; otherwise like `--drop`
    #[arg(long, value_name = "[TOPIC:]FIELD[,…]", value_delimiter = ',', help_heading = "Rules")]
    hash: Option<Vec<String>>,
    /// Store these fields, although they could repeat a dropped or hashed one, such as `__key`
    #[arg(long, value_name = "[TOPIC:]FIELD[,…]", value_delimiter = ',', help_heading = "Rules")]
    keep: Option<Vec<String>>,
    /// Only export the records that match, such as `country = NO and amount > 0`; may be repeated
    #[arg(long, value_name = "[TOPIC:]CONDITION", help_heading = "Rules")]
    filter: Option<Vec<String>>,
    /// zstd compression level
    #[arg(long, value_name = "LEVEL", default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..=22), help_heading = "Target table")]
    zstd_level: i32,
    /// Print the summary as JSON
    #[arg(long)]
    json: bool,
    /// Do not show progress or a summary
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    #[serde(flatten)]
    table: TableFlags,
    #[command(flatten)]
    #[serde(flatten)]
    client: ClientFlags,
}

impl Export {
    pub(crate) fn for_python(&self) -> Result<PythonCommand, Failure> {
        PythonCommand::new("export", self)
    }
}
