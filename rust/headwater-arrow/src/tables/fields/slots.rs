//! Lets the decoders of Avro and Protobuf write straight into columns, along the [`Route`] of a writer.
//!
//! Like the fast path for JSON, this only succeeds for a record that has no problems. Otherwise it undoes what it has
//! appended. The caller then decodes the record to a [`Datum`], and [`Row::put`] says what is wrong with it.

use std::collections::HashSet;

use arrow_schema::{DataType, TimeUnit};

use super::nested::{Lists, Maps};
use super::primitives::Leaf;
use super::row::Row;
use super::row_state::RowState;
use super::{Column, Content};
use crate::formats::conversion::added_bytes_max;
use crate::formats::logical::decimal_text;
use crate::formats::model::Read;
use crate::formats::protobuf::Scratch;
use crate::formats::route::{Filler, RecordRoute, Route};
use crate::formats::slot::{Entries, Fields, Items, Slot, Unused};
use crate::formats::writer::Writer;
use crate::values::datum::{Datum, Names};

/// The error that makes the caller decode the record to a [`Datum`] instead. Users never see it.
const NEEDS_GENERAL_PATH: &str = "the record does not go straight into the columns";
/// Up to this many keys of a map are compared with each other, which is faster than hashing them.
const FEW_KEYS: usize = 16;

/// An encoded record, and how to read it.
pub(crate) struct Encoded<'a> {
    pub(crate) writer: &'a Writer,
    pub(crate) bytes: &'a [u8],
    pub(crate) route: &'a RecordRoute,
    /// The fields that are not even checked.
    pub(crate) skipped: &'a [bool],
}

impl Row {
    /// Adds a record, and returns what [`Writer::fill`] does. Returns `None`, and adds nothing, if the record needs the
    /// general path.
    #[inline(always)]
    pub(crate) fn decode(
        &mut self,
        Encoded { writer, bytes, route, skipped }: Encoded<'_>,
        scratch: &mut Scratch,
        state: &mut RowState,
    ) -> Option<bool> {
        let rows = self.rows;
        let size = state.bytes;
        state.added_bytes = 0;
        let decoded = if writer.is_rearranged() {
            // A key is the only field of its row.
            OpenRecord::new(self, route, state).fill_only_field(writer, bytes, scratch)
        } else {
            writer.fill(bytes, skipped, scratch, RowSlot { row: self, route, state })
        };
        let is_valid =
            state.problems.is_empty() && state.added_bytes <= added_bytes_max(bytes.len(), writer.limit());
        if let (Ok(has_invalid), true) = (decoded, is_valid) {
            return Some(has_invalid);
        }
        self.truncate(rows);
        state.problems.clear();
        state.bytes = size;
        state.is_rounded = false;
        None
    }
}

/// The slot for a whole record.
struct RowSlot<'s> {
    row: &'s mut Row,
    route: &'s RecordRoute,
    state: &'s mut RowState,
}

impl<'a> Slot<'a> for RowSlot<'_> {
    fn put(self, _: Datum<'a>) -> Read<()> {
        Err(NEEDS_GENERAL_PATH)
    }

    #[inline(always)]
    fn record(self, _: &'a Names) -> Read<impl Fields<'a>> {
        Ok(OpenRecord::new(self.row, self.route, self.state))
    }

    fn list(self) -> Read<impl Items<'a>> {
        Err::<Unused, _>(NEEDS_GENERAL_PATH)
    }

    fn map(self) -> Read<impl Entries<'a>> {
        Err::<Unused, _>(NEEDS_GENERAL_PATH)
    }
}

/// The slot at the end of a column.
struct ColumnSlot<'s> {
    column: &'s mut Column,
    route: &'s Route,
    state: &'s mut RowState,
}

impl ColumnSlot<'_> {
    /// Appends any value, which the column may have to convert.
    #[inline(never)]
    fn append(self, datum: &Datum<'_>) -> Read<()> {
        let Route::Whole(name) = self.route else { return Err(NEEDS_GENERAL_PATH) };
        self.column.put(datum, self.state).map_err(|_| NEEDS_GENERAL_PATH)?;
        // A warning cannot be undone, so only a record that is known to be readable may be the first to cause one.
        if std::mem::take(&mut self.state.is_rounded) && !self.state.rounded.contains(name) {
            return Err(NEEDS_GENERAL_PATH);
        }
        Ok(())
    }

    /// Completes a value that was appended to the content of the column.
    #[inline(always)]
    fn appended(self) -> Read<()> {
        self.column.nulls.append_non_null();
        Ok(())
    }
}

