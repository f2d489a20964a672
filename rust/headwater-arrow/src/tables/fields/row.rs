//! Reads JSON objects and decoded records as rows of several columns.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use arrow_array::ArrayRef;
use arrow_schema::{ArrowError, DataType, FieldRef, Fields};

use super::{Column, column_of};
use crate::types::problems::Problems;
use crate::values::datum;
use crate::values::datum::Datum;
use crate::values::json::{Json, Malformed, Text};
use crate::values::limit::{DecodeLimit, TOO_LARGE};

/// How many bytes of a row each byte of a record may always become. A list of single digits needs this many.
const GROWTH_USUAL: usize = 8;
/// The further growth per byte, and its limit per row. A null needs one byte in a record, but space in every field of
/// a struct column.
const GROWTH_MAX: usize = 8 << 10;
const EXTRA_BYTES_MAX: usize = 64 << 20;
/// Longer field names count towards the size of each row, because JSON output repeats them.
const NAME_BYTES_USUAL: usize = 32;

/// Returns the bytes that each value of a field takes, even a null.
pub(crate) fn width(field: &FieldRef) -> usize {
    let own = match field.data_type() {
        DataType::Struct(fields) => size_of::<i32>() + fields.iter().map(width).sum::<usize>(),
        other => other.primitive_width().unwrap_or(size_of::<i32>()),
    };
    own + field.name().len().saturating_sub(NAME_BYTES_USUAL)
}

/// The problems and the size of the row that is being added.
#[derive(Default)]
pub(crate) struct RowState {
    pub(crate) problems: Problems,
    /// The size of its elements and decoded strings. Strings of JSON are no larger than the record, and do not count.
    pub(crate) bytes: usize,
    bytes_max: usize,
    /// Whether `bytes_max` comes from the user's limit, and not from the size of the record.
    is_limited: bool,
    /// Whether the value of the current field has lost digits.
    pub(crate) is_rounded: bool,
    /// The names of all fields of the batch that have lost digits.
    pub(crate) rounded: BTreeSet<String>,
}

impl RowState {
    /// Creates the state for values that were already within the limits when they were decoded.
    pub(crate) fn unlimited() -> RowState {
        RowState { bytes_max: usize::MAX, ..RowState::default() }
    }

    /// Begins the row for a record of this length.
    pub(crate) fn begin(&mut self, length: usize, limit: DecodeLimit) {
        self.problems.clear();
        self.bytes = 0;
        let by_length = GROWTH_USUAL * length + (GROWTH_MAX * (length + 8)).min(EXTRA_BYTES_MAX);
        (self.bytes_max, self.is_limited) = (by_length.min(limit.values()), by_length > limit.values());
    }

    /// Records the name of the current field if it has lost digits.
    #[inline]
    fn end_field(&mut self, name: &str) {
        if std::mem::take(&mut self.is_rounded) && !self.rounded.contains(name) {
            self.rounded.insert(name.to_owned());
        }
    }

    /// Accounts for memory before it is allocated.
    #[inline]
    pub(crate) fn add_bytes(&mut self, bytes: usize) -> Result<(), String> {
        if bytes > self.bytes_max - self.bytes {
            let too_wide = "the row would be far larger than the record; select fewer fields";
            return Err(if self.is_limited { TOO_LARGE } else { too_wide }.to_owned());
        }
        self.bytes += bytes;
        Ok(())
    }
}

/// Columns for the fields of objects. Each object adds exactly one value to every column.
pub(crate) struct Row {
    names: Names,
    columns: Vec<Box<dyn Column>>,
    rows: usize,
    /// The field names of the last decoded record, and the index of each column's field among them.
    sources: (datum::Names, Vec<Option<usize>>),
    /// The column and the position of each valid value of the last JSON object, without nulls.
    pub(crate) found: Vec<(usize, usize)>,
}

impl Row {
    pub(crate) fn new(fields: &Fields) -> Result<Row, ArrowError> {
        let columns = fields.iter().map(|field| column_of(field)).collect::<Result<_, _>>()?;
        Ok(Row {
            names: Names::new(fields),
            columns,
            rows: 0,
            sources: Default::default(),
            found: Vec::new(),
        })
    }

    pub(crate) fn rows(&self) -> usize {
        self.rows
    }

    /// Reads an object. An invalid field becomes null and is added to `state`. After an error no row is added.
    pub(crate) fn read(&mut self, json: &mut Json<'_>, state: &mut RowState) -> Result<(), Malformed> {
        let result = self.read_fields(json, state);
        self.end_object(result)
    }

    /// Like [`Row::read`], for an object whose `fields` are already found: their columns and positions.
    pub(crate) fn read_at(
        &mut self,
        mut fields: impl Iterator<Item = (usize, usize)>,
        json: &mut Json<'_>,
        state: &mut RowState,
    ) -> Result<(), Malformed> {
        self.found.clear();
        let result = fields.try_for_each(|(index, position)| {
            json.rewind(position);
            self.read_field(index, json, state)
        });
        self.end_object(result)
    }

