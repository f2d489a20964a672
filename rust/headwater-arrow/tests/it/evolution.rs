//! Backward compatible versions of a registered schema become one table, and a sink gets the same rows.

use headwater_arrow::{Cell, Part, RowDecoder, TableOptions};
use headwater_schema::Direction::Backward;
use headwater_schema::Format::{Avro, Json, Protobuf};
use headwater_schema::Schema;
use serde_json::{Value, json};

use crate::rows::assert_same;
use crate::subject::{decoding, framed, record};
use crate::tables::{ALL_RECORDS, Table, chosen, options, scan};

/// Reads one record of each version: with the inferred schema, and then with the text of that schema.
fn read(format: headwater_schema::Format, versions: &[(String, &[u8])]) -> [Table; 2] {
    let mut values = Vec::new();
    let mut previous = None;
    for (id, (text, value)) in (1u8..).zip(versions) {
        let schema = Schema::parse(format, text, &[]).unwrap();
        schema.validate().unwrap();
        if let Some(previous) = &previous {
            assert_eq!(schema.problems(previous, Backward, false), []);
        }
        values.push(Some(framed(format, id, value)));
        previous = Some(schema);
    }
    let decoding = || decoding(format, &Vec::from_iter(versions.iter().map(|(text, _)| text)));
    let read =
        |fields| scan(&values, &TableOptions { decoding: decoding(), ..options(fields, None) }).unwrap();
    let inferred = read(ALL_RECORDS);
    assert_eq!(inferred.warnings, "");
    let mut sink = RowDecoder::new(&decoding(), "t", Part::Value);
    for (value, row) in values.iter().flatten().zip(&inferred.rows) {
        assert_same(&Cell::Object(sink.decode(value, None).unwrap().fields), row);
    }
    let again = read(chosen(&inferred.schema));
    [inferred, again]
}

fn old_record() -> Value {
    record("In", json!([{"name": "a", "type": "int"}]))
}

/// Renames the field of [`old_record`], and adds one with a default.
fn new_record(name: &str) -> Value {
    let renamed = json!({"name": "b", "type": "int", "aliases": ["a"]});
    record(name, json!([renamed, {"name": "c", "type": "int", "default": 7}]))
}

fn renamed_record() -> Value {
    let mut renamed = new_record("Other");
    renamed["aliases"] = json!(["In"]);
    renamed
}

fn event(name: &str) -> Value {
    record(name, json!([{"name": "n", "type": "int"}]))
}

fn decimal(precision: u8) -> Value {
    json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": 2})
}

/// Takes the old type of a field and an encoded value, the new type and a value, and the two cells.
fn avro(old: Value, first: &[u8], new: Value, second: &[u8], expected: Value) {
    let schema = |kind: Value| record("R", json!([{"name": "x", "type": kind}])).to_string();
    for table in read(Avro, &[(schema(old), first), (schema(new), second)]) {
        assert_eq!(table.rows, [json!({"x": expected[0]}), json!({"x": expected[1]})]);
        assert_eq!(table.warnings, "");
    }
}

const LARGE: i64 = 1 << 40;

cases! { avro;
    avro_int_to_long: json!("int"), b"\x02", json!("long"), b"\x80\x80\x80\x80\x80\x40", json!([1, LARGE]);
    avro_long_to_float:
        json!("long"), b"\x82\x80\x80\x80\x80\x40", json!("float"), &0.5f32.to_le_bytes(),
        json!([(LARGE + 1) as f64, 0.5]);
    avro_float_to_double:
        json!("float"), &0.5f32.to_le_bytes(), json!("double"), &0.1f64.to_le_bytes(), json!([0.5, 0.1]);
    avro_string_to_bytes: json!("string"), b"\x08abcd", json!("bytes"), b"\x02\xff", json!([b"abcd", b"\xff"]);
    avro_bytes_to_string: json!("bytes"), b"\x02\xff", json!("string"), b"\x08abcd", json!([b"\xff", b"abcd"]);
    avro_more_digits:
        decimal(3), b"\x04\x03\xb6", decimal(9), b"\x04\x27\x10",
        json!([{"decimal": "9.50"}, {"decimal": "100.00"}]);
    avro_optional: json!("int"), b"\x02", json!(["null", "long"]), b"\0", json!([1, null]);
    avro_symbols:
        json!({"type": "enum", "name": "E", "symbols": ["A", "B"]}), b"\x02",
        json!({"type": "enum", "name": "E", "symbols": ["C", "A"], "default": "A"}), b"\0",
        json!(["B", "C"]);
    avro_record:
        old_record(), b"\x02", new_record("In"), b"\x04\x06", json!([{"b": 1, "c": 7}, {"b": 2, "c": 3}]);
    avro_alias_of_a_type:
        old_record(), b"\x02", renamed_record(), b"\x04\x06", json!([{"b": 1, "c": 7}, {"b": 2, "c": 3}]);
    avro_namespace:
        old_record(), b"\x02", new_record("moved.In"), b"\x04\x06", json!([{"b": 1, "c": 7}, {"b": 2, "c": 3}]);
    avro_array:
        json!({"type": "array", "items": old_record()}), b"\x02\x02\0",
        json!({"type": "array", "items": new_record("In")}), b"\0",
        json!([[{"b": 1, "c": 7}], []]);
    avro_map:
        json!({"type": "map", "values": old_record()}), b"\x02\x02k\x02\0",
        json!({"type": "map", "values": new_record("In")}), b"\0",
        json!([{"k": {"b": 1, "c": 7}}, {}]);
    avro_number_to_union:
        json!("int"), b"\x02", json!(["int", "long"]), b"\x02\x80\x80\x80\x80\x80\x40", json!([1, LARGE]);
    avro_record_to_union:
        event("shop.Created"), b"\x02", json!([event("shop.Updated"), event("shop.Created")]), b"\x02\x04",
        json!([{"n": 1, "Updated": null}, {"n": 2, "Updated": null}]);
    avro_union_to_number:
        json!(["int", "long"]), b"\0\x02", json!("long"), b"\x04",
        json!([{"int": 1, "long": null}, {"int": null, "long": 2}]);
    avro_promoted_branch:
        json!(["int", "string"]), b"\0\x02", json!(["string", "long"]), b"\x02\x80\x80\x80\x80\x80\x40",
        json!([{"int": 1, "string": null}, {"int": LARGE, "string": null}]);
    avro_renamed_branch:
        json!(["int", old_record()]), b"\x02\x02", json!(["int", renamed_record()]), b"\x02\x04\x06",
        json!([{"int": null, "In": {"b": 1, "c": 7}}, {"int": null, "In": {"b": 2, "c": 3}}]);
}

