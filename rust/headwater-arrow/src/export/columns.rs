//! The types of a table's columns, and how they widen.
//!
//! A table only uses types that Iceberg, Delta, Spark, DuckDB, Polars and pandas all have. Widening only compares
//! types. Whether the values fit the wider type is checked when they are converted.

use std::sync::Arc;

use arrow_schema::{DataType, Field, Fields, Schema, SchemaRef, TimeUnit};
use base64::prelude::{BASE64_STANDARD, Engine};
use indexmap::IndexMap;

use super::ExportError;
use crate::typed::{distinct_fields, map_of, type_name};

const DIGITS_MAX: i8 = 38;

/// The columns of a table or of one of its files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableColumns(pub SchemaRef);

impl TableColumns {
    /// Creates columns with exactly these fields.
    pub fn new(fields: impl Into<Fields>) -> TableColumns {
        TableColumns(Arc::new(Schema::new(fields)))
    }

    /// Returns the columns that hold the rows of this table and new records. New columns come last.
    ///
    /// # Errors
    /// [`ExportError::Incompatible`].
    pub fn widen(&self, records: &Schema) -> Result<TableColumns, ExportError> {
        wider_fields(self.0.fields(), records.fields(), "").map(TableColumns::new)
    }

    /// Returns these columns for engines that ignore case: `userId` and `userID` become `userId_1` and `userID_2`.
    ///
    /// `earlier` is the result before the columns were widened, whose names stay. No new name is in `taken`.
    pub fn distinct(&self, earlier: &Fields, taken: &[String]) -> TableColumns {
        TableColumns::new(distinct_fields(self.0.fields(), earlier, taken))
    }

    /// Returns the path and the type name of the fields of all levels. Nested types are `struct`, `array` and `map`.
    pub fn types(&self) -> Vec<(Vec<String>, String)> {
        let mut found = Vec::new();
        self.0.fields().iter().for_each(|field| add_types(field, &[], &mut found));
        found
    }

    /// Returns the form in which a table stores its columns.
    pub fn to_text(&self) -> String {
        parquet::arrow::encode_arrow_schema(&self.0)
    }

    /// Reads the result of [`TableColumns::to_text`]; `None` if the text is something else.
    pub fn from_text(text: &str) -> Option<TableColumns> {
        let schema = arrow_ipc::convert::try_schema_from_ipc_buffer(&BASE64_STANDARD.decode(text).ok()?);
        Some(TableColumns(Arc::new(schema.ok()?)))
    }
}

fn add_types(field: &Field, parent: &[String], found: &mut Vec<(Vec<String>, String)>) {
    let path = [parent, std::slice::from_ref(field.name())].concat();
    let (name, children) = match field.data_type() {
        DataType::Struct(fields) => ("struct".to_owned(), &fields[..]),
        DataType::List(item) => ("array".to_owned(), std::slice::from_ref(item)),
        DataType::Map(entries, _) => ("map".to_owned(), std::slice::from_ref(entries)),
        other => (type_name(other), &[][..]),
    };
    found.push((path.clone(), name));
    children.iter().for_each(|child| add_types(child, &path, found));
}

fn wider_fields(old: &Fields, new: &Fields, parent: &str) -> Result<Fields, ExportError> {
    let mut types: IndexMap<_, _> =
        old.iter().map(|field| (field.name(), field.data_type().clone())).collect();
    for field in new {
        let known = types.entry(field.name()).or_insert(DataType::Utf8);
        *known = wider(known, field.data_type(), &format!("{parent}{}", field.name()))?;
    }
    Ok(types.into_iter().map(|(name, data_type)| Field::new(name, data_type, true)).collect())
}

