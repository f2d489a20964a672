//! Inferred schemas on generated values: a table holds every value, or says that it does not.

use arrow_array::{Array, RecordBatch};
use headwater_arrow::exports::TableColumns;
use headwater_arrow::*;
use headwater_record::Compression;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

use crate::export::no_columns;
use crate::typed::{cell, infer, sources_of, values};

/// Objects with few field names, so that the same field often has values of different types.
fn objects() -> impl Strategy<Value = Vec<Value>> {
    let object = |inner| btree_map(select(vec!["a", "b", "c"]), inner, 0..3).prop_map(|fields| json!(fields));
    let leaves = vec![json!(null), json!(null), json!(1), json!(-20), json!(0.5), json!("x"), json!(true)];
    let value = select(leaves).prop_recursive(2, 6, 2, move |inner| {
        prop_oneof![vec(inner.clone(), 0..3).prop_map(Value::from), object(inner)]
    });
    vec(object(value.boxed()), 1..5)
}

fn encoded(objects: &[Value]) -> Vec<Option<Vec<u8>>> {
    objects.iter().map(|object| Some(object.to_string().into_bytes())).collect()
}

fn only_values(bad_rows: Option<BadRows>) -> TableOptions {
    let fields = Some(FieldSource::Records { sample: None });
    TableOptions { columns: Some(vec!["__fields".into()]), fields, bad_rows, ..TableOptions::default() }
}

/// Returns whether a cell has the value. A string may be its JSON text.
fn holds(cell: &Value, value: &Value) -> bool {
    match (cell, value) {
        (Value::Number(cell), Value::Number(value)) => cell.as_f64() == value.as_f64(),
        (Value::Array(cells), Value::Array(values)) => {
            cells.len() == values.len() && cells.iter().zip(values).all(|(cell, value)| holds(cell, value))
        }
        (Value::Object(cells), Value::Object(values)) => {
            cells.keys().chain(values.keys()).all(|name| holds(&cell[name], &value[name]))
        }
        (Value::String(text), _) if cell != value => {
            serde_json::from_str(text).is_ok_and(|read: Value| read == *value)
        }
        _ => cell == value,
    }
}

fn row_of(batch: &RecordBatch, row: usize) -> Value {
    let columns = batch.schema_ref().fields().iter().zip(batch.columns());
    let fields = columns.filter(|(field, _)| field.name().len() == 1);
    Value::Object(fields.map(|(field, column)| (field.name().clone(), cell(column, row))).collect())
}

/// Returns the rows with the types that are inferred from all of `objects`.
fn scanned(objects: &[Value]) -> RecordBatch {
    let values = encoded(objects);
    scanned_with(&infer(&values, values.len()).unwrap(), objects)
}

fn scanned_with(inferred: &Inferred, objects: &[Value]) -> RecordBatch {
    let values = encoded(objects);
    let projection = only_values(Some(BadRows::Column)).inferred(inferred, Coverage::All).unwrap();
    let plan = ScanPlan { projection, ..ScanPlan::default() };
    Scan::new(plan, sources_of(&values, Compression::None)).unwrap().next().unwrap().unwrap()
}

/// Returns whether the last value has the types of those before it, if only the field `id` is decoded.
fn keeps_the_types(values: &[Option<Vec<u8>>]) -> bool {
    let options = TableOptions { columns: Some(vec!["id".into()]), ..only_values(None) };
    let mut inferred = Inferred::default();
    crate::typed::add_records(&mut inferred, &options, sources_of(values, Compression::None)).unwrap();
    let before = infer(values, values.len() - 1).unwrap();
    inferred.bad == 0
        && inferred.schema(Coverage::All).to_string() == before.schema(Coverage::All).to_string()
}

/// Returns the type of a field with these values, which must all be readable, in both orders.
fn type_of(cells: impl IntoIterator<Item = Value>) -> String {
    let mut objects = Vec::from_iter(cells.into_iter().map(|cell| json!({"a": cell})));
    assert_eq!(scanned(&objects)["a"].null_count(), 0);
    let [backwards, forwards] = [(); 2].map(|()| {
        objects.reverse();
        infer(&encoded(&objects), objects.len()).unwrap().schema(Coverage::All).to_string()
    });
    let [backwards, forwards] = [&backwards, &forwards]
        .map(|schema| if schema.starts_with("a struct") { "struct" } else { &schema[2..] });
    assert_eq!(forwards, backwards);
    forwards.to_owned()
}

