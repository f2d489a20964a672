//! The types that pandas finds in the footer of a Parquet file.
//!
//! Without them, pandas turns integers beside a null into floats, which round long ids. It reads the footer of only one
//! file of a table, so a column gets a type with nulls even if this file has none. pandas cannot parse the name of a
//! nested type, so structs and lists have no entry.

use arrow_schema::{DataType, Field, Fields, Schema};
use serde_json::json;

use super::columns::TableColumns;
use crate::tables::projection::Column;

const KEY: &str = "pandas";

impl TableColumns {
    /// Returns the footer's entry `pandas` for a file with these columns, in folders that stand for those of `folders`.
    pub fn pandas_types(&self, folders: &Fields) -> String {
        // A table marks all columns as nullable, but every record has these. Plain integers are faster.
        let complete = [Column::Partition, Column::Offset, Column::TimestampType].map(Column::prefixed_name);
        let may_be_null = |field: &Field| field.is_nullable() && !complete.contains(&field.name().as_str());
        let in_file =
            self.0.fields().iter().filter(|field| may_be_null(field)).map(|field| (field, in_file(field)));
        let columns = in_file.chain(folders.iter().map(|field| (field, in_folder(field)))).filter_map(|(field, dtype)| {
            let name = field.name();
            let dtype = dtype?;
            Some(json!({"name": name, "field_name": name, "pandas_type": "object", "numpy_type": dtype, "metadata": null}))
        });
        json!({"index_columns": [], "columns": Vec::from_iter(columns)}).to_string()
    }

    /// Returns the columns with [`TableColumns::pandas_types`] in their metadata, unless they have that entry already.
    pub(super) fn with_pandas_types(&self) -> TableColumns {
        let mut schema = Schema::clone(&self.0);
        if !schema.metadata.contains_key(KEY) {
            schema.metadata.insert(KEY.to_owned(), self.pandas_types(&Fields::empty()));
        }
        TableColumns(schema.into())
    }
}

/// Returns `None` if pandas needs no help.
fn in_file(field: &Field) -> Option<String> {
    match field.data_type() {
        DataType::Boolean => Some("boolean".to_owned()),
        // Arrow and pandas use the same names, such as `Int64`.
        other => other.is_integer().then(|| other.to_string()),
    }
}

/// Without this type, pandas makes categories, and fails if one of them is null.
fn in_folder(field: &Field) -> Option<String> {
    let name = match field.data_type() {
        DataType::Utf8 => "utf8",
        DataType::Int32 => "int32",
        DataType::Int64 => "int64",
        DataType::Boolean => "bool",
        DataType::Date32 => "date32[day]",
        _ => return None,
    };
    Some(format!("{name}[pyarrow]"))
}
