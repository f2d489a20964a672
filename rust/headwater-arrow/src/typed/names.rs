//! Names of typed columns that do not conflict with the record's own columns.
//!
//! Names are compared ignoring case: Spark, DuckDB and most SQL engines would otherwise confuse a field `Partition`
//! with `partition`, the record's partition number.

use std::collections::HashSet;

use arrow_schema::{DataType, Field, Fields};

use crate::Column;
use crate::retype::map_types;
use crate::schema::OPTIONAL_COLUMNS;

/// The column with the errors of each value.
pub(crate) const VALUE_ERROR: &str = "value_error";
/// The column with the bytes of each value that has errors.
pub(crate) const VALUE_RAW: &str = "value_raw";
/// The same two columns for decoded keys.
pub(crate) const KEY_ERROR: &str = "key_error";
pub(crate) const KEY_RAW: &str = "key_raw";
/// After this many bytes of prefixes, a name gets the number of its field. Thousands can differ only in case.
const PREFIX_BYTES_MAX: usize = 48;

/// Returns one column name per field: the field's own name, with the prefix `value_` if a record column or an earlier
/// field has the same name.
pub(crate) fn output_names(fields: &Fields) -> Vec<String> {
    let record =
        Column::ALL.iter().map(|column| column.name()).chain(OPTIONAL_COLUMNS.iter().map(|(name, ..)| *name));
    unique_names(
        fields,
        record.chain([VALUE_ERROR, VALUE_RAW, KEY_ERROR, KEY_RAW]).map(str::to_owned).collect(),
    )
}

/// Returns the type of a column for `data_type`: fields of nested structs get unique names in the same way.
pub(crate) fn output_type(data_type: &DataType) -> DataType {
    map_types(data_type, &|data_type| match data_type {
        DataType::Struct(fields) => {
            let names = unique_names(&fields, HashSet::new());
            let fields = fields.iter().zip(names).map(|(field, name)| Field::clone(field).with_name(name));
            DataType::Struct(fields.collect())
        }
        other => other,
    })
}

/// Returns a name for each field that is not in `taken`, which holds folded names, and not used by an earlier field.
/// Later fields do not matter, so a column keeps its meaning when a table gets more fields.
fn unique_names(fields: &Fields, mut taken: HashSet<String>) -> Vec<String> {
    let mut names = Vec::with_capacity(fields.len());
    for field in fields {
        let (mut name, mut key) = (field.name().clone(), folded(field.name()));
        while taken.contains(&key) {
            let is_long = name.len() - field.name().len() >= PREFIX_BYTES_MAX;
            let prefix = if is_long { format!("value{}_", names.len()) } else { "value_".to_owned() };
            name.insert_str(0, &prefix);
            key.insert_str(0, &prefix);
        }
        taken.insert(key);
        names.push(name);
    }
    names
}

/// Folds the case of a name like Java's `equalsIgnoreCase`, which Spark uses: each character is converted to upper case
/// and then to lower case, so `ς` equals `σ`, and `ı` equals `i`.
fn folded(name: &str) -> String {
    let fold = |char: char| {
        let mut upper = char.to_uppercase();
        // The upper case of `ß` has two characters.
        let upper = if upper.len() == 1 { upper.next().unwrap_or(char) } else { char };
        upper.to_lowercase().next().unwrap_or(upper)
    };
    name.chars().map(fold).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(names: &[&str]) -> Fields {
        names.iter().map(|name| Field::new(*name, DataType::Int64, true)).collect()
    }

    fn named(names: &[&str]) -> Vec<String> {
        output_names(&fields(names))
    }

    #[test]
    fn record_columns_keep_their_names() {
        assert_eq!(named(&["delay", "key", "offset"]), ["delay", "value_key", "value_offset"]);
        assert_eq!(named(&["key_error", "key_raw"]), ["value_key_error", "value_key_raw"]);
        assert_eq!(named(&["value", "value_error"]), ["value_value", "value_value_error"]);
    }

    #[test]
    fn a_name_in_use_is_not_given_to_another_field() {
        assert_eq!(named(&["key", "value_key"]), ["value_key", "value_value_key"]);
        assert_eq!(named(&["value_key", "key"]), ["value_key", "value_value_key"]);
    }

    #[test]
    fn names_are_unique_ignoring_case() {
        let record = ["Partition", "KEY", "Timestamp_Type", "Value_Error"];
        assert_eq!(
            named(&record),
            ["value_Partition", "value_KEY", "value_Timestamp_Type", "value_Value_Error"]
        );
        assert_eq!(named(&["id", "ID", "Id"]), ["id", "value_ID", "value_value_Id"]);
        assert_eq!(named(&["id", "ID", "Value_Id"]), ["id", "value_ID", "value_Value_Id"]);
        assert_eq!(named(&["Key", "VALUE_KEY"]), ["value_Key", "value_VALUE_KEY"]);
        assert_eq!(named(&["Straße", "STRASSE", "größe", "GRÖSSE", "GRÖßE"])[4], "value_GRÖßE");
        assert_eq!(named(&["σας", "ΣΑΣ", "İd", "ıD"]), ["σας", "value_ΣΑΣ", "İd", "value_ıD"]);
    }

    #[test]
    fn struct_fields_get_unique_names_too() {
        let list = |item| DataType::new_list(item, true);
        let inner = |names| DataType::Struct(fields(names));
        assert_eq!(output_type(&list(inner(&["id", "ID", "key"]))), list(inner(&["id", "value_ID", "key"])));
        let around = |data_type| DataType::Struct(vec![Field::new("a", data_type, true)].into());
        assert_eq!(output_type(&around(inner(&["b", "B"]))), around(inner(&["b", "value_B"])));
    }
}
