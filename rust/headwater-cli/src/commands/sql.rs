//! The arguments of `headwater sql`, with the names of `headwater.sql`, which does the work.

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;

use crate::client_flags::ClientFlags;
use crate::failure::Failure;
use crate::options::{examples, key_value};
use crate::python::PythonCommand;
use crate::values::TableFlags;

/// Query topics with SQL
///
/// Each topic is a table, and `current_state('TOPIC')` has the last row of each key. Write names with dots or dashes
/// in double quotes. JSON, the formats of the schema registry and Debezium's change events are recognized. Each field
/// is then a column, beside `__key`, `__offset` and others. `--value-format bytes` leaves the values as they are.
///
/// DuckDB runs the query in this process. It needs the wheel's extra `sql`.
#[derive(Debug, Args, Serialize)]
#[command(after_help = examples!(
    "headwater sql \"SELECT carrier, avg(dep_delay) FROM flights GROUP BY 1\"",
    "headwater sql \"FROM flights WHERE __timestamp > now() - INTERVAL 1 MINUTE\" --json",
    "headwater sql \"FROM flights JOIN 'airlines.csv' USING (carrier)\" --to flights.parquet",
    "headwater sql \"FROM current_state('shop.public.orders')\" --lake lake",
))]
pub(crate) struct Sql {
    /// Statements in DuckDB's SQL, separated by `;` [default: a prompt, or the statements from stdin]
    query: Option<String>,
    /// `table`, `csv`, `json` (one object per line) or `parquet` [default: from the file extension of `--to`, or `table`]
    #[arg(long, value_name = "FORMAT", value_parser = ["table", "csv", "json", "parquet"], hide_possible_values = true, default_value_if("json", "true", "json"), help_heading = "Output")]
    format: Option<String>,
    /// Print one JSON object per row
    #[arg(long, conflicts_with = "format", help_heading = "Output")]
    json: bool,
    /// Write the result of the last statement to this file, replacing it
    #[arg(short = 'o', long, value_name = "FILE", help_heading = "Output")]
    to: Option<PathBuf>,
    /// Write all text of CSV exactly [default: `'` before text that a spreadsheet would run, such as `=1+1`]
    #[arg(long, help_heading = "Output")]
    exact_text: bool,
    /// An exported table, or a folder of them, with the history of topics; may be repeated
    #[arg(long, value_name = "DIR", help_heading = "Records to read")]
    lake: Vec<String>,
    /// Iceberg catalog from `.pyiceberg.yaml`; `--lake` is then `NAMESPACE` or `NAMESPACE.TABLE`
    #[arg(long, value_name = "NAME", requires = "lake", help_heading = "Records to read")]
    catalog: Option<String>,
    /// Stop reading this long after the end of a time range, such as `5m` [default: never]
    #[arg(long, value_name = "DURATION", help_heading = "Records to read")]
    grace: Option<String>,
    /// Infer the fields from only this many records of each topic [default: all]
    #[arg(long, value_name = "COUNT", help_heading = "Typed values")]
    sample: Option<u64>,
    /// An option for one topic only, such as `orders:envelope=debezium` or `logs:value-format=bytes`; may be repeated
    #[arg(long, value_name = "TOPIC:OPTION=VALUE", value_parser = key_value, help_heading = "Typed values")]
    topic_option: Vec<(String, String)>,
    #[command(flatten)]
    #[serde(flatten)]
    table: TableFlags,
    #[command(flatten)]
    #[serde(flatten)]
    client: ClientFlags,
}

impl Sql {
    pub(crate) fn for_python(&self) -> Result<PythonCommand, Failure> {
        PythonCommand::new("sql", self)
    }
}
