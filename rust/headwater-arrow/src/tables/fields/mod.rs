//! Columns under construction, filled from JSON text or from decoded values.
//!
//! JSON takes one of two paths. The [`fast_path`] reads valid records that match the known shapes, and gives up on
//! anything else. The general path, [`row::Row::read`], defines the rules: it reads every record, and explains what is
//! wrong with a bad one. Avro and Protobuf likewise go through [`slots`], or else through [`row::Row::put`].

pub(crate) mod fast_path;
mod nested;
mod primitives;
pub(crate) mod row;
pub(crate) mod row_state;
pub(crate) mod slots;
mod validity;
mod values;

use arrow_array::ArrayRef;
use arrow_schema::{ArrowError, DataType, Field};
use nested::{Lists, Maps, Structs};
use primitives::{Leaf, leaf};
use row_state::RowState;
use validity::Validity;
use values::Values;

use crate::values::datum::Datum;
use crate::values::json::Json;

/// A column that collects values and is then converted to an array.
pub(crate) struct Column {
    content: Content,
    nulls: Validity,
    strings: StringsAs,
}

/// What a JSON string means to a column, before its type sees it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StringsAs {
    /// It is a value like any other.
    Values,
    /// An empty one is null, as in CSV.
    NullIfEmpty,
    /// Like `NullIfEmpty`, and it may contain the JSON of an array or an object.
    Json,
}

impl StringsAs {
    fn of(data_type: &DataType) -> StringsAs {
        match data_type {
            _ if data_type.is_nested() => StringsAs::Json,
            _ if data_type.is_primitive() || *data_type == DataType::Boolean => StringsAs::NullIfEmpty,
            _ => StringsAs::Values,
        }
    }
}

/// The values of a column. The types that the fast path fills have their own variants.
enum Content {
    Leaf(Leaf),
    Structs(Box<Structs>),
    Lists(Box<Lists<i32>>),
    Maps(Box<Maps>),
    Other(Box<dyn Values>),
}

/// Evaluates `$call` with the concrete `$values` of a column, so that the compiler can inline their methods.
macro_rules! with_values {
    ($column:expr, $values:ident => $call:expr) => {
        match &mut $column.content {
            Content::Leaf(Leaf::Longs($values)) => $call,
            Content::Leaf(Leaf::Ints($values)) => $call,
            Content::Leaf(Leaf::Doubles($values)) => $call,
            Content::Leaf(Leaf::Decimals($values)) => $call,
            Content::Leaf(Leaf::Booleans($values)) => $call,
            Content::Leaf(Leaf::Strings($values)) => $call,
            Content::Structs($values) => $call,
            Content::Lists($values) => $call,
            Content::Maps($values) => $call,
            Content::Leaf(Leaf::Other($values)) | Content::Other($values) => $call,
        }
    };
}

impl Column {
    /// Creates an empty column for a field.
    pub(crate) fn new(field: &Field) -> Result<Column, ArrowError> {
        let content = match field.data_type() {
            DataType::List(item) => Content::Lists(Box::new(Lists::new(item)?)),
            DataType::LargeList(item) => Content::Other(Box::new(Lists::<i64>::new(item)?)),
            DataType::Struct(fields) => Content::Structs(Box::new(Structs::new(fields)?)),
            DataType::Map(entries, _) => Content::Maps(Box::new(Maps::new(entries)?)),
            _ => Content::Leaf(leaf(field)?),
        };
        Ok(Column { content, nulls: Validity::default(), strings: StringsAs::of(field.data_type()) })
    }

    /// Appends the next value, which is not `null`. Invalid fields inside it become null and are added to `state`.
    ///
    /// # Errors
    /// The value as a whole is invalid. Part of it may have been appended, and the position of the reader is undefined:
    /// the caller must truncate the column and reset the reader.
    fn read(&mut self, json: &mut Json<'_>, state: &mut RowState) -> Result<(), String> {
        if self.strings != StringsAs::Values && json.at_text() {
            if json.skip_ascii_text(<[u8]>::is_empty) {
                self.null();
                return Ok(());
            }
            if self.strings == StringsAs::Json
                && let Some(inner) = json.nested_in_text()
            {
                return self.read(&mut Json::new(inner.as_bytes()), state);
            }
        }
        with_values!(self, values => values.read(json, state))?;
        self.nulls.append_non_null();
        Ok(())
    }

    /// Appends the next value, which may be null.
    fn read_or_null(&mut self, json: &mut Json<'_>, state: &mut RowState) -> Result<(), String> {
        if json.null() {
            self.null();
            return Ok(());
        }
        self.read(json, state)
    }

    /// Appends a decoded value, which may be null. Fails like [`Column::read`].
    #[inline]
    pub(crate) fn put(&mut self, datum: &Datum<'_>, state: &mut RowState) -> Result<(), String> {
        let is_empty = matches!(datum, Datum::Text(text) if text.is_empty());
        if datum.is_null() || is_empty && self.strings != StringsAs::Values {
            self.null();
        } else {
            with_values!(self, values => values.put(datum, state))?;
            self.nulls.append_non_null();
        }
        Ok(())
    }

    /// Appends a null.
    pub(crate) fn null(&mut self) {
        with_values!(self, values => values.skip(1));
        self.nulls.append_null();
    }

    /// Appends nulls until the column has `len` values.
    #[inline]
    fn pad(&mut self, len: usize) {
        if self.len() < len {
            self.add_nulls(len - self.len());
        }
    }

    fn add_nulls(&mut self, count: usize) {
        with_values!(self, values => values.skip(count));
        self.nulls.append_n_nulls(count);
    }

    /// Returns the number of values.
    #[inline]
    fn len(&self) -> usize {
        self.nulls.len()
    }

    /// Returns whether this row exists and is null.
    fn has_null_at(&self, row: usize) -> bool {
        row < self.nulls.len() && !self.nulls.is_valid(row)
    }

    /// Keeps the first `len` values, and removes a partially appended one.
    pub(crate) fn truncate(&mut self, len: usize) {
        with_values!(self, values => values.truncate(len));
        self.nulls.truncate(len);
    }

    /// Returns the values as an array and leaves the column empty.
    pub(crate) fn finish(&mut self) -> Result<ArrayRef, ArrowError> {
        let nulls = self.nulls.finish();
        with_values!(self, values => values.finish(nulls))
    }
}
