//! Compares the rows that Avro and Protobuf write straight into columns with those that come from generic values.
//!
//! The fuzz target `binary_routes` uses this file too.

use arrow_array::RecordBatch;
use headwater_arrow::sources::RawBatches;
use headwater_arrow::{
    BadRows, BatchLimits, Coverage, Decoding, Definition, Encoding, Format, Inferred, RawRange, TableOptions,
    ValueSchema, decode_fetched, has_schema_id,
};
use headwater_env::Disk;
use headwater_record::{BatchBuilder, Compression};

use crate::engines::{Engine, options, topic};

/// Returns the encoding with this Avro or Protobuf schema; `None` if it is invalid.
pub(crate) fn given(schema: &str) -> Option<Encoding> {
    let definition = Definition::read(&Disk::REAL, Format::Auto, schema).ok()??;
    Some(Encoding { format: Format::Auto, definition: Some(definition) })
}

fn with_keys(keys: &[&[u8]]) -> [RawRange; 1] {
    let mut builder = BatchBuilder::new(Compression::None);
    keys.iter().for_each(|key| _ = builder.append(0, Some(key), None, &[]).expect("a small record"));
    let raw = RawBatches::new(builder.finish().expect("a batch"));
    [RawRange { topic: "t".into(), partition: 0, raw, range: 0..keys.len() as i64 }]
}

/// Checks that each value gives the same row alone as among the others. `types` are those of the fields, or empty.
/// Returns the number of valid rows.
///
/// The values are read as keys. A decoder only finds the route of a key's writer after it has decoded a key, so one
/// that is alone becomes a generic value.
pub(crate) fn check_routes(encoding: &Encoding, types: &str, values: &[Vec<u8>]) -> usize {
    // Whether such bytes are a frame depends on the record before.
    let keys = Vec::from_iter(values.iter().map(Vec::as_slice).filter(|key| !has_schema_id(key, None)));
    let table = TableOptions {
        columns: Some(vec!["__key".to_owned()]),
        key_type: ValueSchema::parse(&format!("key struct<{types}>")).ok().filter(|_| !types.is_empty()),
        bad_rows: Some(BadRows::Column),
        decoding: Decoding { key: Some(encoding.clone()), ..Decoding::default() },
        ..TableOptions::default()
    };
    let mut inferred = Inferred::default();
    if keys.is_empty() || table.key_type.is_none() && inferred.add_fetched(&table, with_keys(&keys)).is_err()
    {
        return 0;
    }
    let projection = table.inferred(&inferred, Coverage::All).expect("the column of keys");
    let rows = |keys: &[&[u8]]| -> Vec<RecordBatch> {
        let (batches, _) =
            decode_fetched(&projection, BatchLimits::default(), with_keys(keys)).expect("rows");
        let columns = batches.iter().flat_map(RecordBatch::columns);
        columns.for_each(|column| column.to_data().validate_full().expect("a valid column"));
        batches.iter().flat_map(|batch| (0..batch.num_rows()).map(|row| batch.slice(row, 1))).collect()
    };
    let together = rows(&keys);
    for (key, row) in keys.iter().zip(&together) {
        assert_eq!(*row, rows(&[key])[0], "{key:02x?}");
    }
    together.iter().filter(|row| row["__key_error"].null_count() == 1).count()
}

/// Checks that the rows which inference decodes on its way are those of a second pass.
pub(crate) fn check_passes(encoding: &Encoding, column: &str, values: &[Vec<u8>]) {
    let table = options("", &[column], None).expect("no types");
    let table =
        TableOptions { decoding: Decoding { value: encoding.clone(), ..Decoding::default() }, ..table };
    let [twice, once] = [0, usize::MAX]
        .map(|kept_bytes| Engine { kept_bytes, ..Engine::default() }.read(&table, topic(&[values])));
    assert_eq!(once, twice);
}
