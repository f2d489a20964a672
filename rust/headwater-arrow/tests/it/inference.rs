//! Inferred schemas on generated values: a table holds every value, or says that it does not.

use arrow_array::{Array, RecordBatch};
use headwater_arrow::export::{ExportError, TableColumns};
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
        (Value::String(text), _) if !value.is_string() => serde_json::from_str(text)
            .is_ok_and(|read: Value| read == *value || read.is_number() && holds(&read, value)),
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
    let inferred = infer(&values, values.len()).unwrap();
    let projection = only_values(Some(BadRows::Column)).inferred(&inferred, Coverage::All).unwrap();
    let plan = ScanPlan { projection, ..ScanPlan::default() };
    Scan::new(plan, sources_of(&values, Compression::None)).unwrap().next().unwrap().unwrap()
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
        let (old, new) = (scanned(&first), scanned(&[first.clone(), second].concat()));
        let columns = no_columns().widen(old.schema_ref()).unwrap();
        prop_assert_eq!(TableColumns::from_text(&columns.to_text()), Some(columns.clone()));
        match columns.widen(new.schema_ref()).and_then(|wider| wider.convert(&old, &mut Vec::new())) {
            Ok(batch) => for (row, object) in first.iter().enumerate() {
                prop_assert!(holds(&row_of(&batch, row), object), "{} for {object}", row_of(&batch, row));
            },
            Err(error) => prop_assert!(matches!(&error, ExportError::Incompatible { to, .. } if to == "string"), "{error}"),
        }
    }
}

#[test]
fn the_stored_form_does_not_change() {
    let inferred = infer(&values(&[r#"{"a": [1.5], "b": {"c": null, "d": "x"}}"#]), 1).unwrap();
    let stored = r#"{"fields":[["a",{"list":{"number":{"integers":false,"longs":false,"doubles":true,"whole_digits":1,"scale":1}}}],["b",{"object":[["c","null"],["d","text"]]}]],"records":1,"bad":0,"has_untyped":true}"#;
    assert_eq!(inferred.to_json(), stored);
    let deep = format!("{}1{}", r#"{"a":"#.repeat(100), "}".repeat(100));
    let inferred = infer(&values(&[&deep]), 1).unwrap();
    assert_eq!(Inferred::from_json(&inferred.to_json()), Some(inferred));
}

#[test]
fn an_inference_without_counts_changes_only_with_the_columns() {
    let stored = |texts: &[&str]| {
        let inferred = infer(&values(texts), texts.len()).unwrap().into();
        let inference = Inference { inferred, coverage: Coverage::StrictSample }.without_counts();
        assert_eq!(Inference::from_json(&inference.to_json()).as_ref(), Some(&inference));
        inference
    };
    let row = r#"{"a": true}"#;
    assert_eq!(stored(&[row, "{"]), stored(&[row, row, "{", "}"]));
    assert_ne!(stored(&[row, "{"]), stored(&[row]));
    stored(&[&format!("{}1{}", r#"{"a":"#.repeat(100), "}".repeat(100))]);
}
