//! Changes nested types, and arrays to match, without copying their data.

use std::sync::Arc;

use arrow_array::{ArrayRef, make_array};
use arrow_data::ArrayData;
use arrow_schema::{ArrowError, DataType, FieldRef};

/// Applies `change` to every type nested in `data_type`, innermost first, and then to itself.
pub(crate) fn map_types(data_type: &DataType, change: &dyn Fn(DataType) -> DataType) -> DataType {
    change(match data_type {
        DataType::Dictionary(keys, values) => {
            DataType::Dictionary(keys.clone(), Box::new(map_types(values, change)))
        }
        other => map_fields(other, &|field| {
            Arc::new(field.as_ref().clone().with_data_type(map_types(field.data_type(), change)))
        }),
    })
}

/// Replaces the fields that are directly inside `data_type`.
pub(crate) fn map_fields(data_type: &DataType, inside: &dyn Fn(&FieldRef) -> FieldRef) -> DataType {
    match data_type {
        DataType::List(item) => DataType::List(inside(item)),
        DataType::LargeList(item) => DataType::LargeList(inside(item)),
        DataType::ListView(item) => DataType::ListView(inside(item)),
        DataType::LargeListView(item) => DataType::LargeListView(inside(item)),
        DataType::FixedSizeList(item, size) => DataType::FixedSizeList(inside(item), *size),
        DataType::Map(entries, sorted) => DataType::Map(inside(entries), *sorted),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(inside).collect()),
        DataType::RunEndEncoded(ends, values) => DataType::RunEndEncoded(ends.clone(), inside(values)),
        other => other.clone(),
    }
}

/// Returns the array with the type `to`. The types may differ in the names of nested fields, and `to` may have `Null`
/// where the array has structs without fields.
///
/// # Errors
/// The types differ in anything else.
pub(crate) fn with_type(array: ArrayRef, to: &DataType) -> Result<ArrayRef, ArrowError> {
    if array.data_type() == to { Ok(array) } else { data_with_type(array.to_data(), to).map(make_array) }
}

fn data_with_type(data: ArrayData, to: &DataType) -> Result<ArrayData, ArrowError> {
    if data.data_type() == to {
        return Ok(data);
    }
    if *to == DataType::Null {
        return Ok(ArrayData::new_null(to, data.len()));
    }
    let inside = data.child_data().iter().cloned().zip(types_inside(to));
    let inside = inside.map(|(data, to)| data_with_type(data, to)).collect::<Result<_, _>>()?;
    data.into_builder().data_type(to.clone()).child_data(inside).build()
}

fn types_inside(data_type: &DataType) -> Vec<&DataType> {
    match data_type {
        DataType::Dictionary(_, values) => vec![values],
        other => fields_inside(other).into_iter().map(|field| field.data_type()).collect(),
    }
}

/// Returns the fields that are directly inside `data_type`, in the order of an array's children.
pub(crate) fn fields_inside(data_type: &DataType) -> Vec<&FieldRef> {
    match data_type {
        DataType::List(field)
        | DataType::LargeList(field)
        | DataType::ListView(field)
        | DataType::LargeListView(field)
        | DataType::FixedSizeList(field, _)
        | DataType::Map(field, _) => vec![field],
        DataType::Struct(fields) => fields.iter().collect(),
        DataType::RunEndEncoded(ends, values) => vec![ends, values],
        _ => Vec::new(),
    }
}