impl<'a> Slot<'a> for ColumnSlot<'_> {
    #[inline(always)]
    fn put(self, datum: Datum<'a>) -> Read<()> {
        if datum.is_null() { self.null() } else { self.append(&datum) }
    }

    #[inline]
    fn null(self) -> Read<()> {
        self.column.null();
        Ok(())
    }

    #[inline(always)]
    fn boolean(self, value: bool) -> Read<()> {
        let Content::Leaf(Leaf::Booleans(booleans)) = &mut self.column.content else {
            return self.put(Datum::Boolean(value));
        };
        booleans.0.append(value);
        self.appended()
    }

    #[inline(always)]
    fn integer(self, value: i64) -> Read<()> {
        match &mut self.column.content {
            Content::Leaf(Leaf::Longs(longs)) if matches!(longs.data_type, DataType::Int64) => {
                longs.values.push(value);
            }
            Content::Leaf(Leaf::Ints(ints))
                if let (DataType::Int32, Ok(value)) = (&ints.data_type, i32::try_from(value)) =>
            {
                ints.values.push(value);
            }
            _ => return self.put(Datum::Integer(value)),
        }
        self.appended()
    }

    #[inline(always)]
    fn double(self, value: f64) -> Read<()> {
        let Content::Leaf(Leaf::Doubles(doubles)) = &mut self.column.content else {
            return self.put(Datum::Double(value));
        };
        doubles.values.push(value);
        self.appended()
    }

    #[inline(always)]
    fn text(self, text: &'a str) -> Read<()> {
        match &mut self.column.content {
            Content::Leaf(Leaf::Strings(strings)) if !strings.is_json => {
                self.state.add_bytes(text.len()).map_err(|_| NEEDS_GENERAL_PATH)?;
                strings.push_str(text).map_err(|_| NEEDS_GENERAL_PATH)?;
                self.appended()
            }
            _ => self.put(Datum::Text(text.into())),
        }
    }

    #[inline(always)]
    fn timestamp(self, count: i64, unit: TimeUnit, utc: bool) -> Read<()> {
        if let Content::Leaf(Leaf::Longs(longs)) = &mut self.column.content
            && let DataType::Timestamp(own_unit, zone) = &longs.data_type
            && utc == zone.is_some()
            && let Some(count) = match (unit, *own_unit) {
                (TimeUnit::Millisecond, TimeUnit::Microsecond) => count.checked_mul(1000),
                (from, to) => (from == to).then_some(count),
            }
        {
            longs.values.push(count);
            return self.appended();
        }
        self.put(Datum::Timestamp { count, unit, nanos: 0, utc })
    }

    fn decimal(self, unscaled: i128, scale: u8) -> Read<()> {
        if let Content::Leaf(Leaf::Decimals(values)) = &mut self.column.content
            && values.push_decimal(unscaled, scale)
        {
            return self.appended();
        }
        self.put(Datum::Decimal(decimal_text(unscaled.to_string(), scale.into())))
    }

    #[inline(always)]
    fn takes_parts(&self) -> bool {
        !matches!(self.route, Route::Whole(_))
    }

    #[inline(always)]
    fn record(self, _: &'a Names) -> Read<impl Fields<'a>> {
        let (Content::Structs(structs), Route::Record(route)) = (&mut self.column.content, self.route) else {
            return Err(NEEDS_GENERAL_PATH);
        };
        self.column.nulls.append_non_null();
        Ok(OpenRecord::new(&mut structs.row, route, self.state))
    }

    #[inline(always)]
    fn list(self) -> Read<impl Items<'a>> {
        let (Content::Lists(lists), Route::List(route)) = (&mut self.column.content, self.route) else {
            return Err(NEEDS_GENERAL_PATH);
        };
        self.column.nulls.append_non_null();
        Ok(OpenList { lists, route, state: self.state })
    }

    fn map(self) -> Read<impl Entries<'a>> {
        let (Content::Maps(maps), Route::Map(route)) = (&mut self.column.content, self.route) else {
            return Err(NEEDS_GENERAL_PATH);
        };
        self.column.nulls.append_non_null();
        Ok(OpenMap { start: maps.keys.len(), maps, route, state: self.state })
    }
}