#[test]
fn times_get_the_most_exact_type_that_holds_them() {
    let day = "2024-02-29";
    let local = "2024-05-01 09:00";
    let zoned = "2024-05-01T09:00:00.5+02:00";
    let nanos = "2024-05-01T09:00:00.123456789Z";
    let first = "0001-01-01T00:00:00Z";
    let cases: [(&[&str], &str); 9] = [
        (&[day, "0001-01-01", "9999-12-31"], "date"),
        (&[day, local], "timestamp_ntz"),
        (&[zoned, first, "2024-05-01T09:00-08", "2024-05-01 09:00:00.123456000+2359"], "timestamp"),
        (&[zoned, nanos], "timestamp[ns, tz=UTC]"),
        (&[nanos, first], "timestamp"),
        (&[zoned, local], "string"),
        (&[zoned, day], "string"),
        (&[day, " "], "string"),
        (&[day, "NaN"], "string"),
    ];
    for (texts, expected) in cases {
        assert_eq!(type_of(texts.iter().map(|text| json!(text))), expected, "{texts:?}");
    }
    let times =
        ["24:00", "23:59:60", "09", "09:00.5", "09:00:00.", "09:00:00.0123456789", "09:00+24", "09:00+02:"];
    let others = ["2023-02-29", "0000-01-01", "2024-5-1", "20240501", "2024-05-01Z", "9999-12-31T23:00-02"];
    for text in times.map(|time| format!("{day}T{time}")).into_iter().chain(others.map(str::to_owned)) {
        assert_eq!(type_of([json!(text)]), "string", "{text}");
    }
}

