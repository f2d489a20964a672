//! The rows of sinks: their types and defaults, change events, and tables that already exist.

use headwater_arrow::*;
use headwater_schema::Format::{Avro, Protobuf};
use serde_json::{Value, json};

use crate::subject::{decoding, envelope, framed, record};
use crate::tables::{ALL_RECORDS, options, scan};

/// Compares a cell with the value of a column, which may have a wider type, and nulls for the fields of other versions.
pub(crate) fn assert_same(cell: &Cell, column: &Value) {
    match cell {
        Cell::Null => assert_eq!(*column, Value::Null),
        Cell::Boolean(value) => assert_eq!(column, value),
        Cell::Integer(value) if column.is_object() => assert_eq!(column["decimal"], value.to_string()),
        Cell::Integer(value) => assert_eq!(column.as_f64(), Some(*value as f64)),
        Cell::Double(value) => assert_eq!(column, value),
        Cell::Decimal(digits) => assert_eq!(column["decimal"], *digits),
        Cell::Text(text) if column.is_array() => assert_eq!(*column, json!(text.as_bytes())),
        Cell::Text(text) => assert_eq!(column, text),
        Cell::Bytes(bytes) => assert_eq!(*column, json!(bytes)),
        Cell::List(items) => {
            assert_eq!(items.len(), column.as_array().unwrap().len());
            items.iter().enumerate().for_each(|(index, item)| assert_same(item, &column[index]));
        }
        Cell::Object(fields) => {
            let mut others = column.as_object().unwrap().clone();
            fields.iter().for_each(|(name, field)| assert_same(field, &others.remove(name).expect(name)));
            assert!(others.values().all(Value::is_null), "the cells lack {others:?}");
        }
    }
}

fn sink(decoding: &Decoding) -> RowDecoder {
    RowDecoder::new(decoding, "t", Part::Value)
}

/// An absent field gets the same cell and type as one that has the `encoded` default, also after a restart.
fn default(kind: Value, default: Value, encoded: &[u8]) {
    let versions = [json!([]), json!([{"name": "x", "type": kind, "default": default}])];
    let decoding = decoding(Avro, &versions.map(|fields| record("R", fields)));
    let mut first = sink(&decoding);
    let mut restarted = sink(&decoding);
    let written = first.decode(&framed(Avro, 2, encoded), None).unwrap();
    restarted.resume(Some(&first.lineage()), ExistingColumns::default()).unwrap();
    for mut decoder in [first, restarted] {
        let absent = decoder.decode(&framed(Avro, 1, b""), None).unwrap();
        assert_eq!((&absent.fields, &absent.types), (&written.fields, &written.types));
    }
}

cases! { default;
    default_bytes: json!("bytes"), json!("\u{ff}"), b"\x02\xff";
    default_double: json!("double"), json!(1), &1f64.to_le_bytes();
    default_decimal:
        json!({"type": "bytes", "logicalType": "decimal", "precision": 5, "scale": 2}), json!("d"), b"\x02d";
    default_timestamp: json!({"type": "long", "logicalType": "timestamp-millis"}), json!(1), b"\x02";
    default_interval: json!({"type": "long", "connect.name": "io.debezium.time.MicroDuration"}), json!(1), b"\x02";
    default_infinite_date: json!({"type": "int", "logicalType": "date"}), json!(i32::MAX), b"\xfe\xff\xff\xff\x0f";
    default_nested: record("In", json!([{"name": "b", "type": "bytes"}])), json!({"b": "a"}), b"\x02a";
}

/// Takes the old and the new type of a field, a value of the new one, and the type of its column.
fn converted_type(old: Value, new: Value, encoded: &[u8], expected: &str) {
    let decoding = decoding(Avro, &[old, new].map(|kind| record("R", json!([{"name": "x", "type": kind}]))));
    let row = sink(&decoding).decode(&framed(Avro, 2, encoded), None).unwrap();
    assert_eq!(*row.types, [("x".to_owned(), expected.to_owned())]);
}

cases! { converted_type;
    type_of_a_union_of_numbers: json!("int"), json!(["int", "double"]), b"\0\x02", "float8";
    type_of_a_mixed_union: json!("int"), json!(["int", "string"]), b"\0\x02", "text";
    type_of_a_former_union: json!(["int", "long"]), json!("long"), b"\x02", "jsonb";
}

/// Takes versions of a message, whether a run has seen only the first one, the columns of the table, and the names
/// that the fields of the last version get.
fn continued(versions: &[&str], has_run: bool, columns: &[&str], expected: &[&str]) {
    let versions =
        Vec::from_iter(versions.iter().map(|fields| format!("syntax = 'proto3'; message M {{ {fields} }}")));
    let mut earlier = sink(&decoding(Protobuf, &versions[..1]));
    earlier.decode(&framed(Protobuf, 1, b""), None).unwrap();
    let mut decoder = sink(&decoding(Protobuf, &versions));
    let columns = ExistingColumns::new(&Vec::from_iter(columns.iter().map(ToString::to_string)), true);
    decoder.resume(has_run.then(|| earlier.lineage()).as_deref(), columns).unwrap();
    let value = framed(Protobuf, versions.len() as u8, b"");
    assert_eq!(decoder.try_decode(&value, None).err(), Some(RowError::WouldBlock));
    decoder.decode(&value, None).unwrap();
    let row = decoder.try_decode(&value, None).unwrap();
    assert_eq!(Vec::from_iter(row.fields.iter().map(|(name, _)| name)), expected);
    assert_eq!(Vec::from_iter(row.types.iter().map(|(name, _)| name)), expected);
}

