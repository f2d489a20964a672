//! The errors of an export.

use std::io;
use std::path::{Path, PathBuf};

use headwater_env::{LockError, LockHolder};
use parquet::errors::ParquetError;

use crate::{InferError, ProjectionError, ScanError};

/// Why an export failed. The target is unchanged then.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The target exists: choose another one, or set `overwrite`.
    #[error("{} already exists", target.display())]
    Exists {
        /// The target.
        target: PathBuf,
    },
    /// The target exists but is not an export. Such a directory is never overwritten.
    #[error("{} is not an export: it contains `{found}`", target.display())]
    NotAnExport {
        /// The target.
        target: PathBuf,
        /// The entry that is not part of an export.
        found: String,
    },
    /// Another export to the same target or table is running: wait for it.
    #[error("another export to {} is running ({holder})", target.display())]
    Busy {
        /// The target.
        target: PathBuf,
        /// The process.
        holder: LockHolder,
    },
    /// The target is not a valid directory name.
    #[error("invalid export target {}: expected a local path that ends with a directory name", target.display())]
    BadTarget {
        /// The target.
        target: PathBuf,
    },
    /// The zstd level is invalid.
    #[error("invalid zstd level {level}")]
    BadLevel {
        /// The level.
        level: i32,
    },
    /// An earlier export next to the target needs a wider type, and may not be changed: set `widen_earlier`.
    #[error(
        "column `{column}` now needs a wider type than it has in {}, so the two exports cannot be read together",
        earlier.display()
    )]
    Narrower {
        /// The earlier export.
        earlier: PathBuf,
        /// The column.
        column: String,
    },
    /// An earlier export next to the target has a type that cannot be widened: choose a schema.
    #[error(
        "the values of column `{column}` do not fit the type that it has in {}, so the two exports cannot be read \
         together; the schema of that export is \"{schema}\"",
        earlier.display()
    )]
    Incompatible {
        /// The value schema of the earlier export.
        schema: String,
        /// The earlier export.
        earlier: PathBuf,
        /// The column.
        column: String,
    },
    /// The selected columns do not exist.
    #[error(transparent)]
    Columns(#[from] ProjectionError),
    /// The fields of the values could not be inferred.
    #[error(transparent)]
    Infer(InferError),
    /// The topic could not be read.
    #[error(transparent)]
    Scan(#[from] ScanError),
    /// A file or directory could not be written.
    #[error("cannot write {}: {source}", path.display())]
    Write {
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The Parquet writer failed.
    #[error("cannot write {}: {source}", path.display())]
    Parquet {
        /// The file.
        path: PathBuf,
        /// Why.
        source: ParquetError,
    },
}

impl From<InferError> for ExportError {
    fn from(error: InferError) -> ExportError {
        match error {
            InferError::Scan(error) => ExportError::Scan(error),
            error => ExportError::Infer(error),
        }
    }
}

impl ExportError {
    pub(super) fn write(path: &Path, source: io::Error) -> ExportError {
        ExportError::Write { path: path.to_owned(), source }
    }

    pub(super) fn lock(target: &Path, error: LockError) -> ExportError {
        match error {
            LockError::Held { holder, .. } => ExportError::Busy { target: target.to_owned(), holder },
            LockError::Io { path, source } => ExportError::Write { path, source },
        }
    }
}
