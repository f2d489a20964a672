//! Decodes a column of keys or values into one column per field.

use std::sync::Arc;

use arrow_array::builder::{ArrayBuilder, BinaryBuilder, Int32Builder, StringBuilder};
use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, BinaryArray, BinaryViewArray, ListArray};
use arrow_schema::ArrowError;

use super::formats::{Content, Datum, Part, Reader, Writer, framing_hint};
use super::json::Json;
use super::row::{Row, RowState, width};
use super::shape::Comparison;
use super::{BadRows, TypedValues};

/// Maximum length of an error reason in characters: field names can be long, and a row can have many errors.
const REASON_CHARS: usize = 300;

/// Why a value cannot be decoded.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Undecodable {
    Row(String),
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
    /// The columns `__schema_id` and `__type`, if one of them is selected.
    pub(crate) schemas: Option<(ArrayRef, ArrayRef)>,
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
    comparison: Comparison,
    names_schemas: bool,
}

type Misfits = Vec<(usize, String)>;

/// A sequence of nullable values.
trait Values {
    fn get(&self, row: usize) -> Option<&[u8]>;
}

impl Values for BinaryArray {
    fn get(&self, row: usize) -> Option<&[u8]> {
        self.is_valid(row).then(|| self.value(row))
    }
}

impl Values for BinaryViewArray {
    fn get(&self, row: usize) -> Option<&[u8]> {
        self.is_valid(row).then(|| self.value(row))
    }
}

impl ValueDecoder {
    pub(crate) fn new(typed: &TypedValues, part: Part, names_schemas: bool) -> ValueDecoder {
        let reader = Reader::new(&typed.decoding, part, true);
        ValueDecoder {
            typed: typed.clone(),
            row: None,
            part,
            reader,
            misfits: None,
            comparison: Comparison::default(),
            names_schemas: names_schemas && part == Part::Value,
        }
    }

    /// Begins a batch with some of `values`, which are bytes.
    pub(crate) fn begin<'a>(
        &'a mut self,
        values: &'a dyn Array,
        headers: Option<&'a ListArray>,
    ) -> Result<RowsInProgress<'a>, ArrowError> {
        Ok(RowsInProgress {
            columns: self.row.take().map_or_else(|| Row::new(&self.typed.fields), Ok)?,
            width: self.typed.fields.iter().map(width).sum(),
            errors: StringBuilder::with_capacity(values.len(), 0),
            raw: BinaryBuilder::with_capacity(values.len(), 0),
            schemas: self.names_schemas.then(Default::default),
            values: match values.as_binary_opt::<i32>() {
                Some(values) => values,
                None => values.as_binary_view(),
            },
            headers,
            state: RowState::default(),
            decoder: self,
        })
    }

    /// Adds a row for `value`, and the problems of its fields to `state`.
    fn read(
        &mut self,
        columns: &mut Row,
        value: &[u8],
        header: Option<&[u8]>,
        state: &mut RowState,
        types: Option<&mut StringBuilder>,
    ) -> Result<(), String> {
        let found = self.reader.read(value, header)?;
        if let (Some(types), (content, Some(writer))) = (types, &found) {
            let name = writer.record_type(content);
            state.add_bytes(name.map_or(0, str::len))?;
            types.append_option(name);
        }
        match found {
            (Content::Json(text), _) => {
                let (mut json, rows) = (Json::new(&text), columns.rows());
                let read = columns
                    .read(&mut json, state)
                    .and_then(|()| json.end().inspect_err(|_| columns.truncate(rows)));
                read.map_err(|malformed| format!("not a JSON object: {malformed}{}", framing_hint(&text)))?;
                if let Some(guard) = &self.typed.guard {
                    guard.compare(&text, &mut self.comparison);
                    state.problems.add_others(&mut self.comparison.problems);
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
                            state.problems.add(&names[*index], reason.clone());
                        }
                    }
                }
                columns.put(names, &fields, state);
            }
            (Content::Datum { datum: Datum::Null, .. }, _) => columns.null(),
            (Content::Datum { .. }, _) => return Err("not a record".to_owned()),
        }
        Ok(())
    }
}

/// The typed columns of a batch under construction.
pub(crate) struct RowsInProgress<'a> {
    decoder: &'a mut ValueDecoder,
    values: &'a dyn Values,
    headers: Option<&'a ListArray>,
    columns: Row,
    width: usize,
    errors: StringBuilder,
    raw: BinaryBuilder,
    /// The schema ids and the record types.
    schemas: Option<(Int32Builder, StringBuilder)>,
    state: RowState,
}

impl RowsInProgress<'_> {
    pub(crate) fn part(&self) -> Part {
        self.decoder.part
    }

    /// Adds the value with this index, and returns the size of its row. In [`BadRows::Fail`] mode, a bad value fails.
    pub(crate) fn add(&mut self, index: usize) -> Result<usize, Undecodable> {
        let size = self.add_value(index)?;
        if let Some((ids, types)) = &mut self.schemas {
            ids.append_nulls(self.errors.len() - ids.len());
            types.append_nulls(self.errors.len() - types.len());
        }
        Ok(size)
    }

    #[inline]
    fn add_value(&mut self, index: usize) -> Result<usize, Undecodable> {
        let RowsInProgress { decoder, columns, state, .. } = self;
        let Some(value) = self.values.get(index) else {
            columns.null();
            self.raw.append_null();
            self.errors.append_null();
            return Ok(self.width);
        };
        let header = self.headers.and_then(|headers| schema_header(headers, index, decoder.part));
        decoder.reader.prepare(value, header).map_err(Undecodable::Registry)?;
        state.begin(value.len());
        let types = self.schemas.as_mut().map(|(ids, types)| {
            ids.append_option(decoder.reader.schema_number(value, header));
            types
        });
        let reason = match decoder.read(columns, value, header, state, types) {
            Ok(()) => (!state.problems.is_empty()).then(|| state.problems.to_string()),
            Err(reason) => {
                columns.null();
                Some(reason)
            }
        };
        match reason.map(shortened) {
            Some(reason) if decoder.typed.bad_rows == BadRows::Fail => Err(Undecodable::Row(reason)),
            reason => {
                self.raw.append_option(reason.is_some().then_some(value));
                self.errors.append_option(reason);
                Ok(self.width + state.bytes)
            }
        }
    }

    pub(crate) fn finish(mut self) -> Result<Decoded, ArrowError> {
        let columns = self.decoder.row.insert(self.columns).finish()?;
        let schemas = self
            .schemas
            .map(|(mut ids, mut types)| (Arc::new(ids.finish()) as _, Arc::new(types.finish()) as _));
        Ok(Decoded {
            columns,
            schemas,
            errors: Arc::new(self.errors.finish()),
            raw: Arc::new(self.raw.finish()),
        })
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

fn shortened(mut reason: String) -> String {
    if let Some((end, _)) = reason.char_indices().nth(REASON_CHARS) {
        reason.truncate(end);
        reason.push('…');
    }
    reason
}
