//! The rows and files of an exported table.
//!
//! ```text
//!  Scan ─► split_bad ─► split_by_day ─┬─► TableColumns::convert ─► TableFile
//!  FileRows ─► Migration::rows ───────┘
//! ```
//!
//! Deliberately absent: which records to export, and commits. `headwater.lake` has one loop for Parquet, Iceberg and
//! Delta, and passes the batches between these steps without looking into them, so it needs no Arrow library.

mod columns;
mod convert;
pub(crate) mod download;
mod file;
mod footer;
mod migration;
mod read;
mod split;

use std::io;
use std::path::PathBuf;

pub use columns::TableColumns;
pub use file::{TableFile, manifest_file};
use headwater_error::{Explain, Explanation};
pub use migration::Migration;
pub use read::{FileRows, manifest_text};
pub use split::{BadRecord, count_bad, split_bad, split_by_day};

/// Why rows could not be converted, written or read.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// No type holds both the old and the new values of a column.
    #[error("{}", self.explain())]
    Incompatible {
        /// The path of the column.
        column: String,
        /// The type of the values.
        from: String,
        /// The type that cannot hold them.
        to: String,
    },
    /// A file could not be written.
    #[error("cannot write {}: {source}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The function that reads a file has failed.
    #[error(transparent)]
    Read(Box<dyn std::error::Error + Send + Sync>),
    /// A file is damaged, or cannot be encoded.
    #[error(transparent)]
    Parquet(#[from] parquet::errors::ParquetError),
    /// An operation on arrays has failed.
    #[error(transparent)]
    Arrow(#[from] arrow_schema::ArrowError),
}

impl Explain for ExportError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Incompatible { column, from, to } => {
                format!("column `{column}` cannot change from {from} to {to} without changing values")
                    .with_hint(
                        "name the table's type in `value_schema`, and keep values that do not fit with \
                 `bad_rows=\"column\"`; for other types, export to a new table",
                    )
                    .mentions("value_schema", None)
                    .mentions("bad_rows", Some("column"))
            }
            _ => self.to_string().into(),
        }
    }
}