/// An `old` string accepts any type, because it is also the type of a new column and of one that was always null.
fn wider(old: &DataType, new: &DataType, name: &str) -> Result<DataType, ExportError> {
    use DataType::{LargeList, List, Map, Struct, Utf8};
    Ok(match (old, new) {
        (Struct(old), Struct(new)) => Struct(wider_fields(old, new, &format!("{name}."))?),
        (Utf8, Struct(_)) => wider(&Struct(Fields::empty()), new, name)?,
        (Utf8 | List(_), List(new) | LargeList(new)) => {
            let old = if let List(item) = old { item.data_type() } else { old };
            List(Arc::new(Field::new("element", wider(old, new.data_type(), name)?, true)))
        }
        // Inference has chosen a type for the values that also holds the old fields.
        (Struct(_), Map(..)) => wider(&Utf8, new, name)?,
        (Utf8 | Map(..), Map(..)) => {
            let [key, value] = [0, 1].map(|at| wider(entry_type(old, at), entry_type(new, at), name));
            map_of(key?, Field::new("value", value?, true))
        }
        (_, Utf8) if old.is_nested() => Utf8,
        _ => wider_scalar(old, new).ok_or_else(|| incompatible(name, old, new))?,
    })
}

/// Returns the type of a map's keys (0) or values (1), and any other type unchanged.
pub(super) fn entry_type(map: &DataType, index: usize) -> &DataType {
    match map {
        DataType::Map(entries, _) if let DataType::Struct(pair) = entries.data_type() => {
            pair[index].data_type()
        }
        other => other,
    }
}

fn wider_scalar(old: &DataType, new: &DataType) -> Option<DataType> {
    use DataType::{Binary, Decimal128, Float32, Float64, Int32, Int64, Utf8};
    Some(match (old, stored(new)) {
        _ if old.is_nested() || new.is_nested() => return None,
        (_, stored) if *old == stored || *old == Utf8 => stored,
        (Int32 | Int64, Int32 | Int64) => Int64,
        _ if let (Some(old), Some(new)) = (digits(old), digits(new)) => {
            decimal(old.0.max(new.0), old.1.max(new.1))
        }
        (_, Float32 | Float64) if old.is_numeric() => Float64,
        (Float32 | Float64, Int32 | Int64) => Float64,
        (Float32 | Float64, decimal @ Decimal128(..)) => decimal,
        (DataType::Date32, local @ DataType::Timestamp(_, None)) => local,
        (Binary, Utf8) => Binary,
        (_, Utf8) => Utf8,
        _ => return None,
    })
}

/// Returns the type that stores values without nested fields.
fn stored(data_type: &DataType) -> DataType {
    use DataType::*;
    match data_type {
        Boolean | Float32 | Float64 | Date32 => data_type.clone(),
        Int8 | Int16 | Int32 | UInt8 | UInt16 => Int32,
        Int64 | UInt32 | Duration(_) => Int64,
        Binary | LargeBinary | BinaryView | FixedSizeBinary(_) => Binary,
        Timestamp(_, zone) => Timestamp(TimeUnit::Microsecond, zone.as_ref().map(|_| "UTC".into())),
        _ => match digits(data_type) {
            Some((whole, scale)) if whole + scale <= DIGITS_MAX => decimal(whole, scale),
            _ => Utf8,
        },
    }
}

/// Returns the digits of an exact number before and after the point.
fn digits(data_type: &DataType) -> Option<(i8, i8)> {
    use DataType::*;
    match *data_type {
        Decimal32(all, scale) | Decimal64(all, scale) | Decimal128(all, scale) | Decimal256(all, scale) => {
            Some(((all as i8).saturating_sub(scale), scale))
        }
        UInt64 => Some((20, 0)),
        Int64 => Some((19, 0)),
        _ => data_type.is_integer().then_some((10, 0)),
    }
}

fn decimal(whole: i8, scale: i8) -> DataType {
    DataType::Decimal128(whole.saturating_add(scale).min(DIGITS_MAX) as u8, scale.min(DIGITS_MAX))
}

pub(super) fn incompatible(column: &str, from: &DataType, to: &DataType) -> ExportError {
    ExportError::Incompatible { column: column.to_owned(), from: type_name(from), to: type_name(to) }
}
