//! Columns under construction, filled from JSON text or from decoded values.

mod nested;
mod primitives;
pub(crate) mod row;

use std::ops::Range;

use arrow_array::{ArrayRef, OffsetSizeTrait};
use arrow_buffer::{NullBuffer, NullBufferBuilder, OffsetBuffer, ScalarBuffer};
use arrow_schema::{ArrowError, DataType, Field};
use nested::{Lists, Maps, Structs};
use primitives::leaf;
use row::RowState;

use crate::values::datum::Datum;
use crate::values::json::Json;

/// A column that collects values and is then converted to an array.
pub(crate) trait Column: Send {
    /// Appends the next value, which is not null. Invalid fields inside it become null and are added to `state`.
    ///
    /// # Errors
    /// The value as a whole is invalid. Part of it may have been appended, and the position of the reader is undefined:
    /// the caller must truncate the column and reset the reader.
    fn read(&mut self, json: &mut Json<'_>, state: &mut RowState) -> Result<(), String>;

    /// Appends a decoded value, which may be null. Fails like [`Column::read`].
    fn put(&mut self, datum: &Datum<'_>, state: &mut RowState) -> Result<(), String>;

    /// Appends a null.
    fn null(&mut self);

    /// Appends the next value, which may be null.
    fn read_or_null(&mut self, json: &mut Json<'_>, state: &mut RowState) -> Result<(), String> {
        if json.null() {
            self.null();
            return Ok(());
        }
        self.read(json, state)
    }

    /// Returns the number of values.
    fn len(&self) -> usize;

    /// Returns whether this row exists and is null.
    fn has_null_at(&self, row: usize) -> bool;

    /// Keeps the first `len` values, and removes a partially appended one.
    fn truncate(&mut self, len: usize);

    /// Returns the values as an array and leaves the column empty.
    fn finish(&mut self) -> Result<ArrayRef, ArrowError>;
}

/// The values of a column, with a placeholder for each null. See [`Column`] for the methods.
pub(crate) trait Values: Send {
    fn read(&mut self, json: &mut Json<'_>, state: &mut RowState) -> Result<(), String>;

    fn put(&mut self, datum: &Datum<'_>, state: &mut RowState) -> Result<(), String> {
        self.convert(datum, state)
    }

    /// Appends a value of another type through its JSON text, so that all formats convert alike.
    #[cold]
    fn convert(&mut self, datum: &Datum<'_>, state: &mut RowState) -> Result<(), String> {
        if let Some(reason) = datum.invalid() {
            return Err(reason.to_owned());
        }
        let text = datum.to_json();
        state.add_bytes(text.len())?;
        self.read(&mut Json::new(&text), state)
    }

    /// Appends a placeholder.
    fn skip(&mut self);

    fn truncate(&mut self, len: usize);

    fn finish(&mut self, nulls: Option<NullBuffer>) -> Result<ArrayRef, ArrowError>;
}

/// Values, and which of them are null.
struct Nullable<V> {
    values: V,
    nulls: NullBufferBuilder,
}

/// Creates an empty column from empty values.
pub(crate) fn nullable(values: impl Values + 'static) -> Box<dyn Column> {
    Box::new(Nullable { values, nulls: NullBufferBuilder::new(0) })
}

impl<V: Values> Column for Nullable<V> {
    fn read(&mut self, json: &mut Json<'_>, state: &mut RowState) -> Result<(), String> {
        self.values.read(json, state)?;
        self.nulls.append_non_null();
        Ok(())
    }

    fn put(&mut self, datum: &Datum<'_>, state: &mut RowState) -> Result<(), String> {
        if datum.is_null() {
            self.null();
        } else {
            self.values.put(datum, state)?;
            self.nulls.append_non_null();
        }
        Ok(())
    }

    fn null(&mut self) {
        self.values.skip();
        self.nulls.append_null();
    }

    fn len(&self) -> usize {
        self.nulls.len()
    }

    fn has_null_at(&self, row: usize) -> bool {
        row < self.nulls.len() && !self.nulls.is_valid(row)
    }

    fn truncate(&mut self, len: usize) {
        self.values.truncate(len);
        self.nulls.truncate(len);
    }

    fn finish(&mut self) -> Result<ArrayRef, ArrowError> {
        self.values.finish(self.nulls.finish())
    }
}

/// Creates an empty column for a field.
pub(crate) fn column_of(field: &Field) -> Result<Box<dyn Column>, ArrowError> {
    Ok(match field.data_type() {
        DataType::List(item) => nullable(Lists::<i32>::new(item)?),
        DataType::LargeList(item) => nullable(Lists::<i64>::new(item)?),
        DataType::Struct(fields) => nullable(Structs::new(fields)?),
        DataType::Map(entries, _) => nullable(Maps::new(entries)?),
        _ => leaf(field)?,
    })
}

/// The end of each row's elements.
pub(crate) struct Offsets<O> {
    // One more entry than rows: the first is 0.
    ends: Vec<O>,
}

impl<O: OffsetSizeTrait> Offsets<O> {
    pub(crate) fn new() -> Offsets<O> {
        Offsets { ends: vec![O::zero()] }
    }

    pub(crate) fn len(&self) -> usize {
        self.ends.len() - 1
    }

    /// Adds a row whose last element is before `end`.
    pub(crate) fn add(&mut self, end: usize) -> Result<(), String> {
        self.ends.push(O::from_usize(end).ok_or("too much data for one column of a batch")?);
        Ok(())
    }

    /// Adds a row without elements.
    pub(crate) fn skip(&mut self) {
        self.ends.extend(self.ends.last().copied());
    }

    /// Keeps `len` rows and returns the number of their elements.
    pub(crate) fn truncate(&mut self, len: usize) -> usize {
        self.ends.truncate(len + 1);
        self.ends.last().map_or(0, |end| end.as_usize())
    }

    /// Returns the element range of each row, starting with row `start`.
    pub(crate) fn ranges_from(&self, start: usize) -> impl Iterator<Item = Range<usize>> {
        self.ends[start..].windows(2).map(|ends| ends[0].as_usize()..ends[1].as_usize())
    }

    pub(crate) fn finish(&mut self) -> OffsetBuffer<O> {
        let mut next = Vec::with_capacity(self.ends.len());
        next.push(O::zero());
        let ends = std::mem::replace(&mut self.ends, next);
        OffsetBuffer::new(ScalarBuffer::from(ends))
    }
}
