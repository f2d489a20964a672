//! Decodes a value of any format for a table, a sink and the console, and parses the records of REST bodies.

use headwater_arrow::{BadRows, Envelope};
use headwater_client::json::JsonRecord;

use crate::crafted::{self, LIMIT, Pattern, VALUES};
use crate::engines::{Engine, check_engines, options};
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
    let (column, bad_rows) = (["__fields", "a"][flags & 1], [Some(BadRows::Fail), Some(BadRows::Column)][flags >> 1 & 1]);
    if let Some(table) = options(&String::from_utf8_lossy(feed.chunk()), &[column], bad_rows) {
        let values = Vec::from_iter(feed.rest().split(|byte| *byte == b'\n').take(12).map(<[u8]>::to_vec));
        check_engines(&table, &values, &[0, usize::MAX].map(|kept_bytes| Engine { kept_bytes, ..Engine::default() }));
    }
}

pub(crate) fn fast_path_seeds() -> Vec<Vec<u8>> {
    let lines = [
        r#"{"a":12,"b":0.30000000000000004,"c":"é\n","d":true}"#,
        r#"{"a":"2024-05-01T09:00:00.5+02:00","b":"2024-05-01","c":null}"#,
        r#"{"a": [{"x": -1e3}, {}], "b": {"y": ["z"]}}"#,
    ];
    let schemas = [
        "",
        "a int, b double, c string, d boolean",
        "a timestamp, b date, ...",
        "a array<struct<x: long>>, b map<string, variant>",
    ];
    let seed = |schema: &str, line: &str| Pack::new().u8(2).chunk(schema.as_bytes()).raw([line; 5].join("\n").as_bytes());
    schemas.iter().flat_map(|schema| lines.map(|line| seed(schema, line).finish())).collect()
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