/// Takes the old fields and a message, the new fields and a message, and the rows. Returns the warnings.
fn protobuf_warnings(old: &str, first: &[u8], new: &str, second: &[u8], expected: Value) -> String {
    let schema = |fields: &str| format!("syntax = 'proto3'; message M {{ {fields} }}");
    let [inferred, again] = read(Protobuf, &[(schema(old), first), (schema(new), second)]);
    assert_eq!(Value::from(inferred.rows), expected);
    assert_eq!(Value::from(again.rows), expected);
    again.warnings
}

fn protobuf(old: &str, first: &[u8], new: &str, second: &[u8], expected: Value) {
    assert_eq!(protobuf_warnings(old, first, new, second, expected), "");
}

cases! { protobuf;
    protobuf_renamed: "int32 a = 1;", b"\x08\x01", "int64 b = 1;", b"\x08\x02", json!([{"b": 1}, {"b": 2}]);
    protobuf_unsigned:
        "int32 a = 1;", b"\x08\x01", "uint64 a = 1;", b"\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
        json!([{"a": {"decimal": "1"}}, {"a": {"decimal": u64::MAX.to_string()}}]);
    protobuf_to_repeated:
        "string a = 1;", b"\x0a\x01x", "repeated string a = 1;", b"\x0a\x01x\x0a\0",
        json!([{"a": ["x"]}, {"a": ["x", ""]}]);
    protobuf_from_repeated:
        "repeated bytes a = 1;", b"\x0a\x01x", "string a = 1;", b"", json!([{"a": [b"x"]}, {"a": []}]);
    protobuf_into_a_oneof:
        "int32 a = 1;", b"\x08\x01", "oneof o { int32 b = 1; }", b"", json!([{"b": 1}, {"b": null}]);
    protobuf_nested:
        "message N { int32 a = 1; } N n = 1;", b"\x0a\x02\x08\x01",
        "message N { int32 b = 1; } repeated N m = 1;", b"\x0a\x02\x08\x01",
        json!([{"m": [{"b": 1}]}, {"m": [{"b": 1}]}]);
    protobuf_in_a_map:
        "message N { int32 a = 1; } map<int32, N> n = 1;", b"\x0a\x04\x12\x02\x08\x01",
        "message N { int32 b = 1; } map<int64, N> m = 1;", b"\x0a\x04\x12\x02\x08\x01",
        json!([{"m": {"0": {"b": 1}}}, {"m": {"0": {"b": 1}}}]);
}

fn reused_name(old: &str, first: &[u8], new: &str, second: &[u8], expected: Value) {
    let warnings = protobuf_warnings(old, first, new, second, expected);
    assert!(warnings.split('\n').all(|line| line.contains("belongs to different fields")), "{warnings}");
}

cases! { reused_name;
    protobuf_swapped:
        "int32 a = 1; int32 b = 2;", b"\x08\x01", "int32 b = 1; int32 a = 2;", b"\x08\x01",
        json!([{"b": 1, "a": 0}, {"b": 1, "a": 0}]);
    protobuf_name_reused:
        "int32 a = 1;", b"\x08\x01", "int32 b = 1; int32 a = 2;", b"\x10\x02",
        json!([{"b": 1, "a": null}, {"b": 0, "a": 2}]);
    protobuf_name_of_a_removed_field:
        "int32 a = 1; int32 b = 2;", b"\x10\x02", "int32 b = 1;", b"\x08\x01",
        json!([{"b": 0, "b_2": 2}, {"b": 1, "b_2": null}]);
}

fn most_specific_type(property: Value, expected: &str) {
    let schema = json!({"type": "object", "properties": {"x": property}});
    let [inferred, _] = read(Json, &[(schema.to_string(), b"{}")]);
    assert_eq!(inferred.schema, format!("x {expected}"));
}

cases! { most_specific_type;
    json_all_of_time_and_text:
        json!({"allOf": [{"type": "string", "format": "date-time"}, {"type": "string"}]}), "timestamp";
    json_all_of_adds_a_format: json!({"type": "string", "allOf": [{"format": "date"}]}), "date";
    json_any_of_keeps_the_format:
        json!({"type": "string", "format": "date-time", "anyOf": [{"type": "string"}]}), "timestamp";
    json_all_of_numbers: json!({"allOf": [{"type": "number"}, {"type": ["integer", "null"]}]}), "long";
    json_all_of_objects:
        json!({"allOf": [
            {"type": "object", "properties": {"t": {"type": "string"}}},
            {"properties": {"t": {"type": "string", "format": "date-time"}}},
        ]}),
        "struct<t: timestamp>";
}
