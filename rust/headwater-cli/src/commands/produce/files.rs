//! The arguments of `headwater produce` that are only for files. The Python package reads these files.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use serde::{Serialize, Serializer};

use crate::options::key_value;

// The names are those of `Producer.send_file`.
#[derive(Debug, Args, Serialize)]
pub(super) struct FileFlags {
    /// Files, or patterns such as `logs/*.gz` [default: the lines of stdin]
    #[arg(value_name = "FILE")]
    pub(super) files: Vec<PathBuf>,
    /// `csv`, `tsv`, `jsonl`, `json`, `parquet` or `text` [default: from the file extension, or `text`]
    #[arg(long, value_name = "FORMAT", value_parser = ["csv", "tsv", "jsonl", "json", "parquet", "text"], hide_possible_values = true, requires = "files", help_heading = "Files")]
    format: Option<String>,
    /// Encoding of the text, such as `cp1252` or `utf-16` [default: utf-8]
    #[arg(long, value_name = "NAME", requires = "files", help_heading = "Files")]
    encoding: Option<String>,
    /// Line of a CSV file that has the names of the columns, from 1 [default: the first one below any titles]
    #[arg(long, value_name = "NUMBER", requires = "files", help_heading = "Files")]
    header_line: Option<u64>,
    /// Names of the columns of a CSV file that has no header
    #[arg(long, value_name = "NAME[,…]", value_delimiter = ',', requires = "files", help_heading = "Files")]
    columns: Option<Vec<String>>,
    /// Type of a CSV column: `text`, `int`, `float` or `json`; the name `*` means all others; may be repeated
    #[arg(long, value_name = "NAME=TYPE", value_parser = key_value, requires = "files", help_heading = "Files")]
    #[serde(serialize_with = "by_name")]
    types: Vec<(String, String)>,
    /// Decimal mark in CSV, `.` or `,` [default: the one that fits all rows]
    #[arg(long, value_name = "MARK", value_parser = [".", ","], hide_possible_values = true, requires = "files", help_heading = "Files")]
    decimal: Option<String>,
    /// How to read `01/02/2012`: `day-first` or `month-first` [default: the one that fits all rows]
    #[arg(long, value_name = "ORDER", value_parser = ["day-first", "month-first"], hide_possible_values = true, requires = "files", help_heading = "Files")]
    date_order: Option<String>,
}

fn by_name<S: Serializer>(pairs: &[(String, String)], to: S) -> Result<S::Ok, S::Error> {
    pairs.iter().cloned().collect::<BTreeMap<_, _>>().serialize(to)
}
