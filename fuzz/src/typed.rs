//! Decodes a value with an Avro, Protobuf or Kafka Connect schema, and expects one valid row.

use arrow_array::Array;
use headwater_arrow::source::RawBatches;
use headwater_arrow::{
    BadRows, BatchLimits, Coverage, Decoding, Definition, Encoding, Envelope, FieldSource, Format, Inferred,
    RawRange, TableOptions, decode_fetched,
};
use headwater_env::Disk;
use headwater_record::{BatchBuilder, Compression};

use crate::{Feed, Pack};

/// Input: a flag for change events, the text of a schema, then a value.
pub fn typed_values(input: &[u8]) {
    let mut feed = Feed::new(input);
    let envelope = (feed.u8() & 1 != 0).then_some(Envelope::Debezium);
    let schema = String::from_utf8_lossy(feed.chunk());
    // Only paths would use the disk.
    if schema.contains('#') || schema.trim().ends_with(".avsc") || schema.trim().ends_with(".proto") {
        return;
    }
    let Ok(definition) = Definition::read(&Disk::REAL, Format::Auto, &schema) else { return };
    let decoding =
        Decoding { value: Encoding { format: Format::Auto, definition }, envelope, ..Decoding::default() };
    let table = TableOptions {
        columns: None,
        fields: Some(FieldSource::Records { sample: None }),
        bad_rows: Some(BadRows::Column),
        decoding,
    };
    let mut builder = BatchBuilder::new(Compression::None);
    builder.append(0, None, Some(feed.rest()), &[]).expect("an appended record");
    let records = [RawRange {
        topic: "t".into(),
        partition: 0,
        raw: RawBatches::new(builder.finish().expect("a batch")),
        range: 0..1,
    }];
    let mut inferred = Inferred::default();
    if inferred.add_fetched(&table, records.clone()).is_err() {
        return;
    }
    let projection = table.inferred(&inferred, Coverage::All).expect("all columns");
    for column in decode_fetched(&projection, BatchLimits::default(), records).expect("a row")[0].columns() {
        column.to_data().validate_full().expect("a valid column");
    }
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
    seeds
        .map(|(flag, schema, value)| {
            Pack::new().u8(flag).chunk(schema.as_bytes()).raw(value.as_bytes()).finish()
        })
        .into()
}
