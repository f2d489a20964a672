//! Inferred schemas on generated values: a table holds every value, or says that it does not.

use std::path::Path;

use arrow_array::{Array, RecordBatch};
use headwater_arrow::*;
use headwater_env::crashsafe;
use headwater_env::sim::SimDisk;
use headwater_record::Compression;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

use crate::export::at_every_cut;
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
    TableOptions { columns: Some(vec!["value".into()]), fields, bad_rows, ..TableOptions::default() }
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
        (Value::String(text), _) if !value.is_string() => {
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

fn export_day(disk: &SimDisk, day: usize, values: &[Option<Vec<u8>>]) -> Result<ExportReport, ExportError> {
    let mut table = only_values(None);
    table.columns.get_or_insert_default().push("offset".into());
    let options = ExportOptions { table, overwrite: true, ..ExportOptions::default() };
    let open = || Ok(sources_of(values, Compression::None));
    export(disk, &ScanPlan::default(), &open, Path::new(&format!("/t/day={day}")), &options, &mut |_| {})
}

fn read_day(disk: &SimDisk, day: usize) -> RecordBatch {
    let path = format!("/t/day={day}/partition=0/part-00000.parquet");
    let bytes = bytes::Bytes::from(crashsafe::read_file(disk, Path::new(&path), 1 << 20).unwrap());
    ParquetRecordBatchReaderBuilder::try_new(bytes).unwrap().build().unwrap().next().unwrap().unwrap()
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
            if batch["value_error"].is_null(row) {
                prop_assert!(holds(&row_of(&batch, row), object), "{} for {object}", row_of(&batch, row));
            } else {
                prop_assert!(row >= sample, "{}", cell(&batch["value_error"], row));
            }
        }
    }

    #[test]
    fn the_parts_of_a_table_have_one_schema(days in vec(objects(), 2..4)) {
        let disk = SimDisk::new(1);
        let mut exported = Vec::new();
        for (day, objects) in days.iter().enumerate() {
            match export_day(&disk, day, &encoded(objects)) {
                Ok(_) => exported.push(day),
                Err(error) => prop_assert!(matches!(error, ExportError::Incompatible { .. }), "{error}"),
            }
        }
        for day in exported {
            let batch = read_day(&disk, day);
            prop_assert_eq!(batch.schema_ref().fields().clone(), read_day(&disk, 0).schema_ref().fields().clone());
            for (row, object) in days[day].iter().enumerate() {
                prop_assert!(holds(&row_of(&batch, row), object), "{} for {object}", row_of(&batch, row));
            }
        }
    }
}

#[test]
fn a_power_cut_while_widening_keeps_every_value() {
    let disk = SimDisk::new(2);
    for day in 0..2 {
        export_day(&disk, day, &values(&[r#"{"a": 20}"#])).unwrap();
    }
    let wider = values(&[r#"{"a": 0.5}"#]);
    let rows = |disk: &SimDisk| [0, 1].map(|day| row_of(&read_day(disk, day), 0));
    let widened = [json!({"a": 20.0}), json!({"a": 20.0})];
    at_every_cut(
        &disk,
        |disk| drop(export_day(disk, 2, &wider)),
        |disk, _| {
            assert!(rows(disk).iter().all(|row| holds(row, &json!({"a": 20}))));
            assert!(rows(disk) == widened || !disk.exists(Path::new("/t/day=2")).unwrap());
            export_day(disk, 2, &wider).unwrap();
            assert_eq!(rows(disk), widened);
        },
    );
}

#[test]
fn the_stored_form_does_not_change() {
    let inferred = infer(&values(&[r#"{"a": [1.5], "b": {"c": null, "d": "x"}}"#]), 1).unwrap();
    let stored = r#"{"fields":[["a",{"list":{"number":{"integers":false,"longs":false,"doubles":true,"whole_digits":1,"scale":1}}}],["b",{"object":[["c","null"],["d","text"]]}]],"records":1,"bad":0}"#;
    assert_eq!(inferred.to_json(), stored);
    let deep = format!("{}1{}", r#"{"a":"#.repeat(100), "}".repeat(100));
    let inferred = infer(&values(&[&deep]), 1).unwrap();
    assert_eq!(Inferred::from_json(&inferred.to_json()), Some(inferred));
}
