//! The rows and files of an exported table.
//!
//! ```text
//!  Scan ─► split_bad ─────────────────────────────┬─► Level ─► TableColumns::convert ─► RowGroups ─► TableFile
//!  FileRows ─► Migration::rows ─► Retyping::rows ─┘
//! ```
//!
//! Deliberately absent: which records to export, and commits. `headwater.lake` has one loop for Parquet, Iceberg and
//! Delta, and passes the batches between these steps without looking into them, so it needs no Arrow library.

mod bare;
mod columns;
mod convert;
pub(crate) mod download;
mod encodings;
mod file;
mod folders;
mod footer;
mod migration;
mod pandas;
mod read;
mod retyping;
mod split;

use std::io;
use std::path::PathBuf;

pub use bare::has_lookalikes;
pub use columns::TableColumns;
pub use file::{TableFile, manifest_file};
pub use folders::{FolderValue, Level, Period, RowGroups, rows_since, with_constants};
use headwater_error::{Explain, Explanation};
pub use migration::Migration;
pub use read::{FileRows, manifest_text};
pub use retyping::{Retyping, infer_bad_rows};
pub use split::{BadRecord, count_bad, first_misfit, places_of_bad, split_bad};

use crate::tables::error::DecodeError;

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
    /// The type that a column should get does not hold one of its values.
    #[error("{}", self.explain())]
    Unconvertible {
        /// The path of the column.
        column: String,
        /// The new type.
        to: String,
        /// Describes the value.
        value: String,
    },
    /// The types that a table should get lack one of its columns.
    #[error("{}", self.explain())]
    LeftOut {
        /// The path of the column.
        column: String,
    },
    /// The bytes of a bad row could not be decoded, for example because the registry does not answer.
    #[error(transparent)]
    Decode(#[from] DecodeError),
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

/// Returns the option that chooses the type of the column with this path.
fn schema_option(column: &str) -> &'static str {
    if column.split('.').next() == Some("__key") { "key_schema" } else { "value_schema" }
}

impl Explain for ExportError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Incompatible { column, from, to } => {
                let schema = schema_option(column);
                format!("column `{column}` cannot change from {from} to {to} without changing values")
                    .with_hint(&format!(
                        "name the table's type in `{schema}`, and keep values that do not fit with \
                         `bad_rows=\"column\"`; or convert the stored values with `retype=True`"
                    ))
                    .mentions(schema, None)
                    .mentions("bad_rows", Some("column"))
            }
            Self::Unconvertible { column, to, value } => {
                let schema = schema_option(column);
                format!("column `{column}` cannot become {to}, which does not hold {value}")
                    .with_hint(&format!(
                        "choose a type that holds all its values, such as `string`, with `{schema}`"
                    ))
                    .mentions(schema, None)
            }
            Self::LeftOut { column } => {
                format!("the new types leave out the column `{column}`, so its values would be lost")
                    .with_hint(
                        "name it in `value_schema` and in any `columns`; a final `...` keeps inferred fields",
                    )
                    .mentions("value_schema", None)
                    .mentions("columns", None)
            }
            _ => self.to_string().into(),
        }
    }
}
