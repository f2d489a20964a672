//! The names of columns in decoded tables.
//!
//! The columns that Headwater adds begin with `__`, and fields keep their names. There are two exceptions:
//!
//! - A field that is named like one of our columns gets a final `_`, which writing removes again.
//! - Engines that ignore case get [`distinct_fields`].

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef, Fields};

use super::projection::optional_column;

/// The column with the errors of each value.
pub(crate) const VALUE_ERROR: &str = "__value_error";
/// The column with the bytes of each value that has errors.
pub(crate) const VALUE_RAW: &str = "__value_raw";
/// The same two columns for decoded keys.
pub(crate) const KEY_ERROR: &str = "__key_error";
pub(crate) const KEY_RAW: &str = "__key_raw";
/// In a selection, stands for all columns that come from the value.
pub(crate) const ALL_FIELDS: &str = "__fields";
/// Spark's name for `__timestamp_type`, in lower case.
const SPARK_TIMESTAMP_TYPE: &str = "__timestamptype";

/// Returns whether this is one of our names, ignoring case and final underscores.
fn is_reserved(name: &str) -> bool {
    let others = [VALUE_ERROR, VALUE_RAW, KEY_ERROR, KEY_RAW, ALL_FIELDS, SPARK_TIMESTAMP_TYPE];
    let name = folded(name.trim_end_matches('_'));
    others.contains(&name.as_str()) || optional_column(&name).is_some()
}

/// Returns the column that holds a field. Other fields do not matter, so a column never changes its meaning.
pub(crate) fn column_of_field(field: &str) -> String {
    if is_reserved(field) { format!("{field}_") } else { field.to_owned() }
}

/// Reverses [`column_of_field`].
pub(crate) fn field_of_column(column: &str) -> &str {
    column.strip_suffix('_').filter(|field| is_reserved(field)).unwrap_or(column)
}

/// Numbers the fields of each level whose names differ only in case, as in `userId_1` and `userID_2`.
///
/// All spellings get a number. If one kept its name, an engine would use it for a query that means another one.
/// `earlier` has the names that the first fields already have in a table, and `taken` those of other columns.
pub(crate) fn distinct_fields(fields: &Fields, earlier: &[FieldRef], taken: &[String]) -> Fields {
    let mut counts = HashMap::<_, usize>::new();
    for field in fields {
        *counts.entry(folded(field.name())).or_default() += 1;
    }
    let known = earlier.iter().map(|field| field.name()).chain(taken);
    let mut taken: HashSet<_> = known.map(|name| folded(name)).collect();
    let mut numbers = HashMap::<_, usize>::new();
    let distinct = fields.iter().enumerate().map(|(index, field)| {
        let key = folded(field.name());
        let earlier = earlier.get(index);
        let number = numbers.entry(key.clone()).or_default();
        *number += 1;
        let name = match earlier {
            Some(earlier) => earlier.name().clone(),
            None if counts[&key] == 1 && !taken.contains(&key) => field.name().clone(),
            None => loop {
                let numbered = format!("{key}_{number}");
                if !counts.contains_key(&numbered) && taken.insert(numbered) {
                    break format!("{}_{number}", field.name());
                }
                *number += 1;
            },
        };
        with_distinct_children(field, earlier).with_name(name)
    });
    distinct.collect()
}

fn with_distinct_children(field: &Field, earlier: Option<&FieldRef>) -> Field {
    use DataType::{LargeList, List, Map, Struct};
    let earlier: &[FieldRef] = match (field.data_type(), earlier.map(|earlier| earlier.data_type())) {
        (Struct(_), Some(Struct(fields))) => fields,
        (List(_), Some(List(item))) | (Map(..), Some(Map(item, _))) => std::slice::from_ref(item),
        _ => &[],
    };
    let child = |item: &FieldRef| Arc::new(with_distinct_children(item, earlier.first()));
    field.clone().with_data_type(match field.data_type() {
        Struct(fields) => Struct(distinct_fields(fields, earlier, &[])),
        List(item) => List(child(item)),
        LargeList(item) => LargeList(child(item)),
        Map(entries, is_sorted) => Map(child(entries), *is_sorted),
        other => other.clone(),
    })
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

    fn fields(names: &str) -> Fields {
        names.split_whitespace().map(|name| Field::new(name, DataType::Int64, true)).collect()
    }

    #[test]
    fn only_our_own_names_are_escaped() {
        for name in ["key", "value", "Offset", "value_error", "key_", "__op", "__typename", "__"] {
            assert_eq!((column_of_field(name).as_str(), field_of_column(name)), (name, name));
        }
        for name in ["__key", "__key_", "__Offset", "__timestampType", "__value_raw", "__fields", "__type"] {
            assert_eq!(column_of_field(name), format!("{name}_"));
            assert_eq!(field_of_column(&column_of_field(name)), name);
        }
    }

    #[test]
    fn every_spelling_gets_a_number_unless_a_table_has_it() {
        for (names, earlier, expected) in [
            ("id a ID Id", "", "id_1 a ID_2 Id_3"),
            ("id ID Id_1", "", "id_2 ID_3 Id_1"),
            ("Straße STRASSE größe GRÖßE", "", "Straße STRASSE größe_1 GRÖßE_2"),
            ("σας ΣΑΣ İd ıD", "", "σας_1 ΣΑΣ_2 İd_1 ıD_2"),
            ("id ID", "id", "id ID_2"),
            ("id ID id_2", "id_1 ID_2", "id_1 ID_2 id_2_1"),
            ("Day", "", "Day_1"),
        ] {
            assert_eq!(distinct_fields(&fields(names), &fields(earlier), &["day".into()]), fields(expected));
        }
    }

    #[test]
    fn nested_fields_get_numbers_too() {
        let list = |names| DataType::new_list(DataType::Struct(fields(names)), true);
        let nested = |names| Fields::from(vec![Field::new("a", list(names), true)]);
        assert_eq!(distinct_fields(&nested("b B"), &[], &[]), nested("b_1 B_2"));
        assert_eq!(distinct_fields(&nested("b B"), &nested("b"), &[]), nested("b B_2"));
    }
}