/// A row or a struct that has some of its fields. Unless it is ended, it removes them again.
struct OpenRecord<'s> {
    row: &'s mut Row,
    route: &'s RecordRoute,
    state: &'s mut RowState,
    is_ended: bool,
}

impl<'s> OpenRecord<'s> {
    #[inline(always)]
    fn new(row: &'s mut Row, route: &'s RecordRoute, state: &'s mut RowState) -> OpenRecord<'s> {
        OpenRecord { row, route, state, is_ended: false }
    }

    #[inline(always)]
    fn slot<'t>(&'t mut self, index: usize, route: &'t Route) -> ColumnSlot<'t> {
        ColumnSlot { column: self.row.column(index), route, state: self.state }
    }

    fn fill_only_field(mut self, writer: &Writer, bytes: &[u8], scratch: &mut Scratch) -> Read<bool> {
        let has_invalid = writer.fill(bytes, &[], scratch, self.field(0).ok_or(NEEDS_GENERAL_PATH)?)?;
        self.end().map(|()| has_invalid)
    }
}

impl<'a> Fields<'a> for OpenRecord<'_> {
    #[inline(always)]
    fn field(&mut self, at: usize) -> Option<impl Slot<'a>> {
        let (index, route) = self.route.fields.get(at)?.as_ref()?;
        Some(self.slot(*index, route))
    }

    #[inline(always)]
    fn end(mut self) -> Read<()> {
        for (index, route, filler) in &self.route.others {
            match filler {
                Filler::Parsed(datum) => self.slot(*index, route).append(datum)?,
                Filler::Constant(constant) => self.slot(*index, route).put(constant.datum())?,
            }
        }
        self.state.added_bytes += self.route.added_bytes;
        self.row.end_row(self.row.columns.len());
        self.is_ended = true;
        Ok(())
    }
}

impl Drop for OpenRecord<'_> {
    #[inline(always)]
    fn drop(&mut self) {
        if !self.is_ended {
            self.row.truncate(self.row.rows);
        }
    }
}

struct OpenList<'s> {
    lists: &'s mut Lists<i32>,
    route: &'s Route,
    state: &'s mut RowState,
}

impl<'a> Items<'a> for OpenList<'_> {
    #[inline(always)]
    fn item(&mut self) -> Read<impl Slot<'a>> {
        self.state.add_bytes(self.lists.width).map_err(|_| NEEDS_GENERAL_PATH)?;
        Ok(ColumnSlot { column: &mut self.lists.elements, route: self.route, state: self.state })
    }

    #[inline(always)]
    fn end(self) -> Read<()> {
        self.lists.offsets.add(self.lists.elements.len()).map_err(|_| NEEDS_GENERAL_PATH)
    }
}

struct OpenMap<'s> {
    maps: &'s mut Maps,
    /// The index of its first entry.
    start: usize,
    route: &'s Route,
    state: &'s mut RowState,
}

impl<'a> Entries<'a> for OpenMap<'_> {
    #[inline]
    fn entry(&mut self, key: Datum<'a>) -> Read<impl Slot<'a>> {
        let key = key.into_key();
        self.state.add_bytes(key.len() + self.maps.width).map_err(|_| NEEDS_GENERAL_PATH)?;
        self.maps.keys.push_str(&key).map_err(|_| NEEDS_GENERAL_PATH)?;
        Ok(ColumnSlot { column: &mut self.maps.values, route: self.route, state: self.state })
    }

    fn end(self) -> Read<()> {
        let keys = || self.maps.keys.texts_from(self.start);
        let has_duplicates = if self.maps.keys.len() - self.start <= FEW_KEYS {
            keys().enumerate().any(|(at, key)| keys().take(at).any(|earlier| earlier == key))
        } else {
            let mut seen = HashSet::with_capacity(self.maps.keys.len() - self.start);
            !keys().all(|key| seen.insert(key))
        };
        // The last of several equal keys wins, but a column cannot remove the earlier entry.
        if has_duplicates {
            return Err(NEEDS_GENERAL_PATH);
        }
        self.maps.offsets.add(self.maps.keys.len()).map_err(|_| NEEDS_GENERAL_PATH)
    }
}
