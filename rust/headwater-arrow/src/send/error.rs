//! Why Arrow data could not be sent. Errors of a row contain its number.

use arrow_schema::{ArrowError, DataType, TimeUnit};
use headwater_error::{Explain, Explanation};

use crate::formats::schemas::NotRegistered;

/// The columns are not suitable: nothing was sent.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// Choose an existing column.
    #[error("{}", self.explain())]
    NoColumn {
        /// The role of the column, such as `key`.
        role: &'static str,
        /// The requested name.
        column: String,
        /// The available columns.
        present: Vec<String>,
    },
    /// Rename one of the columns.
    #[error("{role}: the data has more than one column `{column}`")]
    Ambiguous {
        /// The role of the column.
        role: &'static str,
        /// The name.
        column: String,
    },
    /// Cast the column, or choose another one.
    #[error("{role}: column `{column}` has type {found}, expected {expected}")]
    WrongType {
        /// The role of the column.
        role: &'static str,
        /// Its name.
        column: String,
        /// Its type.
        found: DataType,
        /// The supported types.
        expected: &'static str,
    },
    /// Convert the column to a plain type.
    #[error("{}", self.explain())]
    Extension {
        /// The name of the column.
        column: String,
        /// The name of an extension type in it.
        extension: String,
    },
    /// Set the topic, or add a column for it.
    #[error("{}", self.explain())]
    NoTopic {
        /// The name of the missing column.
        column: &'static str,
        /// The available columns.
        present: Vec<String>,
    },
    /// Choose a column for the value.
    #[error("{}", self.explain())]
    NoValue {
        /// The available columns.
        present: Vec<String>,
    },
    /// Cast or rename the column that the reason names.
    #[error("{}", self.explain())]
    NoAvro(Explanation),
    /// Cast the column, or leave it out.
    #[error("{}", self.explain())]
    NoJson {
        /// Its name.
        column: String,
        /// Why it cannot be written.
        reason: Explanation,
    },
}

impl Explain for PlanError {
    fn explain(&self) -> Explanation {
        match self {
            Self::NoColumn { role, column, present } => format!("{role}: there is no column `{column}`")
                .with_hint(&format!("the data has {}", listed(present))),
            Self::NoTopic { column, present } => {
                let hint = format!(
                    "name a topic, or read the rows with `include_metadata=True`; it has {}",
                    listed(present)
                );
                format!("topic is None, and the data has no column `{column}`").with_hint(&hint)
            }
            Self::Extension { column, extension } => {
                format!("column `{column}` has the type `{extension}`, whose meaning a record cannot keep")
                    .with_hint("convert it to strings, numbers, times, bytes, lists or structs")
            }
            Self::NoValue { present } => {
                "no column is left for the value".with_hint(&format!("the data only has {}", listed(present)))
            }
            Self::NoAvro(reason) => reason.context("value: cannot be written as Avro"),
            Self::NoJson { column, reason } => {
                reason.context(&format!("value: column `{column}` cannot be written as JSON"))
            }
            _ => self.to_string().into(),
        }
    }
}

/// An error of one row.
#[derive(Debug, thiserror::Error)]
pub enum RowProblem {
    /// The topic is null.
    #[error("the topic column is null, expected a topic name")]
    NoTopic,
    /// The value is not a partition number.
    #[error("column `{column}` is {value}, expected a partition number, or null")]
    NoPartition {
        /// The column.
        column: String,
        /// Its value.
        value: i64,
    },
    /// The time is before 1970 or after the year 292278994, which Kafka does not support.
    #[error("column `{column}` is {value} {}, expected a time in 1970 or later, or null", suffix(.unit))]
    BadTimestamp {
        /// The column.
        column: String,
        /// Its value.
        value: i64,
        /// The unit of the value.
        unit: TimeUnit,
    },
    /// The key of a header is null; only its value may be null.
    #[error("column `{column}` has a header whose key is null, expected a string")]
    HeaderWithoutKey {
        /// The column.
        column: String,
    },
    /// The registry has rejected the schema, or has failed.
    #[error("{}", self.explain())]
    NotRegistered {
        /// The subject.
        subject: String,
        /// The registry's error.
        reason: Explanation,
        /// Whether the registry has failed or cannot be reached, so that a later attempt may succeed.
        is_outage: bool,
    },
    /// The value cannot be represented in Avro.
    #[error("cannot be written as Avro: {0}")]
    NoAvro(String),
    /// Change the columns: no version of the subject can hold them.
    #[error("{}", self.explain())]
    NoSchema(Explanation),
    /// The value cannot be represented in JSON.
    #[error("{reason}")]
    NoJson {
        /// What is wrong with it.
        reason: String,
    },
}

impl Explain for RowProblem {
    fn explain(&self) -> Explanation {
        match self {
            Self::NotRegistered { subject, reason, .. } => {
                reason.context(&format!("cannot register the schema under `{subject}`"))
            }
            Self::NoSchema(reason) => reason.context("cannot be written as Avro"),
            _ => self.to_string().into(),
        }
    }
}

impl From<NotRegistered> for RowProblem {
    fn from(NotRegistered { subject, reason, is_outage }: NotRegistered) -> Self {
        Self::NotRegistered { subject, reason, is_outage }
    }
}

/// Why sending ended early.
#[derive(Debug, thiserror::Error)]
pub enum SendError<E> {
    /// The columns are not suitable: nothing was sent.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// The row cannot be converted to a record.
    #[error("{}", self.explain())]
    Row {
        /// The number of the row, starting with 0.
        row: u64,
        /// The number of rows that were sent: those of the earlier batches of a stream.
        sent: u64,
        /// The error.
        problem: RowProblem,
    },
    /// The reader of the data failed.
    #[error("cannot read the data at row {row}: {source}{}", rows_before(*.row))]
    Data {
        /// The first row that was not read.
        row: u64,
        /// The reader's error.
        source: ArrowError,
    },
    /// The sink rejected a row, or stopped before it.
    #[error("row {row} was not sent{}", rows_before(*.row))]
    Sink {
        /// The number of the row.
        row: u64,
        /// The sink's error.
        source: E,
    },
}

impl<E> Explain for SendError<E> {
    fn explain(&self) -> Explanation {
        match self {
            Self::Plan(error) => error.explain(),
            Self::Row { row, sent, problem } => {
                let sent = match sent {
                    0 => rows_before(0),
                    1 => " (the first row was sent)".to_owned(),
                    rows => format!(" (the first {rows} rows were sent)"),
                };
                problem.explain().between(&format!("row {row}: "), &sent)
            }
            _ => self.to_string().into(),
        }
    }
}

/// Returns a message suffix that says how many rows were sent before the failed one.
pub fn rows_before(row: u64) -> String {
    match row {
        0 => " (nothing was sent)".into(),
        1 => " (the row before it was sent)".into(),
        rows => format!(" (the {rows} rows before it were sent)"),
    }
}

fn suffix(unit: &TimeUnit) -> &'static str {
    match unit {
        TimeUnit::Second => "s",
        TimeUnit::Millisecond => "ms",
        TimeUnit::Microsecond => "µs",
        TimeUnit::Nanosecond => "ns",
    }
}

fn listed(names: &[String]) -> String {
    if names.is_empty() {
        return "none".into();
    }
    names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}
