//! Reads JSON objects and decoded records as rows of several columns.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_array::ArrayRef;
use arrow_schema::{ArrowError, Fields};

use super::Column;
use super::row_state::RowState;
use crate::values::datum::{self, Datum};
use crate::values::json::{Json, Malformed, Text};

/// Columns for the fields of objects. Each object adds exactly one value to every column.
///
/// The null of an absent field is only appended before the next value of its column, together with the others. So a
/// record with ten of a thousand fields takes ten steps.
pub(crate) struct Row {
    names: Names,
    pub(super) columns: Vec<Column>,
    pub(super) rows: usize,
    /// Whether a column may have fewer values than there are rows.
    has_gaps: bool,
    /// The field names of the last decoded record, and the index of each column's field among them.
    sources: (datum::Names, Vec<Option<usize>>),
    /// The column and the position of each valid value of the last JSON object, without nulls.
    pub(crate) found: Vec<(usize, usize)>,
}

impl Row {
    pub(crate) fn new(fields: &Fields) -> Result<Row, ArrowError> {
        let columns = fields.iter().map(|field| Column::new(field)).collect::<Result<_, _>>()?;
        Ok(Row {
            names: Names::new(fields),
            columns,
            rows: 0,
            has_gaps: false,
            sources: Default::default(),
            found: Vec::new(),
        })
    }

    pub(crate) fn rows(&self) -> usize {
        self.rows
    }

    /// Reads an object. An invalid field becomes null and is added to `state`. After an error no row is added.
    pub(crate) fn read(&mut self, json: &mut Json<'_>, state: &mut RowState) -> Result<(), Malformed> {
        self.read_fields(json, state).inspect_err(|_| self.truncate(self.rows))?;
        self.end_row(self.found.len());
        Ok(())
    }

    /// Returns a column for its value of the next row.
    #[inline(always)]
    pub(super) fn column(&mut self, index: usize) -> &mut Column {
        let column = &mut self.columns[index];
        if self.has_gaps {
            column.pad(self.rows);
        }
        column
    }

    /// Ends a row that has added a value to at least this many columns. The others are null.
    #[inline]
    pub(super) fn end_row(&mut self, filled: usize) {
        self.has_gaps = filled < self.columns.len();
        self.rows += 1;
    }

    /// Appends the outstanding nulls, so that each column is ready for its value of the next row.
    #[inline]
    fn fill_gaps(&mut self) {
        if std::mem::take(&mut self.has_gaps) {
            self.columns.iter_mut().for_each(|column| column.pad(self.rows));
        }
    }

    /// Adds a decoded record. An invalid field becomes null and is added to `state`.
    pub(crate) fn put(&mut self, names: &datum::Names, fields: &[Datum<'_>], state: &mut RowState) {
        self.fill_gaps();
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
        column.pad(self.rows);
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
        self.add_nulls(1);
    }

    #[inline]
    pub(super) fn add_nulls(&mut self, count: usize) {
        self.has_gaps = true;
        self.rows += count;
    }

    /// Keeps the first `rows` rows, and removes the values of a partially read object.
    pub(crate) fn truncate(&mut self, rows: usize) {
        self.columns.iter_mut().for_each(|column| column.truncate(rows));
        self.rows = rows;
    }

    pub(crate) fn finish(&mut self) -> Result<Vec<ArrayRef>, ArrowError> {
        self.fill_gaps();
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
