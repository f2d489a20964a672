//! Values and schemas that are small when compressed and large when decoded, and all ways to read them.
//!
//! `amplification.rs` checks their memory. The fuzz targets use this file too, and start from these inputs.

use arrow_array::Array;
use bytes::Bytes;
use headwater_arrow::sources::RawBatches;
use headwater_arrow::{
    BadRows, BatchLimits, Coverage, DecodeLimit, Decoding, Definition, Encoding, Envelope, FieldSource,
    Format, Inferred, Part, RawRange, RowDecoder, TableOptions, TextDecoder, ValueSchema, decode_fetched,
};
use headwater_env::Disk;
use headwater_record::{BatchBuilder, BatchView, Compression, DecompressBuffer, RecordHeader};

/// The lowest value of `headwater.decoded.bytes.max`.
pub(crate) const LIMIT: usize = 1 << 20;

/// A start, a part that is repeated, and an end. `#` in the middle becomes the number of the repetition.
pub(crate) type Pattern<'a> = [&'a [u8]; 3];

/// Repeats the middle of a pattern until the result has about `bytes`.
pub(crate) fn expand([start, middle, end]: Pattern<'_>, bytes: usize) -> Vec<u8> {
    let mut text = start.to_vec();
    let parts = Vec::from_iter(middle.split(|byte| *byte == b'#'));
    if parts.len() == 1 {
        text.extend(middle.repeat(bytes / middle.len().max(1)));
    }
    let mut number = 20_000;
    while parts.len() > 1 && text.len() < bytes {
        text.extend(parts.join(number.to_string().as_bytes()));
        number += 1;
    }
    [&text, end].concat()
}

