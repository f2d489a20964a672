//! Columns of lists, structs and maps.

use std::collections::HashSet;
use std::sync::Arc;

use arrow_array::{ArrayRef, GenericListArray, MapArray, OffsetSizeTrait, StructArray};
use arrow_buffer::NullBuffer;
use arrow_schema::{ArrowError, DataType, FieldRef, Fields};

use super::Column;
use super::primitives::Strings;
use super::row::Row;
use super::row_state::{RowState, width};
use super::values::{Offsets, Values};
use crate::values::datum::Datum;
use crate::values::json::{Json, mismatch};

/// A column of lists. An invalid element makes the whole list null, as in Spark: omitting it would move the others.
pub(crate) struct Lists<O> {
    item: FieldRef,
    pub(super) width: usize,
    pub(super) elements: Column,
    pub(super) offsets: Offsets<O>,
}

impl<O: OffsetSizeTrait> Lists<O> {
    pub(crate) fn new(item: &FieldRef) -> Result<Lists<O>, ArrowError> {
        Ok(Lists {
            item: item.clone(),
            width: width(item),
            elements: Column::new(item)?,
            offsets: Offsets::new(),
        })
    }
}

impl<O: OffsetSizeTrait> Values for Lists<O> {
    fn put(&mut self, datum: &Datum<'_>, state: &mut RowState) -> Result<(), String> {
        let Datum::List(items) = datum else { return self.convert(datum, state) };
        state.add_bytes(items.len() * self.width)?;
        items.iter().try_for_each(|item| self.elements.put(item, state))?;
        self.offsets.add(self.elements.len())
    }

    fn read(&mut self, json: &mut Json<'_>, state: &mut RowState) -> Result<(), String> {
        let Some(mut more) = json.open_array() else { return Err(mismatch("an array", &json.value()?)) };
        while more {
            state.add_bytes(self.width)?;
            self.elements.read_or_null(json, state)?;
            more = json.more_elements()?;
        }
        self.offsets.add(self.elements.len())
    }

    fn skip(&mut self, count: usize) {
        self.offsets.skip(count);
    }

    fn truncate(&mut self, len: usize) {
        self.elements.truncate(self.offsets.truncate(len));
    }

    fn finish(&mut self, nulls: Option<NullBuffer>) -> Result<ArrayRef, ArrowError> {
        let offsets = self.offsets.finish();
        let elements = self.elements.finish()?;
        Ok(Arc::new(GenericListArray::try_new(self.item.clone(), offsets, elements, nulls)?))
    }
}

/// A column of structs.
pub(crate) struct Structs {
    fields: Fields,
    pub(super) row: Row,
}

impl Structs {
    pub(crate) fn new(fields: &Fields) -> Result<Structs, ArrowError> {
        Ok(Structs { fields: fields.clone(), row: Row::new(fields)? })
    }
}

impl Values for Structs {
    fn put(&mut self, datum: &Datum<'_>, state: &mut RowState) -> Result<(), String> {
        let Datum::Record(names, fields) = datum else { return self.convert(datum, state) };
        self.row.put(names, fields, state);
        Ok(())
    }

    fn read(&mut self, json: &mut Json<'_>, state: &mut RowState) -> Result<(), String> {
        if !json.at_object() {
            return Err(mismatch("an object", &json.value()?));
        }
        Ok(self.row.read(json, state)?)
    }

    fn skip(&mut self, count: usize) {
        self.row.add_nulls(count);
    }

    fn truncate(&mut self, len: usize) {
        // A row removes a partial object itself, so an invalid value does not cost a step for each field.
        if len < self.row.rows() {
            self.row.truncate(len);
        }
    }

    fn finish(&mut self, nulls: Option<NullBuffer>) -> Result<ArrayRef, ArrowError> {
        let columns = self.row.finish()?;
        Ok(Arc::new(StructArray::try_new(self.fields.clone(), columns, nulls)?))
    }
}

/// A column of maps.
pub(crate) struct Maps {
    entries: FieldRef,
    pair: Fields,
    pub(super) width: usize,
    pub(super) keys: Strings,
    pub(super) values: Column,
    pub(super) offsets: Offsets<i32>,
}

impl Maps {
    pub(crate) fn new(entries: &FieldRef) -> Result<Maps, ArrowError> {
        let DataType::Struct(pair) = entries.data_type() else { return Err(no_pair()) };
        let [key, value] = &pair[..] else { return Err(no_pair()) };
        Ok(Maps {
            entries: entries.clone(),
            pair: pair.clone(),
            width: width(key) + width(value),
            keys: Strings::new(key.data_type()),
            values: Column::new(value)?,
            offsets: Offsets::new(),
        })
    }
}

fn no_pair() -> ArrowError {
    ArrowError::SchemaError("the entries of a map must have a key and a value".to_owned())
}

impl Values for Maps {
    fn put(&mut self, datum: &Datum<'_>, state: &mut RowState) -> Result<(), String> {
        let Datum::Map(entries) = datum else { return self.convert(datum, state) };
        for (key, value) in entries {
            state.add_bytes(key.len() + self.width)?;
            self.keys.push_str(key)?;
            self.values.put(value, state)?;
        }
        self.offsets.add(self.keys.len())
    }

    fn read(&mut self, json: &mut Json<'_>, state: &mut RowState) -> Result<(), String> {
        let Some(mut more) = json.open_object() else { return Err(mismatch("an object", &json.value()?)) };
        let start = self.keys.len();
        while more {
            state.add_bytes(self.width)?;
            self.keys.push(json.name()?)?;
            self.values.read_or_null(json, state)?;
            more = json.more_fields()?;
        }
        let mut seen = HashSet::new();
        if let Some(twice) = self.keys.texts_from(start).find(|key| !seen.insert(*key)) {
            return Err(format!("the key {twice:?} occurs twice"));
        }
        self.offsets.add(self.keys.len())
    }

    fn skip(&mut self, count: usize) {
        self.offsets.skip(count);
    }

    fn truncate(&mut self, len: usize) {
        let entries = self.offsets.truncate(len);
        self.keys.truncate(entries);
        self.values.truncate(entries);
    }

    fn finish(&mut self, nulls: Option<NullBuffer>) -> Result<ArrayRef, ArrowError> {
        let offsets = self.offsets.finish();
        let columns = vec![self.keys.finish(None)?, self.values.finish()?];
        let entries = StructArray::try_new(self.pair.clone(), columns, None)?;
        Ok(Arc::new(MapArray::try_new(self.entries.clone(), offsets, entries, nulls, false)?))
    }
}
