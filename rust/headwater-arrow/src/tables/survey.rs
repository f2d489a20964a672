//! Decides which of a record's own columns a table has, and whether its undecoded keys and values are text.
//!
//! Every pass of inference also takes a [`Survey`]. A table that infers no types takes one in a pass of its own.
//! Polls and the tasks of Spark take none, because their columns must not change from one batch to the next.

use arrow_schema::{DataType, Schema};
use headwater_record::RecordView;
use serde::{Deserialize, Serialize};

use super::projection::Column;
use crate::types::header::TYPES_HEADER;

/// The rules for the record's own columns. By default a table has all of them, and undecoded parts are bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordOptions {
    /// Whether a decoded table has the [`Column::METADATA`] only if it is selected by name.
    pub omits_metadata: bool,
    /// Whether a table has keys and headers only if a record has them, or if they are selected by name.
    pub omits_unused: bool,
    /// Whether undecoded keys are strings if all of them are text.
    pub text_keys: bool,
    /// The same for undecoded values.
    pub text_values: bool,
}

/// What a set of records has besides its fields. The default has seen no records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    has_keys: bool,
    has_headers: bool,
    pub(super) has_tombstones: bool,
    /// Whether keys stay bytes, because one is not text, or because the options say so.
    has_binary_keys: bool,
    has_binary_values: bool,
}

impl Survey {
    /// Returns the survey of no records. It does not examine the parts that stay bytes anyway.
    pub(crate) fn new(options: RecordOptions) -> Survey {
        Survey {
            has_binary_keys: !options.text_keys,
            has_binary_values: !options.text_values,
            ..Survey::default()
        }
    }

    /// Returns the survey of the rows that an exported table has stored in these columns.
    pub fn of_table(columns: &Schema) -> Survey {
        let data_type = |column: Column| {
            let field = columns.field_with_name(column.name_in(columns)).ok()?;
            Some(field.data_type())
        };
        Survey {
            has_keys: data_type(Column::Key).is_some(),
            has_headers: data_type(Column::Headers).is_some(),
            has_tombstones: false,
            has_binary_keys: data_type(Column::Key) == Some(&DataType::Binary),
            has_binary_values: data_type(Column::Value) == Some(&DataType::Binary),
        }
    }

    pub(super) fn add(&mut self, records: &[RecordView<'_>]) {
        let keys = || records.iter().filter_map(|record| record.key);
        let values = || records.iter().filter_map(|record| record.value);
        self.has_keys = self.has_keys || keys().next().is_some();
        self.has_headers = self.has_headers || records.iter().any(has_headers);
        self.has_tombstones = self.has_tombstones || records.iter().any(|record| record.value.is_none());
        self.has_binary_keys = self.has_binary_keys || !keys().all(is_text);
        self.has_binary_values = self.has_binary_values || !values().all(is_text);
    }

    /// Adds the records of another survey.
    pub fn merge(&mut self, other: Survey) {
        self.has_keys |= other.has_keys;
        self.has_headers |= other.has_headers;
        self.has_tombstones |= other.has_tombstones;
        self.has_binary_keys |= other.has_binary_keys;
        self.has_binary_values |= other.has_binary_values;
    }

    /// Returns the columns that are empty in all records.
    pub fn unused_columns(self) -> impl Iterator<Item = Column> {
        let columns = [(Column::Key, self.has_keys), (Column::Headers, self.has_headers)];
        columns.into_iter().filter(|(_, is_used)| !is_used).map(|(column, _)| column)
    }

    /// Returns the undecoded columns that are strings.
    pub(super) fn text_columns(self, options: RecordOptions) -> impl Iterator<Item = Column> {
        let columns = [
            (Column::Key, options.text_keys && !self.has_binary_keys),
            (Column::Value, options.text_values && !self.has_binary_values),
        ];
        columns.into_iter().filter(|(_, is_text)| *is_text).map(|(column, _)| column)
    }
}

/// Returns whether a record has headers. The one in which a job names its types does not count.
#[inline]
fn has_headers(record: &RecordView<'_>) -> bool {
    !record.headers.is_empty() && record.headers.iter().any(|header| header.key != TYPES_HEADER.as_bytes())
}

/// Returns whether the bytes are UTF-8 without control characters other than white space. Small binary numbers and
/// schema ids are valid UTF-8 too, but have zeros.
#[inline]
fn is_text(bytes: &[u8]) -> bool {
    // Without an early exit, this loop is vectorized.
    let is_plain = |byte: &u8| matches!(byte, b' '..=b'~' | b'\t'..=b'\r');
    if bytes.iter().fold(true, |all, byte| all & is_plain(byte)) {
        return true;
    }
    let is_allowed = |char: char| !char.is_control() || char.is_whitespace();
    str::from_utf8(bytes).is_ok_and(|text| text.chars().all(is_allowed))
}
