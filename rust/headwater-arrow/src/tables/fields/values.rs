//! What the values of all column types have in common.

use std::ops::Range;

use arrow_array::{ArrayRef, OffsetSizeTrait};
use arrow_buffer::{NullBuffer, OffsetBuffer, ScalarBuffer};
use arrow_schema::ArrowError;

use super::row_state::RowState;
use crate::values::datum::Datum;
use crate::values::json::Json;

/// The values of a column, with a placeholder for each null. See [`Column`](super::Column) for the methods.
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

    /// Appends placeholders.
    fn skip(&mut self, count: usize);

    fn truncate(&mut self, len: usize);

    fn finish(&mut self, nulls: Option<NullBuffer>) -> Result<ArrayRef, ArrowError>;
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
    #[inline(always)]
    pub(crate) fn add(&mut self, end: usize) -> Result<(), String> {
        #[cold]
        fn overflow() -> String {
            "too much data for one column of a batch".to_owned()
        }
        self.ends.push(O::from_usize(end).ok_or_else(overflow)?);
        Ok(())
    }

    /// Adds rows without elements.
    #[inline]
    pub(crate) fn skip(&mut self, count: usize) {
        self.ends.resize(self.ends.len() + count, self.ends[self.len()]);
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
