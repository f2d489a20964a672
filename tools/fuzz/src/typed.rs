//! Decodes a value of any format for a table, a sink and the console, and parses the records of REST bodies.

use headwater_arrow::{BadRows, Envelope};
use headwater_client::json::JsonRecord;

use crate::crafted::{self, LIMIT, Pattern, VALUES};
use crate::engines::{Engine, check_engines, options};
use crate::routes::{check_passes, check_routes, given};
use crate::{Feed, Pack};

/// Reads a size in KiB and a [`Pattern`], and returns the expanded bytes.
pub(crate) fn expanded(mut feed: Feed<'_>) -> Vec<u8> {
    let bytes = usize::from(feed.u8()) << 10;
    let mut text = crafted::expand([feed.chunk(), feed.chunk(), feed.rest()], bytes);
    text.truncate(LIMIT / 2);
    text
}

/// Ends an input with what [`expanded`] reads.
pub(crate) fn with_pattern(pack: Pack, kib: u8, [start, middle, end]: Pattern<'_>) -> Vec<u8> {
    pack.u8(kib).chunk(start).chunk(middle).raw(end).finish()
}

/// Input: a flag for change events, a schema or column types, then the pattern of a value.
pub fn typed_values(input: &[u8]) {
    let mut feed = Feed::new(input);
    let envelope = (feed.u8() & 1 != 0).then_some(Envelope::Debezium);
    if let Some(table) = crafted::table(&String::from_utf8_lossy(feed.chunk()), envelope) {
        crafted::decode(&table, &expanded(feed));
    }
}

/// Compares the fast path for JSON with the general one. Input: flags, column types or none, then a value per line.
pub fn fast_path(input: &[u8]) {
    let mut feed = Feed::new(input);
    let flags = usize::from(feed.u8());
    let column = ["__fields", "a"][flags & 1];
    let bad_rows = [Some(BadRows::Fail), Some(BadRows::Column)][flags >> 1 & 1];
    if let Some(table) = options(&String::from_utf8_lossy(feed.chunk()), &[column], bad_rows) {
        let values = Vec::from_iter(feed.rest().split(|byte| *byte == b'\n').take(12).map(<[u8]>::to_vec));
        check_engines(
            &table,
            &values,
            &[0, usize::MAX].map(|kept_bytes| Engine { kept_bytes, ..Engine::default() }),
        );
    }
}

pub(crate) fn fast_path_seeds() -> Vec<Vec<u8>> {
    let lines = [
        r#"{"a":12,"b":0.30000000000000004,"c":"é\n","d":true}"#,
        r#"{"a":"2024-05-01T09:00:00.5+02:00","b":"2024-05-01","c":null}"#,
        r#"{"a": [{"x": -1e3}, {}], "b": {"y": ["z"]}}"#,
        r#"{"b":{"k":[1.5e-7,"\u00e9"],"é":{}},"a":18446744073709551615}"#,
    ];
    let schemas = [
        "",
        "a int, b double, c string, d boolean",
        "a timestamp, b date, ...",
        "a array<struct<x: long>>, b map<string, variant>",
        "a decimal(38, 2), b map<string, string>",
    ];
    let seed = |schema: &str, line: &str| {
        Pack::new().u8(2).chunk(schema.as_bytes()).raw([line; 5].join("\n").as_bytes())
    };
    schemas.iter().flat_map(|schema| lines.map(|line| seed(schema, line).finish())).collect()
}

/// Compares the ways of Avro and Protobuf into columns. Input: a schema, the types of fields or none, then values.
pub fn binary_routes(input: &[u8]) {
    let mut feed = Feed::new(input);
    let schema = String::from_utf8_lossy(feed.chunk());
    let types = String::from_utf8_lossy(feed.chunk());
    let values = Vec::from_iter((0..9).map(|_| feed.chunk().to_vec()));
    // Only paths would use the disk.
    let is_path = [".avsc", ".proto"].iter().any(|end| schema.replace(".proto\";", "").contains(end));
    if let Some(encoding) = (!is_path).then(|| given(&schema)).flatten() {
        check_routes(&encoding, &types, &values);
        check_passes(&encoding, "__fields", &values);
    }
}

pub(crate) fn binary_routes_seeds() -> Vec<Vec<u8>> {
    let avro = r#"{"type":"record","name":"R","fields":[{"name":"a","type":{"type":"array","items":
        ["null","R","string",{"type":"map","values":{"type":"bytes","logicalType":"decimal","precision":4}}]}},
        {"name":"b","type":{"type":"long","logicalType":"timestamp-millis"}}]}"#;
    let proto = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; message M { repeated sint32 a = 1;
        map<string, I> b = 2; oneof c { I d = 3; google.protobuf.Timestamp e = 4; } } message I { uint64 f = 1; }"#;
    let seeds = [
        (avro, "b: string", &b"\x04\x04\x02x\x06\x02\x02k\x02\x07\0\0\x02"[..]),
        (
            proto,
            "a: array<double>, d: string",
            b"\x0a\x02\x01\x02\x12\x04\x12\x02\x08\x01\x1a\0\x22\x02\x08\x01",
        ),
    ];
    let seed = |schema: &str, types: &str, value| {
        let start = Pack::new().chunk(schema.as_bytes()).chunk(types.as_bytes());
        (0..9).fold(start, |pack, _| pack.chunk(value)).finish()
    };
    seeds
        .into_iter()
        .flat_map(|(schema, types, value)| ["", types].map(|types| seed(schema, types, value)))
        .collect()
}

/// Input: the pattern of a record in JSON.
pub fn rest_record(input: &[u8]) {
    let line = expanded(Feed::new(input));
    crate::allocation::within("the record", 4096 + 32 * line.len(), || drop(JsonRecord::parse(&line)));
}

pub(crate) fn rest_seeds() -> Vec<Vec<u8>> {
    let patterns: [Pattern<'_>; 2] = [
        [
            br#"{"key_base64":"AA==","value":1,"headers":["#,
            br#"{"key":""},"#,
            br#"{"key":"a","value":"b"}]}"#,
        ],
        [br#"{"partition":0,"value":"a","headers":{"#, b"\"#\":null,", br#""a":"b"}}"#],
    ];
    patterns.map(|pattern| with_pattern(Pack::new(), 16, pattern)).into()
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let avro = r#"{"type":"record","name":"R","fields":[{"name":"a","type":{"type":"array","items":
        ["null","R",{"type":"map","values":{"type":"bytes","logicalType":"decimal","precision":4}}]}}]}"#;
    let proto = "syntax = 'proto3'; message M { repeated sint32 a = 1; map<string, M> b = 2; }";
    let connect = r#"{"schema":{"type":"struct","fields":[{"field":"a","type":"int32"}]},"payload":{"a":1}}"#;
    let seeds = [
        (0, avro, "\x02\x04\x02\0\x02a\0\0"),
        (0, proto, "\x08\x01\x12\x02\x12\0"),
        (0, "", connect),
        (1, "", r#"{"op":"c","after":{"a":1}}"#),
    ];
    let begin = |flag, schema: &str| Pack::new().u8(flag).chunk(schema.as_bytes());
    let small =
        seeds.map(|(flag, schema, value)| with_pattern(begin(flag, schema), 0, [b"", b"", value.as_bytes()]));
    small
        .into_iter()
        .chain(VALUES.map(|(schema, pattern)| with_pattern(begin(0, schema), 250, pattern)))
        .collect()
}
