//! The arguments of `headwater copy`, with the names of `headwater.copy`, which does the work.

use std::path::PathBuf;

use clap::Args;
use headwater_arrow::{OnDataLoss, ScanBound};
use serde::Serialize;

use crate::client_flags::{ClientFlags, SourceFlags};
use crate::failure::Failure;
use crate::options::examples;
use crate::python::PythonCommand;
use crate::values::{RegistryFlags, StorageFlags};

/// Append a range of records to another topic, in the same or another cluster
///
/// Copies the committed records that exist when the command starts, with their keys, values, headers and timestamps.
/// They get new offsets. Both clusters can be any Kafka. A target that does not exist is created with as many
/// partitions as the source.
///
/// It writes in transactions. After Ctrl-C or a crash, the same command continues without a duplicate. After a finished
/// copy, it copies the records again.
///
/// It stops if the source no longer has the range, if the retention of the target would delete the records at once, or
/// if a schema id means something else there.
#[derive(Debug, Args, Serialize)]
#[command(after_help = examples!(
    "headwater copy orders-dead orders --new-timestamps",
    "headwater copy orders replayed --start 2026-07-01 --end 2026-07-02",
    "headwater copy orders sample --source kafka.example:9092 --filter 'city = Oslo' --start -1000",
    "headwater copy orders orders-wide --partitioner murmur2_random",
    "headwater copy orders recovered --backup s3://backups/shop --start 2026-07-01",
    "headwater copy orders recovered --lake lake --start 2025-01-01 --end 2025-01-02",
))]
pub(crate) struct CopyRecords {
    /// The topic to read
    #[arg(value_name = "SOURCE")]
    topic: String,
    /// The topic to append to, in the cluster of `--bootstrap`
    #[arg(value_name = "TARGET")]
    to: String,
    /// Where to start: `earliest`, an offset, `-5` for the last five records of each partition, offsets by partition
    /// (`0:17,1:4`), a date and time (UTC by default), or `@MILLISECONDS` [default: earliest]
    #[arg(long, value_name = "WHERE", allow_negative_numbers = true, help_heading = "Records to copy")]
    start: Option<ScanBound>,
    /// Where to stop (exclusive), in the forms of `--start` [default: latest]
    #[arg(long, value_name = "WHERE", allow_negative_numbers = true, help_heading = "Records to copy")]
    end: Option<ScanBound>,
    /// Conditions on fields, as in the console: `customer.city = Oslo and price >= 10`
    #[arg(long, value_name = "CONDITIONS", help_heading = "Records to copy")]
    filter: Option<String>,
    /// What to do if requested records no longer exist: `fail`, or `warn` and copy the others
    #[arg(long, value_name = "HOW", default_value = "fail", help_heading = "Records to copy")]
    on_data_loss: OnDataLoss,
    /// Choose the partitions by key: `murmur2_random` as Java and Headwater do, or `consistent_random` as librdkafka,
    /// confluent-kafka and kcat do [default: each record keeps its partition]
    #[arg(long, value_name = "NAME", help_heading = "Target topic")]
    partitioner: Option<String>,
    /// What to do if a key is in several partitions, and merging them would put its newer record first: `fail`, or
    /// `warn` and continue [default: fail]
    #[arg(long, value_name = "HOW", help_heading = "Target topic")]
    on_unknown_order: Option<String>,
    /// Do not check that the schema ids of the records mean the same in the target
    #[arg(long, help_heading = "Target topic")]
    ignore_schemas: bool,
    /// Give the records the current time instead of their timestamps
    #[arg(long, help_heading = "Target topic")]
    new_timestamps: bool,
    /// Print the summary as JSON
    #[arg(long)]
    json: bool,
    /// Do not show progress or a summary
    #[arg(short, long)]
    quiet: bool,
    /// Also read the table of the topic in this lake, which was exported with `--original-values`
    #[arg(long, value_name = "LOCATION", help_heading = "Other sources")]
    lake: Option<String>,
    /// Iceberg catalog from `.pyiceberg.yaml`; `--lake` is then a namespace or a table
    #[arg(long, value_name = "NAME", requires = "lake", help_heading = "Other sources")]
    catalog: Option<String>,
    /// Read a backup in a directory or at the URL of a bucket
    #[arg(long, value_name = "LOCATION", conflicts_with_all = ["source", "source_config_file"], help_heading = "Other sources")]
    backup: Option<String>,
    /// Read the backup as it was at a time, such as 2026-07-01T10:15Z, or at the manifest with this number
    #[arg(long, value_name = "TIME|MANIFEST", requires = "backup", help_heading = "Other sources")]
    at: Option<String>,
    /// Read the data directory of a stopped server
    #[arg(short, long, value_name = "DIR", conflicts_with_all = ["backup", "source", "source_config_file"], help_heading = "Other sources")]
    data: Option<PathBuf>,
    #[command(flatten)]
    storage_options: StorageFlags,
    #[command(flatten)]
    #[serde(flatten)]
    source_cluster: SourceFlags,
    #[command(flatten)]
    schema_registry: RegistryFlags,
    #[command(flatten)]
    #[serde(flatten)]
    client: ClientFlags,
}

impl CopyRecords {
    pub(crate) fn for_python(&self) -> Result<PythonCommand, Failure> {
        if self.source_cluster.is_given() {
            self.source_cluster.client_flags()?;
        }
        PythonCommand::new("copy", self)
    }
}
