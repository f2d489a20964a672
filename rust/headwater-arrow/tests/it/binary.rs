//! Avro and Protobuf go straight into columns, in one pass, and that changes no result.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arrow_array::cast::AsArray;
use arrow_array::types::Int32Type;
use headwater_arrow::{BadRows, Decoding, Envelope, Format, TableOptions};
use headwater_schema::Format::{Avro, Protobuf};
use serde_json::{Value, json};

use crate::allocation::within;
use crate::counted::Counted;
use crate::engines::{Engine, Outcome, options, topic};
use crate::routes::{check_passes, check_routes, given};
use crate::subject::{decoding, envelope, framed, record};

const AVRO: &str = r#"{"type":"record","name":"R","fields":[
    {"name":"id","type":"long"},
    {"name":"items","type":{"type":"array","items":["null",{"type":"record","name":"Item","fields":[
        {"name":"name","type":"string"},
        {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":4,"scale":2}}]}]}},
    {"name":"tags","type":{"type":"map","values":"boolean"}},
    {"name":"either","type":["int","null","Item"]},
    {"name":"level","type":{"type":"enum","name":"Level","symbols":["LOW","HIGH"]}},
    {"name":"day","type":{"type":"int","logicalType":"date"}},
    {"name":"time","type":{"type":"long","logicalType":"timestamp-nanos"}},
    {"name":"next","type":["null","R"]}]}"#;
const AVRO_VALUE: &[u8] = b"\x0e\
    \x04\x02\x04\xc3\xa9\x04\x04\xd2\0\0\
    \x04\x02a\x01\x02b\0\0\
    \x04\x02x\x02\xff\
    \x02\x80\x80\x01\xd0\x0f\
    \x02\x02\0\0\x02\0\0\0\0";

const PROTOBUF: &str = r#"syntax = "proto3";
    import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";
    message M {
        uint64 id = 1; repeated Item items = 2; map<int32, Item> tags = 3;
        oneof either { string word = 4; Item item = 5; }
        repeated sint32 counts = 6; google.protobuf.Timestamp time = 7; google.protobuf.BoolValue flag = 8; M next = 9;
    }
    message Item { string name = 1; repeated int32 sizes = 2; }"#;
const PROTOBUF_VALUE: &[u8] = b"\x08\x07\
    \x12\x04\x0a\x02\xc3\xa9\x30\x01\x12\x02\x10\x01\
    \x1a\x06\x08\x01\x12\x02\x10\x02\x1a\x02\x08\x02\
    \x22\x01w\x2a\x02\x10\x01\x2a\x02\x10\x02\
    \x32\x02\x02\x03\x3a\x05\x08\x05\x10\xe8\x07\x42\x02\x08\x01\x4a\x02\x08\x01";

/// Returns `value` cut at each byte and with each byte replaced. The intact value lies between them.
fn damaged(value: &[u8]) -> Vec<Vec<u8>> {
    let replaced = |at: usize, byte| [&value[..at], &[byte], &value[at + 1..]].concat();
    let at_byte = |at: usize| {
        let others = [0, 0x7f, 0xff, value[at] ^ 3].map(|byte| replaced(at, byte));
        [value.to_vec(), value[..at].to_vec()].into_iter().chain(others)
    };
    (0..value.len()).flat_map(at_byte).collect()
}

fn check_damaged(schema: &str, value: &[u8], types: &str) {
    let values = damaged(value);
    let valid = check_routes(&given(schema).unwrap(), types, &values);
    assert!((value.len() + 1..values.len()).contains(&valid), "{valid} of {} rows are valid", values.len());
}

cases! { check_damaged;
    avro_with_its_own_types: AVRO, AVRO_VALUE, "";
    avro_with_other_types: AVRO, AVRO_VALUE,
        "id: tinyint, items: array<struct<price: decimal(5, 3), other: int>>, tags: string, level: variant, \
         either: struct<Item: struct<price: decimal(2, 1)>>, time: timestamp, day: long, next: struct<id: double>";
    protobuf_with_its_own_types: PROTOBUF, PROTOBUF_VALUE, "";
    protobuf_with_other_types: PROTOBUF, PROTOBUF_VALUE,
        "id: int, items: string, tags: map<string, struct<sizes: array<string>>>, word: binary, \
         counts: array<double>, time: string, next: struct<id: string>";
}

#[test]
fn each_byte_of_a_string_is_checked() {
    let with = |length: usize, at: usize| {
        let text = (0..length).map(|index| if index == at { 0xff } else { b'a' });
        Vec::from_iter([2 * length as u8].into_iter().chain(text))
    };
    let values = Vec::from_iter((1..20).flat_map(|length| (0..=length).map(move |at| with(length, at))));
    assert_eq!(check_routes(&given(r#""string""#).unwrap(), "", &values), 19);
}

#[test]
fn the_deepest_values_fit_the_stack() {
    let avro = record("R", json!([{"name": "a", "type": {"type": "array", "items": "R"}}])).to_string();
    let avro_value = |depth| [vec![2; depth], vec![0; depth + 1]].concat();
    let wrapped =
        |inner: Vec<u8>| [&[0x0a, inner.len() as u8 | 0x80, (inner.len() >> 7) as u8], &inner[..]].concat();
    let protobuf_value = |depth| (0..depth).fold(Vec::new(), |inner, _| wrapped(inner));
    let cases = [
        (&*avro, [49, 49, 50].map(avro_value)),
        ("message M { repeated M a = 1; }", [100, 100, 101].map(protobuf_value)),
    ];
    for (schema, values) in cases {
        let check = || check_routes(&given(schema).unwrap(), "", &values);
        // Threads usually have twice as much.
        let small = std::thread::Builder::new().stack_size(1 << 20);
        let valid = std::thread::scope(|scope| small.spawn_scoped(scope, check).unwrap().join().unwrap());
        assert_eq!(valid, 2, "{schema}");
    }
}

#[test]
fn inference_keeps_the_rows_of_a_second_pass() {
    for (language, schema, value) in [(Avro, AVRO, AVRO_VALUE), (Protobuf, PROTOBUF, PROTOBUF_VALUE)] {
        // Each piece has three records, so that many have one that is damaged.
        let some = damaged(value).into_iter().step_by(11);
        let values = Vec::from_iter(some.flat_map(|damaged| [value.to_vec(), value.to_vec(), damaged]));
        let with_ids = Vec::from_iter(values.iter().map(|value| framed(language, 1, value)));
        for column in ["__fields", "id"] {
            check_passes(&given(schema).unwrap(), column, &values);
            let table = options("", &[column], Some(BadRows::Column)).unwrap();
            read_once(&TableOptions { decoding: decoding(language, &[schema]), ..table }, &with_ids);
        }
    }
}

/// Reads a table with the rows that inference keeps. Returns it, and how many times the topic was read.
fn read_once(table: &TableOptions, values: &[Vec<u8>]) -> (Outcome, f64) {
    let [(expected, twice), (found, records)] = [0, usize::MAX].map(|kept_bytes| {
        let records = Arc::new(AtomicUsize::new(0));
        let source = Box::new(Counted(topic(&[values]), records.clone()));
        let outcome = Engine { kept_bytes, ..Engine::default() }.read(table, source);
        (outcome, records.load(Ordering::Relaxed) as f64)
    });
    assert_eq!((&found, &found.error), (&expected, &None));
    (found, 2.0 * records / twice)
}

fn table(decoding: Decoding) -> TableOptions {
    TableOptions { decoding, ..options("", &["__fields"], None).unwrap() }
}

/// Returns a record with the field `a`, and one that also has `b` with the default 7.
fn versions() -> [Value; 2] {
    let a = json!({"name": "a", "type": "int"});
    let b = json!({"name": "b", "type": "int", "default": 7});
    [record("R", json!([a])), record("R", json!([a, b]))]
}

#[test]
fn a_topic_is_read_once() {
    let file = |schema| Decoding { value: given(schema).unwrap(), ..Decoding::default() };
    let events = decoding(Avro, &[envelope("Envelope", json!([{"name": "a", "type": "int"}]))]);
    let cases = [
        (file(AVRO), vec![AVRO_VALUE.to_vec()]),
        (file(PROTOBUF), vec![PROTOBUF_VALUE.to_vec()]),
        (file(AVRO), vec![framed(Avro, 9, AVRO_VALUE)]),
        (decoding(Protobuf, &[PROTOBUF]), vec![framed(Protobuf, 1, PROTOBUF_VALUE)]),
        (decoding(Avro, &versions()), vec![framed(Avro, 1, b"\x02"), framed(Avro, 2, b"\x02\x04")]),
        (
            Decoding { envelope: Some(Envelope::Debezium), ..events },
            vec![framed(Avro, 1, b"\0\x02\x02\x02c")],
        ),
    ];
    for (index, (decoding, values)) in cases.into_iter().enumerate() {
        let (outcome, passes) =
            read_once(&table(decoding), &Vec::from_iter(values.into_iter().cycle().take(90)));
        assert!(outcome.rows.iter().all(|(_, error)| error.is_none()), "case {index}");
        assert!(passes < 1.2, "case {index} takes {passes} passes");
    }
}

#[test]
fn a_later_schema_gives_its_defaults_to_the_rows_that_inference_has_kept() {
    let container = |schema: &Value, value: &[u8]| {
        let schema = format!("{:200}", schema.to_string());
        let marker = [0; 16];
        let block = [&[2, 2 * value.len() as u8], value].concat();
        [b"Obj\x01\x02\x16avro.schema\x90\x03", schema.as_bytes(), b"\0", &marker, &block, &marker].concat()
    };
    let [old, new] = versions();
    let values = [vec![container(&old, b"\x02"); 12], vec![container(&new, b"\x02\x0e")]].concat();
    let (outcome, _) =
        read_once(&table(Decoding { value: Format::Auto.into(), ..Decoding::default() }), &values);
    let defaults = outcome.rows.iter().flat_map(|(cells, _)| cells[1].as_primitive::<Int32Type>());
    assert_eq!(Vec::from_iter(defaults), [Some(7); 13]);
}

#[test]
fn a_record_builds_no_generic_value() {
    // As generic values, these items would take 3 MB.
    const ITEMS: usize = 100_000;
    let avro = record("R", json!([{"name": "a", "type": {"type": "array", "items": "boolean"}}])).to_string();
    let cases = [
        (&*avro, [&b"\xc0\x9a\x0c"[..], &[1; ITEMS], b"\0"].concat()),
        ("message M { repeated bool a = 1; }", [&b"\x0a\xa0\x8d\x06"[..], &[1; ITEMS]].concat()),
    ];
    for (schema, value) in cases {
        let table = options("a array<boolean>", &["a"], None).unwrap();
        let table =
            TableOptions { decoding: Decoding { value: given(schema).unwrap(), ..table.decoding }, ..table };
        let source = topic(&[&[value]]);
        let outcome = within(schema, 2 << 20, || Engine::default().read(&table, source));
        assert_eq!(outcome.rows[0].0[0].as_list::<i32>().value_length(0), ITEMS as i32);
    }
}