const RENAMED: &[&str] = &["int32 a = 1;", "int32 b = 1;", "int32 c = 1;"];
const REUSED: &[&str] = &["int32 a = 1;", "int32 b = 1; int32 a = 2;"];

cases! { continued;
    a_new_table_gets_the_newest_name: RENAMED, false, &[], &["c"];
    a_table_of_the_user_keeps_any_name: RENAMED, false, &["B"], &["b"];
    a_restart_keeps_the_name: RENAMED, true, &["a", "c"], &["a"];
    the_user_may_rename_the_column_too: RENAMED, true, &["c"], &["c"];
    a_reused_name_gets_a_number: REUSED, true, &["a"], &["a", "a_2"];
    a_number_avoids_the_columns_of_the_user: REUSED, true, &["a", "a_2"], &["a", "a_3"];
}

/// Checks that a table and a sink both read a `c` event as this row.
fn assert_event(decoding: Decoding, value: Vec<u8>, mut expected: Value) {
    let row = sink(&decoding).decode(&value, None).unwrap();
    assert_eq!((row.operation.as_deref(), row.types.len()), (Some("c"), row.fields.len()));
    assert_same(&Cell::Object(row.fields), &expected);
    let decoding = Decoding { envelope: Some(Envelope::Debezium), ..decoding };
    let table = scan(&[Some(value)], &TableOptions { decoding, ..options(ALL_RECORDS, None) }).unwrap();
    expected["__op"] = json!("c");
    expected["__source_ts_ms"] = Value::Null;
    assert_eq!(table.rows, [expected]);
}

#[test]
fn change_events_get_renames_and_defaults() {
    let old = json!([{"name": "a", "type": "int"}]);
    let new =
        json!([{"name": "b", "type": "int", "aliases": ["a"]}, {"name": "c", "type": "int", "default": 7}]);
    let decoding = decoding(Avro, &[old, new].map(|fields| envelope("shop.Envelope", fields)));
    assert_event(decoding, framed(Avro, 1, b"\0\x02\x02\x02c"), json!({"b": 1, "c": 7}));
}

#[test]
fn flat_events_get_defaults() {
    let operation = json!({"name": "__op", "type": "string"});
    let a = json!({"name": "a", "type": "int"});
    let versions = [json!([operation, a]), json!([operation, a, {"name": "c", "type": "int", "default": 7}])];
    let decoding = decoding(Avro, &versions.map(|fields| record("shop.Value", fields)));
    assert_event(decoding, framed(Avro, 1, b"\x02c\x02"), json!({"a": 1, "c": 7}));
}

#[test]
fn a_protobuf_value_is_json_text() {
    let schema = "syntax = 'proto3'; import 'google/protobuf/struct.proto'; message M { google.protobuf.Value v = 1; }";
    let decoding = decoding(Protobuf, &[schema]);
    let values = [&b"\x0a\x06\x1a\x04true"[..], b"\x0a\x02\x20\x01", b"\x0a\x07\x32\x05\x0a\x03\x1a\x01x"];
    let values = values.map(|value| framed(Protobuf, 1, value));
    let row = sink(&decoding).decode(&values[0], None).unwrap();
    assert_eq!(row.fields[0].1, Cell::Text(r#""true""#.to_owned()));
    let table = scan(&values.map(Some), &TableOptions { decoding, ..options(ALL_RECORDS, None) }).unwrap();
    assert_eq!(table.rows, [r#""true""#, "true", r#"["x"]"#].map(|text| json!({"v": text})));
}

#[test]
fn a_dropped_column_does_not_rename_the_others_in_protobuf_events() {
    let versions = ["int32 a = 1; int32 b = 2;", "int32 b = 1;"].map(|fields| {
        format!(
            "syntax = 'proto3'; package shop; message Envelope {{ message Value {{ {fields} }} message Source {{}} \
             Value before = 1; Value after = 2; Source source = 3; string op = 4; }}"
        )
    });
    let value = framed(Protobuf, 1, b"\x12\x04\x08\x01\x10\x02\x22\x01c");
    assert_event(decoding(Protobuf, &versions), value, json!({"a": 1, "b": 2}));
}

#[test]
fn a_sink_opens_events_whatever_their_schema_is_called() {
    let mut decoder = sink(&decoding(Avro, &[envelope("shop.Audit", json!([]))]));
    for value in [&framed(Avro, 1, b"\0\x02\x02c")[..], br#"{"op": "c", "after": {}, "source": {}}"#] {
        let row = decoder.decode(value, None).unwrap();
        assert_eq!(row.operation.as_deref(), Some("c"));
    }
}

#[test]
fn a_sink_rejects_the_events_that_it_cannot_apply() {
    let decoding = decoding(Avro, &[envelope("shop.Envelope", json!([]))]);
    let mut decoder = sink(&Decoding { envelope: Some(Envelope::Debezium), ..decoding });
    for value in
        [&framed(Avro, 1, b"\0\0\x02u")[..], br#"{"op": "u", "before": {}}"#, br#"{"op": "m", "after": {}}"#]
    {
        assert!(matches!(decoder.decode(value, None), Err(RowError::Bad(_))));
    }
}
