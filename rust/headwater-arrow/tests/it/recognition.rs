//! The format, the envelope and the record type of a topic are recognized as the decoder reads them.

use headwater_arrow::*;
use headwater_record::Compression;
use headwater_schema::Format::Avro;
use serde_json::json;

use crate::subject::{decoding, envelope, record};
use crate::tables::{ALL_RECORDS, options, scan};
use crate::typed::sources_of;

const UNKNOWN_ID: &[u8] = b"\0\0\0\x07\x07abc";
const ROW: &[u8] = br#"{"id": 1}"#;
const EVENT: &[u8] = br#"{"op": "c", "before": null, "after": {"id": 1}, "source": {}}"#;
const AVRO_ROW: &[u8] = b"\0\0\0\0\x01\x02";
const AVRO_EVENT: &[u8] = b"\0\0\0\0\x02\0\x02\x02\x02c";

fn registry() -> Decoding {
    let fields = json!([{"name": "id", "type": "int"}]);
    decoding(Avro, &[record("R", fields.clone()), envelope("Change", fields)])
}

const NOTHING: Choices =
    Choices { format: Format::Auto, envelope: None, has_schema: false, expects_bad: false, may_wrap: true };

fn recognizer(values: &[&[u8]]) -> Recognizer {
    recognizer_with(NOTHING, values)
}

fn recognizer_with(choices: Choices, values: &[&[u8]]) -> Recognizer {
    let mut recognizer = Recognizer::new(&registry(), choices);
    values.iter().for_each(|value| recognizer.add(value, None).unwrap());
    recognizer
}

/// Also checks that a scan with the result decodes all values, of which the first has the id 1.
fn recognized(values: &[&[u8]], expected: &str) {
    let Recognized { format, envelope, description, .. } = recognizer(values).finish().unwrap();
    assert_eq!(description.unwrap(), expected);
    let decoding = Decoding { value: format.unwrap().into(), envelope, ..registry() };
    let values = Vec::from_iter(values.iter().map(|value| Some(value.to_vec())));
    let table =
        scan(&values, &TableOptions { decoding, ..options(ALL_RECORDS, Some(BadRows::Fail)) }).unwrap();
    assert_eq!(table.rows[0]["id"], 1);
}

fn marked(json: &[u8]) -> Vec<u8> {
    ["\u{feff}".as_bytes(), json].concat()
}