    #[inline]
    fn end_object(&mut self, result: Result<(), Malformed>) -> Result<(), Malformed> {
        result.inspect_err(|_| self.truncate(self.rows))?;
        let missing = self.columns.iter_mut().filter(|column| column.len() == self.rows);
        missing.for_each(|column| column.null());
        self.rows += 1;
        Ok(())
    }

    /// Adds a decoded record. An invalid field becomes null and is added to `state`.
    pub(crate) fn put(&mut self, names: &datum::Names, fields: &[Datum<'_>], state: &mut RowState) {
        if !Arc::ptr_eq(names, &self.sources.0) {
            self.sources = (names.clone(), vec![None; self.columns.len()]);
            for (field, name) in names.iter().enumerate() {
                if let Some(column) = self.names.index.get(name) {
                    self.sources.1[*column] = Some(field);
                }
            }
        }
        for ((column, source), name) in self.columns.iter_mut().zip(&self.sources.1).zip(&self.names.ordered)
        {
            let known = state.problems.len();
            match column.put(source.map_or(&Datum::Null, |index| &fields[index]), state) {
                Ok(()) if state.problems.len() == known => {}
                Ok(()) => state.problems.add_parent(known, name),
                Err(reason) => {
                    column.truncate(self.rows);
                    column.null();
                    state.problems.truncate(known);
                    state.problems.add(name, format!(": {reason}"));
                }
            }
            state.end_field(name);
        }
        self.rows += 1;
    }

    fn read_fields(&mut self, json: &mut Json<'_>, state: &mut RowState) -> Result<(), Malformed> {
        let mut more = json.open_object().ok_or_else(|| json.malformed("expected a JSON object"))?;
        let mut guess = 0;
        self.found.clear();
        while more {
            let name = json.name()?;
            match self.names.find(name, guess) {
                Some(index) => {
                    self.read_field(index, json, state)?;
                    guess = index + 1;
                }
                None => json.value().map(drop)?,
            }
            more = json.more_fields()?;
        }
        Ok(())
    }

    #[inline]
    fn read_field(
        &mut self,
        index: usize,
        json: &mut Json<'_>,
        state: &mut RowState,
    ) -> Result<(), Malformed> {
        let column = &mut self.columns[index];
        let start = json.position();
        let known = state.problems.len();
        let reason = if column.len() > self.rows {
            " occurs twice".to_owned()
        } else if json.null() {
            column.null();
            return Ok(());
        } else {
            let read = column.read(json, state);
            state.end_field(self.names.get(index));
            match read {
                Ok(()) => {
                    state.problems.add_parent(known, self.names.get(index));
                    self.found.push((index, start));
                    return Ok(());
                }
                Err(reason) => format!(": {reason}"),
            }
        };
        // A null in a wide struct is expensive, so a field that is repeated many times gets only one.
        if !column.has_null_at(self.rows) {
            column.truncate(self.rows);
            column.null();
        }
        state.problems.truncate(known);
        state.problems.add(self.names.get(index), reason);
        json.rewind(start);
        json.value().map(drop)
    }

    pub(crate) fn null(&mut self) {
        self.columns.iter_mut().for_each(|column| column.null());
        self.rows += 1;
    }

    /// Keeps the first `rows` rows, and removes the values of a partially read object.
    pub(crate) fn truncate(&mut self, rows: usize) {
        self.columns.iter_mut().for_each(|column| column.truncate(rows));
        self.rows = rows;
    }

    pub(crate) fn finish(&mut self) -> Result<Vec<ArrayRef>, ArrowError> {
        self.rows = 0;
        self.columns.iter_mut().map(|column| column.finish()).collect()
    }
}

/// Finds columns by field name.
struct Names {
    ordered: Vec<String>,
    index: HashMap<String, usize>,
    // The union of the fingerprints of all names: most fields that are not selected have a different one.
    fingerprints: u64,
}

impl Names {
    fn new(fields: &Fields) -> Names {
        let ordered: Vec<String> = fields.iter().map(|field| field.name().clone()).collect();
        let fingerprints =
            ordered.iter().fold(0, |fingerprints, name| fingerprints | fingerprint(name.as_bytes()));
        let index = ordered.iter().cloned().enumerate().map(|(index, name)| (name, index)).collect();
        Names { ordered, index, fingerprints }
    }

    fn get(&self, index: usize) -> &str {
        &self.ordered[index]
    }

    /// Returns the index of the column with this name. Most objects have the same field order, so `guess` is usually
    /// right.
    #[inline]
    fn find(&self, name: Text<'_>, guess: usize) -> Option<usize> {
        let Some(plain) = name.plain() else {
            return self.index.get(&*name.resolve().ok()?).copied();
        };
        if self.ordered.get(guess).is_some_and(|guess| guess.as_bytes() == plain) {
            return Some(guess);
        }
        if self.fingerprints & fingerprint(plain) == 0 {
            return None;
        }
        self.index.get(std::str::from_utf8(plain).ok()?).copied()
    }
}

/// Returns a fingerprint of a name: one of 64 bits, chosen by its length, first and last byte.
#[inline]
fn fingerprint(name: &[u8]) -> u64 {
    let end = |byte: Option<&u8>| usize::from(byte.copied().unwrap_or_default());
    1 << ((name.len() + 7 * end(name.first()) + 13 * end(name.last())) % 64)
}
