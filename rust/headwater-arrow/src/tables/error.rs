//! The errors of decoding. They name the partition and the offset.

use std::sync::Arc;

use arrow_schema::ArrowError;
use headwater_client::TooLarge;
use headwater_error::{Explain, Explanation};
use headwater_record::BatchError;

use crate::formats::options::Part;
use crate::formats::schemas::RegistryFailure;
use crate::sources::error::FilePosition;
use crate::types::shape::FIELDS_MAX;

/// The hint for values that are not JSON.
pub(super) const TEXT_FORMATS: &str =
    r#"`value_format="string"` reads text, and `value_format="csv"` lines of CSV"#;

/// Why bytes could not be decoded. No records of a damaged batch are returned.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The batch is damaged: repair the log, or scan around it.
    #[error("{topic}-{partition}: the batch at offset {offset} is damaged{}: {source}", place(.file))]
    Corrupt {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: i32,
        /// Base offset of the batch; if that cannot be read, the next expected offset.
        offset: i64,
        /// Its position, if it was read from a file.
        file: Option<FilePosition>,
        /// What is wrong with it.
        source: BatchError,
    },
    /// Raise the limit, or scan around the records. They cannot be bad rows, because those keep their bytes.
    #[error(transparent)]
    TooLarge(#[from] TooLarge),
    /// A value does not fit its schema: fix the schema, or request the `__value_error` column.
    #[error("{}", self.explain())]
    BadValue {
        /// The key or the value.
        part: Part,
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: i32,
        /// The record's offset.
        offset: i64,
        /// What is wrong with it.
        reason: Explanation,
        /// Whether keeping bad rows would help. Otherwise, as when all records are bad, `reason` has another hint.
        can_be_kept: bool,
    },
    /// A value outside the sample of recognition leaves its result in doubt: choose the envelope.
    #[error("{0}")]
    Ambiguous(Explanation),
    /// No schema can be inferred: choose the fields.
    #[error("{}", self.explain())]
    TooManyFields,
    /// The schema registry has failed, so it is unknown whether the records are valid.
    #[error("{0}")]
    Registry(RegistryFailure),
    /// The columns could not be assembled. This is a bug in this crate.
    #[error(transparent)]
    Arrow(#[from] ArrowError),
}

impl Explain for DecodeError {
    fn explain(&self) -> Explanation {
        match self {
            Self::TooLarge(error) => error.explain(),
            Self::BadValue { part, topic, partition, offset, reason, .. } => {
                reason.context(&format!("{topic}-{partition}: the {} at offset {offset} is bad", part.name()))
            }
            Self::TooManyFields => format!(
                "no schema can be inferred: the values have more than {FIELDS_MAX} different fields"
            )
            .with_hint("choose the fields with `value_schema`, and add `__value` to `columns` for the others")
            .mentions("value_schema", None)
            .mentions("columns", None),
            Self::Ambiguous(reason) => reason.clone(),
            Self::Registry(error) => error.explain(),
            Self::Corrupt { .. } => self.to_string().with_hint(
                "if a server has this batch, stop it and run `headwater repair` to skip the damage",
            ),
            _ => self.to_string().into(),
        }
    }
}

fn place(file: &Option<FilePosition>) -> String {
    file.as_ref().map(|file| format!(" ({file})")).unwrap_or_default()
}
