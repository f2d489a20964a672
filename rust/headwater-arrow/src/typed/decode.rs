//! Decodes a column of JSON values into one column per field.

use std::sync::Arc;

use arrow_array::builder::{BinaryBuilder, StringBuilder};
use arrow_array::{Array, ArrayRef, BinaryArray, BinaryViewArray};
use arrow_schema::ArrowError;

use super::json::{Json, Malformed};
use super::row::{Problems, Row};
use super::shape::Comparison;
use super::{BadRows, TypedValues};

/// Maximum length of an error reason in characters: field names can be long, and a row can have many errors.
const REASON_CHARS: usize = 300;

/// A row that cannot be decoded. Rows are counted from the first value of the batch.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct BadValue {
    pub(crate) row: usize,
    pub(crate) reason: String,
}

/// The result of decoding a column of values.
pub(crate) struct Decoded {
    /// One array per field.
    pub(crate) columns: Vec<ArrayRef>,
    /// The errors of each row; null if the row is valid.
    pub(crate) errors: ArrayRef,
    /// The value of each row that has errors.
    pub(crate) raw: ArrayRef,
}

/// Decodes values of one schema.
pub(crate) struct ValueDecoder {
    typed: TypedValues,
    // Created when first used, because `new` cannot return an error.
    row: Option<Row>,
}

/// A sequence of nullable values.
pub(crate) trait Values {
    fn count(&self) -> usize;
    fn get(&self, row: usize) -> Option<&[u8]>;
}

impl Values for BinaryArray {
    fn count(&self) -> usize {
        self.len()
    }

    fn get(&self, row: usize) -> Option<&[u8]> {
        self.is_valid(row).then(|| self.value(row))
    }
}

impl Values for BinaryViewArray {
    fn count(&self) -> usize {
        self.len()
    }

    fn get(&self, row: usize) -> Option<&[u8]> {
        self.is_valid(row).then(|| self.value(row))
    }
}

impl ValueDecoder {
    pub(crate) fn new(typed: &TypedValues) -> ValueDecoder {
        ValueDecoder { typed: typed.clone(), row: None }
    }

    /// Decodes all of `values`. In [`BadRows::Fail`] mode, returns an error for the first invalid row.
    pub(crate) fn decode(&mut self, values: &impl Values) -> Result<Decoded, BadValue> {
        let mut columns = match self.row.take() {
            Some(row) => row,
            None => Row::new(&self.typed.fields).map_err(|error| failed(0, &error))?,
        };
        let mut errors = StringBuilder::with_capacity(values.count(), 0);
        let mut raw = BinaryBuilder::with_capacity(values.count(), 0);
        let (mut problems, mut comparison) = (Problems::default(), Comparison::default());
        for row in 0..values.count() {
            let value = values.get(row);
            let reason =
                match value.map(|value| self.read(&mut columns, value, &mut problems, &mut comparison)) {
                    Some(Ok(())) => (!problems.is_empty()).then(|| problems.to_string()),
                    Some(Err(malformed)) => {
                        columns.null();
                        Some(format!("not a JSON object: {malformed}"))
                    }
                    None => {
                        columns.null();
                        None
                    }
                };
            match reason.map(shortened) {
                Some(reason) if self.typed.bad_rows == BadRows::Fail => return Err(BadValue { row, reason }),
                reason => {
                    raw.append_option(value.filter(|_| reason.is_some()));
                    errors.append_option(reason);
                }
            }
        }
        let arrays = columns.finish().map_err(|error| failed(0, &error))?;
        self.row = Some(columns);
        Ok(Decoded { columns: arrays, errors: Arc::new(errors.finish()), raw: Arc::new(raw.finish()) })
    }

    /// Adds a row for `value`, and replaces `problems` with those of its fields.
    fn read(
        &self,
        columns: &mut Row,
        value: &[u8],
        problems: &mut Problems,
        comparison: &mut Comparison,
    ) -> Result<(), Malformed> {
        problems.clear();
        let mut json = Json::new(value);
        let rows = columns.rows();
        columns.read(&mut json, problems)?;
        json.end().inspect_err(|_| columns.truncate(rows))?;
        if let Some(guard) = &self.typed.guard {
            guard.compare(value, comparison);
            problems.add_others(&mut comparison.problems);
        }
        Ok(())
    }
}

/// Converts an Arrow error, which would be a bug in this crate.
fn failed(row: usize, error: &ArrowError) -> BadValue {
    BadValue { row, reason: error.to_string() }
}

fn shortened(mut reason: String) -> String {
    if let Some((end, _)) = reason.char_indices().nth(REASON_CHARS) {
        reason.truncate(end);
        reason.push('…');
    }
    reason
}