/// Values, each with an Avro or Protobuf schema, with column types, or with neither.
pub(crate) const VALUES: [(&str, Pattern<'_>); 16] = [
    ("", [br#"{"schema":{"type":"int32","x":["#, br#"{"":{"":{"":{"":0}}}},"#, br#"0]},"payload":1}"#]),
    (
        "",
        [
            br#"{"schema":{"type":"array","items":{"type":"array","items":{"type":"int8"}}},"payload":["#,
            b"[0],",
            b"[]]}",
        ],
    ),
    (
        "",
        [
            br#"{"schema":{"type":"map","keys":{"type":"string"},"values":{"type":"int8"}},"payload":{"#,
            b"\"#\":0,",
            br#""":0}}"#,
        ],
    ),
    ("", [b"{", br##""#":{"":{"":{"":{"":0}}}},"##, br#""":0}"#]),
    ("", [br#"{"a":["#, br##"{"#":0},"##, b"{}]}"]),
    ("", [br#"{"a":["#, b"[[[[[[[[0]]]]]]]],", b"[]]}"]),
    ("a decimal(9, 2)", [br#"{"a":{"x":["#, br#"{"":{"":{"":0}}},"#, b"0]}}"]),
    (
        "a array<struct<b: decimal(38, 0), c: decimal(38, 0), d: decimal(38, 0)>>",
        [br#"{"a":["#, b"{},", b"{}]}"],
    ),
    ("a struct<b: int>", [b"{", br#""a":0,"#, br#""a":0}"#]),
    (r#"{"type":"array","items":"null"}"#, [b"", b"\x7e", b"\0"]),
    (r#"{"type":"map","values":"null"}"#, [b"", b"\x02\0", b"\0"]),
    (r#"{"type":"array","items":"string"}"#, [b"", b"\x02\x20\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0", b"\0"]),
    ("message M { repeated M a = 1; optional int32 b = 2; optional int32 c = 3; }", [b"", b"\x0a\0", b""]),
    ("message M { map<int32, M> a = 1; }", [b"", b"\x0a\0", b""]),
    ("message M { optional M a = 1; }", [b"", b"\x0a\0", b""]),
    ("message M { repeated int32 a = 1; }", [b"", b"\x0a\0", b""]),
];

/// Schemas, each with the name of its format.
pub(crate) const SCHEMAS: [(&str, Pattern<'_>); 15] = [
    ("AVRO", [br#"{"type":"int","x":["#, br#"{"":{"":{"":0}}},"#, b"0]}"]),
    (
        "AVRO",
        [
            br#"{"type":"record","name":"R","fields":["#,
            br#"{"name":"f#","type":"int"},"#,
            br#"{"name":"f","type":"int"}]}"#,
        ],
    ),
    ("JSON", [br#"{"examples":["#, b"[[[0]]],", b"0]}"]),
    ("JSON", [br#"{"anyOf":["#, br#"{"$id":"a/#b","id":"c/#d"},"#, b"{}]}"]),
    ("JSON", [br#"{"properties":{"a":{}},"patternProperties":{""#, br"\\w", br#"":{}}}"#]),
    ("PROTOBUF", [b"", b"message M#{}", b""]),
    ("PROTOBUF", [b"syntax='proto3';message M{", b"M f#=#;", b"}"]),
    ("PROTOBUF", [b"syntax='proto3';message M{", b"map<bool,M>f#=#;", b"}"]),
    ("PROTOBUF", [b"enum E{", b"A=0;", b"}"]),
    ("PROTOBUF", [b"message M{reserved ", b"1,", b"1;}"]),
    ("PROTOBUF", [b"", b"option(a).a.a.a.a.a.a.a.a=1;", b""]),
    ("PROTOBUF", [b"option(a)={", b"a:1 ", b"};"]),
    ("PROTOBUF", [b"", b"? ", b""]),
    ("PROTOBUF", [b"", b"enum ", b""]),
    // A descriptor with empty messages.
    ("PROTOBUF", [b"", b"IgAiACIA", b""]),
];

/// Returns a compressed batch with one record.
pub(crate) fn batch(key: &[u8], value: &[u8], headers: &[RecordHeader<'_>]) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::Zstd);
    builder.append(0, Some(key), Some(value), headers).expect("an appended record");
    builder.finish().expect("a batch")
}

/// Returns the options of a table that keeps bad rows; `None` if the schema is invalid.
pub(crate) fn table(schema: &str, envelope: Option<Envelope>) -> Option<TableOptions> {
    // Only paths would use the disk.
    if schema.contains(".avsc") || schema.contains(".proto") {
        return None;
    }
    let value = Encoding {
        format: Format::Auto,
        definition: Definition::read(&Disk::REAL, Format::Auto, schema).ok()?,
    };
    Some(TableOptions {
        fields: Some(
            ValueSchema::parse(schema).map_or(FieldSource::Records { sample: None }, FieldSource::Chosen),
        ),
        bad_rows: Some(BadRows::Column),
        decoding: Decoding { value, envelope, limit: DecodeLimit(LIMIT), ..Decoding::default() },
        ..TableOptions::default()
    })
}

/// Decodes a value of less than [`LIMIT`] for a sink, for the console and for a table, which must get one valid row.
pub(crate) fn decode(table: &TableOptions, value: &[u8]) {
    drop(RowDecoder::new(&table.decoding, "t", Part::Value).decode(value, None));

    let bytes = batch(b"", value, &[]);
    let mut buffer = DecompressBuffer::new();
    let view = BatchView::new(&bytes).expect("a batch");
    let record = view.records(&mut buffer, LIMIT).expect("records").next_record().expect("a record");
    let mut text = TextDecoder::new(&table.decoding, Part::Value);
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    assert!(std::pin::pin!(text.decode("t", &record)).poll(&mut context).is_ready(), "only a registry waits");

    let records = [RawRange { topic: "t".into(), partition: 0, raw: RawBatches::new(bytes), range: 0..1 }];
    let mut inferred = Inferred::default();
    if inferred.add_fetched(table, records.clone()).is_err() {
        return;
    }
    let projection = table.inferred(&inferred, Coverage::All).expect("all columns");
    let limits = BatchLimits { decompressed: LIMIT, ..BatchLimits::default() };
    let (batches, _) = decode_fetched(&projection, limits, records).expect("a row");
    for column in batches[0].columns() {
        column.to_data().validate_full().expect("a valid column");
    }
}
