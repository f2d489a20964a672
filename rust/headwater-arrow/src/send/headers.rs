//! Reads the headers column: a list of pairs per row, or a map.

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, StructArray};
use arrow_buffer::{NullBuffer, OffsetBuffer};
use arrow_cast::cast;
use arrow_schema::{ArrowError, DataType, Field};
use headwater_client::RecordHeader;

use super::bytes::{BytesColumn, is_bytes, is_text};
use super::error::RowProblem;
use crate::tables::projection::header_fields;

/// Headers of all rows: row `r` has the pairs `offsets[r]..offsets[r + 1]`.
pub(super) struct HeadersColumn {
    offsets: OffsetBuffer<i64>,
    nulls: Option<NullBuffer>,
    /// The validity of the pairs themselves.
    pair_nulls: Option<NullBuffer>,
    keys: BytesColumn,
    values: BytesColumn,
}

/// Returns whether a column of this type can contain headers: a list of structs with `key` and `value`, or a map, with
/// string keys.
pub(super) fn is_headers(data_type: &DataType) -> bool {
    match data_type {
        DataType::List(pair) | DataType::LargeList(pair) | DataType::FixedSizeList(pair, _) => is_pair(pair),
        DataType::Map(entries, _) => match entries.data_type() {
            DataType::Struct(fields) if fields.len() == 2 => {
                is_text(fields[0].data_type()) && is_bytes(fields[1].data_type())
            }
            _ => false,
        },
        DataType::Null => true,
        _ => false,
    }
}

fn is_pair(pair: &Field) -> bool {
    // pandas gives the items the type `Null` if all lists are empty.
    let DataType::Struct(fields) = pair.data_type() else { return pair.data_type().is_null() };
    let type_of =
        |name: &str| fields.iter().find(|field| field.name() == name).map(|field| field.data_type());
    type_of("key").is_some_and(is_text) && type_of("value").is_some_and(is_bytes)
}

impl HeadersColumn {
    /// Creates a reader; `None` if no row has headers.
    pub(super) fn new(array: &ArrayRef) -> Result<Option<Self>, ArrowError> {
        let nulls = array.nulls().cloned();
        Ok(match array.data_type() {
            DataType::Map(..) => {
                let map = array.as_map();
                Some(Self::from_parts(
                    widened(map.offsets()),
                    nulls,
                    map.entries(),
                    map.keys(),
                    map.values(),
                )?)
            }
            DataType::List(_) => {
                let list = array.as_list::<i32>();
                Some(Self::from_pairs(widened(list.offsets()), nulls, list.values())?)
            }
            DataType::LargeList(_) => {
                let list = array.as_list::<i64>();
                Some(Self::from_pairs(list.offsets().clone(), nulls, list.values())?)
            }
            DataType::FixedSizeList(pair, _) => Self::new(&cast(array, &DataType::LargeList(pair.clone()))?)?,
            _ => None,
        })
    }

    fn from_pairs(
        offsets: OffsetBuffer<i64>,
        nulls: Option<NullBuffer>,
        pairs: &ArrayRef,
    ) -> Result<Self, ArrowError> {
        let Some(pairs) = pairs.as_struct_opt() else {
            let null_pairs = StructArray::new_null(header_fields(), pairs.len());
            return Self::from_parts(offsets, nulls, &null_pairs, null_pairs.column(0), null_pairs.column(1));
        };
        let child = |name: &str| {
            pairs
                .column_by_name(name)
                .ok_or_else(|| ArrowError::SchemaError(format!("a header has no `{name}`")))
        };
        Self::from_parts(offsets, nulls, pairs, child("key")?, child("value")?)
    }

    fn from_parts(
        offsets: OffsetBuffer<i64>,
        nulls: Option<NullBuffer>,
        pairs: &StructArray,
        keys: &ArrayRef,
        values: &ArrayRef,
    ) -> Result<Self, ArrowError> {
        let keys = BytesColumn::new(keys)?;
        let values = BytesColumn::new(values)?;
        Ok(Self { offsets, nulls, pair_nulls: pairs.nulls().cloned(), keys, values })
    }

    /// Replaces the contents of `into` with a row's headers. A null list means no headers.
    #[inline]
    pub(super) fn fill<'a>(
        &'a self,
        row: usize,
        column: &str,
        into: &mut Vec<RecordHeader<'a>>,
    ) -> Result<(), RowProblem> {
        into.clear();
        if self.nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) {
            return Ok(());
        }
        for pair in self.offsets[row] as usize..self.offsets[row + 1] as usize {
            let present = self.pair_nulls.as_ref().is_none_or(|nulls| nulls.is_valid(pair));
            let key = if present { self.keys.get(pair) } else { None };
            let key = key.ok_or_else(|| RowProblem::HeaderWithoutKey { column: column.into() })?;
            into.push(RecordHeader { key, value: self.values.get(pair) });
        }
        Ok(())
    }
}

fn widened(offsets: &OffsetBuffer<i32>) -> OffsetBuffer<i64> {
    OffsetBuffer::new(offsets.iter().map(|offset| i64::from(*offset)).collect())
}
