//! The columns of a table. [`crate::types::widening`] has the rules for their types.

use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef, Fields, Schema, SchemaRef};
use indexmap::IndexMap;

use super::ExportError;
use crate::tables::names::distinct_fields;
use crate::types::ddl::map_of;
use crate::types::fields;
use crate::types::retype::map_types;
use crate::types::type_names::{data_type as type_name, of_field};
use crate::types::widening::{stored, wider};
use crate::values::encoding::{is_json, is_stored_duration, json_field, stored_duration_field};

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

    /// Returns these columns with strings instead of JSON and numbers instead of stored durations, for a format or a
    /// reader that lacks these types.
    pub fn with_plain_types(&self) -> TableColumns {
        let fields: Fields = self.0.fields().iter().map(plain_field).collect();
        TableColumns(Arc::new(Schema::new_with_metadata(fields, self.0.metadata().clone())))
    }

    /// Returns these columns with lists of entries instead of maps, which have the same layout in memory.
    pub fn without_maps(&self) -> TableColumns {
        self.with_types(&|data_type| match data_type {
            DataType::Map(entries, _) => DataType::List(entries),
            other => other,
        })
    }

    /// Returns these columns with `double` instead of `decimal256`.
    pub fn without_wide_decimals(&self) -> TableColumns {
        self.with_types(&|data_type| match data_type {
            DataType::Decimal256(..) => stored(&data_type),
            other => other,
        })
    }

    fn with_types(&self, change: &dyn Fn(DataType) -> DataType) -> TableColumns {
        let retyped =
            |field: &FieldRef| Field::clone(field).with_data_type(map_types(field.data_type(), change));
        let fields: Fields = self.0.fields().iter().map(retyped).collect();
        TableColumns(Arc::new(Schema::new_with_metadata(fields, self.0.metadata().clone())))
    }

    /// Returns the path and the type name of the fields of all levels. Nested types are `struct`, `array` and `map`.
    pub fn types(&self) -> Vec<(Vec<String>, String)> {
        let mut found = Vec::new();
        self.0.fields().iter().for_each(|field| add_types(field, &[], &mut found));
        found
    }

    /// Returns the form in which a table stores its columns.
    pub fn to_text(&self) -> String {
        fields::to_text(&self.0)
    }

    /// Reads the result of [`TableColumns::to_text`]; `None` if the text is something else.
    pub fn from_text(text: &str) -> Option<TableColumns> {
        fields::from_text(text).map(|schema| TableColumns(Arc::new(schema)))
    }
}

fn add_types(field: &Field, parent: &[String], found: &mut Vec<(Vec<String>, String)>) {
    let path = [parent, std::slice::from_ref(field.name())].concat();
    let (name, children) = match field.data_type() {
        DataType::Struct(fields) => ("struct".to_owned(), &fields[..]),
        DataType::List(item) => ("array".to_owned(), std::slice::from_ref(item)),
        DataType::Map(entries, _) => ("map".to_owned(), std::slice::from_ref(entries)),
        _ => (name_of(field), &[][..]),
    };
    found.push((path.clone(), name));
    children.iter().for_each(|child| add_types(child, &path, found));
}

pub(super) fn name_of(field: &Field) -> String {
    if is_stored_duration(field) { "duration".to_owned() } else { of_field(field) }
}

fn is_duration(field: &Field) -> bool {
    is_stored_duration(field) || matches!(field.data_type(), DataType::Duration(_))
}

fn plain_field(field: &FieldRef) -> FieldRef {
    let data_type = match field.data_type() {
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(plain_field).collect()),
        DataType::List(item) => DataType::List(plain_field(item)),
        DataType::Map(entries, is_sorted) => DataType::Map(plain_field(entries), *is_sorted),
        other if is_json(field) || is_stored_duration(field) => {
            return Arc::new(Field::new(field.name(), other.clone(), true));
        }
        other => other.clone(),
    };
    Arc::new(Field::clone(field).with_data_type(data_type))
}

fn wider_fields(old: &Fields, new: &Fields, parent: &str) -> Result<Fields, ExportError> {
    let mut fields: IndexMap<_, _> = old.iter().map(|field| (field.name(), Field::clone(field))).collect();
    for field in new {
        let name = field.name();
        let known = fields.entry(name).or_insert_with(|| Field::new(name, DataType::Utf8, true));
        *known = wider_field(known, field, &format!("{parent}{name}"))?;
    }
    Ok(fields.into_values().collect())
}

/// An `old` string accepts any type, because it is also the type of a new column and of one that was always null.
/// Likewise, a map of strings may only have `{}`. The conversion of the values checks both.
fn wider_field(old: &Field, new: &Field, path: &str) -> Result<Field, ExportError> {
    use DataType::{LargeList, List, Map, Struct, Utf8};
    let incompatible =
        || ExportError::Incompatible { column: path.to_owned(), from: name_of(old), to: name_of(new) };
    let may_be_empty = matches!(old.data_type(), Map(..)) && *map_value(old).data_type() == Utf8;
    let data_type = match (old.data_type(), new.data_type()) {
        (own, _) if is_json(new) && (*own == Utf8 || may_be_empty) => return Ok(json_field(old.name())),
        _ if is_json(old) || is_json(new) => return Err(incompatible()),
        (own, _) if is_duration(new) && (*own == Utf8 || is_duration(old)) => {
            return Ok(stored_duration_field(old.name()));
        }
        // Other numbers may have another unit.
        _ if is_duration(old) || is_duration(new) => return Err(incompatible()),
        (Struct(old), Struct(new)) => Struct(wider_fields(old, new, &format!("{path}."))?),
        (own, Struct(new)) if *own == Utf8 || may_be_empty => {
            Struct(wider_fields(&Fields::empty(), new, &format!("{path}."))?)
        }
        (Utf8 | List(_), List(new) | LargeList(new)) => {
            let old = if let List(item) = old.data_type() { item } else { old };
            List(Arc::new(wider_field(old, new, path)?.with_name("element")))
        }
        (Utf8 | Map(..), Map(..)) => {
            map_of(Utf8, wider_field(map_value(old), map_value(new), path)?.with_name("value"))
        }
        (Utf8, new) => stored(new),
        (old, new) => wider(old, new).ok_or_else(incompatible)?,
    };
    Ok(Field::new(old.name(), data_type, true))
}

/// Returns the field of a map's values, and any other field unchanged.
fn map_value(map: &Field) -> &Field {
    match map.data_type() {
        DataType::Map(entries, _) if let DataType::Struct(pair) = entries.data_type() => &pair[1],
        _ => map,
    }
}

pub(super) fn incompatible(column: &str, from: &DataType, to: &DataType) -> ExportError {
    ExportError::Incompatible { column: column.to_owned(), from: type_name(from), to: type_name(to) }
}