fn in_connect(payload: &[u8]) -> Vec<u8> {
    [br#"{"schema": null, "payload": "#, payload, b"}"].concat()
}

cases! { recognized;
    byte_order_mark: &[&marked(ROW)], "JSON";
    byte_order_mark_before_an_event: &[&marked(EVENT)], "Debezium's change events in JSON";
    byte_order_mark_before_an_envelope: &[&marked(&in_connect(ROW))], "Kafka Connect's JSON";
    several_formats: &[ROW, AVRO_ROW], "Avro and JSON";
    events_in_avro: &[AVRO_EVENT], "Debezium's change events in Avro";
    truncation_without_rows: &[EVENT, br#"{"op": "t", "source": {}}"#], "Debezium's change events in JSON";
    tombstone_in_an_envelope:
        &[&in_connect(EVENT), &in_connect(b"null")], "Debezium's change events in Kafka Connect's JSON";
    flat_event: &[br#"{"__op": "d", "id": 1, "__deleted": "true"}"#], "Debezium's change events in JSON";
    flat_event_with_the_names_of_an_envelope:
        &[br#"{"id": 1, "op": "x", "after": null, "__deleted": false}"#], "Debezium's change events in JSON";
    flat_event_after_an_envelope: &[EVENT, br#"{"__op": "d"}"#], "Debezium's change events in JSON";
    flat_event_between_rows: &[ROW, br#"{"__op": "d"}"#], "JSON";
    markers_with_other_values: &[br#"{"id": 1, "__op": "add", "__deleted": "2026"}"#], "JSON";
    names_alone_make_no_event: &[br#"{"id": 1, "op": "c", "after": 3, "source": {}}"#], "JSON";
}

fn ambiguous(values: &[&[u8]], expected: Ambiguity) {
    assert_eq!(recognizer(values).finish(), Err(expected));
}

cases! { ambiguous;
    json_and_text: &[ROW, b"text"], Ambiguity::MixedFormats("JSON");
    events_and_rows: &[EVENT, AVRO_ROW], Ambiguity::MixedEvents;
    unknown_operation: &[br#"{"op": "edit", "after": {}, "source": {}}"#], Ambiguity::PartialEvents;
    no_source: &[br#"{"op": "c", "after": {}}"#], Ambiguity::PartialEvents;
    unknown_id: &[UNKNOWN_ID], Ambiguity::UnknownSchema { has_others: false };
    unknown_id_after_text: &[b"text", UNKNOWN_ID], Ambiguity::UnknownSchema { has_others: false };
}

#[test]
fn binary_values_are_bytes_although_a_few_start_like_a_schema_id() {
    assert_eq!(recognizer(&[b"\xfe\x17", UNKNOWN_ID, b"\x9c\x01"]).finish().unwrap().format, None);
}

#[test]
fn small_binary_numbers_are_bytes() {
    assert_eq!(recognizer(&[&7_i64.to_be_bytes(), &[0; 100]]).finish().unwrap().format, None);
}

#[test]
fn values_without_fields_are_bytes_unless_they_are_rare_or_must_be_decoded() {
    let format = |choices, values: &[&[u8]]| recognizer_with(choices, values).finish().unwrap().format;
    let others: &[&[u8]] = &[b"text", b"17", b"[1]", b"{'a': 1}", b"\xff", b""];
    let expects_bad = Choices { expects_bad: true, ..NOTHING };
    assert_eq!(format(NOTHING, others), None);
    assert_eq!(format(expects_bad, others), None);
    assert_eq!(format(Choices { envelope: Some(Envelope::Absent), ..NOTHING }, others), None);
    assert_eq!(format(NOTHING, &[others, others, &[ROW]].concat()), None);
    assert_eq!(format(Choices { has_schema: true, ..NOTHING }, others), Some(Format::Auto));
    assert_eq!(format(NOTHING, &[&[ROW; 9], &others[..1]].concat()), Some(Format::Auto));
    assert_eq!(format(expects_bad, &[ROW, b"text"]), Some(Format::Auto));
}

#[test]
fn a_named_format_leaves_the_envelope_open() {
    let json = Choices { format: Format::Json, ..NOTHING };
    let envelope = |choices, value: &[u8]| recognizer_with(choices, &[value]).finish().unwrap().envelope;
    assert_eq!(envelope(json, ROW), None);
    assert_eq!(envelope(json, EVENT), Some(Envelope::Recognized));
    assert_eq!(envelope(json, &in_connect(ROW)), Some(Envelope::Connect));
    assert_eq!(
        envelope(Choices { envelope: Some(Envelope::Absent), ..NOTHING }, EVENT),
        Some(Envelope::Absent)
    );
}

/// Recognizes a topic whose values are these runs of equal ones.
fn sampled(runs: &[(&[u8], usize)], expected: Result<Option<Format>, Ambiguity>) {
    let values = Vec::from_iter(runs.iter().flat_map(|(value, count)| vec![Some(value.to_vec()); *count]));
    let mut source = sources_of(&values, Compression::None);
    let mut recognizer = recognizer(&[]);
    sample_topic(&mut recognizer, &ScanPlan::default(), &mut *source, &mut ReadCache::default()).unwrap();
    assert_eq!(recognizer.finish().map(|found| found.format), expected);
}

cases! { sampled;
    test_messages_first: &[(b"hello", 3), (ROW, 10_000)], Ok(Some(Format::Auto));
    test_messages_in_a_small_topic: &[(b"hello", 3), (ROW, 27)], Ok(Some(Format::Auto));
    test_messages_at_both_ends: &[(b"hello", 200), (ROW, 5000), (b"asdf", 9)], Ok(Some(Format::Auto));
    json_before_text: &[(ROW, 5), (b"line", 5000)], Ok(None);
    a_third_is_text: &[(b"line", 2000), (ROW, 4000)], Err(Ambiguity::MixedFormats("JSON"));
}

#[test]
fn the_schema_id_can_be_in_a_header() {
    let mut recognizer = recognizer(&[]);
    let (id, value) = AVRO_ROW.split_at(5);
    recognizer.add(value, Some(SchemaHeader::Confluent(id))).unwrap();
    assert_eq!(recognizer.finish().unwrap().description.unwrap(), "Avro");
}

#[test]
fn the_search_for_a_record_type_skips_tombstones_but_ends_in_plain_json() {
    let after = |filler: Option<&[u8]>| {
        let values = [vec![filler.map(<[u8]>::to_vec); 300], vec![Some(AVRO_ROW.to_vec())]].concat();
        let mut source = sources_of(&values, Compression::None);
        first_record_type(&registry(), &ScanPlan::default(), &mut *source, &mut ReadCache::default()).unwrap()
    };
    assert_eq!((after(None).as_deref(), after(Some(ROW))), (Some("R"), None));
}
