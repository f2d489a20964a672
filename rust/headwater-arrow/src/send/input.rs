//! Gives columns the names and types that they are sent with.
//!
//! The meaning of an extension type is not in the values that store it: 16 bytes may be a UUID, and an integer may be
//! a month. So the extension types that we know become plain types, and the others are rejected.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{Array, RecordBatch, RecordBatchOptions, StringArray, make_array};
use arrow_data::ArrayData;
use arrow_schema::{ArrowError, DataType, Field, FieldRef, Schema, SchemaRef};
use serde_json::Value;

use crate::types::retype::{fields_inside, map_fields};
use crate::values::encoding::{is_json, uuid_text};

const UUID: &str = "arrow.uuid";
const BOOL8: &str = "arrow.bool8";

/// Returns the schema of the batches that [`batch`] returns.
pub(super) fn schema(given: &Schema) -> SchemaRef {
    let fields = given.fields().iter().map(|field| match index_name(given, field) {
        Some(name) => Arc::new(Field::clone(&plain_field(field)).with_name(name)),
        None => plain_field(field),
    });
    Arc::new(Schema::new_with_metadata(Vec::from_iter(fields), given.metadata().clone()))
}

/// Converts a batch to the result of [`schema`].
pub(super) fn batch(given: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch, ArrowError> {
    let columns = given.columns().iter().zip(schema.fields()).map(|(column, field)| {
        if column.data_type() == field.data_type() {
            return Ok(column.clone());
        }
        plain_values(column.to_data(), field).map(make_array)
    });
    let options = RecordBatchOptions::new().with_row_count(Some(given.num_rows()));
    RecordBatch::try_new_with_options(schema.clone(), columns.collect::<Result<_, _>>()?, &options)
}

/// Returns whether a field of [`schema`] holds the text of UUIDs.
pub(super) fn is_uuid(field: &Field) -> bool {
    field.extension_type_name() == Some(UUID) && *field.data_type() == DataType::Utf8
}

/// Returns the name of an extension type in a field of [`schema`] whose meaning would be lost.
pub(super) fn unknown_extension(field: &Field) -> Option<&str> {
    let is_known = is_json(field) || is_uuid(field) || *field.data_type() == DataType::Boolean;
    let nested = || fields_inside(field.data_type()).into_iter().find_map(|field| unknown_extension(field));
    field.extension_type_name().filter(|_| !is_known).or_else(nested)
}

fn plain_field(field: &FieldRef) -> FieldRef {
    let data_type = match (field.extension_type_name(), field.data_type()) {
        (Some(UUID), DataType::FixedSizeBinary(16) | DataType::BinaryView | DataType::LargeBinary) => {
            DataType::Utf8
        }
        (Some(BOOL8), DataType::Int8) => DataType::Boolean,
        (_, other) => map_fields(other, &plain_field),
    };
    Arc::new(Field::clone(field).with_data_type(data_type))
}

fn plain_values(data: ArrayData, to: &Field) -> Result<ArrayData, ArrowError> {
    if data.data_type() == to.data_type() {
        return Ok(data);
    }
    if is_uuid(to) {
        let bytes = arrow_cast::cast(&make_array(data), &DataType::LargeBinary)?;
        let invalid = || ArrowError::CastError(format!("a UUID of `{}` does not have 16 bytes", to.name()));
        let texts = bytes
            .as_binary::<i64>()
            .iter()
            .map(|bytes| bytes.map(|bytes| uuid_text(bytes).ok_or_else(invalid)).transpose());
        return Ok(texts.collect::<Result<StringArray, _>>()?.into_data());
    }
    if *to.data_type() == DataType::Boolean {
        return Ok(arrow_cast::cast(&make_array(data), to.data_type())?.to_data());
    }
    let children = data.child_data().iter().zip(fields_inside(to.data_type()));
    let children = children.map(|(child, to)| plain_values(child.clone(), to)).collect::<Result<_, _>>()?;
    data.into_builder().data_type(to.data_type().clone()).child_data(children).build()
}

/// Returns the level of the index that pandas has added to the columns under a generated name.
pub(super) fn index_level(schema: &Schema, field: &Field) -> Option<usize> {
    let level = field.name().strip_prefix("__index_level_")?.strip_suffix("__")?.parse().ok();
    level.filter(|_| schema.metadata().contains_key("pandas"))
}

/// Returns the name that `reset_index` would give an index level. An unnamed integer index only numbers the rows, and
/// gets none.
fn index_name(schema: &Schema, field: &Field) -> Option<String> {
    let level = index_level(schema, field)?;
    let pandas: Value = serde_json::from_str(schema.metadata().get("pandas")?).unwrap_or_default();
    // pandas also generates a name for an index that has the same name as a column.
    let mut columns = pandas["columns"].as_array().into_iter().flatten();
    let has_name = columns.any(|column| column["field_name"] == **field.name() && !column["name"].is_null());
    let is_index = pandas["index_columns"][1].is_null() && schema.fields().find("index").is_none();
    let is_row_number = !has_name && field.data_type().is_integer() && field.extension_type_name().is_none();
    if is_row_number {
        return None;
    }
    Some(if is_index { "index".to_owned() } else { format!("level_{level}") })
}