#[test]
fn the_order_of_empty_text_and_other_values_changes_no_type() {
    let cases = [
        (["\"\"", "9", "0.5"], "a double"),
        (["\"\"", "9", "\"NaN\""], "a double"),
        (["\"\"", "true", "null"], "a boolean"),
        (["\"\"", "\"2024-05-01\"", "\"\""], "a date"),
        (["\"\"", "9", "\"x\""], "a string"),
        (["\"\"", "null", "\"\""], "a string"),
        (["\"\"", "9", "[1]"], "a variant"),
        (["[\"\"]", "[9]", "[]"], "a array<long>"),
    ];
    for (cells, expected) in cases {
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            let texts = order.map(|at| Some(format!(r#"{{"a":{}}}"#, cells[at]).into_bytes()));
            assert_eq!(infer(&texts, 3).unwrap().schema(Coverage::All).to_string(), expected, "{order:?}");
        }
    }
}

#[test]
fn objects_whose_keys_are_data_are_maps() {
    let of = |records: usize, keys: usize, value: &dyn Fn(usize) -> Value| {
        type_of(
            (0..records)
                .map(|at| (at * keys..(at + 1) * keys).map(|key| (format!("k{key}"), value(key))).collect()),
        )
    };
    let same = &|key| json!(key);
    let mixed = &|key| if key % 2 == 0 { json!(1) } else { json!([true]) };
    for (records, keys) in [(11, 1), (5000, 1), (1, 201)] {
        assert_eq!(of(records, keys, same), "map<string, long>");
    }
    assert_eq!([of(10, 1, same), of(1, 200, same), of(200, 1, mixed), of(1, 300, mixed)], ["struct"; 4]);
    assert_eq!([of(201, 1, mixed), of(1, 5000, mixed)], ["map<string, variant>"; 2]);
    assert_eq!(of(20, 1, &|key| json!({key.to_string(): "2024-05-01"})), "map<string, map<string, date>>");
}

#[test]
fn objects_or_arrays_among_other_values_are_json() {
    for other in [json!(1), json!("x"), json!("2024-05-01"), json!(true), json!([1])] {
        assert_eq!(type_of([json!({"b": 1}), other.clone()]), "variant");
        assert_eq!(type_of([json!(1), json!("x"), json!({}), other.clone()]), "variant");
        assert_eq!(type_of([json!([{"b": 1}, other])]), "array<variant>");
    }
    assert_eq!(type_of([json!(1), json!("x"), json!(true)]), "string");
}

#[test]
fn a_key_that_occurs_twice_in_a_map_is_bad() {
    let mut texts = encoded(&Vec::from_iter((0..5000).map(|key| json!({"a": {key.to_string(): 1}}))));
    texts.extend(values(&[r#"{"a": {"x": 1, "y": 1, "\u0078": 1}}"#, r#"{"a": {"\q": 1}}"#]));
    assert_eq!(infer(&texts, texts.len()).unwrap().bad, 2);
}

#[test]
fn inference_checks_the_fields_that_are_not_selected() {
    let passes = |usual: &str, late: &str| {
        let values = [usual, late].map(|text| Some(format!(r#"{{"a":{text},"id":1}}"#).into_bytes()));
        keeps_the_types(&values)
    };
    assert!(passes("20", "-3000") && passes("0.5", "1e3") && passes("20", "null"));
    for late in ["19.5", "20.0", "2e1", "02", "-", "2.", r#"1,"a":1"#, r#"1,"b":null"#] {
        assert!(!passes("20", late), "{late}");
    }
    for length in 0..20 {
        let text = |odd| format!(r#""{}{odd}""#, "#".repeat(length));
        assert!(["", "é", "\\\"", " "].into_iter().all(|odd| passes(r#""x""#, &text(odd))));
        assert!(!["\x1f", "\\q", "\""].into_iter().any(|odd| passes(r#""x""#, &text(odd))));
    }
}

proptest! {
    #[test]
    fn a_row_holds_its_value_or_has_an_error(objects in objects(), sample in 1usize..6) {
        let values = encoded(&objects);
        let inferred = infer(&values, sample).unwrap();
        prop_assert_eq!(Inferred::from_json(&inferred.to_json()), Some(inferred.clone()));
        let projection = only_values(Some(BadRows::Column)).inferred(&inferred, Coverage::Sample).unwrap();
        let plan = ScanPlan { projection, ..ScanPlan::default() };
        let batch = Scan::new(plan, sources_of(&values, Compression::None)).unwrap().next().unwrap().unwrap();
        for (row, object) in objects.iter().enumerate() {
            if batch["__value_error"].is_null(row) {
                prop_assert!(holds(&row_of(&batch, row), object), "{} for {object}", row_of(&batch, row));
            } else {
                prop_assert!(row >= sample, "{}", cell(&batch["__value_error"], row));
            }
        }
    }

    #[test]
    fn a_table_widens_without_changing_a_value(first in objects(), second in objects()) {
        let mut inferred = infer(&encoded(&first), first.len()).unwrap();
        let old = scanned_with(&inferred, &first);
        inferred.publish(&["a", "b", "c"].map(String::from), &[]);
        let sources = sources_of(&encoded(&second), Compression::None);
        crate::typed::add_records(&mut inferred, &only_values(None), sources).unwrap();
        let new = scanned_with(&inferred, &second);
        prop_assert_eq!(inferred.misfits.is_empty(), new["__value_raw"].null_count() == second.len());
        for (row, object) in second.iter().enumerate().filter(|(row, _)| new["__value_raw"].is_null(*row)) {
            prop_assert!(holds(&row_of(&new, row), object), "{} for {object}", row_of(&new, row));
        }
        let columns = no_columns().widen(old.schema_ref()).unwrap();
        prop_assert_eq!(TableColumns::from_text(&columns.to_text()), Some(columns.clone()));
        let batch = columns.widen(new.schema_ref()).unwrap().convert(&old, &mut Vec::new()).unwrap();
        for (row, object) in first.iter().enumerate() {
            prop_assert!(holds(&row_of(&batch, row), object), "{} for {object}", row_of(&batch, row));
        }
    }
}

#[test]
fn the_deepest_fields_can_be_stored() {
    let deep = format!("{}1{}", r#"{"a":"#.repeat(100), "}".repeat(100));
    let inferred = infer(&values(&[&deep]), 1).unwrap();
    assert_eq!(Inferred::from_json(&inferred.to_json()), Some(inferred));
}

#[test]
fn an_inference_without_counts_changes_only_with_the_columns() {
    let stored = |texts: &[&str]| {
        let inference = infer(&values(texts), texts.len()).unwrap().without_counts();
        assert_eq!(Inferred::from_json(&inference.to_json()).as_ref(), Some(&inference));
        inference
    };
    let row = r#"{"a": true}"#;
    assert_eq!(stored(&[row, "{"]), stored(&[row, row, "{", "}"]));
    assert_ne!(stored(&[row, "{"]), stored(&[row]));
    stored(&[&format!("{}1{}", r#"{"a":"#.repeat(100), "}".repeat(100))]);
}
