//! Decodes a column of keys or values into one column per field.

use std::sync::Arc;

use arrow_array::builder::{BinaryBuilder, StringBuilder};
use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, BinaryArray, BinaryViewArray, ListArray};
use arrow_schema::ArrowError;

use super::formats::{Content, Datum, Part, Reader, Writer, framing_hint};
use super::json::Json;
use super::row::{Problems, Row};
use super::shape::Comparison;
use super::{BadRows, TypedValues};

/// Maximum length of an error reason in characters: field names can be long, and a row can have many errors.
const REASON_CHARS: usize = 300;

/// Why a batch cannot be decoded.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Undecodable {
    /// Rows are counted from the first value of the batch.
    Row {
        row: usize,
        reason: String,
    },
    Registry(String),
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
    part: Part,
    reader: Reader,
    /// The last writer, and those of its fields that the guard rejects.
    misfits: Option<(Arc<Writer>, Misfits)>,
}

type Misfits = Vec<(usize, String)>;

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
    pub(crate) fn new(typed: &TypedValues, part: Part) -> ValueDecoder {
        let reader = Reader::new(&typed.decoding, part, true);
        ValueDecoder { typed: typed.clone(), row: None, part, reader, misfits: None }
    }

    /// Decodes all of `values`. In [`BadRows::Fail`] mode, returns an error for the first invalid row.
    pub(crate) fn decode(
        &mut self,
        values: &impl Values,
        headers: Option<&ListArray>,
    ) -> Result<Decoded, Undecodable> {
        let mut columns = match self.row.take() {
            Some(row) => row,
            None => Row::new(&self.typed.fields).map_err(|error| failed(0, &error))?,
        };
        let mut errors = StringBuilder::with_capacity(values.count(), 0);
        let mut raw = BinaryBuilder::with_capacity(values.count(), 0);
        let (mut problems, mut comparison) = (Problems::default(), Comparison::default());
        for row in 0..values.count() {
            let value = values.get(row);
            let header = headers.and_then(|headers| schema_header(headers, row, self.part));
            if let Some(value) = value {
                self.reader.prepare(value, header).map_err(Undecodable::Registry)?;
            }
            let reason = match value
                .map(|value| self.read(&mut columns, value, header, &mut problems, &mut comparison))
            {
                Some(Ok(())) => (!problems.is_empty()).then(|| problems.to_string()),
                Some(Err(reason)) => {
                    columns.null();
                    Some(reason)
                }
                None => {
                    columns.null();
                    None
                }
            };
            match reason.map(shortened) {
                Some(reason) if self.typed.bad_rows == BadRows::Fail => {
                    return Err(Undecodable::Row { row, reason });
                }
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
        &mut self,
        columns: &mut Row,
        value: &[u8],
        header: Option<&[u8]>,
        problems: &mut Problems,
        comparison: &mut Comparison,
    ) -> Result<(), String> {
        problems.clear();
        match self.reader.read(value, header)? {
            (Content::Json(text), _) => {
                let (mut json, rows) = (Json::new(&text), columns.rows());
                let read = columns
                    .read(&mut json, problems)
                    .and_then(|()| json.end().inspect_err(|_| columns.truncate(rows)));
                read.map_err(|malformed| format!("not a JSON object: {malformed}{}", framing_hint(&text)))?;
                if let Some(guard) = &self.typed.guard {
                    guard.compare(&text, comparison);
                    problems.add_others(&mut comparison.problems);
                }
            }
            (Content::Datum { datum: Datum::Record(names, fields), .. }, Some(writer)) => {
                if let Some(guard) = &self.typed.guard {
                    let declared = writer.fields.as_ref().ok_or("its schema has too many fields")?;
                    self.misfits.take_if(|(last, _)| !Arc::ptr_eq(last, writer));
                    for (index, reason) in
                        &self.misfits.get_or_insert_with(|| (writer.clone(), guard.misfits(declared))).1
                    {
                        if fields.get(*index).is_some_and(|field| !field.is_null()) {
                            problems.add(&names[*index], reason.clone());
                        }
                    }
                }
                columns.put(names, &fields, problems);
            }
            (Content::Datum { datum: Datum::Null, .. }, _) => columns.null(),
            (Content::Datum { .. }, _) => return Err("not a record".to_owned()),
        }
        Ok(())
    }
}

/// Returns the header of a row that holds the schema id of its key or value.
#[inline]
pub(super) fn schema_header(headers: &ListArray, row: usize, part: Part) -> Option<&[u8]> {
    let offsets = headers.value_offsets();
    (offsets[row] as usize..offsets[row + 1] as usize).rev().find_map(|index| {
        let pairs = headers.values().as_struct();
        let is_id = pairs.column(0).as_string::<i32>().value(index) == part.header();
        pairs.column(1).as_binary::<i32>().get(index).filter(|_| is_id)
    })
}

/// Converts an Arrow error, which would be a bug in this crate.
fn failed(row: usize, error: &ArrowError) -> Undecodable {
    Undecodable::Row { row, reason: error.to_string() }
}

fn shortened(mut reason: String) -> String {
    if let Some((end, _)) = reason.char_indices().nth(REASON_CHARS) {
        reason.truncate(end);
        reason.push('…');
    }
    reason
}
