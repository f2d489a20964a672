//! `headwater lake …`, which the Python package carries out.

use clap::{Args, Subcommand};
use headwater_arrow::parse_time;
use serde::Serialize;

use crate::client_flags::ClientFlags;
use crate::options::examples;
use crate::values::StorageFlags;

/// Check exported tables, and erase rows from them
#[derive(Debug, Subcommand, Serialize)]
#[serde(tag = "action", rename_all = "snake_case")]
#[command(
    after_help = examples!(
        "headwater lake status lake",
        "headwater lake erase lake/orders --filter 'email = ann@example.com' --dry-run",
    )
)]
pub(crate) enum Lake {
    /// Show the rows, bad rows, lag, last commit and last error of each table
    ///
    /// A table is complete until a time if its topic has no older record that remains to be exported.
    #[command(after_help = examples!(
        "headwater lake status lake",
        "headwater lake status s3://data/lake --json",
        "headwater lake status lake/orders --complete-until 2026-07-02",
    ))]
    Status {
        /// A table, or the folder or the namespace of many
        #[arg(value_name = "LOCATION")]
        location: String,

        /// Exit with 1 unless every table is complete until this date and time (UTC by default)
        #[arg(long, value_name = "TIME", value_parser = time_ms)]
        complete_until: Option<i64>,

        #[command(flatten)]
        #[serde(flatten)]
        options: Options,

        #[command(flatten)]
        #[serde(flatten)]
        client: ClientFlags,
    },

    /// Delete the rows of a table that match a condition
    ///
    /// This is one commit, and may run beside an export. It also finds the values in raw columns. The condition is not
    /// stored, so it does not apply to records that are exported later. The topic and its other copies stay as they are.
    #[command(after_help = examples!(
        "headwater lake erase lake/orders --filter 'email = ann@example.com' --dry-run",
        "headwater lake erase lake/orders --filter 'customer.id = 17' --purge",
    ))]
    Erase {
        /// A directory, the URL of a bucket, or `NAMESPACE.TABLE` in a catalog
        #[arg(value_name = "TABLE")]
        location: String,

        /// Conditions on fields, as in the console, such as `city = Oslo and id >= 10`
        #[arg(long, value_name = "CONDITION")]
        filter: String,

        /// Only count the rows
        #[arg(long)]
        dry_run: bool,

        /// Also delete all earlier versions of an Iceberg or Delta table, and their files. Running queries can fail
        #[arg(long)]
        purge: bool,

        #[command(flatten)]
        #[serde(flatten)]
        options: Options,
    },
}

#[derive(Debug, Args, Serialize)]
pub(crate) struct Options {
    /// Iceberg catalog from `.pyiceberg.yaml`
    #[arg(long, value_name = "NAME")]
    catalog: Option<String>,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    storage_options: StorageFlags,
}

fn time_ms(text: &str) -> Result<i64, &'static str> {
    parse_time(text)
        .and_then(|time| i64::try_from(time.as_millis()).ok())
        .ok_or("expected a date, a time such as 2026-07-01T10:15Z, or `@MILLISECONDS`")
}
