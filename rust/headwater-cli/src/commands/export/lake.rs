//! The options of `headwater export` for a table that later runs continue. `headwater.lake` does the work.

use clap::Args;
use headwater_arrow::{CancelFlag, OnDataLoss};
use headwater_env::Disk;
use serde_json::json;

use super::Export;
use crate::failure::Failure;
use crate::python::PythonCommand;

/// A directory with this file holds a table; see `headwater/lake/_formats.py`.
const TABLE_MARKER: &str = "_headwater/format";

#[derive(Debug, Default, PartialEq, Args)]
#[command(next_help_heading = "Tables that follow the topic")]
pub(super) struct LakeFlags {
    /// Keep the table up to date until Ctrl-C
    #[arg(short, long)]
    follow: bool,
    /// `parquet`, `iceberg` or `delta` [default: that of the existing table, or `parquet`]
    #[arg(long, value_name = "FORMAT", value_parser = ["parquet", "iceberg", "delta"], hide_possible_values = true)]
    format: Option<String>,
    /// Iceberg catalog from `.pyiceberg.yaml`; `--to` is then `NAMESPACE.TABLE`
    #[arg(long, value_name = "NAME")]
    catalog: Option<String>,
    /// Partition by the day (UTC) of this column; `timestamp` is the time of the record
    #[arg(long, value_name = "COLUMN")]
    partition_by: Option<String>,
    /// Time between two commits while following [default: 60]
    #[arg(long, value_name = "DURATION", value_parser = headwater_arrow::parse_duration, requires = "follow")]
    commit_interval: Option<std::time::Duration>,
    /// Maximum number of records in one commit [default: 2000000]
    #[arg(long, value_name = "COUNT")]
    commit_records: Option<u64>,
    /// Merge small files into large ones
    #[arg(long)]
    merge: bool,
}

impl Export {
    /// Returns whether the target is a table, and not a single export.
    pub(crate) fn is_to_table(&self) -> bool {
        self.lake != LakeFlags::default()
            || self.target.to_string_lossy().starts_with("s3://")
            || Disk::REAL.exists(&self.target.join(TABLE_MARKER)).unwrap_or(false)
            || self.continues_single_export()
    }

    fn continues_single_export(&self) -> bool {
        let is_plain = !self.overwrite && !self.widen_earlier && self.start.is_empty() && self.end.is_empty();
        let entries = Disk::REAL.read_dir(&self.target).unwrap_or_default();
        is_plain && entries.iter().any(|entry| entry.name.starts_with("partition="))
    }

    /// Returns the options that choose records and columns, with the names that Python's `scan` has for them.
    fn scan_options(&self) -> serde_json::Value {
        let mut options = json!(self.values);
        options["partitions"] = json!((!self.partitions.is_empty()).then_some(&self.partitions));
        options["columns"] = json!((!self.columns.is_empty()).then_some(&self.columns));
        options["isolation_level"] = json!(self.isolation_level);
        options
    }

    /// Returns them without secrets, as `headwater/_export_options.py` does.
    pub(super) fn stored_options(&self) -> String {
        let mut options = self.scan_options();
        if !options["schema_registry"].is_null() {
            options["schema_registry"] = json!({"required": true});
        }
        options.to_string()
    }

    pub(crate) fn for_python(&self) -> Result<PythonCommand, Failure> {
        let single_only = [
            ("--overwrite", self.overwrite),
            ("--widen-earlier", self.widen_earlier),
            ("--end", !self.end.is_empty()),
        ];
        if let Some((flag, _)) = single_only.iter().find(|(_, is_given)| *is_given) {
            return Err(Failure::usage(format!("`{flag}` does not apply to a table that follows the topic")));
        }
        if self.lake.follow && self.data.is_some() {
            return Err(Failure::usage(
                "`--follow` needs a running server, but `--data` reads a stopped one",
            ));
        }
        let plan = self.plan(&CancelFlag::new())?;
        let arguments = json!({
            "topic": self.topic,
            "to": self.target.to_string_lossy(),
            "data": self.data.as_ref().map(|data| data.to_string_lossy()),
            "connection": self.client,
            "start": plan.start,
            "follow": self.lake.follow,
            "json": self.json,
            "quiet": self.quiet,
            "scan": self.scan_options(),
            "options": {
                "format": self.lake.format,
                "catalog": self.lake.catalog,
                "partition_by": self.lake.partition_by,
                "commit_interval": crate::python::seconds(&self.lake.commit_interval, serde_json::value::Serializer).ok(),
                "commit_records": self.lake.commit_records,
                "merge": self.lake.merge,
                "on_data_loss": matches!(self.on_data_loss, OnDataLoss::Warn).then_some("warn"),
                "zstd_level": self.zstd_level,
            },
        });
        let name = match (self.lake.follow, &self.lake.format) {
            (true, _) => "headwater export --follow",
            (false, Some(_)) => "headwater export --format",
            (false, None) if self.continues_single_export() => "headwater export --to EARLIER_EXPORT",
            (false, None) => "headwater export --to TABLE",
        };
        PythonCommand::new(name, "headwater.lake._cli", &arguments)
    }
}
