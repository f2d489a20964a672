//! The arguments of `headwater sql`, with the names of `headwater.sql`, which does the work.

use std::path::PathBuf;

use clap::Args;
use headwater_arrow::{OnDataLoss, ScanBound};
use headwater_client::IsolationLevel;
use serde::Serialize;

use crate::client_flags::ClientFlags;
use crate::failure::Failure;
use crate::options::{examples, key_value};
use crate::python::PythonCommand;
use crate::values::ValueFlags;

/// Query topics with SQL
///
/// Each topic is a table, and `current_state('TOPIC')` has the last row of each key. Write names with dots or dashes
/// in double quotes. JSON, the formats of the schema registry and Debezium's change events are recognized, unless you
/// give `--value-format`, `--envelope` or `--raw`. Each field is then a column, beside `__key`, `__offset` and others.
///
/// DuckDB runs the query in this process. It needs the wheel's extra `sql`.
#[derive(Debug, Args, Serialize)]
#[command(after_help = examples!(
    "headwater sql \"SELECT carrier, avg(dep_delay) FROM flights GROUP BY 1\"",
    "headwater sql \"FROM flights WHERE __timestamp > now() - INTERVAL 1 MINUTE\" --format json",
    "headwater sql \"FROM flights JOIN 'airlines.csv' USING (carrier)\" --to flights.parquet",
    "headwater sql \"FROM current_state('shop.public.orders')\" --lake lake/orders",
))]
pub(crate) struct Sql {
    /// Statements in DuckDB's SQL, separated by `;` [default: a prompt, or the statements from stdin]
    query: Option<String>,
    /// `table`, `csv`, `json` (one object per line) or `parquet` [default: from the file extension of `--to`, or `table`]
    #[arg(long, value_name = "FORMAT", value_parser = ["table", "csv", "json", "parquet"], hide_possible_values = true, help_heading = "Output")]
    format: Option<String>,
    /// Write the result of the last statement to this file, replacing it
    #[arg(short = 'o', long, value_name = "FILE", help_heading = "Output")]
    to: Option<PathBuf>,
    /// An exported table that holds the history of its topic; may be repeated
    #[arg(long, value_name = "DIR", help_heading = "Records to read")]
    lake: Vec<String>,
    /// Iceberg catalog from `.pyiceberg.yaml`; `--lake` is then `NAMESPACE.TABLE`
    #[arg(long, value_name = "NAME", requires = "lake", help_heading = "Records to read")]
    catalog: Option<String>,
    /// Where each topic starts: `earliest`, `latest`, an offset, `-5` for five before the end, offsets by partition
    /// (`0:17,1:4`), a date and time (UTC by default), or `@MILLISECONDS` [default: earliest]
    #[arg(long, value_name = "WHERE", allow_negative_numbers = true, help_heading = "Records to read")]
    start: Option<ScanBound>,
    /// Where each topic ends (exclusive), in the forms of `--start` [default: latest]
    #[arg(long, value_name = "WHERE", allow_negative_numbers = true, help_heading = "Records to read")]
    end: Option<ScanBound>,
    /// What to do if requested records no longer exist: `fail`, `warn` and continue, or a list of the causes to accept:
    /// `deleted,truncated,recreated,not-copied`
    #[arg(long, value_name = "HOW", default_value = "fail", help_heading = "Records to read")]
    on_data_loss: OnDataLoss,
    /// `read_committed`, or `read_uncommitted` to include records of open and aborted transactions [default:
    /// read_committed]
    #[arg(long, value_name = "LEVEL", help_heading = "Records to read")]
    isolation_level: Option<IsolationLevel>,
    /// Threads that decode the records and run the query [default: one for each core]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256), help_heading = "Records to read")]
    threads: Option<u16>,
    /// Leave the values as bytes, in the column `value`
    #[arg(long, conflicts_with = "decoded", help_heading = "Typed values")]
    raw: bool,
    /// An option for one topic only, such as `orders:envelope=debezium` or `logs:raw=true`; may be repeated
    #[arg(long, value_name = "TOPIC:OPTION=VALUE", value_parser = key_value, help_heading = "Typed values")]
    topic_option: Vec<(String, String)>,
    /// Read the data directory of a stopped server instead of connecting to a running one
    #[arg(short, long, value_name = "DIR", help_heading = "Reading without a server")]
    data: Option<PathBuf>,
    /// Read a backup in a directory or at `s3://BUCKET/PREFIX` instead of connecting to a server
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
    #[serde(flatten)]
    values: ValueFlags,
    #[command(flatten)]
    #[serde(flatten)]
    client: ClientFlags,
}

impl Sql {
    pub(crate) fn for_python(&self) -> Result<PythonCommand, Failure> {
        PythonCommand::new("headwater sql", "headwater._duckdb.cli", self)
    }
}
